//! Verifies the backup of a replica set, repairs damage where it can, and records the rest.
//!
//! Begin with [`CheckActor`]. It carries out checks one after the other (`run.rs`), requests those that are due, and
//! handles the damage that readers have met. `source.rs` compares a backup with its source.
//!
//! After a crash a check goes on where it was, because its cursor and its findings are in the control state. One pack,
//! one slice and one path of nodes are in memory at a time. A finding counts only after a comparison with the present
//! control state, since an image that was removed meanwhile may lose its blocks.
//!
//! Slices of oplog that are not merged yet are checked by name only in a check of the structure, and by content in a
//! check of the data.

mod archive;
mod damage;
mod finding;
mod from_copies;
mod images;
mod living;
mod objects;
mod oplog_damage;
mod run;
mod source;
mod verification;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::comparison::SourceReads;
use headwater_cluster::integrity::{Check, CheckKind, Integrity, ScrubCycle};
use headwater_cluster::scrub::{self, ScrubStep};
use headwater_cluster::{Command, ReplicaSet, State};
use headwater_daemon_context::submit::{ask_check, submit};
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_model::{Feature, Phase};
use headwater_store::ownership;
use tokio::sync::watch;
use tokio::time::Instant;

use run::Run;
pub use source::sides::Reach;

/// How often the fence is looked for: one request, and the damage that its loss shows is reported within a minute.
const FENCE_EVERY: Duration = Duration::from_secs(30);
/// The shortest and the longest pause between two attempts to read lost ranges from the source. It doubles, since each attempt
/// burdens the source.
const HEALING_PAUSE: Range<Duration> = Duration::from_secs(600)..Duration::from_secs(86_400);

/// The shortest and the longest pause after collections that entered the backup were copied. Each copy makes a snapshot, so the
/// pause doubles while an application keeps renaming collections into the backup.
const COPY_PAUSE: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(600);

/// The actor that verifies the backup of a replica set.
pub struct CheckActor {
    set: Arc<ReplicaSetContext>,
    reach: Reach,
    /// When the definitions of collections were last compared with the source.
    last_definitions_comparison: Instant,
    /// When the fence was last looked for.
    fence_seen: Instant,
    /// When this actor last requested a comparison because the head has lost blocks, and the pause after that.
    healing_asked: Option<(Instant, Duration)>,
    /// When collections that had entered the backup were last copied, and the pause after that.
    last_copy: Option<(Instant, Duration)>,
}

impl CheckActor {
    /// Begins without memory: the requested checks are in the control state.
    pub fn new(set: Arc<ReplicaSetContext>, reach: Reach) -> Self {
        CheckActor {
            set,
            reach,
            last_definitions_comparison: Instant::now(),
            fence_seen: Instant::now(),
            healing_asked: None,
            last_copy: None,
        }
    }

    /// Where a running comparison waits for the agent.
    pub fn source_reads(&self) -> Arc<SourceReads> {
        self.reach.source.clone()
    }

    /// Changes whenever a reader meets a damaged block.
    pub fn read_errors(&self) -> watch::Receiver<()> {
        self.set.repository.blocks().watch_read_errors()
    }

    /// Requests the checks that the schedule or the state of the backup call for. This runs before each check, so that those of
    /// users cannot keep the others out of the queue.
    async fn request_checks(&mut self) -> Result<(), WorkError> {
        self.watch_fence().await?;
        let (state, record) = self.set.record()?;
        if record.phase != Phase::Complete {
            return Ok(());
        }

        let now_ms = self.set.ctx.now_ms();
        let tuning = &self.set.ctx.tuning;
        let known = state.integrity_of(&self.set.id);
        let is_due = |due_ms: Option<i64>| due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let is_queued = |is_wanted: fn(&CheckKind) -> bool| {
            let mut checks = known.into_iter().flat_map(|known| known.checks.values());
            checks.any(|check| check.is_running() && is_wanted(&check.kind))
        };

        if !is_queued(|kind| *kind == CheckKind::Scrub) {
            let cycle = known.and_then(|known| known.scrub_cycle.as_ref());
            let stored = self.set.repository.blocks().stats().stored_bytes;
            match scrub::due(cycle, stored, tuning.scrub_schedule, now_ms) {
                ScrubStep::Begin => self.begin_scrub_cycle(&record, now_ms).await?,
                ScrubStep::Read { .. } => self.ask(CheckKind::Scrub, now_ms).await?,
                ScrubStep::Wait { .. } | ScrubStep::Off => {}
            }
        }

        let replay_ms = known.and_then(|known| scrub::verification_due(known, tuning.verification_interval_s, now_ms));
        if is_due(replay_ms) && !is_queued(|kind| matches!(kind, CheckKind::RestoreVerification(_))) {
            self.ask(CheckKind::RestoreVerification(None), now_ms).await?;
        }

        // Daemons below level 2 do not know this kind of check.
        if state.has(Feature::SourceComparison) && !is_queued(|kind| matches!(kind, CheckKind::Source { .. })) {
            if is_due(known.and_then(|known| scrub::comparison_due(known, tuning.comparison_interval_s, now_ms))) {
                self.ask_comparison(false).await?;
            }
            self.request_healing(&state).await?;
            self.compare_definitions().await?;
        }
        Ok(())
    }

