//! The stored oplog slices of one incarnation: an unbroken chain, with exactly one successor per position.
//!
//! Write order: slice durable → tip advanced → acknowledged. Reversed, an acknowledged slice could be lost.
//!
//! The name is the fence: a slice is written with `put_new` under the position before it, so of two writers at one tip
//! one wins and the other finds out. A maintainer may trim the oldest slices or merge them into segments (see
//! [`index`]), which frees their names. So a writer checks for a newer manifest after each write, before it
//! acknowledges. A manifest is durable before any slice is removed, so a writer that could use a freed name sees it.
//! Where listings are billed, the writer instead checks whether the slice that would be removed first still exists
//! ([`freed`]).
//!
//! ```text
//! origin ··trimmed·· start [segment][segment] floor [slice][slice][slice] tip
//! ```
//!
//! The *manifest* records the origin, the start and the segments. The slices after the *floor* are found by a listing.

mod append;
mod copy;
mod entries;
mod freed;
mod heal;
pub mod index;
mod key_index;
mod load;
mod lost;
mod maintain;
mod read;
mod segment;
mod select;
mod skips;
mod walk;

use std::sync::Arc;

use headwater_model::{Incarnation, Optime, ReplicaSetId, limits};
use headwater_protocol::agent::TailOrder;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::json_record;
use crate::layout::oplog as keys;
use crate::objects::{Objects, StoreError};
pub use crate::slice_error::SliceError;
pub use entries::{Entries, SliceEntries};
pub use heal::OtherOplogs;
use index::{ChainPosition, Index, Manifest};
pub use key_index::KeysOf;
pub use maintain::{MergeSettings, Merged};
pub use read::{OplogReader, OplogSlice, Verified};
pub use select::Selection;
pub use skips::Skips;
pub use walk::{Walk, Walked};

const MANIFEST: &str = "oplog-manifest";

/// The oplog of one incarnation. A process has one per replica set and shares it; several processes may append and read
/// at once.
pub struct OplogStore {
    objects: Arc<dyn Objects>,
    replica_set: ReplicaSetId,
    incarnation: Incarnation,
    directory: String,
    /// What this process knows of the chain; `None` until a manifest was read, and after the oplog was removed.
    index: Mutex<Option<Index>>,
    /// The chain is known to be durable up to here; see [`Objects::make_durable`].
    durable: Mutex<Optime>,
    /// One append at a time.
    appending: tokio::sync::Mutex<()>,
    /// One merge or trim at a time.
    maintaining: tokio::sync::Mutex<()>,
    /// When this process last listed the manifests and knew the newest one.
    manifests_listed: Mutex<Option<Instant>>,
    /// When the index was last read from the store.
    refreshed: Mutex<Option<Instant>>,
    /// When a listing last showed that there is nothing to merge.
    found_idle: Mutex<Option<Instant>>,
    /// Key and index of the segment that was read last.
    segment: Mutex<Option<(String, Arc<Vec<segment::Part>>)>>,
    unmerged_keys: Mutex<select::UnmergedKeys>,
    /// See [`OplogStore::with_others`].
    others: Option<Arc<dyn OtherOplogs>>,
}

impl OplogStore {
    /// Opens the oplog of an incarnation under `prefix` (ends with `/`): the manifest, a listing, the last slice.
    /// An oplog that was not begun opens empty.
    pub async fn open(
        objects: Arc<dyn Objects>,
        prefix: &str,
        replica_set: &ReplicaSetId,
        incarnation: Incarnation,
    ) -> Result<OplogStore, StoreError> {
        let store = OplogStore::open_without_scan(objects, prefix, replica_set, incarnation);
        store.refresh().await?;
        Ok(store)
    }

    /// Like [`OplogStore::open`] without reading anything: for an oplog that is to be removed, complete or not.
    pub fn open_without_scan(
        objects: Arc<dyn Objects>,
        prefix: &str,
        replica_set: &ReplicaSetId,
        incarnation: Incarnation,
    ) -> OplogStore {
        OplogStore {
            objects,
            replica_set: replica_set.clone(),
            incarnation,
            directory: keys::directory(prefix, incarnation),
            index: Mutex::default(),
            durable: Mutex::new(Optime::ZERO),
            appending: tokio::sync::Mutex::default(),
            maintaining: tokio::sync::Mutex::default(),
            manifests_listed: Mutex::default(),
            refreshed: Mutex::default(),
            found_idle: Mutex::default(),
            segment: Mutex::default(),
            unmerged_keys: Mutex::default(),
            others: None,
        }
    }

