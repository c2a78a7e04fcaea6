//! A daemon: production code in a simulated process, from control state and tasks to heads and stores.

use std::sync::Arc;
use std::time::Duration;

use headwater_actors::enrol::{self, JoinOptions, NodeIdentity};
use headwater_actors::{Backup, Eras, GroomRules, NodeContext, Outlines, Tuning};
use headwater_cluster::{Addresses, Control, NodeId, Program, Settings};
use headwater_host::memory::MemoryDisk;
use headwater_host::{ExitReason, Host, Kv};
use headwater_model::{BackupState, KeyRole};
use headwater_protocol::admin::Status;
use headwater_protocol::internal::{ClusterKey, STRANGERS};
use headwater_store::objects::Objects;
use headwater_store::oplog_store::MergeSettings;
use headwater_store::pack::groom::Thresholds;

use crate::disk::{Full, SimKv};
use crate::http_client::DaemonWire;
use crate::http_server::SimulatedServer;
use crate::mutants::{self, Mutant};
use crate::names::{AGENT_KEY, DAEMONS, USER_KEY};
use crate::network::Peer;
use crate::oracle::raft::Owner;
use crate::oracle::{Oracle, level, own_disk};
use crate::parts::Parts;
use crate::process::KillSwitch;
use crate::scenario::TuningDraw;
use crate::{time, trace};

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
    /// Whether it acts as a release with feature level 1.
    pub(crate) old: bool,
    pub(crate) parts: Parts,
}

impl Run {
    pub(crate) async fn main(self, host: Host, life: KillSwitch) {
        if let Err(why) = self.serve(&host, &life).await {
            if self.rotten.is_some() {
                trace::mark("disk: refused for damage");
            }
            host.exit.exit(ExitReason::Defect(why));
        }
    }

