//! Lets only the last process that has claimed a target write to it.
//!
//! Every transaction begins by counting up a fence, on the condition that it has this process's claim and count. So it fails after
//! another claim, after a promotion, on another server, and on one that was set back. Each writer has its own fence, since
//! transactions that write one document exclude each other.
//!
//! ```text
//! { _id: "fence-0", claim: "RESTORE-CREATED_MS-EPOCH", count: 41 }
//! ```
//!
//! Commands that cannot run in a transaction, such as a drop, are preceded by an empty one: see [`Fence::confirm`].

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use bson::raw::cstr;
use bson::spec::BinarySubtype;
use bson::{Bson, Document, RawBinaryRef, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::future::select_all;
use headwater_model::Namespace;
use headwater_model::limits::steps::{CHECK_ATTEMPTS, CHECK_FRESH_MS, WRITERS};
use headwater_model::owner::Role;
use headwater_oplog::raw;
use headwater_restore::load::batch::Verb;
use headwater_restore::load::data_collection::DataCollection;
use headwater_restore::load::target::{code, error_code, is_unreadable};
use headwater_restore::load::{Guard, LoadError, Target};
use mongodb::error::{Error, ErrorKind};
use tokio::time::Instant;

use super::commands::{Batch, Command, MARK, stored_mark, upsert};
use crate::error::FollowError;
use crate::mark::Mark;

/// The server has aborted a transaction that may succeed at once: `LockTimeout`, `WriteConflict`, `SnapshotUnavailable`,
/// `NoSuchTransaction`, `TemporarilyUnavailable`.
const CONTENDED: [i32; 5] = [24, 112, 246, 251, 365];
/// Errors after which the target is claimed again: `CursorNotFound`, `QueryPlanKilled`, `LinearizableReadConcernError`,
/// `CursorKilled`, `TransactionExceededLifetimeLimitSeconds`, `CollectionUUIDMismatch`, `Interrupted`.
const INTERRUPTED: [i32; 7] = [43, 175, 187, 237, 290, 361, 11601];
/// Errors that the content of documents can cause: an operation that their collection does not allow, a changed `_id`, a
/// validator, parallel arrays, a transaction that is too large, a mixed schema.
const OF_DOCUMENTS: [i32; 7] = [code::ILLEGAL_OPERATION, 66, 121, 171, 257, 388, code::MIXED_SCHEMA];
/// The commands that take `collectionUUID`.
const COMMANDS_WITH_UUID: [&[u8]; 7] = [
    b"insert",
    b"update",
    b"delete",
    b"drop",
    b"createIndexes",
    b"dropIndexes",
    b"collMod",
];
/// The pauses before a contended transaction is tried again, in milliseconds.
const PAUSES_MS: [u64; 6] = [5, 20, 100, 300, 1000, 3000];

/// Whether a target has taken a write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict {
    Accepted,
    /// The content does not fit, as with a duplicate key. The reason quotes no document.
    Rejected(String),
}

/// Why a write has not succeeded.
pub(super) enum Failure {
    /// It has collided with another transaction, and may succeed if it is repeated.
    Contended,
    /// A command has matched too few documents.
    Unmatched,
    /// The target does not take these documents or this definition.
    Content(String),
    Other(FollowError),
}

impl From<FollowError> for Failure {
    fn from(error: FollowError) -> Failure {
        Failure::Other(error)
    }
}

fn is_transient(code: i32) -> bool {
    code::TRANSIENT.contains(&code) || CONTENDED.contains(&code) || INTERRUPTED.contains(&code)
}

/// The error of a command, for users.
pub(super) fn error_of(target: &Target, what: &str, error: &Error) -> FollowError {
    let explained = target.error(what, error);
    if error_code(error).is_some_and(is_transient) {
        FollowError::Interrupted(explained.to_string())
    } else {
        explained.into()
    }
}

impl Failure {
    /// Classifies a server's error code. An unknown one is not blamed on the content, since that costs a reload, which a
    /// full disk or a quota would fail too.
    fn of_code(code: i32) -> Option<Failure> {
        if CONTENDED.contains(&code) {
            return Some(Failure::Contended);
        }
        let is_assertion =
            code >= code::ASSERTIONS_FROM && !code::OF_SERVER_STATE.contains(&code) && !is_transient(code);
        let is_of_content = is_assertion || OF_DOCUMENTS.contains(&code) || code::OF_DEFINITIONS.contains(&code);
        is_of_content.then(|| Failure::Content(format!("error {code}")))
    }

    pub fn of_error(target: &Target, what: &str, error: &Error) -> Failure {
        // The server quotes a duplicate key in its message, and may cut that within a character. The reply is then unreadable.
        if is_unreadable(error) || matches!(*error.kind, ErrorKind::InvalidArgument { .. }) {
            return Failure::Content("a duplicate key, or a command that is too large".to_owned());
        }
        let known = error_code(error).and_then(Failure::of_code);
        known.unwrap_or_else(|| error_of(target, what, error).into())
    }

