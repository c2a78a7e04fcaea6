//! The world: the machines, the source, the network, and their faults.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::agent::AgentMachine;
use crate::disk::Health;
use crate::machine::Machine;
use crate::mongo::cluster::{Cluster, TICK};
use crate::mongo::set::Role;
use crate::mongo::{Mongo, Shared, set, workload};
use crate::names::{AGENTS, DAEMONS};
use crate::network::{Network, Peer};
use crate::oracle::Oracle;
use crate::parts::Parts;
use crate::scenario::Draw;
use crate::store::Store;
use crate::time::{self, Clock};
use crate::trace;

/// Creates the source, with its data before the backup begins.
fn source(draw: &Draw, seed: impl Fn(&str) -> u64) -> (Vec<Shared>, Option<Cluster>) {
    let Some(drawn) = &draw.cluster else {
        let mut mongo = Mongo::new(seed("mongo"), "rs0", Role::Plain, draw.mongo.clone());
        let mut rng = SmallRng::seed_from_u64(seed("before"));
        workload::prepare(&mut mongo, &mut rng, &draw.workload);
        return (vec![std::sync::Arc::new(parking_lot::Mutex::new(mongo))], None);
    };
    let cluster = Cluster::new(&seed, drawn, &draw.mongo);
    for (at, shard) in cluster.shards.iter().enumerate() {
        let mut rng = SmallRng::seed_from_u64(seed(&format!("before {at}")));
        workload::prepare(&mut set::lock(shard), &mut rng, &draw.workload);
    }
    let sets = cluster.sets();
    sets.iter().for_each(|set| set::lock(set).level());
    (sets, Some(cluster))
}

/// A simulated world.
pub struct World {
    /// The parts that all share.
    pub parts: Parts,
    /// The daemons' machines.
    pub daemons: Vec<Rc<RefCell<Machine>>>,
    /// The agents' machines.
    pub agents: Vec<Rc<RefCell<AgentMachine>>>,
    /// The machines of the agents that join for the phase of lasting faults.
    pub standby_agents: RefCell<Vec<AgentMachine>>,
    /// The sharded cluster that the replica sets belong to.
    pub cluster: Option<Rc<RefCell<Cluster>>>,
    /// Faults go on while this is true.
    pub faults: Rc<std::cell::Cell<bool>>,
    /// Whether bits have flipped in the store.
    pub rotten: std::cell::Cell<bool>,
    /// Whether the deployment was added and its schedule set.
    pub is_protected: std::cell::Cell<bool>,
    /// Whether a user stopped the deployment and restarted it. A stop whose answer was lost may take effect after the
    /// restart.
    pub was_stopped: std::cell::Cell<bool>,
    /// Whether a node is being replaced.
    pub replacing: std::cell::Cell<bool>,
    /// By how much all clocks are wrong, until that fault or all faults end.
    pub time_server_error_ms: std::cell::Cell<i64>,
}

