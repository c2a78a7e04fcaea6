//! Runs one check from its start, or from where it was interrupted, to its end.
//!
//! `Run::inspect` chooses the steps for each kind of check. Those are methods of [`Run`] in other files, such as `images.rs`,
//! `objects.rs` and `source.rs`. This file has what they share: recording findings, and reporting progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::Command;
use headwater_cluster::integrity::{Check, CheckKind, CheckProgress, CheckState, DamageKind, ScrubCycle};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::WorkError;
use headwater_model::{Optime, SnapshotId, limits};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::finding::Finding;
use super::source::sides::Reach;

/// How often progress is reported. After a crash at most this much is repeated.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The position of a check, stored in the control state as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// Whether all images were checked.
    pub images_done: bool,
    /// The last pack that was read.
    pub packs_after: String,
    /// Whether all packs were read.
    pub packs_done: bool,
    /// How far the oplog of each incarnation was read.
    pub oplog: BTreeMap<u64, Optime>,
    /// The objects that this check found damaged.
    pub found: BTreeSet<String>,
}

/// A running check.
pub(super) struct Run {
    pub set: Arc<ReplicaSetContext>,
    pub reach: Reach,
    pub kind: CheckKind,
    /// The only snapshot to check; `None` for the whole backup.
    pub snapshot: Option<SnapshotId>,
    /// The progress and the findings so far.
    pub progress: CheckProgress,
    pub cursor: Cursor,
    /// For a daily scrub: the scrub cycle that it belongs to.
    pub cycle: Option<ScrubCycle>,
    number: u64,
    began: Instant,
    /// How long it had run before it was interrupted.
    took_before_ms: u64,
    last_report: Instant,
}

impl Run {
    /// Begins a check, or resumes it.
    pub fn new(set: Arc<ReplicaSetContext>, reach: Reach, number: u64, check: &Check) -> Result<Run, WorkError> {
        let text = check.standing.cursor_json.as_str();
        let cursor = match text {
            "" => Cursor::default(),
            text => serde_json::from_str(text).map_err(|error| WorkError::Retry(format!("check {number}: {error}")))?,
        };
        tracing::info!(check = number, kind = ?check.kind, "a check {}", match text {
            "" => "begins",
            _ => "continues where it was interrupted",
        });

        let now = Instant::now();
        Ok(Run {
            kind: check.kind.clone(),
            snapshot: check.snapshot.clone(),
            took_before_ms: check.standing.took_ms,
            progress: check.standing.clone(),
            cursor,
            cycle: None,
            number,
            began: now,
            last_report: now,
            set,
            reach,
        })
    }

    /// Carries the check out. After a transient error, it resumes from its last report.
    pub async fn carry_out(mut self) -> Result<(), WorkError> {
        let outcome = self.inspect().await;
        match outcome {
            Ok(()) => self.progress.state = CheckState::Finished,
            Err(WorkError::Blocked(text)) => {
                self.progress.state = CheckState::Failed;
                self.progress.error = Some(text);
            }
            Err(error) => return Err(error),
        }

        if self.progress.state == CheckState::Finished {
            self.clear_repaired().await?;
            self.end_scrub_step().await?;
        }
        self.progress.ended_ms = Some(self.set.ctx.host.clock.now_ms());
        self.progress.cursor_json.clear();
        self.submit().await?;

        let progress = &self.progress;
        tracing::info!(
            check = self.number,
            faults = progress.faults,
            bytes = progress.counts.bytes,
            seconds = progress.took_ms / 1000,
            error = progress.error,
            "a check ended"
        );
        Ok(())
    }

    async fn inspect(&mut self) -> Result<(), WorkError> {
        if let CheckKind::RestoreVerification(at) = self.kind {
            return self.check_replay(at).await;
        }
        if let CheckKind::Source { full, dry_run } = self.kind {
            return self.compare(full, dry_run).await;
        }

        if self.find_archived().await? {
            return Ok(());
        }
        if !self.cursor.images_done {
            self.check_images().await?;
            self.cursor.images_done = true;
        }

        match self.kind {
            // The blocks of a single snapshot were read together with its image.
            CheckKind::Data | CheckKind::Structure if self.snapshot.is_some() => Ok(()),
            CheckKind::Structure => self.check_oplog(false).await,
            CheckKind::Data | CheckKind::Scrub => {
                self.check_packs().await?;
                self.check_oplog(true).await
            }
            CheckKind::RestoreVerification(_) | CheckKind::Source { .. } | CheckKind::Copy { .. } => Ok(()),
        }
    }