    /// Records where the incarnation starts. Calling it again with the same position changes nothing.
    pub async fn begin(&self, start: Optime) -> Result<(), StoreError> {
        let _one_at_a_time = self.appending.lock().await;
        self.refresh().await?;
        self.begin_at(
            start,
            ChainPosition {
                after: start,
                slice: String::new(),
            },
        )
        .await
    }

    /// Writes the first manifest unless one is known. The stored entries begin at `start`, which is later than `origin` in
    /// a copy.
    async fn begin_at(&self, origin: Optime, start: ChainPosition) -> Result<(), StoreError> {
        if self.index().is_none() {
            let first = Manifest {
                number: 0,
                replica_set: self.replica_set.clone(),
                incarnation: self.incarnation,
                origin,
                start,
                segments: Vec::new(),
            };
            let key = keys::manifest(&self.directory, 0);
            self.objects.put_new(&key, json_record::seal(MANIFEST, &first)?).await?;
            self.refresh().await?;
        }

        let known = self.read_index(|index| index.manifest.origin)?;
        if known == origin {
            return Ok(());
        }
        let detail = format!("the oplog begins after {known}, not after {origin}: start a new incarnation");
        Err(StoreError::refused(&self.directory, detail))
    }

    /// The end of the chain, where the tail continues; `None` before `begin`. Uses what this process knows, and reads
    /// the store only while nothing is known.
    pub async fn tip(&self) -> Result<Option<TailOrder>, StoreError> {
        if self.index().is_none() {
            self.refresh().await?;
        }

        let is_billed = self.objects.bills_requests(&self.directory);
        let slice_age_ms = is_billed.then_some(limits::OPLOG_SLICE_MAX_AGE_BILLED_MS);
        Ok(self.index().as_ref().map(|index| TailOrder {
            slice_age_ms,
            ..index.tip.order()
        }))
    }

    /// The stored range: entries after the first position, up to the second. `None` before `begin`.
    pub fn range(&self) -> Option<(Optime, Optime)> {
        self.index()
            .as_ref()
            .map(|index| (index.manifest.start.after, index.tip.after))
    }

    /// The entries of each segment: after the first position, up to the second.
    pub fn segments(&self) -> Vec<(Optime, Optime)> {
        let index = self.index();
        let segments = index.iter().flat_map(|index| &index.manifest.segments);
        segments.map(|segment| (segment.previous, segment.end.after)).collect()
    }

    /// Where the incarnation began. `None` before `begin`.
    pub fn origin(&self) -> Option<Optime> {
        self.index().as_ref().map(|index| index.manifest.origin)
    }

    /// How many slices have entries after `from` and up to `to`, and their stored bytes. Merged slices count by whole
    /// segments: good enough to show progress, but not exact.
    pub fn slices_between(&self, from: Optime, to: Optime) -> (u64, u64) {
        self.index().as_ref().map_or((0, 0), |index| index.between(from, to))
    }

    /// Each segment and slice: the position before it, its last entry, and its stored bytes.
    pub fn sizes(&self) -> Vec<(Optime, Optime, u64)> {
        let index = self.index();
        let Some(index) = index.as_ref() else { return Vec::new() };

        let mut sizes = Vec::new();
        for segment in &index.manifest.segments {
            sizes.push((segment.previous, segment.end.after, segment.size));
        }
        for (previous, size) in &index.slices {
            sizes.push((*previous, index.end_of_slice(*previous), *size));
        }
        sizes
    }

    fn index(&self) -> MutexGuard<'_, Option<Index>> {
        self.index.lock()
    }

    fn read_index<T>(&self, read: impl FnOnce(&Index) -> T) -> Result<T, StoreError> {
        self.index().as_ref().map(read).ok_or_else(|| self.not_begun_error())
    }

    fn not_begun_error(&self) -> StoreError {
        let detail = "the oplog has not begun: an agent must start the initial sync of this incarnation";
        StoreError::refused(&self.directory, detail)
    }

    /// The error for a chain that is intact up to `after` and does not continue.
    fn broken_chain_error(&self, after: Optime, detail: impl std::fmt::Display) -> StoreError {
        let detail = format!(
            "the oplog is broken after {after}: {detail}; later points in time need a newer snapshot, or else a resync"
        );
        StoreError::damaged(&self.directory, detail)
    }
}
