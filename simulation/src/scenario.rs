//! Everything that a world consists of, drawn at random from its seed before it begins.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::disk::DiskDraw;
use crate::machine::Upgrade;
use crate::mongo::cluster::ClusterDraw;
use crate::mongo::set::MongoDraw;
use crate::mongo::workload::WorkloadDraw;
use crate::names::{AGENTS, DAEMONS};
use crate::network::NetworkDraw;
use crate::process::Schedule;
use crate::store::StoreDraw;

/// How many faults the worlds have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A coin decides about every kind of fault separately, so that rare combinations occur.
    Swarm,
    /// There are no faults.
    Lite,
}

/// How often things happen: the mean number of seconds between two of them; `None` for never.
#[derive(Clone, Copy, Debug)]
pub struct Chaos {
    /// A daemon is killed and started again.
    pub kill_daemon: Option<u64>,
    /// All daemons and agents lose power at once.
    pub kill_all: Option<u64>,
    /// An agent is killed and started again.
    pub kill_agent: Option<u64>,
    /// A process is paused for a while.
    pub pause: Option<u64>,
    /// A network link is interrupted, in one direction or both.
    pub partition: Option<u64>,
    /// The store does not answer for a while.
    pub outage: Option<u64>,
    /// The store is full for a while.
    pub full: Option<u64>,
    /// A clock is set.
    pub clock: Option<u64>,
    /// The source elects a new primary.
    pub election: Option<u64>,
    /// A member of the source is restarted.
    pub member: Option<u64>,
    /// A member of the source stops replicating for a while.
    pub lag: Option<u64>,
    /// The source's oplog loses its oldest part.
    pub truncate: Option<u64>,
    /// A user takes or deletes a snapshot, restores, or asks for the status.
    pub user: Option<u64>,
    /// A user requests a resync, or stops and restarts a deployment.
    pub resync: Option<u64>,
    /// A daemon loses its disk and joins as a new node.
    pub replace: Option<u64>,
    /// A user drains a node for a while.
    pub drain: Option<u64>,
    /// A user removes a node, whose machine then joins as a new one.
    pub remove: Option<u64>,
    /// A bit flips on a daemon's own disk.
    pub rot_disk: Option<u64>,
    /// A daemon's own disk is full for a while.
    pub full_disk: Option<u64>,
    /// Settings change: those of the deployment at once, those of a daemon or an agent with a restart.
    pub settings: Option<u64>,
    /// An actor panics.
    pub panic: Option<u64>,
    /// Messages to actors are lost for a while.
    pub lost_messages: Option<u64>,
    /// A user removes the deployment, and takes it back from the trash.
    pub trash: Option<u64>,
    /// All clocks jump by days or months, and are corrected.
    pub time_server: Option<u64>,
}

/// The settings of one daemon. Those of a cluster may differ.
#[derive(Clone, Copy, Debug)]
pub struct TuningDraw {
    /// Bytes of changes that a head keeps in memory.
    pub memtable_bytes: usize,
    /// Seconds between recovery images.
    pub recovery_image_seconds: u64,
    /// Seconds between two runs of maintenance, such as trimming the oplog and grooming.
    pub tend_seconds: u64,
    /// Number of slices that are worth merging.
    pub merge_slices: usize,
    /// Entries of Raft's log between snapshots of the control state, and how many entries are kept behind a snapshot.
    pub images: (u64, u64),
}

impl TuningDraw {
    /// Draws other settings.
    pub fn redrawn(rng: &mut SmallRng) -> TuningDraw {
        TuningDraw {
            memtable_bytes: [2_000, 20_000, 400_000][rng.random_range(0..3)],
            recovery_image_seconds: rng.random_range(2..40),
            tend_seconds: rng.random_range(4..30),
            merge_slices: rng.random_range(3..60),
            images: [(1000, 200), (100, 20), (20, 2)][rng.random_range(0..3)],
        }
    }
}

