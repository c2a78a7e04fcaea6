//! Restores: planned from the control state and the stores, described to users, and carried out by `tasks/restore/` or
//! streamed as an archive.
//!
//! - [`mod@inventory`]: the images and oplog that a restore can start from.
//! - [`mod@plan`]: the plan for one replica set; [`mod@whole`]: for a sharded cluster at one cluster time.
//! - [`mod@members`]: the backups of a cluster's members; [`mod@eras`]: which of them it had when.
//! - [`mod@catalog`]: the collections of a cluster at one cluster time; [`mod@history`]: the steps that led there.
//! - [`mod@hidden`]: the instants inside an operation whose begin a backup lacks.
//! - [`mod@request`]: which collections a request selects; [`mod@kept`]: how the control state stores it.
//! - [`mod@materialize`]: rebuilds a replica set at the instant of its plan.
//! - [`mod@open`]: opens a planned restore as a source of documents; [`mod@archive`]: streams it.
//! - [`mod@dbpath`]: the stream from which a command writes data directories.
//! - [`mod@target`]: checks the target server before the restore.
//! - [`mod@outlines`]: names, definitions and counts at an instant, cached for a while.
//! - [`mod@damage`]: rejects a restore that needs lost documents, or leaves them out.
//! - [`mod@refusals`]: explains to users why an instant cannot be restored.
//! - [`mod@past`]: reads an instant or the oplog without a restore.

mod archive;
mod catalog;
mod damage;
mod dbpath;
pub mod eras;
pub mod hidden;
mod history;
mod inventory;
mod kept;
mod materialize;
mod members;
mod open;
mod outlines;
pub mod past;
mod plan;
mod refusals;
mod request;
mod shared;
mod target;
mod whole;

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_cluster::command::PinnedImage;
use headwater_cluster::levels::Level;
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, ControlError, Response, Restore, RestoreState as State, State as ControlState};
use headwater_model::{ReplicaSetId, Ts};
use headwater_protocol::admin::{At, Behind, Destination, RestoreOrder, RestoreRequest, RestoreState, RestoreView};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_restore::plan::Plan;

use crate::base::error::not_found;
use crate::base::submit::submit;
use crate::replica_set::ReplicaSetContext;
use inventory::image_ref;
use plan::oplog_until;

pub use archive::archive;
pub use inventory::{bases, inventory, oplog_range, undamaged};
pub use kept::{StoredRequest, is_to_archive, kept_lists, stored_request};
pub use materialize::materialize;
pub use members::{Members, Names};
pub use open::source_of;
pub use plan::plan;
pub use request::{chosen, load_settings};
pub use target::RestoreTarget;
pub use whole::{open as open_whole, plan as plan_whole};

/// How often a restore is planned again because its image expired before the control state named it.
const PLANS: usize = 5;

/// Tells what an instant may lack of the present, if the request means the present.
type Staleness<'a> = &'a (dyn Fn(Ts) -> Option<Behind> + Sync);

/// Adapts a request while the cluster may have nodes of earlier releases, since any node may take a restore over.
fn for_oldest_node(set: &ReplicaSetContext, request: RestoreRequest) -> Result<RestoreRequest, Refusal> {
    let third = [
        ("--to-dbpath", matches!(request.to, Destination::Dbpath(_))),
        ("--skip-damaged", request.skip_damaged),
        // Earlier nodes restore the settings whenever the patterns match them.
        ("--with-settings", request.with_settings && !request.include.is_empty()),
    ];
    if let Some((option, _)) = third
        .into_iter()
        .find(|(_, is_set)| *is_set && set.ctx.control.state().level < Level::THIRD)
    {
        let message = format!("{option}: {}", ControlError::TooNew(Level::THIRD));
        return Err(Refusal::new(RefusalKind::Conflict, message));
    }
    if set.ctx.control.state().level >= Level::SECOND {
        return Ok(request);
    }
    let newer = [
        ("--no-expiry", request.no_expiry),
        ("--allow-older-target", request.allow_older_target),
    ];
    if let Some((option, _)) = newer.into_iter().find(|(_, is_set)| *is_set) {
        let message = format!("{option} needs every node of the cluster to run 0.2.0: see `headwater cluster status`");
        return Err(Refusal::new(RefusalKind::Conflict, message));
    }
    // Those nodes restore all accounts, whichever databases are included.
    let all_users = request.with_users;
    Ok(RestoreRequest { all_users, ..request })
}

