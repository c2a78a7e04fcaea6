//! Accepting one sync slice.

use std::time::Duration;

use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::{SMALL_COLLECTIONS, SyncSliceHeader};

use super::{Part, SyncStore};
use crate::objects::Put;
use crate::slice_error::SliceError;

/// The most parts in which one collection may be scanned.
const PARTS_MAX: u32 = 4096;
/// How long a slice waits for its predecessor. An agent waits at least three seconds for the answer, and sends a rejected slice again.
const PREDECESSOR_WITHIN: Duration = Duration::from_secs(2);

/// Whether the slice may have been sent before its predecessor was acknowledged.
fn may_be_early(header: &SyncSliceHeader) -> bool {
    header.attempt.is_some_and(|attempt| header.number > attempt.first)
}

impl SyncStore {
    /// Stores a slice, or finds that it was stored before. Only the frame's header is checked here; the caller must
    /// have validated the documents, and made the blocks of leaves durable.
    pub async fn put(&self, frame: Frame) -> Result<(), SliceError> {
        let header = self.check(&frame)?;
        if may_be_early(&header) {
            self.wait_for_predecessor(&header).await;
        }

        let part_id = (header.collection, header.part);
        let (next, done, last_attempt) = match self.state().parts.get(&part_id) {
            Some(part) => (part.sizes.len() as u32, part.done, part.attempt),
            None => (0, false, None),
        };
        let key = self.slice_key(header.collection, header.part, header.number);
        let follows_another_attempt = may_be_early(&header) && last_attempt != header.attempt;
        if header.number > next || (header.number == next && (done || follows_another_attempt)) {
            return Err(SliceError::OutOfOrder { next });
        }

        let has_first_part = self.state().parts.contains_key(&(header.collection, 0));
        if !has_first_part && header.part > 0 {
            // A former owner may have accepted it after this process read the store.
            self.reload().await?;
        }
        self.reject_another_plan(&header)?;

        if header.number == next {
            if self.state().ended.is_some() {
                let detail = "the scan has ended; open the stream again".to_owned();
                return Err(SliceError::Stale { detail });
            }
            if self.objects.put_new(&key, frame.bytes().clone()).await? == Put::Created {
                self.advance(&header, frame.bytes().len() as u64);
                return Ok(());
            }
        }

        // A slice with this number is stored already. Only the very same slice may be acknowledged.
        let (found, found_header) = self.verify_slice(&key, self.objects.get(&key).await?)?;
        self.advance(&found_header, found.bytes().len() as u64);
        self.reject_another_plan(&header)?;
        if found.checksum() == frame.checksum() {
            Ok(())
        } else {
            Err(SliceError::OutOfOrder {
                next: next.max(header.number + 1),
            })
        }
    }

    /// Returns once all earlier slices of the part are durable, or after [`PREDECESSOR_WITHIN`].
    async fn wait_for_predecessor(&self, header: &SyncSliceHeader) {
        let has_predecessor = || {
            let state = self.state();
            let part = state.parts.get(&(header.collection, header.part));
            part.is_some_and(|part| part.sizes.len() >= header.number as usize)
        };

        let deadline = tokio::time::Instant::now() + PREDECESSOR_WITHIN;
        loop {
            // This is created before the check, so that it misses no slice.
            let advanced = self.advanced.notified();
            if has_predecessor() || tokio::time::timeout_at(deadline, advanced).await.is_err() {
                return;
            }
            tracing::trace!(target: "mark", "sync: a slice waited for its predecessor");
        }
    }

    fn check(&self, frame: &Frame) -> Result<SyncSliceHeader, SliceError> {
        let invalid = |detail: String| SliceError::Invalid { detail };
        let header: SyncSliceHeader = frame.header().map_err(|error| invalid(error.to_string()))?;
        if header.replica_set.set() != self.replica_set.set() {
            return Err(invalid(format!(
                "it belongs to {}, not to {}",
                header.replica_set, self.replica_set
            )));
        }
        if header.incarnation != self.incarnation {
            return Err(self.stale_error(header.incarnation));
        }
        self.reject_if_removed()?;

        let state = self.state();
        let Some(begun) = &state.begun else {
            return Err(SliceError::Stale {
                detail: "the initial sync has not begun; open the stream again".to_owned(),
            });
        };

        // Small collections share their slices, under a UUID that no collection has.
        let is_small =
            (header.collection, header.part) == (SMALL_COLLECTIONS, 0) && FrameKind::SyncLeafList.begins(frame.bytes());
        let is_included = is_small
            || begun
                .collections
                .iter()
                .any(|collection| collection.uuid == header.collection);
        if !is_included {
            return Err(invalid(format!(
                "the initial sync does not include collection {}",
                header.collection
            )));
        }

        let may_be_empty = header.last || is_small;
        let lacks_documents = header.count == 0 && !may_be_empty;
        if header.part >= PARTS_MAX || header.number == u32::MAX || lacks_documents {
            let part = header.part;
            let number = header.number;
            let count = header.count;
            return Err(invalid(format!(
                "part {part}, slice {number} or {count} documents is out of range"
            )));
        }
        Ok(header)
    }

    /// The plan in the collection's first slice binds all others; only that slice itself may come without it.
    fn reject_another_plan(&self, header: &SyncSliceHeader) -> Result<(), SliceError> {
        let state = self.state();
        let detail = match state.parts.get(&(header.collection, 0)) {
            Some(first) if first.plan == header.plan => return Ok(()),
            None if (header.part, header.number) == (0, 0) => return Ok(()),
            Some(_) => "the collection was already divided into other parts",
            None => "the first slice of the collection's first part must come first",
        };
        Err(SliceError::Stale {
            detail: format!("{detail}; open the stream again and continue as the reply says"),
        })
    }

    /// Records that the slice is durable. Repeating it is harmless.
    fn advance(&self, header: &SyncSliceHeader, size: u64) {
        let mut state = self.state();
        if state.removed {
            return;
        }

        let part = state
            .parts
            .entry((header.collection, header.part))
            .or_insert_with(|| Part {
                plan: header.plan.clone(),
                sizes: Vec::new(),
                resume: bson::Document::new(),
                attempt: None,
                done: false,
            });
        if header.number as usize == part.sizes.len() {
            part.sizes.push(size);
            part.resume = header.resume.clone();
            part.attempt = header.attempt;
            part.done = header.last;
            self.advanced.notify_waiters();
        }
    }
}
