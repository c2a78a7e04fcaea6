//! Turns to another image where that of a plan is damaged.
//!
//! Window images and the recovery image only shorten a replay, and no second copy has their newest blocks. So nothing counts as lost
//! before the snapshot and the oplog after it have failed too. Likewise, two images that need different damaged packs complete each
//! other. Only one snapshot stands in, since each costs a replay. A restore does not keep it from expiring.

use std::sync::Arc;

use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::blocks::blocks;
use headwater_cluster::retention;
use headwater_daemon_context::context::NodeContext;
use headwater_model::ReplicaSetId;
use headwater_point_in_time::materialize::{PointInTimeData, Rebuilt, StandIn};
use headwater_point_in_time::plan::{Base, Plan, Wanted};
use headwater_point_in_time::source::{Source, SourceError};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::blocks::Blocks;

use crate::inventory::inventory;
use crate::materialize::Replay;

/// Whether a plan begins with an image that only shortens the replay from a snapshot. One that is known to be damaged was chosen
/// because the snapshots are no better.
pub fn is_shortcut(plan: &Plan) -> bool {
    plan.base.snapshot.is_none() && !plan.base.is_damaged()
}

/// Whether the plan's image is a shortcut, or is known to lack documents. A snapshot that a user has named comes as it is.
fn may_need_stand_in(set: &ReplicaSetContext, plan: &Plan) -> bool {
    let state = set.ctx.control.state();
    let is_damaged = !state.damaged_packs(&set.id, plan.base.snapshot.as_ref()).is_empty();
    is_shortcut(plan) || (is_damaged && !plan.verbatim)
}

/// The plan for the same point in time from the snapshot that stands in for the image of `plan`, if there is one.
pub async fn stand_in_plan(set: &ReplicaSetContext, plan: &Plan) -> Result<Option<Plan>, RequestError> {
    if !may_need_stand_in(set, plan) {
        return Ok(None);
    }

    let (mut bases, ranges, _) = inventory(set).await?;
    let state = set.ctx.control.state();
    let damage_of = |base: &Base| state.damaged_packs(&set.id, base.snapshot.as_ref());
    let own_damage = damage_of(&plan.base);
    // The recovery image is replaced too soon for a plan to count on it.
    bases.retain(|base| base.snapshot.is_some() && base.incarnation == plan.incarnation());
    if !own_damage.is_empty() {
        // An image that needs all the same damaged packs usually lacks the same documents.
        bases.retain(|base| !damage_of(base).is_superset(&own_damage));
    }
    Ok(headwater_point_in_time::plan::plan(&bases, &ranges, plan.incarnation(), &Wanted::Position(plan.until)).ok())
}

/// Builds the instant of a plan. Another image stands in if that of the plan fails, now or while its documents are read.
pub async fn build(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    replay: Replay,
) -> Result<PointInTimeData, RequestError> {
    let built = replay.run(set, plan, repository.clone()).await;
    if !may_need_stand_in(set, plan) {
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
            build_stand_in(set, plan, repository, &replay).await?.ok_or(error)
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

/// Builds the point in time of a plan from the image that stands in; `None` if no other one gives it.
pub async fn build_stand_in(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    replay: &Replay,
) -> Result<Option<PointInTimeData>, RequestError> {
    let Some(other) = stand_in_plan(set, plan).boxed().await? else {
        return Ok(None);
    };

    tracing::warn!(set = %set.id, image = plan.base.name, "an image cannot be read whole, so another one stands in");
    match replay.run(set, &other, repository).await {
        Ok(data) => Ok(Some(data)),
        Err(error) if matches!(error.kind, RequestErrorKind::Unavailable | RequestErrorKind::StoreFull) => Err(error),
        Err(error) => {
            tracing::warn!(set = %set.id, "the other image cannot stand in: {}", error.message);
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

        let built = build_stand_in(&set, &self.plan, blocks(&set), &self.replay).await;
        let built = built.map_err(|error| SourceError::Away(error.message))?;
        Ok(built.map(|data| Arc::new(data) as Arc<dyn Source>))
    }
}
