//! The backing store. It outlives every process, is slow, and fails in the ways real stores fail.
//!
//! A call takes effect in the middle of its duration, so a process that is killed while it waits does not know whether it
//! did.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::block_id::BlockNaming;
use headwater_store::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError, size_by_listing};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::costs::{Costs, Meter};
use crate::mutants::{self, Mutant};
use crate::obstacles::{Obstacle, OwnObstacles, Service};
use crate::process::KillSwitch;
use crate::{time, trace};

/// How slow and unreliable a store is.
#[derive(Clone, Copy, Debug)]
pub struct StoreDraw {
    /// The usual maximum duration of a call, in milliseconds.
    pub latency_ms: u64,
    /// How many of a thousand calls take twenty times as long.
    pub slow: u32,
    /// How many of a thousand calls fail without effect.
    pub before: u32,
    /// How many of a thousand calls take effect, but return an error.
    pub after: u32,
    /// How many of a thousand writes return an error and take effect later, when the caller has gone on.
    pub late: u32,
}

/// A write that will take effect later.
struct DelayedWrite {
    due: Instant,
    key: String,
    bytes: Bytes,
    /// Whether it fails if the object exists.
    is_new: bool,
    process: u64,
}

/// The longest delay of such a write.
const LATE_MS: u64 = 20_000;
/// How often a call that hangs looks whether it may go on.
const HANG_POLL_MS: u64 = 250;

struct StoreFaults {
    rng: SmallRng,
    draw: StoreDraw,
    outage_until: Option<Instant>,
    full: bool,
    /// Since when no call ends, in the time of the simulation.
    hangs_since_ms: Option<u64>,
    loses_packs: bool,
    rejects_sync_begin: bool,
    /// Whether the fsync of the next oplog slice fails.
    fails_fsync: bool,
    /// The processes whose fsync has failed. They can write no more.
    failed_processes: BTreeSet<u64>,
    /// The objects that can be read and are not durable.
    not_durable: BTreeSet<String>,
    late: Vec<DelayedWrite>,
    /// Checksums of everything that was ever written, for the oracles.
    written: BTreeMap<[u8; 32], String>,
    /// The newest oplog slice.
    last_slice: Option<Bytes>,
    /// The process that wrote packs under each epoch.
    writers: BTreeMap<String, u64>,
    /// An epoch under which two processes wrote.
    shared_epoch: Option<String>,
    /// The original bytes of objects in which a bit flipped.
    rotten: Vec<Bytes>,
    /// With this, the store is a versioned bucket.
    meter: Option<Meter>,
}

/// The store. Clones share their state.
#[derive(Clone)]
pub struct Store {
    objects: MemoryObjects,
    troubles: Arc<Mutex<StoreFaults>>,
}

/// The store as one process sees it.
pub struct FaultyStore {
    store: Store,
    life: KillSwitch,
    process: u64,
    /// The obstacles of its machine, and which service this store is.
    way: (OwnObstacles, Service),
}

enum WriteOutcome {
    Done,
    Before(&'static str),
    After,
    Late,
    Full,
}

impl Store {
    /// An empty store.
    pub fn new(seed: u64, draw: StoreDraw) -> Store {
        Store {
            objects: MemoryObjects::new(),
            troubles: Arc::new(Mutex::new(StoreFaults {
                rng: SmallRng::seed_from_u64(seed),
                draw,
                outage_until: None,
                full: false,
                hangs_since_ms: None,
                loses_packs: false,
                rejects_sync_begin: false,
                fails_fsync: false,
                failed_processes: BTreeSet::new(),
                not_durable: BTreeSet::new(),
                late: Vec::new(),
                written: BTreeMap::new(),
                last_slice: None,
                writers: BTreeMap::new(),
                shared_epoch: None,
                rotten: Vec::new(),
                meter: None,
            })),
        }
    }

    /// The store, for one process.
    pub fn door(&self, life: KillSwitch, process: u64, way: (OwnObstacles, Service)) -> Arc<FaultyStore> {
        Arc::new(FaultyStore {
            store: self.clone(),
            life,
            process,
            way,
        })
    }

    /// The objects themselves, for oracles: without faults and delays.
    pub fn bare(&self) -> MemoryObjects {
        self.objects.clone()
    }

