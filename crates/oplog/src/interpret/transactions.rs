//! Undecided transactions, and other writes that take several entries.
//!
//! A transaction has no effect before its deciding entry: the last one of a chain, or `commitTransaction` after a
//! prepare. Until then its entries are kept as copies, so that they do not keep whole oplog slices in memory.
//!
//! A *chain* is the `applyOps` entries of one transaction, each of which names the one before:
//!
//! ```text
//! not prepared:  partialTxn <- partialTxn <- the last applyOps, which decides
//! prepared:      partialTxn <- prepare    <- commitTransaction or abortTransaction
//! ```
//!
//! From 8.0 on, one large write without a transaction can be such a chain too, such as a deletion of many documents. It
//! has no session: only `prevOpTime` links its entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_model::{Optime, Ts};

use super::EntryProblem;
use crate::entry::{Batch, Entry};
use crate::raw::{self, BsonError};

/// Whether the command is part of a transaction or of another chain of entries, or decides one.
pub fn is_part_of_chain(entry: &Entry<'_>) -> Result<bool, EntryProblem> {
    match (entry.command()?.name, entry.batch) {
        (b"commitTransaction" | b"abortTransaction", _) => Ok(entry.is_in_session()),
        (b"applyOps", Batch::Unmarked) => Ok(entry.is_in_session() || is_linked(entry)?),
        (b"applyOps", Batch::Separate) => Ok(false),
        (b"applyOps", Batch::Atomic) => Ok(is_linked(entry)?),
        (b"applyOps", Batch::Unknown(kind)) => Err(EntryProblem::UnknownBatch(kind)),
        _ => Ok(false),
    }
}

/// Whether an `applyOps` shows by itself that others belong to it: `partialTxn` stands in all but the last, `count` in
/// the last.
fn is_linked(entry: &Entry<'_>) -> Result<bool, BsonError> {
    if entry.previous.is_none() {
        return Ok(false);
    }
    let is_partial = raw::find(entry.o, "partialTxn")?.is_some_and(|partial| partial.is_true());
    Ok(is_partial || raw::find(entry.o, "count")?.is_some())
}

/// Identifies a transaction: the session's whole document, and the number within the session. A chain without a session
/// is known by the time of its last entry so far, which the next one names.
pub type TransactionKey = (Vec<u8>, i64);

/// The undecided transactions.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    chains: BTreeMap<TransactionKey, Chain>,
    /// Commits that were applied before their entries were reached; see [`super::lookahead`].
    early_commits: BTreeMap<TransactionKey, (Optime, Bytes)>,
    /// The highest election term so far.
    term: i64,
}

/// The entries of one transaction, oldest first; at least one.
#[derive(Clone, Debug)]
struct Chain {
    entries: Vec<(Optime, Bytes)>,
    prepared: bool,
}

/// What an entry is to its chain.
enum Role {
    /// More entries follow: further parts or, after a `prepare`, a commit or an abort.
    Part {
        prepare: bool,
    },
    /// The last or only `applyOps` of a chain that is not prepared. It commits the chain.
    Last,
    Commit,
    Abort,
}

impl Role {
    fn of(entry: &Entry<'_>) -> Result<Role, BsonError> {
        let has_flag = |name| Ok::<_, BsonError>(raw::find(entry.o, name)?.is_some_and(|flag| flag.is_true()));
        Ok(match entry.command()?.name {
            b"commitTransaction" => Role::Commit,
            b"abortTransaction" => Role::Abort,
            _ if has_flag("prepare")? => Role::Part { prepare: true },
            _ if has_flag("partialTxn")? => Role::Part { prepare: false },
            _ => Role::Last,
        })
    }
}

/// The transaction of an entry.
pub fn key(entry: &Entry<'_>) -> TransactionKey {
    key_after(entry, entry.previous.unwrap_or(Ts::ZERO))
}

/// The key of an entry's transaction, if the entry at `last` is its last one so far.
fn key_after(entry: &Entry<'_>, last: Ts) -> TransactionKey {
    match entry.lsid {
        Some(session) => (session.to_vec(), entry.txn_number.unwrap_or_default()),
        None => (Vec::new(), last.0 as i64),
    }
}

fn has_no_predecessor(entry: &Entry<'_>) -> bool {
    entry.previous.is_none_or(|previous| previous == Ts::ZERO)
}

/// Whether the entry can be the first of its chain. The first entry of an atomic batch links to an earlier write.
fn may_begin(entry: &Entry<'_>) -> bool {
    has_no_predecessor(entry) || entry.batch == Batch::Atomic
}

/// Whether these are all entries of the chain: the last one counts the operations.
fn is_complete(last: &Entry<'_>, chain: &[Bytes]) -> Result<bool, BsonError> {
    let mut operations = 0;
    for entry in chain {
        let listed = Entry::read(entry)?.command()?.array();
        operations += listed.map_or(0, |listed| raw::elements(listed).count());
    }
    let expected = raw::find(last.o, "count")?.and_then(|count| count.number());
    Ok(expected == i64::try_from(operations).ok())
}

