//! Gives each collection of a restore its rule, and rejects what a rule would break. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::{Document, RawBsonRef, RawDocument, RawDocumentBuf, doc};
use headwater_model::owner::Role;
use headwater_model::{CollectionUuid, Namespace, readable};
use headwater_oplog::raw::{self, Writer};
use headwater_protocol::admin::{MaskKind, OtherCollections, PlannedRule, RestoreRule, RestoreRules, RulesView};
use headwater_query::{Collation, Context, Filter, Projection, QueryError, parse_document};

use super::mask::{Masks, names};
use crate::definitions;
use crate::naming::{Chosen, Item, Kind, Pattern};
use crate::source::PointInTimeCollection;

/// A rule as it applies to the documents of some collections.
pub(super) struct Rewrite {
    filter: Option<Filter>,
    /// For a time series: the name under which the filter knows the `meta` of a bucket.
    meta_field: Option<String>,
    pub only: Option<Projection>,
    pub masks: Masks,
}

impl Rewrite {
    fn new(rule: &RestoreRule, rules: &RestoreRules, context: &Context) -> Result<Rewrite, String> {
        let filter = rule
            .filter
            .as_deref()
            .map(|text| Filter::parse_in(&parse_document(text)?, context));
        let mut paths = Document::new();
        for path in &rule.only {
            names(path)?;
            paths.insert(path, 1);
        }
        // A projection of a part of `_id` would cut it.
        if rule.only.iter().any(|path| path.starts_with("_id.")) {
            return Err("only keeps all of _id; remove its paths from the list".to_owned());
        }
        let paths = definitions::encode(&paths)?;
        let only = (!rule.only.is_empty()).then(|| Projection::parse_in(&paths, context));
        Ok(Rewrite {
            filter: filter.transpose().map_err(|e| format!("the filter: {e}"))?,
            meta_field: None,
            only: only.transpose().map_err(|e| format!("only: {e}"))?,
            masks: Masks::new(&rule.mask, rules.secret.as_ref().map_or("", |secret| &secret.0))?,
        })
    }

    pub fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Whether a document, or a bucket of a time series, is kept.
    pub fn keeps(&self, document: &[u8]) -> Result<bool, QueryError> {
        let (Some(filter), Some(name)) = (&self.filter, &self.meta_field) else {
            return self.filter.as_ref().map_or(Ok(true), |filter| filter.matches(document));
        };
        let mut measurement = Vec::new();
        let writer = Writer::begin(&mut measurement);
        if let Some(meta) = raw::find(document, "meta")? {
            raw::name(&mut measurement, meta.kind, name.as_bytes());
            measurement.extend_from_slice(meta.value);
        }
        writer.end(&mut measurement)?;
        filter.matches(&measurement)
    }
}

/// Checks what is wrong with a rule for any collection.
pub(super) fn check(rule: &RestoreRule, rules: &RestoreRules) -> Result<(), String> {
    Pattern::new(&rule.ns).map_err(|e| e.to_string())?;
    let checked = Rewrite::new(rule, rules, &Context::new(&Collation::simple()));
    checked
        .map(drop)
        .map_err(|why| format!("the rule for {}: {why}", rule.ns))
}

/// What becomes of the documents of a collection.
pub(super) enum Action {
    Keep,
    Empty,
    Rewrite(Arc<Rewrite>),
}

/// A collection with its rule.
pub(super) struct Applied {
    pub name: Namespace,
    pub action: Action,
    /// The number of the rule, unless it is one of the others.
    rule: Option<usize>,
}

/// The filters of a [`RuleSet`] by namespace, for the merge of shards, which comes before the rules.
#[derive(Default)]
pub struct Filters(BTreeMap<Namespace, Arc<Rewrite>>);

impl Filters {
    /// A filter that fails leaves nothing out here; it ends the restore when the rule applies it.
    pub(crate) fn leave_out(&self, name: &Namespace, document: &[u8]) -> bool {
        self.0
            .get(name)
            .is_some_and(|rule| matches!(rule.keeps(document), Ok(false)))
    }
}

