//! Keeps some recovery images for the point-in-time window, so that no restore replays more than a bounded part of the oplog.
//!
//! They only save time: every point in time also has a snapshot and the oplog after it. So they have no second copy, and all
//! are dropped when a block is damaged or the store is full. The groom keeps them within their budget of bytes.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_cluster::{Command, ImageRef, State};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::WorkError;
use headwater_model::{Feature, Incarnation, Optime, ReplicaSetId};
use headwater_store::oplog_store::{OplogSlice, OplogStore};
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;

/// So many bytes of an entry take about as long to replay as one more entry.
const BYTES_PER_ENTRY: u64 = 1024;
/// The least that an entry takes in the store. A new owner estimates the entries since the last image with it, erring on the
/// high side.
const STORED_BYTES_PER_ENTRY: u64 = 20;
/// At most one of so many recovery images is kept, since each holds blocks that compactions have replaced.
const RECOVERY_IMAGES_APART: u64 = 5;
/// The head applies nothing while it publishes an image. The next one comes after at least so many times as much oplog, or a head
/// whose commands wait for slow disks would never catch up.
const COSTS_APART: u64 = 4;

/// Counts the oplog since the last window image.
pub(super) struct WindowImages {
    entries: u64,
    /// How long the last one has held up the head.
    cost: Duration,
}

/// The position of the newest snapshot or window image of an incarnation.
fn newest(state: &State, set: &ReplicaSetId, incarnation: Incarnation) -> Option<Optime> {
    let snapshots = state
        .snapshots_of(set)
        .filter_map(|(_, snapshot)| snapshot.image.as_ref());
    let kept = state
        .replica_sets
        .get(set)
        .into_iter()
        .flat_map(|record| &record.window_images);
    let own = snapshots.chain(kept).filter(|image| image.incarnation == incarnation);
    own.map(|image| image.at).max()
}

impl WindowImages {
    /// For a head that is opened at `applied`.
    pub fn new(set: &ReplicaSetContext, oplog: &OplogStore, incarnation: Incarnation, applied: Optime) -> Self {
        let since = newest(&set.ctx.control.state(), &set.id, incarnation).filter(|since| *since < applied);
        let (_, bytes) = since.map_or((0, 0), |since| oplog.slices_between(since, applied));
        WindowImages {
            entries: bytes / STORED_BYTES_PER_ENTRY,
            cost: Duration::ZERO,
        }
    }

    /// Counts a slice that the head has applied.
    pub fn count(&mut self, slice: &OplogSlice) {
        self.add(u64::from(slice.header.count) + slice.payload.len() as u64 / BYTES_PER_ENTRY);
    }

    pub fn add(&mut self, entries: u64) {
        self.entries += entries;
    }

    /// Whether enough entries and time lie between the last kept image and `at`. The time is that of the oplog, since a head that
    /// catches up passes hours of it between two regular recovery images.
    pub fn is_due(&self, set: &ReplicaSetContext, incarnation: Incarnation, at: Optime) -> bool {
        let tuning = &set.ctx.tuning;
        if self.entries < tuning.window_image_entries || why_unwanted(set).is_some() {
            return false;
        }

        let state = set.ctx.control.state();
        let last = newest(&state, &set.id, incarnation).unwrap_or(Optime::ZERO);
        let seconds = u64::from(at.ts.seconds().saturating_sub(last.ts.seconds()));
        let apart_s = (RECOVERY_IMAGES_APART * tuning.recovery_image_seconds).max(COSTS_APART * self.cost.as_secs());
        state.has(Feature::WindowImages) && seconds >= apart_s
    }

    /// Keeps the recovery image, if that is due. The head has waited for that image since `began`.
    pub async fn keep_if_due(&mut self, set: &ReplicaSetContext, began: Instant) -> Result<(), WorkError> {
        let (_, record) = set.record()?;
        let is_due = |image: &ImageRef| self.is_due(set, image.incarnation, image.at);
        if let Some(image) = record.recovery_image.filter(is_due) {
            let command = Command::KeepWindowImage {
                set: set.id.clone(),
                epoch: record.epoch,
                name: image.name,
            };
            submit(&set.ctx.control, command).await?;
            tracing::trace!(target: "mark", "window: an image was kept");
            self.entries = 0;
            self.cost = began.elapsed();
        }
        Ok(())
    }
}

/// Why a replica set is to have no window images at present.
pub(super) fn why_unwanted(set: &ReplicaSetContext) -> Option<&'static str> {
    let tuning = &set.ctx.tuning;
    if tuning.window_image_entries == 0 || tuning.window_image_budget_bytes == Some(0) {
        Some("window images are turned off")
    } else if set.ctx.store_health.is_full() {
        Some("the store is full")
    } else {
        None
    }
}

/// Drops all window images, since one may need a damaged block.
pub async fn drop_after_damage(set: &ReplicaSetContext) -> Result<(), WorkError> {
    drop_all(set, "damage").await
}

pub(super) async fn drop_all(set: &ReplicaSetContext, reason: &str) -> Result<(), WorkError> {
    if !set.record()?.1.window_images.is_empty() {
        submit_drop(set, None).await?;
        tracing::warn!(set = %set.id, "{reason}: the window images are dropped, so restores replay more oplog");
    }
    Ok(())
}

/// Drops the window images with these names. It needs [`Feature::WindowImageBudget`].
pub(super) async fn drop_named(set: &ReplicaSetContext, names: BTreeSet<String>) -> Result<(), WorkError> {
    tracing::info!(set = %set.id, count = names.len(), "window images beyond their budget are dropped");
    submit_drop(set, Some(names)).await
}

async fn submit_drop(set: &ReplicaSetContext, only: Option<BTreeSet<String>>) -> Result<(), WorkError> {
    let (_, record) = set.record()?;
    let command = Command::DropWindowImages {
        set: set.id.clone(),
        epoch: record.epoch,
        only,
    };
    submit(&set.ctx.control, command).await?;
    Ok(())
}
