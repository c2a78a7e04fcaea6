//! The stored sync slices of one incarnation, from `begin` to `remove_all`.
//!
//! | key under `sync/<incarnation>/` | holds |
//! |---|---|
//! | `begin` | the frame the sync began with |
//! | `slice/<collection>/<part>/<number>` | a sync slice, or the list of its leaves; part and number are 8 hexadecimal digits |
//! | `end` | record: the end of the scan |
//! | `removed` | record: the slices are no longer needed, and those that are left may be removed |
//!
//! Write order: slice durable → progress → acknowledged. Within a part a slice is accepted only if all before it are
//! durable, so the names alone show the progress. A slice that was sent before the acknowledgement of its predecessor
//! waits for that one, and is accepted only if both are of one [attempt](ScanAttempt).
//!
//! The first slice of part 0 of a collection settles the plan of its parts. A slice of another part is accepted only
//! once that one is durable, and rejected if it was made under another plan. So all parts of a collection fit each
//! other, whichever daemons accepted them: the daemons agree because a name can be written only once.
//!
//! `removed` is durable before the first slice is removed; reversed, a crash would leave a sync that looks complete and
//! is not.

mod load;
mod put;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_block::list::{self, ByCollection, ListedLeaf};
use headwater_model::{CollectionUuid, Incarnation, ReplicaSetId};
use headwater_protocol::agent::{CollectionMeta, SyncBeginHeader, SyncEnd};
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::{PartProgress, SMALL_COLLECTIONS, ScanAttempt};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::fence::Fence;
use crate::json_record;
use crate::layout::sync as keys;
use crate::objects::{Objects, Put, StoreError};
pub use crate::slice_error::SliceError;

const END: &str = "sync-end";
const REMOVED: &str = "sync-removed";

/// Identifies a stored slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SliceRef {
    /// The collection.
    pub collection: CollectionUuid,
    /// The part.
    pub part: u32,
    /// Its number within the part.
    pub number: u32,
}

/// What a stored slice has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SliceContent {
    /// Raw BSON documents, back to back in the order of the scan.
    Documents(Bytes),
    /// Leaves, whose blocks are in the blockstore.
    Leaves(ByCollection<ListedLeaf>),
}

/// The progress of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrived {
    /// The collection.
    pub collection: CollectionUuid,
    /// The part.
    pub part: u32,
    /// The number of slices, from number 0 without a gap.
    pub slices: u32,
    /// Whether the part is complete.
    pub done: bool,
}

/// The content of the object `begin`.
#[derive(Clone)]
struct Begun {
    header: SyncBeginHeader,
    collections: Vec<CollectionMeta>,
    /// The checksum of its frame, by which a repeated request is recognised.
    checksum: [u8; 32],
}

/// What is stored of one part of a collection.
#[derive(Clone, Debug)]
struct Part {
    /// Identifies the division of the collection into parts under which the slices were made.
    plan: String,
    /// The stored size of each slice. Its length is the number of the next slice.
    sizes: Vec<u64>,
    /// Where the scan continues after the last slice.
    resume: bson::Document,
    /// The attempt that has sent the last slice.
    attempt: Option<ScanAttempt>,
    done: bool,
}

#[derive(Default)]
struct State {
    begun: Option<Begun>,
    parts: BTreeMap<(CollectionUuid, u32), Part>,
    ended: Option<SyncEnd>,
    removed: bool,
}

impl State {
    /// Takes over what was read from the store, but keeps slices that were accepted while it was read.
    fn learn(&mut self, loaded: State) {
        // A removal is final, whether this process knows of it or the store shows it.
        if self.removed {
            return;
        }
        if loaded.removed {
            *self = loaded;
            return;
        }

        let before = std::mem::replace(self, loaded);
        for (part_id, in_memory) in before.parts {
            let loaded_slices = self.parts.get(&part_id).map_or(0, |part| part.sizes.len());
            if in_memory.sizes.len() > loaded_slices {
                self.parts.insert(part_id, in_memory);
            }
        }
        self.begun = self.begun.take().or(before.begun);
        self.ended = self.ended.take().or(before.ended);
    }

