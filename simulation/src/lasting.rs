//! The last phase of an ordinary seed, in which partial faults stay in force.
//!
//! The other phases judge the backup only after their faults have ended, so they miss a process that lives and cannot work. Here the
//! daemons get a second copy, a master key and a channel, and a user adds the source again as an encrypted deployment with a
//! follower. If [`LastingFaults::allow_progress`] holds, all work must advance. Otherwise a backup that stops must have an alert.

pub mod equipment;
pub mod faults;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use headwater_agent::AgentSettings;
use headwater_cluster::followers::{self, Following};
use headwater_cluster::integrity::CheckState;
use headwater_cluster::{Restore, RestoreState, State};
use headwater_host::Host;
use headwater_model::{DeploymentName, Incarnation, ReplicaSetId, Ts};
use headwater_protocol::admin::AddDeployment;
use headwater_store::sealed::{Keyring, SealedObjects};
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep, timeout};

use crate::agent::AgentMachine;
use crate::mongo::Shared;
use crate::mongo::set::{self, Role};
use crate::mongo::workload::{self, WorkloadDraw};
use crate::names;
use crate::obstacles::{Obstacles, Service};
use crate::oracle::progress::{self, Assignments, Standstill};
use crate::oracle::standby::{self, StandbyOracle};
use crate::oracle::{Violation, chain};
use crate::run::LIVENESS;
use crate::store::{Store, StoreDraw};
use crate::store_drill::failed;
use crate::target::SharedServer;
use crate::time::Clock;
use crate::user::UserRequest;
use crate::world::World;
use crate::{bit_rot, trace, user_actions};
use equipment::{Equipment, KeyService};
use faults::{LastingDraw, LastingFaults, Layout};

/// The name of the encrypted deployment.
pub const DEPLOYMENT: &str = "safe";

/// The time between two looks at the world, and between two writes to each replica set of the source.
const TURN: Duration = Duration::from_secs(1);
/// Work goes to an able process within this time.
const MOVES_WITHIN: Duration = Duration::from_secs(60);
/// The limit for all else. It allows for several elections, and for a checkpoint that is given up once.
const DONE_WITHIN: Duration = Duration::from_secs(480);
/// On slow disks, the limit grows by so many flushes. An initial sync, a snapshot, a check and a follower take up to 200 commands in a
/// row, each of which the leader stores, and then a follower.
const FLUSHES_UNTIL_DONE: u32 = 400;
/// The default of `alerts.oplogLag` and `alerts.nodeDown`, and time for an election and for the turn of every daemon to notify.
const TOLD_WITHIN: Duration = Duration::from_secs(300 + 180);
/// The phase lasts at least this long, so that work has had the time to bounce.
const LASTS_AT_LEAST: Duration = Duration::from_secs(75);
/// How long the user waits for one daemon before asking the next.
const USER_PATIENCE: Duration = Duration::from_secs(20);

struct Phase<'a> {
    world: &'a Rc<World>,
    equipment: &'a Equipment,
    name: DeploymentName,
    sets: Vec<(ReplicaSetId, Shared)>,
    layout: Layout,
}

/// Some work that is not done yet.
#[derive(Clone, Debug)]
struct Undone {
    what: String,
    /// What a user has to ask for.
    request: Option<UserRequest>,
}

/// What all work must get past.
struct Goal {
    /// A position of each replica set.
    positions: BTreeMap<ReplicaSetId, Ts>,
    /// The number of the last check of each.
    checks: BTreeMap<ReplicaSetId, u64>,
}

