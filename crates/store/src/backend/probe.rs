//! Tests whether a store keeps the promises of [`Objects`]: at the start, for `doctor`, and regularly.
//!
//! Some services ignore `If-None-Match`, some honour it unless two writers come at the same time, and Ceph 16 stops honouring
//! it once a bucket has versioning. Each would let two daemons extend one oplog.

use futures::future::{BoxFuture, join_all};
use headwater_host::Host;
use headwater_model::store_uri::Conditions;

use crate::layout;
use crate::objects::{Objects, Put, StoreError, unless_immutable};

const ROUNDS: usize = 3;
/// Only a few, because some services allow one write per second and name, and make the other writers retry.
const WRITERS: u8 = 3;

/// How much a probe may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// It creates, replaces and deletes objects, and lets several writers race for a name.
    Full,
    /// It tries to create one lasting object again. A sound store rejects that, so a locked bucket gains no version.
    Light,
}

/// A promise that a store does not keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It carries out a write whose condition does not hold.
    #[error("the service ignores conditional writes (If-None-Match), so two daemons could destroy each other's oplog")]
    IgnoresConditions,
    /// It rejects every write that has a condition.
    #[error("the service does not support conditional writes, which keep two daemons from extending one oplog")]
    RejectsConditions,
    /// A read lags behind a write.
    #[error("the service returned an old object after it was overwritten")]
    StaleRead,
    /// A listing lags behind a write.
    #[error("the service does not list an object that it has stored")]
    Unlisted,
}

impl Fault {
    /// What the user can do.
    pub fn fix(self) -> &'static str {
        match self {
            Fault::IgnoresConditions => {
                "use a service that supports them (on Ceph, suspend the bucket's versioning), or, with a single daemon \
                 only, add conditions=warn to the bucket's URI"
            }
            Fault::RejectsConditions => {
                "use another service, or, with a single daemon only, add conditions=warn to the bucket's URI"
            }
            Fault::StaleRead | Fault::Unlisted => "set it to strong consistency, or use another service",
        }
    }
}

/// What a probe has found in a store that it could write and read.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The first broken promise; a lagging listing only if there is no other.
    pub fault: Option<Fault>,
    /// Why it could not list, or else why it could not delete. Neither keeps a daemon from starting.
    pub hindrance: Option<StoreError>,
}

/// Probes a store. Fails with the store's own error if it cannot be written or read.
pub fn run<'a>(objects: &'a dyn Objects, depth: Depth, host: &'a Host) -> BoxFuture<'a, Result<Verdict, StoreError>> {
    Box::pin(async move {
        let mut probe = Probe {
            objects,
            verdict: Verdict::default(),
        };
        match depth {
            Depth::Full => probe.full(host.entropy.number()).await?,
            Depth::Light => probe.light().await?,
        }
        Ok(probe.verdict)
    })
}

