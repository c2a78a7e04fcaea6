//! The write commands of a follower. Pure.

use std::ops::Range;

use bson::raw::cstr;
use bson::{Bson, Document, RawDocumentBuf, Timestamp, doc};
use bytes::Bytes;
use headwater_model::{Namespace, limits};
use headwater_oplog::raw;
use headwater_point_in_time::definitions;
use headwater_restore::load::Cursor;
use headwater_restore::load::batch::{self, Verb};
use headwater_restore::load::data_collection::DataCollection;
use serde::Serialize;

use crate::error::FollowError;
use crate::mark::Mark;
use crate::owned::{Owned, encoded};

/// The `_id` of the mark.
pub(super) const MARK: &str = "mark";
/// The `_id` of the cursor.
pub(super) const CURSOR: &str = "cursor";
/// The field that the follower itself reads.
pub(super) const JSON: &str = "json";

/// A change of the mark and of what is stored beside it.
#[derive(Default)]
pub(crate) struct Update {
    pub mark: Option<Mark>,
    pub owned: Vec<Owned>,
    /// The names whose entries are removed from the ledger.
    pub forgotten: Vec<Namespace>,
    pub cursor: Option<Cursor>,
}

/// Writes to one collection, in the order of these fields.
#[derive(Default)]
pub(crate) struct Batch {
    pub deleted: Vec<Bytes>,
    /// Each document as it is, and as it will be.
    pub replaced: Vec<(Bytes, Bytes)>,
    pub inserted: Vec<Bytes>,
}

/// A write command without a write concern.
#[derive(Clone)]
pub(super) struct Command {
    pub db: String,
    pub body: RawDocumentBuf,
    /// How many documents it must at least write or match.
    pub documents: usize,
}

impl Command {
    pub fn new(
        to: &DataCollection,
        verb: Verb,
        statements: &[Bytes],
        documents: usize,
    ) -> Result<Command, FollowError> {
        let mut body = batch::in_transaction(to, verb, statements).map_err(FollowError::unreadable)?;
        if verb == Verb::Delete && to.raw_data {
            body.append(cstr!("rawData"), true);
        }
        Ok(Command {
            db: to.name.db.clone(),
            body,
            documents,
        })
    }

    /// For the collection of the mark, where every statement but a deletion must have an effect.
    pub fn on_marks(marks: &Namespace, verb: Verb, statements: &[Document]) -> Result<Command, FollowError> {
        let to = DataCollection {
            bypasses_validation: false,
            ..DataCollection::ordinary(marks.clone())
        };
        let mut raw = Vec::new();
        for statement in statements {
            raw.push(Bytes::from(encoded(statement)?));
        }
        Command::new(&to, verb, &raw, if verb == Verb::Delete { 0 } else { raw.len() })
    }
}

fn stored(id: &str, content: &impl Serialize) -> Result<Document, FollowError> {
    Ok(doc! { "_id": id, JSON: serde_json::to_string(content).map_err(FollowError::unreadable)? })
}

pub(super) fn stored_mark(mark: &Mark) -> Result<Document, FollowError> {
    let mut document = stored(MARK, mark)?;
    document.insert("revision", mark.revision as i64);
    document.insert("epoch", mark.epoch as i64);

    let at = mark.at.as_ref().map(|at| at.ts);
    let to = mark.to.as_ref().map(|to| to.ts);
    for (name, ts) in [("at", at), ("to", to), ("readAt", mark.read_at)] {
        if let Some(ts) = ts {
            document.insert(name, Timestamp::from(ts));
        }
    }
    Ok(document)
}

pub(super) fn upsert(document: Document) -> Document {
    let id = document.get("_id").cloned();
    doc! { "q": { "_id": id }, "u": document, "upsert": true }
}