    async fn serve(&self, host: &Host, life: &KillSwitch) -> Result<(), String> {
        let draw = &self.parts.draw;
        let kv: Arc<dyn Kv> = Arc::new(SimKv::open(
            &self.disk,
            life.clone(),
            draw.disk,
            self.parts.health.clone(),
            self.parts.oracle.promises(self.owner),
            self.seed,
        ));
        let objects: Arc<dyn Objects> = self.parts.oracle.store().door(life.clone(), self.process);
        let addresses = Addresses::default();
        let wire = DaemonWire {
            from: self.name,
            socket: self.parts.network.socket(),
            life: life.clone(),
            addresses: addresses.clone(),
            key: ClusterKey::new("key of every daemon"),
            home: Arc::default(),
            host: host.clone(),
            old: self.old.then(|| self.parts.oracle.readable()),
        };
        let program = match self.old && !mutants::is(Mutant::LevelRaisedEarly) {
            true => Program::FIRST,
            false => Program::OWN,
        };
        let options = JoinOptions {
            address: self.name.to_owned(),
            ask: self.strangers(&addresses),
            program,
        };
        let enrolled = enrol::join(host, &kv, &*objects, &options, &wire, &addresses).await;
        let NodeIdentity { identity, node, voters } = enrolled.map_err(|e| e.to_string())?;
        let claimed = enrol::claim_separate_stores(&kv, &*objects, [], &identity).await;
        claimed.map_err(|e| e.to_string())?;
        // This cannot fail: a process starts its daemon once.
        let _ = wire.home.set((identity.cluster.clone(), node.0));
        let settings = Settings {
            entries_between_images: self.tuning.images.0,
            entries_kept: self.tuning.images.1,
            ..Settings::among(voters, Arc::new(wire.clone()))
        };
        let control = Control::start(host, kv, node, settings);
        let control = control.await.map_err(|e| e.to_string())?;
        if let Some(key) = self.rotten.as_ref().filter(|_| life.is_alive()) {
            let daemon = self.name;
            let key = key.escape_ascii().to_string();
            self.parts.oracle.report(own_disk::Trusted { daemon, key });
        }
        tokio::task::spawn_local(addresses.follow(control.clone()));
        self.watch(&control, life);
        let ground = NodeContext {
            host: host.clone(),
            control,
            objects,
            node,
            outlines: Outlines::default(),
            eras: Eras::default(),
            readers: Default::default(),
            tuning: Tuning {
                memtable_bytes: match mutants::is(Mutant::MemtableUnbounded) {
                    true => 1 << 40,
                    false => self.tuning.memtable_bytes,
                },
                recovery_image_seconds: self.tuning.recovery_image_seconds,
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
                },
                // A repair would hide a head that is wrong from the oracles. The divergence drill requests comparisons.
                comparison_interval_s: 0,
                definitions_interval: Duration::ZERO,
                scratch: None,
                threads: 0,
                cluster: identity.cluster.clone(),
                address: Some(options.address),
                seeds: options.ask,
                program,
                ..Tuning::default()
            },
        };
        let started = Backup::start(ground).await.map_err(|refusal| refusal.message)?;
        let watched = (
            started.clone(),
            life.clone(),
            self.parts.oracle.clone(),
            (self.process, draw.daemons > 1),
        );
        tokio::task::spawn_local(watch_status(watched));
        if draw.metrics {
            let (oracle, budget) = (self.parts.oracle.clone(), self.tuning.memtable_bytes);
            tokio::task::spawn_local(watch_metrics(started.clone(), life.clone(), oracle, budget));
        }
        tokio::task::spawn_local(admit(started.clone()));
        let others = headwater_service::PeerEndpoint {
            key: wire.key.clone(),
            cluster: identity.cluster,
            node: node.0,
            server: started.server(),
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

    /// The nodes that it asks to join the cluster, under placeholder numbers that no real node has.
    fn strangers(&self, addresses: &Addresses) -> Vec<NodeId> {
        if self.founder {
            return Vec::new();
        }
        let others = DAEMONS
            .iter()
            .take(self.parts.draw.daemons)
            .filter(|name| **name != self.name);
        let others: Vec<(u64, String)> = (STRANGERS..).zip(others.map(|name| (*name).to_owned())).collect();
        let ids = others.iter().map(|(id, _)| NodeId(*id)).collect();
        addresses.know(others);
        ids
    }

    /// Shows every new control state to the oracle.
    fn watch(&self, control: &Control, life: &KillSwitch) {
        let (oracle, life) = (self.parts.oracle.clone(), life.clone());
        // A single daemon has every acknowledged change even after a restart. One of several may start behind and catch up,
        // so each of its processes is judged by itself.
        let id = if self.parts.draw.daemons == 1 { 0 } else { self.process };
        let (mut states, control) = (control.watch(), control.clone());
        tokio::task::spawn_local(async move {
            loop {
                let state = states.borrow_and_update().clone();
                if life.is_alive() {
                    oracle.state(id, &state);
                    oracle.figures(control.figures());
                }
                if states.changed().await.is_err() {
                    return;
                }
            }
        });
    }
}

/// Registers the API keys, which works as soon as there is a leader.
async fn admit(backup: Backup) {
    for (key, role, name) in [
        (USER_KEY, KeyRole::Admin, "users"),
        (AGENT_KEY, KeyRole::Agent, "agents"),
    ] {
        while backup.admit(key, role, name).await.is_err() {
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}

async fn watch_status((backup, life, oracle, (process, several)): (Backup, KillSwitch, Oracle, (u64, bool))) {
    loop {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let asked_ms = time::elapsed_ms();
        if let Ok(mut status) = backup.status().await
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

async fn watch_metrics(backup: Backup, life: KillSwitch, oracle: Oracle, budget: usize) {
    loop {
        tokio::time::sleep(Duration::from_millis(700)).await;
        let metrics = backup.metrics().await;
        if life.is_alive() {
            oracle.metrics(&metrics, budget);
        }
    }
}