impl OpenTransactions {
    /// The entries that take effect now, oldest first. Changes nothing; call [`OpenTransactions::record`] for that.
    pub fn decided_by(&self, bytes: &Bytes, entry: &Entry<'_>) -> Result<Vec<Bytes>, EntryProblem> {
        let chain = self.chains.get(&key(entry));
        let linked = chain.filter(|chain| chain.is_continued_by(entry));
        let role = Role::of(entry)?;
        match role {
            Role::Abort => Ok(Vec::new()),
            Role::Commit if self.is_early(entry) => Ok(Vec::new()),
            Role::Commit => {
                let chain = chain
                    .filter(|chain| chain.prepared)
                    .ok_or(EntryProblem::UnknownTransaction)?;
                Ok(chain.bytes().collect())
            }
            // The entry continues a chain whose earlier entries were not seen.
            Role::Part { .. } | Role::Last if linked.is_none() && !may_begin(entry) => {
                Err(EntryProblem::UnknownTransaction)
            }
            Role::Part { .. } => Ok(Vec::new()),
            Role::Last => {
                let mut chain: Vec<Bytes> = match linked {
                    Some(earlier) if !has_no_predecessor(entry) => earlier.bytes().collect(),
                    _ => Vec::new(),
                };
                chain.push(bytes.clone());
                if entry.batch == Batch::Atomic && !is_complete(entry, &chain)? {
                    Err(EntryProblem::UnknownTransaction)
                } else {
                    Ok(chain)
                }
            }
        }
    }

    /// Stores a part of a transaction, and removes a transaction that is decided. If the first part was not seen, the
    /// whole chain is dropped. Should that transaction commit, [`OpenTransactions::decided_by`] returns an error.
    pub fn record(&mut self, bytes: &Bytes, entry: &Entry<'_>) -> Result<(), BsonError> {
        let key = key(entry);
        self.early_commits.remove(&key);
        let earlier = self
            .chains
            .remove(&key)
            .filter(|chain| !has_no_predecessor(entry) && chain.is_continued_by(entry));

        let Role::Part { prepare } = Role::of(entry)? else {
            return Ok(());
        };
        let mut entries = match earlier {
            Some(chain) => chain.entries,
            None if may_begin(entry) => Vec::new(),
            None => return Ok(()),
        };
        entries.push((entry.position, Bytes::copy_from_slice(bytes)));
        self.chains.insert(
            key_after(entry, entry.position.ts),
            Chain {
                entries,
                prepared: prepare,
            },
        );
        Ok(())
    }

    /// Whether this commit was applied before its entry was reached.
    fn is_early(&self, entry: &Entry<'_>) -> bool {
        let commit = self.early_commits.get(&key(entry));
        commit.is_some_and(|(position, _)| *position == entry.position)
    }

    /// Records a commit that was applied already. Its entry will have no effect.
    pub fn record_early(&mut self, bytes: &Bytes, entry: &Entry<'_>) {
        let key = key(entry);
        self.chains.remove(&key);
        self.early_commits
            .insert(key, (entry.position, Bytes::copy_from_slice(bytes)));
    }

    /// Whether a commit was applied whose entry has not been reached.
    pub fn is_ahead(&self) -> bool {
        !self.early_commits.is_empty()
    }

    /// The transactions that are prepared and undecided, each with the time of the entry that prepared it.
    pub fn prepared(&self) -> BTreeMap<TransactionKey, Ts> {
        let prepared = self.chains.iter().filter(|(_, chain)| chain.prepared);
        let with_last = prepared.filter_map(|(key, chain)| Some((key.clone(), chain.entries.last()?.0.ts)));
        with_last.collect()
    }

    /// Call this with the position of every entry. A new term removes all chains that are not prepared: one primary
    /// writes such a chain without interruption, so after an election it never continues.
    pub fn observe(&mut self, position: Optime) {
        if position.term > self.term {
            self.term = position.term;
            self.chains
                .retain(|_, chain| chain.prepared || chain.term() == position.term);
        }
    }

    /// The oldest entry of all undecided transactions.
    pub fn oldest(&self) -> Option<Optime> {
        self.chains
            .values()
            .filter_map(|chain| chain.entries.first())
            .map(|(position, _)| *position)
            .min()
    }

    /// All stored entries in the order of the oplog, including commits that were applied early.
    pub fn entries(&self) -> Vec<Bytes> {
        let kept = self.chains.values().flat_map(|chain| &chain.entries);
        let mut all: Vec<_> = kept.chain(self.early_commits.values()).cloned().collect();
        all.sort_by_key(|(position, _)| *position);
        all.into_iter().map(|(_, bytes)| bytes).collect()
    }
}

impl Chain {
    fn is_continued_by(&self, entry: &Entry<'_>) -> bool {
        self.entries.last().map(|(position, _)| position.ts) == entry.previous
    }

    fn term(&self) -> i64 {
        self.entries.first().map_or(-1, |(position, _)| position.term)
    }

    fn bytes(&self) -> impl Iterator<Item = Bytes> {
        self.entries.iter().map(|(_, bytes)| bytes.clone())
    }
}
