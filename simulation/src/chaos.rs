//! Injects faults into a world. Each kind of fault has its own task and its own stream of random numbers, so that adding a
//! kind does not change when the others occur.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{Rng, RngExt};

use crate::mongo::{Shared, set};
use crate::mutants::{self, Mutant};
use crate::network::Peer;
use crate::trace;
use crate::world::World;
use crate::{clock_jump, members, names, settings, trash, user_actions};

/// Starts a task for every kind of fault that the draw contains.
pub fn start_faults(world: &std::rc::Rc<World>) {
    let chaos = world.parts.draw.chaos;
    let kinds: [(&'static str, Option<u64>); 24] = [
        ("kill daemon", chaos.kill_daemon),
        ("kill all", chaos.kill_all),
        ("kill agent", chaos.kill_agent),
        ("pause", chaos.pause),
        ("partition", chaos.partition),
        ("outage", chaos.outage),
        ("full", chaos.full),
        ("clock", chaos.clock),
        ("election", chaos.election),
        ("member", chaos.member),
        ("lag", chaos.lag),
        ("truncate", chaos.truncate),
        ("user", chaos.user),
        ("resync", chaos.resync),
        ("replace", chaos.replace),
        ("drain", chaos.drain),
        ("remove", chaos.remove),
        ("rot disk", chaos.rot_disk),
        ("full disk", chaos.full_disk),
        ("settings", chaos.settings),
        ("panic", chaos.panic),
        ("lost messages", chaos.lost_messages),
        ("trash", chaos.trash),
        ("time server", chaos.time_server),
    ];
    for (kind, every) in kinds {
        let Some(every) = every else { continue };
        let world = world.clone();
        crate::process::spawn(async move {
            let mut rng = world.parts.rng(kind);
            loop {
                let pause = rng.random_range(1..=2 * every * 1000);
                tokio::time::sleep(Duration::from_millis(pause)).await;
                if !world.faults.get() {
                    return;
                }
                inject(&world, kind, &mut rng).await;
            }
        });
    }
}

pub(crate) fn span(rng: &mut SmallRng, most_ms: u64) -> Duration {
    // Mostly short, rarely long.
    let most = if rng.random_bool(0.8) { most_ms / 8 } else { most_ms };
    Duration::from_millis(rng.random_range(1..=most.max(2)))
}

/// A daemon, and an agent or another daemon that talks to it.
fn someone(world: &World, rng: &mut SmallRng) -> (Peer, Peer) {
    let at = rng.random_range(0..world.daemons.len());
    let daemon = names::DAEMONS[at];
    if world.daemons.len() > 1 && rng.random_bool(0.6) {
        trace::mark("network: members apart");
        return (daemon, names::DAEMONS[(at + 1) % world.daemons.len()]);
    }
    let agent = names::AGENTS[rng.random_range(0..world.agents.len())];
    (daemon, agent)
}

/// One of the source's replica sets.
fn some_set<'a>(world: &'a World, rng: &mut SmallRng) -> &'a Shared {
    match world.parts.oracle.sets() {
        [only] => only,
        several => &several[rng.random_range(0..several.len())],
    }
}