/// The description of a world.
#[derive(Clone, Debug)]
pub struct Draw {
    /// The seed that everything comes from.
    pub seed: u64,
    /// How many faults there are.
    pub mode: Mode,
    /// Number of daemons.
    pub daemons: usize,
    /// Number of agents.
    pub agents: usize,
    /// Virtual seconds with faults.
    pub safety_s: u64,
    /// The source.
    pub mongo: MongoDraw,
    /// What makes the source a sharded cluster; each of its replica sets is like `mongo`.
    pub cluster: Option<ClusterDraw>,
    /// What users do to the source.
    pub workload: WorkloadDraw,
    /// The network.
    pub network: NetworkDraw,
    /// The backing store.
    pub store: StoreDraw,
    /// The daemons' own disks.
    pub disk: DiskDraw,
    /// The scheduling of tasks.
    pub schedule: Schedule,
    /// Clocks: the largest initial error, in milliseconds either way, and the largest drift, in parts per million.
    pub clock: (i64, i64),
    /// Bytes of changes that a head keeps in memory.
    pub memtable_bytes: usize,
    /// Seconds between recovery images.
    pub recovery_image_seconds: u64,
    /// Seconds between scheduled snapshots.
    pub snapshot_interval_s: u64,
    /// How long an agent waits for an answer, in milliseconds.
    pub patience_ms: u64,
    /// Seconds between two runs of maintenance, such as trimming the oplog and grooming.
    pub tend_seconds: u64,
    /// Number of slices that are worth merging.
    pub merge_slices: usize,
    /// The point-in-time window in hours, in worlds whose snapshots expire as soon as they are complete.
    pub short_window: Option<u32>,
    /// The setting `store.deletionDelay`, in seconds. The default outlasts every world.
    pub deletion_delay_s: Option<u64>,
    /// Whether there is a second copy.
    pub has_copy: bool,
    /// Whether there is a server for a follower.
    pub has_target: bool,
    /// Whether a daemon and the copy return to an earlier state after the faults.
    pub has_set_backs: bool,
    /// Whether the daemons notify people.
    pub has_channels: bool,
    /// Whether metrics are collected.
    pub metrics: bool,
    /// Number of stored objects in which a bit flips at the end.
    pub rot: u32,
    /// Bytes of a sync slice, and of a collection that is scanned in parts. `None` for the usual limits, which no collection
    /// here reaches.
    pub slices: Option<(usize, u64)>,
    /// The faults and user actions.
    pub chaos: Chaos,
}