    /// Records damage: in the control state, and in the findings of this check.
    pub async fn record_finding(&mut self, finding: Finding) -> Result<(), WorkError> {
        let object = finding.object.clone();
        let is_new = self.cursor.found.insert(object);
        let recorded = super::damage::repair_or_record(&self.set, finding, self.snapshot.is_some()).await?;
        if is_new {
            self.progress.faults += u64::from(!recorded.repaired);
            self.progress.repaired += u64::from(recorded.repaired);
            self.progress.findings.push(recorded.text);
        }
        Ok(())
    }

    /// An object was read completely and is whole: clears damage that was recorded for it.
    pub async fn record_intact(&mut self, object: &str) -> Result<(), WorkError> {
        let state = self.set.state()?;
        let known = state.integrity_of(&self.set.id);
        if !self.cursor.found.contains(object) && known.is_some_and(|known| known.damage.contains_key(object)) {
            super::damage::clear_damage(&self.set, object).await?;
        }
        Ok(())
    }

    /// After a check of all data, clears the damage of every object in which it found none.
    async fn clear_repaired(&mut self) -> Result<(), WorkError> {
        // With this many damaged objects, some are not recorded by name.
        let too_many = self.cursor.found.len() >= limits::DAMAGE_KEPT_PER_SET.get();
        if self.kind != CheckKind::Data || self.snapshot.is_some() || too_many || !self.cursor.packs_done {
            return Ok(());
        }

        let state = self.set.state()?;
        let known = state
            .integrity_of(&self.set.id)
            .into_iter()
            .flat_map(|known| &known.damage);
        let whole = known.filter(|(object, damage)| {
            !matches!(damage.kind, DamageKind::RestoreVerification | DamageKind::Source)
                && !self.cursor.found.contains(*object)
        });
        for (object, _) in whole {
            super::damage::clear_damage(&self.set, object).await?;
        }
        Ok(())
    }

    async fn end_scrub_step(&mut self) -> Result<(), WorkError> {
        if let Some(cycle) = &mut self.cycle {
            cycle.last_scrub_ms = Some(self.set.ctx.host.clock.now_ms());
            self.submit_scrub_cycle().await?;
        }
        Ok(())
    }

    /// Reports progress, if it is time to.
    pub async fn report_progress(&mut self) -> Result<(), WorkError> {
        if self.last_report.elapsed() < REPORT_INTERVAL {
            return Ok(());
        }
        // A scrub takes hours, and a gap in the oplog costs every point in time until it is recorded.
        if self.kind == CheckKind::Scrub {
            Box::pin(super::oplog_damage::confirm_suspected(&self.set)).await?;
        }

        self.progress.cursor_json =
            serde_json::to_string(&self.cursor).map_err(|error| WorkError::Retry(error.to_string()))?;
        self.submit_scrub_cycle().await?;
        self.submit().await?;

        // On slow disks a report takes longer than the interval, which therefore begins only now.
        self.last_report = Instant::now();
        Ok(())
    }

    async fn submit_scrub_cycle(&self) -> Result<(), WorkError> {
        let Some(cycle) = self.cycle.clone() else { return Ok(()) };
        let (_, record) = self.set.record()?;
        let command = Command::SetScrubCycle {
            set: self.set.id.clone(),
            epoch: record.epoch,
            scrub_cycle: cycle,
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(())
    }

    async fn submit(&mut self) -> Result<(), WorkError> {
        self.progress.took_ms = self.took_before_ms + self.began.elapsed().as_millis() as u64;
        let (_, record) = self.set.record()?;
        let command = Command::UpdateCheck {
            set: self.set.id.clone(),
            epoch: record.epoch,
            number: self.number,
            standing: Box::new(self.progress.clone()),
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(())
    }
}
