//! A standby. A restore follows the backup through all faults of its seed, while its target holds elections, loses messages,
//! answers with errors and aborts costly transactions. It must catch up by itself afterwards. Its promotion, in every other seed to an earlier point in time, meets a power cut. In the
//! drill of a loss, the source instead loses everything during an outage, and nobody looks for days.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bson::doc;
use futures::future::{join, join_all};
use headwater_model::{DeploymentName, Ts};
use headwater_protocol::admin::{At, RestoreView};
use headwater_protocol::follow::{FollowerState, FollowerView, PromotionRequest};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};
use tokio::time::{Instant, sleep};

use crate::drill::{STEP, advance_time, drop_all, is_offered, newest};
use crate::mongo::set;
use crate::oracle::Violation;
use crate::oracle::standby::{self, StandbyOracle};
use crate::run::{self, LIVENESS};
use crate::scenario::{Draw, Mode};
use crate::store_drill::failed;
use crate::target::SharedServer;
use crate::user::UserRequest;
use crate::world::World;
use crate::{chaos, names, time, trace, user_actions};

/// The pause between two looks of the user.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Longer than any pause of a process and any transaction, so that a former owner would have written by then.
const AFTERMATH: Duration = Duration::from_secs(90);
/// Longer than the span within which the data of a loss disappears.
const OUTAGE: Duration = Duration::from_mins(15);
/// Four days, which is longer than the point-in-time window, and than a follower keeps its images.
const STEPS_UNATTENDED: usize = 16;

/// Adds a target. The faults last longer, since the follower begins only after the initial sync.
pub fn add(draw: &mut Draw) {
    draw.has_target = true;
    draw.safety_s += 60;
    // A follower needs a point-in-time window.
    draw.short_window = draw.short_window.map(|hours| hours.max(1));
}

/// The source is a replica set whose users drop and release nothing themselves.
pub fn adapt_to_loss(draw: &mut Draw) {
    add(draw);
    draw.cluster = None;
    draw.short_window = None;
    draw.snapshot_interval_s = STEP.as_secs();
    draw.workload.ddl = 0;
    draw.chaos.user = None;
}

/// The target of a follower, and the user who looks after it.
pub struct Standby<'a> {
    world: &'a Rc<World>,
    name: DeploymentName,
    target: SharedServer,
    oracle: RefCell<StandbyOracle>,
}

/// What a daemon tells the user of a follower.
#[derive(Debug)]
struct Shown {
    follower: FollowerView,
    error: Option<String>,
}

impl Shown {
    fn of(restore: RestoreView) -> Option<Shown> {
        Some(Shown {
            follower: restore.follower?,
            error: restore.error,
        })
    }

    fn has_stopped_over(&self, reason: &str) -> bool {
        self.follower.state == FollowerState::Stopped && self.error.iter().any(|error| error.contains(reason))
    }
}

/// Runs the drill of a loss.
pub async fn drill_loss(world: &Rc<World>) -> Result<(), Violation> {
    let standby = Standby::of(world).ok_or_else(|| failed("there is no target"))?;
    let (violation, ()) = join(run::through_faults(world), standby.through_faults()).await;
    violation.map_or(Ok(()), Err)?;

    standby.catch_up().await?;
    standby.lose_everything().await
}

