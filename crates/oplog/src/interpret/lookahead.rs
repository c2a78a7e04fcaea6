//! The outcome of transactions that were prepared before a checkpoint time.
//!
//! In a sharded cluster, a prepared transaction belongs to the cluster time at which it commits on all shards, its
//! `commitTimestamp`. The entry that commits it on one shard may come later in that shard's oplog. So to get the state
//! at one cluster time, read on after it until every transaction that was prepared by then is decided. In between, no
//! other operation can write the same documents.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_model::Ts;

use super::transactions::{self, TransactionKey};
use crate::entry::{Entry, Op};
use crate::raw::{self, BsonError};

/// Finds the commits that belong to a checkpoint. Made by [`super::Interpreter::lookahead`]; give it every entry after
/// the checkpoint time, in order.
#[derive(Clone, Debug)]
pub struct Lookahead {
    checkpoint_time: Ts,
    undecided: BTreeMap<TransactionKey, Ts>,
    commits: Vec<Bytes>,
}

impl Lookahead {
    pub(super) fn new(checkpoint_time: Ts, undecided: BTreeMap<TransactionKey, Ts>) -> Self {
        Lookahead {
            checkpoint_time,
            undecided,
            commits: Vec::new(),
        }
    }

    /// Records the transaction that the entry decides, if any.
    pub fn observe(&mut self, entry: &Bytes) -> Result<(), BsonError> {
        if self.undecided.is_empty() {
            return Ok(());
        }

        let read = Entry::read(entry)?;
        let name = match read.op {
            Op::Command => read.command()?.name,
            _ => return Ok(()),
        };
        let decides = matches!(name, b"commitTransaction" | b"abortTransaction") && read.is_in_session();
        if !decides {
            return Ok(());
        }

        let was_undecided = self.undecided.remove(&transactions::key(&read)).is_some();
        if !was_undecided || name == b"abortTransaction" {
            return Ok(());
        }

        let time = raw::find(read.o, "commitTimestamp")?.and_then(|time| time.timestamp());
        let time = time.ok_or(BsonError::NoField("commitTimestamp"))?;
        if Ts(time) <= self.checkpoint_time {
            self.commits.push(Bytes::copy_from_slice(entry));
        }
        Ok(())
    }

    /// How many transactions are still undecided. At 0 there is no need to read on.
    pub fn undecided(&self) -> usize {
        self.undecided.len()
    }

    /// The oldest entry that prepared one of them. At no earlier time was any of them prepared.
    pub fn undecided_from(&self) -> Option<Ts> {
        self.undecided.values().min().copied()
    }

    /// The entries after the checkpoint time that commit at or before it, for [`super::Interpreter::commit_early`].
    pub fn into_commits(self) -> Vec<Bytes> {
        self.commits
    }
}
