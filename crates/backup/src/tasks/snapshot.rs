//! The Snapshot actor: requests an image when a snapshot is due or was asked for, and publishes it.
//!
//! A snapshot takes two commands. `RequestSnapshot`, from this actor or a user, adds a record without an image. Each step takes
//! one such record, asks the owner of the head for an image that includes all stored oplog, and submits `CompleteSnapshot`.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::timetable::Timetable;
use headwater_cluster::{Command, Snapshot, State, checkpoints};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Work, WorkError};
use headwater_host::Host;
use headwater_model::{Incarnation, ReplicaSetId, SnapshotId};
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::head_requests::{HeadOwner, image_from};
use crate::replica_set::live_status::Uncovered;

/// How long a snapshot waits for collections that are being copied: enough for some gigabytes.
const SNAPSHOT_AWAITS_COPY_MS: i64 = 120_000;

/// How long the owner of the head may take to write an image before it is asked again.
const PATIENCE: Duration = Duration::from_secs(600);
/// How soon a snapshot that is due looks again for what it waits for: a new oplog entry, or the copy of a collection.
const LOOK_AGAIN_MS: i64 = 1000;

/// The reason recorded for the first snapshot of an incarnation.
const FIRST: &str = "sync";
/// The reason recorded for scheduled snapshots.
const SCHEDULED: &str = "schedule";
/// The reason recorded for a snapshot after damage. Retention keeps it for as long as the point-in-time window begins with it.
pub const REPAIR: &str = "repair";

/// The actor that takes the snapshots of a replica set.
pub struct SnapshotActor {
    set: Arc<ReplicaSetContext>,
    head: Arc<dyn HeadOwner>,
}

impl SnapshotActor {
    /// Begins without memory: the requested snapshots are in the control state.
    pub fn new(set: Arc<ReplicaSetContext>, head: Arc<dyn HeadOwner>) -> Self {
        SnapshotActor { set, head }
    }

    /// Requests the snapshots that are due: the first of an incarnation, then one per interval.
    async fn request_due(&self) -> Result<(), WorkError> {
        let (state, record) = self.set.record()?;
        let now_ms = self.set.ctx.host.clock.now_ms();
        let Some(deployment) = state.deployments.get(self.set.id.deployment()) else {
            return Ok(());
        };

        let mut asked = Asked::default();
        for (_, snapshot) in state.snapshots_of(&self.set.id) {
            if snapshot.incarnation == record.incarnation {
                asked.all += 1;
                asked.waiting += usize::from(snapshot.image.is_none());
            }
        }
        let due = due(asked, record.next_snapshot_ms, &deployment.schedule.timetable, now_ms);
        if due.reason == Some(SCHEDULED) && !self.has_new_entries(&state, record.incarnation).await? {
            // The snapshot stays due, and is taken as soon as there is a new entry.
            return Ok(());
        }

        // The members of a sharded cluster get their snapshots together, at checkpoints.
        let has_checkpoints = checkpoints::has_shared_checkpoints(&state, &self.set.id);
        if let Some(reason) = due.reason
            && (reason == FIRST || !has_checkpoints)
        {
            request(&self.set, record.incarnation, reason).await?;
        }

        if Some(due.next_ms) != record.next_snapshot_ms {
            let command = Command::ScheduleSnapshot {
                set: self.set.id.clone(),
                next_ms: Some(due.next_ms),
            };
            submit(&self.set.ctx.control, command).await?;
        }
        Ok(())
    }

    /// Requests the snapshot that makes the points in time after some damage restorable again.
    async fn request_after_damage(&self) -> Result<(), WorkError> {
        let state = self.set.state()?;
        let incarnation = self.set.record_in(&state)?.incarnation;
        let is_damaged = state
            .integrity_of(&self.set.id)
            .is_some_and(|known| !known.damage.is_empty());
        if is_damaged
            && let Some(applied) = self.set.live_status.applied(incarnation)
            && state.needs_snapshot_after_damage(&self.set.id, incarnation, applied)
        {
            request(&self.set, incarnation, REPAIR).await?;
        }
        Ok(())
    }

    /// Whether collections that have entered the backup are being copied, and the snapshot may still wait for them.
    fn awaits_copy(&self, asked: &Snapshot) -> bool {
        let live = &self.set.live_status;
        let waited_ms = self.set.ctx.now_ms() - asked.asked_ms;
        live.uncovered()
            .is_some_and(|(_, uncovered)| matches!(uncovered, Uncovered::Missing(_)))
            && live.last_report().is_streamed()
            && waited_ms.abs() < SNAPSHOT_AWAITS_COPY_MS
    }

