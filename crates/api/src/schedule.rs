//! Settings for what is kept and for how long: schedules, single snapshots, and grooms.

use std::sync::Arc;

use headwater_actors::deployment::ownership::Ownership;
use headwater_backup::tasks::groom::due_sweep;
use headwater_backup::tasks::groom::when::{self, Decision, GroomInputs};
use headwater_cluster::checkpoints::{self, ChosenExpiry};
use headwater_cluster::retention::RetentionPlan;
use headwater_cluster::times::rfc3339;
use headwater_cluster::timetable::ReferenceTime;
use headwater_cluster::{Command, GroomReport, Grooming, Response, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::{attempt, submit, submit_by};
use headwater_model::{DeploymentName, Feature, KeyName, Phase, ReplicaSetId, SnapshotId};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::SnapshotView;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::retention::{
    GroomDone, GroomRequest, GroomView, NextGroom, ScheduleChange, ScheduleView, SnapshotChange,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::router::Router;
use crate::snapshots::Snapshots;
use crate::status::StatusViews;

/// How many future snapshots a schedule lists.
const NEXT_SHOWN: usize = 10;

/// Schedules, retention and grooms.
pub struct Schedules {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) status: Arc<StatusViews>,
    pub(crate) snapshots: Arc<Snapshots>,
}

/// How long a snapshot is kept so far, or those of a checkpoint that is still open.
fn present_expiry(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> Result<ChosenExpiry, RequestError> {
    if let Some(snapshot) = state.snapshots.get(&(set.clone(), id.clone())) {
        return Ok(ChosenExpiry {
            keep: snapshot.keep,
            expires_ms: snapshot.expires_ms,
        });
    }

    let open = checkpoints::open_of(state, set.deployment()).filter(|(open, _)| *open == id);
    let (_, checkpoint) = open.ok_or_else(|| not_found("snapshot", id))?;
    if !state.has(Feature::EarlyExpiryChoices) {
        let message =
            format!("until every daemon is upgraded, snapshot {id} can be kept or dated only once it is complete");
        return Err(RequestError::new(RequestErrorKind::Conflict, message));
    }
    Ok(checkpoint.chosen.unwrap_or_default())
}

impl Schedules {
    /// The schedule of a deployment, the times of its next snapshots, and why each snapshot is kept.
    pub async fn schedule(&self, name: &DeploymentName) -> Result<ScheduleView, RequestError> {
        self.schedule_in(&self.ctx.control.state(), name)
    }

    /// Shows the schedule as it would be after a change. Nothing is changed.
    pub async fn try_schedule(
        &self,
        name: &DeploymentName,
        change: ScheduleChange,
    ) -> Result<ScheduleView, RequestError> {
        let control = &self.ctx.control;
        let command = change_command(&control.state(), name, &change, self.ctx.now_ms())?;
        let view = self.schedule_in(&attempt(control, &command)?, name)?;
        Ok(ScheduleView {
            stop_balancer: change.stop_balancer.unwrap_or(view.stop_balancer),
            dry_run: true,
            ..view
        })
    }

    fn schedule_in(&self, state: &State, name: &DeploymentName) -> Result<ScheduleView, RequestError> {
        let deployment = state.deployments.get(name);
        let deployment = deployment.ok_or_else(|| not_found("deployment", name))?;
        let timetable = &deployment.schedule.timetable;
        let (reference, zone) = reference_text(&timetable.reference);
        let retention = deployment.schedule.retention;

        Ok(ScheduleView {
            deployment: name.clone(),
            interval_seconds: timetable.interval_s,
            reference,
            zone,
            retention,
            stop_balancer: deployment.balancer.stop,
            next: timetable
                .after(self.ctx.now_ms())
                .take(NEXT_SHOWN)
                .map(rfc3339)
                .collect(),
            snapshots: self.status.snapshot_views_in(state, name),
            dry_run: false,
        })
    }

    /// Changes the schedule of a deployment. Existing snapshots keep their expiry dates.
    pub async fn set_schedule(
        &self,
        name: &DeploymentName,
        change: ScheduleChange,
        by: &KeyName,
    ) -> Result<ScheduleView, RequestError> {
        let command = change_command(&self.ctx.control.state(), name, &change, self.ctx.now_ms())?;
        submit_by(&self.ctx, by, command).await?;
        if let Some(stop) = change.stop_balancer {
            crate::deployments::set_stop_balancer(&self.ctx, name, stop).await?;
        }
        self.schedule(name).await
    }

    /// Changes how long one snapshot is kept.
    pub async fn change_snapshot(
        &self,
        name: &DeploymentName,
        id: &SnapshotId,
        change: SnapshotChange,
        by: &KeyName,
    ) -> Result<SnapshotView, RequestError> {
        let set = self.snapshots.snapshot(name, id).await?.replica_set;
        let state = self.ctx.control.state();
        let present = present_expiry(&state, &set, id)?;

        let command = Command::UpdateSnapshot {
            set,
            id: id.clone(),
            keep: change.keep.unwrap_or(present.keep),
            expires_ms: change.expires_ms.or(present.expires_ms),
        };
        submit_by(&self.ctx, by, command).await?;
        self.snapshots.snapshot(name, id).await
    }

    /// The state of grooming, for each replica set of the deployment.
    pub async fn grooms(&self, name: &DeploymentName) -> Result<Vec<GroomView>, RequestError> {
        self.ctx.known(name)?;
        let mut views = Vec::new();
        for set in self.ctx.sets_of(name) {
            let decision = match self.groom_decision(&set).await {
                Ok(decision) => decision,
                Err(error) => error.message,
            };

            let state = self.ctx.control.state();
            let grooming = state.grooms.get(&set).cloned().unwrap_or_default();
            let asked_ms = grooming.asked.map(|asked| asked.at_ms);
            views.push(GroomView {
                next: self.next_groom(&set, &grooming).await,
                replica_set: set,
                decision,
                asked_ms,
                asked: asked_ms.map(rfc3339),
                condemned: grooming.condemned.len() as u64,
                last: grooming.last.map(report_view),
            });
        }
        Ok(views)
    }

    /// The figures that decide about the next groom. `None` during the initial sync, or if the store cannot be read.
    async fn next_groom(&self, id: &ReplicaSetId, grooming: &Grooming) -> Option<NextGroom> {
        let set = self.ownership.to_read(id).await.ok()?;
        let (_, record) = set.record().ok()?;
        if record.phase != Phase::Complete {
            return None;
        }

        let rules = &self.ctx.tuning.groom;
        let inputs = GroomInputs {
            asked: grooming.asked.is_some(),
            last: grooming.last.as_ref(),
            packs_bytes: set.repository.blocks().stats().stored_bytes,
            is_full: self.ctx.store_health.is_full(),
            must_sweep: due_sweep(&self.ctx, &set.id).is_some(),
            now_ms: self.ctx.now_ms(),
        };
        let figures = when::figures(rules, &inputs);
        Some(NextGroom {
            due: matches!(when::decide(rules, &inputs), Decision::Run { .. }),
            stored_bytes: inputs.packs_bytes,
            dead_bytes_max: figures.dead_bytes_max,
            dead_bytes_threshold: figures.dead_bytes_threshold,
            dead_percent_threshold: figures.dead_percent_threshold,
            count_due: figures.count_due_ms.map(rfc3339),
        })
    }

    async fn groom_decision(&self, set: &ReplicaSetId) -> Result<String, RequestError> {
        let request = PeerRequest::GroomDecision(set.clone());
        self.router
            .call_owner(set, request, bytes::Bytes::new(), crate::router::SHORT)
            .await
    }

    /// Requests a groom of every replica set of the deployment; [`Schedules::grooms`] shows when it is done.
    pub async fn run_groom(
        &self,
        name: &DeploymentName,
        request: GroomRequest,
    ) -> Result<Vec<GroomView>, RequestError> {
        self.ctx.known(name)?;
        for set in self.ctx.sets_of(name) {
            let command = Command::RequestGroom {
                set: set.clone(),
                dry_run: request.dry_run,
                asked_ms: self.ctx.now_ms(),
            };
            submit(&self.ctx.control, command).await?;
        }
        self.grooms(name).await
    }
}

/// Checks the schedule of a deployment that need not exist yet, by setting it in an empty control state.
pub fn check_schedule(name: &DeploymentName, change: &ScheduleChange) -> Result<(), String> {
    let run = |state: &mut State, command| match headwater_cluster::apply(state, &command) {
        Response::Refused { message, .. } => Err(message),
        _ => Ok(()),
    };
    let placeholder = Command::AddDeployment {
        name: name.clone(),
        uri: "mongodb://".to_owned(),
        snapshot_interval_s: 3600,
        created_ms: 0,
        key: None,
        directory: None,
        filter: None,
    };

    let mut state = State::default();
    run(&mut state, placeholder)?;
    let command = change_command(&state, name, change, 0).map_err(|error| error.message)?;
    run(&mut state, command)
}

/// The command that changes a schedule. Settings that the request leaves out stay as they are.
fn change_command(
    state: &State,
    name: &DeploymentName,
    change: &ScheduleChange,
    now_ms: i64,
) -> Result<Command, RequestError> {
    let deployment = state.deployments.get(name);
    let old = &deployment.ok_or_else(|| not_found("deployment", name))?.schedule;
    Ok(Command::SetSchedule {
        name: name.clone(),
        interval_s: change.interval_seconds.unwrap_or(old.timetable.interval_s),
        reference: changed_reference(&old.timetable.reference, change, now_ms)?,
        retention: change.retention.applied_to(old.retention),
        now_ms,
    })
}

fn report_view(report: GroomReport) -> GroomDone {
    GroomDone {
        asked_ms: report.asked_ms,
        asked: report.asked_ms.map(rfc3339),
        began: rfc3339(report.began_ms),
        ended: rfc3339(report.ended_ms),
        took_ms: report.ended_ms - report.began_ms,
        why: report.why,
        dry_run: report.dry_run,
        packs: report.packs,
        living_bytes: report.living_bytes,
        window_image_bytes: report.window_image_bytes,
        dead_bytes: report.dead_bytes,
        packs_removed: report.packs_removed,
        copied_bytes: report.copied_bytes,
        bytes_before: report.bytes_before,
        bytes_after: report.bytes_after,
        error: report.error,
    }
}

/// Adds to the view of a snapshot the reasons why it is kept.
pub(crate) fn add_keep_reasons(view: &mut SnapshotView, plan: Option<&RetentionPlan>) {
    let kept = plan.and_then(|plan| plan.kept.iter().find(|(id, _)| *id == view.id));
    view.keep_reasons = kept.into_iter().flat_map(|(_, reasons)| reasons).copied().collect();
    view.kept_because = view
        .keep_reasons
        .iter()
        .map(|reason| reason.text().to_owned())
        .collect();
}

pub(crate) fn reference_text(reference: &ReferenceTime) -> (String, String) {
    let sign = if reference.offset_minutes < 0 { '-' } else { '+' };
    let offset = reference.offset_minutes.unsigned_abs();
    let zone = reference.zone.clone();
    (
        format!("{:02}:{:02}", reference.minute / 60, reference.minute % 60),
        zone.unwrap_or_else(|| format!("{sign}{:02}:{:02}", offset / 60, offset % 60)),
    )
}

/// The minutes of `HH:MM`, with hours up to 23.
fn parse_minutes(text: &str) -> Option<u16> {
    let (hours, minutes) = text.split_once(':')?;
    let two_digits = |text: &str| {
        if text.len() == 2 {
            text.parse::<u16>().ok()
        } else {
            None
        }
    };
    let hours = two_digits(hours)?;
    let minutes = two_digits(minutes)?;
    (hours < 24 && minutes < 60).then_some(hours * 60 + minutes)
}

fn changed_reference(old: &ReferenceTime, change: &ScheduleChange, now_ms: i64) -> Result<ReferenceTime, RequestError> {
    let invalid = |message: String| RequestError::new(RequestErrorKind::Invalid, message);
    // If neither is changed, the offset must not be computed again: after a change to summer time it would look like a
    // new reference time.
    if change.reference.is_none() && change.zone.is_none() {
        return Ok(old.clone());
    }

    let minute = match &change.reference {
        None => old.minute,
        Some(text) => {
            parse_minutes(text).ok_or_else(|| invalid(format!("{text:?} is not a time of day such as 04:30")))?
        }
    };

    let zone = change.zone.as_deref().or(old.zone.as_deref());
    let (offset_minutes, zone) = match zone {
        None => (old.offset_minutes, None),
        Some("Z" | "UTC" | "utc") => (0, None),
        Some(text) => {
            let known = parse_offset(text)
                .map(|offset| (offset, None))
                .or_else(|| named_zone(text, now_ms));
            known.ok_or_else(|| {
                invalid(format!(
                    "{text:?} is not a time zone: write a name such as Europe/Berlin, UTC, or an offset such as +01:00"
                ))
            })?
        }
    };

    Ok(ReferenceTime {
        minute,
        offset_minutes,
        zone,
    })
}

/// The minutes of `+HH:MM` and `-HH:MM`.
fn parse_offset(text: &str) -> Option<i16> {
    match text.split_at_checked(1)? {
        ("+", rest) => parse_minutes(rest).map(|minutes| minutes as i16),
        ("-", rest) => parse_minutes(rest).map(|minutes| -(minutes as i16)),
        _ => None,
    }
}

/// A time zone of the IANA database by its name, in any case: its present offset, and the name as the database spells it.
fn named_zone(name: &str, now_ms: i64) -> Option<(i16, Option<String>)> {
    let zone = TimeZone::get(name).ok()?;
    let offset = zone.to_offset(Timestamp::from_millisecond(now_ms).ok()?);
    let minutes = i16::try_from(offset.seconds() / 60).ok()?;
    Some((minutes, Some(zone.iana_name()?.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(reference: Option<&str>, zone: Option<&str>) -> ScheduleChange {
        ScheduleChange {
            reference: reference.map(str::to_owned),
            zone: zone.map(str::to_owned),
            ..ScheduleChange::default()
        }
    }

    #[test]
    fn a_reference_time_is_read_as_it_is_shown() {
        let old = ReferenceTime {
            minute: 270,
            offset_minutes: -330,
            zone: None,
        };
        assert_eq!(reference_text(&old), ("04:30".to_owned(), "-05:30".to_owned()));
        assert_eq!(changed_reference(&old, &change(None, None), 0).unwrap(), old);
        for (time, zone, minute, offset_minutes) in [
            (None, Some("UTC"), 270, 0),
            (Some("23:59"), None, 1439, -330),
            (Some("00:00"), Some("+14:00"), 0, 840),
            (None, Some("-05:30"), 270, -330),
        ] {
            let read = changed_reference(&old, &change(time, zone), 0).unwrap();
            assert_eq!((read.minute, read.offset_minutes), (minute, offset_minutes));
        }
        for (time, zone) in [
            (Some("24:00"), None),
            (Some("1:00"), None),
            (Some("noon"), None),
            (None, Some("01:00")),
            (None, Some("Europe/Atlantis")),
            (None, Some("")),
        ] {
            assert!(
                changed_reference(&old, &change(time, zone), 0).is_err(),
                "{time:?} {zone:?}"
            );
        }
    }

    #[test]
    fn a_zone_with_a_name_is_kept_with_its_present_offset() {
        /// 2026-07-01T00:00:00Z.
        const SUMMER_MS: i64 = 1_782_864_000_000;
        let old = ReferenceTime::default();
        let summer = changed_reference(&old, &change(Some("02:00"), Some("europe/berlin")), SUMMER_MS).unwrap();
        assert_eq!((summer.offset_minutes, summer.minute), (120, 120));
        assert_eq!(
            reference_text(&summer),
            ("02:00".to_owned(), "Europe/Berlin".to_owned())
        );
        // The zone stays if only the time is changed, and nothing changes if neither is.
        const WINTER_MS: i64 = SUMMER_MS + 180 * 86_400_000;
        let winter = changed_reference(&summer, &change(Some("03:00"), None), WINTER_MS).unwrap();
        assert_eq!(
            (winter.offset_minutes, winter.zone.as_deref()),
            (60, Some("Europe/Berlin"))
        );
        assert_eq!(
            changed_reference(&summer, &change(None, None), WINTER_MS).unwrap(),
            summer
        );
        let utc = changed_reference(&summer, &change(None, Some("UTC")), WINTER_MS).unwrap();
        assert_eq!((utc.offset_minutes, utc.zone), (0, None));
    }
}