/// Resumes a failed restore where it stopped. Its instant is planned again, because the images that it began with may be gone.
pub async fn resume(set: &Arc<ReplicaSetContext>, id: u64, members: Option<&Members>) -> Result<(), Refusal> {
    let restore = set.ctx.control.state().restores.get(&id).cloned();
    let restore = restore.ok_or_else(|| not_found("restore", id))?;
    let request = stored_request(id, &restore)?.request;
    if request.to.is_streamed() {
        let message = format!("restore {id} writes to files and cannot be resumed: run its command again");
        return Err(Refusal::new(RefusalKind::Conflict, message));
    }
    replan_if_overtaken(async || {
        let uses = match members {
            Some(members) => uses(&whole::plan(members, &request).await?.plans)?,
            None => uses(&[(set.clone(), plan(set, &request).await?.plan)])?,
        };
        submit(&set.ctx.control, Command::ResumeRestore { id, uses })
            .await
            .map(drop)
    })
    .await
}

/// The images that plans use, and up to where each needs the oplog.
fn uses(plans: &[(Arc<ReplicaSetContext>, Plan)]) -> Result<BTreeMap<ReplicaSetId, PinnedImage>, Refusal> {
    let mut uses = BTreeMap::new();
    for (set, plan) in plans {
        let image = image_ref(set, &plan.base)?;
        let until = oplog_until(plan, &image);
        uses.insert(set.id.clone(), PinnedImage { image, until });
    }
    Ok(uses)
}

/// Puts a restore of one replica set into the control state, with its instant fixed. An order that is repeated with the
/// same token returns the same restore.
pub async fn create(
    set: &Arc<ReplicaSetContext>,
    mut order: RestoreOrder,
    behind: Staleness<'_>,
) -> Result<RestoreView, Refusal> {
    order.request = for_oldest_node(set, order.request)?;
    let token = match ordered_before(set, &order)? {
        Ok(view) => return Ok(view),
        Err(token) => token,
    };
    replan_if_overtaken(async || {
        let mut planned = plan(set, &order.request).await?;
        planned.view.behind = behind(planned.view.at.into());
        let uses = uses(&[(set.clone(), planned.plan.clone())])?;
        let mut request = order.request.clone();
        if !matches!(request.at, At::Snapshot(_)) {
            request.at = At::Position(planned.plan.until.into());
        }
        let kept = StoredRequest::new(request, planned.view, false);
        store(set, token, kept, uses).await
    })
    .await
}

/// Like [`create`], for a whole sharded cluster. The restore belongs to the config servers' replica set.
pub async fn create_whole(
    members: &Members,
    mut order: RestoreOrder,
    behind: Staleness<'_>,
) -> Result<RestoreView, Refusal> {
    order.request = for_oldest_node(&members.config, order.request)?;
    let token = match ordered_before(&members.config, &order)? {
        Ok(view) => return Ok(view),
        Err(token) => token,
    };
    replan_if_overtaken(async || {
        let mut planned = whole::plan(members, &order.request).await?;
        planned.view.behind = behind(planned.view.at.into());
        let uses = uses(&planned.plans)?;
        let request = RestoreRequest {
            at: planned.at.clone(),
            ..order.request.clone()
        };
        let kept = StoredRequest {
            merges_by_key: members.config.ctx.control.state().level >= Level::THIRD,
            ..StoredRequest::new(request, planned.view, true)
        };
        store(&members.config, token, kept, uses).await
    })
    .await
}

fn is_overtaken(refusal: &Refusal) -> bool {
    matches!(refusal.kind, RefusalKind::Conflict | RefusalKind::NotFound)
}

/// Plans again if an image expired meanwhile: before the control state named it, or while it was read.
pub async fn replan_if_overtaken<T>(once: impl AsyncFn() -> Result<T, Refusal>) -> Result<T, Refusal> {
    for _ in 1..PLANS {
        match once().await {
            Err(refusal) if is_overtaken(&refusal) => tracing::debug!(%refusal.message, "planned again"),
            ended => return ended,
        }
    }
    once().await
}

