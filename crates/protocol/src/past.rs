//! The messages that read the past of a deployment without a restore, and rewind a collection.
//!
//! Documents, filters and values travel as text, so that no JSON parser rounds their numbers or reorders their fields.
//! Requests take the syntax of mongosh or Extended JSON; answers have Extended JSON.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::admin::{At, Position};
use crate::error::RequestError;
use crate::incidents::Incident;
use crate::undo::{Selection, UndoConflict, UndoView};

/// Options of every request that reads the past.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReadOptions {
    /// One member of a sharded cluster, with its orphans. By default the cluster answers as one.
    pub replica_set: Option<String>,
    /// The request fails once it has read more bytes than this from the backup; 100 GB by default.
    pub max_read_bytes: Option<u64>,
    /// The request fails after this many seconds; an hour by default, a day at most.
    pub max_seconds: Option<u64>,
}

/// Finds documents of one collection at a point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct QueryRequest {
    /// The collection, as `db.collection`.
    pub namespace: String,
    /// The point in time.
    pub at: At,
    /// A filter of MongoDB.
    pub filter: Option<String>,
    /// The fields that are returned.
    pub projection: Option<String>,
    /// The order; by `_id` by default.
    pub sort: Option<String>,
    /// How strings are compared; as in the collection by default.
    pub collation: Option<String>,
    /// The most documents that are returned or counted.
    pub limit: Option<u64>,
    /// Whether only the number of documents is returned.
    #[serde(default)]
    pub count: bool,
    /// Whether documents are in canonical Extended JSON, which keeps the types of numbers.
    #[serde(default)]
    pub canonical: bool,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// Lists the collections and views at a point in time, as BSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefinitionsRequest {
    /// The point in time.
    pub at: At,
    /// Whether documents and bytes are estimated too, which reads the blocks that changed lately.
    #[serde(default)]
    pub sizes: bool,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// Reads documents of one collection as BSON: by `_id`, or in the order of insertion if it is capped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScanRequest {
    /// The collection, as `db.collection`.
    pub namespace: String,
    /// The point in time.
    pub at: At,
    /// A BSON document in base64, with the documents `filter`, `collation` and `variables`.
    pub selection: String,
    /// The `resume_token` of the batch after which the scan continues.
    pub resume_after: Option<String>,
    /// The most documents that are returned or counted.
    pub limit: Option<u64>,
    /// Whether only the number of documents is returned.
    #[serde(default)]
    pub count: bool,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// BSON documents, which follow their line back to back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BsonBatch {
    /// The number of bytes between this line and the next one.
    pub bytes: u64,
    /// The place in a scan after these documents.
    pub resume_token: Option<String>,
    /// The documents.
    #[serde(skip)]
    pub documents: Bytes,
}

/// Searches the stored oplog for bursts of changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangesRequest {
    /// Patterns such as `shop.*`; all collections of users by default.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The operations; all by default.
    #[serde(default)]
    pub operations: Vec<Operation>,
    /// Where the search begins; an hour before its end by default.
    pub since: Option<At>,
    /// Where the search ends; at the newest stored entry by default.
    pub until: Option<At>,
    /// A filter that the document must match before or after the change.
    pub filter: Option<String>,
    /// A filter that it must match before the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_before: Option<String>,
    /// A filter that it must match after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_after: Option<String>,
    /// Lists of paths, as in a `Selection`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// `none`, `any`, or the id of a session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// A transaction, as `ID:N`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<String>,
    /// Runs of undo or rewind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written_by: Vec<String>,
    /// The id of an incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// The ids of rows. Only their changes are selected, beside those of `incident`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<String>,
    /// The ids of rows whose changes are not selected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_rows: Vec<String>,
    /// Whether the ordinary changes of each kind are one row, whatever their pauses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fold: bool,
    /// Whether lines `incident` report what stands out. The daemon then also reads the hour before the search.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub find_incidents: bool,
    /// Whether a line `difference` shows one of the changes: the `_id`, and the fields that differ.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub example: bool,
    /// The most bursts that are returned: drops, renames and those of incidents first, then the largest.
    pub limit: Option<u64>,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