    /// Replaces all objects at once, by those of an earlier state or of another store.
    pub async fn set_contents(&self, contents: &BTreeMap<String, Bytes>) -> Result<(), StoreError> {
        self.lock().late.clear();
        for key in self.objects.contents().keys() {
            self.objects.delete(key).await?;
        }
        for (key, bytes) in contents {
            self.objects.put(key, bytes.clone()).await?;
        }
        Ok(())
    }

    /// The costs since the last call. From the first one on, the store is a versioned bucket.
    pub fn take_costs(&self) -> Costs {
        std::mem::take(&mut self.lock().meter.get_or_insert_default().costs)
    }

    fn count(&self, count: impl FnOnce(&mut Meter)) {
        self.lock().meter.as_mut().map(count);
    }

    /// For a while, no call is answered.
    pub fn outage(&self, span: Duration) {
        trace::mark("store: outage");
        trace::line(&format!("store: outage of {} ms", span.as_millis()));
        self.lock().outage_until = Some(Instant::now() + span);
    }

    /// Changes [`StoreDraw::latency_ms`], and returns what it was.
    pub fn set_latency(&self, ms: u64) -> u64 {
        trace::line(&format!("store: latency of {ms} ms"));
        std::mem::replace(&mut self.lock().draw.latency_ms, ms)
    }

    /// While the store hangs, no call ends.
    pub fn set_hanging(&self, hangs: bool) {
        trace::line(if hangs { "store: hangs" } else { "store: answers" });
        self.lock().hangs_since_ms = hangs.then(time::elapsed_ms);
    }

    /// While the store loses packs, the upload of each fails after two minutes, and all other calls succeed.
    pub fn set_losing_packs(&self, loses: bool) {
        trace::line(if loses {
            "store: loses packs"
        } else {
            "store: takes packs"
        });
        self.lock().loses_packs = loses;
    }

    /// While this is set, the first object of an initial sync cannot be written.
    pub fn set_rejecting_sync_begin(&self, rejects: bool) {
        self.lock().rejects_sync_begin = rejects;
    }

    /// Since when the store hangs, in the time of the simulation.
    pub fn hangs_since_ms(&self) -> Option<u64> {
        self.lock().hangs_since_ms
    }

    /// Lets the fsync of the next oplog slice fail, as in a directory: the slice can be read, and is not durable.
    pub fn fail_next_fsync(&self) {
        trace::line("store: the next fsync fails");
        self.lock().fails_fsync = true;
    }

    /// While the store is full, it accepts no writes.
    pub fn set_full(&self, full: bool) {
        if full {
            trace::mark("store: full");
        }
        trace::line(if full { "store: full" } else { "store: has room" });
        self.lock().full = full;
    }

    /// Ends all faults of the store.
    pub fn heal(&self) {
        let mut troubles = self.lock();
        troubles.outage_until = None;
        troubles.full = false;
        (troubles.draw.before, troubles.draw.after, troubles.draw.slow) = (0, 0, 0);
        troubles.draw.late = 0;
    }

    /// Records that a bit of this object is about to flip. It still counts as having been stored.
    pub fn record_rotten(&self, was: Bytes) {
        self.lock().rotten.push(was);
    }

    /// Whether the index of a pack names this block, or did before it rotted.
    pub fn has_block(&self, id: &headwater_model::BlockId) -> bool {
        let names =
            |pack: &[u8]| pack.starts_with(b"HWPACK") && pack.windows(id.0.len()).rev().any(|bytes| bytes == id.0);
        self.bare().contents().values().rev().any(|object| names(object))
            || self.lock().rotten.iter().any(|was| names(was))
    }

    /// Whether the store has exactly these bytes, or had them before a bit flipped.
    pub fn holds(&self, bytes: &[u8]) -> bool {
        if self.lock().rotten.iter().any(|was| was == bytes) {
            return true;
        }
        let key = self.lock().written.get(blake3::hash(bytes).as_bytes()).cloned();
        if key.as_ref().is_some_and(|key| self.lock().not_durable.contains(key)) {
            return false;
        }
        let found = key.and_then(|key| self.objects.get(&key).now_or_never());
        if found.is_some_and(|found| found.is_ok_and(|found| found == bytes)) {
            return true;
        }
        // The slice may have been merged with others since it was written.
        let segments = self
            .objects
            .contents()
            .into_iter()
            .filter(|(key, _)| key.contains("/oplog/"));
        segments.into_iter().any(|(_, whole)| lies_within(&whole, bytes))
    }

    /// An epoch under which two processes wrote blocks, if there is one.
    pub fn shared_epoch(&self) -> Option<String> {
        self.lock().shared_epoch.clone()
    }

