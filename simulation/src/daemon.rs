//! A daemon: production code in a simulated process, from control state and tasks to heads and stores.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_api::{Api, Environment, StartOptions};
use headwater_cluster::{Addresses, Control, Program};
use headwater_config::{Settings, Sources};
use headwater_daemon_context::settings::LossLimits;
use headwater_daemon_context::settings::{GroomRules, Tuning};
use headwater_host::memory::MemoryDisk;
use headwater_host::real::TlsAcceptor;
use headwater_host::{ExitReason, Host, Kv};
use headwater_model::{BackupState, KeyRole};
use headwater_protocol::admin::Status;
use headwater_protocol::internal::ClusterKey;
use headwater_store::backend::bucket::S3Bucket;
use headwater_store::backend::open::{OpenedStores, StoreUris};
use headwater_store::objects::Objects;
use headwater_store::oplog_store::MergeSettings;
use headwater_store::pack::groom::Thresholds;

use crate::alarm::Pager;
use crate::disk::{Full, SimKv};
use crate::http_client::DaemonWire;
use crate::http_server::SimulatedServer;
use crate::lasting::equipment::{KeyService, PagerClient};
use crate::mutants::{self, Mutant};
use crate::names::{AGENT_KEY, DAEMONS, USER_KEY};
use crate::network::Peer;
use crate::obstacles::{OwnObstacles, Service};
use crate::oracle::raft::Owner;
use crate::oracle::{Oracle, Violation, level, own_disk};
use crate::parts::Parts;
use crate::process::KillSwitch;
use crate::scenario::TuningDraw;
use crate::target::Link;
use crate::{time, trace};
use headwater_store::sealed::Keyring;

/// One run of a daemon.
pub(crate) struct Run {
    pub(crate) name: Peer,
    pub(crate) founder: bool,
    pub(crate) process: u64,
    pub(crate) seed: u64,
    pub(crate) disk: (MemoryDisk, Full),
    /// The disk it runs with: the number of the machine, and how many disks that had before.
    pub(crate) owner: Owner,
    /// The key of a value on that disk with a flipped bit.
    pub(crate) rotten: Option<Vec<u8>>,
    pub(crate) tuning: TuningDraw,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) locked_buckets: Vec<S3Bucket>,
    /// Whether it acts as a release with feature level 1.
    pub(crate) old: bool,
    pub(crate) parts: Parts,
}

impl Run {
    pub(crate) async fn main(self, mut host: Host, life: KillSwitch) {
        let of_equipment = self.parts.equipment.get().map(|equipment| &equipment.target);
        if let Some(server) = of_equipment.or(self.parts.target.as_ref()) {
            let random = self.parts.rng(&format!("link {}", self.process));
            host.target_transport = Some(Arc::new(Link::new(
                server.clone(),
                life.clone(),
                self.obstacles(),
                random,
            )));
        }

        if let Err(why) = self.serve(&host, &life).await {
            if self.rotten.is_some() {
                trace::mark("disk: refused for damage");
            }
            host.exit.exit(ExitReason::Defect(why));
        }
    }

    fn obstacles(&self) -> OwnObstacles {
        self.parts.obstacles.of(self.name)
    }

