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
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bson::raw::cstr;
use bson::spec::BinarySubtype;
use bson::{Document, RawBinaryRef, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::future::select_all;
use headwater_model::Namespace;
use headwater_model::limits::steps::{CHECK_ATTEMPTS, CHECK_FRESH_MS, WRITERS};
use headwater_model::limits::transactions::AT_A_STANDBY;
use headwater_model::owner::Role;
use headwater_oplog::raw;
use headwater_restore::load::batch::Verb;
use headwater_restore::load::data_collection::DataCollection;
use headwater_restore::load::transaction_writer::{Abort, Attempt, Size, TransactionWriter, Work, obstacle};
use headwater_restore::load::{ErrorClass, Guard, LoadError, Target};
use tokio::time::Instant;

use super::commands::{Batch, Command, MARK, stored_mark, upsert};
use super::failure::{Failure, Verdict, error_of};
use crate::error::FollowError;
use crate::mark::Mark;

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

/// The claim of this process.
#[derive(Debug)]
pub(super) struct Fence {
    target: Target,
    marks: Namespace,
    claim: String,
    /// How many transactions each writer has committed.
    writers: [tokio::sync::Mutex<i64>; WRITERS],
    /// The size that the transactions of each collection have reached.
    sized: parking_lot::Mutex<BTreeMap<Namespace, Arc<TransactionWriter>>>,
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
            sized: Default::default(),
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

        self.attempt(&of_mark, &[of_fences]).await
    }

    /// Writes a batch in its order, in as many transactions as the target needs. After a rejection, those before it stay.
    pub async fn write(&self, to: &DataCollection, is_clustered: bool, batch: &Batch) -> Result<Verdict, FollowError> {
        let new = || Arc::new(TransactionWriter::new(AT_A_STANDBY));
        let writer = self.sized.lock().entry(to.name.clone()).or_insert_with(new).clone();
        let commands = |places| batch.part(places).commands(to, is_clustered);
        self.write_parts(&writer, batch.documents(), commands).await
    }

    async fn write_parts(
        &self,
        writer: &TransactionWriter,
        writes: usize,
        commands: impl Fn(Range<usize>) -> Result<Vec<Command>, FollowError> + Send,
    ) -> Result<Verdict, FollowError> {
        let mut parts = Parts {
            fence: self,
            commands,
            waiting: 0..writes,
            verdict: Verdict::Accepted,
        };
        writer.write(&self.target, &mut parts).await?;
        Ok(parts.verdict)
    }

    /// Forgets a name that no collection of the follower has any more.
    pub fn forget(&self, name: &Namespace) {
        self.uuids.lock().remove(name);
        self.sized.lock().remove(name);
    }

    /// Runs commands in one transaction, by the first of so many writers that is free. Returns how long that took.
    async fn transact(&self, commands: &[Command], writers: usize) -> Result<Duration, Failure> {
        let mut locks = Vec::new();
        for writer in &self.writers[..writers] {
            locks.push(Box::pin(writer.lock()));
        }
        let (mut count, writer, others) = select_all(locks).await;
        drop(others);

        let statement = doc! { "q": self.document(writer, *count), "u": self.document(writer, *count + 1) };
        let condition = Command::on_marks(&self.marks, Verb::Update, &[statement])?;

        let began = Instant::now();
        self.attempt(&condition, commands).await?;
        *count += 1;
        Ok(began.elapsed())
    }

    /// Checks that this process still has the claim and can write, by a transaction that only counts up a fence.
    pub async fn probe(&self) -> Result<(), FollowError> {
        self.require(&[]).await
    }

    /// Runs commands in one transaction. The target has no reason to reject them, so a rejection is an error.
    pub async fn require(&self, commands: &[Command]) -> Result<(), FollowError> {
        let writer = TransactionWriter::new(AT_A_STANDBY);
        match self.write_parts(&writer, 1, |_| Ok(commands.to_vec())).await? {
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

        let committed = transaction.commit().await;
        committed.map_err(|error| match Failure::of_error(&self.target, "a commit", &error) {
            // If it has committed all the same, its repetition fails at the fence.
            aborted @ Failure::Answer(ErrorClass::Conflict | ErrorClass::Aborted | ErrorClass::TooLarge, _) => aborted,
            _ => FollowError::Interrupted(self.target.error("a commit", &error).to_string()).into(),
        })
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
        let verdict = self.write(to, false, &batch).await?;
        if verdict == Verdict::Accepted || !may_exist {
            return Ok(verdict);
        }

        batch.deleted = documents.to_vec();
        self.write(to, false, &batch).await
    }
}

/// Writes whose transactions are not all committed.
struct Parts<'a, F> {
    fence: &'a Fence,
    /// Gives the commands for the writes at some places.
    commands: F,
    waiting: Range<usize>,
    verdict: Verdict,
}

impl<F: Fn(Range<usize>) -> Result<Vec<Command>, FollowError> + Send> Work for Parts<'_, F> {
    type Error = FollowError;

    async fn attempt(&mut self, size: Size) -> Result<Attempt, FollowError> {
        if self.waiting.is_empty() || self.verdict != Verdict::Accepted {
            return Ok(Attempt::NothingLeft);
        }
        let documents = size.documents.min(self.waiting.len());
        let commands = (self.commands)(self.waiting.start..self.waiting.start + documents)?;

        Ok(match self.fence.transact(&commands, size.writers).await {
            Ok(took) => {
                self.waiting.start += documents;
                Attempt::Committed { documents, took }
            }
            Err(Failure::Answer(class, message)) => Attempt::Aborted(Abort {
                documents,
                is_divisible: documents > 1,
                class,
                message,
            }),
            Err(failure) => {
                self.verdict = failure.verdict()?;
                Attempt::NothingLeft
            }
        })
    }

    async fn give_up(&mut self, abort: Abort) -> Result<(), FollowError> {
        if abort.class != ErrorClass::TooLarge || abort.is_divisible {
            return Err(FollowError::of_class(abort.class, obstacle(&abort)));
        }
        // A load writes that document before it builds the indexes, whose keys are the cost.
        self.verdict = Verdict::Rejected("one write is too large for a transaction".to_owned());
        Ok(())
    }
}

fn as_load_error(error: FollowError) -> LoadError {
    LoadError::Guard {
        is_transient: !matches!(error, FollowError::Failing(_)),
        reason: error.to_string(),
    }
}

#[async_trait]
impl Guard for Fence {
    async fn admit(&self, db: &str, command: &mut RawDocumentBuf) -> Result<(), LoadError> {
        self.append_uuid(db, command);
        self.confirm().await.map_err(as_load_error)
    }

    async fn insert(&self, to: &DataCollection, documents: &[Bytes], may_exist: bool) -> Result<(), LoadError> {
        match self.insert_or_replace(to, documents, may_exist).await {
            Ok(Verdict::Accepted) => Ok(()),
            Ok(Verdict::Rejected(detail)) | Err(FollowError::Rejected(detail)) => {
                Err(LoadError::of_content(format!("documents of {}", to.name), detail))
            }
            Err(other) => Err(as_load_error(other)),
        }
    }
}
