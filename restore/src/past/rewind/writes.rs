//! The commands of a rewind. Each write applies only if the document is still as the backup last saw it, so a write that
//! an application makes meanwhile is not lost, and a batch can be sent twice.

use bson::{Bson, Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_protocol::past::Operation;

use crate::definitions;
use crate::load::target::majority;
use crate::load::{LoadFault, Target};
use crate::past::diff::Difference;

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

/// The collection at the source.
pub struct LiveCollection {
    target: Target,
    name: Namespace,
}

impl LiveCollection {
    /// Reads the connection string; nothing is sent yet. Commands are not retried, since a rewind can be run again.
    pub async fn new(uri: &str, name: Namespace) -> Result<LiveCollection, Refusal> {
        let target = Target::connect_to_inspect(uri).await.map_err(refusal)?;
        Ok(LiveCollection { target, name })
    }

    /// Its UUID; `None` if it does not exist.
    pub async fn uuid(&self) -> Result<Option<CollectionUuid>, Refusal> {
        let reply = self
            .run(rawdoc! { "listCollections": 1, "filter": { "name": self.name.coll.as_str() } })
            .await?;
        let uuid = || {
            let listed = reply.get_document("cursor").ok()?.get_array("firstBatch").ok()?;
            match listed.first()?.as_document()?.get_document("info").ok()?.get("uuid")? {
                Bson::Binary(uuid) => uuid.bytes[..].try_into().ok().map(CollectionUuid),
                _ => None,
            }
        };
        Ok(uuid())
    }

    /// The position of the last write of its replica set.
    pub async fn last_write(&self) -> Result<Ts, Refusal> {
        let hello = self.target.run("admin", &doc! { "hello": 1 }).await.map_err(refusal)?;
        let last = hello
            .get_document("lastWrite")
            .and_then(|last| last.get_document("opTime"));
        let last = last.and_then(|last| last.get_timestamp("ts")).map_err(|_| {
            let message = "the server at --to-uri is no member of a replica set; give the address of the source";
            Refusal::new(RefusalKind::Conflict, message)
        })?;
        Ok(Ts::new(last.time, last.increment))
    }

    /// The statement that undoes a difference; `None` if the document is known to have changed meanwhile.
    pub(super) async fn statement(&self, difference: &Difference) -> Result<Option<RawDocumentBuf>, Refusal> {
        let raw = |bytes: &[u8]| RawDocumentBuf::from_bytes(bytes.to_vec()).map_err(Refusal::internal);
        let wanted = difference.before.as_deref().map(raw).transpose()?;
        let Some(present) = difference.after.as_deref().map(raw).transpose()? else {
            return Ok(wanted);
        };
        let id = headwater_oplog::raw::id_of(present.as_bytes()).map_err(Refusal::internal)?;
        let id = definitions::encode(&doc! { "$eq": definitions::value(id) }).map_err(Refusal::internal)?;
        let unchanged = rawdoc! { "_id": id.clone(), "$expr": { "$eq": ["$$ROOT", { "$literal": present }] } };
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
        Ok((matched(&counted) > 0).then(|| rawdoc! { "q": { "_id": id }, "u": wanted }))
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
        let reply = self.run(command).await?;
        let errors = reply
            .get_array("writeErrors")
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document);
        let refused: Vec<String> = errors
            .map(|error| error.get_str("errmsg").unwrap_or_default().to_owned())
            .collect();
        let written = matched(&reply);
        let skipped = (batch.count as u64).saturating_sub(written + refused.len() as u64);
        Ok(Outcome {
            written,
            skipped,
            refused,
        })
    }

    async fn run(&self, command: RawDocumentBuf) -> Result<Document, Refusal> {
        let reply = self.target.run_raw(&self.name.db, &command).await;
        reply
            .map(|(reply, _)| reply)
            .map_err(|error| refusal(self.target.fault(&format!("a rewind of {}", self.name), &error)))
    }
}

fn matched(reply: &Document) -> u64 {
    let count = reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n"));
    count.map_or(0, i64::unsigned_abs)
}

fn refusal(fault: LoadFault) -> Refusal {
    match fault {
        LoadFault::Uri { .. } => Refusal::invalid(fault),
        LoadFault::Unreachable { target, detail } => Refusal::new(
            RefusalKind::Unavailable,
            format!("{target} cannot be reached: {detail}"),
        ),
        LoadFault::Unauthorized { what, detail } => {
            let message =
                format!("the server does not allow {what}: {detail}; name a user with the role readWrite in --to-uri");
            Refusal::new(RefusalKind::Conflict, message)
        }
        other => Refusal::new(RefusalKind::Conflict, other.to_string()),
    }
}
