//! Returns to a snapshot where a window image or the recovery image is damaged.
//!
//! These images only shorten a replay, and no second copy has their newest blocks. So nothing counts as lost before the snapshot
//! and the oplog after it have failed too.

use std::sync::Arc;

use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::blocks::blocks;
use headwater_cluster::retention;
use headwater_daemon_context::context::NodeContext;
use headwater_model::ReplicaSetId;
use headwater_point_in_time::materialize::{PointInTimeData, Rebuilt, StandIn};
use headwater_point_in_time::plan::{Plan, Wanted};
use headwater_point_in_time::source::{Source, SourceError};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::blocks::Blocks;

use crate::inventory::inventory;
use crate::materialize::Replay;

/// Whether a plan begins with an image for which a snapshot can stand in. One that is known to be damaged was chosen because the
/// snapshots are no better, and the plan lists what it lacks.
pub fn is_shortcut(plan: &Plan) -> bool {
    plan.base.snapshot.is_none() && !plan.base.is_damaged()
}

/// The plan for the same instant from a snapshot, if one leads there.
pub async fn from_snapshot(set: &ReplicaSetContext, plan: &Plan) -> Result<Option<Plan>, RequestError> {
    let (mut bases, ranges, _) = inventory(set).await?;
    bases.retain(|base| base.snapshot.is_some() && base.incarnation == plan.incarnation());

    // A snapshot that is known to be as damaged as the head usually lacks the same documents, and may lack more.
    let damage_of_head = set.ctx.control.state().damaged_packs(&set.id, None);
    if damage_of_head > 0 {
        bases.retain(|base| base.damaged_objects < damage_of_head);
    }
    Ok(headwater_point_in_time::plan::plan(&bases, &ranges, plan.incarnation(), &Wanted::Position(plan.until)).ok())
}

/// Builds the instant of a plan. A snapshot takes over if the image fails, now or while its documents are read.
pub async fn build(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    replay: Replay,
) -> Result<PointInTimeData, RequestError> {
    let built = replay.run(set, plan, repository.clone()).await;
    if !is_shortcut(plan) {
        return built;
    }

    match built {
        Ok(data) => {
            let rebuild = Rebuild {
                ctx: set.ctx.clone(),
                set: set.id.clone(),
                plan: plan.clone(),
                replay,
            };
            Ok(data.with_stand_in(StandIn::new(move || rebuild.clone().run().boxed())))
        }
        Err(error) if may_be_damage(set, plan, &error) => {
            build_from_snapshot(set, plan, repository, &replay).await?.ok_or(error)
        }
        Err(error) => Err(error),
    }
}

/// Whether an error suggests that the image is damaged. If it has merely expired, a new plan is cheaper than a long replay.
fn may_be_damage(set: &ReplicaSetContext, plan: &Plan, error: &RequestError) -> bool {
    match error.kind {
        RequestErrorKind::Internal => true,
        RequestErrorKind::NotFound => {
            retention::has_image(&set.ctx.control.state(), &set.id, plan.incarnation(), &plan.base.name)
        }
        _ => false,
    }
}

/// `None` if no snapshot gives the instant either.
async fn build_from_snapshot(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    replay: &Replay,
) -> Result<Option<PointInTimeData>, RequestError> {
    let Some(longer) = from_snapshot(set, plan).boxed().await? else {
        return Ok(None);
    };

    tracing::warn!(set = %set.id, image = plan.base.name, "a read from an image has failed, and begins again at the snapshot before it");
    match replay.run(set, &longer, repository).await {
        Ok(data) => Ok(Some(data)),
        Err(error) if matches!(error.kind, RequestErrorKind::Unavailable | RequestErrorKind::StoreFull) => Err(error),
        Err(error) => {
            tracing::warn!(set = %set.id, "the snapshot cannot stand in: {}", error.message);
            Ok(None)
        }
    }
}

/// What it takes to build an instant again, long after it was opened.
#[derive(Clone)]
struct Rebuild {
    ctx: NodeContext,
    set: ReplicaSetId,
    plan: Plan,
    replay: Replay,
}

impl Rebuild {
    async fn run(self) -> Rebuilt {
        let opened = ReplicaSetContext::open_to_read(self.ctx, self.set).await;
        let set = opened.map_err(|error| SourceError::Away(error.to_string()))?;

        let built = build_from_snapshot(&set, &self.plan, blocks(&set), &self.replay).await;
        let built = built.map_err(|error| SourceError::Away(error.message))?;
        Ok(built.map(|data| Arc::new(data) as Arc<dyn Source>))
    }
}
