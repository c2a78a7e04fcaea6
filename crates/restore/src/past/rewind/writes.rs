//! The commands of a rewind. Each write applies only if the document is still as the backup last saw it, so a write that
//! an application makes meanwhile is not lost, and a batch can be sent twice.

use bson::raw::cstr;
use bson::{Bson, Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_protocol::past::Operation;

use crate::definitions;
use crate::load::target::majority;
use crate::past::diff::Difference;
use crate::past::live::{Listed, LiveDatabase};
use crate::routing::ShardKey;

/// Statements that undo one kind of operation.
pub(super) struct Batch {
    undone: Operation,
    statements: RawArrayBuf,
    count: usize,
}

impl Batch {
    pub fn new(undone: Operation) -> Batch {
        Batch {
            undone,
            statements: RawArrayBuf::new(),
            count: 0,
        }
    }

    pub fn fits(&self, statement: &RawDocumentBuf) -> bool {
        let bytes = self.statements.as_bytes().len() + statement.as_bytes().len();
        self.count == 0 || self.count < limits::REWIND_BATCH_WRITES && bytes <= limits::REWIND_BATCH_BYTES
    }

    pub fn push(&mut self, statement: RawDocumentBuf) {
        self.statements.push(statement);
        self.count += 1;
    }
}

/// What became of a batch.
#[derive(Default)]
pub(super) struct Outcome {
    pub written: u64,
    pub skipped: u64,
    /// The server's reason for each statement that it refused.
    pub refused: Vec<String>,
}

impl Outcome {
    fn of(reply: &Document, statements: u64) -> Outcome {
        let errors = reply
            .get_array("writeErrors")
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document);
        let refused: Vec<String> = errors
            .map(|error| error.get_str("errmsg").unwrap_or_default().to_owned())
            .collect();
        let written = matched(reply);
        let skipped = statements.saturating_sub(written + refused.len() as u64);
        Outcome {
            written,
            skipped,
            refused,
        }
    }
}

/// The collection at the source.
pub struct LiveCollection {
    database: LiveDatabase,
    name: Namespace,
    is_cluster: bool,
}

impl LiveCollection {
    /// Connects to a replica set, or to a router of a sharded cluster.
    pub async fn connect(uri: &str, is_cluster: bool, name: Namespace) -> Result<LiveCollection, Refusal> {
        let database = LiveDatabase::connect(uri, is_cluster, "readWrite").await?;
        Ok(LiveCollection {
            database,
            name,
            is_cluster,
        })
    }

    /// Its UUID; `None` if it does not exist.
    pub async fn uuid(&self) -> Result<Option<CollectionUuid>, Refusal> {
        let Namespace { db, coll } = &self.name;
        let listed = self
            .database
            .list(db, doc! { "listCollections": 1, "filter": { "name": coll } })
            .await?;
        Ok(listed.iter().find_map(|one| Listed::read(db, one)).map(|one| one.uuid))
    }

    /// The position of the last write of the replica sets that have its documents.
    pub async fn last_write(&self) -> Result<Ts, Refusal> {
        let last = if self.is_cluster {
            // A router asks every shard with a chunk for the count, and answers with the latest of their positions.
            self.run(rawdoc! { "count": self.name.coll.as_str() })
                .await?
                .get_timestamp("operationTime")
        } else {
            let hello = self.database.hello().await?;
            hello
                .get_document("lastWrite")
                .and_then(|last| last.get_document("opTime")?.get_timestamp("ts"))
        };
        last.map(Ts::from).map_err(|_| {
            let message = "the server at --to-uri is no member of a replica set; give the address of the source";
            Refusal::new(RefusalKind::Conflict, message)
        })
    }

    /// The statement that undoes a difference; `None` if the document is known to have changed meanwhile.
    pub(super) async fn statement(
        &self,
        difference: &Difference,
        shard_key: Option<&ShardKey>,
    ) -> Result<Option<RawDocumentBuf>, Refusal> {
        let raw = |bytes: &[u8]| RawDocumentBuf::from_bytes(bytes.to_vec()).map_err(Refusal::internal);
        let wanted = difference.before.as_deref().map(raw).transpose()?;
        let Some(present) = difference.after.as_deref().map(raw).transpose()? else {
            return Ok(wanted);
        };
        let id = headwater_oplog::raw::id_of(present.as_bytes()).map_err(Refusal::internal)?;
        let mut found_by = doc! { "_id": { "$eq": definitions::value(id) } };
        if let Some(key) = shard_key {
            found_by.extend(key.conditions(present.as_bytes()).map_err(Refusal::internal)?);
        }
        let found_by = definitions::encode(&found_by).map_err(Refusal::internal)?;
        let mut unchanged = found_by.clone();
        unchanged.append(cstr!("$expr"), rawdoc! { "$eq": ["$$ROOT", { "$literal": present }] });
        let Some(wanted) = wanted else {
            return Ok(Some(rawdoc! { "q": unchanged, "limit": 1 }));
        };
        if unchanged.as_bytes().len() + wanted.as_bytes().len() < limits::DOCUMENT_MAX_BYTES {
            return Ok(Some(rawdoc! { "q": unchanged, "u": wanted }));
        }
        // Both versions do not fit into one command, so the condition is checked by a command of its own.
        let counted = self
            .run(rawdoc! { "count": self.name.coll.as_str(), "query": unchanged })
            .await?;
        Ok((matched(&counted) > 0).then(|| rawdoc! { "q": found_by, "u": wanted }))
    }

    pub(super) async fn write(&self, batch: Batch) -> Result<Outcome, Refusal> {
        if batch.count == 0 {
            return Ok(Outcome::default());
        }
        let (name, statements) = (self.name.coll.as_str(), batch.statements);
        let concern = definitions::encode(&majority()).map_err(Refusal::internal)?;
        let command = match batch.undone {
            Operation::Insert => {
                rawdoc! { "delete": name, "deletes": statements, "ordered": false, "writeConcern": concern }
            }
            Operation::Delete => {
                rawdoc! { "insert": name, "documents": statements, "ordered": false, "writeConcern": concern }
            }
            _ => rawdoc! { "update": name, "updates": statements, "ordered": false, "writeConcern": concern },
        };
        Ok(Outcome::of(&self.run(command).await?, batch.count as u64))
    }

    /// Sends a replacement that changes the shard key. A router takes it only alone and in a transaction, since the
    /// document may move to another shard.
    pub(super) async fn write_alone(&self, statement: RawDocumentBuf) -> Result<Outcome, Refusal> {
        let command = rawdoc! { "update": self.name.coll.as_str(), "updates": [statement] };
        let reply = self.database.target.run_in_transaction(&self.name.db, command).await;
        Ok(Outcome::of(&reply.map_err(|error| self.refusal(&error))?, 1))
    }

    async fn run(&self, command: RawDocumentBuf) -> Result<Document, Refusal> {
        let reply = self.database.target.run_raw(&self.name.db, &command).await;
        reply.map(|(reply, _)| reply).map_err(|error| self.refusal(&error))
    }

    fn refusal(&self, error: &mongodb::error::Error) -> Refusal {
        self.database.refusal(&format!("a rewind of {}", self.name), error)
    }
}

fn matched(reply: &Document) -> u64 {
    let count = reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n"));
    count.map_or(0, i64::unsigned_abs)
}
