//! The machine that a daemon runs on: everything that outlives the daemon's process.

use std::collections::BTreeMap;

use futures::FutureExt;
use headwater_cluster::codec;
use headwater_host::memory::MemoryDisk;
use headwater_host::real::TlsAcceptor;
use headwater_host::{Kv, Op};
use headwater_store::backend::bucket::S3Bucket;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::daemon::Run;
use crate::disk::Full;
use crate::mutants::{self, Mutant};
use crate::names::DAEMONS;
use crate::network::Peer;
use crate::parts::Parts;
use crate::process::Process;
use crate::scenario::TuningDraw;
use crate::time::Clock;
use crate::trace;

/// Version and checksum before each value on a daemon's disk; see `cluster/src/codec.rs`.
const FRAME_BYTES: usize = 9;

/// After how many starts a daemon is upgraded; 0 if it runs the new release from the beginning.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upgrade(pub u64);

/// The machine of one daemon.
pub struct Machine {
    /// Counted from 0.
    pub at: usize,
    /// Its clock.
    pub clock: Clock,
    /// Its own disk.
    pub disk: MemoryDisk,
    /// Whether the disk is full.
    pub full: Full,
    /// How often it was started.
    pub boots: u64,
    /// The running process.
    pub process: Option<Process>,
    /// Whether the daemon begins a cluster; otherwise it joins one.
    founder: bool,
    /// The settings from its next start on.
    pub tuning: TuningDraw,
    /// The certificate that its next daemon reloads.
    pub tls: Option<TlsAcceptor>,
    /// The buckets whose locks its next daemon extends.
    pub locked_buckets: Vec<S3Bucket>,
    /// When an old daemon is upgraded.
    upgrade: Upgrade,
    yesterday: Option<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// How many disks the machine had before.
    disks: u64,
    /// The key and the original value of a pair on the disk in which a bit flipped.
    rotten: Option<(Vec<u8>, Vec<u8>)>,
}

impl Machine {
    /// Whether a bit on the disk has flipped and was not repaired.
    pub fn is_rotten(&self) -> bool {
        self.rotten.is_some()
    }

    /// How many disks it had before the present one.
    pub fn disks(&self) -> u64 {
        self.disks
    }

    /// Whether the daemon still runs the release with feature level 1.
    pub fn is_old(&self) -> bool {
        self.upgrade.0 > 0
    }

    /// Upgrades the daemon with its next start.
    pub fn install(&mut self) {
        trace::mark("daemon upgraded");
        self.upgrade = Upgrade::default();
    }

    /// A machine with an empty disk.
    pub fn new(at: usize, clock: Clock, tuning: TuningDraw, upgrade: Upgrade) -> Machine {
        Machine {
            at,
            clock,
            disk: MemoryDisk::new(),
            full: Full::default(),
            boots: 0,
            process: None,
            founder: at == 0,
            tuning,
            tls: None,
            locked_buckets: Vec::new(),
            upgrade,
            yesterday: None,
            disks: 0,
            rotten: None,
        }
    }

    /// The name of its daemon on the network.
    pub fn name(&self) -> Peer {
        DAEMONS[self.at]
    }

    /// Starts the daemon.
    pub fn boot(&mut self, parts: &Parts) {
        self.boots += 1;
        if self.is_old() && self.boots > self.upgrade.0 {
            self.install();
        }
        let run = Run {
            name: self.name(),
            founder: self.founder,
            process: self.boots * 10 + self.at as u64,
            seed: parts.seed_of(self.name(), self.boots),
            disk: (self.disk.clone(), self.full.clone()),
            owner: (self.at, self.disks),
            rotten: self.rotten.as_ref().map(|(key, _)| key.clone()),
            tuning: self.tuning,
            tls: self.tls.clone(),
            locked_buckets: self.locked_buckets.clone(),
            old: self.is_old(),
            parts: parts.clone(),
        };
        let (seed, clock) = (run.seed, self.clock.clone());
        self.process = Some(Process::start(
            self.name(),
            seed,
            clock,
            parts.draw.schedule,
            move |host, life| run.main(host, life),
        ));
    }

    /// Ends the daemon like kill -9 or a power failure: what was not flushed may be lost.
    pub fn kill(&mut self, seed: u64) {
        if let Some(process) = self.process.take() {
            process.kill();
            self.disk.crash(seed);
            if mutants::is(Mutant::DiskOfYesterday) {
                self.go_back();
            }
        }
    }

    /// Replaces the disk by an empty one; from now on the daemon joins as a new node.
    pub fn wipe(&mut self) {
        self.disk = MemoryDisk::new();
        self.upgrade = Upgrade::default();
        self.founder = false;
        self.yesterday = None;
        self.disks += 1;
        self.rotten = None;
    }

    /// Flips a bit on the disk, and returns the key of the value. The machine must be off.
    pub fn rot(&mut self, rng: &mut SmallRng) -> Option<String> {
        // Parts of Raft snapshots that a crash left behind are never read, so damage there would go unnoticed.
        let pairs = self.disk.durable().into_iter();
        let pairs: Vec<_> = pairs.filter(|(key, _)| !key.starts_with(b"raft/piece/")).collect();
        if pairs.is_empty() || self.rotten.is_some() {
            return None;
        }
        let (key, before) = pairs[rng.random_range(0..pairs.len())].clone();
        let (mut after, bit) = (before.clone(), rng.random_range(0..before.len() * 8));
        after[bit / 8] ^= 1 << (bit % 8);
        if mutants::is(Mutant::RotUnnoticed) {
            after = codec::frame(&key, &after[FRAME_BYTES.min(after.len())..]);
        }
        self.disk.corrupt(&key, &after);
        let what = format!("bit {bit} of {}", key.escape_ascii());
        self.rotten = Some((key, before));
        Some(what)
    }

    /// Undoes the flipped bit.
    pub fn repair(&mut self) {
        if let Some((key, before)) = self.rotten.take() {
            self.disk.corrupt(&key, &before);
        }
    }

    /// A mutant: at every later start, the disk is as it was at the second one.
    fn go_back(&mut self) {
        if self.boots == 2 {
            self.yesterday = Some(self.disk.durable());
        } else if let Some(yesterday) = &self.yesterday {
            self.disk = disk_with(yesterday);
        }
    }

    /// Replaces the disk by a copy of this or another one. The machine must be off.
    pub fn set_disk(&mut self, contents: &BTreeMap<Vec<u8>, Vec<u8>>) {
        self.disk = disk_with(contents);
        self.disks += 1;
    }
}

fn disk_with(contents: &BTreeMap<Vec<u8>, Vec<u8>>) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let kv = disk.open();
    let puts = contents.iter().map(|(key, value)| Op::put(key.clone(), value.clone()));
    // These writes go to memory and cannot fail.
    let _ = kv.write(puts.collect());
    let _ = kv.flush().now_or_never();
    disk
}