    /// Whether anything was stored since the newest snapshot. Without that, another one would show the same point in time and
    /// only look newer.
    async fn has_new_entries(&self, state: &State, incarnation: Incarnation) -> Result<bool, WorkError> {
        let of_incarnation = state
            .snapshots_of(&self.set.id)
            .filter_map(|(_, snapshot)| snapshot.image.as_ref())
            .filter(|image| image.incarnation == incarnation);
        let newest = of_incarnation.map(|image| image.at).max();
        let tip = self.set.stores(incarnation).await?.oplog.tip().await?;
        Ok(newest.is_none_or(|newest| tip.is_none_or(|tip| tip.after > newest)))
    }
}

/// How many snapshots an incarnation has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asked {
    /// All of them, complete or requested.
    pub all: usize,
    /// Those that are not complete yet.
    pub waiting: usize,
}

/// What the schedule requires now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The reason for a snapshot now; `None` if none is due.
    pub reason: Option<&'static str>,
    /// When the next one is due.
    pub next_ms: i64,
}

/// Decides from the snapshots of this incarnation, the time at which the next was due, and the present time. One snapshot makes
/// up for any number that were missed. Requested snapshots come first, because another request is rejected when too many wait.
pub fn due(asked: Asked, next_ms: Option<i64>, timetable: &Timetable, now_ms: i64) -> Due {
    let overdue = next_ms.filter(|next_ms| *next_ms <= now_ms);
    // Computed again each time, because a changed schedule or clock must not delay the next snapshot.
    let next = timetable.next_after(now_ms);
    let (reason, next_ms) = match (asked, overdue) {
        (Asked { all: 0, .. }, _) => (Some(FIRST), next),
        (Asked { waiting: 0, .. }, Some(_)) => (Some(SCHEDULED), next),
        (_, Some(overdue_ms)) => {
            tracing::trace!(target: "mark", "snapshot: the scheduled one waited for requested ones");
            (None, overdue_ms)
        }
        (_, None) => (None, next),
    };
    Due { reason, next_ms }
}

/// Requests a snapshot of one replica set.
pub async fn request(set: &ReplicaSetContext, incarnation: Incarnation, reason: &str) -> Result<(), WorkError> {
    let command = Command::RequestSnapshot {
        set: set.id.clone(),
        id: next_id(&set.ctx.host, &set.ctx.control.state(), &set.id)?,
        incarnation,
        reason: reason.to_owned(),
        asked_ms: set.ctx.now_ms(),
    };
    submit(&set.ctx.control, command).await?;
    Ok(())
}

/// A [`new_id`] that sorts after those that a replica set got in the same second. A copy orders snapshots of the same data by
/// their ids, and would never get a later one with a lower id.
pub fn next_id(host: &Host, state: &State, set: &ReplicaSetId) -> Result<SnapshotId, WorkError> {
    let drawn = new_id(host)?;
    let known = state.snapshots_of(set).map(|((_, id), _)| id);
    Ok(after_same_second(&drawn, known).unwrap_or(drawn))
}

/// An id just above the `known` ones of the second of `drawn`; `None` if `drawn` is already above them, or no digits are left.
fn after_same_second<'a>(drawn: &SnapshotId, known: impl Iterator<Item = &'a SnapshotId>) -> Option<SnapshotId> {
    let (second, drawn_digits) = second_and_digits(drawn)?;
    let rivals = known
        .filter_map(second_and_digits)
        .filter(|(other, _)| *other == second);
    let highest = rivals
        .map(|(_, digits)| digits)
        .max()
        .filter(|highest| *highest >= drawn_digits)?;

    // The step is random, so that two requests that saw the same state hardly get the same id.
    let room = (u16::MAX - highest).min(256);
    let digits = highest + drawn_digits.checked_rem(room)? + 1;
    SnapshotId::new(&format!("{second}-{digits:04x}")).ok()
}

fn second_and_digits(id: &SnapshotId) -> Option<(&str, u16)> {
    let (second, digits) = id.as_str().split_once('-')?;
    Some((second, u16::from_str_radix(digits, 16).ok()?))
}

/// The id of a new snapshot: the time of the request, and four random digits that distinguish two of the same second.
pub fn new_id(host: &Host) -> Result<SnapshotId, WorkError> {
    let second = headwater_cluster::times::compact(host.clock.now_ms());
    let mut random = [0; 2];
    host.entropy.fill(&mut random);
    SnapshotId::new(&format!("{second}-{:02x}{:02x}", random[0], random[1]))
        .map_err(|error| WorkError::Retry(error.to_string()))
}