impl Update {
    pub(super) fn commands(&self, marks: &Namespace) -> Result<Vec<Command>, FollowError> {
        let deletion = |name: &Namespace| doc! { "q": { "_id": name.to_string() }, "limit": 1 };
        let deletions = Vec::from_iter(self.forgotten.iter().map(deletion));

        let mut upserts = Vec::new();
        for owned in &self.owned {
            upserts.push(upsert(stored(&owned.name.to_string(), owned)?));
        }
        if let Some(cursor) = &self.cursor {
            upserts.push(upsert(stored(CURSOR, cursor)?));
        }
        if let Some(mark) = &self.mark {
            upserts.push(upsert(stored_mark(mark)?));
        }

        let mut commands = Vec::new();
        for (verb, statements) in [(Verb::Delete, deletions), (Verb::Update, upserts)] {
            for chunk in statements.chunks(limits::steps::BATCH_DOCUMENTS) {
                commands.push(Command::on_marks(marks, verb, chunk)?);
            }
        }
        Ok(commands)
    }
}

pub(super) fn id_of(document: &[u8]) -> Result<Bson, FollowError> {
    raw::id_of(document)
        .map(definitions::value)
        .map_err(FollowError::unreadable)
}

/// The filter for one `_id`. A plain value gets the server's fast path, but a document needs `$eq`, or it could pass for
/// operators.
pub(super) fn by_id(id: Bson) -> Document {
    match id {
        Bson::Document(_) | Bson::Binary(_) => doc! { "_id": { "$eq": id } },
        id => doc! { "_id": id },
    }
}

fn query(document: &[u8]) -> Result<RawDocumentBuf, FollowError> {
    definitions::encode(&by_id(id_of(document)?)).map_err(FollowError::unreadable)
}

impl Batch {
    pub fn documents(&self) -> usize {
        self.deleted.len() + self.replaced.len() + self.inserted.len()
    }

    /// The writes at these places in its order.
    pub(super) fn part(&self, places: Range<usize>) -> Batch {
        fn within<T: Clone>(all: &[T], first_place: usize, places: &Range<usize>) -> Vec<T> {
            let index = |place: usize| place.saturating_sub(first_place).min(all.len());
            all[index(places.start)..index(places.end)].to_vec()
        }
        Batch {
            deleted: within(&self.deleted, 0, &places),
            replaced: within(&self.replaced, self.deleted.len(), &places),
            inserted: within(&self.inserted, self.deleted.len() + self.replaced.len(), &places),
        }
    }

    /// A server scans a clustered collection for a list of `_id`s, so there each document gets its own statement.
    pub(super) fn commands(&self, to: &DataCollection, is_clustered: bool) -> Result<Vec<Command>, FollowError> {
        let mut deletions = Vec::new();
        for document in &self.deleted {
            deletions.push(batch::deletion(&query(document)?));
        }

        let mut updates = Vec::new();
        let mut replaced_together: Vec<&[u8]> = Vec::new();
        for (present, wanted) in &self.replaced {
            match batch::assignment(present, wanted) {
                Some(statement) => updates.push(statement),
                None if is_clustered => updates.push(batch::replacement(&query(present)?, wanted, false)),
                None => replaced_together.push(wanted),
            }
        }
        if !replaced_together.is_empty() {
            updates.push(batch::replacements(&replaced_together));
        }

        // Older servers fill in an empty timestamp when they insert.
        let mut corrections = Vec::new();
        for document in &self.inserted {
            if !to.keeps_empty_timestamps && batch::has_empty_timestamp(document) {
                corrections.push(batch::replacement(&query(document)?, document, false));
            }
        }

        // Each command with its statements, and the number of documents that it must write or match.
        let all = [
            (Verb::Delete, &deletions, 0),
            (Verb::Update, &updates, self.replaced.len()),
            (Verb::Insert, &self.inserted, self.inserted.len()),
            (Verb::Update, &corrections, corrections.len()),
        ];
        let needed = all.into_iter().filter(|(_, statements, _)| !statements.is_empty());
        needed
            .map(|(verb, statements, documents)| Command::new(to, verb, statements, documents))
            .collect()
    }
}
