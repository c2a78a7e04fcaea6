//! Limits how many scans run at once. Each needs a *slot*, which stands for the memory of its buffers.
//!
//! A replica set is *blocked* if no daemon has accepted its slice for minutes. Its scan has full buffers, so it can give its slot
//! up only by ending, which it does if another replica set waits. From then on, until one of its slices is accepted, it takes
//! turns with all other blocked replica sets, so that together they use one slot at most.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_model::ReplicaSetId;
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::RequestError;
use parking_lot::Mutex;

use super::{Slot, Slots};
use crate::context::StreamError;

/// An upload that takes longer is blocked. This outlasts a failover, and the retries until their timeout has grown to a minute.
const BLOCKED_AFTER: Duration = Duration::from_secs(180);

/// Room for the scans of all streams.
#[derive(Debug)]
pub(crate) struct ScanSlots {
    pub(super) all: Slots,
    /// The single slot that a blocked replica set needs in addition, so that all of them take turns.
    retry: Slots,
    blocked: Mutex<BTreeSet<ReplicaSetId>>,
    /// The replica set of each scan that waits. An entry dies with its wait, also if that is aborted.
    waiting: Mutex<Vec<Weak<ReplicaSetId>>>,
}

/// The right to scan, until it is dropped.
pub struct ScanSlot<'a> {
    slots: &'a ScanSlots,
    set: &'a ReplicaSetId,
    /// One of `ScanSlots::all`; `None` while the scan waits for it.
    slot: Mutex<Option<Slot<'a>>>,
    /// The slot of `ScanSlots::retry`, while the replica set is blocked.
    retry: Mutex<Option<Slot<'a>>>,
}

impl ScanSlots {
    pub fn new(count: usize) -> ScanSlots {
        ScanSlots {
            all: Slots::new(count),
            retry: Slots::new(1),
            blocked: Mutex::default(),
            waiting: Mutex::default(),
        }
    }

    /// Waits for a slot.
    pub async fn take<'a>(&'a self, set: &'a ReplicaSetId) -> ScanSlot<'a> {
        let slot = ScanSlot {
            slots: self,
            set,
            slot: Mutex::default(),
            retry: Mutex::default(),
        };
        slot.acquire().await;
        slot
    }

    fn is_blocked(&self, set: &ReplicaSetId) -> bool {
        self.blocked.lock().contains(set)
    }

    /// Counts a replica set as waiting until the result is dropped.
    fn note_waiting(&self, set: &ReplicaSetId) -> Arc<ReplicaSetId> {
        let entry = Arc::new(set.clone());
        let mut waiting = self.waiting.lock();
        waiting.retain(|other| other.strong_count() > 0);
        waiting.push(Arc::downgrade(&entry));
        entry
    }

    fn is_another_waiting(&self, set: &ReplicaSetId) -> bool {
        self.waiting
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|other| *other != *set)
    }
}

impl ScanSlot<'_> {
    async fn acquire(&self) {
        let _waiting = self.slots.note_waiting(self.set);
        if self.slots.is_blocked(self.set) {
            let retry = self.slots.retry.take().await;
            // A slice of another part may have been accepted meanwhile.
            let is_still_blocked = self.slots.is_blocked(self.set);
            *self.retry.lock() = is_still_blocked.then_some(retry);
        }

        let slot = self.slots.all.take().await;
        *self.slot.lock() = Some(slot);
    }

    /// Lets all that wait go first.
    pub(crate) async fn give_way(&self) {
        *self.slot.lock() = None;
        *self.retry.lock() = None;
        self.acquire().await;
    }

    /// Waits for the upload of a slice. It fails if that is blocked while another replica set waits for a slot.
    pub(crate) async fn upload(
        &self,
        upload: impl Future<Output = Result<Accepted, RequestError>>,
    ) -> Result<(), StreamError> {
        let mut upload = pin!(upload);
        loop {
            if let Ok(answer) = tokio::time::timeout(BLOCKED_AFTER, upload.as_mut()).await {
                answer?;
                self.slots.blocked.lock().remove(self.set);
                *self.retry.lock() = None;
                return Ok(());
            }

            if self.slots.is_another_waiting(self.set) {
                self.slots.blocked.lock().insert(self.set.clone());
                return Err(StreamError::Reopen(format!(
                    "no daemon has accepted a sync slice for {} s, so the scans of other sources go first",
                    BLOCKED_AFTER.as_secs()
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt, poll};
    use tokio::time::timeout;

    use super::*;

    fn set(deployment: &str) -> ReplicaSetId {
        format!("{deployment}/rs0").parse().unwrap()
    }

    #[tokio::test]
    async fn work_that_gives_way_continues_after_the_waiting_work() {
        let shop = set("shop");
        let slots = ScanSlots::new(1);
        let stalled = slots.take(&shop).await;
        let mut waiting = Box::pin(slots.take(&shop));
        assert!(poll!(&mut waiting).is_pending());

        let mut giving_way = Box::pin(stalled.give_way());
        assert!(poll!(&mut giving_way).is_pending());
        drop(waiting.await);
        giving_way.await;
        assert!(slots.all.try_take().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_upload_goes_on_while_no_other_source_waits() {
        let shop = set("shop");
        let slots = ScanSlots::new(1);
        let blocked = slots.take(&shop).await;
        let mut own_part = Box::pin(slots.take(&shop));
        assert!(poll!(&mut own_part).is_pending());
        assert!(slots.take(&set("gone")).now_or_never().is_none());

        assert!(timeout(10 * BLOCKED_AFTER, blocked.upload(pending())).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_sources_share_one_slot_until_a_slice_is_accepted() {
        let shop = set("shop");
        let bank = set("bank");
        let healthy = set("healthy");
        let slots = ScanSlots::new(2);
        let blocked = [slots.take(&shop).await, slots.take(&bank).await];
        let mut waiting = Box::pin(slots.take(&healthy));
        assert!(poll!(&mut waiting).is_pending());

        for slot in blocked {
            assert!(matches!(slot.upload(pending()).await, Err(StreamError::Reopen(_))));
        }
        drop(waiting.await);

        let retried = slots.take(&shop).await;
        let can_scan = |set: &ReplicaSetId| slots.take(set).now_or_never().is_some();
        assert_eq!([&shop, &bank, &healthy].map(can_scan), [false, false, true]);

        retried.upload(ready(Ok(Accepted {}))).await.unwrap();
        assert_eq!([&shop, &bank, &healthy].map(can_scan), [true, true, true]);
    }
}