async fn inject(world: &World, kind: &'static str, rng: &mut SmallRng) {
    match kind {
        "kill daemon" => {
            let daemon = world.daemons[rng.random_range(0..world.daemons.len())].clone();
            let away = span(rng, 20_000);
            World::bounce_daemon(daemon, world.parts.clone(), rng.next_u64(), away).await;
        }
        "kill all" => {
            trace::mark("power cut");
            let away = span(rng, 20_000);
            let daemons = world
                .daemons
                .iter()
                .map(|daemon| World::bounce_daemon(daemon.clone(), world.parts.clone(), rng.next_u64(), away));
            let daemons: Vec<_> = daemons.collect();
            let agents = world
                .agents
                .iter()
                .map(|agent| World::bounce_agent(agent.clone(), world.parts.clone(), away));
            futures::future::join(futures::future::join_all(daemons), futures::future::join_all(agents)).await;
        }
        "kill agent" => {
            let agent = world.agents[rng.random_range(0..world.agents.len())].clone();
            // With this mutant the agent stays away for longer than the lag that the oracle tolerates, so that a hidden lag
            // is noticed.
            let longer = if mutants::is(Mutant::ShownAsProtected) { 60 } else { 0 };
            let away = span(rng, 20_000) + Duration::from_secs(longer);
            World::bounce_agent(agent, world.parts.clone(), away).await;
        }
        "pause" => pause(world, rng),
        "partition" => {
            let (daemon, agent) = someone(world, rng);
            match rng.random_range(0..3) {
                0 => world.parts.network.interrupt(agent, daemon),
                1 => world.parts.network.interrupt(daemon, agent),
                _ => {
                    world.parts.network.interrupt(agent, daemon);
                    world.parts.network.interrupt(daemon, agent);
                }
            }
            tokio::time::sleep(span(rng, 30_000)).await;
            world.parts.network.reconnect();
        }
        "outage" => world.parts.oracle.store().outage(span(rng, 30_000)),
        "full" => {
            world.parts.oracle.store().set_full(true);
            tokio::time::sleep(span(rng, 20_000)).await;
            world.parts.oracle.store().set_full(false);
        }
        "full disk" => {
            let full = world.daemons[rng.random_range(0..world.daemons.len())]
                .borrow()
                .full
                .clone();
            full.set(true);
            tokio::time::sleep(span(rng, 15_000)).await;
            full.set(false);
        }
        "clock" => {
            let by = rng.random_range(-5_000_000..5_000_000);
            trace::mark("clock set");
            trace::line(&format!("a clock is set by {by} ms"));
            world.daemons[rng.random_range(0..world.daemons.len())]
                .borrow()
                .clock
                .jump(by);
        }
        "election" => set::lock(some_set(world, rng)).elect(),
        "member" => {
            let source = some_set(world, rng);
            let members = set::lock(source).members.len();
            let at = rng.random_range(0..members);
            set::lock(source).restart(at, span(rng, 15_000));
            if set::lock(source).primary == at && members > 1 {
                tokio::time::sleep(Duration::from_millis(rng.random_range(100..3000))).await;
                set::lock(source).elect();
            }
        }
        "lag" => {
            let source = some_set(world, rng);
            let members = set::lock(source).members.len();
            set::lock(source).stick(rng.random_range(0..members), span(rng, 20_000));
        }
        "truncate" => set::lock(some_set(world, rng)).truncate(rng.random_range(5..400)),
        "replace" => members::replace(world, rng).await,
        "drain" => members::drain(world, rng).await,
        "remove" => members::remove(world, rng).await,
        "rot disk" => members::rot(world, rng).await,
        "settings" => settings::change(world, rng).await,
        "panic" | "lost messages" => disturb_actors(world, kind, rng).await,
        "trash" => trash::remove_for_a_while(world, rng).await,
        "time server" => clock_jump::jump_for_a_while(world, rng).await,
        "resync" => user_actions::random_admin_action(world, rng).await,
        _ => user_actions::some(world, rng).await,
    }
}

/// Lets one type of actor of a daemon panic, or loses messages to its actors.
async fn disturb_actors(world: &World, kind: &str, rng: &mut SmallRng) {
    let daemon = &world.daemons[rng.random_range(0..world.daemons.len())];
    let Some(faults) = daemon
        .borrow()
        .process
        .as_ref()
        .map(|process| process.actor_faults.clone())
    else {
        return;
    };
    if kind == "panic" {
        let chosen = faults.lock().seen.iter().copied().choose(rng);
        // Five in a row end the process, if the node cannot work without the actor.
        let times = if rng.random_bool(0.1) { 5 } else { 1 };
        faults.lock().panics = chosen.map(|actor| (actor, rng.random_range(0..4), times));
        // An idle actor runs every ten seconds.
        tokio::time::sleep(Duration::from_secs(10)).await;
        faults.lock().panics = None;
    } else {
        faults.lock().lost = [50, 300, 1000][rng.random_range(0..3)];
        tokio::time::sleep(span(rng, 20_000)).await;
        faults.lock().lost = 0;
    }
}

fn pause(world: &World, rng: &mut SmallRng) {
    let span = span(rng, 40_000);
    let at = rng.random_range(0..world.daemons.len() + world.agents.len());
    trace::mark("process paused");
    trace::line(&format!("process {at} stands still for {} ms", span.as_millis()));
    match world.daemons.get(at) {
        Some(daemon) => {
            if let Some(process) = &daemon.borrow().process {
                process.pause(span);
            }
        }
        None => {
            if let Some(process) = &world.agents[at - world.daemons.len()].borrow().process {
                process.pause(span);
            }
        }
    }
}
