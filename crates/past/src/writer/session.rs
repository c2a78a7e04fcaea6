//! The commands of a writer's transactions.
//!
//! Validators are bypassed only on demand. The first rejection by a collection's validator switches the bypass on, and the
//! transaction is repeated. If the server then rejects the bypass itself, it stays off for that collection.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document, RawDocumentBuf};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_model::owner::SEARCH_TAGS;
use headwater_mongo::message;
use headwater_oplog::key::DocumentKey;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::data_collection::DataCollection;
use headwater_restore::load::features::Features;
use headwater_restore::load::target::{code, error_code, is_unreadable};
use headwater_restore::load::{ErrorClass, batch, start_transaction};
use mongodb::ClientSession;
use mongodb::error::{Error, TRANSIENT_TRANSACTION_ERROR};

use super::commands::{Command, commands};
use super::plan::{Destination, Write};
use crate::live::LiveDatabase;
use crate::runs::RunId;

const FAILED_VALIDATION: i32 = 121;
/// Errors for `bypassDocumentValidation`: the user lacks the right, or the validation level forbids it (`InvalidOptions`).
const BYPASS_ERRORS: [i32; 3] = [code::UNAUTHORIZED, code::BAD_VALUE, 72];

/// Why a transaction has not committed.
pub(super) enum TransactionError {
    /// The server rejected one of its documents, for this reason. Most replies also show the number of its write.
    Rejected(String, Option<u64>),
    /// A validator rejected a document, or the server rejected bypassing it. The next attempt switches the bypass.
    BypassChanged,
    /// Another attempt, or a smaller one, may succeed.
    Aborted(ErrorClass, String),
    Fatal(RequestError),
}

impl From<RequestError> for TransactionError {
    fn from(error: RequestError) -> TransactionError {
        TransactionError::Fatal(error)
    }
}

/// Live documents by destination and key. Several shards can have one key.
pub(super) type Found = BTreeMap<(usize, DocumentKey), Vec<Bytes>>;

/// The one session of a run. The oplog shows it with every write.
pub struct Session<'a> {
    pub(crate) live: &'a LiveDatabase,
    driver: ClientSession,
    /// The last `txnNumber`. The driver counts from 0 too, since its client is new and has made no other write.
    txn_number: i64,
    /// The collections whose validators have rejected a document, each with whether it may be bypassed.
    bypasses: BTreeMap<Namespace, bool>,
    pub(crate) features: Features,
    /// The id of the run.
    pub run: RunId,
}

