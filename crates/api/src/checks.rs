//! Checks, as users request and see them.

use std::sync::Arc;

use headwater_actors::deployment::ownership::Ownership;
use headwater_cluster::integrity::{self as state, Damage, DamageKind};
use headwater_cluster::restores::VerifiedRestore;
use headwater_cluster::scrub::{self, ScrubStep};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, Response, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::reach::{self, Finding};
use headwater_daemon_context::submit::submit;
use headwater_model::readable::bytes;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::admin::{Destination, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::integrity::{
    CheckKind, CheckRequest, CheckState, CheckStatus, CheckView, DamageView, IntegrityStatus, ScrubView,
    VerificationBase, VerificationRequest, VerificationView,
};
use headwater_protocol::read_back::{ReadBackVerdict, VerifiedRestoreView};
use headwater_restorable::Subject;
use headwater_restore_jobs as restores;

/// Starts and shows checks of the stored data.
pub struct Verification {
    pub(crate) ctx: NodeContext,
    pub(crate) ownership: Arc<Ownership>,
}

impl Verification {
    /// Requests a check; [`Verification::check`] shows its progress.
    pub async fn start_check(&self, name: &DeploymentName, request: &CheckRequest) -> Result<CheckView, RequestError> {
        let set = self.chosen_set(name, request.replica_set.as_deref())?;
        if let Some(copy) = &request.copy {
            return self
                .request_check(set, self.copy_check_kind(copy, request)?, None)
                .await;
        }

        let kind = match (request.source, request.data) {
            (true, full) => state::CheckKind::Source {
                full,
                dry_run: request.dry_run,
            },
            (false, true) => state::CheckKind::Data,
            (false, false) => state::CheckKind::Structure,
        };
        self.request_check(set, kind, request.snapshot.clone()).await
    }

    fn copy_check_kind(&self, name: &str, request: &CheckRequest) -> Result<state::CheckKind, RequestError> {
        if request.source || request.snapshot.is_some() {
            return Err(RequestError::invalid(
                "a copy is checked as a whole: omit `source` and `snapshot`",
            ));
        }
        if !self.ctx.control.state().copies.contains_key(name) {
            let message = format!("there is no copy {name:?}; `headwater status` shows the copies");
            return Err(RequestError::new(RequestErrorKind::NotFound, message));
        }

        Ok(state::CheckKind::Copy {
            name: name.to_owned(),
            full: request.data,
        })
    }

    /// Requests a replay check.
    pub async fn start_verification(
        &self,
        name: &DeploymentName,
        request: &VerificationRequest,
    ) -> Result<CheckView, RequestError> {
        let set = self.chosen_set(name, request.replica_set.as_deref())?;
        let at = match &request.at {
            None => None,
            Some(at) => {
                let request = RestoreRequest::everything(at.clone(), Destination::Archive);
                let subject = Subject::Set(self.ownership.to_read(&set).await?);
                let planned = restores::plan(&subject, &request, &restores::PlanProgress::default()).await?;
                Some(planned.view.at.into())
            }
        };
        self.request_check(set, state::CheckKind::RestoreVerification(at), None)
            .await
    }

    /// One check.
    pub async fn check(
        &self,
        name: &DeploymentName,
        set: Option<&str>,
        number: u64,
    ) -> Result<CheckView, RequestError> {
        let set = self.chosen_set(name, set)?;
        let state = self.ctx.control.state();
        let check = state
            .integrity_of(&set)
            .and_then(|integrity| integrity.checks.get(&number));
        let check = check.ok_or_else(|| not_found("check", number))?;
        Ok(view(&set, number, check))
    }

    /// The integrity of a replica set: its checks and its damage.
    pub async fn check_status(&self, name: &DeploymentName, set: Option<&str>) -> Result<CheckStatus, RequestError> {
        let id = self.chosen_set(name, set)?;
        let stored_bytes = match self.ownership.to_read(&id).await {
            Ok(set) => set.repository.blocks().stats().stored_bytes,
            Err(_) => 0,
        };

        let state = self.ctx.control.state();
        let integrity = state.integrity_of(&id).cloned().unwrap_or_default();
        let checks: Vec<CheckView> = integrity
            .checks
            .iter()
            .rev()
            .map(|(n, check)| view(&id, *n, check))
            .collect();
        let last_verification = checks.iter().find(|check| {
            check
                .verification
                .as_ref()
                .is_some_and(|verification| verification.agree)
        });

        let verification_due =
            scrub::verification_due(&integrity, self.ctx.tuning.verification_interval_s, self.ctx.now_ms())
                .map(rfc3339);
        let cycle = integrity.scrub_cycle.as_ref();
        let schedule = self.ctx.tuning.scrub_schedule;

        Ok(CheckStatus {
            scrub: scrub(cycle, stored_bytes, schedule, self.ctx.now_ms()),
            scrub_progress: describe_scrub(cycle, stored_bytes, schedule, self.ctx.now_ms()),
            next_verification: match &verification_due {
                Some(due) => format!("the next is due at {due}"),
                None => "none is scheduled".to_owned(),
            },
            next_verification_due: verification_due,
            last_verification: last_verification.cloned(),
            last_verified_restore: integrity.verified_restore.as_ref().map(verified_restore_view),
            last_drill: crate::drills::last_drill(&state, name),
            damage: integrity
                .damage
                .iter()
                .map(|(object, damage)| damage_view(object, damage))
                .collect(),
            checks,
            replica_set: id,
        })
    }

    async fn request_check(
        &self,
        set: ReplicaSetId,
        kind: state::CheckKind,
        snapshot: Option<headwater_model::SnapshotId>,
    ) -> Result<CheckView, RequestError> {
        self.require_master_key(set.deployment()).await?;
        let command = Command::AskCheck {
            set: set.clone(),
            token: self.ctx.host.entropy.number(),
            kind,
            snapshot,
            asked_ms: self.ctx.now_ms(),
        };
        let Response::CheckAsked { number } = submit(&self.ctx.control, command).await? else {
            return Err(RequestError::new(
                RequestErrorKind::Internal,
                "the check was not given a number",
            ));
        };
        self.check(set.deployment(), Some(set.set()), number).await
    }

    /// A check would pass with a data key that is left only in memory, although nothing could be restored after a restart.
    async fn require_master_key(&self, name: &DeploymentName) -> Result<(), RequestError> {
        let Some(wrapped) = headwater_daemon_context::encryption::key_of(&self.ctx, name) else {
            return Ok(());
        };
        let Finding::Failed(cause) = reach::key_source(&self.ctx, &wrapped.master).await else {
            return Ok(());
        };

        let message = format!(
            "{cause}. Without it, {name} cannot be opened after a restart: keep this daemon running, and put the key back"
        );
        Err(RequestError::new(RequestErrorKind::Conflict, message))
    }

    fn chosen_set(&self, name: &DeploymentName, set: Option<&str>) -> Result<ReplicaSetId, RequestError> {
        let Some(set) = set else {
            return self.ctx.only_set(name);
        };

        let id = ReplicaSetId::new(name.clone(), set).map_err(RequestError::invalid)?;
        if !self.ctx.control.state().replica_sets.contains_key(&id) {
            return Err(not_found("replica set", id));
        }
        Ok(id)
    }
}

/// The progress of the daily scrub; `None` if it is switched off.
fn scrub(
    cycle: Option<&state::ScrubCycle>,
    stored_bytes: u64,
    schedule: scrub::ScrubSchedule,
    now_ms: i64,
) -> Option<ScrubView> {
    let next = match scrub::due(cycle, stored_bytes, schedule, now_ms) {
        ScrubStep::Off => return None,
        ScrubStep::Wait { until_ms } => Some(rfc3339(until_ms)),
        ScrubStep::Begin | ScrubStep::Read { .. } => None,
    };
    Some(ScrubView {
        cycle_days: schedule.cycle_days,
        began: cycle.map(|cycle| rfc3339(cycle.begun_ms)),
        bytes_read: cycle.map_or(0, |cycle| cycle.bytes),
        bytes_total: stored_bytes,
        complete: cycle.is_some_and(|cycle| cycle.whole),
        next,
    })
}

fn describe_scrub(
    cycle: Option<&state::ScrubCycle>,
    stored_bytes: u64,
    schedule: scrub::ScrubSchedule,
    now_ms: i64,
) -> String {
    let so_far = cycle.map_or_else(String::new, |cycle| {
        let read = if cycle.whole {
            "everything".to_owned()
        } else {
            format!("{} of {}", bytes(cycle.bytes), bytes(stored_bytes.max(cycle.bytes)))
        };
        format!("; {read} read since {}", rfc3339(cycle.begun_ms))
    });

    let plan = match scrub::due(cycle, stored_bytes, schedule, now_ms) {
        ScrubStep::Off => return "the daily scrub is off: checks.fullScanInterval is 0".to_owned(),
        ScrubStep::Begin => "a new cycle begins".to_owned(),
        ScrubStep::Read { bytes: due } => format!("{} are due now", bytes(due)),
        ScrubStep::Wait { until_ms } => format!("the next part is due at {}", rfc3339(until_ms)),
    };
    format!(
        "everything within {} days, a part every day; {plan}{so_far}",
        schedule.cycle_days
    )
}

/// A check as users see it.
fn view(set: &ReplicaSetId, number: u64, check: &state::Check) -> CheckView {
    let progress = &check.standing;
    let counts = progress.counts;
    let disagrees = progress
        .verification
        .as_ref()
        .is_some_and(|verification| !verification.agree);

    CheckView {
        number,
        replica_set: set.clone(),
        kind: match check.kind {
            state::CheckKind::Structure | state::CheckKind::Copy { full: false, .. } => CheckKind::Structure,
            state::CheckKind::Data | state::CheckKind::Copy { full: true, .. } => CheckKind::Data,
            state::CheckKind::Scrub => CheckKind::Scrub,
            state::CheckKind::RestoreVerification(_) => CheckKind::RestoreVerification,
            state::CheckKind::Source { .. } => CheckKind::Source,
        },
        snapshot: check.snapshot.clone(),
        copy: check.kind.copy().map(str::to_owned),
        state: match progress.state {
            state::CheckState::Running => CheckState::Running,
            state::CheckState::Finished if progress.faults == 0 && !disagrees => CheckState::Sound,
            state::CheckState::Finished => CheckState::Damaged,
            state::CheckState::Failed => CheckState::Failed,
        },
        asked: rfc3339(check.asked_ms),
        ended: progress.ended_ms.map(rfc3339),
        seconds: progress.took_ms as f64 / 1000.0,
        images: counts.images,
        nodes: counts.nodes,
        leaves: counts.leaves,
        objects: counts.objects,
        objects_total: counts.objects_total.max(counts.objects),
        bytes: counts.bytes,
        bytes_total: counts.bytes_total.max(counts.bytes),
        entries: counts.entries,
        faults: progress.faults,
        repaired: progress.repaired,
        findings: progress.findings.clone(),
        verification: progress.verification.as_ref().map(|verification| VerificationView {
            at: verification.at.into(),
            ways: verification.ways.clone(),
            bases: verification.bases.iter().map(base_view).collect(),
            agree: verification.agree,
            documents: verification.documents,
            bytes: verification.bytes,
        }),
        documents: progress.comparison.as_ref().map(|comparison| comparison.documents),
        error: progress.error.clone(),
    }
}

fn base_view(base: &state::VerificationBase) -> VerificationBase {
    VerificationBase {
        snapshot: base.snapshot.clone(),
        at: base.at.into(),
    }
}

fn damage_view(object: &str, damage: &Damage) -> DamageView {
    DamageView {
        object: object.to_owned(),
        kind: damage_kind_text(damage.kind).to_owned(),
        detail: damage.detail.clone(),
        found: rfc3339(damage.found_ms),
        blocks: damage.blocks,
        snapshots: damage.snapshots.iter().cloned().collect(),
        head: damage.head,
        ranges: damage.ranges.clone(),
    }
}

/// The name of a kind of damage, for users.
pub(crate) fn damage_kind_text(kind: DamageKind) -> &'static str {
    match kind {
        DamageKind::Blocks => "blocks",
        DamageKind::PackIndex => "pack index",
        DamageKind::Image => "image",
        DamageKind::Oplog => "oplog",
        DamageKind::RestoreVerification => "proof",
        DamageKind::Source => "source",
    }
}