    /// The failure that the reply to a write reports; `None` if the write has succeeded.
    pub fn of_reply(reply: &Document, command: &Command) -> Option<Failure> {
        let mut errors = reply.get_array("writeErrors").into_iter().flatten();
        let Some(error) = errors.find_map(Bson::as_document) else {
            return (count_in(reply) < command.documents as u64).then_some(Failure::Unmatched);
        };

        let code = error.get_i32("code").unwrap_or_default();
        let message = format!(
            "the target rejected a write to {}: {}",
            command.db,
            error.get_str("errmsg").unwrap_or_default()
        );
        let error = if is_transient(code) {
            FollowError::Interrupted(message)
        } else {
            FollowError::Rejected(message)
        };
        Some(Failure::of_code(code).unwrap_or(Failure::Other(error)))
    }

    pub fn verdict(self) -> Result<Verdict, FollowError> {
        match self {
            Failure::Contended => Err(FollowError::Interrupted(
                "the target keeps aborting the follower's writes; it is overloaded, or another client writes to it"
                    .to_owned(),
            )),
            Failure::Unmatched => Ok(Verdict::Rejected("a document is missing".to_owned())),
            Failure::Content(reason) => Ok(Verdict::Rejected(reason)),
            Failure::Other(error) => Err(error),
        }
    }
}

/// The field `n` of a reply.
pub(super) fn count_in(reply: &Document) -> u64 {
    let count = reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n"));
    count.unwrap_or_default().unsigned_abs()
}

/// The claim of this process.
#[derive(Debug)]
pub(super) struct Fence {
    target: Target,
    marks: Namespace,
    claim: String,
    /// How many transactions each writer has committed.
    writers: [tokio::sync::Mutex<i64>; WRITERS],
    /// The collections whose UUID every command names.
    pub uuids: parking_lot::Mutex<BTreeMap<Namespace, Vec<u8>>>,
}

impl Fence {
    pub fn new(target: Target, marks: Namespace, mark: &Mark) -> Fence {
        // The epochs of a later follower of the same target begin at 1 again.
        let claim = format!("{}-{}-{}", mark.restore, mark.created_ms, mark.epoch);
        Fence {
            target,
            marks,
            claim,
            writers: Default::default(),
            uuids: Default::default(),
        }
    }

    fn document(&self, writer: usize, count: i64) -> Document {
        doc! { "_id": format!("fence-{writer}"), "claim": &self.claim, "count": count }
    }

    /// Stores the mark and the fences, if the stored mark still has this revision, or there still is none.
    pub async fn erect(&self, revision: Option<u64>, mark: &Mark) -> Result<(), Failure> {
        let stored = stored_mark(mark)?;
        let of_mark = match revision {
            None => Command::on_marks(&self.marks, Verb::Insert, &[stored])?,
            Some(revision) => {
                let statement = doc! { "q": { "_id": MARK, "revision": revision as i64 }, "u": stored };
                Command::on_marks(&self.marks, Verb::Update, &[statement])?
            }
        };
        let fences = Vec::from_iter((0..WRITERS).map(|writer| upsert(self.document(writer, 0))));
        let of_fences = Command::on_marks(&self.marks, Verb::Update, &fences)?;

        match self.attempt(&of_mark, &[of_fences]).await {
            // The mark has changed since it was read, so the caller reads it again.
            Err(Failure::Other(FollowError::Fenced)) => Err(Failure::Contended),
            outcome => outcome,
        }
    }

    /// Runs commands in one transaction.
    pub async fn transact(&self, commands: &[Command]) -> Result<Verdict, FollowError> {
        // The first writer that is free runs the transaction.
        let mut locks = Vec::new();
        for writer in &self.writers {
            locks.push(Box::pin(writer.lock()));
        }
        let (mut count, writer, others) = select_all(locks).await;
        drop(others);

        let statement = doc! { "q": self.document(writer, *count), "u": self.document(writer, *count + 1) };
        let condition = Command::on_marks(&self.marks, Verb::Update, &[statement])?;

        let mut pauses = PAUSES_MS.into_iter();
        while let Err(failure) = self.attempt(&condition, commands).await {
            match pauses.next() {
                Some(ms) if matches!(failure, Failure::Contended) => {
                    tokio::time::sleep(Duration::from_millis(ms)).await
                }
                _ => return failure.verdict(),
            }
        }
        *count += 1;
        Ok(Verdict::Accepted)
    }

    /// Checks that this process still has the claim and can write, by a transaction that only counts up a fence.
    pub async fn probe(&self) -> Result<(), FollowError> {
        self.require(&[]).await
    }