    /// Fails unless the sync has begun, and every part that this end needs is complete.
    fn require_complete(&self, end: &SyncEnd) -> Result<(), SliceError> {
        if self.begun.is_none() {
            let detail = "the initial sync has not begun; open the stream again".to_owned();
            return Err(SliceError::Stale { detail });
        }

        for ((collection, part), stored) in &self.parts {
            // No slice of the small collections is marked as the last, so their part is never `done`.
            if stored.done || *collection == SMALL_COLLECTIONS {
                continue;
            }
            if !end.dropped.contains(collection) && !end.left_out.contains(collection) {
                let detail = format!(
                    "part {part} of collection {collection} is not complete; open the stream again and continue with slice {}",
                    stored.sizes.len()
                );
                return Err(SliceError::Stale { detail });
            }
        }
        Ok(())
    }
}

/// The sync slices of one incarnation. A process has one per replica set and shares it.
pub struct SyncStore {
    objects: Arc<dyn Objects>,
    replica_set: ReplicaSetId,
    incarnation: Incarnation,
    directory: String,
    state: Mutex<State>,
    /// Notified whenever a slice has become durable.
    advanced: Notify,
    fence: Option<Arc<Fence>>,
}

impl SyncStore {
    /// Opens the sync of an incarnation under `prefix` (ends with `/`): one listing, and the last slice of each part.
    pub async fn open(
        objects: Arc<dyn Objects>,
        prefix: &str,
        replica_set: &ReplicaSetId,
        incarnation: Incarnation,
    ) -> Result<SyncStore, StoreError> {
        let store = SyncStore::open_without_scan(objects, prefix, replica_set, incarnation);
        let state = store.load().await?;
        *store.state() = state;
        Ok(store)
    }

    /// Like [`SyncStore::open`] without reading anything: for a sync that is to be removed, complete or not.
    pub fn open_without_scan(
        objects: Arc<dyn Objects>,
        prefix: &str,
        replica_set: &ReplicaSetId,
        incarnation: Incarnation,
    ) -> SyncStore {
        SyncStore {
            objects,
            replica_set: replica_set.clone(),
            incarnation,
            directory: keys::directory(prefix, incarnation),
            state: Mutex::default(),
            advanced: Notify::new(),
            fence: None,
        }
    }

    /// Reads again what has arrived: a former owner may have accepted slices after this process read the store. Once
    /// the end is durable, this sees all slices, since each was acknowledged before it.
    pub async fn reload(&self) -> Result<(), StoreError> {
        let seen = self.load().await?;
        self.state().learn(seen);
        Ok(())
    }

