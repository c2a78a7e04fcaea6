//! Checks that the members of a cluster have the same log, and keep their promises.
//!
//! Whatever a member makes durable is a promise: a vote, or an entry that it says it has. The oracle sees it when the flush
//! returns, before the process can report it. In the mode of openraft that is used here, a term may have several leaders one
//! after the other, of which the one with the greater node number wins. So a leader is identified by term *and* node, and an
//! entry by its leader and index.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_host::Op;
use headwater_host::memory::MemoryDisk;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;

use crate::trace;

/// Logs that differ.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogDivergence {
    /// Two members have different entries at the same index.
    #[error("one log: d{one} and d{other} hold different entries under index {index}")]
    Entries {
        /// One member.
        one: usize,
        /// The other.
        other: usize,
        /// The index.
        index: u64,
    },
}

/// The prefix of the keys of log entries on a member's disk; the index follows. See `cluster/src/raft/disk.rs`.
const LOG: &[u8] = b"raft/log/";
/// The key of its vote.
pub const VOTE: &[u8] = b"raft/vote";
const COMMITTED: &[u8] = b"raft/committed";

/// A disk, identified by the number of its machine and how many disks that had before.
pub type Owner = (usize, u64);

/// A leader: its term and its node.
type Leader = (u64, u64);

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// Two entries with the same leader and index have different contents.
    #[error("an entry has one content: {index} of leader {leader:?} is durable with two, the other one on d{}", .owner.0 + 1)]
    Content {
        /// The leader that wrote the entry.
        leader: Leader,
        /// The index.
        index: u64,
        /// The disk with the other content.
        owner: Owner,
    },
    /// A member voted for a lower leader than before.
    #[error("a vote never goes back: that of d{} was {before:?} and is {now:?}", .owner.0 + 1)]
    VoteBack {
        /// The disk.
        owner: Owner,
        /// Term, node, and whether that node leads.
        before: (u64, u64, bool),
        /// The same, of the later vote.
        now: (u64, u64, bool),
    },
    /// A later leader has another entry at an index that was already committed.
    #[error("what is committed stays: at {index} the entry of {before:?} was committed, and {now:?} has another")]
    Lost {
        /// The index.
        index: u64,
        /// The leader whose entry was committed.
        before: Leader,
        /// The leader that lacks it.
        now: Leader,
    },
    /// Two entries were committed at the same index.
    #[error("what is committed stays: at {index} entries of {one:?} and of {other:?} are committed")]
    Twice {
        /// The index.
        index: u64,
        /// The leader of one entry.
        one: Leader,
        /// The leader of the other.
        other: Leader,
    },
}

/// The promises of all members. Clones share their state.
#[derive(Clone, Default)]
pub struct DurableState(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    /// Checksums of durable entries, by leader and index.
    entries: BTreeMap<(Leader, u64), u64>,
    votes: BTreeMap<Owner, (u64, u64, bool)>,
    committed: BTreeMap<u64, Leader>,
    broken: Option<Broken>,
}

/// The promises that one process writes to its disk.
#[derive(Clone)]
pub struct DurableWrites {
    owner: Owner,
    /// Promises that are not flushed yet.
    waiting: Arc<Mutex<Vec<DurableWrite>>>,
    promised: DurableState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DurableWrite {
    Entry { leader: Leader, index: u64, sum: u64 },
    Vote(u64, u64, bool),
}

impl DurableState {
    /// Watches a process that uses the disk of `owner`.
    pub fn of(&self, owner: Owner) -> DurableWrites {
        DurableWrites {
            owner,
            waiting: Arc::default(),
            promised: self.clone(),
        }
    }

    /// Forgets all promises, because the drill has set the disks back. A promise that was already broken stays broken.
    pub fn forget(&self) {
        let mut known = lock(&self.0);
        *known = Known {
            broken: known.broken.take(),
            ..Known::default()
        };
    }

