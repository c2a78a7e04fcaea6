//! Turns a full, unreachable or emptied store into problems that the status of every backup on this node shows.

use std::time::Duration;

use headwater_cluster::Level;
use headwater_cluster::alerts::Problem;
use headwater_model::{BackupState, Feature};
use headwater_store::health::StoreProblem;
use tokio::time::Instant;

use crate::context::NodeContext;

/// Why nothing in an emptied store can be restored, and what to do.
pub const EMPTIED: &str = "the store has lost the objects of this cluster: check that it is mounted, and that no other \
                           program or lifecycle rule deletes objects there";

/// The conditions that the store causes. `emptied`: since when it has neither this cluster's claim nor its catalogs.
pub fn problems(ctx: &NodeContext, emptied: Option<Instant>) -> Vec<Problem> {
    let now_ms = ctx.now_ms();
    let began_at_ms = |span: Duration| Some(now_ms - i64::try_from(span.as_millis()).unwrap_or(0));

    let problem = ctx.store_health.problem().map(|(span, problem)| {
        let (state, reason) = describe(problem, ctx.control.state().level);
        Problem::general(state, began_at_ms(span), reason)
    });
    let emptied =
        emptied.map(|since| Problem::general(BackupState::Damaged, began_at_ms(since.elapsed()), EMPTIED.to_owned()));
    problem.into_iter().chain(emptied).collect()
}

fn describe(problem: StoreProblem, level: Level) -> (BackupState, String) {
    const GOES_ON: &str = "Nothing acknowledged is lost, and the backup continues automatically";
    // A daemon of an earlier release cannot read the newer state in the answer of another one.
    let unreachable = if level.has(Feature::StoreUnreachable) {
        BackupState::StoreUnreachable
    } else {
        BackupState::Behind
    };

    match problem {
        StoreProblem::Full => (
            BackupState::StoreFull,
            format!("the store is full: free or add space, or raise its quota. {GOES_ON}"),
        ),
        StoreProblem::Silent(None) => (
            unreachable,
            format!("the store does not answer: check its service or disk, and the network to it. {GOES_ON}"),
        ),
        StoreProblem::Silent(Some(error)) => (unreachable, format!("requests to the store fail ({error}). {GOES_ON}")),
        StoreProblem::NotDurable(error) => (
            unreachable,
            format!(
                "an fsync of the store failed ({error}): check its disk. This daemon stops acknowledging writes and \
                 exits with code 74"
            ),
        ),
    }
}
