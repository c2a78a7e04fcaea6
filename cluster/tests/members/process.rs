//! Members that can be killed as `kill -9` kills: their tasks stop where they are, their disk forgets what was not
//! flushed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{AbortHandle, Abortable, BoxFuture, FutureExt};
use headwater_cluster::{Command, Control, ControlError, Key, NodeId, Response, Settings};
use headwater_host::memory::{MemoryDisk, MemoryKv, MemoryNetwork};
use headwater_host::{Entropy, Exit, ExitReason, Host, Kv, KvError, Op, Pair, Spawn};
use headwater_model::KeyRole;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The tasks of one process.
struct Tasks {
    spawn: Arc<dyn Spawn>,
    running: Mutex<Vec<AbortHandle>>,
}

impl Spawn for Tasks {
    fn start(&self, future: BoxFuture<'static, ()>) {
        let (handle, registration) = AbortHandle::new_pair();
        self.running.lock().unwrap().push(handle);
        self.spawn.start(Abortable::new(future, registration).map(drop).boxed());
    }
}

/// Records why the process would have ended.
#[derive(Default)]
pub struct ExitReasons(pub Mutex<Vec<ExitReason>>);

impl Exit for ExitReasons {
    fn exit(&self, reason: ExitReason) {
        self.0.lock().unwrap().push(reason);
    }
}

struct Seeded(Mutex<StdRng>);

impl Entropy for Seeded {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().unwrap().fill_bytes(bytes);
    }
}

/// A disk whose flushes take time.
pub struct DelayedKv {
    pub kv: MemoryKv,
    pub flush_ms: Arc<AtomicU64>,
}

impl Kv for DelayedKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.kv.get(key)
    }

    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError> {
        self.kv.range(range, limit)
    }

    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError> {
        self.kv.last(range)
    }

    fn write(&self, batch: Vec<Op>) -> Result<(), KvError> {
        self.kv.write(batch)
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let kv = self.kv.clone();
        let delay = Duration::from_millis(self.flush_ms.load(Ordering::Relaxed));
        async move {
            tokio::time::sleep(delay).await;
            kv.flush().await
        }
        .boxed()
    }
}

pub struct Member {
    pub control: Control,
    pub exits: Arc<ExitReasons>,
    tasks: Arc<Tasks>,
}

/// Starts a member on `disk`.
pub async fn start(disk: &MemoryDisk, node: NodeId, settings: Settings) -> Result<Member, ControlError> {
    start_on(Arc::new(disk.open()), node, settings, rand::random()).await
}

/// Starts a member whose election timeouts follow from `seed`.
pub async fn start_on(kv: Arc<dyn Kv>, node: NodeId, settings: Settings, seed: u64) -> Result<Member, ControlError> {
    let real = Host::real().unwrap();
    let tasks = Arc::new(Tasks {
        spawn: real.spawn.clone(),
        running: Mutex::default(),
    });
    let exits = Arc::new(ExitReasons::default());
    let host = Host {
        spawn: tasks.clone(),
        exit: exits.clone(),
        entropy: Arc::new(Seeded(Mutex::new(StdRng::seed_from_u64(seed)))),
        ..real
    };
    let control = Control::start(&host, kv, node, settings).await?;
    Ok(Member { control, exits, tasks })
}

impl Member {
    /// Ends the process without a shutdown.
    pub fn kill(self, disk: &MemoryDisk, seed: u64) {
        disk.crash(seed);
        self.tasks.running.lock().unwrap().iter().for_each(AbortHandle::abort);
    }
}

pub fn key(n: u64) -> String {
    format!("{n:064x}")
}

pub fn add_key(n: u64) -> Command {
    Command::AddKey {
        id: key(n),
        key: Key {
            name: key(n).parse().unwrap(),
            role: KeyRole::Agent,
            scope: BTreeSet::new(),
            hash: key(n),
            expires_ms: None,
            created_by: None,
            person: None,
            created_ms: 0,
        },
    }
}

/// Three members on one network.
pub struct Trio {
    pub network: MemoryNetwork,
    pub disks: BTreeMap<NodeId, MemoryDisk>,
    pub members: BTreeMap<NodeId, Member>,
    pub settings: fn(Settings) -> Settings,
}

impl Trio {
    pub async fn start(settings: fn(Settings) -> Settings) -> Trio {
        let disks: BTreeMap<NodeId, MemoryDisk> = (1..=3).map(|id| (NodeId(id), MemoryDisk::new())).collect();
        let mut trio = Trio {
            network: MemoryNetwork::new(),
            disks,
            members: BTreeMap::new(),
            settings,
        };
        for id in [1, 2, 3].map(NodeId) {
            trio.boot(id).await;
        }
        trio
    }

    pub async fn boot(&mut self, id: NodeId) {
        let voters = self.disks.keys().map(|id| (*id, format!("member-{id}"))).collect();
        let settings = Settings::among(voters, Arc::new(self.network.transport(id.0)));
        let quick = Settings {
            heartbeat_ms: 50,
            election_min_ms: 250,
            election_max_ms: 500,
            submit_timeout: Duration::from_secs(2),
            ..settings
        };
        let member = start(&self.disks[&id], id, (self.settings)(quick)).await.unwrap();
        self.network.join(id.0, member.control.server());
        self.members.insert(id, member);
    }

    pub fn kill(&mut self, id: NodeId, seed: u64) {
        self.network.leave(id.0);
        self.members.remove(&id).unwrap().kill(&self.disks[&id], seed);
    }

    /// Submits to the leader until the command is acknowledged; returns the member that led.
    pub async fn submit(&self, command: Command) -> (NodeId, Response) {
        let attempt = async {
            loop {
                for (id, member) in &self.members {
                    if let Ok(response) = member.control.submit(command.clone()).await {
                        return (*id, response);
                    }
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), attempt)
            .await
            .expect("no leader within a minute")
    }

    /// Waits until all members that run have the same state with `keys` keys.
    pub async fn converge(&self, keys: usize) {
        let alike = async {
            loop {
                let states: Vec<_> = self.members.values().map(|member| member.control.state()).collect();
                if states
                    .iter()
                    .all(|state| state.keys.len() == keys && **state == *states[0])
                {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), alike)
            .await
            .expect("no agreement within a minute");
        for (id, member) in &self.members {
            assert_eq!(
                *member.exits.0.lock().unwrap(),
                [],
                "member {id} would have ended itself"
            );
        }
    }
}
