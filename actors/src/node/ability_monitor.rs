//! The actor that finds out whether this daemon has what the work of an owner and of the leader needs. The others learn the result
//! when they ping it.
//!
//! While all is well, its probes are rare and only read. Once any daemon has trouble, every daemon probes everything thoroughly, so
//! that the leader has proofs when that trouble has lasted.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_cluster::{State, data_keys, needs};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::reach::{self, CopyProbe, Effort, Finding};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_follow::daemon::target_probe::TargetProbe;
use headwater_host::ability::PROBE_EVERY;
use headwater_model::MasterKeyId;
use headwater_model::ability::Need;
use headwater_store::objects::Objects;
use tokio::time::Instant;

use crate::node::failure_detector::Peers;
use crate::tree::{ActorSlot, Role, Supervised};

/// The pause between two probes while all is well. With the time for two that fail, work moves within a minute.
const ROUTINE_EVERY: Duration = Duration::from_secs(15);
/// The pause between two requests to a key service while all is well. That costs three cents a month at Amazon.
const REMOTE_KEYS_EVERY: Duration = Duration::from_secs(5 * 60);

/// How one need is probed.
enum Probe {
    Stores(Vec<Arc<dyn Objects>>),
    Disk,
    MasterKey(MasterKeyId),
    KeySource(MasterKeyId),
    Copy(Rc<CopyProbe>),
    /// The cluster has a copy that the settings of this daemon lack.
    UnknownCopy,
    Target {
        probe: TargetProbe,
        is_own_work: bool,
    },
}

impl Probe {
    async fn run(self, ctx: &NodeContext, effort: Effort) -> Finding {
        match self {
            Probe::Stores(stores) => reach::stores(ctx, &stores, effort).await,
            Probe::Disk if ctx.control.disk_hangs() => Finding::Failed("an fsync does not end".to_owned()),
            Probe::Disk => Finding::Proved,
            Probe::MasterKey(master) => reach::master_key(ctx, &ctx.control.state(), &master).await,
            Probe::KeySource(master) => reach::key_source(ctx, &master).await,
            Probe::Copy(copy) => copy.run(ctx, effort).await,
            Probe::UnknownCopy => Finding::Failed("store.copies of this daemon does not have it".to_owned()),
            Probe::Target { probe, .. } => probe.run(&ctx.host).await,
        }
    }

    /// Whether it runs while all is well. A single daemon has nobody to hand work to, and an idle one leaves targets alone.
    fn is_routine(&self, daemons: usize) -> bool {
        match self {
            Probe::Disk | Probe::MasterKey(_) | Probe::KeySource(_) | Probe::UnknownCopy => true,
            Probe::Stores(_) | Probe::Copy(_) => daemons > 1,
            Probe::Target { is_own_work, .. } => daemons > 1 && *is_own_work,
        }
    }
}

pub(crate) struct AbilityMonitor {
    peers: Arc<Peers>,
    stores: Vec<Arc<dyn Objects>>,
    copies: Vec<Rc<CopyProbe>>,
    /// The probes under way. Each gives its need and when it began.
    running: FuturesUnordered<LocalBoxFuture<'static, (Need, Instant, Finding)>>,
    awaited: BTreeSet<Need>,
    /// What it has last logged as lacking.
    lacking: BTreeSet<Need>,
    next_routine: Instant,
    /// When the source of each master key was last asked.
    keys_asked: BTreeMap<Need, Instant>,
}

impl Supervised for AbilityMonitor {
    const NAME: &'static str = "ability monitor";
    const ROLE: Role = Role::Auxiliary;
    /// The stores are those of the daemon, unmonitored.
    type Args = (Arc<Peers>, Vec<Arc<dyn Objects>>);
    type Shared = ();

    async fn build((peers, stores): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let copies = peers.member.ctx.tuning.copies.iter().cloned();
        Ok(AbilityMonitor {
            copies: copies.map(CopyProbe::new).map(Rc::new).collect(),
            peers,
            stores,
            running: FuturesUnordered::new(),
            awaited: BTreeSet::new(),
            lacking: BTreeSet::new(),
            next_routine: Instant::now(),
            keys_asked: BTreeMap::new(),
        })
    }
}

impl AbilityMonitor {
    /// Everything that any work of the cluster needs now.
    fn probes(&self, state: &State) -> BTreeMap<Need, Probe> {
        let mut probes = BTreeMap::from([
            (Need::Store, Probe::Stores(self.stores.clone())),
            (Need::Disk, Probe::Disk),
        ]);
        for wrapped in state
            .deployments
            .values()
            .filter_map(|deployment| deployment.key.as_ref())
        {
            let master = wrapped.master.clone();
            probes.insert(Need::MasterKey(master.clone()), Probe::MasterKey(master));
        }

        for (_, wrapped) in data_keys::all(state) {
            let master = wrapped.master.clone();
            probes.insert(Need::KeySource(master.clone()), Probe::KeySource(master));
        }

        for name in state.copies.keys() {
            let own = self.copies.iter().find(|copy| copy.target().name == *name);
            let probe = own.cloned().map_or(Probe::UnknownCopy, Probe::Copy);
            probes.insert(Need::Copy(name.clone()), probe);
        }

        for (id, restore) in &state.restores {
            if let Some(probe) = TargetProbe::of(*id, restore) {
                let record = state.replica_sets.get(&restore.replica_set);
                let is_own_work = record.is_some_and(|record| self.peers.member.owns(record));
                probes.insert(Need::Target(*id), Probe::Target { probe, is_own_work });
            }
        }
        probes
    }

