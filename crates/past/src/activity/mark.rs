//! The unit in which a search keeps changes, and sums of such units. Pure.

use std::collections::BTreeSet;

use headwater_model::Ts;

use crate::kind::Fingerprints;
use crate::runs::RunId;
use crate::sessions::Writer;
use crate::time::Millis;

/// Who made a change. Only those of clients can be incidents, or show what is usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Client,
    /// An undo or a rewind.
    Run(RunId),
    /// A TTL index, by a rule and dates that were unchanged.
    Expiry,
    /// The size of a capped collection.
    Cap,
    /// The upkeep of a collection with Queryable Encryption.
    Compaction,
    /// Anybody, in a collection that the backup leaves out or that belongs to the server.
    NotBackedUp,
}

/// Consecutive changes of one kind: one write, a moment of one statement, or more when memory is short.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// The oplog positions of the first and the last change.
    pub first: Ts,
    pub last: Ts,
    /// Their times by the server's clock, which is finer than the seconds of a position.
    pub begin: Millis,
    pub end: Millis,
    pub count: u32,
    pub cause: Cause,
    pub writer: Writer,
    /// The `txnNumber`, if all of the changes have the same. It stands for one command or transaction of the session.
    pub txn_number: Option<i64>,
    /// Whether any is part of a transaction.
    pub is_transaction: bool,
    /// The hash of the values that all of them wrote, dates aside; 0 if they differ or have none.
    pub value: u32,
    /// The same for their dates.
    pub dates: u32,
    /// The hashes of single written values; a slot is 0 unless all of the changes agree in it.
    pub fingerprints: Fingerprints,
    /// The hash of the paths that a single replacement has changed, if its document was read; else 0.
    pub replaced: u32,
    /// The hash of the first `_id`.
    pub key: u32,
    /// How many of the changes have another `_id` than the previous change of their kind.
    pub id_changes: u32,
    /// How many of the changes have a higher `_id` than the previous change of their kind.
    pub id_ascents: u32,
    /// The second in which the oldest of the documents was inserted; 0 if the history does not show it.
    pub inserted_second: u32,
    /// Whether they only add documents or fields.
    pub only_adds: bool,
    /// How many the options of the search select.
    pub searched: u32,
    /// How many are deletions by a TTL index that would have happened anyway.
    pub expired: u32,
    /// How many are deletions by a TTL index that a change of the index or of the document's date caused.
    pub hastened: u32,
}

impl Mark {
    /// Whether `next` comes from the same command and moment, so that merging the two loses nothing.
    pub fn is_continued_by(&self, next: &Mark) -> bool {
        let is_same_command = self.writer == next.writer && self.txn_number == next.txn_number;
        let is_same_moment = self.begin == next.begin && self.value == next.value;
        is_same_command && (self.last == next.first || is_same_moment)
    }

    /// Merges `next` into this mark. Properties in which the two differ become unknown.
    pub fn absorb(&mut self, next: &Mark) {
        if self.writer != next.writer || self.txn_number != next.txn_number {
            self.txn_number = None;
        }
        if self.writer != next.writer {
            self.writer = Writer::Any;
        }
        if self.value != next.value {
            self.value = 0;
        }
        if self.dates != next.dates {
            self.dates = 0;
        }
        for (own, theirs) in self.fingerprints.iter_mut().zip(next.fingerprints) {
            if *own != theirs {
                *own = 0;
            }
        }

        self.replaced = 0;
        self.first = self.first.min(next.first);
        self.last = self.last.max(next.last);
        self.end = self.end.max(next.end);
        self.count += next.count;
        self.is_transaction |= next.is_transaction;
        self.id_changes += next.id_changes;
        self.id_ascents += next.id_ascents;
        self.inserted_second = self.inserted_second.min(next.inserted_second);
        self.only_adds &= next.only_adds;
        self.searched += next.searched;
        self.expired += next.expired;
        self.hastened += next.hastened;
    }

    /// The one command or transaction of a session that made the changes.
    pub fn command(&self) -> Option<(Writer, i64)> {
        Some((self.writer, self.txn_number?))
    }

    /// The one transaction that made the changes.
    pub fn transaction(&self) -> Option<(Writer, i64)> {
        if self.is_transaction { self.command() } else { None }
    }
}

/// The number and the time of some changes. The fields mean the same as in [`Mark`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    pub count: u64,
    pub first: Ts,
    pub last: Ts,
    pub begin: Millis,
    pub end: Millis,
}

impl Span {
    pub fn of<'a>(marks: impl IntoIterator<Item = &'a Mark>) -> Span {
        let spans = marks.into_iter().map(|mark| Span {
            count: mark.count.into(),
            first: mark.first,
            last: mark.last,
            begin: mark.begin,
            end: mark.end,
        });
        spans.reduce(Span::join).unwrap_or_default()
    }

    pub fn join(self, other: Span) -> Span {
        Span {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            begin: self.begin.min(other.begin),
            end: self.end.max(other.end),
        }
    }

    pub fn duration(&self) -> Millis {
        self.end - self.begin
    }

    /// The time between two spans; 0 if they overlap.
    pub fn gap(&self, other: &Span) -> Millis {
        (self.begin.max(other.begin) - self.end.min(other.end)).max(0)
    }

    /// The last position without any of the changes.
    pub fn before(&self) -> Ts {
        Ts(self.first.0.saturating_sub(1))
    }

    /// The same changes, with some more time on both sides.
    pub fn widened(self, margin: Millis) -> Span {
        Span {
            begin: self.begin - margin,
            end: self.end + margin,
            ..self
        }
    }
}

/// Estimates how many different documents some marks have changed.
pub(crate) fn distinct_documents<'a>(marks: impl IntoIterator<Item = &'a Mark>) -> u64 {
    let mut keys = BTreeSet::new();
    let new = marks.into_iter().filter(|mark| keys.insert(mark.key));
    new.map(|mark| u64::from(mark.id_changes.max(1))).sum()
}