impl std::fmt::Debug for Filters {
    /// Filters may quote personal data.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// The rule of every collection that a restore writes.
pub struct RuleSet(pub(super) BTreeMap<CollectionUuid, Applied>);

impl RuleSet {
    /// `all` are the collections of the backup, and `version` is that of its servers.
    pub fn new(
        rules: &RestoreRules,
        all: &[PointInTimeCollection],
        chosen: &Chosen,
        version: &str,
    ) -> Result<RuleSet, String> {
        let patterns = Result::<Vec<_>, _>::from_iter(rules.rules.iter().map(|rule| Pattern::new(&rule.ns)));
        let patterns = patterns.map_err(|e| e.to_string())?;
        require_matches(&patterns, all)?;
        let (mut set, mut without_rule, mut known) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        for item in &chosen.items {
            let (Kind::Collection | Kind::TimeSeries, Some(data)) = (&item.kind, &item.data) else {
                continue;
            };
            let rule = rule_of(item, &patterns);
            let action = match (rule, rules.others) {
                (Some(number), _) => rewrite(item, (number, rules), version, &mut known),
                (None, OtherCollections::Keep) => Ok(Action::Keep),
                (None, OtherCollections::Empty) => Ok(Action::Empty),
                (None, OtherCollections::Reject) => {
                    if item.owner.is_none() {
                        without_rule.push(&item.from);
                    }
                    continue;
                }
            };
            let (name, action) = (
                item.from.clone(),
                action.map_err(|why| format!("{}: {why}", item.from))?,
            );
            set.insert(data.uuid, Applied { name, action, rule });
        }
        if !without_rule.is_empty() {
            return Err(format!(
                "no rule matches {}; add a rule, leave that out with --ns-exclude, or set `others: keep` or `others: empty`",
                readable::some_of(&without_rule, without_rule.len())
            ));
        }
        let set = RuleSet(set);
        set.require_whole_encryption(chosen)?;
        Ok(set)
    }

    /// Queries on encrypted fields give wrong results unless a collection and its state collections stay as they are.
    fn require_whole_encryption(&self, chosen: &Chosen) -> Result<(), String> {
        let is_changed = |item: &&Item| {
            let applied = item.uuid().and_then(|uuid| self.0.get(&uuid));
            applied.is_some_and(|applied| !matches!(applied.action, Action::Keep))
        };
        // The encrypted collections come first, since their rules are those of their state collections too.
        let encrypted = chosen.items.iter().filter(|item| item.is_encrypted());
        let states = chosen.items.iter().filter(|item| item.from.encrypted_owner().is_some());

        match encrypted.chain(states).find(is_changed) {
            Some(Item { from, .. }) => Err(format!(
                "{from} belongs to Queryable Encryption, which no rule can change; give it a rule with only ns, or leave it out \
                 with --ns-exclude"
            )),
            None => Ok(()),
        }
    }

    /// Its filters.
    pub fn filters(&self) -> Filters {
        let of = |one: &Applied| match &one.action {
            Action::Rewrite(rule) => Some((one.name.clone(), rule.clone())),
            Action::Keep | Action::Empty => None,
        };
        Filters(self.0.values().filter_map(of).collect())
    }

    /// The collections with masks.
    pub fn masked(&self) -> BTreeSet<CollectionUuid> {
        let has_masks = |one: &Applied| matches!(&one.action, Action::Rewrite(rule) if !rule.masks.all.is_empty());
        self.0
            .iter()
            .filter(|(_, one)| has_masks(one))
            .map(|(uuid, _)| *uuid)
            .collect()
    }

