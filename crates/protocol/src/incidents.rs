//! What a search for changes reports as a possible accident.

use serde::{Deserialize, Serialize};

use crate::admin::Position;
use crate::past::Operation;
use crate::undo::Selection;

/// Unusual changes that belong together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Incident {
    /// Selects exactly these changes, on any daemon. Null if they cannot be told from ordinary ones.
    pub id: Option<String>,
    /// What happened, for people.
    pub summary: String,
    /// Why it stands out, for people.
    pub reason: String,
    /// What the changes do to the data.
    #[serde(default)]
    pub harm: Harm,
    /// Why its changes are selected, the strongest evidence first.
    #[serde(default)]
    pub evidence: Vec<EvidenceCount>,
    /// Unusual changes of its seconds that it does not select. An undo is complete once each is selected or excluded.
    #[serde(default)]
    pub left: Vec<LeftRow>,
    /// What is left to do.
    pub state: IncidentState,
    /// The runs of undo or rewind that took back any of it.
    pub undone_by: Vec<String>,
    /// The last point in time without any of the changes.
    pub before: Position,
    /// The first change.
    pub first: Position,
    /// The first point in time with all of them.
    pub last: Position,
    /// The changes by collection and operation, oldest first.
    pub parts: Vec<IncidentPart>,
    /// The selection for an undo, with the filters of the search. Null without an id, and once it is undone. Additions and small
    /// changes have one only in a narrowed search.
    pub selection: Option<Selection>,
}

/// What the changes of an incident do to the data, the gravest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Harm {
    /// They delete or overwrite much.
    #[default]
    Destruction,
    /// They delete or overwrite no more than people at work do.
    Small,
    /// They add documents, or add fields to a small part of a collection.
    Addition,
}

/// Why a change belongs to an incident, the strongest first. `command`, `expiry` and `script` are proof, `new_value` and
/// `reference` rest on written values, and `pace` is a guess.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// The same command or transaction made it.
    Command,
    /// A TTL index deleted the document, by a rule or a date that the incident has set.
    Expiry,
    /// Its session began with the incident, and did no ordinary work.
    Script,
    /// It writes the value of the incident, which the earlier traffic never wrote.
    NewValue,
    /// Its document refers to one of the incident, or the other way round.
    Reference,
    /// It is of the incident's kind, and came at its pace.
    Pace,
}

/// The changes of an incident that have the same evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EvidenceCount {
    /// Why they belong to it.
    pub kind: Evidence,
    /// Their number.
    pub changes: u64,
}

/// Changes that may belong to an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeftRow {
    /// Their id, for `rows` or `except_rows` of a selection.
    pub row: String,
    /// What they are, for people.
    pub summary: String,
}

/// What is left to do about an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum IncidentState {
    /// No run has taken it back.
    Open,
    /// A person has to select the changes, since they cannot be told from ordinary ones.
    Unclear,
    /// Runs have stopped, left conflicts, or selected only a part.
    PartlyUndone,
    /// A run has taken back all of it.
    Undone,
}

/// The changes of an incident with one collection and operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IncidentPart {
    /// The collection, by the name that it had then.
    pub namespace: String,
    /// Whether a `dropDatabase` made the changes. `namespace` is then `DATABASE.*`, and `count` the number of collections.
    pub is_database: bool,
    /// The kind of change.
    pub operation: Operation,
    /// The number of changes.
    pub count: u64,
    /// Whether that number may include ordinary changes, which an undo leaves out. Only 0.4.0 estimates.
    pub is_estimate: bool,
    /// The first change.
    pub first: Position,
    /// The last change.
    pub last: Position,
    /// All paths that the updates wrote, with commas between them; `*` for whole documents.
    pub fields: Option<String>,
    /// Each is `none`, `any`, or the id of a session.
    pub sessions: Vec<String>,
}
