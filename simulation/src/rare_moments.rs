//! The drill of rare moments: faults strike where random ones seldom do. The usual checks of an idle world follow.

use std::rc::Rc;
use std::time::Duration;

use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};

use crate::mongo::{set, workload};
use crate::oracle::{Violation, raft};
use crate::scenario::Draw;
use crate::store_drill::{self, failed};
use crate::world::World;
use crate::{members, run, user_actions};

/// Within this time a daemon notices that it is alone, and a new leader finishes an open change of the members.
const SETTLES_WITHIN: Duration = Duration::from_secs(40);
/// A stall that causes more lag than the oracle of the status tolerates.
const STALL: Duration = Duration::from_secs(28);
/// An agent reports several times within this time.
const REPORTS_WITHIN: Duration = Duration::from_secs(2);
/// Less than a message takes.
const MOMENT: Duration = Duration::from_millis(1);

/// Sets up three daemons, and a source with transactions that can be rolled back.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    (draw.daemons, draw.mongo.members, draw.workload.transactions) = (3, 3, 20);
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let mut rng = world.parts.rng("rare moments");
    world.heal();
    world.faults.set(true);
    crash_the_founder_while_it_adds_a_voter(world, &mut rng).await?;
    for daemon in &world.daemons {
        if let Some(process) = &daemon.borrow().process {
            process.actor_faults.lock().panics = Some(("sync", 2, 1));
        }
    }
    store_drill::protect(world).await?;
    elect_within_a_transaction(world, &mut rng);
    delay_the_last_report(world).await;
    world.heal();
    run::converge(world).await.map_or(Ok(()), Err)?;
    cut_power_while_members_change(world, &mut rng).await?;
    run::converge(world).await.map_or(Ok(()), Err)?;
    restore_without_a_majority(world, &mut rng).await?;
    run::converge(world).await.map_or(Ok(()), Err)?;
    run::rest(world).await
}

async fn crash_the_founder_while_it_adds_a_voter(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    until_half_changed(world, 1).await?;
    let mut founder = world.daemons[0].borrow_mut();
    founder.kill(rng.next_u64());
    founder.boot(&world.parts);
    Ok(())
}

/// Waits until the first of the two entries of a change of the members is durable on so many daemons.
async fn until_half_changed(world: &World, daemons: usize) -> Result<(), Violation> {
    let changing = || {
        let all = world.daemons.iter();
        all.filter(|one| raft::ends_in_joint_consensus(&one.borrow().disk))
            .count()
    };
    let half_changed = async {
        while changing() < daemons {
            sleep(MOMENT).await;
        }
    };
    timeout(SETTLES_WITHIN, half_changed)
        .await
        .map_err(|_| failed("the members did not change"))
}

/// The agents' daemon stands still with a report, and they send no newer one before it wakes. The first time it owns the replica
/// set, and the second time it has to forward the report.
async fn delay_the_last_report(world: &World) {
    for daemon in [&world.daemons[0]; 2] {
        daemon.borrow().process.iter().for_each(|process| process.pause(STALL));
        sleep(REPORTS_WITHIN).await;
        for agent in &world.agents {
            agent.borrow().process.iter().for_each(|process| process.pause(STALL));
        }
        sleep(SETTLES_WITHIN).await;
    }
}

/// The new primary has the first entry of a transaction, but not its last.
fn elect_within_a_transaction(world: &World, rng: &mut SmallRng) {
    let mut source = set::lock(&world.parts.oracle.sets()[0]);
    let known = source.oplog.transactions.len();
    let first = loop {
        workload::step(&mut source, rng, &world.parts.draw.workload);
        if let Some(transaction) = source.oplog.transactions[known..].iter().find(|one| !one.prepared) {
            break transaction.first.0;
        }
    };
    source.members.iter_mut().for_each(|member| member.applied = first);
    source.elect();
}

/// Removes a node, and kills all daemons once the first of the two entries of that change is durable on a majority.
async fn cut_power_while_members_change(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    let chosen = members::one_of_a_whole_cluster(world, rng).await;
    let (at, node) = chosen.ok_or_else(|| failed("the cluster is not whole"))?;
    tokio::select! {
        biased;
        ended = until_half_changed(world, 2) => ended?,
        () = members::take_out(world, 0, node) => return Err(failed("the members changed unseen")),
    }
    for daemon in &world.daemons {
        daemon.borrow_mut().kill(rng.next_u64());
        daemon.borrow_mut().boot(&world.parts);
    }
    sleep(SETTLES_WITHIN).await;
    let joining = members::join_anew(world, (at, node), rng.next_u64(), members::PAUSE);
    let joined = timeout(run::LIVENESS, joining).await;
    joined.map_err(|_| failed("the node was not replaced"))
}

async fn restore_without_a_majority(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    let timeline = user_actions::timeline(world, 0).await;
    let chosen = timeline.and_then(|timeline| user_actions::choose(world, &timeline, rng));
    let (set, wanted) = chosen.ok_or_else(|| failed("nothing is offered"))?;
    for daemon in &world.daemons[1..] {
        daemon.borrow_mut().kill(rng.next_u64());
    }
    sleep(SETTLES_WITHIN).await;
    let restored = user_actions::restore(world, 0, &set, wanted, true).await;
    world.heal();
    restored
        .map(drop)
        .ok_or_else(|| failed("the last daemon did not restore"))
}
