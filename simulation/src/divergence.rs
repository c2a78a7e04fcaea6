//! The divergence drill: under the faults of a seed, comparisons find nothing while the source equals its oplog. Then the
//! source changes without an entry that says so, and comparisons must find and repair that.

use std::rc::Rc;
use std::time::Duration;

use bson::doc;
use headwater_model::{ReplicaSetId, Ts};
use headwater_protocol::admin::At;
use headwater_protocol::integrity::{CheckRequest, CheckState, CheckView};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use tokio::time::sleep;

use crate::drill::newest;
use crate::mongo::oplog::{Effect, Meta, id_index};
use crate::mongo::{Mongo, set};
use crate::oracle::{Violation, integrity};
use crate::scenario::Draw;
use crate::user::UserRequest;
use crate::world::World;
use crate::{bit_rot, chaos, run, trace, user_actions};

/// Changes at a time; with five kinds, most seeds have each.
const CHANGES: usize = 12;
/// How long comparisons are tried under faults. In some seeds no daemon lives long enough for one.
const UNDER_FAULTS: Duration = Duration::from_secs(60);

/// Leaves out users, whose restores would show the differences, and what leads to an initial sync, which hides them.
pub fn adapt(draw: &mut Draw) {
    (draw.chaos.user, draw.chaos.resync, draw.chaos.truncate) = (None, None, None);
    draw.short_window = None;
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let failed = |why: &str| Violation::Drill(why.to_owned());
    let protecting = world.clone();
    crate::process::spawn(async move { user_actions::protect(&protecting).await });
    chaos::start_faults(world);
    sleep(Duration::from_secs(30)).await;
    let (id, source) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    if let Some(check) = compare_under_faults(world, &id).await {
        integrity::sound(&check)?;
    }
    let mut rng = world.parts.rng("divergence");
    world.parts.oracle.expect_divergence();
    diverge(&mut set::lock(&source), &mut rng);
    sleep(Duration::from_secs(2)).await;
    compare_under_faults(world, &id).await;

    world.heal();
    converge_unrepaired(world).await?;
    // This one ends after those that the faults have delayed.
    compare(world, &id).await?;
    diverge(&mut set::lock(&source), &mut rng);
    converge_unrepaired(world).await?;
    let check = compare(world, &id).await?;
    if check.state != CheckState::Sound || check.repaired == 0 {
        return Err(failed(&format!("differences were not repaired: {check:?}")));
    }
    // Only an image has the repair, so a daemon that begins with an older one loses it.
    bit_rot::restart(world, &mut rng).await?;
    converge(world).await?;
    integrity::sound(&compare(world, &id).await?)?;
    let end = newest(&source);
    converge(world).await?;
    let timeline = user_actions::timeline(world, 0)
        .await
        .ok_or_else(|| failed("there is no timeline"))?;
    let own = timeline.snapshots.iter().filter(|snapshot| snapshot.replica_set == id);
    let repairs = own.clone().filter(|snapshot| snapshot.reason == "repair");
    let repaired = repairs.filter_map(|snapshot| snapshot.at).max();
    let repaired = repaired.ok_or_else(|| failed("no snapshot has the repair"))?;
    let mut earlier = own.filter(|snapshot| snapshot.at.is_some_and(|at| at < repaired));
    if !earlier.all(|snapshot| snapshot.differed_until == Some(repaired)) {
        return Err(failed("a snapshot before the repair is not marked"));
    }
    for at in [Ts::from(repaired), end] {
        let restored = user_actions::restore(world, 0, &id, At::Position(at.into()), true).await;
        restored.ok_or_else(|| failed(&format!("{at} was not restored")))?;
    }
    bit_rot::check_everything(world).await
}

async fn converge(world: &World) -> Result<(), Violation> {
    run::converge(world).await.map_or(Ok(()), Err)
}

/// Until a comparison has repaired the backup, the status is right to ask for one.
async fn converge_unrepaired(world: &World) -> Result<(), Violation> {
    run::converge_despite(world, Some("changes matched no document"))
        .await
        .map_or(Ok(()), Err)
}

async fn compare(world: &World, id: &ReplicaSetId) -> Result<CheckView, Violation> {
    let request = CheckRequest {
        source: true,
        data: true,
        replica_set: world.parts.named(id),
        ..CheckRequest::default()
    };
    let request = UserRequest::Check(id.deployment().clone(), request);
    let check = bit_rot::ended(world, request, world.parts.named(id)).await?;
    trace::line(&format!("the comparison ended: {check:?}"));
    Ok(check)
}

async fn compare_under_faults(world: &World, id: &ReplicaSetId) -> Option<CheckView> {
    let tries = async {
        loop {
            match compare(world, id).await.ok()? {
                check if check.state == CheckState::Failed => sleep(Duration::from_secs(5)).await,
                check => return Some(check),
            }
        }
    };
    tokio::time::timeout(UNDER_FAULTS, tries).await.ok()?
}

/// Changes documents and definitions under no-op entries. The first change is a new collection.
fn diverge(source: &mut Mongo, rng: &mut SmallRng) {
    for change in 0..CHANGES {
        let (now, name) = (source.oplog.count(), format!("unlogged{}", rng.random::<u32>()));
        let (locked, _) = source.oplog.held(now);
        let all = source.oplog.collections(now);
        let free = all.filter(|(uuid, meta)| !locked.contains(uuid) && !["bank", "config"].contains(&meta.db.as_str()));
        let chosen = free.choose(rng).map(|(uuid, meta)| (uuid, meta.clone()));
        let effect = match chosen.filter(|_| change > 0) {
            None => {
                let meta = Meta {
                    db: "unlogged".to_owned(),
                    name,
                    options: doc! {},
                    indexes: vec![id_index()],
                };
                Effect::Meta(source.new_uuid(), Some(meta))
            }
            Some((uuid, mut meta)) => {
                let document = source.oplog.documents(uuid, now, 0).choose(rng);
                match (
                    rng.random_range(0..4),
                    document.map(|(record, document)| (record, document.clone())),
                ) {
                    (0, Some((record, _))) => Effect::Remove(uuid, record),
                    (1, Some((record, mut document))) => {
                        document.insert(name, true);
                        Effect::Put(uuid, record, document)
                    }
                    (2, _) => {
                        meta.indexes.push(doc! { "v": 2, "key": { &name: 1 }, "name": &name });
                        Effect::Meta(uuid, Some(meta))
                    }
                    _ => Effect::Put(uuid, source.oplog.new_record(uuid), doc! { "_id": name }),
                }
            }
        };
        trace::line(&format!("source: without an entry: {effect:?}"));
        source.write(
            doc! { "op": "n", "ns": "", "o": { "msg": "periodic noop" } },
            vec![effect],
        );
    }
}
