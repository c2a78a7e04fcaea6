//! Turns oplog entries into effects. Knows the commands, transactions and update formats of every supported server.
//!
//! An [`Interpreter`] gets every entry of one incarnation in order. It holds the entries of undecided transactions (the
//! chain of a large one, or a prepared one) until the deciding entry comes. It keeps nothing else.

mod command;
mod crud;
mod lookahead;
mod transactions;

use bytes::Bytes;
use headwater_model::{Namespace, Optime, Ts};

use crate::collection::names_buckets;
use crate::diff::{DiffError, NameOrder};
use crate::effect::Effect;
use crate::entry::{Entry, Op, position};
use crate::filter::omission;
use crate::raw::BsonError;
use crate::source::Source;
use crate::version::SourceVersion;

pub use lookahead::Lookahead;
use transactions::OpenTransactions;

/// An entry cannot be interpreted. Nothing of it was applied, so the head is valid up to the entry before. To continue,
/// the replica set needs a new initial sync.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the oplog entry at {at}, from MongoDB {version} or later, cannot be interpreted: {what}")]
pub struct EntryError {
    /// The entry; [`Optime::ZERO`] if it cannot even be read.
    pub at: Optime,
    /// The lowest version that the source can have.
    pub version: SourceVersion,
    /// The reason.
    pub what: EntryProblem,
}

