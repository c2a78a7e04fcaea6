//! Schedules begin and are changed.

use headwater_model::{DeploymentName, Feature};

use crate::queries::deployments;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::retention::Retention;
use crate::records::schedules::Schedule;
use crate::records::timetable::{self, ReferenceTime, Timetable, TimetableError};
use crate::state::State;

/// The longest retention of the other tiers than the yearly one: ten years, in days, weeks and months.
const DAYS_MAX: u32 = 3660;
const WEEKS_MAX: u32 = 523;
const MONTHS_MAX: u32 = 120;
/// Some laws demand records for a lifetime.
const YEARS_MAX: u32 = 100;
/// The longest point-in-time window: a year, in hours.
const WINDOW_MAX_H: u32 = 366 * 24;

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

pub(super) fn rejection(fault: TimetableError) -> Response {
    Response::refused(RejectionKind::Limit, fault.to_string())
}

fn check_retention(retention: &Retention) -> Result<(), Response> {
    let tiers = [
        ("base", "days", retention.snapshot_retention_days, DAYS_MAX),
        ("daily", "days", retention.daily_snapshot_retention_days, DAYS_MAX),
        ("weekly", "weeks", retention.weekly_snapshot_retention_weeks, WEEKS_MAX),
        (
            "monthly",
            "months",
            retention.monthly_snapshot_retention_months,
            MONTHS_MAX,
        ),
        ("yearly", "years", retention.yearly_snapshot_retention_years, YEARS_MAX),
        (
            "the point-in-time window",
            "hours",
            retention.point_in_time_window_hours,
            WINDOW_MAX_H,
        ),
    ];
    match tiers.into_iter().find(|(_, _, given, max)| given > max) {
        None => Ok(()),
        Some((tier, unit, given, max)) => {
            let message = format!("{tier} can be at most {max} {unit}, not {given}");
            Err(Response::refused(RejectionKind::Limit, message))
        }
    }
}