impl ChangesRequest {
    /// A search for the changes of a selection.
    pub fn of(selection: Selection, limit: u64, options: ReadOptions) -> ChangesRequest {
        ChangesRequest {
            namespaces: selection.namespaces,
            operations: selection.operations,
            since: selection.since,
            until: selection.until,
            filter: selection.filter,
            filter_before: selection.filter_before,
            filter_after: selection.filter_after,
            fields: selection.fields,
            session: selection.session,
            transaction: selection.transaction,
            written_by: selection.written_by,
            incident: selection.incident,
            rows: selection.rows,
            except_rows: selection.except_rows,
            fold: false,
            find_incidents: true,
            example: false,
            limit: Some(limit),
            options,
        }
    }

    /// The changes that it searches.
    pub fn selection(&self) -> Selection {
        Selection {
            namespaces: self.namespaces.clone(),
            operations: self.operations.clone(),
            since: self.since.clone(),
            until: self.until.clone(),
            filter: self.filter.clone(),
            filter_before: self.filter_before.clone(),
            filter_after: self.filter_after.clone(),
            fields: self.fields.clone(),
            session: self.session.clone(),
            transaction: self.transaction.clone(),
            written_by: self.written_by.clone(),
            incident: self.incident.clone(),
            rows: self.rows.clone(),
            except_rows: self.except_rows.clone(),
        }
    }
}

/// Lists the versions of one document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct VersionsRequest {
    /// The collection, as `db.collection`.
    pub namespace: String,
    /// The value of `_id`.
    pub id: String,
    /// Where the search begins; at the oldest snapshot by default.
    pub since: Option<At>,
    /// Where the search ends; at the newest stored entry by default.
    pub until: Option<At>,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// Compares two points in time, or one with the live database.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiffRequest {
    /// Patterns such as `shop.*`; all collections of users by default.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The first point in time.
    pub from: At,
    /// The second point in time; `latest` with `to_source`.
    pub to: At,
    /// Whether the live database is the second side. The daemon reads all documents of the collections there.
    #[serde(default)]
    pub to_source: bool,
    /// The connection string for `to_source`; that of the deployment by default.
    pub uri: Option<String>,
    /// Whether the documents that differ are returned too.
    #[serde(default)]
    pub show: bool,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// Returns the documents of a collection at the source to an earlier state.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RewindRequest {
    /// The collection, as `db.collection`.
    pub namespace: String,
    /// The point in time to return to.
    pub to: At,
    /// The connection string of the source, with a user that may write to the collection.
    pub uri: String,
    /// Whether `uri` may lead to another server than the source, for a rehearsal on a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_other_server: bool,
    /// The operations that are undone, of `insert`, `update` and `delete`; all three by default.
    #[serde(default)]
    pub only: Vec<Operation>,
    /// Documents that are no longer as they were at this point in time are left alone.
    pub keep_newer: Option<At>,
    /// Whether only the plan is returned.
    pub dry_run: bool,
    /// The member and the limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// A document was inserted.
    Insert,
    /// A document was updated or replaced.
    Update,
    /// A document was deleted.
    Delete,
    /// A collection was created.
    Create,
    /// A collection was dropped, or replaced by another one.
    Drop,
    /// A collection was renamed.
    Rename,
    /// Indexes were created.
    CreateIndex,
    /// An index was dropped.
    DropIndex,
    /// The options of a collection or of an index were changed.
    Modify,
}

impl Operation {
    /// Whether it changes one document, and not a collection.
    pub fn is_of_document(self) -> bool {
        matches!(self, Operation::Insert | Operation::Update | Operation::Delete)
    }
}

/// One line of an answer about the past. An answer is complete only if its last line is `end`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PastLine {
    /// The position that a query reads.
    At(Position),
    /// The position where a search or a comparison begins.
    From(Position),
    /// The position where a search or a comparison ends.
    To(Position),
    /// A document that a query found.
    Document(String),
    /// Documents of a scan, or definitions.
    Batch(BsonBatch),
    /// The version of MongoDB that the source had, before the definitions.
    ServerVersion(String),
    /// The number of documents that a query found.
    Count(u64),
    /// A burst of changes.
    Burst(Box<Burst>),
    /// An incident. Those that can be taken back come first, the gravest at the top.
    Incident(Box<Incident>),
    /// A version of a document.
    Version(DocumentVersion),
    /// A document that differs.
    Difference(DocumentDiff),
    /// A collection that differs.
    Collection(CollectionDiff),
    /// The plan of a rewind, and then its progress.
    Rewind(RewindView),
    /// The plan of an undo, and then its progress.
    Undo(Box<UndoView>),
    /// Something that an undo leaves as it is.
    Conflict(UndoConflict),
    /// Something that the user should know about the answer.
    Remark(String),
    /// The bytes read from the backup so far; sent every second.
    Progress(u64),
    /// The answer is complete, after this many bytes were read from the backup.
    End(u64),
    /// The request has failed.
    Error(RequestError),
}