    /// Like [`Fence::transact`], for commands that the target has no reason to reject: a rejection is an error.
    pub async fn require(&self, commands: &[Command]) -> Result<(), FollowError> {
        match self.transact(commands).await? {
            Verdict::Accepted => Ok(()),
            Verdict::Rejected(why) => Err(FollowError::Rejected(format!(
                "the target rejected a write to {} ({why}); its log has the cause",
                self.marks
            ))),
        }
    }

    /// Checks the claim before a command that takes no transaction. It repeats a slow check, since this process may have been frozen
    /// while the reply waited, and have lost the target meanwhile. If every check is slow, the target is the cause, and the last
    /// check stands.
    pub async fn confirm(&self) -> Result<(), FollowError> {
        for _ in 0..CHECK_ATTEMPTS {
            let began = Instant::now();
            self.probe().await?;
            if began.elapsed() <= Duration::from_millis(CHECK_FRESH_MS) {
                break;
            }
        }
        Ok(())
    }

    /// Runs `condition` and then `commands` in one transaction. If `condition` matches no document, this process is fenced.
    async fn attempt(&self, condition: &Command, commands: &[Command]) -> Result<(), Failure> {
        let begun = self.target.begin().await;
        let mut transaction = begun.map_err(|error| error_of(&self.target, "a transaction", &error))?;

        for (number, command) in std::iter::once(condition).chain(commands).enumerate() {
            let mut body = command.body.clone();
            self.append_uuid(&command.db, &mut body);
            let failure = match transaction.run(&command.db, body).await {
                Ok(reply) => Failure::of_reply(&reply, command),
                Err(error) => Some(Failure::of_error(
                    &self.target,
                    &format!("a write to {}", command.db),
                    &error,
                )),
            };

            if let Some(failure) = failure {
                transaction.abort().await;
                let is_fenced = number == 0 && matches!(failure, Failure::Unmatched);
                return Err(if is_fenced { FollowError::Fenced.into() } else { failure });
            }
        }

        // It may have committed despite an error, so only a new claim can go on.
        let committed = transaction.commit().await;
        committed.map_err(|error| FollowError::Interrupted(self.target.error("a commit", &error).to_string()).into())
    }

    /// Makes a command fail if another collection has taken the name.
    fn append_uuid(&self, db: &str, command: &mut RawDocumentBuf) {
        let first = raw::elements(command.as_bytes()).flatten().next();
        let collection = first
            .filter(|first| COMMANDS_WITH_UUID.contains(&first.name))
            .and_then(|first| first.str());
        let Some(name) = collection.map(|collection| Namespace::new(db, collection)) else {
            return;
        };

        // Without the UUID, late buckets for a dropped series would create an ordinary collection.
        let is_for_buckets = command.get_bool("rawData").unwrap_or(false);
        let name = if is_for_buckets { Role::Buckets.of(&name) } else { name };

        if let Some(bytes) = self.uuids.lock().get(&name) {
            command.append(
                cstr!("collectionUUID"),
                RawBinaryRef {
                    subtype: BinarySubtype::Uuid,
                    bytes,
                },
            );
        }
    }

    /// Inserts documents for the loader. If the target rejects them and they `may_exist` already, it deletes them and
    /// inserts again.
    async fn insert_or_replace(
        &self,
        to: &DataCollection,
        documents: &[Bytes],
        may_exist: bool,
    ) -> Result<Verdict, FollowError> {
        let mut batch = Batch {
            inserted: documents.to_vec(),
            ..Batch::default()
        };
        let verdict = self.transact(&batch.commands(to, false)?).await?;
        if verdict == Verdict::Accepted || !may_exist {
            return Ok(verdict);
        }

        batch.deleted = documents.to_vec();
        self.transact(&batch.commands(to, false)?).await
    }
}

#[async_trait]
impl Guard for Fence {
    async fn admit(&self, db: &str, command: &mut RawDocumentBuf) -> Result<(), String> {
        self.append_uuid(db, command);
        self.confirm().await.map_err(|error| error.to_string())
    }

    async fn insert(&self, to: &DataCollection, documents: &[Bytes], may_exist: bool) -> Result<(), LoadError> {
        match self.insert_or_replace(to, documents, may_exist).await {
            Ok(Verdict::Accepted) => Ok(()),
            Ok(Verdict::Rejected(detail)) | Err(FollowError::Rejected(detail)) => Err(LoadError::Refused {
                what: format!("documents of {}", to.name),
                detail,
            }),
            Err(other) => Err(LoadError::ProgressNotSaved(other.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_trouble_of_the_server_counts_as_a_rejection_of_documents() {
        let is_rejection = |code| matches!(Failure::of_code(code), Some(Failure::Content(_)));
        assert!(is_rejection(code::DUPLICATE_KEY));

        let quota_of_atlas = 8000;
        let others = [code::UNAUTHORIZED, code::WRITES_BLOCKED, quota_of_atlas];
        for code in [&code::TRANSIENT[..], &code::OF_SERVER_STATE, &INTERRUPTED, &others].concat() {
            assert!(!is_rejection(code), "{code}");
        }
    }
}
