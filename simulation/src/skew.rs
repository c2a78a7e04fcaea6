//! The drill of uneven load. Two documents of a large collection get most updates, and two deployments share a copy that rejects
//! the deletions of the first. Restores must be exact, and the second deployment must get its space back.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_store::backend::memory::{Fault, Method};
use headwater_store::layout;
use headwater_store::objects::StoreError;
use tokio::time::sleep;

use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store::Store;
use crate::store_drill::failed;
use crate::world::World;
use crate::{copy, run, user_actions};

/// It sorts after the first deployment, so the copy turns to it last.
const SECOND: &str = "twin";
/// Enough for a snapshot to reach the copy, and for a groom there.
const SETTLES: Duration = Duration::from_secs(140);

/// One collection of about 6 MB, which is too large to be rewritten after every flush.
pub fn adapt(draw: &mut Draw) {
    copy::adapt(draw);
    draw.safety_s = 300;
    draw.cluster = None;
    // A snapshot that a clock has dated ahead rightly stays in the copy for longer than the drill lasts.
    draw.clock = (0, 0);
    draw.chaos.clock = None;
    draw.chaos.time_server = None;
    draw.mongo.version = "6.0.5";
    draw.memtable_bytes = 400_000;
    draw.recovery_image_seconds = 8;
    draw.snapshot_interval_s = 60;
    draw.workload.collections = 1;
    draw.workload.documents = 4000;
    draw.workload.text = 3000;
    draw.workload.rate = 30;
    draw.workload.ddl = 0;
    draw.workload.transactions = 0;
    draw.workload.busy = 70;
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let copy = world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?;
    let (first, _) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    reject_deletions(copy, &first);

    let name = DeploymentName::new(SECOND).map_err(failed)?;
    let second = ReplicaSetId::new(name.clone(), first.set()).map_err(failed)?;
    let watch_second = async {
        user_actions::add(world, &name).await;
        let mut seen = BTreeSet::new();
        while world.faults.get() && world.parts.oracle.violation().is_none() {
            seen.extend(packs_of(copy, &second));
            sleep(Duration::from_secs(5)).await;
        }
        seen
    };
    let (violation, seen) = futures::future::join(run::through_faults(world), watch_second).await;
    violation.map_or(Ok(()), Err)?;
    if seen.is_empty() {
        // The source stops writing when the faults end, so a later pack never becomes unused.
        return Err(failed(
            "no snapshot of the second deployment reached the copy during the faults, so it has nothing to delete; try another seed",
        ));
    }

    copy.heal();
    release_holds(world, &name).await?;
    sleep(SETTLES).await;
    if seen.is_subset(&packs_of(copy, &second)) {
        return Err(failed(format!("the copy has deleted none of {seen:?}")));
    }

    let (mut shown, objects) = copy::save(world, copy).await;
    shown.retain(|set| set.name == first);
    copy::judge(world, (shown, objects)).await.map(drop)
}

/// A source that loses oplog causes a hold, and a hold keeps its snapshots in the copy until a user releases it.
async fn release_holds(world: &World, name: &DeploymentName) -> Result<(), Violation> {
    let listed = user_actions::holds(world, name).await;
    let listed = listed.ok_or_else(|| failed("the holds were not listed"))?;

    for hold in listed.holds {
        let released = user_actions::release_hold(world, name, hold.number).await;
        released.ok_or_else(|| failed(format!("hold {} was not released", hold.number)))?;
    }
    Ok(())
}

fn reject_deletions(copy: &Store, set: &ReplicaSetId) {
    let prefix = layout::prefix(set);
    copy.bare().set_hook(move |call| match call.method {
        Method::Delete if call.key.starts_with(&prefix) => Fault::Before(StoreError::Immutable {
            key: call.key.to_owned(),
            detail: "it is too young".to_owned(),
        }),
        _ => Fault::Succeed,
    });
}

fn packs_of(copy: &Store, set: &ReplicaSetId) -> BTreeSet<String> {
    let prefix = layout::prefix(set);
    let keys = copy.bare().contents().into_keys();
    keys.filter(|key| key.starts_with(&prefix) && layout::packs::is_pack(key))
        .collect()
}