/// A row of a search: changes of one kind in one collection. Each change is in one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Burst {
    /// Selects exactly these changes, in `rows` of a selection that has the filters of the search. Null for collections of the server,
    /// and from a daemon before 0.5.0.
    pub row: Option<String>,
    /// The ordinary work that the changes are, if a rule shows that.
    pub routine: Option<Routine>,
    /// The collection, by the name that it had then.
    pub namespace: String,
    /// Whether a `dropDatabase` made the changes. `namespace` is then `DATABASE.*`, and `count` the number of collections.
    #[serde(default)]
    pub is_database: bool,
    /// The kind of change.
    pub operation: Operation,
    /// The new name, after a rename.
    pub renamed_to: Option<String>,
    /// The number of changes.
    pub count: u64,
    /// The last point in time without any of them.
    pub before: Position,
    /// The first change.
    pub first: Position,
    /// The last change.
    pub last: Position,
    /// The paths that the updates wrote, with commas between them; `*` for whole documents. Null for other operations, and for
    /// paths that differ within the row.
    pub fields: Option<String>,
    /// `none`, the id of the one session that made the changes, or `any` for several.
    pub session: Option<String>,
    /// The one transaction that made the changes, as `ID:N`.
    pub transaction: Option<String>,
    /// Whether it is steady traffic.
    #[serde(default)]
    pub is_steady: bool,
    /// The run of undo or rewind that made the changes.
    pub run: Option<String>,
    /// The id of the incident that has the changes, if incidents were asked for.
    pub incident: Option<String>,
    /// Selects exactly these changes without `row`. Null where only that can, and for steady traffic, the writes of runs, and what an
    /// undo leaves to a person.
    pub selection: Option<Selection>,
}

/// Ordinary work, which is never an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Routine {
    /// A TTL index deleted the documents, by a rule and dates that were unchanged.
    Expiry,
    /// A capped collection was full.
    Cap,
    /// A worker deleted documents one by one that had been inserted moments before.
    Queue,
    /// A collection with Queryable Encryption was compacted.
    Compaction,
}

/// A document from one point in time on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DocumentVersion {
    /// The point in time.
    pub at: Position,
    /// The change; null if the document was found so where the search begins, or after a gap in the oplog.
    pub operation: Option<Operation>,
    /// The id of the session that made the change, if the oplog has one.
    pub session: Option<String>,
    /// The paths of the fields that differ from the version before.
    pub fields: Vec<String>,
    /// The document; null if it no longer exists.
    pub document: Option<String>,
}

/// A document at two points in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DocumentDiff {
    /// Its collection.
    pub namespace: String,
    /// The document at the first one; null if it was added.
    pub before: Option<String>,
    /// The document at the second one; null if it was removed.
    pub after: Option<String>,
}

/// How a collection differs between two points in time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CollectionDiff {
    /// Its name.
    pub namespace: String,
    /// Documents that only the second one has.
    pub added: u64,
    /// Documents that only the first one has.
    pub removed: u64,
    /// Documents that both have, with other bytes.
    pub changed: u64,
    /// What else differs: `created`, `dropped`, `replaced`, `options`, `indexes`.
    pub definition: Vec<String>,
}

/// The plan of a rewind, and how far it is carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RewindView {
    /// The server that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<crate::admin::ServerView>,
    /// Documents to insert, because they were deleted.
    pub insert: u64,
    /// Documents to replace, because they were updated.
    pub replace: u64,
    /// Documents to delete, because they were inserted.
    pub delete: u64,
    /// Documents that differ and are left alone, because of `only` or `keep_newer`.
    pub kept: u64,
    /// The snapshot that was taken before the first write.
    pub snapshot: Option<String>,
    /// The id of this run, for an undo; null before the first write.
    pub run: Option<String>,
    /// Writes that were carried out.
    pub written: u64,
    /// Writes that were left out, because the document changed during the rewind.
    pub skipped: u64,
    /// Writes that the server refused, for example because of a unique index.
    pub refused: u64,
}
