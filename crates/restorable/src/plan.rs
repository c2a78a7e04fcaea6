//! The image and the oplog from which one replica set is restored.

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{ImageRef, Restore};
use headwater_model::{Optime, Ts};
use headwater_point_in_time::plan::{Plan, Wanted};
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;

use super::inventory::{base_of_restore, inventory, shortened};
use crate::not_restorable::{mention_damage, not_restorable, refuse_damaged};
use crate::time::plan_at_time;

/// Chooses the image and the oplog for an instant.
pub async fn plan_at(set: &ReplicaSetContext, at: &At) -> Result<Plan, RequestError> {
    let wanted = match at {
        At::Latest => Wanted::Latest,
        At::Snapshot(id) => Wanted::Snapshot(id.clone()),
        At::Position(position) => Wanted::Position(Ts::from(*position)),
        At::WallClock(ms) => return Box::pin(plan_at_time(set, *ms)).await.map(|(plan, _)| plan),
    };

    let (bases, ranges, current) = inventory(set).await?;
    refuse_damaged(set, at, &bases, &ranges, current)?;

    let plan = headwater_point_in_time::plan::plan(&bases, &ranges, current, &wanted);
    let plan = plan.map_err(|error| mention_damage(set, not_restorable(error)))?;
    Ok(shortened(&set.ctx.control.state(), &set.id, plan))
}

/// The plan of a restore in the control state: it begins with the image that is kept for that restore.
pub async fn plan_of_restore(
    set: &ReplicaSetContext,
    at: &At,
    restore: Option<&Restore>,
) -> Result<Plan, RequestError> {
    let Some(image) = restore.and_then(|restore| restore.uses.get(&set.id)) else {
        return plan_at(set, at).await;
    };

    let base = base_of_restore(set, image)?;
    let (until, verbatim) = match at {
        At::Position(position) => (Ts::from(*position), false),
        At::Snapshot(_) => (base.at.ts, true),
        _ => return plan_at(set, at).await,
    };
    Ok(Plan { base, until, verbatim })
}

/// Up to where the oplog must be kept for a plan. One that replays nothing ends at its image's last entry, even if `plan.until`
/// is the later time of a cluster's checkpoint.
pub fn oplog_until(plan: &Plan, image: &ImageRef) -> Ts {
    if plan.needs_no_oplog() { image.at.ts } else { plan.until }
}

/// The number of oplog slices that a plan applies, and their bytes.
pub async fn oplog_of(set: &ReplicaSetContext, plan: &Plan) -> Result<(u64, u64), RequestError> {
    if plan.needs_no_oplog() {
        return Ok((0, 0));
    }
    let oplog = set.oplog_to_read(plan.incarnation()).await?;
    let until = Optime::new(plan.until, i64::MAX);
    Ok(oplog.slices_between(plan.base.at, until))
}

/// The warning for an instant that is older than a repair.
pub fn differed(set: &ReplicaSetContext, plan: &Plan) -> Option<String> {
    let state = set.ctx.control.state();
    let repair = state.repair_after(&set.id, plan.incarnation(), plan.until)?;
    Some(format!(
        "the backup of {} differed from the source until {}, possibly at this point in time too ({})",
        set.id, repair.at.ts, repair.example
    ))
}

#[cfg(test)]
mod tests {
    use headwater_model::Incarnation;
    use headwater_point_in_time::plan::Base;

    use super::*;

    #[test]
    fn the_image_of_a_checkpoint_needs_no_oplog_up_to_its_time() {
        let at = |n: u64| Optime::new(Ts(n), 1);
        let image = ImageRef {
            name: "image".to_owned(),
            incarnation: Incarnation(1),
            at: at(90),
            replay_from: at(90),
            documents: 0,
            collections: 0,
            logical_bytes: 0,
            coverage: Default::default(),
        };
        let plan = |until| Plan {
            base: Base {
                name: image.name.clone(),
                snapshot: None,
                incarnation: Incarnation(1),
                // The checkpoint time.
                at: at(100),
                documents: 0,
                bytes: 0,
                damaged_objects: 0,
            },
            until: Ts(until),
            verbatim: false,
        };
        assert_eq!(oplog_until(&plan(100), &image), Ts(90));
        assert_eq!(oplog_until(&plan(120), &image), Ts(120));
    }
}
