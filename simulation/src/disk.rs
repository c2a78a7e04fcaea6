//! A daemon's own disk as its process sees it: [`MemoryDisk`] with delays and faults.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use headwater_host::memory::{MemoryDisk, MemoryKv};
use headwater_host::{Kv, KvError, Op, Pair};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::mutants::{self, Mutant};
use crate::obstacles::OwnObstacles;
use crate::oracle::raft::{self, DurableWrites};
use crate::process::KillSwitch;
use crate::trace;

/// How slow and unreliable a disk is.
#[derive(Clone, Copy, Debug)]
pub struct DiskDraw {
    /// The usual maximum duration of a flush, in milliseconds.
    pub flush_ms: u64,
    /// How many of a thousand flushes take a hundred times as long.
    pub slow: u32,
    /// How many of ten thousand flushes fail.
    pub eio: u32,
}

/// Whether disks still fail; shared by all disks of a world.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<AtomicBool>);

impl Health {
    /// Ends all faults of disks.
    pub fn heal(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_restored(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether a disk is full. Outlives the processes that use the disk.
#[derive(Clone, Debug, Default)]
pub struct Full(Arc<AtomicBool>);

impl Full {
    /// While a disk is full, nothing can be flushed.
    pub fn set(&self, full: bool) {
        self.0.store(full, Ordering::Relaxed);
    }
}

/// The disk as one process sees it, until the process is killed.
pub struct SimKv {
    kv: MemoryKv,
    life: KillSwitch,
    draw: DiskDraw,
    health: Health,
    full: Full,
    rng: Arc<Mutex<SmallRng>>,
    promises: DurableWrites,
    obstacles: OwnObstacles,
}

impl SimKv {
    /// Opens `disk` for a process.
    pub fn open(
        (disk, full): &(MemoryDisk, Full),
        life: KillSwitch,
        draw: DiskDraw,
        health: Health,
        promises: DurableWrites,
        obstacles: OwnObstacles,
        seed: u64,
    ) -> SimKv {
        SimKv {
            kv: disk.open(),
            life,
            draw,
            health,
            full: full.clone(),
            promises,
            obstacles,
            rng: Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))),
        }
    }

    fn alive(&self, during: &'static str) -> Result<(), KvError> {
        if self.life.is_alive() {
            return Ok(());
        }
        Err(KvError::Failed {
            during,
            reason: "the process is dead".to_owned(),
        })
    }
}

impl Kv for SimKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.alive("read")?;
        self.kv.get(key)
    }

    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError> {
        self.alive("read")?;
        self.kv.range(range, limit)
    }

    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError> {
        self.alive("read")?;
        self.kv.last(range)
    }

    fn write(&self, batch: Vec<Op>) -> Result<(), KvError> {
        self.alive("write")?;
        self.promises.written(&batch);
        let mut batch = batch;
        if mutants::is(Mutant::VoteForgotten) {
            batch.retain(|op| !matches!(op, Op::Put { key, .. } if key == raft::VOTE));
        }
        self.kv.write(batch)
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let (delay_ms, fails) = {
            let mut rng = self.rng.lock();
            let usual = rng.random_range(0..=self.draw.flush_ms);
            let slow = rng.random_range(0..1000) < self.draw.slow;
            let fails = rng.random_range(0..10_000) < self.draw.eio;
            match self.health.is_restored() {
                true => (usual.max(self.obstacles.flush_ms()), false),
                false => (usual * if slow { 100 } else { 1 }, fails),
            }
        };
        let (kv, life, promises) = (self.kv.clone(), self.life.clone(), self.promises.clone());
        let (full, health) = (self.full.clone(), self.health.clone());
        async move {
            if delay_ms > 0 {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            }
            let is_full = full.0.load(Ordering::Relaxed) && !health.is_restored();
            if fails || is_full {
                trace::mark(if is_full { "disk: full" } else { "disk: flush failed" });
                trace::line("disk: a flush fails");
                return Err(KvError::Failed {
                    during: "flush",
                    reason: if is_full { "no space left" } else { "simulated" }.to_owned(),
                });
            }
            if !life.is_alive() {
                return Ok(());
            }
            if !mutants::is(Mutant::DiskForgetsFlush) {
                kv.flush().await?;
            }
            promises.flushed();
            Ok(())
        }
        .boxed()
    }
}