/// Shows with one request whether this process may write. Like a light probe, it adds no version to a sound store.
pub async fn try_writing(objects: &dyn Objects) -> Result<(), StoreError> {
    match objects.put_new(&lasting_object(), "first".into()).await {
        // These answers are the same for every process.
        Ok(_) | Err(StoreError::Full(_) | StoreError::Immutable { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn lasting_object() -> String {
    layout::probe(0, "lasting")
}

/// Probes a store that is opened for writing. Rejects one with a fault, unless `conditions` accepts that, and then returns it.
/// A lagging listing, as NFS can have, only causes a warning.
pub(super) async fn admit(
    objects: &dyn Objects,
    conditions: Conditions,
    host: &Host,
) -> Result<Option<Fault>, StoreError> {
    let verdict = match run(objects, Depth::Full, host).await {
        // A daemon must start on a full store, since only a daemon can groom it.
        Err(error @ StoreError::Full(_)) => {
            tracing::warn!(%error, "the store is not tested");
            return Ok(None);
        }
        probed => probed?,
    };
    if let Some(error) = &verdict.hindrance {
        tracing::warn!(%error, "a test object could not be listed or deleted");
    }

    if let Some(fault) = verdict.fault {
        if conditions == Conditions::Required {
            // The fault is not returned as accepted, so that its alert is still raised.
            if fault == Fault::Unlisted {
                tracing::warn!("{fault}: {}", fault.fix());
                return Ok(None);
            }
            return Err(StoreError::refused(layout::PROBES, format!("{fault}: {}", fault.fix())));
        }
        tracing::warn!("{fault}; continuing anyway, as conditions=warn allows");
    }
    Ok(verdict.fault)
}

struct Probe<'a> {
    objects: &'a dyn Objects,
    verdict: Verdict,
}

impl Probe<'_> {
    async fn full(&mut self, run: u64) -> Result<(), StoreError> {
        for round in 0..ROUNDS {
            let key = layout::probe(run, round);
            let raced = has_one_winner(self.objects, &key).await;
            self.delete(&key).await;
            self.record_conditions(raced)?;
        }

        let key = layout::probe(run, "again");
        let replaced = self.replace(&key).await;
        self.delete(&key).await;
        replaced
    }

    async fn light(&mut self) -> Result<(), StoreError> {
        let key = lasting_object();
        match self.objects.size(&key).await {
            Ok(_) => {}
            Err(StoreError::NotFound(_)) => self.objects.put(&key, "first".into()).await?,
            Err(error) => return Err(error),
        }

        let late = rejects_late_writer(self.objects, &key).await;
        self.record_conditions(late)?;
        self.list(&key).await;
        Ok(())
    }

    fn record(&mut self, fault: Fault) {
        // A lagging listing must not hide a fault that prevents the start.
        if matches!(self.verdict.fault, None | Some(Fault::Unlisted)) {
            self.verdict.fault = Some(fault);
        }
    }

    fn record_conditions(&mut self, have_held: Result<bool, StoreError>) -> Result<(), StoreError> {
        match have_held {
            Ok(true) => {}
            Ok(false) => self.record(Fault::IgnoresConditions),
            Err(StoreError::Unavailable { detail, .. }) if is_not_implemented(&detail) => {
                self.record(Fault::RejectsConditions);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Claims are overwritten, so a later read must not return the old object.
    async fn replace(&mut self, key: &str) -> Result<(), StoreError> {
        self.objects.put(key, "first".into()).await?;
        self.list(key).await;

        // A store that rejects the request has broken no promise.
        let is_replaced = unless_immutable(self.objects.put(key, "second".into()).await)?.is_some();
        if is_replaced && self.objects.get(key).await? != "second" {
            self.record(Fault::StaleRead);
        }
        Ok(())
    }

    async fn list(&mut self, key: &str) {
        match self.objects.list(key).await {
            Ok(listed) if listed.is_empty() => self.record(Fault::Unlisted),
            Ok(_) => {}
            Err(error) => self.verdict.hindrance = Some(error),
        }
    }

    async fn delete(&mut self, key: &str) {
        if let Err(error) = self.objects.delete(key).await {
            self.verdict.hindrance.get_or_insert(error);
        }
    }
}

fn is_not_implemented(detail: &str) -> bool {
    detail.contains("NotImplemented") || detail.contains("501 Not Implemented")
}

async fn rejects_late_writer(objects: &dyn Objects, key: &str) -> Result<bool, StoreError> {
    Ok(objects.put_new(key, vec![WRITERS; 16].into()).await? == Put::Exists)
}

/// Lets several writers race to create `key`, each with its number as the content. Returns whether the condition has held.
async fn has_one_winner(objects: &dyn Objects, key: &str) -> Result<bool, StoreError> {
    let writers = (0..WRITERS).map(|n| objects.put_new(key, vec![n; 16].into()));
    let outcomes = join_all(writers).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let winners: Vec<u8> = (0..WRITERS)
        .filter(|n| outcomes[usize::from(*n)] == Put::Created)
        .collect();
    let is_late_rejected = rejects_late_writer(objects, key).await?;

    let stored = objects.get(key).await?;
    // There may be no winner: its answer was lost, and the repeated request found its own object. That is no fault.
    let has_winners_bytes = match winners.as_slice() {
        [] => stored.first() != Some(&WRITERS),
        [winner] => stored == vec![*winner; 16],
        _ => false,
    };
    Ok(has_winners_bytes && is_late_rejected)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use async_trait::async_trait;
    use bytes::Bytes;

    use super::*;
    use crate::backend::memory::MemoryObjects;
    use crate::block_id::BlockNaming;
    use crate::objects::Room;
    use crate::objects::{ObjectMeta, Part};

    /// Ignores conditions.
    struct Careless(MemoryObjects);

    #[async_trait]
    impl Objects for Careless {
        async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
            self.0.put(key, bytes).await.map(|()| Put::Created)
        }
        async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
            self.0.put(key, bytes).await
        }
        async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
            self.0.get(key).await
        }
        async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
            self.0.get_range(key, range).await
        }
        async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
            self.0.list_part(prefix, part).await
        }
        async fn delete(&self, key: &str) -> Result<(), StoreError> {
            self.0.delete(key).await
        }

        async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
            self.put_new(key, bytes).await
        }

        async fn size(&self, key: &str) -> Result<u64, StoreError> {
            self.0.size(key).await
        }

        fn note_size(&self, object: &ObjectMeta) {
            self.0.note_size(object);
        }

        async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
            self.0.make_durable(key).await
        }

        fn bills_requests(&self, key: &str) -> bool {
            self.0.bills_requests(key)
        }

        fn naming(&self) -> BlockNaming {
            self.0.naming()
        }
    }

    #[tokio::test]
    async fn a_service_that_ignores_conditions_is_found_out_and_nothing_stays() {
        let host = Host::real().unwrap();
        let memory = MemoryObjects::new();
        admit(&memory, Conditions::Required, &host).await.unwrap();
        let refused = admit(&Careless(memory.clone()), Conditions::Required, &host)
            .await
            .unwrap_err();
        assert!(matches!(refused, StoreError::Refused { .. }), "{refused}");
        assert!(memory.contents().is_empty());
    }
}
