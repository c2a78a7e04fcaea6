//! The rules of a restore: which documents and fields it keeps, and which values it masks. `admin` exports them.

use std::collections::BTreeMap;

use headwater_model::limits;
use serde::{Deserialize, Serialize};

/// The function by which a filter names a date before the point in time.
pub const DAYS_AGO: &str = "DaysAgo";
/// How a remark of a restore begins that reports a doubt about its rules.
pub const WARNING: &str = "warning: ";

/// Filters and masks for the collections of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreRules {
    /// With 2, every doubt about a rule is an error, and the pseudonyms of strings keep ids and letter case. The default is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The secret of `hash` and `email`, with at least 16 bytes. The same secret gives the same pseudonyms. No answer has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub secret: Option<MaskSecret>,
    /// What becomes of a collection that no rule matches.
    #[serde(default)]
    pub others: OtherCollections,
    /// Values in the syntax of mongosh, which a filter gets as an array by `List("name")`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lists: BTreeMap<String, Vec<String>>,
    /// The first rule that matches a collection applies to it.
    pub rules: Vec<RestoreRule>,
}

impl RestoreRules {
    /// All masks.
    pub fn masks(&self) -> impl Iterator<Item = &Mask> {
        self.rules.iter().flat_map(|rule| &rule.mask)
    }

    /// Whether they have version 2.
    pub fn is_version_2(&self) -> bool {
        self.version == Some(2)
    }

    /// The rules as JSON.
    pub fn encoded(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Whether the record of a restore has room for them.
    pub fn fit_into_record(&self) -> bool {
        self.encoded().len() <= limits::RULES_IN_RECORD_MAX_BYTES
    }

    /// The name, for users, of the first part of these rules that a daemon of 0.4.0 does not support.
    pub(crate) fn newer_part(&self) -> Option<&'static str> {
        let RestoreRules {
            version,
            secret: _,
            others: _,
            lists,
            rules,
        } = self;

        let own = first_used([
            (version.is_some(), "`version` in --rules"),
            (!lists.is_empty(), "`lists` in --rules"),
            (!self.fit_into_record(), "a long --filter or --rules"),
        ]);
        own.or_else(|| rules.iter().find_map(RestoreRule::newer_part))
    }
}

fn first_used<const N: usize>(parts: [(bool, &'static str); N]) -> Option<&'static str> {
    parts.into_iter().find_map(|(is_used, name)| is_used.then_some(name))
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
    /// A filter for the documents that get no mask, other than that of `_id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare: Option<String>,
    /// The paths of this rule that all documents of all its collections may lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub may_be_absent: Vec<String>,
    /// The paths that a later rule for the same collections masks, and that are meant to stay raw here. `*` stands for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmasked: Vec<String>,
}

impl RestoreRule {
    fn newer_part(&self) -> Option<&'static str> {
        let RestoreRule {
            ns: _,
            filter,
            only: _,
            mask,
            spare,
            may_be_absent,
            unmasked,
        } = self;

        let has_star = |mask: &Mask| mask.path.split('.').any(|name| name == "*");
        let call = format!("{DAYS_AGO}(");
        first_used([
            (
                filter.as_ref().is_some_and(|filter| filter.contains(&call)),
                "DaysAgo()",
            ),
            (mask.iter().any(has_star), "`*` in a mask"),
            (mask.iter().any(|mask| mask.change_type), "`changeType` in --rules"),
            (spare.is_some(), "`spare` in --rules"),
            (!may_be_absent.is_empty(), "`mayBeAbsent` in --rules"),
            (!unmasked.is_empty(), "`unmasked` in --rules"),
        ])
    }
}

/// What becomes of the values at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Mask {
    /// Field names with dots between them. The path passes through arrays, and `*` stands for every key of a map.
    pub path: String,
    /// The mask.
    pub with: MaskKind,
    /// Whether a collection may lack the path in all its kept documents. Otherwise that rejects the restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// Whether `set` is meant to give the field another type.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub change_type: bool,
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
    /// What the plan has found in the documents. A daemon before 0.5.0 gives none, nor does a restore that was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<RulesTrial>,
}

/// What a plan has found when it tried its rules.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RulesTrial {
    /// The documents on which the rules were tried.
    pub documents_read: u64,
    /// Whether those are all that a rule looks at.
    pub is_complete: bool,
    /// The signs that a rule does not do what was meant, for people. In version 2 they reject the plan instead.
    pub doubts: Vec<String>,
    /// The doubts that a further document can remove. In version 2, one that remains fails the restore at its end.
    pub open_doubts: Vec<String>,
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
    /// The documents on which the plan has tried the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub documents_read: Option<u64>,
    /// How many of those the rule keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub documents_kept: Option<u64>,
}
