//! Checks the condition that all stores need: of several writers of one name, exactly one wins.
//!
//! Some services ignore `If-None-Match`, and some honour it unless two writers come at the same time. Both would let
//! two daemons extend one oplog, so both are tested before anything important is written.

use futures::future::join_all;
use headwater_host::Host;

use crate::layout;
use crate::objects::{Objects, Put, StoreError, unless_immutable};

const ROUNDS: usize = 3;
/// Only a few, because some services allow one write per second and name, and make the other writers retry.
const WRITERS: u8 = 3;

/// Fails with [`StoreError::Refused`] if the service ignores conditions, and with the service's own error if nothing
/// can be written to it.
pub async fn conditions(objects: &dyn Objects, host: &Host) -> Result<(), StoreError> {
    let run = host.entropy.number();
    for round in 0..ROUNDS {
        let key = layout::probe(run, round);
        let raced = race(objects, &key).await;
        clean(objects, &key).await;
        raced?;
    }
    let key = layout::probe(run, "again");
    let seen = overwrite(objects, &key).await;
    clean(objects, &key).await;
    seen
}

/// Deletes a test object. If retention rules forbid that for a time, the only harm is that space is not freed.
async fn clean(objects: &dyn Objects, key: &str) {
    if let Err(error) = objects.delete(key).await {
        tracing::warn!(%error, "the store does not allow deleting objects, so the space of old snapshots is not freed");
    }
}

/// Claims are overwritten, so a later read must not return the old object.
async fn overwrite(objects: &dyn Objects, key: &str) -> Result<(), StoreError> {
    objects.put(key, "first".into()).await?;
    // A store that rejects the request has broken no promise.
    if unless_immutable(objects.put(key, "second".into()).await)?.is_none() {
        return Ok(());
    }
    if objects.get(key).await? == "second" {
        Ok(())
    } else {
        Err(StoreError::refused(
            key,
            "the service returned an old object after it was overwritten: set it to strong consistency, or use another service",
        ))
    }
}

async fn race(objects: &dyn Objects, key: &str) -> Result<(), StoreError> {
    let writers = (0..WRITERS).map(|n| objects.put_new(key, vec![n; 16].into()));
    let outcomes = join_all(writers).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let winners: Vec<u8> = (0..WRITERS)
        .filter(|n| outcomes[usize::from(*n)] == Put::Created)
        .collect();
    let late = objects.put_new(key, vec![WRITERS; 16].into()).await?;
    let stays = objects.get(key).await?;
    // There may be no winner: its answer was lost, and the repeated request found its own object. That is no fault.
    let one = match winners.as_slice() {
        [] => true,
        [winner] => stays == vec![*winner; 16],
        _ => false,
    };
    if one && late == Put::Exists && stays.first() != Some(&WRITERS) {
        return Ok(());
    }
    let detail = "the service ignores conditional writes (If-None-Match): several writers created the same new object, \
                  and more than one succeeded. Two daemons could destroy each other's oplog there. Use a service that \
                  supports them, or, with a single daemon only, add conditions=warn to the store's URI";
    Err(StoreError::refused(key, detail))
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
        let (host, memory) = (Host::real().unwrap(), MemoryObjects::new());
        conditions(&memory, &host).await.unwrap();
        let refused = conditions(&Careless(memory.clone()), &host).await.unwrap_err();
        assert!(matches!(refused, StoreError::Refused { .. }), "{refused}");
        assert!(memory.contents().is_empty());
    }
}
