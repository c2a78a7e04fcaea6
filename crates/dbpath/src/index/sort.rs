//! Sorts the entries of an index: in memory while they fit, and else by merging sorted runs of a file.
//!
//! An entry is the length of its key and of its value (u16 each), the key and the value. The file has no name, so it
//! disappears with the process.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use headwater_model::limits;
use rayon::slice::ParallelSliceMut;

use crate::error::Result;
use crate::report::Watch;

/// The bytes of the two lengths at the start of an entry.
const LENGTHS: usize = 4;
/// Sorted entries are scattered in memory. This many are touched before they are used, so that their cache misses overlap.
const FETCHED_AT_ONCE: usize = 64;
/// The bytes that are read or written at once.
const BUFFER_BYTES: usize = 64 << 10;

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

    fn sorted(&mut self) -> impl Iterator<Item = Entry<'_>> {
        self.items.par_sort_unstable_by(|a, b| compare(&self.bytes, a, b));
        let entry = |item: &Item| Entry(&self.bytes[item.at..]);
        self.items.chunks(FETCHED_AT_ONCE).flat_map(move |chunk| {
            // This only loads the entries into the processor's cache; see `FETCHED_AT_ONCE`.
            std::hint::black_box(chunk.iter().map(|item| entry(item).size()).sum::<usize>());
            chunk.iter().map(entry)
        })
    }
}

/// Sorted runs, one after the other.
struct Runs {
    file: BufWriter<File>,
    /// Where each run lies in the file.
    ranges: Vec<Range<u64>>,
}

impl Runs {
    fn create(directory: &Path) -> io::Result<Runs> {
        Ok(Runs {
            file: BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile_in(directory)?),
            ranges: Vec::new(),
        })
    }

    fn push(&mut self, entry: Entry<'_>) -> Result<()> {
        Ok(self.file.write_all(&entry.0[..entry.size()])?)
    }

    fn end_run(&mut self) -> Result<()> {
        self.file.flush()?;
        let start = self.ranges.last().map_or(0, |last| last.end);
        self.ranges.push(start..self.file.stream_position()?);
        Ok(())
    }

    fn merge(&self, runs: &[Range<u64>], watch: &Watch, mut take: impl FnMut(Entry<'_>) -> Result<()>) -> Result<()> {
        let file = self.file.get_ref();
        let mut heap = BinaryHeap::new();
        for run in runs {
            let mut cursor = Box::<Cursor>::default();
            cursor.unread = run.clone();
            if cursor.load(file)? {
                heap.push(cursor);
            }
        }

        while let Some(mut least) = heap.peek_mut() {
            watch.check()?;
            take(least.entry())?;
            least.at += least.entry().size();
            if !least.load(file)? {
                PeekMut::pop(least);
            }
        }
        Ok(())
    }
}

/// Reads a run. Cursors are ordered in reverse of their keys, since `BinaryHeap` returns its greatest item first.
#[derive(Default)]
struct Cursor {
    /// The part of the run in the file that has not been read into `buffer`.
    unread: Range<u64>,
    buffer: Vec<u8>,
    /// The offset of the present entry in `buffer`.
    at: usize,
    prefix: Prefix,
}

impl Cursor {
    fn entry(&self) -> Entry<'_> {
        Entry(&self.buffer[self.at..])
    }

    /// Reads until the present entry is whole. Returns whether there is one.
    #[inline]
    fn load(&mut self, file: &File) -> io::Result<bool> {
        while self.entry().0.len() < LENGTHS || self.entry().0.len() < self.entry().size() {
            if self.unread.is_empty() {
                return Ok(false);
            }

            self.buffer.drain(..std::mem::take(&mut self.at));
            let kept = self.buffer.len();
            let more = (self.unread.end - self.unread.start).min(BUFFER_BYTES as u64);
            self.buffer.resize(kept + more as usize, 0);
            file.read_exact_at(&mut self.buffer[kept..], self.unread.start)?;
            self.unread.start += more;
        }
        self.prefix = prefix(self.entry().key());
        Ok(true)
    }
}

impl Ord for Cursor {
    fn cmp(&self, other: &Cursor) -> Ordering {
        let by_prefix = other.prefix.cmp(&self.prefix);
        by_prefix.then_with(|| other.entry().key().cmp(self.entry().key()))
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Cursor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Cursor) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor {}

/// All entries of an index.
#[derive(Default)]
pub struct Sorter {
    in_memory: Entries,
    /// `None` until the first [`Sorter::spill`].
    runs: Option<Runs>,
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

    /// Writes the entries in memory as a run.
    pub fn spill(&mut self, directory: &Path) -> Result<()> {
        let runs = match &mut self.runs {
            Some(runs) => runs,
            none => none.insert(Runs::create(directory)?),
        };
        self.in_memory.sorted().try_for_each(|entry| runs.push(entry))?;

        // The next run probably needs as much memory as this one, and no more is kept.
        self.in_memory.bytes.shrink_to_fit();
        self.in_memory.bytes.clear();
        self.in_memory.items.shrink_to_fit();
        self.in_memory.items.clear();
        runs.end_run()
    }

    /// Gives every key with its value, in ascending order.
    pub fn finish(
        mut self,
        directory: &Path,
        watch: &Watch,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        if self.runs.is_some() {
            self.spill(directory)?;
        }
        let Some(mut runs) = self.runs else {
            return self
                .in_memory
                .sorted()
                .try_for_each(|entry| take(entry.key(), entry.value()));
        };
        drop(self.in_memory);

        while limits::DBPATH_MERGED_RUNS_MAX.is_exceeded_by(runs.ranges.len()) {
            let mut longer = Runs::create(directory)?;
            for group in runs.ranges.chunks(limits::DBPATH_MERGED_RUNS_MAX.get()) {
                runs.merge(group, watch, |entry| longer.push(entry))?;
                longer.end_run()?;
            }
            runs = longer;
        }
        runs.merge(&runs.ranges, watch, |entry| take(entry.key(), entry.value()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derived_id;

    #[test]
    fn the_order_is_the_same_in_memory_and_after_one_or_two_merges() {
        let directory = tempfile::tempdir().unwrap();
        let entry = |number: usize| {
            let shared = if number.is_multiple_of(500) {
                65_000
            } else {
                number % 40
            };
            let key = [&vec![0; shared][..], &derived_id::<8>("key", &number.to_le_bytes())].concat();
            (key, vec![7; number % 3 * shared / 2])
        };
        let entries: Vec<_> = (0..4000).map(entry).collect();
        let mut expected = entries.clone();
        expected.sort();
        for run in [5000, 1000, 4000 / limits::DBPATH_MERGED_RUNS_MAX.get() / 2] {
            let (mut sorter, mut sorted) = (Sorter::default(), Vec::new());
            for (number, (key, value)) in entries.iter().enumerate() {
                let mut one = Entries::default();
                one.push(key, value).unwrap();
                sorter.add(&one);
                if (number + 1).is_multiple_of(run) {
                    sorter.spill(directory.path()).unwrap();
                    assert_eq!(sorter.memory(), 0);
                }
            }
            let collect = |key: &[u8], value: &[u8]| {
                sorted.push((key.to_vec(), value.to_vec()));
                Ok(())
            };
            sorter.finish(directory.path(), &Watch::default(), collect).unwrap();
            assert!(sorted == expected, "runs of {run}");
        }
        assert_eq!(Entries::default().push(&[0; 1 << 16], &[]), None);
    }
}
