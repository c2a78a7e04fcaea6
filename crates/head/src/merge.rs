//! Merging sorted runs: layers, runs of an initial sync, changes in memory.
//!
//! The runs are given oldest first. Records with the same key come out together. If no other run has keys within a
//! subtree, the caller can take it whole, without reading it. To find out, the merge opens the smaller subtrees first.
//!
//! The *bound* of a run is the key of its next record, or the last key of its next subtree. The run with the least bound *leads*
//! up to the second least bound, its *limit*. Say that run 0 has leaves that end at 100, 200 and 300, and run 1 has only the key
//! 250. Run 0 leads up to 250, so its first two leaves come out unread. The third is opened, and its records are merged with 250.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use headwater_block::sort::HeapKey;

use crate::error::HeadError;
use crate::tree::{Cursor, Entry, Hole, Position};

/// With more runs than this, as in a deep stack of layers, a heap finds the next one faster than a look at each.
const LINEAR_SEARCH_RUNS_MAX: usize = 12;

/// One sorted run. `M` is the type of the values that a run in memory holds.
pub enum Run<M> {
    /// A tree.
    Tree(Cursor),
    /// Sorted by key, no key twice.
    Memory(std::vec::IntoIter<(Bytes, M)>),
}

/// A value, as its run stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value<M> {
    /// From a tree.
    Stored(Bytes),
    /// From memory.
    Memory(M),
}

/// The next step, in the order of keys.
pub enum Step<M> {
    /// A key, and the values that the runs have for it.
    Record {
        /// The key.
        key: Bytes,
        /// The oldest run that has it, and its value.
        oldest: (usize, Value<M>),
        /// The others, older before newer.
        newer: Vec<(usize, Value<M>)>,
    },
    /// A whole subtree of one run; no other run has keys within it.
    Subtree {
        /// The run.
        run: usize,
        /// The subtree's level.
        level: u8,
        /// The subtree.
        entry: Entry,
    },
}

/// The merge. Holds one node per level of each tree in memory.
pub struct Merge<M> {
    runs: Vec<Run<M>>,
    /// The run that is being read, and the key below which no other run has any; no key if the others have ended.
    leading: Option<(usize, Option<Bytes>)>,
    /// The other runs with their next keys, if there are many; else empty.
    others: BinaryHeap<Reverse<(HeapKey<Bytes>, usize)>>,
    /// The subtree that could not be opened.
    hole: Option<Hole>,
}

impl<M> Run<M> {
    /// A run in memory.
    pub fn memory(records: Vec<(Bytes, M)>) -> Self {
        Run::Memory(records.into_iter())
    }

    fn position(&self) -> Position<'_> {
        match self {
            Run::Tree(cursor) => cursor.position(),
            Run::Memory(records) => records
                .as_slice()
                .first()
                .map_or(Position::End, |(key, _)| Position::Record(key)),
        }
    }

    /// The key of the next record, or the last key of the next subtree.
    fn bound(&self) -> Option<&[u8]> {
        match self.position() {
            Position::Record(key) => Some(key),
            Position::Subtree { entry, .. } => Some(&entry.last),
            Position::End => None,
        }
    }

    /// [`Run::bound`] as an owned value.
    fn owned_bound(&self) -> Option<Bytes> {
        match self {
            Run::Tree(cursor) => cursor.bound(),
            Run::Memory(records) => records.as_slice().first().map(|(key, _)| key.clone()),
        }
    }

    /// Takes the next record; `None` before a subtree or at the end.
    fn take(&mut self) -> Option<(Bytes, Value<M>)> {
        match self {
            Run::Tree(cursor) => {
                let (key, value) = cursor.record()?;
                cursor.skip();
                Some((key, Value::Stored(value)))
            }
            Run::Memory(records) => records.next().map(|(key, held)| (key, Value::Memory(held))),
        }
    }
}

/// What to do next, decided from the positions of all runs.
enum Choice {
    /// Up to the limit, only this run has keys.
    Leading(usize, Option<Bytes>),
    /// Several runs are at the same smallest key.
    Tie,
    /// Not decidable yet: open this run's subtree first.
    Open(usize),
    End,
}

impl<M> Merge<M> {
    /// Merges the runs, oldest first.
    pub fn new(runs: Vec<Run<M>>) -> Self {
        Merge {
            runs,
            leading: None,
            others: BinaryHeap::new(),
            hole: None,
        }
    }

    /// Where the last step failed. All keys before that hole were given, and none in it.
    pub fn hole(&self) -> Option<&Hole> {
        self.hole.as_ref()
    }

    /// Moves past all keys up to and including this one.
    pub fn skip_through(&mut self, key: &Bytes) {
        self.leading = None;
        for run in &mut self.runs {
            match run {
                Run::Tree(cursor) => cursor.skip_through(key),
                Run::Memory(records) => {
                    let passed = records.as_slice().partition_point(|(found, _)| found <= key);
                    records.take(passed).for_each(drop);
                }
            }
        }
    }

    /// Opens the next subtree of a run, and remembers its range of keys if that fails.
    async fn open(&mut self, run: usize) -> Result<(), HeadError> {
        let Run::Tree(cursor) = &mut self.runs[run] else {
            return Ok(());
        };
        let opened = cursor.open().await;
        self.hole = if opened.is_err() { cursor.hole() } else { None };
        opened
    }

