//! The Retention actor: removes what no retention rule protects any more: expired snapshots, oplog before the
//! point-in-time window, ended incarnations, and archives that no client fetched. It also merges small slices of oplog.
//!
//! Write order: command, then deletion. In the other order, a point in time would be offered that is gone already.
//! `headwater_cluster::retention` decides, and decides again when the command is applied.
//!
//! To *release* oplog is to submit that command. The header of `cluster/src/plan/retention.rs` explains *floor* and *gap*. An
//! *archive* is a restore that a client fetches as a stream. Begin at `step`, at the end of this file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::command::RestoreProgress;
use headwater_cluster::integrity::CheckKind;
use headwater_cluster::restores::end_time;
use headwater_cluster::{Command, ReplicaSet, Restore, RestoreState, State, retention};
use headwater_daemon_context::history;
use headwater_daemon_context::read_damage::suspect;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_model::limits::requests::QUIET_INTERVALS;
use headwater_model::{Feature, Incarnation, Optime, SnapshotId};
use headwater_oplog::touched;
use headwater_protocol::error::RequestErrorKind;
use headwater_store::objects::{StoreError, unless_immutable};
use headwater_store::oplog_store::{MergeSettings, OplogStore};
use tokio::time::Instant;

use crate::oplog_gaps::{Gap, gaps};
use crate::replica_set::ReplicaSetContext;
use crate::restores::is_streamed;

/// If nothing of an archive was read for this long, its reader is gone.
const ARCHIVE_MAX_SILENCE: Duration = Duration::from_hours(24);

/// The actor that removes expired snapshots and oplog.
pub struct RetentionActor {
    set: Arc<ReplicaSetContext>,
    next_oplog_round: Instant,
    /// How many more rounds on the oplog may be skipped to save requests.
    skips_left: u32,
    /// How many bytes of each archive were read, and when that number was first seen.
    archives: BTreeMap<u64, (u64, Instant)>,
    /// The incarnations whose oplog is gone for good. Asking again would cost a request for each resync there ever was.
    removed: BTreeSet<Incarnation>,
}

impl RetentionActor {
    /// Begins without memory. `is_retry`: the former work failed, so everything is due at once.
    pub fn new(set: Arc<ReplicaSetContext>, is_retry: bool) -> Self {
        let now = Instant::now();
        let delay = if is_retry {
            Duration::ZERO
        } else {
            set.ctx.tuning.maintenance_interval()
        };
        let next_oplog_round = now + delay;
        RetentionActor {
            set,
            next_oplog_round,
            skips_left: 0,
            archives: BTreeMap::new(),
            removed: BTreeSet::new(),
        }
    }