impl Draw {
    /// Draws the world of a seed.
    pub fn of(seed: u64, mode: Mode) -> Draw {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x6865_6164_7761_7465);
        let rng = &mut rng;
        let wild = mode == Mode::Swarm;
        let version = ["6.0.5", "6.0.5", "5.0.4", "4.4.2"][rng.random_range(0..4)];
        let mut draw = Draw {
            seed,
            mode,
            daemons: [1, 1, 3][rng.random_range(0..3)],
            agents: if rng.random_bool(0.2) { 2 } else { 1 },
            safety_s: rng.random_range(40..160),
            mongo: MongoDraw {
                members: [1, 1, 2, 3, 3, 5][rng.random_range(0..6)],
                version,
                latency_ms: rng.random_range(1..15),
                lag_ms: rng.random_range(50..2000),
                batch: rng.random_range(4..60),
                scan_misses: false,
                skew_s: 0,
            },
            cluster: None,
            workload: WorkloadDraw {
                most_documents: usize::MAX,
                busy: 0,
                documents: rng.random_range(0..300),
                collections: rng.random_range(1..8),
                rate: rng.random_range(1..30),
                text: [20, 200, 3000][rng.random_range(0..3)],
                ddl: rng.random_range(0..12),
                transactions: rng.random_range(0..20),
            },
            network: NetworkDraw {
                delay_ms: rng.random_range(1..20),
                slow: some(rng, wild, 1..60),
                lost: some(rng, wild, 1..120),
                twice: some(rng, wild, 1..100),
            },
            store: StoreDraw {
                latency_ms: rng.random_range(1..20),
                slow: some(rng, wild, 1..30),
                before: some(rng, wild, 1..40),
                after: some(rng, wild, 1..40),
                late: 0,
            },
            disk: DiskDraw {
                flush_ms: rng.random_range(1..15),
                slow: some(rng, wild, 1..20),
                eio: some(rng, wild, 1..60),
            },
            schedule: Schedule {
                put_off: some(rng, wild, 1..80),
                blocking_ms: rng.random_range(0..40),
            },
            clock: (0, 0),
            memtable_bytes: [2_000, 20_000, 400_000][rng.random_range(0..3)],
            recovery_image_seconds: rng.random_range(2..40),
            snapshot_interval_s: rng.random_range(60..200),
            patience_ms: rng.random_range(1500..20_000),
            tend_seconds: 60,
            merge_slices: 64,
            short_window: None,
            deletion_delay_s: [None, Some(0), Some(20)][own(seed, "trash").random_range(0..3)],
            has_copy: false,
            has_target: false,
            has_set_backs: false,
            has_channels: false,
            metrics: false,
            rot: 0,
            slices: None,
            chaos: Chaos {
                kill_daemon: every(rng, wild, 4..60),
                kill_all: every(rng, wild, 20..120),
                kill_agent: every(rng, wild, 4..60),
                pause: every(rng, wild, 8..60),
                partition: every(rng, wild, 5..60),
                outage: every(rng, wild, 15..80),
                full: every(rng, wild, 20..80),
                clock: every(rng, wild, 10..60),
                election: every(rng, wild, 5..60),
                member: every(rng, wild, 5..60),
                lag: every(rng, wild, 5..40),
                truncate: every(rng, wild, 10..60),
                user: Some(rng.random_range(4..30)),
                resync: every(rng, wild, 40..200),
                replace: None,
                drain: None,
                remove: None,
                rot_disk: None,
                full_disk: None,
                settings: None,
                panic: None,
                lost_messages: None,
                trash: None,
                time_server: None,
            },
        };
        if wild && rng.random_bool(0.5) {
            draw.clock = (rng.random_range(0..7_200_000), rng.random_range(0..500));
        }
        let several = draw.daemons > 2;
        draw.chaos.replace = every(rng, wild && several, 15..120);
        draw.chaos.drain = every(rng, wild && several, 10..90);
        draw.chaos.remove = every(rng, wild && several, 15..120);
        draw.tend_seconds = rng.random_range(4..30);
        draw.merge_slices = rng.random_range(3..60);
        draw.short_window = [None, None, Some(0), Some(1)][rng.random_range(0..4)];
        draw.rot = if wild { [0, 0, 1, 4][rng.random_range(0..4)] } else { 0 };
        draw.cluster = ClusterDraw::of(seed);
        if let Some(cluster) = &draw.cluster {
            // The load is that of one replica set, divided among all. Clusters were tested with this version only.
            let sets = cluster.members.len() as u32;
            draw.mongo.version = "6.0.5";
            draw.workload.documents /= sets;
            draw.workload.collections = draw.workload.collections.div_ceil(2);
            draw.workload.rate = draw.workload.rate.div_ceil(sets);
            draw.safety_s = draw.safety_s.min(110);
        }
        draw.topology();
        if wild && ROTTEN_DISKS.contains(&(seed % 8)) {
            draw.chaos.rot_disk = Some(own(seed, "rot disk").random_range(10..60));
        }
        if wild && seed % 5 == FULL_DISKS {
            draw.chaos.full_disk = Some(own(seed, "full disk").random_range(10..60));
        }
        if wild && LATE_WRITES.contains(&(seed % 12)) {
            draw.store.late = own(seed, "late writes").random_range(20..250);
        }
        draw.mongo.scan_misses = wild && SCAN_MISSES.contains(&(seed % 31));
        if SLICES.contains(&(seed % 58)) {
            let mut rng = own(seed, "slices");
            let split_over = if rng.random_bool(0.4) {
                rng.random_range(400..20_000)
            } else {
                u64::MAX
            };
            draw.slices = Some((rng.random_range(100..4000), split_over));
        }
        draw.chaos.panic = every(&mut own(seed, "panic"), wild, 1..12);
        draw.chaos.lost_messages = every(&mut own(seed, "lost messages"), wild, 5..40);
        draw.metrics = METRICS.contains(&(seed % 8));
        if wild && seed % 7 == SETTINGS {
            draw.chaos.settings = Some(own(seed, "settings").random_range(4..30));
        }
        draw
    }

    /// A fifth of the seeds get any number of daemons and agents.
    fn topology(&mut self) {
        if !TOPOLOGIES.contains(&(self.seed % 10)) {
            return;
        }
        let mut rng = own(self.seed, "topology");
        let rng = &mut rng;
        self.daemons = rng.random_range(1..=DAEMONS.len());
        self.agents = rng.random_range(1..=AGENTS.len());
        // A cluster of two does not survive the loss of a disk.
        let wild = self.mode == Mode::Swarm && self.daemons > 2;
        self.chaos.replace = every(rng, wild, 15..120);
        self.chaos.drain = every(rng, wild, 10..90);
        self.chaos.remove = every(rng, wild, 15..120);
    }

    /// When the daemon of a machine is upgraded. In a third of the seeds, any number of daemons begin as old ones.
    pub fn upgrade(&self, at: usize) -> Upgrade {
        let mut rng = own(self.seed, &format!("upgrade {at}"));
        // The oldest release has no followers, no trash, and no guard against clocks that jump.
        let needs_this_release = self.has_target || self.chaos.trash.is_some() || self.chaos.time_server.is_some();
        match self.seed % 3 == UPGRADES && !needs_this_release && rng.random_bool(0.7) {
            true => Upgrade(rng.random_range(1..6)),
            false => Upgrade::default(),
        }
    }

    /// The initial settings of every daemon.
    pub fn tuning(&self) -> TuningDraw {
        TuningDraw {
            memtable_bytes: self.memtable_bytes,
            recovery_image_seconds: self.recovery_image_seconds,
            tend_seconds: self.tend_seconds,
            merge_slices: self.merge_slices,
            images: (1000, 200),
        }
    }
}

