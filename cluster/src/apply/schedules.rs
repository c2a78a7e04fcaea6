//! Schedules begin and are changed.

use headwater_model::retention::PERIODS;
use headwater_model::{DeploymentName, Feature};

use crate::queries::deployments;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::retention::{Retention, Tier};
use crate::records::schedules::Schedule;
use crate::records::timetable::{self, ReferenceTime, Timetable, TimetableError};
use crate::state::State;

/// The schedule of a new deployment: snapshots from midnight on, in UTC, with the defaults of [`Retention`].
pub(crate) fn begin(interval_s: u64, now_ms: i64) -> Result<Schedule, Response> {
    let timetable = Timetable::changed(None, interval_s, ReferenceTime::default(), now_ms).map_err(rejection)?;
    Ok(Schedule {
        timetable,
        retention: Retention::default(),
    })
}

pub(crate) fn set(
    state: &mut State,
    name: &DeploymentName,
    interval_s: u64,
    reference: &ReferenceTime,
    retention: Retention,
    now_ms: i64,
) -> Answer {
    let level = state.level;
    let schedule = &mut deployments::find(state, name)?.schedule;
    check_retention(&retention)?;

    let old = &schedule.timetable;
    // A change of the retention alone must not move the timetable.
    if (old.interval_s, &old.reference) != (interval_s, reference) {
        // All daemons must compute the same state, including those that know only the former rule.
        let changed = if level.has(Feature::CorrectedTimetable) {
            Timetable::corrected(old, interval_s, reference.clone(), now_ms)
        } else {
            Timetable::changed(Some(old), interval_s, reference.clone(), now_ms)
        };
        schedule.timetable = changed.map_err(rejection)?;
    }

    schedule.retention = retention;
    Ok(Response::Done)
}

pub(crate) fn check_interval(seconds: u64) -> Result<(), Response> {
    timetable::check_interval(seconds).map_err(rejection)
}

pub(super) fn rejection(error: TimetableError) -> Response {
    Response::refused(RejectionKind::Limit, error.to_string())
}

fn check_retention(retention: &Retention) -> Result<(), Response> {
    for period in PERIODS {
        let given = period.of(*retention);
        let limit = period.unit.limit();
        if given > limit {
            let name = period.tier.map_or("the point-in-time window", Tier::name);
            let message = format!("{name} can be at most {limit} {}s, not {given}", period.unit.name());
            return Err(Response::refused(RejectionKind::Limit, message));
        }
    }
    Ok(())
}
