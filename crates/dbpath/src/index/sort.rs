//! Sorts the entries of an index: in memory while they fit, and else by merging sorted runs of a file.
//!
//! An entry is the length of its key and of its value (u16 each), the key and the value. The result comes in *stretches*: all keys
//! of one are below those of the next, and any thread can put one in order.

mod runs;

use std::cmp::Ordering;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use headwater_model::limits;
use parking_lot::Mutex;
use rayon::slice::ParallelSliceMut;

use crate::error::Result;
use crate::pool::Pool;
use crate::report::Watch;
use runs::Runs;

/// The bytes of the two lengths at the start of an entry.
const LENGTHS: usize = 4;
/// Sorted entries are scattered in memory. This many are touched before they are used, so that their cache misses overlap.
const FETCHED_AT_ONCE: usize = 64;
/// A stretch has about this size, which stays in the cache of a core. Its last leaf is not full, which costs half a per cent.
const STRETCH_BYTES: usize = limits::MIB;

/// The entry at the start of some bytes.
#[derive(Clone, Copy)]
struct Entry<'a>(&'a [u8]);

impl<'a> Entry<'a> {
    fn length_at(self, at: usize) -> usize {
        u16::from_le_bytes([self.0[at], self.0[at + 1]]).into()
    }

    fn key(self) -> &'a [u8] {
        &self.0[LENGTHS..][..self.length_at(0)]
    }

    fn value(self) -> &'a [u8] {
        &self.0[LENGTHS + self.length_at(0)..self.size()]
    }

    fn size(self) -> usize {
        LENGTHS + self.length_at(0) + self.length_at(2)
    }
}

/// The first bytes of a key. They decide most comparisons without a miss of the processor's cache.
type Prefix = (u64, u64);

fn prefix(key: &[u8]) -> Prefix {
    let mut first = [0; 16];
    let length = key.len().min(first.len());
    first[..length].copy_from_slice(&key[..length]);
    let first = u128::from_be_bytes(first);
    ((first >> 64) as u64, first as u64)
}

/// What is sorted in place of an entry: the prefix of its key, and its offset in `Entries::bytes`.
#[derive(Clone, Copy)]
struct Item {
    prefix: Prefix,
    at: usize,
}

#[inline]
fn compare(bytes: &[u8], a: &Item, b: &Item) -> Ordering {
    let key = |item: &Item| Entry(&bytes[item.at..]).key();
    a.prefix.cmp(&b.prefix).then_with(|| key(a).cmp(key(b)))
}

/// Entries in memory.
#[derive(Default)]
pub struct Entries {
    bytes: Vec<u8>,
    items: Vec<Item>,
}

impl Entries {
    /// Adds an entry; `None` if it is too long.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let lengths = [u16::try_from(key.len()).ok()?, u16::try_from(value.len()).ok()?];
        self.items.push(Item {
            prefix: prefix(key),
            at: self.bytes.len(),
        });
        for part in [lengths.map(u16::to_le_bytes).as_flattened(), key, value] {
            self.bytes.extend_from_slice(part);
        }
        Some(())
    }

    pub fn count(&self) -> usize {
        self.items.len()
    }

    pub fn memory(&self) -> usize {
        self.bytes.len() + size_of_val(&self.items[..])
    }

    /// Keeps the first of equal keys among the entries from this one on.
    pub fn remove_repeats_from(&mut self, first: usize) {
        if self.items.len() > first + 1 {
            let mut added = self.items.split_off(first);
            added.sort_by(|a, b| compare(&self.bytes, a, b));
            added.dedup_by(|a, b| compare(&self.bytes, a, b).is_eq());
            self.items.extend(added);
        }
    }

    /// Sorts on all threads of the pool that calls this.
    fn sort(&mut self) {
        self.items.par_sort_unstable_by(|a, b| compare(&self.bytes, a, b));
    }

    /// The entries in a range of the items.
    fn iter(&self, range: Range<usize>) -> impl Iterator<Item = Entry<'_>> {
        let entry = |item: &Item| Entry(&self.bytes[item.at..]);
        self.items[range].chunks(FETCHED_AT_ONCE).flat_map(move |chunk| {
            // This only loads the entries into the processor's cache; see `FETCHED_AT_ONCE`.
            std::hint::black_box(chunk.iter().map(|item| entry(item).size()).sum::<usize>());
            chunk.iter().map(entry)
        })
    }
}

/// Consecutive entries of an index.
pub enum Stretch {
    /// A range of entries that were sorted in memory.
    Sorted(Arc<Entries>, Range<usize>),
    /// Pieces of several runs, one after the other.
    Pieces(Vec<u8>),
}

impl Stretch {
    /// Gives every key with its value, in ascending order.
    pub fn for_each(self, mut take: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        self.for_each_entry(|entry| take(entry.key(), entry.value()))
    }

    fn for_each_entry(self, take: impl FnMut(Entry<'_>) -> Result<()>) -> Result<()> {
        let bytes = match self {
            Stretch::Sorted(entries, range) => return entries.iter(range).try_for_each(take),
            Stretch::Pieces(bytes) => bytes,
        };

        let mut items = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            let entry = Entry(&bytes[at..]);
            let prefix = prefix(entry.key());
            items.push(Item { prefix, at });
            at += entry.size();
        }

        // The stable sort finds the sorted pieces, and only merges them.
        items.sort_by(|a, b| compare(&bytes, a, b));
        items.iter().map(|item| Entry(&bytes[item.at..])).try_for_each(take)
    }
}