    /// The first broken promise.
    pub fn broken(&self) -> Option<Broken> {
        lock(&self.0).broken.clone()
    }
}

impl DurableWrites {
    /// The process wrote these operations.
    pub fn written(&self, batch: &[Op]) {
        for op in batch {
            let Op::Put { key, value } = op else { continue };
            if key == COMMITTED {
                if let Some((leader, index)) = committed(value) {
                    self.judge(|known| known.commit(leader, index));
                }
            } else if let Some(promise) = promise(key, value) {
                lock(&self.waiting).push(promise);
            }
        }
    }

    /// Everything that the process wrote is durable.
    pub fn flushed(&self) {
        for promise in std::mem::take(&mut *lock(&self.waiting)) {
            self.judge(|known| known.keep(self.owner, promise));
        }
    }

    fn judge(&self, judge: impl FnOnce(&mut Known) -> Result<(), Broken>) {
        let mut known = lock(&self.promised.0);
        if let Err(broken) = judge(&mut known) {
            trace::line(&format!("VIOLATION {broken}"));
            known.broken.get_or_insert(broken);
        }
    }
}

impl Known {
    fn keep(&mut self, owner: Owner, promise: DurableWrite) -> Result<(), Broken> {
        match promise {
            DurableWrite::Entry { leader, index, sum } => {
                if *self.entries.entry((leader, index)).or_insert(sum) != sum {
                    return Err(Broken::Content { leader, index, owner });
                }
                // A former leader may have had another entry there, which no majority accepted.
                match self.committed.get(&index) {
                    Some(before) if *before < leader => Err(Broken::Lost {
                        index,
                        before: *before,
                        now: leader,
                    }),
                    _ => Ok(()),
                }
            }
            DurableWrite::Vote(term, node, leads) => {
                let now = (term, node, leads);
                let before = self.votes.insert(owner, now).unwrap_or(now);
                match now < before {
                    true => Err(Broken::VoteBack { owner, before, now }),
                    false => Ok(()),
                }
            }
        }
    }

