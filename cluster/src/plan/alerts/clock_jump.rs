//! Finds a clock that is far from the expiry time. Nothing else shows that all clocks are wrong together.

use headwater_model::limits::EXPIRY_TIME_DOUBT_MS;

use super::problem::Problem;
use crate::records::alerts::AlertKind;
use crate::state::State;

pub(super) fn problem(state: &State, leader_ms: i64) -> Option<Problem> {
    let ahead_ms = leader_ms.saturating_sub(state.expiry_time_ms?);
    if ahead_ms.saturating_abs() <= EXPIRY_TIME_DOUBT_MS {
        return None;
    }

    let cause = if ahead_ms > 0 {
        "it has jumped forward, or no daemon has run"
    } else {
        "it was set back"
    };
    let reason = format!(
        "it differs by {} h from the time by which backups expire, since {cause}. Backups stay longer meanwhile. Correct the \
         clock, or run `headwater cluster accept-clock` if it is right",
        ahead_ms.unsigned_abs() / 3_600_000
    );
    Some(Problem {
        key: Some(String::new()),
        ..Problem::of(AlertKind::ClockJumped, "the leader's clock".to_owned(), &reason)
    })
}
