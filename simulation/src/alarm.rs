//! The drill of the alarm: each lasting loss of protection reaches a channel while any daemon lives, and so does its end.
//! Daemons are restarted meanwhile, and a second channel never answers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_daemon_context::channels::{Channel, Channels, NotifyError};
use headwater_protocol::integrity::{AlertEvent, AlertView};
use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};

use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store_drill::{self, failed};
use crate::world::World;

/// The longest delay of an alert in the default settings, and time for restarts and back-offs.
const TOLD_WITHIN: Duration = Duration::from_secs(420);

/// The service that pages people, with all that it has accepted.
#[derive(Clone, Default)]
pub struct Pager(Arc<Mutex<Vec<AlertView>>>);

impl Channel for Pager {
    fn name(&self) -> &'static str {
        "pager"
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        self.0.lock().push(alert.clone());
        std::future::ready(Ok(())).boxed()
    }
}

/// A service that never answers.
struct Silent;

impl Channel for Silent {
    fn name(&self) -> &'static str {
        "silent"
    }

    fn send(&self, _: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        sleep(Duration::from_secs(30))
            .map(|()| Err("timed out".to_owned().into()))
            .boxed()
    }
}

impl Pager {
    /// The channels of a daemon.
    pub fn channels(&self) -> Channels {
        Channels {
            all: vec![Arc::new(Silent), Arc::new(self.clone())],
            heartbeat: None,
        }
    }

    /// All that it has accepted.
    pub(crate) fn notifications(&self) -> Vec<AlertView> {
        self.0.lock().clone()
    }

    /// Waits until the last news of an alert whose id begins like this is that event.
    pub(crate) async fn until(&self, event: AlertEvent, id: &str) -> Result<(), Violation> {
        let began = Instant::now();
        while self
            .0
            .lock()
            .iter()
            .rfind(|alert| alert.id.starts_with(id))
            .is_none_or(|alert| alert.event != event)
        {
            if began.elapsed() > TOLD_WITHIN {
                return Err(failed(format!(
                    "nobody was told the {event:?} of {id}, only {:?}",
                    self.0.lock()
                )));
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}

/// Sets up one quiet replica set, several daemons, and the channels.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    (draw.has_channels, draw.daemons, draw.workload.rate) = (true, draw.daemons.max(3), 1);
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    store_drill::protect(world).await?;
    let pager = world
        .parts
        .pager
        .as_ref()
        .ok_or_else(|| failed("there is no channel"))?;
    let (store, mut rng, mut daemons) = (
        world.parts.oracle.store(),
        world.parts.rng("alarm"),
        world.daemons.clone(),
    );
    let mut losses = [
        "agent_down",
        "store_unreachable",
        "store_full",
        "node_down",
        "no_leader",
    ];
    losses.shuffle(&mut rng);
    for loss in losses {
        daemons.shuffle(&mut rng);
        World::bounce_daemon(
            daemons[0].clone(),
            world.parts.clone(),
            rng.random(),
            Duration::from_secs(5),
        )
        .await;
        sleep(Duration::from_millis(rng.random_range(0..10_000))).await;
        match loss {
            "agent_down" => world.agents.iter().for_each(|agent| agent.borrow_mut().kill()),
            "store_unreachable" => store.set_hanging(true),
            "store_full" => store.set_full(true),
            "node_down" => daemons[1].borrow_mut().kill(rng.random()),
            _ => {
                let survivor = rng.random_range(0..daemons.len());
                daemons.swap(0, survivor);
                daemons[1..]
                    .iter()
                    .for_each(|daemon| daemon.borrow_mut().kill(rng.random()));
            }
        }
        pager.until(AlertEvent::Begin, loss).await?;
        store.set_hanging(false);
        world.heal();
        pager.until(AlertEvent::End, loss).await?;
        // A leader that dies before it has recorded a notification leaves it to be repeated.
        sleep(Duration::from_secs(30)).await;
    }
    pager.until(AlertEvent::Begin, "channel_failing").await?;
    let told = pager.0.lock();
    let repeats = |(n, alert): &(usize, &AlertView)| {
        told[..*n]
            .iter()
            .any(|other| (&other.id, &other.begun, other.event) == (&alert.id, &alert.begun, alert.event))
    };
    told.iter()
        .enumerate()
        .find(repeats)
        .map_or(Ok(()), |(_, alert)| Err(failed(format!("{alert:?} was sent twice"))))
}