    async fn serve(&self, host: &Host, life: &KillSwitch) -> Result<(), String> {
        let draw = &self.parts.draw;
        let kv: Arc<dyn Kv> = Arc::new(SimKv::open(
            &self.disk,
            life.clone(),
            draw.disk,
            self.parts.health.clone(),
            self.parts.oracle.promises(self.owner),
            self.obstacles(),
            self.seed,
        ));
        let objects: Arc<dyn Objects> =
            self.parts
                .oracle
                .store()
                .door(life.clone(), self.process, (self.obstacles(), Service::Store));
        let wire = DaemonWire {
            from: self.name,
            socket: self.parts.network.socket(),
            life: life.clone(),
            addresses: Addresses::default(),
            key: ClusterKey::new("key of every daemon"),
            home: Arc::default(),
            host: host.clone(),
            old: self.old.then(|| self.parts.oracle.readable()),
        };
        let settings = self.settings()?;
        let env = Environment {
            host: host.clone(),
            disk: kv,
            stores: OpenedStores {
                stores: vec![(settings.store.clone(), objects.clone())],
                objects,
                backing_sets: Vec::new(),
                accepted_faults: Vec::new(),
            },
            places: StoreUris::one(settings.store.clone()),
            network: Arc::new(wire.clone()),
            tls: self.tls.clone(),
            scratch: None,
        };
        let options = StartOptions {
            address: self.name.to_owned(),
            bootstrap: self.is_bootstrapped(),
            keys: [
                (KeyRole::Admin, USER_KEY.to_owned()),
                (KeyRole::Agent, AGENT_KEY.to_owned()),
            ],
            log_entries: Some(self.tuning.images),
        };
        let control = Arc::<OnceLock<Control>>::default();
        let complete = |tuning| self.equipped(self.tuned(tuning, life), &control);
        let daemon = headwater_api::start(env, &settings, options, complete).await;
        let daemon = daemon.map_err(|error| error.to_string())?;
        control.get_or_init(|| daemon.control.clone());
        if let Some(key) = self.rotten.as_ref().filter(|_| life.is_alive()) {
            let daemon = self.name;
            let key = key.escape_ascii().to_string();
            self.parts.oracle.report(own_disk::Trusted { daemon, key });
        }
        self.watch(&daemon.control, life);
        let started = daemon.api.clone();
        let watched = (
            started.clone(),
            life.clone(),
            self.parts.oracle.clone(),
            (self.process, draw.daemons > 1),
        );
        crate::process::spawn(watch_status(watched));
        if draw.metrics {
            let (oracle, budget) = (self.parts.oracle.clone(), self.tuning.memtable_bytes);
            crate::process::spawn(watch_metrics(started.clone(), life.clone(), oracle, budget));
        }
        let others = headwater_service::PeerEndpoint {
            key: wire.key.clone(),
            cluster: daemon.cluster.clone(),
            node: daemon.control.node().0,
            server: daemon.server.clone(),
        };
        let wiring = headwater_service::wiring(started, others);
        let door = SimulatedServer::new(wiring, self.parts.oracle.clone(), life.clone()).await;
        self.parts.network.listen(self.name, move |from, request| {
            if let (Some(readable), Some(kind)) = (&wire.old, level::kind_of(&request.headers)) {
                readable.sent(wire.from, kind, &request.body);
            }
            door.answer(from, request)
        });
        std::future::pending().await
    }

    /// Whether all daemons have the same list of nodes and `--bootstrap`, as in Kubernetes: in half of the seeds.
    fn is_bootstrapped(&self) -> bool {
        self.parts.draw.daemons > 1 && self.parts.draw.seed % 4 < 2
    }

    /// The default settings, with the nodes to join.
    fn settings(&self) -> Result<Settings, String> {
        let sources = Sources {
            flags: Vec::new(),
            env: &|_| None,
            exists: &|_| false,
            file: None,
        };
        let all = DAEMONS.iter().take(self.parts.draw.daemons);
        let listed = all.filter(|name| self.is_bootstrapped() || !self.founder && **name != self.name);
        Ok(Settings {
            join: listed.map(|name| (*name).to_owned()).collect(),
            deletion_delay_seconds: self.parts.draw.deletion_delay_s,
            ..Settings::resolve(&sources).map_err(|error| error.to_string())?
        })
    }

