//! Raft's log and vote on the key-value disk.
//!
//! What is acknowledged is durable: votes and appended entries are flushed before openraft is notified. The log has no
//! gaps: an append that would make one is refused, and a gap on the disk ends the process.
//!
//! `purge` waits until the durable control image covers what is to be removed, and does not rely on openraft for that. A crash
//! between a purge and the installation of a received image would leave a node that has neither the entries nor an image of them.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use headwater_host::Op;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use tokio::sync::watch;

use super::disk::{COMMITTED, Disk, DiskError, GapPolicy, PURGED, VOTE, log_key, put};
use super::records::{EntryRecord, LogIdRecord, VoteRecord};
use super::{Entry, LogId, TypeConfig, Vote};

/// The log. Clones read the same one.
#[derive(Clone)]
pub(crate) struct LogStore {
    disk: Disk,
    /// The number of entries that the durable control image covers.
    ///
    /// `None` only in openraft's own tests for storages, whose logs have gaps and are purged beyond what was applied:
    /// neither is checked there.
    covered: Option<watch::Receiver<u64>>,
}

impl LogStore {
    /// Reads the whole log once, so that damage is found now and not in the middle of an election.
    ///
    /// `covered` is how many entries, counted from the first one ever, the durable control image covers.
    pub(crate) fn open(disk: &Disk, covered: Option<watch::Receiver<u64>>) -> Result<Self, DiskError> {
        let store = LogStore {
            disk: disk.clone(),
            covered,
        };

        let purged = store.purged()?;
        let mut first = None;
        disk.walk(.., store.gap_policy(), |entry| {
            first.get_or_insert(entry.id.index);
        })?;

        let covers = store.covered.as_ref().map(|covered| *covered.borrow());
        let start = purged.map_or(0, |id| id.index + 1);
        if first.is_some_and(|first| first != start) {
            return Err(DiskError::Wrong(format!(
                "the log does not begin at {start}, where it was truncated"
            )));
        }
        if covers.is_some_and(|covers| covers < start) {
            return Err(DiskError::Wrong(format!(
                "the log begins at {start}, but no control image reaches that far"
            )));
        }

        store.vote()?;
        Ok(store)
    }

    /// The stored vote.
    pub(crate) fn vote(&self) -> Result<Option<Vote>, DiskError> {
        Ok(self.disk.get::<VoteRecord>(VOTE)?.map(Vote::from))
    }

    fn gap_policy(&self) -> GapPolicy {
        match self.covered {
            Some(_) => GapPolicy::Forbidden,
            None => GapPolicy::Allowed,
        }
    }

    fn purged(&self) -> Result<Option<LogIdRecord>, DiskError> {
        self.disk.get(PURGED)
    }

    async fn write_flushed(&self, batch: Vec<Op>) -> Result<(), DiskError> {
        self.disk.write(batch)?;
        self.disk.flush().await
    }

    async fn store_vote(&self, vote: &Vote) -> Result<(), DiskError> {
        let activity = &self.disk.activity;
        let is_same_candidate = activity.vote().leader_id == vote.leader_id;
        self.disk.write(vec![put(VOTE, &VoteRecord::from(vote))?])?;
        activity.set_vote(*vote);

        // That the candidate has won is no promise: a member that loses this learns it again, and the first entry flushes it.
        if is_same_candidate {
            return Ok(());
        }
        activity.storing_vote(self.disk.flush()).await
    }

    async fn append_entries(&self, entries: &[EntryRecord]) -> Result<(), DiskError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let before = match self.disk.last_entry()? {
            Some(last) => Some(last.id.index),
            None => self.purged()?.map(|id| id.index),
        };
        let start = before.map_or(0, |index| index + 1);

        let are_contiguous = entries
            .iter()
            .zip(start..)
            .all(|(entry, expected)| entry.id.index == expected);
        if !are_contiguous && self.gap_policy() == GapPolicy::Forbidden {
            let message = format!(
                "entries from {} on do not follow the log, which ends before {start}",
                first.id.index
            );
            return Err(DiskError::Wrong(message));
        }

        let puts = entries.iter().map(|entry| put(&log_key(entry.id.index), entry));
        self.write_flushed(puts.collect::<Result<_, _>>()?).await
    }

    fn truncate_from(&self, from: u64) -> Result<(), DiskError> {
        let keys = self.disk.entry_keys(from..)?;
        // No flush is needed: nothing was promised yet, and the entries that replace these are flushed together with
        // their removal.
        self.disk.write(keys.into_iter().map(Op::delete).collect())
    }

    async fn purge_through(&self, id: LogId) -> Result<(), DiskError> {
        if let Some(covered) = &self.covered {
            let reached = covered.clone().wait_for(|covers| *covers > id.index).await.map(|_| ());
            reached.map_err(|_| DiskError::Wrong("the state machine ended before a purge".to_owned()))?;
        }

        let mut batch = vec![put(PURGED, &LogIdRecord::from(id))?];
        batch.extend(self.disk.entry_keys(..=id.index)?.into_iter().map(Op::delete));
        self.write_flushed(batch).await
    }

    fn state(&self) -> Result<LogState<TypeConfig>, DiskError> {
        let purged = self.purged()?;
        let last = self.disk.last_entry()?.map(|entry| entry.id).or(purged);
        Ok(LogState {
            last_purged_log_id: purged.map(LogId::from),
            last_log_id: last.map(LogId::from),
        })
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let entries = self.disk.or_stop(self.disk.entries(range, self.gap_policy()))?;
        Ok(entries.into_iter().map(Entry::from).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.disk.or_stop(self.vote())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.disk.or_stop(self.state())
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.disk.or_stop(self.store_vote(vote).await)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Not flushed: a node that loses this position learns it again from the leader.
        let record = committed.map(LogIdRecord::from);
        let written = put(COMMITTED, &record).and_then(|op| self.disk.write(vec![op]));
        self.disk.or_stop(written)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let committed = self.disk.or_stop(self.disk.get::<Option<LogIdRecord>>(COMMITTED))?;
        Ok(committed.flatten().map(LogId::from))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<EntryRecord> = entries.into_iter().map(|entry| EntryRecord::from(&entry)).collect();
        self.disk.or_stop(self.append_entries(&entries).await)?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        self.disk.or_stop(self.truncate_from(last_kept.next_index()))
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        self.disk.or_stop(self.purge_through(id).await)
    }
}
