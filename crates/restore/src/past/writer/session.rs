//! The commands of a writer's transactions.

use std::collections::BTreeMap;

use bson::{Bson, Document, RawDocumentBuf, doc};
use bytes::Bytes;
use headwater_model::limits;
use headwater_mongo::message;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_protocol::agent::{Refusal, RefusalKind};
use mongodb::ClientSession;
use mongodb::error::{Error, TRANSIENT_TRANSACTION_ERROR};
use mongodb::options::{Acknowledgment, ReadConcern, ReadPreference, WriteConcern};

use super::plan::{Destination, Write};
use crate::definitions;
use crate::load::batch::{self, Verb};
use crate::load::data_collection::DataCollection;
use crate::load::features::Features;
use crate::load::target::{MAJORITY_WITHIN, code, error_code, is_unreadable};
use crate::past::live::LiveDatabase;
use crate::past::runs::RunId;

const WRITE_CONFLICT: i32 = 112;
/// Errors of a whole command that its documents caused: a validator, a transaction too large, a duplicate key.
const OF_DOCUMENTS: [i32; 4] = [121, 257, 388, code::DUPLICATE_KEY];

/// Why a transaction has not committed.
pub(super) enum Setback {
    /// An application wrote one of its documents.
    Contended,
    /// The server rejected one of its documents, for this reason. Most replies also show the number of its write.
    Rejected(String, Option<u64>),
    /// Another attempt may succeed, as after an election.
    Transient(Refusal),
    Fatal(Refusal),
}

impl From<Refusal> for Setback {
    fn from(refusal: Refusal) -> Setback {
        Setback::Fatal(refusal)
    }
}

/// Live documents by destination and key. Several shards can have one key.
pub(super) type Found = BTreeMap<(usize, DocumentKey), Vec<Bytes>>;

/// The one session of a run. The oplog shows it with every write.
pub struct Session<'a> {
    pub(in crate::past) live: &'a LiveDatabase,
    driver: ClientSession,
    pub(in crate::past) features: Features,
    /// The id of the run.
    pub run: RunId,
}