    /// Small budgets and short intervals, so that a few minutes have every kind of work.
    fn tuned(&self, tuning: Tuning, life: &KillSwitch) -> Tuning {
        let of_equipment = self.parts.equipment.get().map(|equipment| &equipment.copy);
        let copy = of_equipment.or(self.parts.copy.as_ref()).into_iter();
        let copy = copy.map(|store| store.door(life.clone(), self.process, (self.obstacles(), Service::Copy)));
        Tuning {
            channels: self.parts.pager.as_ref().map(Pager::channels).unwrap_or_default(),
            locked_buckets: self.locked_buckets.clone(),
            copies: copy.map(|store| crate::copy::target(&self.parts.draw, store)).collect(),
            memtable_bytes: match mutants::is(Mutant::MemtableUnbounded) {
                true => 1 << 40,
                false => self.tuning.memtable_bytes,
            },
            recovery_image_seconds: self.tuning.recovery_image_seconds,
            window_image_entries: 50,
            loss: match mutants::is(Mutant::LossesUnseen) {
                true => LossLimits {
                    percent: 0,
                    within_s: 1,
                },
                false => LossLimits::default(),
            },
            maintenance_seconds: self.tuning.tend_seconds,
            merge: MergeSettings {
                segment_bytes: 200_000,
                min_slices: self.tuning.merge_slices,
                keep_slices: 8,
                keys_of: None,
            },
            groom: GroomRules {
                thresholds: Thresholds {
                    dead_min_bytes: 1,
                    ..Thresholds::default()
                },
                count_max_age_ms: 60_000,
                rest_ms: self.tuning.tend_seconds as i64 * 1000,
                erasure_period_min_ms: match mutants::is(Mutant::NothingErased) {
                    true => i64::MAX,
                    false => headwater_model::erasure::PERIOD_MIN_MS,
                },
            },
            // A repair would hide a head that is wrong from the oracles. The divergence drill requests comparisons.
            comparison_interval_s: 0,
            definitions_interval: Duration::ZERO,
            program: match self.old && !mutants::is(Mutant::LevelRaisedEarly) {
                true => Program::FIRST,
                false => Program::OWN,
            },
            ..tuning
        }
    }

    /// Adds the master key and the channel of the phase of lasting faults, once that has begun.
    fn equipped(&self, mut tuning: Tuning, control: &Arc<OnceLock<Control>>) -> Tuning {
        if let Some(equipment) = self.parts.equipment.get() {
            tuning.keyring = Keyring::new(KeyService(self.obstacles()));
            tuning.channels.all.push(Arc::new(PagerClient {
                pager: equipment.pager.clone(),
                obstacles: self.obstacles(),
                control: control.clone(),
            }));
        }
        tuning
    }

    /// Shows every new control state to the oracle.
    fn watch(&self, control: &Control, life: &KillSwitch) {
        let (oracle, life) = (self.parts.oracle.clone(), life.clone());
        // A single daemon has every acknowledged change even after a restart. One of several may start behind and catch up,
        // so each of its processes is judged by itself.
        let id = if self.parts.draw.daemons == 1 { 0 } else { self.process };
        let (mut states, control) = (control.watch(), control.clone());
        let (equipment, name) = (self.parts.equipment.clone(), self.name);
        crate::process::spawn(async move {
            loop {
                let state = states.borrow_and_update().clone();
                if life.is_alive() {
                    oracle.state(id, &state);
                    oracle.figures(control.figures());
                    if let Some(equipment) = equipment.get() {
                        equipment.states.borrow_mut().insert(name, state);
                    }
                }
                if states.changed().await.is_err() {
                    return;
                }
            }
        });
    }
}

async fn watch_status((api, life, oracle, (process, several)): (Arc<Api>, KillSwitch, Oracle, (u64, bool))) {
    let mut was_stuck = false;
    loop {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        // Right after a pause of the process, its actors have not run yet.
        match api.cluster.live() {
            Err(refusal) if was_stuck && life.is_alive() => oracle.report(Violation::Stuck(0, refusal.message)),
            live => was_stuck = live.is_err(),
        }
        let asked_ms = time::elapsed_ms();
        if let Ok(mut status) = api.status.status().await
            && life.is_alive()
        {
            if mutants::is(Mutant::ShownAsProtected) {
                embellish(&mut status);
            }
            oracle.status(process, several, asked_ms, &status);
        }
    }
}

/// Changes the status as a faulty daemon would show it that computes the lag from old news of the source.
fn embellish(status: &mut Status) {
    for set in &mut status.replica_sets {
        set.lag_seconds = Some(0);
        set.state = Some(BackupState::Protected);
    }
}

async fn watch_metrics(api: Arc<Api>, life: KillSwitch, oracle: Oracle, budget: usize) {
    loop {
        tokio::time::sleep(Duration::from_millis(700)).await;
        let metrics = api.metrics.metrics().await;
        if life.is_alive() {
            oracle.metrics(&metrics, budget);
        }
    }
}
