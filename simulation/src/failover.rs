//! The failover drill: after the loss of the owner or of the streaming agent, another one continues within seconds.
//!
//! The tests with real processes check that a failover loses nothing. Only virtual time can limit how long it takes, since
//! that does not depend on the machine.

use std::rc::Rc;
use std::time::Duration;

use headwater_protocol::admin::ReplicaSetStatus;
use rand::{Rng, RngExt};
use tokio::time::{Instant, sleep, timeout};

use crate::drill::newest;
use crate::names::{AGENTS, DAEMONS};
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store_drill::{self, failed};
use crate::world::World;
use crate::{members, run, trace, user_actions};

/// The manual's aim for the time from the death of an owner until another head has caught up.
const OWNER_FOLLOWED_WITHIN: Duration = Duration::from_secs(10);
/// The same for an agent, whose lease must expire first.
const AGENT_FOLLOWED_WITHIN: Duration = Duration::from_secs(20);
/// The source has a new entry after this time, which the lost process cannot have handled.
const NEXT_WRITE_WITHIN: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Sets up three daemons, two agents, and a source with several writes a second.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    (draw.daemons, draw.agents, draw.workload.rate) = (3, 2, 10);
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let mut rng = world.parts.rng("failover");
    store_drill::protect(world).await?;
    for _ in 0..2 {
        let (owner, _) = until_whole(world).await?;
        world.daemons[owner].borrow_mut().kill(rng.next_u64());
        let asked = (owner + 1) % world.daemons.len();
        until_applied(world, asked, "the owner was killed", OWNER_FOLLOWED_WITHIN).await?;
        world.daemons[owner].borrow_mut().boot(&world.parts);
        sleep(Duration::from_millis(rng.random_range(0..10_000))).await;
    }

    let (_, agent) = until_whole(world).await?;
    world.agents[agent].borrow_mut().kill();
    until_applied(world, 0, "the agent was killed", AGENT_FOLLOWED_WITHIN).await?;
    world.agents[agent].borrow_mut().boot(&world.parts);
    sleep(Duration::from_millis(rng.random_range(0..10_000))).await;

    let (_, agent) = until_whole(world).await?;
    if let Some(process) = &world.agents[agent].borrow().process {
        process.pause(2 * AGENT_FOLLOWED_WITHIN);
    }
    until_applied(world, 0, "the agent was frozen", AGENT_FOLLOWED_WITHIN).await?;
    world.heal();
    run::converge(world).await.map_or(Ok(()), Err)
}

async fn status(world: &World, asked: usize) -> Option<ReplicaSetStatus> {
    user_actions::status(world, asked).await?.replica_sets.pop()
}

/// Waits until every daemon votes. Returns the machines of the owner and of the streaming agent.
async fn until_whole(world: &World) -> Result<(usize, usize), Violation> {
    let found = async || {
        let view = members::view(world)
            .await
            .filter(|view| members::lacks(world, view).is_none())?;
        let set = status(world, 0).await?;
        let owner = view.nodes.iter().find(|node| Some(node.id) == set.node)?;
        let owner = DAEMONS.iter().position(|name| *name == owner.address)?;
        let agent = set.agent?;
        Some((owner, AGENTS.iter().position(|name| *name == agent.id)?))
    };
    let whole = async {
        loop {
            if let Some(found) = found().await {
                return found;
            }
            sleep(ASK_EVERY).await;
        }
    };
    timeout(run::LIVENESS, whole)
        .await
        .map_err(|_| failed("the cluster is not whole"))
}

/// Waits until a head has an entry from after the `loss`, which has just happened.
async fn until_applied(world: &World, asked: usize, loss: &str, limit: Duration) -> Result<(), Violation> {
    let began = Instant::now();
    let applied = async {
        sleep(NEXT_WRITE_WITHIN).await;
        let wanted = Some(newest(&world.parts.oracle.sets()[0]));
        while status(world, asked).await.and_then(|set| set.applied).map(Into::into) < wanted {
            sleep(ASK_EVERY).await;
        }
    };
    let late = |_| failed(format!("no head had caught up {limit:?} after {loss}"));
    timeout(limit, applied).await.map_err(late)?;
    trace::line(&format!("a head has caught up {:?} after {loss}", began.elapsed()));
    Ok(())
}
