//! The trash. Every world ends by taking back what is in it, so the final restores show whether a groom took something that
//! the trash needed. A drill does the same with a whole deployment.

use std::rc::Rc;
use std::time::Duration;

use headwater_protocol::admin::At;
use headwater_protocol::retention::GroomRequest;
use headwater_protocol::trash::TrashView;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store_drill::{self, failed};
use crate::user::UserRequest;
use crate::user_actions::{self, ask, ask_for};
use crate::world::World;
use crate::{chaos, names, run, time, trace};

/// The delay in the drill.
const DELAY: Duration = Duration::from_secs(200);
/// Enough for a round of retention and a groom.
const SETTLES: Duration = Duration::from_secs(40);

/// Takes back every deletion, the newest first. One may become final meanwhile.
pub async fn take_all_back(world: &World) {
    let trash: TrashView = ask_for(world, 0, UserRequest::Trash).await.unwrap_or_default();
    for entry in trash.entries.iter().rev() {
        let answer = ask(world, 0, UserRequest::TakeBack(entry.id)).await;
        if matches!(answer, Some((200, _))) && entry.kind == "snapshot" {
            trace::mark("trash: a deleted snapshot was taken back");
        }
    }
}

/// Stops and removes the deployment, takes it back, and starts it again. The backup would never catch up otherwise, so the user
/// insists on the last two steps.
pub async fn remove_for_a_while(world: &World, rng: &mut SmallRng) {
    let Some(name) = names::deployment().filter(|_| world.is_protected.get()) else {
        return;
    };
    let at = rng.random_range(0..world.daemons.len());
    // A deployment without a backup is deleted at once.
    let snapshots = user_actions::timeline(world, at).await.map(|offered| offered.snapshots);
    if !snapshots.iter().flatten().any(|snapshot| snapshot.complete) {
        return;
    }

    world.was_stopped.set(true);
    ask(world, at, UserRequest::Active(name.clone(), false)).await;
    sleep(chaos::span(rng, 5_000)).await;
    if let Some((200, _)) = ask(world, at, UserRequest::RemoveDeployment(name.clone())).await {
        trace::mark("trash: the deployment was removed");
    }

    sleep(chaos::span(rng, 60_000)).await;
    while !user_actions::start_again(world).await {
        sleep(Duration::from_millis(700)).await;
    }
}

/// Takes the deployment back, if it is in the trash.
pub async fn take_deployment_back(world: &World) {
    let trash: TrashView = ask_for(world, 0, UserRequest::Trash).await.unwrap_or_default();
    for entry in trash.entries.iter().filter(|entry| entry.kind == "deployment") {
        ask(world, 0, UserRequest::TakeBack(entry.id)).await;
    }
}

/// Sets up one replica set whose users cause no hold, and a delay that ends within the drill.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    (draw.deletion_delay_s, draw.workload.ddl, draw.rot) = (Some(DELAY.as_secs()), 0, 0);
}

async fn granted(world: &World, request: UserRequest) -> Result<(), Violation> {
    match ask(world, 0, request.clone()).await {
        Some((200, _)) => Ok(()),
        answer => Err(failed(format!("{request:?} was answered with {answer:?}"))),
    }
}

/// A user deletes the first snapshot, the window and the deployment. All return although the clocks jump by a month. Removed
/// again, the deployment leaves the store after the delay, although every daemon is killed meanwhile.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    store_drill::protect(world).await?;
    let (id, _) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    let name = || id.deployment().clone();
    let timeline = async || {
        user_actions::timeline(world, 0)
            .await
            .ok_or_else(|| failed("there is no timeline"))
    };
    let remove = async || {
        granted(world, UserRequest::Active(name(), false)).await?;
        sleep(Duration::from_secs(5)).await;
        for snapshot in timeline().await?.snapshots {
            world.parts.oracle.may_vanish(&snapshot.id);
        }
        granted(world, UserRequest::RemoveDeployment(name())).await
    };
    sleep(SETTLES).await;
    let early = timeline().await?;
    let (first, range) = early
        .snapshots
        .first()
        .zip(early.ranges.first())
        .ok_or_else(|| failed("nothing is offered"))?;
    sleep(Duration::from_secs(5)).await;
    world.heal();
    granted(world, UserRequest::Snapshot(name())).await?;
    sleep(SETTLES).await;

    world.parts.oracle.may_vanish(&first.id);
    granted(world, UserRequest::DeleteSnapshot(name(), first.id.clone())).await?;
    user_actions::schedule(world, 30, 0).await;
    granted(world, UserRequest::Groom(name(), GroomRequest { dry_run: false })).await?;
    sleep(SETTLES).await;
    remove().await?;
    time::jump_all(30 * 86_400_000);
    sleep(SETTLES).await;
    take_all_back(world).await;
    for at in [At::Snapshot(first.id.clone()), At::Position(range.range.to)] {
        let restored = user_actions::restore(world, 0, &id, at.clone(), true).await;
        restored.ok_or_else(|| failed(format!("{at:?} did not return from the trash")))?;
    }
    granted(world, UserRequest::Active(name(), true)).await?;
    if let Some(stuck) = run::converge(world).await {
        return Err(stuck);
    }
    sleep(SETTLES * 2).await;
    run::rest(world).await?;

    remove().await?;
    let stored = || {
        world
            .parts
            .oracle
            .store()
            .bare()
            .contents()
            .keys()
            .filter(|key| key.starts_with("rs/"))
            .count()
    };
    sleep(SETTLES).await;
    let (before, mut waited) = (stored(), SETTLES);
    while stored() == before && waited < DELAY * 2 {
        sleep(Duration::from_millis(20)).await;
        waited += Duration::from_millis(20);
    }
    let mut rng = world.parts.rng("trash");
    for daemon in &world.daemons {
        daemon.borrow_mut().kill(rng.random());
        daemon.borrow_mut().boot(&world.parts);
    }
    sleep(SETTLES).await;
    match stored() {
        0 if before > 0 && waited + Duration::from_secs(1) >= DELAY => Ok(()),
        left => Err(failed(format!(
            "the purge began after {waited:?}, and left {left} of {before} objects"
        ))),
    }
}