/// The restore that was ordered with this token before, or else the token for a new one.
fn ordered_before(set: &ReplicaSetContext, order: &RestoreOrder) -> Result<Result<RestoreView, u64>, Refusal> {
    let Some(token) = order.token else {
        return Ok(Err(set.ctx.host.entropy.number()));
    };
    let state = set.ctx.control.state();
    let is_it = |restore: &Restore| restore.token == token && restore.replica_set.deployment() == set.id.deployment();
    match state.restores.iter().find(|(_, restore)| is_it(restore)) {
        Some((id, restore)) => same(*id, restore, &order.request).map(Ok),
        None => Ok(Err(token)),
    }
}

/// The restore, if the request matches. The instant is not compared, since planning fixed it.
fn same(id: u64, restore: &Restore, wanted: &RestoreRequest) -> Result<RestoreView, Refusal> {
    let there = stored_request(id, restore)?.request;
    let at = wanted.at.clone();
    if (RestoreRequest { at, ..there }) == *wanted {
        return view_of(id, restore);
    }
    let message = "that token belongs to another restore; choose a new one at random";
    Err(Refusal::new(RefusalKind::Conflict, message))
}

async fn store(
    set: &ReplicaSetContext,
    token: u64,
    kept: StoredRequest,
    uses: BTreeMap<ReplicaSetId, PinnedImage>,
) -> Result<RestoreView, Refusal> {
    let request_json = serde_json::to_string(&kept).map_err(Refusal::invalid)?;
    let command = Command::CreateRestore {
        token,
        set: set.id.clone(),
        request_json,
        created_ms: set.ctx.host.clock.now_ms(),
        uses,
    };
    let Response::RestoreCreated { id } = submit(&set.ctx.control, command).await? else {
        return Err(Refusal::internal("the restore was not given a number"));
    };
    let state = set.ctx.control.state();
    let restore = state.restores.get(&id);
    let restore = restore.ok_or_else(|| not_found("restore", id))?;
    same(id, restore, &kept.request)
}

/// The restore that this one waits for. The restores of one replica set run one after the other.
pub fn waits_for(state: &ControlState, id: u64) -> Option<u64> {
    let to_a_server = |id: u64, restore: &Restore| {
        restore.state == State::Running && stored_request(id, restore).is_ok_and(|kept| !kept.request.to.is_streamed())
    };
    let has_begun = |restore: &Restore| !restore.cursor_json.is_empty() || restore.error.is_some();
    let waiting = state
        .restores
        .get(&id)
        .filter(|restore| to_a_server(id, restore) && !has_begun(restore))?;
    let of_the_same = state
        .restores
        .iter()
        .filter(|(_, other)| other.replica_set == waiting.replica_set);
    let mut before = of_the_same.filter(|(other, restore)| **other != id && to_a_server(**other, restore));
    before
        .find(|(other, restore)| **other < id || has_begun(restore))
        .map(|(other, _)| *other)
}

/// Seconds from the request of a restore to its end; 0 if the clock was set back in between.
fn seconds(restore: &Restore) -> Option<u64> {
    let duration_ms = restore.ended_ms? - restore.created_ms;
    Some(u64::try_from(duration_ms).unwrap_or_default() / 1000)
}

/// A restore as users see it.
pub fn view_of(id: u64, restore: &Restore) -> Result<RestoreView, Refusal> {
    let kept = stored_request(id, restore)?;
    let listed: u64 = kept.view.namespaces.iter().map(|n| n.bytes).sum();
    let expected = listed + kept.view.bytes_left_out;
    Ok(RestoreView {
        id,
        plan: kept.view,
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
        ended: restore.ended_ms.map(rfc3339),
        seconds: seconds(restore),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_plan_whose_image_ends_while_it_is_read_is_made_again_and_what_stays_missing_is_said() {
        use RefusalKind::{Conflict, Invalid, NotFound};
        for (overtaken, then, planned) in [
            (vec![NotFound, Conflict], Ok(7), 3),
            (vec![Invalid], Err(Invalid), 1),
            (vec![NotFound; PLANS], Err(NotFound), PLANS),
        ] {
            let times = std::cell::Cell::new(0);
            let outcome = replan_if_overtaken(async || {
                times.set(times.get() + 1);
                match overtaken.get(times.get() - 1) {
                    Some(kind) => Err(Refusal::new(*kind, "overtaken")),
                    None => Ok(7),
                }
            });
            assert_eq!(
                (outcome.await.map_err(|refusal| refusal.kind), times.get()),
                (then, planned)
            );
        }
    }
}
