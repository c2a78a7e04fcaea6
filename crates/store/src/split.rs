//! Several backing stores that appear as one: the oplog slices and sync slices of every replica set can have stores of
//! their own. The key alone decides.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::block_id::BlockNaming;
use crate::layout::{StoreSelector, is_in_one_store};
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};

/// A backing store that consists of up to three others.
pub struct SplitObjects {
    /// The store of blocks, images, and everything else.
    pub blocks: Arc<dyn Objects>,
    /// The store of oplog slices; `None` if they are with the blocks.
    pub oplog: Option<Arc<dyn Objects>>,
    /// The store of sync slices; `None` if they are with the blocks.
    pub sync: Option<Arc<dyn Objects>>,
}

impl SplitObjects {
    fn store_of(&self, key: &str) -> &dyn Objects {
        let separate = match StoreSelector::of(key) {
            StoreSelector::Blocks => None,
            StoreSelector::Oplog => self.oplog.as_deref(),
            StoreSelector::Sync => self.sync.as_deref(),
        };
        separate.unwrap_or(self.blocks.as_ref())
    }
}

#[async_trait]
impl Objects for SplitObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.store_of(key).put_new(key, bytes).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.store_of(key).put_new_uncached(key, bytes, room).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.store_of(key).put(key, bytes).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.store_of(key).get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store_of(key).get_range(key, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        if is_in_one_store(prefix) {
            return self.store_of(prefix).list_part(prefix, part).await;
        }

        let mut listed = Vec::new();
        for (store, own) in [
            (Some(&self.blocks), None),
            (self.oplog.as_ref(), Some(StoreSelector::Oplog)),
            (self.sync.as_ref(), Some(StoreSelector::Sync)),
        ] {
            let Some(store) = store else { continue };
            // A store may still have objects that belong to another one, from before the settings were changed.
            let belongs = |key: &str| match own {
                Some(own) => StoreSelector::of(key) == own,
                None => match StoreSelector::of(key) {
                    StoreSelector::Blocks => true,
                    StoreSelector::Oplog => self.oplog.is_none(),
                    StoreSelector::Sync => self.sync.is_none(),
                },
            };
            let found = store.list_part(prefix, part).await?.into_iter();
            listed.extend(found.filter(|object| belongs(&object.key)));
        }

        listed.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(listed)
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.store_of(key).delete(key).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.store_of(key).size(key).await
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.store_of(key).make_durable(key).await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.store_of(key).bills_requests(key)
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.store_of(&object.key).note_size(object);
    }

    fn naming(&self) -> BlockNaming {
        self.blocks.naming()
    }
}
