//! The time by which backups expire, in the first store and in every copy.
//!
//! Daemons and sources often share a host or a time server, so no clock can vouch for another. The expiry time therefore follows
//! the leader's clock only at a bounded speed. It waits for a clock that is behind it: following one to 1970 would stop all
//! expiry for decades.

use std::time::Duration;

use headwater_model::Feature;
use headwater_model::limits::{EXPIRY_TIME_DOUBT_MS, EXPIRY_TIME_SPEED_MAX, EXPIRY_TIME_STEP_MS};

use crate::command::Command;
use crate::state::State;

/// The time by which a node with this clock may delete.
pub fn now_ms(state: &State, clock_ms: i64) -> i64 {
    // Nothing expires before the first step of the leader.
    if state.has(Feature::ExpiryTime) && state.expiry_time_ms.is_none() {
        return 0;
    }
    bounded_ms(state, clock_ms)
}

/// The time by which a command is decided. Without an expiry time it is that of the command, as on older daemons.
pub(crate) fn bounded_ms(state: &State, clock_ms: i64) -> i64 {
    state.expiry_time_ms.map_or(clock_ms, |time_ms| time_ms.min(clock_ms))
}

/// The date from which something is kept for a period. By a clock that is far behind, the period would be over as soon as the
/// clock is corrected.
pub fn start_of_period_ms(state: &State, clock_ms: i64) -> i64 {
    match state.expiry_time_ms {
        Some(time_ms) if time_ms.saturating_sub(clock_ms) > EXPIRY_TIME_DOUBT_MS => time_ms,
        _ => clock_ms,
    }
}

/// The leader's next command, after it has run for `elapsed` with the present expiry time.
pub fn plan(state: &State, elapsed: Duration, clock_ms: i64) -> Option<Command> {
    if !state.has(Feature::ExpiryTime) || state.recovering {
        return None;
    }

    let elapsed_ms = i64::try_from(elapsed.as_millis()).ok()?;
    let from_ms = state.expiry_time_ms;
    let limit_ms = match from_ms {
        // The expiry time begins at the newest backup: after a recovery on a new machine, nothing else can expose a wrong clock.
        None => newest_backup_ms(state).unwrap_or(clock_ms),
        Some(_) if elapsed_ms < EXPIRY_TIME_STEP_MS => return None,
        Some(time_ms) => time_ms.saturating_add(elapsed_ms.saturating_mul(EXPIRY_TIME_SPEED_MAX)),
    };

    let to_ms = limit_ms.min(clock_ms);
    let moves_forward = from_ms.is_none_or(|from_ms| to_ms > from_ms);
    moves_forward.then_some(Command::SetExpiryTime { from_ms, to_ms })
}

fn newest_backup_ms(state: &State) -> Option<i64> {
    let heads = state
        .replica_sets
        .values()
        .filter_map(|set| set.recovery_image.as_ref());
    let snapshots = state.snapshots.values().filter_map(|snapshot| snapshot.image.as_ref());
    heads
        .chain(snapshots)
        .map(|image| i64::from(image.at.ts.seconds()) * 1000)
        .max()
}