impl Work for SnapshotActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.request_due().await?;
        self.request_after_damage().await?;

        let (state, record) = self.set.record()?;
        let wanted = state
            .snapshots_of(&self.set.id)
            .find(|(_, snapshot)| snapshot.image.is_none());
        let Some(((_, id), asked)) = wanted else {
            let due_in_ms = record
                .next_snapshot_ms
                .map_or(i64::MAX, |ms| ms - self.set.ctx.now_ms());
            return Ok(NextStep::after_ms(if due_in_ms > 0 {
                due_in_ms
            } else {
                LOOK_AGAIN_MS
            }));
        };
        if self.awaits_copy(asked) {
            return Ok(NextStep::after_ms(LOOK_AGAIN_MS));
        }

        let stores = self.set.stores(record.incarnation).await?;
        let at_least = stores.oplog.tip().await?.map(|tip| tip.after.ts).unwrap_or_default();
        let began = Instant::now();
        let gauge = self.set.block_gauge();
        let before = gauge().achieved;
        let is_snapshot = true;
        let written = match tokio::time::timeout(PATIENCE, image_from(&*self.head, at_least, is_snapshot)).await {
            Ok(Some(written)) => written,
            // The head is slow, but still writes blocks.
            Err(_) if gauge().achieved != before => return Ok(NextStep::Again),
            Err(_) => {
                return Err(WorkError::Retry(format!(
                    "snapshot {id} waits for the head, which is behind or stuck"
                )));
            }
            Ok(None) => {
                return Err(WorkError::Retry(format!(
                    "the head failed before it wrote snapshot {id}"
                )));
            }
        };

        // The image lacks a collection that entered the backup only while the head was being asked. Wait for its copy.
        if written.image.coverage.missing > 0 && self.awaits_copy(asked) {
            // This image is given up, so a groom need not spare it any longer.
            self.set.image_published(&written.image);
            return Ok(NextStep::after_ms(LOOK_AGAIN_MS));
        }

        // The blocks of the initial sync were stored before its snapshot was requested, so the first snapshot counts
        // everything stored.
        let is_first = asked.reason == FIRST;
        let command = Command::CompleteSnapshot {
            set: self.set.id.clone(),
            id: id.clone(),
            epoch: record.epoch,
            image: written.image.clone(),
            stored_bytes: if is_first {
                self.set.repository.blocks().stats().stored_bytes
            } else {
                written.stored_bytes
            },
            completed_ms: self.set.ctx.host.clock.now_ms(),
        };
        submit(&self.set.ctx.control, command).await?;
        self.set.image_published(&written.image);

        tracing::info!(
            snapshot = %id, reason = asked.reason, documents = written.image.documents,
            stored_bytes = written.stored_bytes, seconds = began.elapsed().as_secs(), "a snapshot is complete"
        );
        drop(written.groom_guard);
        Ok(NextStep::DONE)
    }

    fn gauge(&self) -> Option<Gauge> {
        Some(self.set.block_gauge())
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::timetable::ReferenceTime;

    use super::*;

    #[test]
    fn a_later_id_of_the_same_second_sorts_later() {
        let id = |text: &str| SnapshotId::new(text).unwrap();
        let after = |drawn: &str, known: &[&str]| {
            let known: Vec<SnapshotId> = known.iter().map(|text| id(text)).collect();
            after_same_second(&id(drawn), known.iter())
        };

        assert_eq!(
            after("s2-198b", &["s1-ffff", "s2-0001", "s2-27dd"]),
            Some(id("s2-2869"))
        );
        assert_eq!(after("s2-27dd", &["s2-27dd"]), Some(id("s2-28bb")));
        assert_eq!(after("s2-198b", &["s2-fffe"]), Some(id("s2-ffff")));
        assert_eq!(after("s2-198b", &["s2-ffff"]), None);
        assert_eq!(after("s2-198b", &["s2-0001", "s3-ffff", "chosen"]), None);
    }

    #[test]
    fn snapshots_come_first_after_the_sync_then_on_the_grid_of_the_timetable() {
        let timetable = Timetable {
            interval_s: 60,
            reference: ReferenceTime::default(),
            anchor_ms: 0,
        };
        let none = |next_ms| Due { reason: None, next_ms };
        let take = |reason, next_ms| Due {
            reason: Some(reason),
            next_ms,
        };
        for (all, waiting, next_ms, now_ms, want) in [
            (0, 0, None, 5_000, take("sync", 60_000)),
            (0, 0, Some(1), 5_000, take("sync", 60_000)),
            (1, 0, None, 5_000, none(60_000)),
            (1, 1, None, 5_000, none(60_000)),
            (1, 0, Some(60_000), 59_999, none(60_000)),
            (1, 0, Some(60_000), 60_000, take("schedule", 120_000)),
            (9, 8, Some(60_000), 60_000, none(60_000)),
            (9, 0, Some(60_000), 70_000, take("schedule", 120_000)),
            (1, 0, Some(60_000), 130_000, take("schedule", 180_000)),
            (1, 0, Some(900_000), 5_000, none(60_000)),
        ] {
            let decided = due(Asked { all, waiting }, next_ms, &timetable, now_ms);
            assert_eq!(decided, want, "{all} {waiting} {next_ms:?} {now_ms}");
        }
    }
}
