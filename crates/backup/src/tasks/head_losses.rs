//! Finds the losses among the entries that a head applies: leaves out what has expired or moved, and names what is gone.

use headwater_daemon_context::settings::LossLimits;
use headwater_head::Head;
use headwater_model::{CollectionUuid, Ts};
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::raw;
use serde::{Deserialize, Serialize};

use super::expiry_watch::ExpiryWatch;
use super::moves::Moves;
use super::vanished::Vanished;
use crate::loss::shards::History;
use crate::loss::{Loss, LossWatch};

/// What an entry means for the counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning {
    /// What it removes is lost, but for so many documents that it deletes as ordinary expiry.
    Change { expiring: u64 },
    /// It moves documents or a collection between shards.
    Move,
    /// It drops a result of `$out`.
    DropOfResult,
}

/// What is known of an entry only before it is applied.
#[derive(Clone, Copy)]
pub(super) struct Outlook {
    documents: u64,
    collections: u64,
    meaning: Meaning,
}

/// The losses of one head. An image keeps all of this, so a head that is opened from it goes on as if it had never stopped.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct HeadLosses {
    #[serde(skip)]
    limits: LossLimits,
    counts: LossWatch,
    expiry: ExpiryWatch,
    vanished: Vanished,
    moves: Moves,
    /// Only a shard has one.
    history: Option<History>,
    last_write: Option<Ts>,
}

impl HeadLosses {
    /// Goes on at the position of a head. The default value remembers nothing of earlier entries.
    pub fn resume(mut self, limits: LossLimits, head: &Head) -> HeadLosses {
        self.limits = limits;
        self.expiry.resume(head, limits.within_s);
        self.recount(head);
        self
    }

    /// Takes over counts that have changed without an entry.
    pub fn recount(&mut self, head: &Head) {
        self.counts.excuse(head.applied().ts, head.live().counts());
        self.record_history();
    }

    /// Lets it excuse moves, and keep a history for the sum of all shards.
    pub fn become_shard(&mut self) {
        self.history.get_or_insert_default();
        self.record_history();
    }

    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// The last entry in which a user has changed data. Expiry and moves between shards do not count.
    pub fn last_write(&self) -> Option<Ts> {
        self.last_write
    }

    fn record_history(&mut self) {
        if let Some(history) = &mut self.history {
            history.record(&self.counts);
        }
    }

    /// Looks at the entry that the head applies next.
    pub async fn before(&mut self, entry: &[u8], head: &Head) -> Outlook {
        let excuse = self.excuse(entry, head);
        let is_watching = self.limits.percent > 0;
        let expiring = if is_watching {
            self.expiry.expired_by(entry, head).await
        } else {
            0
        };

        Outlook {
            documents: head.live().documents,
            collections: head.live().collections,
            meaning: excuse.unwrap_or(Meaning::Change { expiring }),
        }
    }

    /// Why nothing that an entry removes is lost.
    fn excuse(&mut self, entry: &[u8], head: &Head) -> Option<Meaning> {
        let is_shard = self.history.is_some();
        if !is_shard && raw::find(entry, "op").ok()??.text()? != b"c" {
            return None;
        }
        let entry = Entry::read(entry).ok()?;
        if is_shard {
            self.moves.observe(&entry);
        }

        // `fromMigrate` does not excuse a drop: all shards but one mark the drop of a sharded collection that way.
        let Some(dropped) = dropped_by(&entry) else {
            return (is_shard && is_of_migration(entry)).then_some(Meaning::Move);
        };
        if self.moves.includes(&head.collection(dropped)?.namespace().db, dropped) {
            return Some(Meaning::Move);
        }
        head.is_derived(dropped).then_some(Meaning::DropOfResult)
    }

    /// Records what that entry has changed. Returns the loss that it begins, or that it adds to.
    pub fn after(&mut self, before: Outlook, entry: &[u8], head: &mut Head) -> Option<Loss> {
        self.expiry.follow_redefinition(head);
        self.counts.shift(head.take_coverage_change());

        let at = head.applied().ts;
        let counts = head.live().counts();
        let mut loss = None;
        match before.meaning {
            Meaning::Move => self.counts.excuse(at, counts),
            Meaning::DropOfResult => self.counts.excuse_result(at, counts, self.limits),
            Meaning::Change { expiring } => loss = self.judge(before, expiring, entry, head),
        }

        let is_of_server = !matches!(before.meaning, Meaning::Change { expiring: 0 } | Meaning::DropOfResult);
        if !is_of_server && changes_data(entry) == Some(true) {
            self.last_write = Some(at);
        }
        self.record_history();
        loss
    }

    fn judge(&mut self, before: Outlook, expiring: u64, entry: &[u8], head: &Head) -> Option<Loss> {
        let at = head.applied().ts;
        let live = head.live();
        let removed = before.documents.saturating_sub(live.documents);
        let expired = expiring.min(removed);

        self.vanished
            .forget_before(at.seconds().saturating_sub(self.limits.within_s));
        let has_lost = removed > expired || live.collections < before.collections;
        let may_refill = live.documents > before.documents && !self.vanished.is_empty();
        if has_lost || may_refill {
            self.vanished.observe(entry, removed);
        }

        self.counts.shift([-(expired as i64), 0, 0]);
        let mut loss = self.counts.observe(at, live.counts(), self.limits)?;
        if let Some(names) = self.vanished.names(loss.before) {
            loss.reason = format!("{}, from {names}", loss.reason);
        }
        Some(loss)
    }
}

/// Whether an entry changes a database of users. It parses only the entries that hold several operations.
fn changes_data(entry: &[u8]) -> Option<bool> {
    let is_of_users = |ns: &[u8]| {
        let prefixes: [&[u8]; 3] = [b"admin.", b"config.", b"local."];
        !prefixes.iter().any(|prefix| ns.starts_with(prefix))
    };

    if raw::find(entry, "op").ok()??.text()? == b"n" {
        return Some(false);
    }
    Some(match raw::find(entry, "ns").ok()??.text()? {
        b"admin.$cmd" => Entry::read(entry).ok()?.operations().any(|inner| is_of_users(inner.ns)),
        ns => is_of_users(ns),
    })
}

/// An entry with several operations may mark only these.
fn is_of_migration(entry: Entry<'_>) -> bool {
    entry.from_migrate || entry.operations().next().is_some_and(|first| first.from_migrate)
}

/// The collection that an entry drops, or that a rename replaces.
fn dropped_by(entry: &Entry<'_>) -> Option<CollectionUuid> {
    if entry.op != Op::Command {
        return None;
    }
    match entry.command().ok()?.name {
        b"drop" => entry.collection,
        b"renameCollection" => raw::find(entry.o, "dropTarget").ok()??.uuid().map(CollectionUuid),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