// Features that were added later are drawn for some seeds only, from a stream of their own, so that all other seeds keep
// their worlds. A seed has the feature if its remainder is listed here.
const ROTTEN_DISKS: [u64; 2] = [1, 4];
const FULL_DISKS: u64 = 3;
const TOPOLOGIES: [u64; 2] = [6, 8];
const METRICS: [u64; 2] = ROTTEN_DISKS;
const LATE_WRITES: [u64; 2] = [0, 5];
const SETTINGS: u64 = 1;
const UPGRADES: u64 = 0;
const SCAN_MISSES: [u64; 8] = [1, 2, 15, 16, 17, 18, 21, 25];
const SLICES: [u64; 29] = [
    2, 4, 6, 7, 11, 14, 15, 16, 17, 26, 27, 28, 29, 30, 32, 33, 35, 36, 38, 39, 41, 44, 47, 48, 49, 50, 52, 53, 56,
];

/// A stream of random numbers for one feature of a seed.
pub(crate) fn own(seed: u64, name: &str) -> SmallRng {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&seed.to_le_bytes()).update(name.as_bytes());
    SmallRng::from_seed(*hasher.finalize().as_bytes())
}

fn some(rng: &mut SmallRng, wild: bool, range: std::ops::Range<u32>) -> u32 {
    let value = rng.random_range(range);
    if wild && rng.random_bool(0.5) { value } else { 0 }
}

fn every(rng: &mut SmallRng, wild: bool, range: std::ops::Range<u64>) -> Option<u64> {
    let value = rng.random_range(range);
    (wild && rng.random_bool(0.5)).then_some(value)
}
