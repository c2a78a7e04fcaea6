//! Finds the followers that a user cannot rely on.

use headwater_model::limits::followers::USUAL_LATENESS_SECONDS;

use super::problem::Problem;
use crate::queries::followers;
use crate::records::alerts::AlertKind;
use crate::records::restores::RestoreState;
use crate::state::State;

pub(super) fn problems(state: &State, threshold_s: u64, now_ms: i64) -> Vec<Problem> {
    let limit_s = threshold_s.max(USUAL_LATENESS_SECONDS);
    let mut found = Vec::new();

    for (id, restore, following) in followers::current(state) {
        let name = restore.replica_set.deployment();
        let running_s = u64::try_from(now_ms.saturating_sub(restore.created_ms) / 1000).unwrap_or(0);
        let is_late = match following.lateness_s(now_ms) {
            Some(late_s) => late_s > limit_s,
            // The first load may take any time, so it counts as late only while it has an error.
            None => restore.error.is_some() && running_s > limit_s,
        };

        // Errors can quote documents, and an alert leaves the cluster.
        let with_advice = |what: &str| format!("{what}: see `headwater restores show {id}`");
        let reason = if restore.state == RestoreState::Failed {
            with_advice("it has stopped, and its target gets no more changes")
        } else if let Some(pause) = following.pause(id, state, name) {
            pause
        } else if is_late {
            with_advice("its target is behind, so a promotion may take long")
        } else {
            continue;
        };

        found.push(Problem {
            key: Some(format!("{name}:{id}")),
            ..Problem::of(
                AlertKind::FollowerBehind,
                name.to_string(),
                &format!("follower {id}: {reason}"),
            )
        });
    }
    found
}