    /// The rules for a plan, without examples.
    pub fn view(&self, rules: &RestoreRules) -> RulesView {
        let planned = |one: &Applied| PlannedRule {
            namespace: one.name.to_string(),
            rule: match (&one.action, one.rule) {
                (Action::Rewrite(_), Some(number)) => described(&rules.rules[number]),
                (Action::Empty, _) => "no documents".to_owned(),
                _ => "unchanged".to_owned(),
            },
            example: None,
        };
        let mut collections = Vec::from_iter(self.0.values().map(planned));
        collections.sort_by(|a, b| a.namespace.cmp(&b.namespace));
        let leaves_out = |one: &Applied| match &one.action {
            Action::Rewrite(rule) => rule.has_filter() || rule.only.is_some(),
            action => matches!(action, Action::Empty),
        };
        RulesView {
            digest: super::digest(rules),
            is_filtered: self.0.values().any(leaves_out),
            is_masked: !self.masked().is_empty(),
            collections,
        }
    }
}

/// The number of the rule for an item. A state collection has that of its owner, unless a rule has its very name.
fn rule_of(item: &Item, patterns: &[Pattern]) -> Option<usize> {
    let first = |name| patterns.iter().position(|pattern| pattern.matches(name));
    match (&item.owner, first(&item.from)) {
        (Some(_), Some(own)) if patterns[own].names_one_collection() => Some(own),
        (Some(owner), _) => first(owner),
        (None, own) => own,
    }
}

/// Every rule must be the first match of a collection in the backup, also of one that the restore leaves out. Otherwise it is
/// misspelt, or lies behind a wider rule that would restore in the clear what it masks.
fn require_matches(patterns: &[Pattern], all: &[PointInTimeCollection]) -> Result<(), String> {
    // Files of 0.4.0 had to name the state collections, so a rule may still do that.
    let name = |one: &PointInTimeCollection| match one.namespace.owner() {
        Some((series, Role::Buckets)) => series,
        _ => one.namespace.clone(),
    };
    let names = Vec::from_iter(all.iter().map(name));
    let first = |name: &Namespace| patterns.iter().position(|pattern| pattern.matches(name));
    let used = BTreeSet::from_iter(names.iter().filter_map(first));
    let Some((_, unused)) = patterns.iter().enumerate().find(|(number, _)| !used.contains(number)) else {
        return Ok(());
    };
    Err(match names.iter().find(|name| unused.matches(name)).and_then(first) {
        Some(wider) => format!(
            "the rule for {} never applies, since that for {} comes first; move it up",
            unused.text(),
            patterns[wider].text()
        ),
        None => format!(
            "the rule for {} matches no collection in the backup; fix its ns",
            unused.text()
        ),
    })
}

/// Collections with the same rule, collation and `metaField` share one.
type Known = BTreeMap<(usize, Vec<u8>, Option<String>), Arc<Rewrite>>;

fn rewrite(
    item: &Item,
    (number, rules): (usize, &RestoreRules),
    version: &str,
    known: &mut Known,
) -> Result<Action, String> {
    let rule = &rules.rules[number];
    let Some(data) = item.data.as_ref().filter(|_| !described(rule).is_empty()) else {
        return Ok(Action::Keep);
    };
    let meta_field = (item.kind == Kind::TimeSeries)
        .then(|| meta_field(rule, data))
        .transpose()?;
    if data.is_clustered() && rule.mask.iter().any(super::is_of_id) {
        return Err("it is clustered by _id, so _id cannot be masked".to_owned());
    }
    require_unique_keys(rule, data)?;
    let collation = data
        .options
        .get_document("collation")
        .ok()
        .filter(|_| rule.filter.is_some());
    let collation = definitions::encode(collation.unwrap_or(&doc! {}))?;
    let key = (number, collation.as_bytes().to_vec(), meta_field.clone());
    if let Some(shared) = known.get(&key) {
        return Ok(Action::Rewrite(shared.clone()));
    }
    let collation = Collation::parse(&collation).map_err(|e| format!("its collation: {e}"))?;
    let new = Rewrite::new(rule, rules, &Context::new(&collation).with_version(version))?;
    let new = Arc::new(Rewrite { meta_field, ..new });
    known.insert(key, new.clone());
    Ok(Action::Rewrite(new))
}

/// The `metaField` of a time series, if a rule needs nothing else. Buckets hold all other values in columns, and in `control`.
fn meta_field(rule: &RestoreRule, data: &PointInTimeCollection) -> Result<String, String> {
    let fix = "give it a rule of its own, or leave it out with --ns-exclude";
    if !rule.mask.is_empty() || !rule.only.is_empty() {
        return Err(format!("a time series takes neither mask nor only; {fix}"));
    }
    let name = data
        .options
        .get_document("timeseries")
        .and_then(|series| series.get_str("metaField"));
    let filter: Option<RawDocumentBuf> = rule.filter.as_deref().and_then(|text| parse_document(text).ok());
    match (name, filter) {
        (Ok(name), Some(filter)) if reads_only(&filter, name) => Ok(name.to_owned()),
        (Ok(name), _) => Err(format!(
            "a time series can be filtered only by its metaField, {name}; {fix}"
        )),
        (Err(_), _) => Err(format!("a time series without a metaField cannot be filtered; {fix}")),
    }
}

fn reads_only(filter: &RawDocument, field: &str) -> bool {
    filter.iter().all(
        |condition| match condition.map(|(name, value)| (name.as_str(), value)) {
            Ok(("$and" | "$or" | "$nor", RawBsonRef::Array(clauses))) => clauses
                .into_iter()
                .all(|clause| matches!(clause, Ok(RawBsonRef::Document(clause)) if reads_only(clause, field))),
            Ok((path, _)) => is_within(path, field),
            Err(_) => false,
        },
    )
}

/// Whether a path is another one, or leads into it.
fn is_within(path: &str, other: &str) -> bool {
    path.strip_prefix(other)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Rejects a rule that gives all documents the same key in a unique index.
fn require_unique_keys(rule: &RestoreRule, data: &PointInTimeCollection) -> Result<(), String> {
    let id = doc! { "name": "_id_", "key": { "_id": 1 }, "unique": true };
    let is_set = |index: &Document, option: &str| crate::source::truthy(index, option);
    for index in data.indexes.iter().chain([&id]).filter(|index| is_set(index, "unique")) {
        let keys = Vec::from_iter(index.get_document("key").into_iter().flat_map(Document::keys));
        let is_single = keys.len() == 1;
        for key in keys {
            // Such an index has no entry for a document without the field.
            let skips_missing = is_set(index, "sparse") && is_single
                || index
                    .get_document("partialFilterExpression")
                    .is_ok_and(|filter| filter.contains_key(key));
            let is_kept =
                rule.only.is_empty() || is_within(key, "_id") || rule.only.iter().any(|path| is_within(key, path));
            let mut masks = rule
                .mask
                .iter()
                .filter(|mask| is_within(key, &mask.path) || is_within(&mask.path, key));
            let is_constant = masks.any(|mask| match mask.with {
                MaskKind::Set(_) => true,
                MaskKind::Remove => !skips_missing,
                MaskKind::Hash | MaskKind::Email => false,
            });
            if is_constant || !is_kept && !skips_missing {
                let name = index.get_str("name").unwrap_or_default();
                return Err(format!(
                    "the unique index {name} needs different values of {key}; keep that field, and mask it with hash or email"
                ));
            }
        }
    }
    Ok(())
}

/// A rule for people; empty if it changes nothing.
fn described(rule: &RestoreRule) -> String {
    let masks = rule.mask.iter().map(|mask| {
        let with = match &mask.with {
            MaskKind::Remove => "remove".to_owned(),
            MaskKind::Set(value) => format!("set {value}"),
            MaskKind::Hash => "hash".to_owned(),
            MaskKind::Email => "email".to_owned(),
        };
        format!("{}: {with}", mask.path)
    });
    let parts = [
        ("filter", Vec::from_iter(rule.filter.clone())),
        ("only", rule.only.clone()),
        ("mask", masks.collect()),
    ];
    let parts = parts.iter().filter(|(_, all)| !all.is_empty());
    Vec::from_iter(parts.map(|(name, all)| format!("{name} {}", all.join(", ")))).join("; ")
}