impl World {
    /// Builds and starts a world. Must be called within a `LocalSet`, on a runtime with paused time.
    pub fn begin(draw: Draw) -> World {
        let draw = Rc::new(draw);
        let seed = |name: &str| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(&draw.seed.to_le_bytes()).update(name.as_bytes());
            u64::from_le_bytes(hasher.finalize().as_bytes()[..8].try_into().unwrap_or_default())
        };
        let (sets, cluster) = source(&draw, seed);
        let store = Store::new(seed("store"), draw.store);
        let parts = Parts {
            network: Network::start(seed("network"), draw.network),
            oracle: Oracle::new(store, sets),
            copy: draw.has_copy.then(|| Store::new(seed("copy"), crate::copy::FAULTS)),
            target: draw.has_target.then(Default::default),
            pager: draw.has_channels.then(Default::default),
            draw: draw.clone(),
            health: Health::default(),
            obstacles: Default::default(),
            equipment: Rc::default(),
        };
        let mut clocks = parts.rng("clocks");
        let mut clock = || {
            let (offset, drift) = draw.clock;
            Clock::new(
                clocks.random_range(-offset..=offset),
                clocks.random_range(-drift..=drift),
            )
        };
        let daemons = (0..draw.daemons)
            .map(|at| Rc::new(RefCell::new(Machine::new(at, clock(), draw.tuning(), draw.upgrade(at)))));
        let daemons: Vec<_> = daemons.collect();
        let agents = (0..draw.agents).map(|at| Rc::new(RefCell::new(AgentMachine::new(at, clock(), &draw))));
        let world = World {
            agents: agents.collect(),
            standby_agents: RefCell::default(),
            daemons,
            cluster: cluster.map(|cluster| Rc::new(RefCell::new(cluster))),
            faults: Rc::new(std::cell::Cell::new(true)),
            rotten: std::cell::Cell::new(false),
            is_protected: std::cell::Cell::new(false),
            was_stopped: std::cell::Cell::new(false),
            replacing: std::cell::Cell::new(false),
            time_server_error_ms: std::cell::Cell::new(0),
            parts,
        };
        for daemon in &world.daemons {
            daemon.borrow_mut().boot(&world.parts);
        }
        for agent in &world.agents {
            agent.borrow_mut().boot(&world.parts);
        }
        world.keep_running();
        world.run_source();
        world
    }

    /// Restarts every process that ends by itself, as a service manager would.
    fn keep_running(&self) {
        let (daemons, parts) = (self.daemons.clone(), self.parts.clone());
        crate::process::spawn(async move {
            let mut rng = parts.rng("service manager");
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                for daemon in &daemons {
                    let ended = daemon
                        .borrow()
                        .process
                        .as_ref()
                        .is_some_and(|process| !process.is_alive());
                    if ended {
                        let mut daemon = daemon.borrow_mut();
                        daemon.kill(rng.next_u64());
                        trace::line(&format!("{} is started again", daemon.name()));
                        daemon.boot(&parts);
                    }
                }
            }
        });
    }

    fn run_source(&self) {
        for set in self.parts.oracle.sets() {
            self.run_set(set.clone());
        }
        if let Some(cluster) = &self.cluster {
            let (cluster, faults) = (cluster.clone(), self.faults.clone());
            crate::process::spawn(async move {
                loop {
                    tokio::time::sleep(TICK).await;
                    cluster.borrow_mut().tick(faults.get());
                    if !faults.get() {
                        // A late election may have rolled back the end of a transaction.
                        cluster.borrow().finish();
                    }
                }
            });
        }
    }

    fn run_set(&self, source: Shared) {
        let (role, stream) = {
            let set = set::lock(&source);
            let stream = match set.role {
                Role::Plain => "workload".to_owned(),
                _ => format!("workload {}", set.name),
            };
            (set.role, stream)
        };
        let ticking = source.clone();
        crate::process::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(40)).await;
                set::lock(&ticking).tick();
            }
        });
        if role == Role::ConfigServers || self.parts.draw.workload.rate == 0 {
            return;
        }
        let (parts, faults) = (self.parts.clone(), self.faults.clone());
        crate::process::spawn(async move {
            let mut rng = parts.rng(&stream);
            let draw = &parts.draw.workload;
            while faults.get() {
                let pause = rng.random_range(1..=2000 / u64::from(draw.rate));
                tokio::time::sleep(Duration::from_millis(pause)).await;
                workload::step(&mut set::lock(&source), &mut rng, draw);
            }
            // The last step comes after the end of the faults, and may have prepared a transaction.
            workload::finish(&mut set::lock(&source));
        });
    }

    /// Kills a daemon, and restarts it after a while.
    pub async fn bounce_daemon(daemon: Rc<RefCell<Machine>>, parts: Parts, seed: u64, away: Duration) {
        trace::mark("daemon killed");
        trace::line(&format!("{} is killed", daemon.borrow().name()));
        daemon.borrow_mut().kill(seed);
        tokio::time::sleep(away).await;
        if daemon.borrow().process.is_none() {
            daemon.borrow_mut().boot(&parts);
        }
    }

    /// Kills an agent, and restarts it after a while.
    pub async fn bounce_agent(agent: Rc<RefCell<AgentMachine>>, parts: Parts, away: Duration) {
        trace::mark("agent killed");
        trace::line(&format!("a{} is killed", agent.borrow().at + 1));
        agent.borrow_mut().kill();
        tokio::time::sleep(away).await;
        if agent.borrow().process.is_none() {
            agent.borrow_mut().boot(&parts);
        }
    }

    /// Ends all faults: everything runs and answers from now on.
    pub fn heal(&self) {
        trace::line("the faults are over");
        self.faults.set(false);
        self.parts.network.heal();
        time::jump_all(-self.time_server_error_ms.take());
        self.parts.health.heal();
        self.parts.oracle.store().heal();
        for source in self.parts.oracle.sets() {
            set::lock(source).heal();
            if !set::lock(source).is_writable() {
                set::lock(source).elect();
            }
            workload::finish(&mut set::lock(source));
        }
        for daemon in &self.daemons {
            let mut daemon = daemon.borrow_mut();
            if daemon.is_old() {
                daemon.install();
                daemon.kill(0);
            }
            if daemon.process.is_none() {
                daemon.boot(&self.parts);
            }
        }
        for agent in &self.agents {
            let mut agent = agent.borrow_mut();
            if agent.process.is_none() {
                agent.boot(&self.parts);
            }
        }
    }

    /// The clock of a machine.
    pub fn clock_of(&self, machine: Peer) -> Option<Clock> {
        if let Some(at) = DAEMONS.iter().position(|name| *name == machine) {
            return Some(self.daemons.get(at)?.borrow().clock.clone());
        }

        let at = AGENTS.iter().position(|name| *name == machine)?;
        match self.agents.get(at) {
            Some(agent) => Some(agent.borrow().clock.clone()),
            None => Some(self.standby_agents.borrow().get(at - self.agents.len())?.clock.clone()),
        }
    }

    /// Ends every process.
    pub fn end(&self) {
        self.standby_agents.borrow_mut().iter_mut().for_each(AgentMachine::kill);
        for agent in &self.agents {
            agent.borrow_mut().kill();
        }
        for daemon in &self.daemons {
            daemon.borrow_mut().kill(0);
        }
    }
}