    /// Compares names, options and indexes of all collections with the source, if it is time to. A source in
    /// which they differ may have other documents too, so a full comparison follows, which also repairs them.
    async fn compare_definitions(&mut self) -> Result<(), WorkError> {
        let interval = self.set.ctx.tuning.definitions_interval;
        if interval.is_zero()
            || self.last_definitions_comparison.elapsed() < interval
            || !self.set.live_status.last_report().is_streamed()
        {
            return Ok(());
        }

        self.last_definitions_comparison = Instant::now();
        match source::record_definitions(&self.set, &self.reach).await {
            // The next comparison may succeed, and the state of agent and source is reported elsewhere.
            Err(WorkError::Blocked(reason) | WorkError::Retry(reason)) => {
                tracing::info!("the definitions were not compared: {reason}")
            }
            Err(fenced) => return Err(fenced),
            Ok(true) => self.ask_comparison(true).await?,
            Ok(false) => {}
        }
        Ok(())
    }

    /// Copies the collections that have entered the backup. A failure is returned as text, since it must not hold up checks.
    async fn copy_entered(&mut self) -> Result<Option<String>, WorkError> {
        let live = &self.set.live_status;
        let is_pausing = self.last_copy.is_some_and(|(at, pause)| at.elapsed() < pause);
        if live.uncovered().is_none() || !live.last_report().is_streamed() || is_pausing {
            return Ok(None);
        }

        let recent = self
            .last_copy
            .filter(|(at, pause)| at.elapsed() < *pause + COPY_PAUSE.end);
        let failure = match source::entering::copy_all(&self.set, &self.reach).await {
            Ok(false) => return Ok(None),
            Ok(true) => None,
            Err(WorkError::Blocked(reason) | WorkError::Retry(reason)) => {
                Some(format!("a collection cannot be copied: {reason}"))
            }
            Err(fenced) => return Err(fenced),
        };

        let pause = recent.map_or(COPY_PAUSE.start, |(_, pause)| (2 * pause).min(COPY_PAUSE.end));
        self.last_copy = Some((Instant::now(), pause));
        Ok(failure)
    }

    /// Requests a comparison if the head has lost blocks, unless scheduled comparisons are turned off.
    async fn request_healing(&mut self, state: &State) -> Result<(), WorkError> {
        let may_ask = self.set.ctx.tuning.comparison_interval_s > 0
            && self.set.live_status.last_report().is_streamed()
            && self.healing_asked.is_none_or(|(asked, pause)| asked.elapsed() >= pause);
        if !source::healing::is_due(state, &self.set.id) {
            self.healing_asked = None;
        } else if may_ask {
            let pause = self.healing_asked.map_or(HEALING_PAUSE.start, |(_, pause)| 2 * pause);
            self.healing_asked = Some((Instant::now(), pause.min(HEALING_PAUSE.end)));
            self.ask_comparison(false).await?;
        }
        Ok(())
    }

    /// Checks the structure if the fence is gone, since whatever deleted it may have deleted more. A store without a claim may
    /// only be unmounted; the node reports that, and nothing is recorded as damage.
    async fn watch_fence(&mut self) -> Result<(), WorkError> {
        let Some(fence) = self.set.repository.fence() else {
            return Ok(());
        };
        if self.fence_seen.elapsed() < FENCE_EVERY {
            return Ok(());
        }

        self.fence_seen = Instant::now();
        // The node reports a store that does not answer, and the writers notice a successor.
        let is_lost = matches!(fence.is_there().await, Ok(false))
            && matches!(ownership::owner(self.set.ctx.objects.as_ref()).await, Ok(Some(_)));
        if is_lost {
            tracing::warn!("another program has deleted objects of this backup; its structure is verified");
            self.ask(CheckKind::Structure, self.set.ctx.host.clock.now_ms()).await?;
            fence.write().await?;
        }
        Ok(())
    }

