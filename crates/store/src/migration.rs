//! Moving a store: all objects are copied to another place, in several passes while daemons work, and in a last one
//! when none does.
//!
//! The old place is left as it was; its claim then says where everything went, so that no daemon works there again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use futures::stream::{self, StreamExt, TryStreamExt};

use crate::layout;
use crate::objects::{ObjectMeta, Objects, StoreError, put_unless_same, unless_immutable};

/// How many objects are copied at once: each may be a pack, and is in memory.
const AT_ONCE: usize = 8;

/// What has to be copied and removed, so that the target equals the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyPlan {
    /// Objects that the target lacks, or has with another length; and those that may have changed.
    pub copy: Vec<ObjectMeta>,
    /// Objects that were removed from the source since they were copied.
    pub remove: Vec<String>,
}

impl CopyPlan {
    /// Compares two listings. Objects that describe the place itself, such as its claim, are not copied.
    pub fn plan(from: &[ObjectMeta], to: &[ObjectMeta]) -> CopyPlan {
        let target_sizes: BTreeMap<&str, u64> = to.iter().map(|object| (object.key.as_str(), object.size)).collect();
        let source_keys: BTreeSet<&str> = from.iter().map(|object| object.key.as_str()).collect();

        let is_moved = |key: &str| !layout::describes_store(key);
        let needs_copy = |object: &&ObjectMeta| {
            is_moved(&object.key)
                && (target_sizes.get(object.key.as_str()) != Some(&object.size) || layout::may_change(&object.key))
        };
        let is_gone = |object: &&ObjectMeta| is_moved(&object.key) && !source_keys.contains(object.key.as_str());

        CopyPlan {
            copy: from.iter().filter(needs_copy).cloned().collect(),
            remove: to.iter().filter(is_gone).map(|object| object.key.clone()).collect(),
        }
    }

    /// Bytes to copy.
    pub fn bytes(&self) -> u64 {
        self.copy.iter().map(|object| object.size).sum()
    }

    /// The first object that was written or removed since the last pass.
    pub fn first_change(&self) -> Option<&str> {
        let copied = self.copy.iter().map(|object| object.key.as_str());
        copied
            .filter(|key| !layout::may_change(key))
            .chain(self.remove.iter().map(String::as_str))
            .next()
    }

    /// Carries out the plan; `done` counts the bytes. After an error, plan again: what was copied is left out.
    pub async fn carry_out(&self, from: &dyn Objects, to: &dyn Objects, done: &AtomicU64) -> Result<(), StoreError> {
        let copy = |object: &ObjectMeta| {
            let object = object.clone();
            async move {
                match from.get(&object.key).await {
                    Ok(bytes) => put_unless_same(to, &object.key, bytes).await?,
                    // A groom removed it since the listing.
                    Err(StoreError::NotFound(_)) => {}
                    Err(error) => return Err(error),
                }
                done.fetch_add(object.size, Ordering::Relaxed);
                Ok(())
            }
        };

        let copies: Vec<_> = self.copy.iter().map(copy).collect();
        stream::iter(copies)
            .buffer_unordered(AT_ONCE)
            .try_collect::<Vec<()>>()
            .await?;

        for key in &self.remove {
            // An object that cannot be deleted stays as a harmless leftover.
            unless_immutable(to.delete(key).await)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;
    use crate::ownership;

    async fn plan(from: &dyn Objects, to: &dyn Objects) -> CopyPlan {
        CopyPlan::plan(&from.list("").await.unwrap(), &to.list("").await.unwrap())
    }

    fn keys(plan: &CopyPlan) -> Vec<&str> {
        plan.copy.iter().map(|object| object.key.as_str()).collect()
    }

    #[tokio::test]
    async fn a_plan_copies_what_is_missing_and_removes_what_is_gone() {
        let from = MemoryObjects::new();
        let to = MemoryObjects::new();
        ownership::write_owner(&from, "a").await.unwrap();
        for (key, text) in [("rs/p", "pack"), ("rs/q", "pack"), ("keys/shop/k-1", "key")] {
            from.put_new(key, text.into()).await.unwrap();
        }
        let first = plan(&from, &to).await;
        assert_eq!(keys(&first), ["keys/shop/k-1", "rs/p", "rs/q"]);
        let done = AtomicU64::new(0);
        first.carry_out(&from, &to, &done).await.unwrap();
        assert_eq!((done.into_inner(), first.bytes()), (11, 11));

        let second = plan(&from, &to).await;
        assert_eq!((keys(&second), second.first_change()), (vec!["keys/shop/k-1"], None));
        from.put("keys/shop/k-1", "kez".into()).await.unwrap();
        from.delete("rs/p").await.unwrap();
        from.put_new("rs/r", "pack".into()).await.unwrap();
        let third = plan(&from, &to).await;
        assert_eq!(third.first_change(), Some("rs/r"));
        third.carry_out(&from, &to, &AtomicU64::new(0)).await.unwrap();
        let mut expected = from.contents();
        expected.remove(layout::CLAIM);
        assert_eq!(to.contents(), expected, "the claim is not moved");
    }

    #[tokio::test]
    async fn objects_groomed_between_listing_and_reading_are_ignored() {
        let from = MemoryObjects::new();
        let to = MemoryObjects::new();
        from.put_new("rs/p", "pack".into()).await.unwrap();
        let plan = plan(&from, &to).await;
        from.delete("rs/p").await.unwrap();
        plan.carry_out(&from, &to, &AtomicU64::new(0)).await.unwrap();
        assert!(to.contents().is_empty());
    }
}