/// When the last of the wanted checks ended.
fn last_ended_ms(integrity: &state::Integrity, wanted: impl Fn(&state::Check) -> bool) -> Option<i64> {
    let all = integrity.checks.values().filter(|check| wanted(check));
    all.rev().find_map(|check| check.standing.ended_ms)
}

/// When the last check of the whole backup ended that found no fault.
pub(crate) fn last_sound_ms(integrity: &state::Integrity) -> Option<i64> {
    last_ended_ms(integrity, |check| {
        // These kinds read the source, a second copy or only a part of the store, so they do not vouch for the whole backup.
        let is_other_kind = matches!(
            check.kind,
            state::CheckKind::RestoreVerification(_) | state::CheckKind::Source { .. } | state::CheckKind::Copy { .. }
        );
        check.standing.state == state::CheckState::Finished
            && check.standing.faults == 0
            && check.snapshot.is_none()
            && !is_other_kind
    })
}

fn verified_restore_view(restore: &VerifiedRestore) -> VerifiedRestoreView {
    VerifiedRestoreView {
        restore: restore.id,
        at: restore.at.into(),
        ended: rfc3339(restore.ended_ms),
        verdict: if restore.is_equal {
            ReadBackVerdict::Equal
        } else {
            ReadBackVerdict::Differs
        },
        documents: restore.documents,
        is_partial: restore.is_partial,
    }
}

