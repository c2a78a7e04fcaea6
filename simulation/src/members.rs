//! Nodes that join and leave: a disk is lost, or an administrator drains or removes a node.
//!
//! A cluster of three survives the loss of one disk. So no second disk is lost until a leader confirms that the node that
//! replaces the first one can vote. A flag of the world keeps other tasks from replacing a node meanwhile.

use std::time::Duration;

use headwater_protocol::admin::{ClusterView, NodeView};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

use crate::chaos::span;
use crate::names::DAEMONS;
use crate::trace;
use crate::user::UserRequest;
use crate::user_actions;
use crate::world::World;

pub(crate) const PAUSE: Duration = Duration::from_millis(700);

/// The nodes as the leader sees them; `None` if no node says that it leads.
pub async fn view(world: &World) -> Option<ClusterView> {
    for at in 0..world.daemons.len() {
        let view: Option<ClusterView> = user_actions::ask_for(world, at, UserRequest::Cluster).await;
        if let Some(view) = view.filter(|view| view.leader == Some(view.node)) {
            return Some(view);
        }
    }
    None
}

fn node_at(view: &ClusterView, at: usize) -> Option<&NodeView> {
    view.nodes.iter().find(|node| node.address == DAEMONS[at])
}

/// What is missing until every machine has a voting node.
pub fn lacks(world: &World, view: &ClusterView) -> Option<String> {
    if view.upgrade.is_some() {
        return Some(format!("the cluster uses level {} only", view.level));
    }
    (0..world.daemons.len()).find_map(|at| match node_at(view, at) {
        Some(node) if node.voter && node.answers => None,
        Some(node) => Some(format!(
            "node {} at {} has no vote or does not answer",
            node.id, node.address
        )),
        None => Some(format!("{} has no node", DAEMONS[at])),
    })
}

/// Waits until the machine has another node than `old`, and that one votes.
async fn until_replaced(world: &World, at: usize, old: u64) {
    loop {
        if let Some(view) = view(world).await
            && node_at(&view, at).is_some_and(|node| node.id > old && node.voter)
        {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A machine and the number of its node, if the cluster is complete and no other node is being replaced.
pub(crate) async fn one_of_a_whole_cluster(world: &World, rng: &mut SmallRng) -> Option<(usize, u64)> {
    let at = rng.random_range(0..world.daemons.len());
    if world.replacing.get() {
        return None;
    }
    let view = view(world).await?;
    let id = node_at(&view, at)?.id;
    let is_whole = lacks(world, &view).is_none() && view.nodes.len() == world.daemons.len();
    (is_whole && !world.replacing.replace(true)).then_some((at, id))
}

/// A daemon loses its disk, and joins as a new node.
pub async fn replace(world: &World, rng: &mut SmallRng) {
    let (away, seed) = (span(rng, 20_000), rng.next_u64());
    let Some((at, old)) = one_of_a_whole_cluster(world, rng).await else {
        return;
    };
    trace::mark("daemon lost its disk");
    join_anew(world, (at, old), seed, away).await;
}

/// Replaces the node that [`one_of_a_whole_cluster`] chose: its machine comes back with an empty disk.
pub(crate) async fn join_anew(world: &World, (at, old): (usize, u64), seed: u64, away: Duration) {
    let machine = &world.daemons[at];
    trace::line(&format!("{} loses its disk", machine.borrow().name()));
    machine.borrow_mut().kill(seed);
    machine.borrow_mut().wipe();
    tokio::time::sleep(away).await;
    // Another task may have started it already.
    if machine.borrow().process.is_none() {
        machine.borrow_mut().boot(&world.parts);
    }
    until_replaced(world, at, old).await;
    world.replacing.set(false);
}

/// Flips a bit on a daemon's own disk while the machine is off. The daemon must refuse to start with it. In a cluster of
/// several it then joins as a new node; a daemon that its cluster cannot do without gets its disk repaired.
pub async fn rot(world: &World, rng: &mut SmallRng) {
    let (spell, seeds) = (span(rng, 20_000), (rng.next_u64(), rng.next_u64()));
    let chosen = match world.daemons.len() {
        1 | 2 if world.replacing.replace(true) => None,
        1 | 2 => Some((rng.random_range(0..world.daemons.len()), None)),
        _ => one_of_a_whole_cluster(world, rng)
            .await
            .map(|(at, old)| (at, Some(old))),
    };
    let Some((at, old)) = chosen else { return };
    let machine = &world.daemons[at];
    machine.borrow_mut().kill(seeds.0);
    let flipped = machine.borrow_mut().rot(rng);
    if let Some(what) = &flipped {
        trace::mark("disk: a bit flipped");
        trace::line(&format!("{what} flips on the disk of {}", machine.borrow().name()));
    }
    machine.borrow_mut().boot(&world.parts);
    tokio::time::sleep(spell).await;
    match old.filter(|_| flipped.is_some()) {
        Some(old) => {
            trace::mark("daemon lost its disk");
            join_anew(world, (at, old), seeds.1, PAUSE).await;
        }
        None => {
            machine.borrow_mut().kill(seeds.1);
            machine.borrow_mut().repair();
            machine.borrow_mut().boot(&world.parts);
            world.replacing.set(false);
        }
    }
}

/// Drains a node, and ends that after a while.
pub async fn drain(world: &World, rng: &mut SmallRng) {
    let at = rng.random_range(0..world.daemons.len());
    let (asked, spell) = (rng.random_range(0..world.daemons.len()), span(rng, 40_000));
    let Some(node) = view(world).await.and_then(|view| Some(node_at(&view, at)?.id)) else {
        return;
    };
    trace::mark("node drained");
    user_actions::ask(world, asked, UserRequest::Drain(node, true)).await;
    tokio::time::sleep(spell).await;
    // Repeated until it is done, or the node no longer exists.
    while !matches!(
        user_actions::ask(world, asked, UserRequest::Drain(node, false)).await,
        Some((200 | 404, _))
    ) {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Drains and removes a node. Its machine joins as a new one, with an empty disk.
pub async fn remove(world: &World, rng: &mut SmallRng) {
    let (asked, seed) = (rng.random_range(0..world.daemons.len()), rng.next_u64());
    let Some((at, old)) = one_of_a_whole_cluster(world, rng).await else {
        return;
    };
    take_out(world, asked, old).await;
    join_anew(world, (at, old), seed, PAUSE).await;
}

/// Drains a node, and requests its removal until it is gone.
pub(crate) async fn take_out(world: &World, asked: usize, old: u64) {
    user_actions::ask(world, asked, UserRequest::Drain(old, true)).await;
    // The daemon that is asked may be the removed one, so the others are asked in turn.
    for turn in asked.. {
        let asked = turn % world.daemons.len();
        if let Some(view) = view(world).await
            && view.nodes.iter().all(|node| node.id != old)
        {
            break;
        }
        user_actions::ask(world, asked, UserRequest::Remove(old)).await;
        tokio::time::sleep(PAUSE).await;
    }
    trace::mark("node removed");
}
