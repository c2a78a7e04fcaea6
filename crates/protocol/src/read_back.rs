//! The report of a restore that has read its target back.

use serde::{Deserialize, Serialize};

use crate::admin::Position;

/// How a remark of a restore begins that belongs into [`ReadBackReport::unchecked`]. A daemon tells the command that verifies a
/// data directory this way what it could not check.
pub const UNCHECKED: &str = "unchecked: ";

/// Where the data of a verified restore come from, for an audit.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Provenance {
    /// The address of the store, without credentials; `null` for a key that covers only some deployments.
    pub store: Option<String>,
    /// How old the point in time was when the restore was planned, in seconds.
    pub age_seconds: u64,
    /// The version of MongoDB at the source.
    pub source_version: String,
    /// The version of Headwater that planned the restore.
    pub headwater_version: String,
}

/// Whether a target has what was sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReadBackVerdict {
    /// It has exactly those documents.
    Equal,
    /// It has other documents, or a damaged index.
    Differs,
}

/// A collection that was read back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CollectionReadBack {
    /// Its namespace at the target.
    pub namespace: String,
    /// The member of a new sharded cluster that was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// How many documents were sent; for a time series, how many buckets.
    pub documents: u64,
    /// How it differs from what was sent, for people; missing if it is equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub difference: Option<String>,
}

impl CollectionReadBack {
    /// Its name, with its member if it has one.
    pub fn name(&self) -> String {
        match &self.member {
            Some(member) => format!("{} on {member}", self.namespace),
            None => self.namespace.clone(),
        }
    }
}

/// What a restore found when it read its target back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReadBackReport {
    /// The verdict on all collections together.
    pub verdict: ReadBackVerdict,
    /// The version of the MongoDB that was read.
    pub target_version: String,
    /// The sum of the times for which each collection was read, in milliseconds. Several may be read at once.
    pub read_ms: u64,
    /// How many documents were sent to the collections that were read.
    pub documents: u64,
    /// How many collections were read. Each member of a new sharded cluster counts its own.
    pub collections_read: u64,
    /// How many of them differ.
    pub collections_differing: u64,
    /// These collections, first those that differ. A daemon keeps about 300 of them.
    pub collections: Vec<CollectionReadBack>,
    /// What could not be checked, for people.
    pub unchecked: Vec<String>,
}

impl ReadBackReport {
    /// The collections that differ, each as `name: how`.
    pub fn differences(&self) -> Vec<String> {
        let describe = |collection: &CollectionReadBack| {
            let difference = collection.difference.as_ref()?;
            Some(format!("{}: {difference}", collection.name()))
        };
        self.collections.iter().filter_map(describe).collect()
    }
}

/// A restore that has read its target back, in short.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerifiedRestoreView {
    /// The number of the restore.
    pub restore: u64,
    /// The position that it restored.
    pub at: Position,
    /// When it got its verdict, as RFC 3339.
    pub ended: String,
    /// That verdict.
    pub verdict: ReadBackVerdict,
    /// How many documents it compared.
    pub documents: u64,
    /// Whether it selected, filtered or masked the data, or left something out.
    pub is_partial: bool,
}
