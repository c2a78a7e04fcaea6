//! Tests verifications: those of an undamaged store find nothing. Then bits flip in stored objects, and a restore must never
//! return damaged data as if they were correct. After a check, everything that is still offered can be restored.

use std::time::Duration;

use headwater_model::DeploymentName;
use headwater_protocol::admin::At;
use headwater_protocol::integrity::{CheckRequest, CheckState, CheckView, VerificationRequest};
use headwater_store::objects::Objects;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};
use tokio::time::Instant;

use crate::cluster_restores;
use crate::names::deployment;
use crate::oracle::{Violation, integrity};
use crate::trace;
use crate::user::UserRequest;
use crate::user_actions::{self, ask_for};
use crate::world::World;

/// How long a check may take, or a daemon that was just started.
const PATIENCE: Duration = Duration::from_secs(300);
/// Number of instants that are restored before the check, and again after it.
const SAMPLES: u32 = 4;

pub(crate) fn every_byte(name: DeploymentName, set: Option<String>) -> UserRequest {
    let data = CheckRequest {
        source: false,
        data: true,
        replica_set: set,
        ..CheckRequest::default()
    };
    UserRequest::Check(name, data)
}

fn verification(name: DeploymentName, set: Option<String>) -> UserRequest {
    let verification = VerificationRequest {
        replica_set: set,
        ..VerificationRequest::default()
    };
    UserRequest::RestoreVerification(name, verification)
}

/// Checks every byte and runs a replay check. Both must find nothing.
pub async fn check_everything(world: &World) -> Result<(), Violation> {
    let Some(name) = deployment() else { return Ok(()) };
    for (id, _) in world.parts.sets() {
        let set = world.parts.named(&id);
        for request in [
            every_byte(name.clone(), set.clone()),
            verification(name.clone(), set.clone()),
        ] {
            integrity::sound(&ended(world, request, set.clone()).await?)?;
        }
    }
    trace::mark("integrity: everything is sound");
    Ok(())
}

/// Flips bits in some objects, restores, runs a check of everything, and restores again.
pub async fn rot(world: &World) -> Result<(), Violation> {
    let objects = world.parts.draw.rot;
    let Some(name) = deployment().filter(|_| objects > 0) else {
        return Ok(());
    };
    let mut rng = world.parts.rng("rot");
    world.rotten.set(true);
    for _ in 0..objects {
        flip(world, &mut rng).await;
    }
    if rng.random_bool(0.5) {
        restart(world, &mut rng).await?;
    }
    // Before the check, a restore may be refused, but it must not be wrong.
    restores(world, &mut rng, false).await;
    for (id, _) in world.parts.sets() {
        let set = world.parts.named(&id);
        let check = ended(world, every_byte(name.clone(), set.clone()), set).await?;
        if check.repaired > 0 {
            trace::mark("integrity: damage was mended");
        }
        trace::mark(match check.state {
            CheckState::Damaged => "integrity: damage stays",
            _ => "integrity: no damage that matters",
        });
        trace::line(&format!("the check ended: {check:?}"));
    }
    restores(world, &mut rng, true).await;
    Ok(())
}

/// Flips a bit in an object of the replica set. Fences and the name of the cluster are spared, since daemons read them before
/// they offer anything.
async fn flip(world: &World, rng: &mut SmallRng) {
    let bare = world.parts.oracle.store().bare();
    let contents = bare.contents();
    let all: Vec<_> = contents
        .iter()
        .filter(|(key, bytes)| key.starts_with("rs/") && !key.contains("/fence/") && !bytes.is_empty())
        .collect();
    if all.is_empty() {
        return;
    }
    let (key, bytes) = all[rng.random_range(0..all.len())];
    world.parts.oracle.store().record_rotten(bytes.clone());
    let (mut rotten, bit) = (bytes.to_vec(), rng.random_range(0..bytes.len() * 8));
    rotten[bit / 8] ^= 1 << (bit % 8);
    trace::mark("store: a bit flipped");
    trace::line(&format!("bit {bit} of {key} flips"));
    // The memory behind the store never fails by itself.
    if bare.put(key, rotten.into()).await.is_err() {
        trace::line("it could not be written");
    }
}

/// Restarts all daemons, so that they have no data in memory.
pub(crate) async fn restart(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    for daemon in &world.daemons {
        daemon.borrow_mut().kill(rng.next_u64());
        daemon.borrow_mut().boot(&world.parts);
    }
    let began = Instant::now();
    while user_actions::timeline(world, 0).await.is_none() {
        if began.elapsed() > PATIENCE {
            let what = "no daemon tells what can be restored after bits rotted".to_owned();
            return Err(Violation::Stuck(PATIENCE.as_secs(), what));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// Restores some of the offered instants, and every snapshot. With `must`, no restore may be refused.
async fn restores(world: &World, rng: &mut SmallRng, must: bool) {
    let Some(timeline) = user_actions::timeline(world, 0).await else {
        return;
    };
    for _ in 0..SAMPLES {
        if let Some((set, wanted @ At::Position(_))) = user_actions::choose(world, &timeline, rng) {
            user_actions::restore(world, 0, &set, wanted, must).await;
        }
    }
    for snapshot in timeline.snapshots {
        let wanted = At::Snapshot(snapshot.id);
        match snapshot.complete && snapshot.damaged.is_none() {
            true if snapshot.members.is_empty() => {
                user_actions::restore(world, 0, &snapshot.replica_set, wanted, must).await;
            }
            true => cluster_restores::whole(world, 0, wanted, must).await,
            false => {}
        }
    }
}

/// Requests a check or a replay check, and waits for its end.
pub(crate) async fn ended(world: &World, request: UserRequest, set: Option<String>) -> Result<CheckView, Violation> {
    let began = Instant::now();
    let stuck = |what: &str| Violation::Stuck(PATIENCE.as_secs(), what.to_owned());
    let Some(name) = deployment() else {
        return Err(stuck("there is no deployment"));
    };
    let mut asked: Option<CheckView> = None;
    while began.elapsed() < PATIENCE {
        match &asked {
            None => asked = ask_for(world, 0, request.clone()).await,
            Some(check) if check.state != CheckState::Running => return Ok(check.clone()),
            Some(check) => {
                if let Some(now) =
                    ask_for(world, 0, UserRequest::CheckAt(name.clone(), set.clone(), check.number)).await
                {
                    asked = Some(now);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    Err(stuck(&format!("a check does not end: {asked:?}")))
}