    fn lock(&self) -> MutexGuard<'_, StoreFaults> {
        self.troubles.lock()
    }

    fn fate(&self, writes: bool) -> (u64, u64, WriteOutcome) {
        let mut troubles = self.lock();
        let draw = troubles.draw;
        let slow = if troubles.rng.random_range(0..1000) < draw.slow {
            20
        } else {
            1
        };
        let first = troubles.rng.random_range(0..=draw.latency_ms) * slow;
        let second = troubles.rng.random_range(0..=draw.latency_ms);
        let out = troubles.outage_until.is_some_and(|until| Instant::now() < until);
        let luck = troubles.rng.random_range(0..1000);
        let fate = if out {
            WriteOutcome::Before("it is out of order")
        } else if writes && troubles.full {
            WriteOutcome::Full
        } else if luck < draw.before {
            WriteOutcome::Before("it is busy")
        } else if luck < draw.before + draw.after {
            WriteOutcome::After
        } else if writes && luck < draw.before + draw.after + draw.late {
            WriteOutcome::Late
        } else {
            WriteOutcome::Done
        };
        (first, second, fate)
    }
}

impl Store {
    fn put_off(&self, key: &str, bytes: &Bytes, is_new: bool, process: u64) {
        trace::mark("store: took effect late");
        let mut troubles = self.lock();
        let after = troubles.rng.random_range(1..=LATE_MS);
        troubles.late.push(DelayedWrite {
            due: Instant::now() + Duration::from_millis(after),
            key: key.to_owned(),
            bytes: bytes.clone(),
            is_new,
            process,
        });
    }

    /// Applies late writes that are due.
    async fn settle(&self) -> Result<(), StoreError> {
        let due = {
            let mut troubles = self.lock();
            let late = std::mem::take(&mut troubles.late).into_iter();
            let (due, late): (Vec<_>, Vec<_>) = late.partition(|late| late.due <= Instant::now());
            troubles.late = late;
            due
        };
        for DelayedWrite {
            key,
            bytes,
            is_new,
            process,
            ..
        } in due
        {
            trace::fine(&format!("store writes {key} late"));
            let put = match is_new && !mutants::is(Mutant::StoreOverwrites) {
                true => self.objects.put_new(&key, bytes.clone()).await?,
                false => self.objects.put(&key, bytes.clone()).await.map(|()| Put::Created)?,
            };
            if put == Put::Created {
                self.record(&key, &bytes, process);
            }
        }
        Ok(())
    }

    fn record(&self, key: &str, bytes: &Bytes, process: u64) {
        let sum = *blake3::hash(bytes).as_bytes();
        let mut troubles = self.lock();
        troubles.written.insert(sum, key.to_owned());
        if mutants::is_slice(key) {
            troubles.last_slice = Some(bytes.clone());
        }
        // The names of packs consist of an epoch and a number.
        if let Some((epoch, _)) = key.rsplit_once('-').filter(|(_, number)| number.ends_with(".pack")) {
            let writer = *troubles.writers.entry(epoch.to_owned()).or_insert(process);
            if writer != process {
                troubles.shared_epoch = Some(epoch.to_owned());
            }
        }
    }
}

/// A call of the store.
enum Call<'a> {
    Read,
    Delete,
    /// A write, and whether it fails if the object exists.
    Put(&'a Bytes, bool),
}

