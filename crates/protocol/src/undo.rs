//! The messages that select changes in the stored oplog, and take them back. Values travel as in [`crate::past`].

use serde::{Deserialize, Serialize};

use crate::admin::{At, ServerView};
use crate::incidents::EvidenceCount;
use crate::past::{DocumentDiff, Operation, ReadOptions};

/// A set of changes. A change is selected if it meets every field that is given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// Patterns such as `shop.*`, for the names that the collections had then; all collections of users by default.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The operations; all by default.
    #[serde(default)]
    pub operations: Vec<Operation>,
    /// Only changes after this point in time. It is required without `incident`, `rows` or `written_by`.
    pub since: Option<At>,
    /// Only changes up to and including this point in time.
    pub until: Option<At>,
    /// Only updates of exactly the paths in one of these lists, such as `a,b.c`; `*` stands for a whole document.
    #[serde(default)]
    pub fields: Vec<String>,
    /// `none`, `any`, or the id of a session.
    pub session: Option<String>,
    /// The id of a session and a transaction number, as `ID:N`.
    pub transaction: Option<String>,
    /// A filter that the document must match before or after the change.
    pub filter: Option<String>,
    /// A filter that it must match before the change.
    pub filter_before: Option<String>,
    /// A filter that it must match after the change.
    pub filter_after: Option<String>,
    /// Only the writes of these runs of undo or rewind.
    #[serde(default)]
    pub written_by: Vec<String>,
    /// Only the changes of the incident with this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// The ids of rows. Only their changes are selected, beside those of `incident`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<String>,
    /// The ids of rows whose changes are not selected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_rows: Vec<String>,
}

impl Selection {
    /// Whether it says more than where to begin.
    pub fn is_narrowed(&self) -> bool {
        let everything = Selection {
            since: self.since.clone(),
            ..Selection::default()
        };
        *self != everything
    }

    /// Its filters alone. The id of an incident or a row does not encode them, so they must be sent along with it.
    pub fn filters(&self) -> Selection {
        Selection {
            filter: self.filter.clone(),
            filter_before: self.filter_before.clone(),
            filter_after: self.filter_after.clone(),
            ..Selection::default()
        }
    }
}

/// Takes back the selected changes at the source, and keeps all others.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// The changes.
    pub selection: Selection,
    /// The connection string of the source, with a user that may write to the collections.
    pub uri: String,
    /// Whether `uri` may lead to another server than the source, for a rehearsal on a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_other_server: bool,
    /// Paths of whole numbers whose later changes are increments.
    #[serde(default)]
    pub counters: Vec<String>,
    /// Paths that stay as the source has them.
    #[serde(default)]
    pub keep_fields: Vec<String>,
    /// The value that wins a conflict. By default the document is not written.
    pub prefer: Option<Preference>,
    /// The values of `_id` to which `prefer` applies; all by default.
    #[serde(default)]
    pub ids: Vec<String>,
    /// Whether only the plan is returned.
    pub dry_run: bool,
    /// Whether a dry run that finds nothing to write and nothing left records that, as any other run does. The incident is then
    /// undone. This needs no confirmation, since it cannot write to the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record_decision: bool,
    /// The limits.
    #[serde(default)]
    pub options: ReadOptions,
}

/// The value that wins where a selected and a later change wrote the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Preference {
    /// The value before the selected change.
    Earlier,
    /// The value of the later change.
    Later,
}

/// The plan of an undo, and how far it is carried out. `documents` is always `write + already_right + conflicts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UndoView {
    /// The server that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerView>,
    /// The collections with selected changes.
    pub namespaces: Vec<String>,
    /// The selected changes.
    pub changes: u64,
    /// Their sessions: `none` and ids, or `any` for many.
    #[serde(default)]
    pub sessions: Vec<String>,
    /// Why the search has put changes into the selected incident. Empty without one, and for ids of releases before 0.6.0.
    #[serde(default)]
    pub evidence: Vec<EvidenceCount>,
    /// About how many selected changes are ordinary writes that the oplog does not tell from those of the incident.
    #[serde(default)]
    pub uncertain: u64,
    /// The documents that they changed.
    pub documents: u64,
    /// Documents to write. A document that becomes a conflict or right meanwhile no longer counts.
    pub write: u64,
    /// Planned writes that keep later changes.
    pub merged: u64,
    /// Documents that need no write.
    pub already_right: u64,
    /// Those of them that are not as before the selected changes, because a later write or deletion stays.
    #[serde(default)]
    pub superseded: u64,
    /// Documents that stay as they are, each with a line `conflict`.
    pub conflicts: u64,
    /// Documents that are written.
    pub written: u64,
    /// What is done to collections, indexes and views, for people.
    pub definitions: Vec<String>,
    /// Collections, indexes and views that stay as they are, each with a line `conflict`.
    pub definition_conflicts: u64,
    /// Undecided rows, and damage of the selected incident that stays or returns beside the conflicts, for people.
    #[serde(default)]
    pub left: Vec<String>,
    /// The ids of the rows among that. Each belongs into `rows` or `except_rows` of the selection.
    #[serde(default)]
    pub left_rows: Vec<String>,
    /// One planned write: the `_id` and the fields that differ, as they are and as they will be.
    pub example: Option<DocumentDiff>,
    /// The id of this run, for `written_by`; null before the first write.
    pub run: Option<String>,
}

impl UndoView {
    /// Whether carrying it out would change the source.
    pub fn has_work(&self) -> bool {
        self.write > 0 || !self.definitions.is_empty()
    }

    /// Whether no damage stays and no row is undecided, which exit code 0 promises.
    pub fn is_complete(&self) -> bool {
        self.conflicts + self.definition_conflicts == 0 && self.left.is_empty()
    }
}

/// Something that an undo leaves as it is. Long values are shortened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UndoConflict {
    /// The collection.
    pub namespace: String,
    /// The value of `_id`; null for a definition.
    pub id: Option<String>,
    /// The cause.
    pub kind: ConflictKind,
    /// The path that a later write changed again.
    pub path: Option<String>,
    /// The values at that path, the server's reason, or a command that a person can run.
    pub detail: String,
}

/// Why an undo leaves something as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConflictKind {
    /// A later write changed the same path.
    ChangedAgain,
    /// A later write deleted the updated document.
    DeletedLater,
    /// A later write inserted the deleted `_id`.
    InsertedAgain,
    /// A later write updated the inserted document.
    ChangedLater,
    /// The document can be written only together with another one, which has a conflict.
    SameTransaction,
    /// The oplog does not explain the document, for example because two shards have its `_id`.
    Ambiguous,
    /// Applications wrote the document during every attempt.
    Busy,
    /// The server rejected the write, for example because of a unique index or a validator.
    Rejected,
    /// An undo cannot do this to a collection, an index or a view, or cannot write to the collection.
    Definition,
}