    fn commit(&mut self, leader: Leader, index: u64) -> Result<(), Broken> {
        let one = *self.committed.entry(index).or_insert(leader);
        match one == leader {
            true => Ok(()),
            false => Err(Broken::Twice {
                index,
                one,
                other: leader,
            }),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The checksum before each value, which follows the version; see `cluster/src/codec.rs`.
const SUM: std::ops::Range<usize> = 1..9;

fn promise(key: &[u8], value: &[u8]) -> Option<DurableWrite> {
    let mut payload = value.get(SUM.end..)?;
    if key == VOTE {
        let (term, node) = (number(&mut payload)?, number(&mut payload)?);
        return Some(DurableWrite::Vote(term, node, payload == [1]));
    }
    let index = u64::from_be_bytes(key.strip_prefix(LOG)?.try_into().ok()?);
    let leader = match payload.strip_prefix(FORMAT_2) {
        Some(named) => rmp_serde::from_slice::<NamedEntry>(named.get(VERSION_BYTES..)?)
            .ok()?
            .id
            .into(),
        None => (number(&mut payload)?, number(&mut payload)?),
    };
    let sum = u64::from_le_bytes(value.get(SUM)?.try_into().ok()?);
    Some(DurableWrite::Entry { leader, index, sum })
}

/// The first bytes of an entry in format 2. The version that wrote it follows; see `cluster/src/codec/format_2.rs`.
const FORMAT_2: &[u8] = &[255, 2];
const VERSION_BYTES: usize = 3;

/// The part of an entry in format 2 that the oracle reads.
#[derive(Deserialize)]
struct NamedEntry {
    id: Id,
}

#[derive(Deserialize)]
struct Id {
    term: u64,
    node: u64,
}

impl From<Id> for Leader {
    fn from(id: Id) -> Leader {
        (id.term, id.node)
    }
}

fn committed(value: &[u8]) -> Option<(Leader, u64)> {
    let mut payload = value.get(SUM.end..)?.strip_prefix(&[1])?;
    let leader = (number(&mut payload)?, number(&mut payload)?);
    Some((leader, number(&mut payload)?))
}

/// Reads a number in bincode's encoding: one byte, or 251 to 253 and then 2, 4 or 8 bytes, little-endian.
fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (first, rest) = bytes.split_first()?;
    let length = match first {
        0..=250 => 0,
        251 => 2,
        252 => 4,
        253 => 8,
        _ => return None,
    };
    let (taken, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    let value = taken.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    Some(if length == 0 { u64::from(*first) } else { value })
}

/// Whether the last durable entry begins a change of the members.
pub fn ends_in_joint_consensus(disk: &MemoryDisk) -> bool {
    let Some((_, entry)) = disk.durable().into_iter().rfind(|(key, _)| key.starts_with(LOG)) else {
        return false;
    };
    // Such entries have format 1: term, node, index, the third kind of payload, and the number of sets of voters.
    let mut payload = &entry[SUM.end..];
    let numbers = std::iter::from_fn(|| number(&mut payload));
    numbers.skip(3).take(2).eq([2, 2])
}

/// Compares the logs of all members. The cluster must be idle: while it works, entries that no majority has accepted may
/// differ.
pub fn check(disks: &[(usize, MemoryDisk)]) -> Result<(), LogDivergence> {
    let logs: Vec<_> = disks.iter().map(|(number, disk)| (*number, disk.durable())).collect();
    for (at, (one, log)) in logs.iter().enumerate() {
        for (other, other_log) in &logs[at + 1..] {
            for (key, entry) in log.iter().filter(|(key, _)| key.starts_with(LOG)) {
                if other_log.get(key).is_some_and(|found| found != entry) {
                    let index = key[LOG.len()..].try_into().map_or(0, u64::from_be_bytes);
                    return Err(LogDivergence::Entries {
                        one: one + 1,
                        other: other + 1,
                        index,
                    });
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(known: &mut Known, leader: Leader, index: u64, sum: u64) -> Result<(), Broken> {
        known.keep((0, 0), DurableWrite::Entry { leader, index, sum })
    }

    #[test]
    fn entries_of_a_stale_leader_may_differ_and_those_of_a_later_one_must_not() {
        let mut known = Known::default();
        entry(&mut known, (1, 1), 5, 7).unwrap();
        entry(&mut known, (2, 3), 5, 8).unwrap();
        known.commit((2, 3), 5).unwrap();
        entry(&mut known, (2, 1), 5, 9).unwrap();
        assert!(matches!(entry(&mut known, (2, 3), 5, 9), Err(Broken::Content { .. })));
        assert!(matches!(entry(&mut known, (3, 1), 5, 9), Err(Broken::Lost { .. })));
        assert!(matches!(known.commit((3, 1), 5), Err(Broken::Twice { .. })));
    }

    #[test]
    fn a_vote_grows_by_term_then_node_then_leadership_and_a_new_disk_starts_empty() {
        let mut known = Known::default();
        for (term, node, leads) in [(1, 2, false), (1, 2, true), (1, 3, false), (2, 1, false)] {
            known.keep((0, 0), DurableWrite::Vote(term, node, leads)).unwrap();
        }
        known.keep((0, 1), DurableWrite::Vote(1, 1, false)).unwrap();
        let back = known.keep((0, 0), DurableWrite::Vote(1, 3, true));
        assert!(matches!(back, Err(Broken::VoteBack { .. })));
    }

    #[test]
    fn numbers_are_read_as_they_are_written() {
        use headwater_cluster::{Command, codec};
        for wanted in [0, 250, 251, 65_535, 65_536, u64::from(u32::MAX), 1 << 40] {
            let bytes = codec::encode(&Command::CancelRestore {
                id: wanted,
                ended_ms: None,
            })
            .unwrap();
            let mut rest = &bytes[1..];
            assert_eq!((number(&mut rest), rest.len()), (Some(wanted), 0));
        }
        let vote = codec::frame(VOTE, &[3, 251, 44, 1, 1]);
        assert_eq!(promise(VOTE, &vote), Some(DurableWrite::Vote(3, 300, true)));
    }
}