impl<'a> Session<'a> {
    /// Starts a session; nothing is written yet.
    pub async fn start(live: &'a LiveDatabase) -> Result<Session<'a>, RequestError> {
        let session_error = |error: Error| live.error("a session", &error);
        let client = live.target.client().await.map_err(session_error)?;
        let driver = client.start_session().await.map_err(session_error)?;

        let id = match driver.id().get("id") {
            Some(Bson::Binary(id)) => id.bytes[..].try_into().ok().map(u128::from_be_bytes),
            _ => None,
        };
        Ok(Session {
            live,
            run: RunId::of(id.ok_or_else(|| RequestError::internal("the session has no UUID"))?),
            features: Features::of(&live.target.about().await.map_err(|error| live.with_advice(error))?),
            driver,
            txn_number: 0,
            bypasses: BTreeMap::new(),
        })
    }

    pub(super) async fn begin(&mut self) -> Result<(), TransactionError> {
        let begun = start_transaction(&mut self.driver).await;
        self.txn_number += i64::from(begun.is_ok());
        begun.map_err(|error| self.classify("a transaction", &error))
    }

    /// Inserts documents without a transaction. Returns the indexes of those that the server rejected; `None` if it is not known
    /// what a majority has.
    pub(super) async fn insert(&mut self, to: &Destination, documents: &[Bytes]) -> Option<BTreeSet<usize>> {
        // Only a retryable write has its session in the oplog. An empty transaction takes its number from the driver, and sends
        // nothing.
        self.begin().await.ok()?;
        self.abort().await;

        let mut command = batch::insert(&self.collection(to), documents).ok()?;
        command.append(bson::raw::cstr!("txnNumber"), self.txn_number);
        let database = self.driver.client().database(&to.name.db);
        let reply = database.run_raw_command(command).session(&mut self.driver).await.ok()?;

        let errors = reply.get_array("writeErrors").into_iter().flatten();
        // Any error that no document has caused makes the whole result unknown.
        let indexes = errors.map(|error| {
            let error = error.as_document()?;
            if ErrorClass::of_write_error(&reply, error) != ErrorClass::Content {
                return None;
            }
            Some(error.get_i32("index").ok()? as usize)
        });
        let rejected: BTreeSet<usize> = indexes.collect::<Option<_>>()?;

        let is_known = written_count(&reply) == Some(documents.len() - rejected.len());
        (is_known && !reply.contains_key("writeConcernError")).then_some(rejected)
    }

    fn collection(&self, to: &Destination) -> DataCollection {
        DataCollection {
            bypasses_validation: self.bypasses.get(&to.name) == Some(&true),
            keeps_empty_timestamps: self.features.keeps_empty_timestamps(),
            ..DataCollection::ordinary(to.name.clone())
        }
    }

    /// The driver repeats a commit once. If its result is still unknown, the run stops, and the next one finds it in the oplog.
    pub(super) async fn commit(&mut self) -> Result<(), TransactionError> {
        let committed = self.driver.commit_transaction().await;
        committed.map_err(|error| {
            if error.contains_label(TRANSIENT_TRANSACTION_ERROR) || ErrorClass::of(&error) == ErrorClass::TooLarge {
                self.classify("a commit", &error)
            } else {
                TransactionError::Fatal(self.live.error("a commit", &error))
            }
        })
    }

    pub(super) async fn abort(&mut self) {
        // Usually the server has aborted it already.
        _ = self.driver.abort_transaction().await;
    }

    /// Reads the documents of writes. It asks all shards, since an application may have changed a shard key. The collation
    /// stays that of the collection, because only that can use the index, so the keys are compared here.
    pub(super) async fn read(
        &mut self,
        writes: &[&Write],
        destinations: &[Destination],
    ) -> Result<Found, TransactionError> {
        let mut wanted = BTreeMap::<usize, Vec<&[u8]>>::new();
        let mut found = Found::new();
        for write in writes {
            wanted.entry(write.destination).or_default().push(write.document());
        }

        for (destination, wanted) in wanted {
            let name = &destinations[destination].name;
            let find = batch::find_by_ids(&name.coll, &wanted).map_err(RequestError::internal)?;
            let documents = self.find(&name.db, find).await;
            for document in documents.map_err(|error| self.classify(&format!("reading {name}"), &error))? {
                let key = DocumentKey::of_document(&document).map_err(RequestError::internal)?;
                found.entry((destination, key)).or_default().push(document);
            }
        }
        Ok(found)
    }

    async fn find(&mut self, db: &str, command: RawDocumentBuf) -> Result<Vec<Bytes>, Error> {
        let database = self.driver.client().database(db);
        let mut cursor = database
            .run_raw_cursor_command(command)
            .session(&mut self.driver)
            .await?;
        let mut documents = Vec::new();
        while cursor.advance(&mut self.driver).await? {
            documents.push(Bytes::copy_from_slice(cursor.current().as_bytes()));
        }
        Ok(documents)
    }

    /// Sends writes in their order.
    pub(super) async fn write(
        &mut self,
        writes: &[Write],
        destinations: &[Destination],
    ) -> Result<(), TransactionError> {
        for command in commands(writes, destinations)? {
            let to = self.collection(&destinations[command.destination]);
            let raw = batch::in_transaction(&to, command.verb, &command.statements).map_err(RequestError::internal)?;
            let database = self.driver.client().database(&to.name.db);
            let reply = database.run_raw_command(raw).session(&mut self.driver).await;

            let failure = match &reply {
                Ok(reply) => first_error(reply).and_then(|error| error.get_i32("code").ok()),
                Err(error) => error_code(error),
            };
            let needs_bypass = failure == Some(FAILED_VALIDATION) || reply.as_ref().is_ok_and(rejects_search_tags);
            // Documents can be older than their validator. Bypassing it needs a right of its own, so that is tried only now.
            let bypass = match (failure, self.bypasses.get(&to.name)) {
                (_, None) if needs_bypass => Some(true),
                (Some(code), Some(true)) if BYPASS_ERRORS.contains(&code) => Some(false),
                _ => None,
            };
            if let Some(bypass) = bypass {
                self.bypasses.insert(to.name, bypass);
                return Err(TransactionError::BypassChanged);
            }

            let reply = reply.map_err(|error| {
                if is_unreadable(&error) {
                    TransactionError::Rejected(
                        "a duplicate key, or another error whose message is not valid UTF-8".to_owned(),
                        None,
                    )
                } else {
                    self.classify(&format!("writing to {}", to.name), &error)
                }
            });
            match reply.and_then(|reply| check(&reply, &command)) {
                Err(TransactionError::Rejected(reason, number)) if needs_bypass => {
                    let fix = "a user with the right bypassDocumentValidation, as in the role dbAdmin, can write it";
                    return Err(TransactionError::Rejected(format!("{reason}; {fix}"), number));
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    fn classify(&self, what: &str, error: &Error) -> TransactionError {
        let message = message::plain(&error.to_string());
        match ErrorClass::of(error) {
            ErrorClass::Content => TransactionError::Rejected(message, None),
            class if class.is_transient() || class == ErrorClass::TooLarge => TransactionError::Aborted(class, message),
            _ => TransactionError::Fatal(self.live.error(what, error)),
        }
    }
}

fn first_error(reply: &Document) -> Option<&Document> {
    reply.get_array("writeErrors").ok()?.first()?.as_document()
}

/// Whether the server rejected the search tags of an encrypted document, which clients may write only if they bypass validation.
fn rejects_search_tags(reply: &Document) -> bool {
    let message = first_error(reply).and_then(|error| error.get_str("errmsg").ok());
    message.is_some_and(|message| message.contains(SEARCH_TAGS))
}

fn written_count(reply: &Document) -> Option<usize> {
    let count = reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n"));
    count.ok()?.try_into().ok()
}

/// Requires that every statement has written its documents.
fn check(reply: &Document, command: &Command) -> Result<(), TransactionError> {
    if let Some(error) = first_error(reply) {
        let reason = error.get_str("errmsg").unwrap_or_default().to_owned();
        return Err(match ErrorClass::of_write_error(reply, error) {
            _ if error.get_i32("code").ok() == Some(code::WRITES_BLOCKED) => {
                TransactionError::Fatal(RequestError::new(RequestErrorKind::Conflict, reason))
            }
            class if class.is_transient() || matches!(class, ErrorClass::TooLarge | ErrorClass::OfServer) => {
                TransactionError::Aborted(class, reason)
            }
            // The document stays as it is, and is listed. The next round tries it again.
            _ => {
                let index = error.get_i32("index").ok();
                let number = index.and_then(|index| *command.numbers.get(index as usize)?);
                TransactionError::Rejected(reason, number)
            }
        });
    }

    if written_count(reply) == Some(command.documents) {
        Ok(())
    } else {
        Err(TransactionError::Rejected(
            "the write matched no document".to_owned(),
            None,
        ))
    }
}