    /// The next step. `can_take_whole` is asked about a subtree, with its run, level and entry.
    pub async fn next(
        &mut self,
        can_take_whole: impl Fn(usize, u8, &Entry) -> bool + Send,
    ) -> Result<Option<Step<M>>, HeadError> {
        loop {
            // Up to its limit, the leading run is read without a look at the others.
            if let Some((run, limit)) = &self.leading {
                let run = *run;
                let below = |key: &[u8]| limit.as_ref().is_none_or(|limit| key < limit);
                match self.runs[run].position() {
                    Position::Record(key) if below(key) => {
                        return Ok(self.runs[run].take().map(|(key, value)| Step::Record {
                            key,
                            oldest: (run, value),
                            newer: Vec::new(),
                        }));
                    }
                    Position::Subtree { level, entry } if below(&entry.last) => {
                        if can_take_whole(run, level, entry) {
                            let entry = entry.clone();
                            if let Run::Tree(cursor) = &mut self.runs[run] {
                                cursor.skip();
                            }
                            return Ok(Some(Step::Subtree { run, level, entry }));
                        }
                        self.open(run).await?;
                        continue;
                    }
                    // The run has reached its limit. With many runs, the heap knows the next leader.
                    Position::Record(_) if !self.others.is_empty() => {
                        self.leading = self.next_leader(run);
                        continue;
                    }
                    _ => self.leading = None,
                }
            }

            match self.choose(&can_take_whole) {
                Choice::End => return Ok(None),
                Choice::Open(run) => self.open(run).await?,
                Choice::Leading(run, limit) => {
                    self.leading = Some((run, limit));
                    if self.runs.len() > LINEAR_SEARCH_RUNS_MAX {
                        // None of them is at a subtree, or that would have been opened.
                        let others = self.runs.iter().enumerate().filter(|(index, _)| *index != run);
                        self.others = others
                            .filter_map(|(index, other)| Some(Reverse((HeapKey::new(other.owned_bound()?), index))))
                            .collect();
                    }
                }
                Choice::Tie => return Ok(self.take_tied()),
            }
        }
    }

    /// Which of the others leads once `run` has reached its limit; `None` if several runs are at the least key.
    fn next_leader(&mut self, run: usize) -> Option<(usize, Option<Bytes>)> {
        // `run` joins the heap in place of the least run there, whose limit is then the new top.
        let waiting = Reverse((HeapKey::new(self.runs[run].owned_bound()?), run));
        let Reverse((key, next)) = std::mem::replace(&mut *self.others.peek_mut()?, waiting);
        let Reverse((limit, _)) = self.others.peek()?;
        (key < *limit).then(|| (next, Some(limit.bytes.clone())))
    }

    /// Looks at every run, to find the next leader or what must happen before one is known.
    fn choose(&self, can_take_whole: &impl Fn(usize, u8, &Entry) -> bool) -> Choice {
        // The runs with the least and the second least bound, each with that bound.
        let mut least: Option<(usize, &[u8])> = None;
        let mut second: Option<(usize, &[u8])> = None;
        // How many runs are at a subtree; and the bytes and the run of the smallest such subtree.
        let mut subtrees = 0;
        let mut smallest = (u64::MAX, 0);
        for (index, run) in self.runs.iter().enumerate() {
            let bound = match run.position() {
                Position::Record(key) => key,
                Position::Subtree { entry, .. } => {
                    subtrees += 1;
                    smallest = smallest.min((entry.bytes, index));
                    &entry.last[..]
                }
                Position::End => continue,
            };
            if least.is_none_or(|(_, least)| bound < least) {
                second = least;
                least = Some((index, bound));
            } else if second.is_none_or(|(_, second)| bound < second) {
                second = Some((index, bound));
            }
        }

        let Some((first, bound)) = least else {
            return Choice::End;
        };
        let is_subtree = match self.runs[first].position() {
            Position::Subtree { level, entry } if !can_take_whole(first, level, entry) => return Choice::Open(first),
            position => matches!(position, Position::Subtree { .. }),
        };
        // No other bound is below that of `first`, but a subtree among them may begin below it.
        let another_is_at_subtree = subtrees > usize::from(is_subtree);
        if another_is_at_subtree {
            let (_, run) = smallest;
            return Choice::Open(run);
        }

        match second {
            Some((_, second)) if second == bound && is_subtree => Choice::Open(first),
            Some((_, second)) if second == bound => Choice::Tie,
            Some((second, _)) => Choice::Leading(first, self.runs[second].owned_bound()),
            None => Choice::Leading(first, None),
        }
    }

    /// The oldest of the runs that have the least bound.
    fn run_with_least_bound(&self) -> Option<usize> {
        let bounds = self
            .runs
            .iter()
            .enumerate()
            .filter_map(|(index, run)| Some((run.bound()?, index)));
        bounds.min().map(|(_, index)| index)
    }

    /// Takes the record with the least key from every run that has it.
    fn take_tied(&mut self) -> Option<Step<M>> {
        let least = self.run_with_least_bound()?;
        let (key, value) = self.runs[least].take()?;

        let mut newer = Vec::new();
        for run in least + 1..self.runs.len() {
            if self.runs[run].bound() == Some(&key[..])
                && let Some((_, value)) = self.runs[run].take()
            {
                newer.push((run, value));
            }
        }
        Some(Step::Record {
            key,
            oldest: (least, value),
            newer,
        })
    }
}
