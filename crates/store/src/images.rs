//! Image manifests, stored as one object each under `images/<incarnation>/`. The crate `head` defines their content.
//!
//! The caller chooses the names and never uses one twice: position, epoch and a random number. An image exists for the
//! cluster only once the control state has committed it; one that was never committed is garbage.
//!
//! If a name were used twice, a later image could replace an earlier one at the same position. The figures of the
//! snapshot in the control state would no longer match its manifest, and a check would report damage.

use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{Incarnation, ReplicaSetId};
use headwater_protocol::frame::{self, Frame, FrameKind};
use serde::{Deserialize, Serialize};

use crate::fence::Fence;
use crate::objects::{ObjectMeta, Objects, Put, StoreError, put_unless_same};

#[derive(Serialize, Deserialize)]
struct Header {
    replica_set: ReplicaSetId,
    name: String,
}

/// The image manifests of one incarnation of a replica set.
pub struct ImageStore {
    objects: Arc<dyn Objects>,
    replica_set: ReplicaSetId,
    folder: String,
    fence: Option<Arc<Fence>>,
}

impl ImageStore {
    /// The images under `prefix` (ends with `/`), to be written within `fence` only. Makes no request.
    pub fn new(
        objects: Arc<dyn Objects>,
        prefix: &str,
        replica_set: &ReplicaSetId,
        incarnation: Incarnation,
        fence: Option<Arc<Fence>>,
    ) -> ImageStore {
        let folder = format!("{prefix}images/{:016x}/", incarnation.0);
        ImageStore {
            objects,
            replica_set: replica_set.clone(),
            folder,
            fence,
        }
    }

    async fn writable(&self) -> Result<(), StoreError> {
        match &self.fence {
            Some(fence) => fence.check().await.map(drop),
            None => Err(StoreError::refused(
                &self.folder,
                "opened to read; open it with an epoch to write",
            )),
        }
    }

    fn key(&self, name: &str) -> Result<String, StoreError> {
        if name.contains('/') {
            return Err(StoreError::refused(name, "the name of an image must not contain /"));
        }
        Ok(format!("{}{name}", self.folder))
    }

    /// The key and the bytes of an image that is about to be written.
    async fn framed(&self, name: &str, manifest: &[u8]) -> Result<(String, Bytes), StoreError> {
        let key = self.key(name)?;
        let header = Header {
            replica_set: self.replica_set.clone(),
            name: name.to_owned(),
        };
        self.writable().await?;
        let bytes = frame::seal(FrameKind::Image, &header, manifest).map_err(|e| StoreError::refused(&key, e))?;
        Ok((key, bytes))
    }

    /// Stores an image that was read from another store, also in the place of a damaged one.
    pub async fn replace(&self, name: &str, manifest: &[u8]) -> Result<(), StoreError> {
        let (key, bytes) = self.framed(name, manifest).await?;
        put_unless_same(self.objects.as_ref(), &key, bytes).await
    }

    /// Stores an image, durably. If another image has this name, the call is refused.
    pub async fn put(&self, name: &str, manifest: &[u8]) -> Result<(), StoreError> {
        let (key, bytes) = self.framed(name, manifest).await?;
        match self.objects.put_new(&key, bytes.clone()).await? {
            Put::Created => Ok(()),
            // A repeated request: the first attempt took effect, and its answer was lost.
            Put::Exists if self.objects.get(&key).await? == bytes => Ok(()),
            Put::Exists => Err(StoreError::refused(
                &key,
                "an image with this name exists; write it under another name",
            )),
        }
    }

    /// Reads and verifies an image.
    pub async fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        let key = self.key(name)?;
        let frame = Frame::open(FrameKind::Image, self.objects.get(&key).await?);
        let frame = frame.map_err(|e| StoreError::damaged(&key, e))?;
        let header: Header = frame.header().map_err(|e| StoreError::damaged(&key, e))?;
        if header.replica_set != self.replica_set || header.name != name {
            let detail = format!("it is image {} of {}", header.name, header.replica_set);
            return Err(StoreError::damaged(&key, detail));
        }
        frame.payload().map_err(|e| StoreError::damaged(&key, e))
    }

    /// Names of all images, sorted. For diagnosis and recovery only; the control state says which images exist for the
    /// cluster.
    pub async fn list(&self) -> Result<Vec<String>, StoreError> {
        let objects = self.objects.list(&self.folder).await?;
        let name = |object: ObjectMeta| object.key.strip_prefix(&self.folder).map(str::to_owned);
        Ok(objects.into_iter().filter_map(name).collect())
    }

    /// Removes an image; it is no error if there is none.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.writable().await?;
        self.objects.delete(&self.key(name)?).await
    }
}