    /// Submits a command; returns `false` if it is rejected because the state has changed. The next round decides again.
    async fn try_submit(&self, command: Command) -> Result<bool, WorkError> {
        match submit(&self.set.ctx.control, command).await {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.kind, RequestErrorKind::Conflict | RequestErrorKind::NotFound) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn expire_snapshots(&self, state: &State, record: &ReplicaSet) -> Result<(), WorkError> {
        let now_ms = self.set.ctx.expiry_time_ms();
        let plan = retention::plan(state, &self.set.id, now_ms).unwrap_or_default();
        let may_expire = |id: &SnapshotId| retention::may_expire(state, &self.set.id, id, now_ms);
        for id in plan.dropped.into_iter().filter(may_expire) {
            let command = Command::ExpireSnapshot {
                set: self.set.id.clone(),
                id: id.clone(),
                epoch: record.epoch,
                now_ms,
            };
            if self.try_submit(command).await? {
                tracing::info!(snapshot = %id, "a snapshot has expired");
            }
        }
        Ok(())
    }

    /// Ends restores to an archive that no client fetches or reads any more. They would keep their image and its oplog
    /// permanently.
    async fn end_forgotten_archives(&mut self, state: &State, record: &ReplicaSet) -> Result<(), WorkError> {
        let now_ms = self.set.ctx.expiry_time_ms();
        let is_open = |restore: &Restore| {
            restore.replica_set == self.set.id && restore.state == RestoreState::Running && is_streamed(restore)
        };
        let open = state.restores.iter().filter(|(_, restore)| is_open(restore));
        let open: Vec<_> = open.collect();
        self.archives.retain(|id, _| open.iter().any(|(open, _)| *open == id));

        for (id, restore) in open {
            let (seen_bytes, seen_since) = self.archives.entry(*id).or_insert((restore.done_bytes, Instant::now()));
            if *seen_bytes != restore.done_bytes {
                *seen_bytes = restore.done_bytes;
                *seen_since = Instant::now();
            }
            let silence = match restore.done_bytes {
                0 => Duration::from_millis((now_ms - restore.created_ms).try_into().unwrap_or_default()),
                _ => seen_since.elapsed(),
            };
            if silence <= ARCHIVE_MAX_SILENCE {
                continue;
            }

            let progress = RestoreProgress {
                state: RestoreState::Failed,
                ended_ms: end_time(state, self.set.ctx.now_ms()),
                error: Some("the archive was not read for a day; start the restore again".to_owned()),
                ..restore.progress()
            };
            let command = Command::UpdateRestore {
                id: *id,
                epoch: record.epoch,
                progress,
            };
            self.try_submit(command).await?;
        }
        Ok(())
    }

    /// Whether the oplog can wait. Each round begins with a listing, which costs more than some minutes of expired oplog do.
    async fn may_skip_round(&self, record: &ReplicaSet) -> Result<bool, WorkError> {
        if self.skips_left == 0 || !self.set.ctx.saves_requests() {
            return Ok(false);
        }
        let oplog = self.set.stores(record.incarnation).await?.oplog;
        Ok(!oplog.may_merge(self.set.ctx.tuning.merge))
    }

    /// Trims and merges the oplog of the current incarnation, and removes that of ended ones. A failure in one does not
    /// keep the others from their turn.
    async fn trim_oplog(&mut self) -> Result<(), WorkError> {
        let (state, record) = self.set.record()?;
        let mut outcome = self.trim_current(&state, &record).await;
        for incarnation in (1..record.incarnation.0).map(Incarnation) {
            if !self.removed.contains(&incarnation) {
                outcome = outcome.and(self.remove_ended(&state, &record, incarnation).await);
            }
        }
        outcome
    }

    /// Raises the floor of the current oplog and deletes what lies before it, merges slices, and then cuts the gaps.
    async fn trim_current(&self, state: &State, record: &ReplicaSet) -> Result<(), WorkError> {
        let oplog = self.set.stores(record.incarnation).await?.oplog;
        let Some((start, _)) = oplog.range() else {
            return Ok(());
        };
        // Damaged slices are reported by the oplog itself, and fail nothing here. So an error here concerns its manifest.
        let report = |error: &StoreError| suspect(&self.set.ctx, &self.set.id, error, CheckKind::Structure);

        let plan = retention::plan(state, &self.set.id, self.set.ctx.expiry_time_ms()).unwrap_or_default();
        let mut floor = retention::oplog_floor(state, &self.set.id, record.incarnation);
        if let Some(needed) = plan.oplog_needed_from.filter(|needed| floor.unwrap_or(start) < *needed)
            && self.release_oplog(record, record.incarnation, needed).await?
        {
            floor = Some(needed);
        }
        // Also if the floor has not moved: an earlier round may have ended between its command and the deletion.
        if let Some(floor) = floor.filter(|floor| start < *floor) {
            oplog.trim(floor).await.inspect_err(report)?;
        }

        let merge = MergeSettings {
            // Daemons below level 2 cannot read a segment with a key index.
            keys_of: state.has(Feature::OplogKeyIndex).then_some(touched::keys),
            ..self.set.ctx.tuning.merge
        };
        let lost = if state.has(Feature::LostSegments) {
            state.damaged_oplog(&self.set.id, record.incarnation)
        } else {
            Vec::new()
        };
        // Slices may arrive as fast as they are merged, so this ends when the next round is due. Snapshots expire in between.
        while oplog.merge_past(merge, &lost).await.inspect_err(report)?.slices > 0
            && Instant::now() < self.next_oplog_round
        {}

        let gaps = gaps(state, &self.set.id, &oplog, &plan.oplog_unneeded);
        self.trim_after_holds(record, &oplog, gaps).await
    }

    /// Removes the oplog between what holds protect and what the point-in-time window needs.
    async fn trim_after_holds(&self, record: &ReplicaSet, oplog: &OplogStore, gaps: Vec<Gap>) -> Result<(), WorkError> {
        for Gap {
            after,
            deleted_after,
            until,
        } in gaps
        {
            let command = Command::TrimOplogBetween {
                set: self.set.id.clone(),
                incarnation: record.incarnation,
                epoch: record.epoch,
                after,
                until,
                now_ms: self.set.ctx.expiry_time_ms(),
            };
            if self.try_submit(command).await? {
                oplog.trim_between(deleted_after, until).await?;
                tracing::info!(%after, %until, "the oplog between a hold and the point-in-time window was removed");
            }
        }
        Ok(())
    }

    /// Deletes the oplog of an ended incarnation, if it has expired or may expire now.
    async fn remove_ended(
        &mut self,
        state: &State,
        record: &ReplicaSet,
        incarnation: Incarnation,
    ) -> Result<(), WorkError> {
        if retention::is_expired(state, &self.set.id, incarnation)
            || self.release_ended(state, record, incarnation).await?
        {
            // Also if it was removed before: part of it may have been left, or a write that took effect late may have
            // restored some. A bucket is searched only while it has a manifest.
            let removed = self.set.repository.oplog_without_scan(incarnation).remove_all().await;
            // The number of deleted objects; `None` if the store forbids deleting them.
            match unless_immutable(removed)? {
                Some(0) if retention::is_long_expired(state, &self.set.id, incarnation) => {
                    self.removed.insert(incarnation);
                }
                Some(1..) => {
                    tracing::trace!(target: "mark", "oplog: an ended incarnation was removed");
                    tracing::info!(%incarnation, "the oplog of an ended incarnation is removed");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Releases the oplog of an ended incarnation once nothing needs it; returns whether it did.
    async fn release_ended(
        &self,
        state: &State,
        record: &ReplicaSet,
        incarnation: Incarnation,
    ) -> Result<bool, WorkError> {
        let range = match self.set.oplog_to_read(incarnation).await {
            Err(StoreError::Damaged { .. }) => None,
            oplog => oplog?.range(),
        };

        // Without an oplog, the incarnation is over when its last image is.
        let images = state
            .snapshots_of(&self.set.id)
            .filter_map(|(_, snapshot)| snapshot.image.as_ref());
        let last_image = images
            .filter(|image| image.incarnation == incarnation)
            .map(|image| image.at)
            .max();
        let tip = range.map(|(_, tip)| tip).or(last_image).unwrap_or(Optime::ZERO);

        if retention::is_over(state, &self.set.id, incarnation, tip, self.set.ctx.expiry_time_ms()) {
            self.release_oplog(record, incarnation, tip).await
        } else {
            Ok(false)
        }
    }

    /// Records in the control state that the oplog up to `keep_after` is no longer offered. Returns whether it may be deleted.
    async fn release_oplog(
        &self,
        record: &ReplicaSet,
        incarnation: Incarnation,
        keep_after: Optime,
    ) -> Result<bool, WorkError> {
        let command = Command::TrimOplog {
            set: self.set.id.clone(),
            incarnation,
            epoch: record.epoch,
            keep_after,
            now_ms: self.set.ctx.expiry_time_ms(),
        };
        self.try_submit(command).await
    }
}

impl Work for RetentionActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let now = Instant::now();
        // These read the control state only, so every step of the actor's timer can afford them.
        let (state, record) = self.set.record()?;
        if !history::is_disputed(&state) {
            self.expire_snapshots(&state, &record).await?;
        }
        self.end_forgotten_archives(&state, &record).await?;

        if now >= self.next_oplog_round {
            self.next_oplog_round = now + self.set.ctx.tuning.maintenance_interval();
            if self.may_skip_round(&record).await? {
                self.skips_left -= 1;
            } else if history::agrees(&self.set.ctx, history::RECENT).await? {
                self.trim_oplog().await?;
                self.skips_left = QUIET_INTERVALS - 1;
            }
        }
        Ok(NextStep::After(
            self.next_oplog_round.saturating_duration_since(Instant::now()),
        ))
    }

    fn gauge(&self) -> Option<Gauge> {
        // A backlog of oplog may take hours to merge. It waits only for the store, whose silence is reported by itself.
        Some(Box::new(|| Progress {
            achieved: 0,
            activity: None,
        }))
    }
}
