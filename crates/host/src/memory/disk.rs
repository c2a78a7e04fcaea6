//! A disk in memory that keeps exactly the promises of [`Kv`]: a crash loses a random number of the last unflushed
//! batches, determined by a seed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, ready};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::kv::{self, Pair};
use crate::{Kv, KvError, Op};

#[derive(Default)]
struct DiskContents {
    /// Data that survive a crash.
    durable: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Data that a process sees.
    visible: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Batches since the last flush.
    unflushed: VecDeque<Vec<Op>>,
    /// The number of crashes; a process from before a crash has no access any more.
    boots: u64,
    /// How many of the next flushes fail.
    failing_flushes: u32,
}

/// The disk itself, which outlives processes. Clones are the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<DiskContents>>);

/// A [`MemoryDisk`] as one process uses it, until the next crash.
#[derive(Clone)]
pub struct MemoryKv {
    disk: MemoryDisk,
    boot: u64,
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        MemoryDisk::default()
    }

    /// Opens the disk for a process that starts now.
    pub fn open(&self) -> MemoryKv {
        MemoryKv {
            boot: self.contents().boots,
            disk: self.clone(),
        }
    }

    /// Simulates a power failure: a prefix of the unflushed batches survives, with a length determined by `seed`, and
    /// every [`MemoryKv`] opened before stops working.
    pub fn crash(&self, seed: u64) {
        let mut contents = self.contents();
        let survivors = SmallRng::seed_from_u64(seed).random_range(0..=contents.unflushed.len());
        make_durable(&mut contents, survivors);

        contents.unflushed.clear();
        contents.visible = contents.durable.clone();
        contents.boots += 1;
    }

    /// Makes the next `count` flushes fail.
    pub fn fail_flushes(&self, count: u32) {
        self.contents().failing_flushes = count;
    }

    /// The data that would survive a crash now in the worst case; for the checks of the simulation.
    pub fn durable(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.contents().durable.clone()
    }

    /// Changes the value of a key without a write, like a damaged disk. Only while no process has the disk open.
    pub fn corrupt(&self, key: &[u8], value: &[u8]) {
        let mut contents = self.contents();
        contents.durable.insert(key.to_vec(), value.to_vec());
        contents.visible.insert(key.to_vec(), value.to_vec());
    }

    fn contents(&self) -> MutexGuard<'_, DiskContents> {
        self.0.lock()
    }
}

impl MemoryKv {
    fn contents(&self, during: &'static str) -> Result<MutexGuard<'_, DiskContents>, KvError> {
        let contents = self.disk.contents();
        if contents.boots == self.boot {
            Ok(contents)
        } else {
            Err(KvError::Failed {
                during,
                reason: "the process lost its disk in a crash".to_owned(),
            })
        }
    }

    fn flush_now(&self) -> Result<(), KvError> {
        let mut contents = self.contents("flush")?;
        if contents.failing_flushes > 0 {
            contents.failing_flushes -= 1;
            return Err(KvError::Failed {
                during: "flush",
                reason: "injected".to_owned(),
            });
        }

        let all = contents.unflushed.len();
        make_durable(&mut contents, all);
        Ok(())
    }
}

impl Kv for MemoryKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.contents("read")?.visible.get(key).cloned())
    }

    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError> {
        let contents = self.contents("read")?;
        if range.start >= range.end {
            return Ok(Vec::new());
        }
        let pairs = contents.visible.range::<[u8], _>(bounds(range)).take(limit);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError> {
        let contents = self.contents("read")?;
        if range.start >= range.end {
            return Ok(None);
        }
        let last = contents.visible.range::<[u8], _>(bounds(range)).next_back();
        Ok(last.map(|(key, value)| (key.clone(), value.clone())))
    }

    fn write(&self, batch: Vec<Op>) -> Result<(), KvError> {
        kv::check(&batch)?;
        let mut contents = self.contents("write")?;
        apply_batch(&mut contents.visible, batch.clone());
        contents.unflushed.push_back(batch);
        Ok(())
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>> {
        // Done now and not when polled: if the process dies in between, the flush took effect without its knowledge,
        // which is the harder case.
        ready(self.flush_now()).boxed()
    }
}

/// Makes the oldest unflushed batches durable.
fn make_durable(contents: &mut DiskContents, batches: usize) {
    for batch in contents.unflushed.drain(..batches) {
        apply_batch(&mut contents.durable, batch);
    }
}

fn bounds(range: Range<&[u8]>) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(range.start), Bound::Excluded(range.end))
}

fn apply_batch(map: &mut BTreeMap<Vec<u8>, Vec<u8>>, batch: Vec<Op>) {
    for op in batch {
        match op {
            Op::Put { key, value } => {
                map.insert(key, value);
            }
            Op::Delete { key } => {
                map.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivors(seed: u64) -> usize {
        let disk = MemoryDisk::new();
        let kv = disk.open();
        for n in 0..10u8 {
            kv.write(vec![Op::put([n], [n])]).unwrap();
            if n == 3 {
                kv.flush_now().unwrap();
            }
        }
        disk.crash(seed);
        assert!(kv.get(b"x").is_err(), "the dead process must not read");
        assert!(kv.write(vec![Op::put(*b"x", *b"y")]).is_err(), "nor write");
        let left = disk.open().range(&[0]..&[255], 100).unwrap();
        let expected: Vec<Pair> = (0..left.len() as u8).map(|n| (vec![n], vec![n])).collect();
        assert_eq!(left, expected, "the survivors are a prefix");
        left.len()
    }

    #[test]
    fn a_crash_keeps_what_was_flushed_and_a_seeded_prefix_of_the_rest() {
        let counts: Vec<usize> = (0..50).map(survivors).collect();
        assert!(counts.iter().all(|count| (4..=10).contains(count)));
        assert!(counts.contains(&4) && counts.contains(&10), "both extremes happen");
        assert_eq!(
            counts,
            (0..50).map(survivors).collect::<Vec<_>>(),
            "the same seed, the same loss"
        );
    }

    #[tokio::test]
    async fn a_flush_that_fails_makes_nothing_durable() {
        let disk = MemoryDisk::new();
        let kv = disk.open();
        kv.write(vec![Op::put(*b"a", *b"b")]).unwrap();
        disk.fail_flushes(1);
        assert!(kv.flush().await.is_err());
        assert!(disk.durable().is_empty());
        kv.flush().await.unwrap();
        assert_eq!(disk.durable().len(), 1);
    }
}