/// All entries of an index.
#[derive(Default)]
pub struct Sorter {
    in_memory: Entries,
    spill: Spill,
}

/// The entries that leave the memory, and those that have left it. Any thread can write them while the sorter takes new ones.
#[derive(Clone, Default)]
pub struct Spill(Arc<Mutex<Spilled>>);

#[derive(Default)]
struct Spilled {
    leaving: Entries,
    /// `None` until the first [`Spill::write`].
    runs: Option<Runs>,
}

impl Spill {
    /// Writes the entries as a run.
    pub fn write(&self, directory: &Path) -> Result<()> {
        let Spilled { leaving, runs } = &mut *self.0.lock();
        let runs = match runs {
            Some(runs) => runs,
            none => none.insert(Runs::create(directory)?),
        };
        leaving.sort();
        leaving
            .iter(0..leaving.count())
            .try_for_each(|entry| runs.push(entry))?;

        // The next run probably needs as much memory as this one, and no more is kept.
        leaving.bytes.shrink_to_fit();
        leaving.bytes.clear();
        leaving.items.shrink_to_fit();
        leaving.items.clear();
        runs.end_run()
    }
}

impl Sorter {
    pub fn add(&mut self, entries: &Entries) {
        let moved = |item: &Item| Item {
            at: item.at + self.in_memory.bytes.len(),
            ..*item
        };
        self.in_memory.items.extend(entries.items.iter().map(moved));
        self.in_memory.bytes.extend_from_slice(&entries.bytes);
    }

    pub fn memory(&self) -> usize {
        self.in_memory.memory()
    }

    /// Hands out the entries in memory. They must have been written before the next call, and before [`Sorter::finish`].
    pub fn begin_spill(&mut self) -> Spill {
        std::mem::swap(&mut self.in_memory, &mut self.spill.0.lock().leaving);
        self.spill.clone()
    }

    /// Whether some entries have left the memory. The others must then follow before [`Sorter::finish`].
    pub fn has_spilled(&self) -> bool {
        self.spill.0.lock().runs.is_some()
    }

    /// Gives all entries, in ascending stretches.
    pub fn finish(
        self,
        directory: &Path,
        pool: &Pool,
        watch: &Watch,
        mut take: impl FnMut(Stretch) -> Result<()>,
    ) -> Result<()> {
        let Sorter { mut in_memory, spill } = self;
        let runs = std::mem::take(&mut *spill.0.lock()).runs;
        let Some(mut runs) = runs else {
            pool.run(|| in_memory.sort());
            return stretches_of(in_memory).try_for_each(|stretch| watch.check().and_then(|()| take(stretch)));
        };
        assert_eq!(in_memory.count(), 0, "the last entries were not spilled");
        drop(in_memory);

        while limits::DBPATH_MERGED_RUNS_MAX.is_exceeded_by(runs.ranges.len()) {
            let mut longer = Runs::create(directory)?;
            for group in runs.ranges.chunks(limits::DBPATH_MERGED_RUNS_MAX.get()) {
                runs.merge(group, watch, |stretch| {
                    stretch.for_each_entry(|entry| longer.push(entry))
                })?;
                longer.end_run()?;
            }
            runs = longer;
        }
        runs.merge(&runs.ranges, watch, &mut take)
    }
}

fn stretches_of(sorted: Entries) -> impl Iterator<Item = Stretch> {
    let count = sorted.count();
    let stretches = sorted.bytes.len().div_ceil(STRETCH_BYTES);
    let sorted = Arc::new(sorted);
    (0..stretches).map(move |n| Stretch::Sorted(sorted.clone(), n * count / stretches..(n + 1) * count / stretches))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derived_id;

    #[test]
    fn the_order_is_the_same_in_memory_and_after_one_or_two_merges() {
        let directory = tempfile::tempdir().unwrap();
        let pool = Pool::new(Default::default()).unwrap();
        let entry = |number: usize| {
            let shared = if number.is_multiple_of(500) {
                65_000
            } else {
                number % 40
            };
            let key = [&vec![0; shared][..], &derived_id::<8>("key", &number.to_le_bytes())].concat();
            (key, vec![7; number % 3 * shared / 2])
        };
        let entries: Vec<_> = (0..100_000).map(entry).collect();
        let mut expected = entries.clone();
        expected.sort();
        for run in [200_000, 30_000, 100_000 / limits::DBPATH_MERGED_RUNS_MAX.get() / 2] {
            let (mut sorter, mut sorted) = (Sorter::default(), Vec::new());
            for (number, (key, value)) in entries.iter().enumerate() {
                let mut one = Entries::default();
                one.push(key, value).unwrap();
                sorter.add(&one);
                if (number + 1).is_multiple_of(run) {
                    sorter.begin_spill().write(directory.path()).unwrap();
                    assert_eq!(sorter.memory(), 0);
                }
            }
            if sorter.has_spilled() {
                sorter.begin_spill().write(directory.path()).unwrap();
            }
            let mut collect = |key: &[u8], value: &[u8]| {
                sorted.push((key.to_vec(), value.to_vec()));
                Ok(())
            };
            let collect_all = |stretch: Stretch| stretch.for_each(&mut collect);
            sorter
                .finish(directory.path(), &pool, &Watch::default(), collect_all)
                .unwrap();
            assert!(sorted == expected, "runs of {run}");
        }
        assert_eq!(Entries::default().push(&[0; 1 << 16], &[]), None);
    }
}