/// Runs the phase. The world must be idle.
pub async fn run(world: &Rc<World>) -> Result<(), Violation> {
    let rng = &mut world.parts.rng("lasting faults");
    let LastingDraw {
        layout,
        faults,
        strikes_in_initial_sync,
    } = LastingDraw::of(&world.parts.draw);
    let phase = Phase::equip(world, layout, rng)?;

    let judged = async {
        phase.add_deployment().await?;
        if !strikes_in_initial_sync {
            phase
                .achieve(&phase.goal(), &mut Assignments::default(), DONE_WITHIN)
                .await?;
        }
        phase.strike(&faults, rng).await?;
        if faults.allow_progress(&phase.layout) {
            trace::mark("lasting: the backup must advance");
            let is_prompt = !strikes_in_initial_sync && !faults.delay_decisions();
            let limit = DONE_WITHIN + FLUSHES_UNTIL_DONE * faults.slowest_flush();
            phase.expect_progress(is_prompt, limit).await
        } else {
            phase.expect_progress_or_alert(&faults).await
        }
    };
    match select(Box::pin(judged), Box::pin(phase.write())).await {
        Either::Left((judged, _)) => judged?,
        Either::Right((never, _)) => never,
    }
    phase.check_data().await
}

impl<'a> Phase<'a> {
    /// Restarts all processes with other settings, and starts standby agents.
    fn equip(world: &'a Rc<World>, layout: Layout, rng: &mut SmallRng) -> Result<Phase<'a>, Violation> {
        trace::line("the phase of lasting faults begins");
        let parts = &world.parts;
        let reliable = StoreDraw {
            latency_ms: 20,
            slow: 0,
            before: 0,
            after: 0,
            late: 0,
        };
        let new_copy = Store::new(rng.next_u64(), reliable);
        let equipment = parts.equipment.get_or_init(|| Equipment {
            copy: parts.copy.clone().unwrap_or(new_copy),
            target: SharedServer::default(),
            pager: Default::default(),
            states: Default::default(),
        });
        let foreign = standby::foreign();
        let insert = bson::doc! { "insert": &foreign.coll, "documents": [{ "_id": 1 }] };
        equipment.target.lock().answer(&foreign.db, &insert, None);

        for daemon in &world.daemons {
            daemon.borrow_mut().kill(rng.next_u64());
            daemon.borrow_mut().boot(parts);
        }

        // The other phases cut an agent's requests short, which would leave no time for a command on slow disks.
        let restart = |agent: &mut AgentMachine| {
            agent.kill();
            agent.patience = AgentSettings::new(Vec::new(), "", "").request_timeout;
            agent.boot(parts);
        };
        world.agents.iter().for_each(|agent| restart(&mut agent.borrow_mut()));
        for at in world.agents.len()..layout.agents.len() {
            let mut agent = AgentMachine::new(at, Clock::new(0, 0), &parts.draw);
            restart(&mut agent);
            world.standby_agents.borrow_mut().push(agent);
        }

        let name = DeploymentName::new(DEPLOYMENT).map_err(failed)?;
        let mut sets = Vec::new();
        for (first, source) in parts.sets() {
            sets.push((ReplicaSetId::new(name.clone(), first.set()).map_err(failed)?, source));
        }
        Ok(Phase {
            world,
            equipment,
            name,
            sets,
            layout,
        })
    }

    fn states(&self) -> Vec<Arc<State>> {
        self.equipment.states.borrow().values().cloned().collect()
    }

    /// Stops the first deployment, whose store may be damaged by now, and adds the encrypted one.
    async fn add_deployment(&self) -> Result<(), Violation> {
        let first = names::deployment().ok_or_else(|| failed("there is no deployment"))?;
        let add = AddDeployment {
            name: self.name.clone(),
            uri: self.world.parts.source_uri().to_owned(),
            snapshot_interval_seconds: Some(3600),
            encrypt: Some(true),
            stop_balancer: false,
            filter: None,
        };

        let began = Instant::now();
        for request in [UserRequest::Active(first, false), UserRequest::Add(add)] {
            // A conflict means that an earlier request was carried out and only its answer was lost.
            while !matches!(
                user_actions::ask(self.world, 0, request.clone()).await,
                Some((200 | 409, _))
            ) {
                if began.elapsed() > LIVENESS {
                    return Err(Violation::Stuck(LIVENESS.as_secs(), format!("{request:?} is rejected")));
                }
                sleep(TURN).await;
            }
        }
        Ok(())
    }

    /// Writes to the source without end, and never so that a follower would pause for long.
    async fn write(&self) -> ! {
        let mut rng = self.world.parts.rng("lasting workload");
        let draw = WorkloadDraw {
            ddl: 0,
            transactions: 0,
            ..self.world.parts.draw.workload.clone()
        };
        loop {
            sleep(2 * TURN).await;
            for (_, source) in &self.sets {
                let mut source = set::lock(source);
                if source.role != Role::ConfigServers {
                    workload::step(&mut source, &mut rng, &draw);
                }
            }
        }
    }

    async fn strike(&self, faults: &LastingFaults, rng: &mut SmallRng) -> Result<(), Violation> {
        trace::line(&format!("lasting faults: {faults:?}"));
        let World { parts, daemons, .. } = &**self.world;

        // A daemon keeps the data keys that it has opened, so it misses its master key only after a restart. No daemon starts
        // without its store, so the other faults come afterwards.
        let mut restarted = Vec::new();
        for daemon in daemons {
            let mut daemon = daemon.borrow_mut();
            if let Some(obstacle) = faults.obstacles.get(&(daemon.name(), Service::MasterKey)) {
                parts.obstacles.set(daemon.name(), Service::MasterKey, *obstacle);
                self.equipment.states.borrow_mut().remove(daemon.name());
                daemon.kill(rng.next_u64());
                daemon.boot(parts);
                restarted.push(daemon.name());
            }
        }
        let began = Instant::now();
        while !restarted
            .iter()
            .all(|name| self.equipment.states.borrow().contains_key(name))
        {
            if began.elapsed() > LIVENESS {
                return Err(Violation::Stuck(
                    LIVENESS.as_secs(),
                    "a daemon does not start".to_owned(),
                ));
            }
            sleep(TURN).await;
        }

        for ((machine, service), obstacle) in &faults.obstacles {
            parts.obstacles.set(machine, service.clone(), *obstacle);
        }
        for (machine, flush_ms) in &faults.slow_disks {
            trace::mark("lasting: slow disk");
            parts.obstacles.slow_down(machine, *flush_ms);
        }
        for machine in &faults.hung_disks {
            parts.obstacles.slow_down(machine, u32::MAX.into());
        }
        for (from, to) in &faults.cut_links {
            parts.network.interrupt(from, to);
        }
        for (machine, error_ms) in &faults.wrong_clocks {
            self.world.clock_of(machine).inspect(|clock| clock.jump(*error_ms));
        }

        // What was under way before may still arrive.
        sleep(2 * TURN).await;
        Ok(())
    }

    /// The present of the source, and of the checks.
    fn goal(&self) -> Goal {
        let newest = |source: &Shared| {
            let source = set::lock(source);
            source.oplog.position(source.oplog.count()).ts
        };
        let states = self.states();
        let last_check = |id: &ReplicaSetId| {
            let known = states.iter().filter_map(|state| state.integrity_of(id));
            known.flat_map(|known| known.checks.keys().copied()).max().unwrap_or(0)
        };
        Goal {
            positions: self
                .sets
                .iter()
                .map(|(id, source)| (id.clone(), newest(source)))
                .collect(),
            checks: self.sets.iter().map(|(id, _)| (id.clone(), last_check(id))).collect(),
        }
    }

    /// The first replica set whose oplog has not been acknowledged beyond the goal.
    fn without_oplog<'g>(&self, goal: &'g Goal) -> Option<&'g ReplicaSetId> {
        let oracle = &self.world.parts.oracle;
        let mut all = goal.positions.iter();
        let behind = all.find(|(id, at)| oracle.acknowledged_tip(id).is_none_or(|tip| tip.ts <= **at));
        behind.map(|(id, _)| id)
    }

    /// The first work that has not got past the goal, in the order in which one needs the other.
    fn undone(&self, goal: &Goal) -> Option<Undone> {
        let states = self.states();
        let any = |holds: &dyn Fn(&State) -> bool| states.iter().any(|state| holds(state));
        let undone = |what: String, request| Some(Undone { what, request });
        if let Some(id) = self.without_oplog(goal) {
            return undone(format!("no new oplog of {id} is stored"), None);
        }

        for (id, at) in &goal.positions {
            let has_snapshot = |state: &State| {
                let mut images = state
                    .snapshots_of(id)
                    .filter_map(|(_, snapshot)| snapshot.image.as_ref());
                images.any(|image| image.at.ts > *at)
            };
            if !any(&has_snapshot) {
                let request = UserRequest::Snapshot(self.name.clone());
                return undone(format!("{id} has no new snapshot"), Some(request));
            }
        }

        for (id, number) in &goal.checks {
            let is_checked = |state: &State| {
                let mut checks = state.integrity_of(id).into_iter().flat_map(|known| &known.checks);
                checks.any(|(other, check)| other > number && check.standing.state == CheckState::Finished)
            };
            if !any(&is_checked) {
                let request = bit_rot::every_byte(self.name.clone(), self.world.parts.named(id));
                return undone(format!("no new check of {id} has finished"), Some(request));
            }
        }

        let newest = goal.positions.values().max().copied();
        let has_followed = |state: &State| self.followers(state).any(|(.., following)| following.at > newest);
        if !any(&has_followed) {
            let what = "the follower has not advanced".to_owned();
            return undone(what, self.request_for_follower(&states));
        }

        for (id, at) in &goal.positions {
            let is_copied = |state: &State| {
                let mut reaches = state.copies.values().filter_map(|copy| copy.sets.get(id));
                reaches.any(|reach| reach.restorable_to > Some(*at))
            };
            if !any(&is_copied) {
                return undone(format!("the copy of {id} has not advanced"), None);
            }
        }
        None
    }

    /// The followers of this phase. The first deployment may have left one that has failed.
    fn followers<'s>(&'s self, state: &'s State) -> impl Iterator<Item = (u64, &'s Restore, &'s Following)> {
        followers::current(state).filter(|(_, restore, _)| *restore.replica_set.deployment() == self.name)
    }

    /// Orders the follower, or accepts a loss that the workload has caused. A follower that has failed gets no help.
    fn request_for_follower(&self, states: &[Arc<State>]) -> Option<UserRequest> {
        let mut is_ordered = false;
        for state in states {
            for (id, restore, following) in self.followers(state) {
                is_ordered = true;
                if restore.state == RestoreState::Running && following.pause(id, state, &self.name).is_some() {
                    return Some(UserRequest::Resume(id));
                }
            }
        }
        (!is_ordered).then(|| UserRequest::Follow(self.name.clone()))
    }

    /// Takes one turn, and judges what has happened in it.
    async fn watch(&self, assignments: &mut Assignments) -> Result<(), Violation> {
        sleep(TURN).await;
        for state in self.states() {
            assignments.state(&state, &self.name)?;
        }

        // Only the last state of the target is judged here. `follow.rs` judges each.
        let history = &mut self.equipment.target.lock().history;
        history.drain(..history.len().saturating_sub(1));
        self.world.parts.oracle.violation().map_or(Ok(()), Err)
    }

    /// Waits until all work has got past the goal. Meanwhile the user asks for what is next, at one daemon after the other.
    async fn achieve(&self, goal: &Goal, assignments: &mut Assignments, limit: Duration) -> Result<(), Violation> {
        let asking = async {
            for daemon in (0..self.world.daemons.len()).cycle() {
                let Some(request) = self.undone(goal).and_then(|undone| undone.request) else {
                    sleep(TURN).await;
                    continue;
                };
                let answer = timeout(USER_PATIENCE, user_actions::ask(self.world, daemon, request)).await;
                match answer.ok().flatten() {
                    Some((200, _)) => sleep(3 * TURN).await,
                    Some((status, body)) => trace::line(&format!("user: {status} {}", String::from_utf8_lossy(&body))),
                    None => {}
                }
                sleep(TURN).await;
            }
        };

        let began = Instant::now();
        let waiting = async {
            while let Some(undone) = self.undone(goal) {
                if began.elapsed() > limit {
                    return Err(Standstill::Undone(limit.as_secs(), undone.what).into());
                }
                self.watch(assignments).await?;
            }
            Ok(())
        };
        match select(Box::pin(waiting), Box::pin(asking)).await {
            Either::Left((achieved, _)) => achieved,
            Either::Right(_) => Err(failed("there is no daemon")),
        }
    }

    async fn expect_progress(&self, is_prompt: bool, limit: Duration) -> Result<(), Violation> {
        let (began, goal) = (Instant::now(), self.goal());
        let assignments = &mut Assignments::default();

        while is_prompt && let Some(id) = self.without_oplog(&goal) {
            if began.elapsed() > MOVES_WITHIN {
                let what = format!("no new oplog of {id} is stored");
                return Err(Standstill::Undone(MOVES_WITHIN.as_secs(), what).into());
            }
            self.watch(assignments).await?;
        }
        self.achieve(&goal, assignments, limit).await?;

        while began.elapsed() < LASTS_AT_LEAST {
            self.watch(assignments).await?;
        }
        Ok(())
    }

    async fn expect_progress_or_alert(&self, faults: &LastingFaults) -> Result<(), Violation> {
        let (began, goal) = (Instant::now(), self.goal());
        let assignments = &mut Assignments::default();
        while began.elapsed() < LASTS_AT_LEAST {
            self.watch(assignments).await?;
        }
        if !faults.allow_notifications(&self.layout) {
            return Ok(());
        }

        while let Some(stopped) = self.without_oplog(&goal) {
            let notifications = self.equipment.pager.notifications();
            if progress::is_stop_reported(&notifications, &self.name) {
                trace::mark("lasting: a stop was reported");
                break;
            }
            if began.elapsed() > TOLD_WITHIN {
                let told = notifications
                    .iter()
                    .map(|alert| format!("{:?} {}", alert.event, alert.id));
                return Err(Standstill::Untold(stopped.to_string(), TOLD_WITHIN.as_secs(), told.collect()).into());
            }
            self.watch(assignments).await?;
        }
        Ok(())
    }

    /// Compares the stored oplog and the follower's target with the source. Nothing changes either meanwhile.
    async fn check_data(&self) -> Result<(), Violation> {
        self.world.end();
        let oracle = &self.world.parts.oracle;
        if let Some(target) = self.equipment.target.lock().history.last() {
            StandbyOracle::default().state(target, oracle.sets())?;
        }

        let states = self.states();
        let wrapped = states
            .iter()
            .find_map(|state| state.deployments.get(&self.name)?.key.clone());
        let wrapped = wrapped.ok_or_else(|| failed("the deployment is not encrypted"))?;
        let keyring = Keyring::new(KeyService(Obstacles::default().of("oracle")));
        let key = keyring.open(&self.name, &wrapped).await.map_err(failed)?;
        let entropy = Host::real().map_err(failed)?.entropy;
        let objects = Arc::new(SealedObjects::new(Arc::new(oracle.store().bare()), key, entropy));

        for (id, source) in &self.sets {
            let records = states.iter().filter_map(|state| state.replica_sets.get(id));
            let newest = records.map(|record| record.incarnation.0).max().unwrap_or(0);
            let stored = chain::check(objects.clone(), id, (1..=newest).map(Incarnation), source).await?;
            oracle.acknowledged_within(id, &stored)?;
        }
        Ok(())
    }
}