    /// Makes the watches those of the present needs, and shows them how the work fares.
    fn watch_work(&self, probes: &BTreeMap<Need, Probe>) {
        let mut watches = self.peers.own_abilities.lock();
        watches.retain(|need, _| probes.contains_key(need));

        for (need, probe) in probes {
            let watch = watches.entry(need.clone()).or_default();
            let health = match probe {
                Probe::Stores(_) => &self.peers.member.ctx.store_health,
                Probe::Copy(copy) => &copy.target().health,
                _ => continue,
            };
            // The health of a store already ignores short failures and short successes.
            match reach::failure_of_work(health) {
                Some(reason) => watch.work_failed(&reason),
                None => watch.work_ended(),
            }
        }
    }

    fn start_probes(&mut self, probes: BTreeMap<Need, Probe>, daemons: usize) {
        let has_trouble = self.peers.abilities().values().any(needs::has_trouble);
        let effort = if has_trouble { Effort::Thorough } else { Effort::Routine };
        let began = Instant::now();
        let is_routine_due = began >= self.next_routine;
        if is_routine_due {
            self.next_routine = began + ROUTINE_EVERY;
        }

        self.keys_asked.retain(|need, _| probes.contains_key(need));
        for (need, probe) in probes {
            let is_due = match probe {
                Probe::KeySource(_) => self.takes_turn_for_key(&need, began),
                _ => has_trouble || (is_routine_due && probe.is_routine(daemons)),
            };
            if is_due && self.awaited.insert(need.clone()) {
                let ctx = self.peers.member.ctx.clone();
                let probing = async move { (need, began, probe.run(&ctx, effort).await) };
                self.running.push(probing.boxed_local());
            }
        }
    }

    /// Whether the source of a master key is asked now. No work moves for it, so only its own trouble speeds its probes up.
    fn takes_turn_for_key(&mut self, need: &Need, now: Instant) -> bool {
        let tuning = &self.peers.member.ctx.tuning;
        let usual = if tuning.keyring.is_remote() {
            REMOTE_KEYS_EVERY
        } else {
            ROUTINE_EVERY
        };
        let pause = usual.min(tuning.probe_interval);
        let is_troubled =
            (self.peers.own_abilities.lock().get(need)).is_some_and(|watch| watch.ability().is_troubled());

        let is_due = is_troubled || self.keys_asked.get(need).is_none_or(|asked| now - *asked >= pause);
        if is_due {
            self.keys_asked.insert(need.clone(), now);
        }
        is_due
    }

    fn record(&mut self, need: &Need, began: Instant, finding: Finding) {
        self.awaited.remove(need);
        let mut watches = self.peers.own_abilities.lock();
        let Some(watch) = watches.get_mut(need) else { return };

        match &finding {
            Finding::Proved => watch.probe_passed(),
            Finding::Inconclusive => {}
            Finding::Failed(reason) => watch.probe_failed(began, reason),
        }
    }

    /// Logs what this daemon has begun or ceased to lack, whether a probe or the work has shown it.
    fn log_changes(&mut self) {
        let watches = self.peers.own_abilities.lock();
        self.lacking.retain(|need| watches.contains_key(need));

        for (need, watch) in watches.iter() {
            match watch.ability().inability() {
                Some(inability) if self.lacking.insert(need.clone()) => {
                    tracing::warn!("this daemon lacks {need}: {}", inability.reason);
                }
                None if self.lacking.remove(need) => tracing::info!("this daemon no longer lacks {need}"),
                _ => {}
            }
        }
    }
}

impl Work for AbilityMonitor {
    /// Starts the probes that are due, and takes the findings that arrive until the next round.
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let state = self.peers.member.ctx.control.state();
        if !state.cluster.is_empty() {
            let probes = self.probes(&state);
            self.watch_work(&probes);
            self.start_probes(probes, state.nodes.len());
        }
        drop(state);
        self.log_changes();

        let mut next_round = std::pin::pin!(tokio::time::sleep(PROBE_EVERY));
        loop {
            tokio::select! {
                biased;
                Some((need, began, finding)) = self.running.next() => self.record(&need, began, finding),
                () = &mut next_round => return Ok(NextStep::DONE),
            }
        }
    }
}