impl FaultyStore {
    async fn call<T, F>(&self, key: &str, call: Call<'_>, effect: F) -> Result<T, StoreError>
    where
        T: Send,
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let writes = !matches!(call, Call::Read);
        let (first, second, fate) = self.store.fate(writes);
        self.store.count(|meter| {
            meter.costs.requests += 1;
            match call {
                Call::Put(bytes, _) => meter.costs.written += bytes.len() as u64,
                Call::Delete => meter.delete(key),
                Call::Read => {}
            }
        });
        wait(first).await;
        match self.way.0.before(&self.way.1) {
            Some(Obstacle::Hangs) => return std::future::pending().await,
            Some(obstacle) if writes || obstacle == Obstacle::Rejects => {
                return Err(StoreError::unavailable(key, "access is denied"));
            }
            _ => {}
        }
        while self.store.hangs_since_ms().is_some() {
            wait(HANG_POLL_MS).await;
        }
        if matches!(call, Call::Put(bytes, _) if bytes.starts_with(b"HWPACK")) && self.store.lock().loses_packs {
            wait(120_000).await;
            return Err(StoreError::unavailable(key, "the upload timed out"));
        }
        if writes && key.ends_with("/begin") && key.contains("sync") && self.store.lock().rejects_sync_begin {
            return Err(StoreError::unavailable(key, "it is busy"));
        }
        if writes && self.store.lock().failed_processes.contains(&self.process) {
            return Err(not_durable(key));
        }
        self.store.settle().await?;
        trace::fine(&format!("store {}{key}", if writes { "writes " } else { "" }));
        if !self.life.is_alive() {
            return std::future::pending().await;
        }
        let answer = match fate {
            WriteOutcome::Before(why) => {
                trace::mark("store: failed without effect");
                Err(StoreError::unavailable(key, why))
            }
            WriteOutcome::Late => {
                if let Call::Put(bytes, is_new) = call {
                    self.store.put_off(key, bytes, is_new, self.process);
                }
                Err(StoreError::unavailable(key, "it takes too long"))
            }
            WriteOutcome::Full => {
                trace::mark("store: refused, full");
                Err(StoreError::Full(key.to_owned()))
            }
            WriteOutcome::After => effect.await.and_then(|_| {
                trace::mark("store: failed after its effect");
                Err(StoreError::unavailable(key, "the answer was lost"))
            }),
            WriteOutcome::Done => effect.await,
        };
        wait(second).await;
        answer
    }
}

fn not_durable(key: &str) -> StoreError {
    StoreError::NotDurable {
        key: key.to_owned(),
        detail: "input/output error".to_owned(),
    }
}

async fn wait(ms: u64) {
    if ms > 0 {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}

#[async_trait]
impl Objects for FaultyStore {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        let effect = async {
            if mutants::lost_write(key) {
                return Ok(Put::Created);
            }
            if mutants::is(Mutant::StoreOverwrites) {
                self.store.objects.put(key, bytes.clone()).await?;
                self.store.record(key, &bytes, self.process);
                return Ok(Put::Created);
            }
            let misdirected = match mutants::misdirected(key) {
                true => self.store.lock().last_slice.clone(),
                false => None,
            };
            let put = self
                .store
                .objects
                .put_new(key, misdirected.unwrap_or_else(|| bytes.clone()))
                .await?;
            if put == Put::Created {
                self.store.record(key, &bytes, self.process);
                let mut troubles = self.store.lock();
                if mutants::is_slice(key) && std::mem::take(&mut troubles.fails_fsync) {
                    troubles.failed_processes.insert(self.process);
                    troubles.not_durable.insert(key.to_owned());
                    return Err(not_durable(key));
                }
            }
            Ok(put)
        };
        self.call(key, Call::Put(&bytes, true), effect).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let effect = async {
            if mutants::lost_write(key) {
                return Ok(());
            }
            self.store.objects.put(key, bytes.clone()).await?;
            self.store.record(key, &bytes, self.process);
            Ok(())
        };
        self.call(key, Call::Put(&bytes, false), effect).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.call(key, Call::Read, self.store.objects.get(key)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.call(key, Call::Read, self.store.objects.get_range(key, range))
            .await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        let effect = async {
            let mut listed = self.store.objects.list_part(prefix, part).await?;
            self.store.count(|meter| meter.list(prefix, part, listed.len()));
            if mutants::is(Mutant::ListForgetsLast) {
                listed.pop();
            }
            if mutants::is(Mutant::SavedListingTakenForWhole)
                && let Some(set) = prefix.strip_suffix("blocks/")
                && let Ok(saved) = self.store.objects.get(&format!("{set}listings/blocks")).await
            {
                listed.retain(|pack| lies_within(&saved, &pack.key.as_bytes()[prefix.len()..]));
            }
            Ok(listed)
        };
        self.call(prefix, Call::Read, effect).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.call(key, Call::Delete, self.store.objects.delete(key)).await
    }

    fn bills_requests(&self, _key: &str) -> bool {
        self.store.lock().meter.is_some()
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        let mut troubles = self.store.lock();
        if troubles.failed_processes.contains(&self.process) {
            return Err(not_durable(key));
        }
        troubles.not_durable.remove(key);
        Ok(())
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
        self.put_new(key, bytes).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        size_by_listing(self, key).await
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}

/// Whether `whole` contains `part`.
fn lies_within(whole: &[u8], part: &[u8]) -> bool {
    whole.windows(part.len().max(1)).any(|window| window == part)
}
