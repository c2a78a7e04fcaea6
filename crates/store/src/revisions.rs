//! Small records that change, such as the claim, in a store that may forbid replacing objects.
//!
//! A record is replaced in its place where that is allowed. Elsewhere its next revision gets a name of its own: `KEY.1`, `KEY.2`
//! and so on. The last one counts, and readers find it without a listing, which would be billed like a write.

use bytes::Bytes;

use crate::layout;
use crate::objects::{Objects, Put, StoreError};

/// Each revision costs every reader a request. A record changes with a recovery, a move or an upgrade, so few exist.
const REVISIONS_MAX: u32 = 100;

async fn last(objects: &dyn Objects, key: &str) -> Result<Option<(u32, Bytes)>, StoreError> {
    let mut found = None;
    for revision in 0..=REVISIONS_MAX {
        match objects.get(&layout::revision(key, revision)).await {
            Err(StoreError::NotFound(_)) => break,
            read => found = Some((revision, read?)),
        }
    }
    Ok(found)
}

/// Reads a record; `None` if there is none.
pub async fn read(objects: &dyn Objects, key: &str) -> Result<Option<Bytes>, StoreError> {
    Ok(last(objects, key).await?.map(|(_, bytes)| bytes))
}

/// Makes a record have these bytes. If it has them, nothing is written, so that needs no free space.
pub async fn write(objects: &dyn Objects, key: &str, bytes: Bytes) -> Result<(), StoreError> {
    // The loop repeats if another writer was quicker, or if the first revision was missing and later ones may still exist.
    for _ in 0..REVISIONS_MAX {
        let revision = match last(objects, key).await {
            Ok(Some((revision, known))) if known == bytes => {
                return objects.make_durable(&layout::revision(key, revision)).await;
            }
            Ok(Some((revision, _))) => revision,
            Ok(None) | Err(StoreError::Damaged { .. }) => {
                objects.put(key, bytes.clone()).await?;
                continue;
            }
            Err(error) => return Err(error),
        };

        match objects.put(&layout::revision(key, revision), bytes.clone()).await {
            Err(StoreError::Immutable { .. }) if revision < REVISIONS_MAX => {}
            put => return put,
        }

        let next_key = layout::revision(key, revision + 1);
        if objects.put_new(&next_key, bytes.clone()).await? == Put::Created {
            return Ok(());
        }
    }
    Err(StoreError::unavailable(key, "other processes keep changing it"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::{Fault, MemoryObjects, Method};

    #[tokio::test]
    async fn the_last_write_counts_whether_or_not_objects_can_be_replaced() {
        let objects = MemoryObjects::new();
        let written = async |text: &'static str| {
            write(&objects, "k", text.into()).await.unwrap();
            assert_eq!(read(&objects, "k").await.unwrap().unwrap(), text);
            Vec::from_iter(objects.contents().into_keys())
        };
        assert_eq!(read(&objects, "k").await.unwrap(), None);
        written("a").await;
        assert_eq!(written("b").await, ["k"]);
        objects.set_hook(|call| match call.method {
            Method::Put => Fault::Before(StoreError::Immutable {
                key: call.key.to_owned(),
                detail: String::new(),
            }),
            _ => Fault::Succeed,
        });
        written("c").await;
        assert_eq!(written("c").await, ["k", "k.1"]);
        objects.clear_hook();
        assert_eq!(written("d").await, ["k", "k.1"]);
        objects.delete("k").await.unwrap();
        written("e").await;
        assert!(
            layout::is_revision_of("k", "k")
                && layout::is_revision_of("k", "k.12")
                && !layout::is_revision_of("k", "keys/a")
                && !layout::is_revision_of("k", "k.x")
        );
    }
}
