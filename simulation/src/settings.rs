//! Changes settings while everything runs: those of the deployment at once, those of a daemon or an agent with its next
//! start, so that daemons of one cluster have different settings.

use std::time::Duration;

use headwater_protocol::retention::ScheduleChange;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

use crate::chaos::span;
use crate::names::deployment;
use crate::scenario::TuningDraw;
use crate::trace;
use crate::user::UserRequest;
use crate::user_actions;
use crate::world::World;

/// Changes some settings.
pub async fn change(world: &World, rng: &mut SmallRng) {
    match rng.random_range(0..4) {
        0 => schedule(world, rng).await,
        1 => agent(world, rng).await,
        _ => daemon(world, rng).await,
    }
}

async fn schedule(world: &World, rng: &mut SmallRng) {
    let Some(name) = deployment() else { return };
    let at = rng.random_range(0..world.daemons.len());
    let change = ScheduleChange {
        interval_seconds: Some(rng.random_range(60..300)),
        reference: Some(format!("{:02}:{:02}", rng.random_range(0..24), rng.random_range(0..60))),
        ..ScheduleChange::default()
    };
    trace::line(&format!("a user changes the schedule: {change:?}"));
    if let Some((200, _)) = user_actions::ask(world, at, UserRequest::Schedule(name, change)).await {
        trace::mark("settings: schedule changed");
    }
}

async fn agent(world: &World, rng: &mut SmallRng) {
    let agent = world.agents[rng.random_range(0..world.agents.len())].clone();
    trace::mark("settings: agent tuned anew");
    agent.borrow_mut().patience = Duration::from_millis(rng.random_range(1500..20_000));
    World::bounce_agent(agent, world.parts.clone(), span(rng, 4_000)).await;
}

async fn daemon(world: &World, rng: &mut SmallRng) {
    let daemon = world.daemons[rng.random_range(0..world.daemons.len())].clone();
    let tuning = TuningDraw::redrawn(rng);
    trace::mark("settings: daemon tuned anew");
    trace::line(&format!("{} is tuned anew: {tuning:?}", daemon.borrow().name()));
    daemon.borrow_mut().tuning = tuning;
    World::bounce_daemon(daemon, world.parts.clone(), rng.next_u64(), span(rng, 4_000)).await;
}