impl<'a> Session<'a> {
    /// Starts a session; nothing is written yet.
    pub async fn start(live: &'a LiveDatabase) -> Result<Session<'a>, Refusal> {
        let driver = async { live.target.client().await?.start_session().await }.await;
        let driver = driver.map_err(|error| live.refusal("a session", &error))?;
        let id = match driver.id().get("id") {
            Some(Bson::Binary(id)) => id.bytes[..].try_into().ok().map(u128::from_be_bytes),
            _ => None,
        };
        Ok(Session {
            live,
            run: RunId::of(id.ok_or_else(|| Refusal::internal("the session has no UUID"))?),
            features: Features::of(&live.target.about().await.map_err(|fault| live.explained(fault))?),
            driver,
        })
    }

    pub(super) async fn begin(&mut self) -> Result<(), Setback> {
        let concern = WriteConcern::builder()
            .w(Acknowledgment::Majority)
            .w_timeout(MAJORITY_WITHIN)
            .build();
        let begun = self
            .driver
            .start_transaction()
            .read_concern(ReadConcern::snapshot())
            .write_concern(concern);
        let begun = begun.selection_criteria(ReadPreference::Primary.into()).await;
        begun.map_err(|error| self.setback("a transaction", &error))
    }

    /// The driver repeats a commit once. If its result is still unknown, the run stops, and the next one finds it in the oplog.
    pub(super) async fn commit(&mut self) -> Result<(), Setback> {
        let committed = self.driver.commit_transaction().await;
        committed.map_err(|error| self.setback("a commit", &error))
    }

    pub(super) async fn abort(&mut self) {
        // Usually the server has aborted it already.
        _ = self.driver.abort_transaction().await;
    }

    /// Reads the documents of writes. It asks all shards, since an application may have changed a shard key. The collation
    /// stays that of the collection, because only that can use the index, so the keys are compared here.
    pub(super) async fn read(&mut self, writes: &[&Write], destinations: &[Destination]) -> Result<Found, Setback> {
        let (mut ids, mut found) = (BTreeMap::<usize, Vec<Bson>>::new(), Found::new());
        for write in writes {
            ids.entry(write.destination).or_default().push(id_of(write.document())?);
        }
        for (destination, ids) in ids {
            let name = &destinations[destination].name;
            let find = doc! { "find": &name.coll, "filter": { "_id": { "$in": ids } } };
            let documents = self
                .find(&name.db, definitions::encode(&find).map_err(Refusal::internal)?)
                .await;
            for document in documents.map_err(|error| self.setback(&format!("reading {name}"), &error))? {
                let key = DocumentKey::of_document(&document).map_err(Refusal::internal)?;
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
    pub(super) async fn write(&mut self, writes: &[Write], destinations: &[Destination]) -> Result<(), Setback> {
        for Command {
            destination,
            verb,
            statements,
            numbers,
            ..
        } in commands(writes, destinations)?
        {
            let to = DataCollection {
                bypasses_validation: false,
                keeps_empty_timestamps: self.features.keeps_empty_timestamps(),
                ..DataCollection::ordinary(destinations[destination].name.clone())
            };
            let command = batch::in_transaction(&to, verb, &statements).map_err(Refusal::internal)?;
            let database = self.driver.client().database(&to.name.db);
            let reply = database.run_raw_command(command).session(&mut self.driver).await;
            let reply = reply.map_err(|error| match is_unreadable(&error) {
                true => Setback::Rejected(
                    "a duplicate key, or another error whose message is not valid UTF-8".to_owned(),
                    None,
                ),
                false => self.setback(&format!("writing to {}", to.name), &error),
            })?;
            check(&reply, &numbers)?;
        }
        Ok(())
    }

    fn setback(&self, what: &str, error: &Error) -> Setback {
        match error_code(error) {
            Some(WRITE_CONFLICT) => Setback::Contended,
            Some(code) if OF_DOCUMENTS.contains(&code) => Setback::Rejected(message::plain(&error.to_string()), None),
            _ if error.contains_label(TRANSIENT_TRANSACTION_ERROR) => {
                Setback::Transient(self.live.refusal(what, error))
            }
            _ => Setback::Fatal(self.live.refusal(what, error)),
        }
    }
}

/// Requires that every statement has written its document.
fn check(reply: &Document, numbers: &[u64]) -> Result<(), Setback> {
    if let Some(error) = reply
        .get_array("writeErrors")
        .ok()
        .and_then(|errors| errors.first()?.as_document())
    {
        let reason = error.get_str("errmsg").unwrap_or_default().to_owned();
        return Err(match error.get_i32("code").unwrap_or_default() {
            WRITE_CONFLICT => Setback::Contended,
            code::WRITES_BLOCKED => Setback::Fatal(Refusal::new(RefusalKind::Conflict, reason)),
            code if code::PASSING.contains(&code) || code::OF_THE_PLACE.contains(&code) => {
                Setback::Transient(Refusal::new(RefusalKind::Unavailable, reason))
            }
            _ => Setback::Rejected(
                reason,
                error
                    .get_i32("index")
                    .ok()
                    .and_then(|index| numbers.get(index as usize).copied()),
            ),
        });
    }
    match reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n")) {
        Ok(count) if count == numbers.len() as i64 => Ok(()),
        _ => Err(Setback::Rejected("the write matched no document".to_owned(), None)),
    }
}

struct Command {
    destination: usize,
    verb: Verb,
    statements: Vec<Bytes>,
    /// The write of each statement.
    numbers: Vec<u64>,
    /// The bytes that it can still take.
    room: usize,
}

/// Joins neighbouring statements of one kind. A router takes a change of the shard key only alone.
fn commands(writes: &[Write], destinations: &[Destination]) -> Result<Vec<Command>, Refusal> {
    let mut commands: Vec<Command> = Vec::new();
    for write in writes {
        let (destination, to) = (write.destination, &destinations[write.destination]);
        let mut add = |verb, statement: Bytes, is_alone| {
            let size = if is_alone { usize::MAX } else { statement.len() };
            match commands.last_mut() {
                Some(last) if (last.destination, last.verb) == (destination, verb) && size <= last.room => {
                    last.room -= size;
                    last.statements.push(statement);
                    last.numbers.push(write.number);
                }
                _ => commands.push(Command {
                    destination,
                    verb,
                    statements: vec![statement],
                    numbers: vec![write.number],
                    room: limits::WRITE_BATCH_BYTES.saturating_sub(size),
                }),
            }
        };
        let Some(wanted) = &write.wanted else {
            add(Verb::Delete, batch::deletion(&query(to, write.document())?), false);
            continue;
        };
        let moves = to.shard_key(write.document()) != to.shard_key(wanted);
        match &write.present {
            Some(present) => add(
                Verb::Update,
                batch::replacement(&query(to, present)?, wanted, false),
                moves,
            ),
            None => add(Verb::Insert, wanted.clone(), false),
        }
        // Older servers fill in an empty timestamp when they insert, and a move to another shard is an insert.
        if (moves || write.present.is_none()) && batch::has_empty_timestamp(wanted) {
            add(
                Verb::Update,
                batch::replacement(&query(to, wanted)?, wanted, false),
                false,
            );
        }
    }
    Ok(commands)
}

fn id_of(document: &[u8]) -> Result<Bson, Refusal> {
    raw::id_of(document).map(definitions::value).map_err(Refusal::internal)
}

/// The query that finds a document on its shard.
fn query(to: &Destination, document: &[u8]) -> Result<RawDocumentBuf, Refusal> {
    let mut query = doc! { "_id": { "$eq": id_of(document)? } };
    if let Some(chunks) = &to.chunks {
        query.extend(chunks.key().conditions(document).map_err(Refusal::internal)?);
    }
    definitions::encode(&query).map_err(Refusal::internal)
}