    /// Removal is rejected once a higher epoch owns the replica set.
    pub fn fenced(mut self, fence: Option<Arc<Fence>>) -> SyncStore {
        self.fence = fence;
        self
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.directory)
    }

    fn slice_key(&self, collection: CollectionUuid, part: u32, number: u32) -> String {
        keys::slice(&self.directory, collection, part, number)
    }

    /// Begins the sync with a frame of kind `SyncBegin`. Calling it again with the same frame changes nothing.
    pub async fn begin(&self, frame: Frame) -> Result<(), SliceError> {
        self.reject_if_removed()?;
        let begun = self
            .read_begin(&frame)
            .map_err(|detail| SliceError::Invalid { detail })?;

        let key = self.key(keys::BEGIN);
        if self.objects.put_new(&key, frame.bytes().clone()).await? == Put::Exists {
            let found = self.load_begin(&key).await?;
            if found.checksum != begun.checksum {
                let detail = "the initial sync was already begun by another request; open the stream again and \
                              continue as the reply says";
                return Err(SliceError::Stale {
                    detail: detail.to_owned(),
                });
            }
        }
        self.state().begun = Some(begun);
        Ok(())
    }

    /// The header and collections that the sync began with; `None` also once its slices are removed.
    pub async fn begun(&self) -> Result<Option<(SyncBeginHeader, Vec<CollectionMeta>)>, StoreError> {
        Ok(self
            .state()
            .begun
            .as_ref()
            .map(|begun| (begun.header.clone(), begun.collections.clone())))
    }

    /// The progress by collection and part, and where the scan of each continues.
    pub async fn progress(&self) -> Result<Vec<PartProgress>, StoreError> {
        let state = self.state();
        let progress = |(&(collection, part), stored): (&(CollectionUuid, u32), &Part)| PartProgress {
            collection,
            part,
            next_number: stored.sizes.len() as u32,
            resume: stored.resume.clone(),
            done: stored.done,
        };
        Ok(state.parts.iter().map(progress).collect())
    }

    /// The progress without the positions at which the scan continues.
    pub fn arrived(&self) -> Vec<Arrived> {
        let state = self.state();
        let arrived = |(&(collection, part), stored): (&(CollectionUuid, u32), &Part)| Arrived {
            collection,
            part,
            slices: stored.sizes.len() as u32,
            done: stored.done,
        };
        state.parts.iter().map(arrived).collect()
    }

    /// Records the end of the scan. Every part must be complete, unless its collection was dropped meanwhile. The first
    /// end counts: a repeated call, even with a later end, returns the first.
    pub async fn end(&self, end: SyncEnd) -> Result<SyncEnd, SliceError> {
        self.reject_if_removed()?;
        if end.incarnation != self.incarnation {
            return Err(self.stale_error(end.incarnation));
        }

        {
            let state = self.state();
            if let Some(ended) = &state.ended {
                return Ok(ended.clone());
            }
            state.require_complete(&end)?;
        }

        let key = self.key(keys::END);
        let ended = match self.objects.put_new(&key, json_record::seal(END, &end)?).await? {
            Put::Created => end,
            Put::Exists => json_record::open(END, &key, &self.objects.get(&key).await?)?,
        };
        self.state().ended = Some(ended.clone());
        Ok(ended)
    }

    /// The end of the scan, once recorded.
    pub async fn ended(&self) -> Result<Option<SyncEnd>, StoreError> {
        Ok(self.state().ended.clone())
    }

    /// Stored bytes of all slices.
    pub fn stored_bytes(&self) -> u64 {
        self.state().parts.values().flat_map(|part| &part.sizes).sum()
    }

    /// Reads and verifies one slice.
    pub async fn read(&self, slice: &SliceRef) -> Result<SliceContent, StoreError> {
        let key = self.slice_key(slice.collection, slice.part, slice.number);
        let (frame, header) = self.verify_slice(&key, self.objects.get(&key).await?)?;
        if (header.collection, header.part, header.number) != (slice.collection, slice.part, slice.number) {
            return Err(StoreError::damaged(&key, "it is another slice"));
        }

        let payload = frame.payload().map_err(|error| StoreError::damaged(&key, error))?;
        if !FrameKind::SyncLeafList.begins(frame.bytes()) {
            return Ok(SliceContent::Documents(payload));
        }
        let leaves = list::decode(&payload).ok_or_else(|| StoreError::damaged(&key, "it is not a list of leaves"))?;
        Ok(SliceContent::Leaves(leaves))
    }

    fn reject_if_removed(&self) -> Result<(), SliceError> {
        if self.state().removed {
            Err(self.stale_error(self.incarnation))
        } else {
            Ok(())
        }
    }

    fn stale_error(&self, found: Incarnation) -> SliceError {
        SliceError::Stale {
            detail: format!("the initial sync of incarnation {found} is over; open the stream again"),
        }
    }

    /// Removes all slices, because they are no longer needed or their incarnation is over. Call it again after an
    /// error. Afterwards this incarnation has no sync any more, and cannot begin another.
    pub async fn remove_all(&self) -> Result<(), StoreError> {
        if let Some(fence) = &self.fence {
            fence.check().await?;
        }

        let marker = self.key(keys::REMOVED);
        // Unlike a replacement, this needs neither free space nor the right to delete if the marker is there.
        let record = json_record::seal(REMOVED, &self.incarnation)?;
        self.objects.put_new(&marker, record).await?;
        *self.state() = State {
            removed: true,
            ..State::default()
        };

        for object in self.objects.list(&self.directory).await? {
            if object.key != marker {
                self.objects.delete(&object.key).await?;
            }
        }
        Ok(())
    }
}