impl<'a> Standby<'a> {
    /// Prepares the target, if the world has one.
    pub fn of(world: &'a Rc<World>) -> Option<Standby<'a>> {
        let target = world.parts.target.clone()?;
        let foreign = standby::foreign();
        let insert = doc! { "insert": &foreign.coll, "documents": [{ "_id": 1 }] };
        target.lock().answer(&foreign.db, &insert, None);

        Some(Standby {
            world,
            name: names::deployment()?,
            target,
            oracle: RefCell::default(),
        })
    }

    /// Orders the follower, disturbs its target, and judges every state of that, until the faults end.
    pub async fn through_faults(&self) {
        join(self.attend(), self.disturb_target()).await;
    }

    /// Orders the follower, and keeps its target down until `outage` has ended. The follower must then catch up by itself.
    pub async fn begin_with(&self, outage: impl Future<Output = Result<(), Violation>>) -> Result<(), Violation> {
        let ordered = self.request(0, UserRequest::Follow(self.name.clone())).await;
        ordered.ok_or_else(|| failed("the follower was rejected"))?;

        self.target.lock().is_down = true;
        outage.await?;
        self.target.lock().is_down = false;
        self.catch_up().await.map(drop)
    }

    async fn catch_up(&self) -> Result<FollowerView, Violation> {
        let present = self.world.parts.oracle.sets().iter().map(newest).max();
        self.until("caught up", |shown| shown.follower.at.map(Ts::from) >= present)
            .await
    }

    fn has_faults(&self) -> bool {
        self.world.faults.get() && self.world.parts.oracle.violation().is_none()
    }

    async fn attend(&self) {
        let mut daemons = (0..self.world.daemons.len()).cycle();
        while self.has_faults()
            && let Some(daemon) = daemons.next()
        {
            sleep(LOOK_EVERY).await;
            if let Err(violation) = self.look(daemon).await {
                self.world.parts.oracle.report(violation);
            }
        }
    }

    async fn disturb_target(&self) {
        let mut random = self.world.parts.rng("target");
        // A small server stays small after the faults.
        self.target.lock().costliest_transaction = random.random_bool(0.7).then(|| 1 << random.random_range(0..6));
        while self.has_faults() && self.world.parts.draw.mode == Mode::Swarm {
            self.target.lock().lost_per_thousand = [0, 0, 2, 10][random.random_range(0..4)];
            self.target.lock().failed_per_thousand = [0, 5, 30, 300][random.random_range(0..4)];
            sleep(Duration::from_millis(random.random_range(1..60_000))).await;

            self.target.lock().step_down();
            sleep(chaos::span(&mut random, 40_000)).await;
            self.target.lock().is_down = false;
        }
        self.target.lock().lost_per_thousand = 0;
        self.target.lock().failed_per_thousand = 0;
    }

    fn judge_history(&self) -> Result<(), Violation> {
        let history = std::mem::take(&mut self.target.lock().history);
        for state in &history {
            self.oracle.borrow_mut().state(state, self.world.parts.oracle.sets())?;
        }
        self.world.parts.oracle.violation().map_or(Ok(()), Err)
    }

    /// Sends a request whose answer is a restore, and traces a rejection.
    async fn request(&self, daemon: usize, request: UserRequest) -> Option<RestoreView> {
        let (status, body) = user_actions::ask(self.world, daemon, request).await?;
        if status != 200 {
            trace::line(&format!(
                "user of the follower: {status} {}",
                String::from_utf8_lossy(&body)
            ));
        }
        serde_json::from_slice(&body).ok()
    }

    /// Does what a user has to: orders the follower, again after its deployment was removed, and accepts the losses that the
    /// workload causes. A follower that has failed gets no help.
    async fn look(&self, daemon: usize) -> Result<Option<Shown>, Violation> {
        let restores = user_actions::ask_for::<Vec<RestoreView>>(self.world, daemon, UserRequest::Restores).await;
        self.judge_history()?;
        let Some(restores) = restores else { return Ok(None) };

        let followers = restores.into_iter().filter_map(Shown::of);
        let Some(shown) = followers.max_by_key(|shown| shown.follower.restore) else {
            self.request(daemon, UserRequest::Follow(self.name.clone())).await;
            return Ok(None);
        };

        let follower = &shown.follower;
        if let Some(at) = follower.at {
            self.oracle.borrow().shown(at.into())?;
        }
        if shown.has_stopped_over("was removed") {
            trace::mark("standby: continued after the trash");
            self.request(daemon, UserRequest::Follow(self.name.clone())).await;
        }
        if follower.state == FollowerState::Paused {
            trace::mark("standby: a loss was accepted");
            self.request(daemon, UserRequest::Resume(follower.restore)).await;
        }
        Ok(Some(shown))
    }

    async fn until(&self, what: &str, shows: impl Fn(&Shown) -> bool) -> Result<FollowerView, Violation> {
        let began = Instant::now();
        loop {
            match self.look(0).await? {
                Some(shown) if shows(&shown) => return Ok(shown.follower),
                last if began.elapsed() > LIVENESS => {
                    return Err(Violation::Stuck(
                        LIVENESS.as_secs(),
                        format!("the follower is not {what}: {last:?}"),
                    ));
                }
                _ => sleep(LOOK_EVERY).await,
            }
        }
    }

    /// No follower passes a loss that nobody has accepted, and no backup from before it expires.
    async fn lose_everything(&self) -> Result<(), Violation> {
        let world = self.world;
        let mut random = world.parts.rng("loss");
        let (set, source) = world
            .parts
            .sets()
            .into_iter()
            .next()
            .ok_or_else(|| failed("there is no source"))?;

        let away = Duration::from_millis(random.random_range(0..3000));
        let bounce_agents = world
            .agents
            .iter()
            .map(|agent| World::bounce_agent(agent.clone(), world.parts.clone(), away));
        let attack = async {
            let last_good = newest(&source);
            drop_all(&source);
            self.oracle.borrow_mut().unaccepted_loss = Some(newest(&source));
            time::skip(OUTAGE);
            set::lock(&source).write(doc! { "op": "n", "ns": "", "o": { "msg": "later" } }, Vec::new());
            last_good
        };
        let (_, last_good) = join(join_all(bounce_agents), attack).await;

        // The daemons die before, while or after they apply the drops.
        sleep(Duration::from_millis(random.random_range(0..5000))).await;
        let daemons = world.daemons.iter().cloned();
        join_all(
            daemons.map(|daemon| World::bounce_daemon(daemon, world.parts.clone(), random.next_u64(), LOOK_EVERY)),
        )
        .await;

        advance_time(&source, STEPS_UNATTENDED).await;
        self.judge_history()?;
        if !is_offered(world, &set, last_good).await.map_err(failed)? {
            return Err(failed(format!(
                "the backup from before the loss has expired: {last_good} is not offered"
            )));
        }
        Ok(())
    }

    /// Orders a promotion, and returns its point in time.
    async fn order_promotion(&self, restore: u64, random: &mut SmallRng) -> Result<At, Violation> {
        let world = self.world;
        let began = Instant::now();
        loop {
            let timeline = user_actions::timeline(world, 0).await;
            let earlier = timeline.and_then(|timeline| user_actions::choose(world, &timeline, random));
            let at = earlier
                .filter(|_| world.parts.draw.seed % 2 == 1)
                .map_or(At::Latest, |(_, at)| at);
            let promotion = PromotionRequest {
                restore: Some(restore),
                verify: random.random_bool(0.5),
                ..PromotionRequest::new(at.clone())
            };

            // A cluster does not offer every point in time of its members.
            let request = UserRequest::Promote(self.name.clone(), promotion);
            if self.request(0, request).await.is_some() {
                return Ok(at);
            }
            if began.elapsed() > LIVENESS {
                return Err(failed("every promotion was rejected"));
            }
            self.look(0).await?;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the follower has caught up, and promotes it.
    pub async fn promote(&self) -> Result<(), Violation> {
        let restore = self.catch_up().await?.restore;
        let world = self.world;
        let mut random = world.parts.rng("promotion");
        let (ordered, promoted) = loop {
            let ordered = self.order_promotion(restore, &mut random).await?;
            sleep(Duration::from_millis(random.random_range(0..1500))).await;
            let bounce = |daemon| World::bounce_daemon(daemon, world.parts.clone(), random.next_u64(), LOOK_EVERY);
            join_all(world.daemons.iter().cloned().map(bounce)).await;

            // Only opening an earlier point in time shows that it lies within a rename, a resharding or a transaction that its
            // incarnation has never decided. The user then chooses another.
            let is_unusable = |shown: &Shown| {
                let reasons = ["is incomplete at", "the nearest restorable point in time is"];
                ordered != At::Latest && reasons.iter().any(|reason| shown.has_stopped_over(reason))
            };
            let has_ended = |shown: &Shown| shown.follower.state == FollowerState::Promoted || is_unusable(shown);
            let follower = self.until("promoted", has_ended).await?;
            if follower.state == FollowerState::Promoted {
                break (ordered, follower);
            }
        };
        sleep(AFTERMATH).await;
        self.judge_history()?;

        let resting_at = self.oracle.borrow().resting_at;
        let is_elsewhere = matches!(&ordered, At::Position(at) if promoted.at != Some(*at));
        let has_mark = standby::mark(&self.target.lock().collections).is_some();
        if is_elsewhere || has_mark || resting_at != promoted.at.map(Ts::from) {
            return Err(failed(format!(
                "a promotion to {ordered:?} left the target at {resting_at:?}: {promoted:?}"
            )));
        }
        trace::mark("standby: promoted");
        Ok(())
    }
}
