//! Plans and runs the restores that a daemon serves. `headwater_restorable` finds the images and the oplog for a request, and
//! this crate hands them to `headwater_restore`, which knows nothing of the control state. Begin with [`orders::Orders`].
//!
//! - [`mod@orders`]: where a request comes in; [`mod@plan_jobs`] let its plan outlive it.
//! - [`mod@planner`]: the plan for a replica set or a sharded cluster; [`mod@plan_view`]: what users see of it.
//! - [`mod@cluster`]: what only a sharded cluster needs.
//! - [`mod@request`]: which collections a request selects; [`mod@stored`]: how the control state stores it.
//! - [`mod@open`]: opens a planned restore as a source of documents; [`mod@archive`]: streams it.
//! - [`mod@dbpath`]: the stream from which a command writes data directories.
//! - [`mod@rules`]: tries filters and masks for a plan, and keeps long ones in the store.
//! - [`mod@target`]: checks the target server before the restore.
//! - [`mod@losses`]: warns of a point in time after a loss at the source.
//! - [`mod@damage`]: rejects a restore that needs lost documents, or leaves them out.
//! - [`mod@runner`]: carries out restores to servers; [`mod@cursors`] lets them resume.
//! - [`mod@read_back`]: keeps the report of a verified restore.

mod archive;
mod cluster;
mod cursors;
mod damage;
mod dbpath;
mod losses;
mod open;
pub mod orders;
pub mod pipe;
mod plan_jobs;
mod plan_view;
mod planner;
pub mod read_back;
mod request;
mod rules;
pub mod runner;
mod sharding;
mod stored;
mod target;

use headwater_cluster::times::rfc3339;
use headwater_cluster::{Restore, RestoreState as State, State as ControlState};
use headwater_protocol::admin::{RestoreState, RestoreView};
use headwater_protocol::error::RequestError;

pub use archive::archive;
pub use open::{old_cluster, source_of};
pub use planner::point_only::plan_point;
pub use planner::{PlanProgress, plan};
pub use request::{chosen_by, load_settings, selection};
pub use rules::long::whole_request;
pub use rules::validators::report as report_validators;
pub use stored::{StoredRequest, stored_lists, stored_request};

/// The restore that this one waits for. The restores of one replica set run one after the other.
pub fn waits_for(state: &ControlState, id: u64) -> Option<u64> {
    let is_running_load = |id: u64, restore: &Restore| {
        restore.state == State::Running
            && restore.following.is_none()
            && stored_request(id, restore).is_ok_and(|stored| !stored.request.to.is_streamed())
    };
    let has_begun = |restore: &Restore| !restore.cursor_json.is_empty() || restore.error.is_some();

    let waiting = state
        .restores
        .get(&id)
        .filter(|restore| is_running_load(id, restore) && !has_begun(restore))?;

    let of_same_set = state
        .restores
        .iter()
        .filter(|(_, other)| other.replica_set == waiting.replica_set);
    let mut rivals = of_same_set.filter(|(other, restore)| **other != id && is_running_load(**other, restore));
    rivals
        .find(|(other, restore)| **other < id || has_begun(restore))
        .map(|(other, _)| *other)
}

/// Seconds from the request of a restore to its end; 0 if the clock was set back in between.
fn seconds(restore: &Restore) -> Option<u64> {
    let duration_ms = restore.ended_ms? - restore.created_ms;
    Some(u64::try_from(duration_ms).unwrap_or_default() / 1000)
}

/// A restore as users see it.
pub fn view_of(id: u64, restore: &Restore) -> Result<RestoreView, RequestError> {
    let stored = stored_request(id, restore)?;
    let listed: u64 = stored.view.namespaces.iter().map(|namespace| namespace.bytes).sum();
    let expected = listed + stored.view.bytes_left_out;

    Ok(RestoreView {
        id,
        plan: stored.view,
        state: match restore.state {
            State::Running => RestoreState::Running,
            State::Finished => RestoreState::Finished,
            State::Failed => RestoreState::Failed,
            State::Cancelled => RestoreState::Cancelled,
        },
        documents_done: restore.done_documents,
        bytes_done: restore.done_bytes,
        bytes_total: restore.total_bytes.max(expected),
        step: restore.step.clone(),
        error: restore.error.clone(),
        remarks: restore.remarks.clone(),
        left_out: restore.left_out.clone(),
        waits_for: None,
        created: rfc3339(restore.created_ms),
        ordered_by: stored.ordered_by,
        ended: restore.ended_ms.map(rfc3339),
        seconds: seconds(restore),
        verification: read_back::stored_report(restore)?,
        follower: None,
    })
}
