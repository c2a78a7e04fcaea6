//! The primary of the target. A transaction reads a snapshot, and fails if it writes what another has written since. Any other
//! write waits for the transactions that have written to its collection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bson::{Document, Timestamp, doc};
use headwater_model::Namespace;
use tokio::time::Instant;

use super::collections::{Collections, Failure, cursor, subject};
use super::documents::list;
use crate::mutants::{self, Mutant};
use crate::trace;

const WRITE_CONFLICT: Failure = (112, "WriteConflict");
const NO_SUCH_TRANSACTION: Failure = (251, "NoSuchTransaction");
/// How servers end a transaction that is too much for them.
const TOO_COSTLY: [Failure; 5] = [
    WRITE_CONFLICT,
    NO_SUCH_TRANSACTION,
    (290, "TransactionExceededLifetimeLimitSeconds"),
    (365, "TemporarilyUnavailable"),
    (388, "TransactionTooLargeForCache"),
];
/// Errors that say nothing about a command. The last two have codes of later releases.
pub(super) const OUT_OF_THE_BLUE: [Failure; 6] = [
    (433, "AdmissionQueueOverflow"),
    (473, "InterruptedDueToOverload"),
    (14031, "OutOfDiskSpace"),
    (46841, "ClientMarkedKilled"),
    (599, "OfALaterRelease"),
    (77777, "OfALaterRelease"),
];
/// MongoDB's default of `transactionLifetimeLimitSeconds`.
const TRANSACTION_LIFETIME: Duration = Duration::from_secs(60);
const WRITES: [&str; 10] = [
    "renameCollection",
    "insert",
    "update",
    "delete",
    "create",
    "drop",
    "dropDatabase",
    "collMod",
    "createIndexes",
    "dropIndexes",
];

/// The state of the target.
#[derive(Debug, Default)]
pub struct Server {
    /// What is committed.
    pub collections: Collections,
    /// The state after each write, until the oracle takes it.
    pub history: Vec<Collections>,
    /// Whether no primary answers.
    pub is_down: bool,
    /// How many of a thousand commands and replies are lost.
    pub lost_per_thousand: u32,
    /// How many of a thousand commands fail for no reason.
    pub failed_per_thousand: u32,
    /// The most documents of users that a transaction may write.
    pub costliest_transaction: Option<usize>,
    /// Counts the commands, for cluster times and UUIDs.
    serial: u32,
    last_transaction: u64,
    /// The transactions whose first command has not arrived.
    announced: BTreeSet<u64>,
    open: BTreeMap<u64, Transaction>,
}

#[derive(Debug)]
struct Transaction {
    began: Instant,
    snapshot: Collections,
    /// The snapshot with its own writes.
    view: Collections,
    /// The keys of the documents that it has written.
    written: BTreeMap<Namespace, BTreeSet<String>>,
}

/// The keys of the documents that were written between two states.
fn written_between(earlier: &Collections, later: &Collections, name: &Namespace) -> BTreeSet<String> {
    let version = |state: &Collections, key: &String| state.0.get(name)?.documents.get(key).map(Arc::as_ptr);
    let both = earlier.0.get(name).into_iter().chain(later.0.get(name));
    let keys = both.flat_map(|collection| collection.documents.keys());
    keys.filter(|key| version(earlier, key) != version(later, key))
        .cloned()
        .collect()
}

impl Server {
    pub(super) fn new_transaction(&mut self) -> u64 {
        self.last_transaction += 1;
        self.announced.insert(self.last_transaction);
        self.last_transaction
    }

    /// Aborts all transactions, and answers nothing until `is_down` is cleared.
    pub fn step_down(&mut self) {
        trace::mark("target: election");
        self.open.clear();
        self.is_down = true;
    }

    /// The reply to a command; `None` while it has to wait for a transaction.
    pub fn answer(&mut self, db: &str, command: &Document, transaction: Option<u64>) -> Option<Document> {
        self.serial += 1;
        self.open.retain(|_, open| open.began.elapsed() < TRANSACTION_LIFETIME);

        let (verb, name) = subject(db, command);
        let outcome = match transaction {
            Some(number) => self.in_transaction(number, db, command),
            None if !WRITES.contains(&verb) => self.read(db, command),
            None if self.open.values().any(|open| open.written.contains_key(&name)) => return None,
            None => {
                let outcome = self.collections.run(db, command, self.serial);
                self.history.push(self.collections.clone());
                outcome
            }
        };

        Some(reply(outcome, verb, &name, transaction))
    }

