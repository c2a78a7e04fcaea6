//! The rules of a restore: which documents and fields it keeps, and which values it masks. `admin` exports them.

use serde::{Deserialize, Serialize};

/// Filters and masks for the collections of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreRules {
    /// The secret of `hash` and `email`, with at least 16 bytes. The same secret gives the same pseudonyms. No answer has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub secret: Option<MaskSecret>,
    /// What becomes of a collection that no rule matches.
    #[serde(default)]
    pub others: OtherCollections,
    /// The first rule that matches a collection applies to it.
    pub rules: Vec<RestoreRule>,
}

impl RestoreRules {
    /// All masks.
    pub fn masks(&self) -> impl Iterator<Item = &Mask> {
        self.rules.iter().flat_map(|rule| &rule.mask)
    }
}

/// The secret from which pseudonyms are derived.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MaskSecret(pub String);

impl std::fmt::Debug for MaskSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// What becomes of a collection that no rule matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OtherCollections {
    /// The restore is rejected.
    #[default]
    Reject,
    /// It is restored as it is.
    Keep,
    /// It is restored with its indexes, and without documents.
    Empty,
}

/// The rule of some collections. The filter applies first, then `only`, then the masks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreRule {
    /// Their names in the backup: `db.coll`, `db.*` or `*`.
    pub ns: String,
    /// The documents that are kept, as a filter in the syntax of mongosh. Without it, all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The paths that are kept beside `_id`. Empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// The values that are replaced or removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mask: Vec<Mask>,
}

/// What becomes of the values at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Mask {
    /// Field names with dots between them. The path passes through arrays.
    pub path: String,
    /// The mask.
    pub with: MaskKind,
    /// Whether a collection may lack the path in all its kept documents. Otherwise that rejects the restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// A way to mask a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MaskKind {
    /// The field is removed.
    Remove,
    /// The field gets this value, in the syntax of mongosh.
    Set(String),
    /// A string, integer, ObjectId or UUID becomes a pseudonym of the same type.
    Hash,
    /// A string becomes its pseudonym at `example.invalid`.
    Email,
}

/// The rules in a plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RulesView {
    /// Identifies the rules. A daemon before 0.4.0 ignores them and gives no digest, so a client must check that there is one.
    pub digest: String,
    /// Whether a rule leaves documents or fields out.
    pub is_filtered: bool,
    /// Whether a rule has a mask.
    pub is_masked: bool,
    /// The rule of each collection. A restore that was started lists none, since filters may quote personal data.
    pub collections: Vec<PlannedRule>,
}

impl RulesView {
    /// What kind of restore it is, for people.
    pub fn kind(&self) -> &'static str {
        match (self.is_filtered, self.is_masked) {
            (true, true) => "filtered and masked",
            (true, false) => "filtered",
            (false, true) => "masked",
            (false, false) => "with rules that keep everything",
        }
    }
}

/// The rule of one collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedRule {
    /// Its namespace in the backup.
    pub namespace: String,
    /// What is done with it, for people.
    pub rule: String,
    /// What the masks make of its first values, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
}