/// When the last successful replay check ended.
pub(crate) fn last_verification_ms(integrity: &state::Integrity) -> Option<i64> {
    last_ended_ms(integrity, |check| {
        let verification = check.standing.verification.as_ref();
        verification.is_some_and(|verification| verification.agree)
    })
}

/// The summary of integrity in the status of a replica set.
pub(crate) fn integrity_status(state: &State, set: &ReplicaSetId, now_ms: i64) -> IntegrityStatus {
    let Some(integrity) = state.integrity_of(set) else {
        return IntegrityStatus::default();
    };

    let last_sound = last_sound_ms(integrity);
    let last_verification = last_verification_ms(integrity);
    let snapshots: std::collections::BTreeSet<_> = integrity
        .damage
        .values()
        .flat_map(|damage| damage.snapshots.iter().cloned())
        .collect();
    let compared = scrub::last_comparison(integrity).and_then(|comparison| comparison.complete_ms);
    let age = |at_ms: i64| u64::try_from((now_ms - at_ms) / 1000).unwrap_or(0);

    IntegrityStatus {
        last_sound_check: last_sound.map(rfc3339),
        last_verification: last_verification.map(rfc3339),
        last_verification_age_seconds: last_verification.map(age),
        compared_since: compared.map(rfc3339),
        compared_age_seconds: compared.map(age),
        damaged_objects: integrity.damage.len() as u64,
        damaged_snapshots: snapshots.into_iter().collect(),
    }
}