    /// Fails a command without running it, which aborts its transaction.
    pub(super) fn fail(
        &mut self,
        db: &str,
        command: &Document,
        transaction: Option<u64>,
        failure: Failure,
    ) -> Document {
        trace::mark("target: an error out of the blue");
        self.open.retain(|number, _| Some(*number) != transaction);
        let (verb, name) = subject(db, command);
        reply(Err(failure), verb, &name, transaction)
    }

    fn read(&mut self, db: &str, command: &Document) -> Result<Document, Failure> {
        let last_write = doc! { "ts": Timestamp { time: 1, increment: self.serial }, "t": 1_i64 };
        Ok(match subject(db, command).0 {
            "hello" => doc! {
                "setName": "standby", "me": "standby:27017", "hosts": ["standby:27017"], "isWritablePrimary": true,
                "lastWrite": { "opTime": &last_write, "majorityOpTime": &last_write },
            },
            "buildInfo" => doc! { "version": "6.0.5" },
            "getParameter" => doc! { "featureCompatibilityVersion": { "version": "6.0" } },
            "connectionStatus" => doc! { "authInfo": { "authenticatedUsers": [] } },
            "aggregate" if list(command, "pipeline").any(|stage| stage.contains_key("$listCatalog")) => {
                cursor(self.collections.catalog())
            }
            // This is `$currentOp`.
            "aggregate" if db == "admin" => cursor(self.open.keys().map(|number| doc! { "id": *number as i64 })),
            "killSessions" => {
                trace::mark("target: the transaction of a former owner was aborted");
                for number in list(command, "killSessions").flat_map(|session| session.get_i64("id")) {
                    self.open.remove(&number.unsigned_abs());
                }
                doc! {}
            }
            _ => return self.collections.run(db, command, self.serial),
        })
    }

    fn in_transaction(&mut self, number: u64, db: &str, command: &Document) -> Result<Document, Failure> {
        // It stays open only if the command succeeds.
        let mut transaction = if self.announced.remove(&number) {
            Transaction {
                began: Instant::now(),
                snapshot: self.collections.clone(),
                view: self.collections.clone(),
                written: BTreeMap::new(),
            }
        } else {
            self.open.remove(&number).ok_or(NO_SUCH_TRANSACTION)?
        };

        let (verb, name) = subject(db, command);
        let reply = match verb {
            "commitTransaction" => return self.commit(&transaction),
            "abortTransaction" => return Ok(doc! {}),
            _ => transaction.view.run(db, command, self.serial)?,
        };

        let written = written_between(&transaction.snapshot, &transaction.view, &name);
        if self.conflicts(&transaction, &name, &written) {
            return Err(WRITE_CONFLICT);
        }
        let is_of_users = name.db != Namespace::FOLLOWER_DATABASE;
        if is_of_users && self.costliest_transaction.is_some_and(|most| written.len() > most) {
            trace::mark("target: a transaction was too costly");
            return Err(TOO_COSTLY[self.serial as usize % TOO_COSTLY.len()]);
        }
        if !reply.contains_key("writeErrors") {
            transaction.written.insert(name, written);
            self.open.insert(number, transaction);
        }
        Ok(reply)
    }

    fn conflicts(&self, transaction: &Transaction, name: &Namespace, written: &BTreeSet<String>) -> bool {
        let uuid = |state: &Collections| state.0.get(name).map(|collection| collection.uuid.clone());
        let committed = written_between(&transaction.snapshot, &self.collections, name);
        let mut of_others = self.open.values().filter_map(|other| other.written.get(name));
        uuid(&transaction.view) != uuid(&self.collections)
            || !committed.is_disjoint(written)
            || of_others.any(|keys| !keys.is_disjoint(written))
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<Document, Failure> {
        for (name, keys) in &transaction.written {
            for key in keys {
                let documents = &mut self.collections.writable(name)?.documents;
                match transaction.view.0.get(name).and_then(|own| own.documents.get(key)) {
                    Some(_) if loses_write(name) => None,
                    Some(document) => documents.insert(key.clone(), document.clone()),
                    None => documents.remove(key),
                };
            }
        }
        self.history.push(self.collections.clone());
        Ok(doc! {})
    }
}

fn reply(outcome: Result<Document, Failure>, verb: &str, name: &Namespace, transaction: Option<u64>) -> Document {
    let mut reply = outcome.unwrap_or_else(|(code, name)| doc! { "code": code, "codeName": name, "errmsg": name });
    let verdict = reply.get_str("codeName").unwrap_or("ok");
    trace::line(&format!("target: {verb} {name} in {transaction:?}: {verdict}"));
    reply.insert("ok", i32::from(!reply.contains_key("code")));
    reply
}

fn loses_write(name: &Namespace) -> bool {
    name.db != Namespace::FOLLOWER_DATABASE && mutants::strikes(Mutant::StandbyLosesWrite, 400)
}