/// Why an entry cannot be interpreted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryProblem {
    /// The entry or a document in it is damaged, or lacks a field.
    #[error(transparent)]
    Bson(#[from] BsonError),
    /// An update that is invalid, or that cannot be replayed.
    #[error(transparent)]
    Update(#[from] DiffError),
    /// An operation that this version does not know.
    #[error("the unknown kind of operation {0:?}; a newer version of this program may support it")]
    UnknownOperation(String),
    /// A command that this version does not know.
    #[error("the unknown command {0:?}; a newer version of this program may support it")]
    UnknownCommand(String),
    /// An `applyOps` that belongs with others in a way that this version does not know.
    #[error("an applyOps with the unknown multiOpType {0}; a newer version of this program may support it")]
    UnknownBatch(i64),
    /// A deletion that names no documents.
    #[error("documents of {0} were deleted by record id; resync the replica set")]
    DeletedByPlace(Namespace),
    /// A command whose documents are not in the oplog.
    #[error("{0:?} adds documents that are not in the oplog; resync the replica set")]
    OutsideData(String),
    /// A command with an unknown structure.
    #[error("the command {command:?} has no valid {field:?}")]
    Shape {
        /// The command.
        command: String,
        /// The field that is missing or wrong.
        field: &'static str,
    },
    /// An operation on a collection without its UUID.
    #[error("an operation without collection UUID: servers before 3.6 are not supported")]
    NoUuid,
    /// A commit or a later part of a transaction whose first entry was not seen.
    #[error("a transaction continues, but its first entry is missing; resync the replica set")]
    UnknownTransaction,
    /// `applyOps` nested too deeply.
    #[error("applyOps is nested too deeply")]
    TooDeep,
}

/// Turns entries into effects.
#[derive(Clone, Debug)]
pub struct Interpreter {
    source: Source,
    open: OpenTransactions,
}

impl Interpreter {
    /// For an oplog that continues with a server of this version.
    pub fn new(version: SourceVersion) -> Self {
        Interpreter {
            source: version.into(),
            open: OpenTransactions::default(),
        }
    }

    /// Restores the state in which [`Interpreter::open_entries`] returned these entries.
    pub fn resume(version: SourceVersion, open_entries: Vec<Bytes>) -> Result<Self, EntryError> {
        let mut interpreter = Interpreter::new(version);
        for entry in &open_entries {
            let read = Entry::read(entry).map_err(|error| interpreter.unreadable(entry, error))?;
            // A commit is among them only if it was applied early.
            if read.command().is_ok_and(|command| command.name == b"commitTransaction") {
                interpreter.open.record_early(entry, &read);
            } else {
                interpreter.remember(entry)?;
            }
        }

        // The open entries may come from an older release.
        interpreter.source = version.into();
        Ok(interpreter)
    }

    /// The version that wrote the last entry.
    pub fn version(&self) -> SourceVersion {
        self.source.version()
    }

    /// The source as the last entry left it.
    pub fn source(&self) -> Source {
        self.source
    }

    /// Sets what is known of the source from other places than the oplog.
    pub fn set_source(&mut self, source: Source) {
        self.source = source;
    }

    /// Appends the effects of the entry to `effects`. After an error, nothing is appended and the interpreter is unchanged.
    pub fn interpret(&mut self, entry: &Bytes, effects: &mut Vec<Effect>) -> Result<Optime, EntryError> {
        let read = Entry::read(entry).map_err(|error| self.unreadable(entry, error))?;
        self.interpret_read(entry, &read, effects)
    }

    /// Like [`Interpreter::interpret`], for an entry whose fields the caller has read already.
    pub fn interpret_read(
        &mut self,
        entry: &Bytes,
        read: &Entry<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<Optime, EntryError> {
        let before = effects.len();
        let outcome = match read.op {
            Op::Noop | Op::Storage => {
                effects.extend(omission(read));
                Ok(())
            }
            Op::Command => self.interpret_top_level_command(entry, read, effects),
            _ => crud::interpret(&self.crud_rules(false), entry, read, effects),
        };
        outcome.map_err(|problem| {
            effects.truncate(before);
            self.entry_error(read.position, problem)
        })?;

        self.source.observe(read);
        self.open.observe(read.position);
        Ok(read.position)
    }

    /// Records an entry whose effects the data already include. Only transactions that commit later matter.
    pub fn remember(&mut self, entry: &Bytes) -> Result<Optime, EntryError> {
        let read = Entry::read(entry).map_err(|error| self.unreadable(entry, error))?;
        if read.op == Op::Command {
            let is_part =
                transactions::is_part_of_chain(&read).map_err(|problem| self.entry_error(read.position, problem))?;
            if is_part {
                let recorded = self.open.record(entry, &read);
                recorded.map_err(|error| self.entry_error(read.position, error.into()))?;
            }
        }

        self.source.observe(&read);
        self.open.observe(read.position);
        Ok(read.position)
    }

    /// What to look for in the entries after this cluster time, to know which of the transactions that are prepared now
    /// committed by then.
    pub fn lookahead(&self, checkpoint_time: Ts) -> Lookahead {
        Lookahead::new(checkpoint_time, self.open.prepared())
    }

    /// Appends the effects of a commit before its entry is reached, for a checkpoint that includes it. The entry itself
    /// then has none.
    pub fn commit_early(&mut self, entry: &Bytes, effects: &mut Vec<Effect>) -> Result<(), EntryError> {
        let before = effects.len();
        let read = Entry::read(entry).map_err(|error| self.unreadable(entry, error))?;

        let mut apply_parts = || -> Result<(), EntryProblem> {
            for part in self.open.decided_by(entry, &read)? {
                self.apply_ops(&part, effects)?;
            }
            Ok(())
        };
        apply_parts().map_err(|problem| {
            effects.truncate(before);
            self.entry_error(read.position, problem)
        })?;

        self.open.record_early(entry, &read);
        Ok(())
    }

    /// Whether a commit was applied early and its entry has not been reached yet.
    pub fn is_ahead(&self) -> bool {
        self.open.is_ahead()
    }

    /// The oldest entry of a transaction that is still undecided.
    pub fn oldest_open(&self) -> Option<Optime> {
        self.open.oldest()
    }

    /// All entries of undecided transactions, in the order of the oplog, and the commits that were applied early.
    pub fn open_entries(&self) -> Vec<Bytes> {
        self.open.entries()
    }

    fn crud_rules(&self, upsert: bool) -> crud::Rules {
        let order = if self.source.at_least().major < 5 {
            NameOrder::Bytewise
        } else {
            NameOrder::Numeric
        };
        crud::Rules {
            order,
            upsert,
            capped_removals_unlogged: !self.source.logs_capped_overflow(),
        }
    }

    fn interpret_top_level_command(
        &mut self,
        bytes: &Bytes,
        entry: &Entry<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), EntryProblem> {
        if transactions::is_part_of_chain(entry)? {
            for part in self.open.decided_by(bytes, entry)? {
                self.apply_ops(&part, effects)?;
            }
            self.open.record(bytes, entry)?;
            return Ok(());
        }
        match entry.command()?.name {
            b"applyOps" => self.apply_ops(bytes, effects),
            _ => command::interpret(bytes, entry, effects),
        }
    }

    /// The operations within one `applyOps` entry.
    fn apply_ops(&self, bytes: &Bytes, effects: &mut Vec<Effect>) -> Result<(), EntryProblem> {
        self.interpret_inner_operations(bytes, &Entry::read(bytes)?, None, 0, effects)
    }

    /// Appends the effects of an `applyOps`. A nested one inherits `upsert`, which is `None` for the outermost.
    fn interpret_inner_operations(
        &self,
        bytes: &Bytes,
        entry: &Entry<'_>,
        upsert: Option<bool>,
        depth: usize,
        effects: &mut Vec<Effect>,
    ) -> Result<(), EntryProblem> {
        const NESTING_MAX: usize = 10;
        if depth >= NESTING_MAX {
            return Err(EntryProblem::TooDeep);
        }

        let malformed = || EntryProblem::Shape {
            command: "applyOps".into(),
            field: "applyOps",
        };
        let operations = entry.command()?.array().ok_or_else(malformed)?;
        let upsert = match upsert {
            Some(upsert) => upsert,
            None => self.upserts_by_default(entry)?,
        };

        for operation in crate::raw::elements(operations) {
            let operation = Entry::read(operation?.document().ok_or_else(malformed)?)?;
            match operation.op {
                Op::Noop | Op::Storage => effects.extend(omission(&operation)),
                Op::Command if operation.command()?.name == b"applyOps" => {
                    self.interpret_inner_operations(bytes, &operation, Some(upsert), depth + 1, effects)?;
                }
                Op::Command => command::interpret(bytes, &operation, effects)?,
                _ => {
                    let upsert = upsert && !self.is_internal_bucket_update(&operation);
                    let rules = self.crud_rules(operation.upsert.unwrap_or(upsert));
                    crud::interpret(&rules, bytes, &operation, effects)?;
                }
            }
        }
        Ok(())
    }

    /// Whether updates within this `applyOps` create documents that do not exist, unless an update says otherwise. Only
    /// those of a user do, on servers before 8.1. Such an entry is in no transaction, and no other belongs to it.
    fn upserts_by_default(&self, entry: &Entry<'_>) -> Result<bool, BsonError> {
        let always_upsert = crate::raw::find(entry.o, "alwaysUpsert")?.is_none_or(|always| always.is_true());
        let is_from_user = entry.txn_number.is_none() && entry.previous.is_none();
        Ok(always_upsert && is_from_user && self.source.at_least().lets_apply_ops_upsert())
    }

    /// Whether the server itself wrote this update, for measurements that came into several buckets at once. 8.0 does
    /// so, in an `applyOps` that looks like one of a user. These buckets exist: if the head lacks one, it must be
    /// fetched.
    fn is_internal_bucket_update(&self, operation: &Entry<'_>) -> bool {
        operation.op == Op::Update && self.source.at_least().major >= 8 && names_buckets(operation.ns)
    }

    fn entry_error(&self, at: Optime, what: EntryProblem) -> EntryError {
        let version = self.source.at_least();
        EntryError { at, version, what }
    }

    fn unreadable(&self, entry: &[u8], error: BsonError) -> EntryError {
        self.entry_error(position(entry).unwrap_or(Optime::ZERO), error.into())
    }
}
