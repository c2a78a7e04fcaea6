//! A store whose password or certificates are in files. The driver keeps what a client was made with, so when a file
//! changes, a new client is made. Operations that are running on the old client end there.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_host::Host;
use headwater_host::real::Watched;
use headwater_model::store_uri::MongodbStore;
use parking_lot::Mutex;

use super::{MongodbObjects, connect};
use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};

/// A store that connects again when one of its files changes.
pub struct RenewedObjects {
    pub(super) config: MongodbStore,
    pub(super) host: Host,
    /// The content of the password file, if there is one. It is also renewed when only a certificate changes.
    pub(super) password: Watched<Option<String>>,
    /// The store, and the password that it was opened with.
    pub(super) opened: Mutex<(Arc<Option<String>>, MongodbObjects)>,
}

impl RenewedObjects {
    async fn current(&self) -> MongodbObjects {
        let password = self.password.current().await;
        let opened = || self.opened.lock();
        let (known, objects) = opened().clone();
        if Arc::ptr_eq(&known, &password) {
            return objects;
        }

        match connect::client(&self.config, password.as_deref(), &self.host).await {
            Ok((renewed, _)) => {
                *opened() = (password, renewed.clone());
                renewed
            }
            Err(error) => {
                tracing::warn!(%error, "cannot connect with the new password or certificate; still using the old one");
                objects
            }
        }
    }
}

#[async_trait]
impl Objects for RenewedObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.current().await.put_new(key, bytes).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.current().await.put(key, bytes).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.current().await.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.current().await.get_range(key, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        self.current().await.list_part(prefix, part).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.current().await.delete(key).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.current().await.put_new_uncached(key, bytes, room).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.current().await.size(key).await
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.current().await.make_durable(key).await
    }

    fn bills_requests(&self, _key: &str) -> bool {
        false
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}