    /// The wait until the next comparison or replay check is due.
    fn until_next_check(&self, known: Option<&Integrity>) -> NextStep {
        let tuning = &self.set.ctx.tuning;
        let now_ms = self.set.ctx.now_ms();
        let Some(known) = known else { return NextStep::Idle };

        let due = [
            scrub::comparison_due(known, tuning.comparison_interval_s, now_ms),
            scrub::verification_due(known, tuning.verification_interval_s, now_ms),
        ];
        let next_ms = due.into_iter().flatten().filter(|ms| *ms > now_ms).min();
        next_ms.map_or(NextStep::Idle, |ms| NextStep::after_ms(ms - now_ms))
    }

    async fn ask_comparison(&self, full: bool) -> Result<(), WorkError> {
        let kind = CheckKind::Source { full, dry_run: false };
        self.ask(kind, self.set.ctx.host.clock.now_ms()).await
    }

    async fn begin_scrub_cycle(&self, record: &ReplicaSet, now_ms: i64) -> Result<(), WorkError> {
        let cycle = ScrubCycle {
            begun_ms: now_ms,
            ..ScrubCycle::default()
        };
        let command = Command::SetScrubCycle {
            set: self.set.id.clone(),
            epoch: record.epoch,
            scrub_cycle: cycle,
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(())
    }

    async fn ask(&self, kind: CheckKind, asked_ms: i64) -> Result<(), WorkError> {
        ask_check(&self.set.ctx, &self.set.id, kind, asked_ms).await?;
        Ok(())
    }
}

/// The check to carry out next. All kinds wait in one queue, in the order of asking.
fn next(checks: &BTreeMap<u64, Check>) -> Option<(u64, &Check)> {
    // The leader checks the copies.
    checks
        .iter()
        .find(|(_, check)| check.is_running() && check.kind.copy().is_none())
        .map(|(number, check)| (*number, check))
}

impl Work for CheckActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        damage::record_damage_from_reads(&self.set).await?;
        oplog_damage::confirm_suspected(&self.set).await?;
        oplog_damage::forget_expired(&self.set).await?;
        if let Some(reason) = self.copy_entered().await? {
            return Ok(NextStep::Retry(COPY_PAUSE.start, reason));
        }

        let requested = self.request_checks().await;
        let state = self.set.state()?;
        let known = state.integrity_of(&self.set.id);
        let Some((number, check)) = known.and_then(|known| next(&known.checks)) else {
            return requested.map(|()| self.until_next_check(known));
        };
        // A full queue rejects requests, and only the end of a check makes room.
        if let Err(error) = requested {
            tracing::info!("a check that is due is requested later: {error}");
        }

        Run::new(self.set.clone(), self.reach.clone(), number, check)?
            .carry_out()
            .await?;
        Ok(NextStep::DONE)
    }

    fn gauge(&self) -> Option<Gauge> {
        let set = self.set.clone();
        let blocks = self.set.block_gauge();
        Some(Box::new(move || {
            let state = set.ctx.control.state();
            let running = state.integrity_of(&set.id).and_then(|known| next(&known.checks));
            let (bytes, took_ms) = running.map_or((0, 0), |(_, check)| {
                (check.standing.counts.bytes, check.standing.took_ms)
            });
            Progress {
                achieved: bytes,
                activity: blocks().activity.map(|reads| reads + took_ms),
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::integrity::{CheckProgress, CheckState};

    use super::*;

    #[test]
    fn checks_of_all_kinds_run_in_the_order_of_asking() {
        let check = |kind, state| Check {
            token: 1,
            kind,
            snapshot: None,
            asked_ms: 0,
            standing: CheckProgress {
                state,
                ..CheckProgress::default()
            },
        };
        let mut checks = BTreeMap::from([
            (1, check(CheckKind::Data, CheckState::Finished)),
            (2, check(CheckKind::Scrub, CheckState::Running)),
            (3, check(CheckKind::Structure, CheckState::Running)),
            (4, check(CheckKind::Data, CheckState::Running)),
        ]);
        for want in [Some(2), Some(3), Some(4), None] {
            assert_eq!(next(&checks).map(|(number, _)| number), want);
            if let Some(done) = want {
                checks.remove(&done);
            }
        }
    }
}
