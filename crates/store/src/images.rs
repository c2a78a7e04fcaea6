//! Image manifests, stored as one object each under `images/<incarnation>/`. The crate `head` defines their content.
//!
//! No name is used twice: it has the position, the epoch and a random number. An image exists for the
//! cluster only once the control state has committed it; one that was never committed is garbage.
//!
//! If a name were used twice, a later image could replace an earlier one at the same position. The figures of the
//! snapshot in the control state would no longer match its manifest, and a check would report damage.

use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{Incarnation, ReplicaSetId, Ts};
use headwater_protocol::frame::{self, Frame, FrameKind};
use serde::{Deserialize, Serialize};

use crate::fence::Fence;
use crate::layout;
use crate::objects::{Objects, Put, StoreError, put_unless_same};
use crate::saved_listing::{Extent, Listed, SavedListing};

#[derive(Serialize, Deserialize)]
struct Header {
    replica_set: ReplicaSetId,
    name: String,
}

/// The image manifests of one incarnation of a replica set.
pub struct ImageStore {
    objects: Arc<dyn Objects>,
    replica_set: ReplicaSetId,
    directory: String,
    listing: SavedListing,
    fence: Option<Arc<Fence>>,
}

/// The images that a listing has found.
pub struct ImageListing {
    directory: String,
    listed: Listed,
}

impl ImageListing {
    /// Their names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let objects = self.listed.objects.iter();
        objects.filter_map(|object| object.key.strip_prefix(&self.directory))
    }

    /// The images before this position come from a [saved listing](crate::saved_listing). `None` if none was used.
    pub fn saved_before(&self) -> Option<Ts> {
        layout::images::position_of(self.listed.saved_before.as_deref()?)
    }

    /// Leaves out an image that was deleted.
    pub fn remove(&mut self, name: &str) {
        let objects = &mut self.listed.objects;
        objects.retain(|object| object.key.strip_prefix(&self.directory) != Some(name));
    }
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
        let directory = layout::images::directory(prefix, incarnation);
        ImageStore {
            listing: SavedListing::new(&objects, prefix, &directory),
            objects,
            replica_set: replica_set.clone(),
            directory,
            fence,
        }
    }

    async fn require_writable(&self) -> Result<(), StoreError> {
        match &self.fence {
            Some(fence) => fence.check().await.map(drop),
            None => Err(StoreError::refused(
                &self.directory,
                "opened to read; open it with an epoch to write",
            )),
        }
    }

    fn key(&self, name: &str) -> Result<String, StoreError> {
        if name.contains('/') {
            return Err(StoreError::refused(name, "the name of an image must not contain /"));
        }
        Ok(layout::images::key(&self.directory, name))
    }

    /// Checks the fence, and returns the key and the bytes of an image that is about to be written.
    async fn prepare_write(&self, name: &str, manifest: &[u8]) -> Result<(String, Bytes), StoreError> {
        let key = self.key(name)?;
        let header = Header {
            replica_set: self.replica_set.clone(),
            name: name.to_owned(),
        };
        self.require_writable().await?;
        let bytes =
            frame::seal(FrameKind::Image, &header, manifest).map_err(|error| StoreError::refused(&key, error))?;
        Ok((key, bytes))
    }

    /// Stores an image that was read from another store, also in the place of a damaged one.
    pub async fn replace(&self, name: &str, manifest: &[u8]) -> Result<(), StoreError> {
        let (key, bytes) = self.prepare_write(name, manifest).await?;
        put_unless_same(self.objects.as_ref(), &key, bytes).await
    }

    /// Stores an image, durably. If another image has this name, the call is rejected.
    pub async fn put(&self, name: &str, manifest: &[u8]) -> Result<(), StoreError> {
        let (key, bytes) = self.prepare_write(name, manifest).await?;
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
        let frame = frame.map_err(|error| StoreError::damaged(&key, error))?;

        let header: Header = frame.header().map_err(|error| StoreError::damaged(&key, error))?;
        if header.replica_set != self.replica_set || header.name != name {
            let detail = format!("it is image {} of {}", header.name, header.replica_set);
            return Err(StoreError::damaged(&key, detail));
        }
        frame.payload().map_err(|error| StoreError::damaged(&key, error))
    }

    /// Names of all stored images, sorted. The control state says which of them exist for the cluster.
    pub async fn list(&self) -> Result<Vec<String>, StoreError> {
        Ok(self.listing(Extent::Whole).await?.names().map(str::to_owned).collect())
    }

    /// Like [`ImageStore::list`], and it may use the saved listing.
    pub async fn listing(&self, extent: Extent) -> Result<ImageListing, StoreError> {
        Ok(ImageListing {
            directory: self.directory.clone(),
            listed: self.listing.list(extent).await?,
        })
    }

    /// In a bucket, saves the images of a listing that are before a position. The caller knows that no more are written there.
    pub async fn save_listing(&self, images: &ImageListing, before: Ts) -> Result<(), StoreError> {
        if self.listing.is_useful() {
            self.require_writable().await?;
            let before = layout::images::names_from(before);
            self.listing.save(&images.listed.objects, &before).await;
        }
        Ok(())
    }

    /// Removes an image; it is no error if there is none.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.require_writable().await?;
        self.objects.delete(&self.key(name)?).await
    }
}
