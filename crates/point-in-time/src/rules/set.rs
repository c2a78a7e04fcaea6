//! Gives each collection of a restore its rule, and rejects what a rule would break. Pure.
//!
//! [`RuleSet::new`] works in three steps:
//!
//! 1. Each collection gets the first rule that matches it, or the setting `others`. That gives its `Action`.
//! 2. GridFS chunks are tied to their files where a filter would separate them. They then *follow* these files.
//! 3. A rule that would change an encrypted collection is rejected.
//!
//! What is probably a mistake, but can be carried out, is collected as a *doubt*. In rules of version 2, a doubt is an error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::{Bson, RawBsonRef, RawDocument};
use headwater_model::{CollectionUuid, Namespace, readable};
use headwater_protocol::admin::{MaskKind, OtherCollections, PlannedRule, RestoreRule, RestoreRules, RulesView};
use headwater_query::parse_document_with;

use super::excluded::{Excluded, Watch};
use super::filter::{Compiler, Origin};
use super::gridfs::{FILES_ID, Following, files_of};
use super::path::{covers, overlap};
use super::precedence::{keeps_all, lost_filter, lost_masks, require_matches, rule_of};
use super::rewrite::Rewrite;
use super::validator::Validator;
use super::{indexes, unique};
use crate::definitions;
use crate::naming::{Chosen, Item, Kind, Pattern};
use crate::source::PointInTimeCollection;

/// What becomes of the documents of a collection.
pub(super) enum Action {
    Keep,
    Empty,
    Rewrite(Arc<Rewrite>),
}

/// A collection with its rule.
pub(super) struct CollectionRule {
    pub name: Namespace,
    pub action: Action,
    /// The number of the rule, or `None` if no rule matches and the setting `others` applies.
    pub rule: Option<usize>,
    /// Set if the collection has GridFS chunks that are kept only together with their files.
    pub following: Option<Following>,
    /// False for GridFS files that the restore leaves out, and reads only to select their chunks.
    pub is_restored: bool,
}

impl CollectionRule {
    pub fn rewrite(&self) -> Option<&Arc<Rewrite>> {
        match &self.action {
            Action::Rewrite(rewrite) => Some(rewrite),
            Action::Keep | Action::Empty => None,
        }
    }

    /// Whether it may lose documents.
    pub fn is_filtered(&self) -> bool {
        let has_filter = self.rewrite().is_some_and(|rewrite| rewrite.filter.is_some());
        has_filter || self.following.is_some() || matches!(self.action, Action::Empty)
    }

    /// Whether its documents are GridFS chunks that are selected by their files alone, although its rule has a filter.
    pub fn ignores_filter(&self) -> bool {
        let has_filter = self.rewrite().is_some_and(|rewrite| rewrite.filter.is_some());
        has_filter && self.following.is_some_and(|following| !following.has_own_filter)
    }
}

/// The filters of a [`RuleSet`] by namespace, for the merge of shards, which comes before the rules.
#[derive(Default)]
pub struct Filters(BTreeMap<Namespace, Arc<Rewrite>>);

impl Filters {
    /// Whether a filter drops a document. One that fails drops nothing here; it ends the restore when the rule applies it.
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
#[derive(Default)]
pub struct RuleSet {
    pub(super) collections: BTreeMap<CollectionUuid, CollectionRule>,
    /// The doubts that need no document.
    pub(super) doubts: BTreeSet<String>,
    /// For each collection, the numbers of masks, each with a doubt that holds only if that mask meets an integer.
    pub(super) doubts_of_integers: BTreeMap<Namespace, Vec<(usize, String)>>,
    /// The doubts that need no document, and are never an error.
    pub(super) advisory_doubts: BTreeSet<String>,
    /// The ids that filters exclude.
    pub(super) excluded: Excluded,
    /// The collections in which those are looked for.
    pub(super) watches: BTreeMap<CollectionUuid, Watch>,
    /// Whether a doubt is an error.
    pub is_strict: bool,
    /// The validators that documents may fail after their rule.
    pub validators: Vec<Validator>,
    /// Why filters may match other documents than at the source. No user can settle that, so it is no doubt.
    pub version_warning: Option<String>,
}

impl RuleSet {
    /// Assigns and compiles the rules. `all` are the collections of the backup.
    pub fn new(
        rules: &RestoreRules,
        all: &[PointInTimeCollection],
        chosen: &Chosen,
        origin: Origin<'_>,
    ) -> Result<RuleSet, String> {
        let patterns = Result::<Vec<_>, _>::from_iter(rules.rules.iter().map(|rule| Pattern::new(&rule.ns)));
        let patterns = patterns.map_err(|error| error.to_string())?;
        if !chosen.selection.allows_unmatched {
            require_matches(&patterns, all)?;
        }

        let has_filter = rules
            .rules
            .iter()
            .any(|rule| rule.filter.is_some() || rule.spare.is_some());
        let has_documents = |item: &&Item| matches!(item.kind, Kind::Collection | Kind::TimeSeries);
        let items = Vec::from_iter(chosen.items.iter().filter(has_documents));
        let mut builder = Builder {
            rules,
            patterns,
            compiler: Compiler::new(rules, Some(origin)),
            shared: BTreeMap::new(),
            set: RuleSet {
                is_strict: rules.is_version_2(),
                excluded: Excluded::of(rules),
                version_warning: has_filter
                    .then(|| headwater_query::unknown_rules_warning(origin.version))
                    .flatten(),
                ..RuleSet::default()
            },
        };
        for item in &items {
            builder.add(item).map_err(|error| format!("{}: {error}", item.from))?;
        }
        builder.require_rules(&items)?;

        for item in &items {
            if let (Some(chunks), Some(files)) = (&item.data, files_of(item, all)) {
                builder
                    .tie_chunks_to_files(chunks, files)
                    .map_err(|error| format!("{}: {error}", files.namespace))?;
            }
        }

        builder.set.require_whole_encryption(chosen)?;
        Ok(builder.set)
    }

    /// Queries on encrypted fields give wrong results unless a collection and its state collections stay as they are.
    fn require_whole_encryption(&self, chosen: &Chosen) -> Result<(), String> {
        let is_changed = |item: &&Item| {
            let applied = item.uuid().and_then(|uuid| self.collections.get(&uuid));
            applied.is_some_and(|applied| !matches!(applied.action, Action::Keep))
        };
        // The encrypted collections come first, since their rules are those of their state collections too.
        let encrypted = chosen.items.iter().filter(|item| item.is_encrypted());
        let states = chosen.items.iter().filter(|item| item.from.encrypted_owner().is_some());

        match encrypted.chain(states).find(is_changed) {
            Some(Item { from, .. }) => Err(format!(
                "{from} belongs to Queryable Encryption, which no rule can change; leave it out with --ns-exclude. A rule \
                 with only ns restores it whole and unmasked"
            )),
            None => Ok(()),
        }
    }

    /// Its filters.
    pub fn filters(&self) -> Filters {
        let filtered = self.collections.values().filter(|applied| !applied.ignores_filter());
        Filters(
            filtered
                .filter_map(|applied| Some((applied.name.clone(), applied.rewrite()?.clone())))
                .collect(),
        )
    }

    fn uuids(&self, is_wanted: impl Fn(&CollectionRule) -> bool) -> BTreeSet<CollectionUuid> {
        let wanted = self.collections.iter().filter(|(_, applied)| is_wanted(applied));
        wanted.map(|(uuid, _)| *uuid).collect()
    }

    pub(super) fn masked(&self) -> BTreeSet<CollectionUuid> {
        self.uuids(|applied| applied.is_restored && applied.rewrite().is_some_and(|rule| !rule.masks.all.is_empty()))
    }

    pub(super) fn rewritten(&self) -> BTreeSet<CollectionUuid> {
        self.uuids(|applied| applied.rewrite().is_some())
    }

    /// The collections of files that chunks follow.
    pub fn followed(&self) -> BTreeSet<CollectionUuid> {
        self.collections
            .values()
            .filter_map(|applied| Some(applied.following?.files))
            .collect()
    }

    /// The collections whose documents a plan reads.
    pub fn tried(&self) -> BTreeSet<CollectionUuid> {
        let bound = self.watches.iter().filter(|(_, watch)| watch.is_bound());
        let mut tried = &self.rewritten() | &self.followed();
        tried.extend(bound.map(|(uuid, _)| *uuid));
        tried
    }

    /// The rules for a plan, before they are tried.
    pub fn view(&self, rules: &RestoreRules) -> RulesView {
        let restored = || self.collections.values().filter(|applied| applied.is_restored);
        let planned = |applied: &CollectionRule| PlannedRule {
            namespace: applied.name.to_string(),
            rule: describe_rule(applied, rules),
            example: None,
            documents_read: None,
            documents_kept: None,
        };
        let mut collections = Vec::from_iter(restored().map(planned));
        collections.sort_by(|a, b| a.namespace.cmp(&b.namespace));

        let loses_fields = |applied: &CollectionRule| applied.rewrite().is_some_and(|rule| rule.only.is_some());
        RulesView {
            digest: super::digest(rules),
            is_filtered: restored().any(|applied| applied.is_filtered() || loses_fields(applied)),
            is_masked: !self.masked().is_empty(),
            collections,
            trial: None,
        }
    }
}

/// Collections with the same rule, collation and `metaField` share a [`Rewrite`].
type RewriteKey = (Option<usize>, Vec<u8>, Option<String>);

struct Builder<'a> {
    rules: &'a RestoreRules,
    /// One for each rule.
    patterns: Vec<Pattern>,
    compiler: Compiler<'a>,
    shared: BTreeMap<RewriteKey, Arc<Rewrite>>,
    set: RuleSet,
}

impl Builder<'_> {
    fn add(&mut self, item: &Item) -> Result<(), String> {
        let Some(data) = &item.data else { return Ok(()) };

        let rule = rule_of(item, &self.patterns);
        let action = match (rule, self.rules.others) {
            (Some(number), _) => self.action(item, data, number)?,
            (None, OtherCollections::Keep) => Action::Keep,
            (None, OtherCollections::Empty | OtherCollections::Reject) => Action::Empty,
        };

        if !self.set.excluded.is_empty() && !matches!(action, Action::Empty) {
            let series = data.options.get_document("timeseries").ok();
            let meta_field = series.map(|series| series.get_str("metaField").unwrap_or("meta"));
            // With `filter: '{}'`, its author has said that this collection keeps everybody.
            let own_filter = rule.and_then(|number| self.rules.rules[number].filter.as_deref());
            let binding = if own_filter.is_some_and(keeps_all) {
                &[]
            } else {
                &self.patterns[..]
            };
            let watch = self.set.excluded.watch(&item.from, meta_field, binding);
            self.set.watches.insert(data.uuid, watch);
        }

        let applied = CollectionRule {
            name: item.from.clone(),
            action,
            rule,
            following: None,
            is_restored: true,
        };
        self.set.collections.insert(data.uuid, applied);
        Ok(())
    }

    /// With `others: reject`, fails if any collection lacks a rule.
    fn require_rules(&self, items: &[&Item]) -> Result<(), String> {
        let without_rule = items
            .iter()
            .filter(|item| item.owner.is_none() && rule_of(item, &self.patterns).is_none());
        let names = Vec::from_iter(without_rule.map(|item| &item.from));
        if names.is_empty() || self.rules.others != OtherCollections::Reject {
            return Ok(());
        }

        Err(format!(
            "no rule matches {}; add a rule, leave that out with --ns-exclude, or set `others: empty`",
            readable::some_of(&names, names.len())
        ))
    }

    /// What rule `number` does with a collection. Also collects the doubts and the validator that result from it.
    fn action(&mut self, item: &Item, data: &PointInTimeCollection, number: usize) -> Result<Action, String> {
        let rules = self.rules;
        let rule = &rules.rules[number];
        // Only the first matching rule applies, so the masks and the filter of a later one would be lost silently.
        for (later, pattern) in rules.rules.iter().zip(&self.patterns).skip(number + 1) {
            if item.owner.is_none() && pattern.matches(&item.from) {
                self.set.doubts.extend(lost_masks(rule, later));
                self.set.doubts.extend(lost_filter(&item.from, rule, later));
            }
        }

        // The doubt about a lost filter advises `filter: '{}'`, so even collections that reject other filters must accept that.
        let restricts_filters = item.is_encrypted() || item.owner.is_some() || matches!(item.kind, Kind::TimeSeries);
        let is_unfiltered = rule
            .filter
            .as_deref()
            .is_none_or(|filter| restricts_filters && keeps_all(filter));
        if is_unfiltered && rule.only.is_empty() && rule.mask.is_empty() {
            return Ok(Action::Keep);
        }

        let meta_field = match item.kind {
            Kind::TimeSeries => Some(meta_field(rule, data)?),
            _ => None,
        };
        if data.is_clustered() && rule.mask.iter().any(|mask| overlap(&mask.path, "_id")) {
            return Err("it is clustered by _id, so _id cannot be masked".to_owned());
        }

        for doubt in unique::check(rule, data, rules.is_version_2())? {
            self.set.doubts.insert(format!("{}: {doubt}", item.from));
        }
        for doubt in indexes::doubts(rule, data) {
            self.set.advisory_doubts.insert(format!("{}: {doubt}", item.from));
        }
        let of_integers = unique::collisions_with_spared(rule, data);
        self.set.doubts_of_integers.insert(item.from.clone(), of_integers);
        self.set.validators.extend(Validator::of(item, rule));
        self.rewrite(Some(number), data, meta_field).map(Action::Rewrite)
    }

    /// Compiles rule `number` for a collection, or reuses an equal result. Without a number, it changes no document.
    fn rewrite(
        &mut self,
        number: Option<usize>,
        data: &PointInTimeCollection,
        meta_field: Option<String>,
    ) -> Result<Arc<Rewrite>, String> {
        let collation = data.options.get_document("collation").cloned().unwrap_or_default();
        let collation = definitions::encode(&collation)?;
        let key = (number, collation.as_bytes().to_vec(), meta_field.clone());
        if let Some(shared) = self.shared.get(&key) {
            return Ok(shared.clone());
        }

        let rules = self.rules;
        let unchanged = RestoreRule::default();
        let rule = number.map_or(&unchanged, |number| &rules.rules[number]);
        let mut rewrite = Rewrite::new(rule, rules, &collation, &mut self.compiler)?;
        rewrite.meta_field = meta_field;
        Ok(self.shared.entry(key).or_insert(Arc::new(rewrite)).clone())
    }

    /// Keeps only the GridFS chunks of the files that are kept, if a filter would otherwise separate them.
    ///
    /// For example, a rule for `app.fs.*` with the filter `{filename: "a"}` matches both collections, but no chunk has a
    /// `filename`. So the chunks ignore that filter. They obey one that names `files_id`, or whose rule does not match the files.
    fn tie_chunks_to_files(
        &mut self,
        chunks: &PointInTimeCollection,
        files: &PointInTimeCollection,
    ) -> Result<(), String> {
        let Some(applied) = self.set.collections.get(&chunks.uuid) else {
            return Ok(());
        };
        let restored_files = self.set.collections.get(&files.uuid);
        if let Some(doubt) = restored_files.and_then(|files| doubt_of_lost_chunks(applied, files, self.rules)) {
            self.set.doubts.insert(doubt);
        }

        let rule = applied.rule;
        let rule_matches_files_too = rule.is_some_and(|number| self.patterns[number].matches(&files.namespace));
        let filter = applied.rewrite().and_then(|rewrite| rewrite.filter.as_ref());
        let has_own_filter =
            filter.is_some_and(|filter| !rule_matches_files_too || filter.comparisons.0.contains_key(FILES_ID));
        let has_filter_for_files = filter.is_some() && !has_own_filter;

        let rule_of_files = self
            .patterns
            .iter()
            .position(|pattern| pattern.matches(&files.namespace));
        let loses_files = match restored_files {
            Some(files) => files.is_filtered(),
            // In a restore of the chunks alone, a filter by `files_id` is not meant for the files.
            None if has_own_filter && rule_of_files == rule => false,
            None => rule_of_files.is_some_and(|number| self.rules.rules[number].filter.is_some()),
        };
        let would_separate = loses_files || has_filter_for_files;
        if !would_separate || matches!(applied.action, Action::Empty) {
            return Ok(());
        }

        if restored_files.is_none() {
            let only_read = CollectionRule {
                name: files.namespace.clone(),
                action: Action::Rewrite(self.rewrite(rule_of_files, files, None)?),
                rule: rule_of_files,
                following: None,
                is_restored: false,
            };
            self.set.collections.insert(files.uuid, only_read);
        }

        let following = CollectionRule {
            name: chunks.namespace.clone(),
            action: Action::Rewrite(self.rewrite(rule, chunks, None)?),
            rule,
            following: Some(Following {
                files: files.uuid,
                has_own_filter,
            }),
            is_restored: true,
        };
        self.set.collections.insert(chunks.uuid, following);
        Ok(())
    }
}

/// The doubt about files that would not find their chunks. Contents that the rules withhold are never added unasked.
fn doubt_of_lost_chunks(chunks: &CollectionRule, files: &CollectionRule, rules: &RestoreRules) -> Option<String> {
    let mask_at = |applied: &CollectionRule, path: &str| {
        let mask = rules.rules[applied.rule?]
            .mask
            .iter()
            .find(|mask| overlap(&mask.path, path))?;
        Some(mask.with.clone())
    };

    let fix = match (&files.action, &chunks.action) {
        (Action::Empty, _) => return None,
        (_, Action::Empty) => {
            "exclude those with --ns-exclude, or give them a rule, which restores the contents of the kept files"
        }
        _ if mask_at(files, "_id") != mask_at(chunks, FILES_ID) => {
            "give _id of the files and files_id of the chunks the same mask"
        }
        _ => return None,
    };
    Some(format!(
        "the files of {} lose their chunks in {}; {fix}",
        files.name, chunks.name
    ))
}

/// The `metaField` of a time series, if a rule needs nothing else. Buckets hold all other values in columns, and in `control`.
fn meta_field(rule: &RestoreRule, data: &PointInTimeCollection) -> Result<String, String> {
    let fix = "leave it out with --ns-exclude. A rule of its own restores it unmasked";
    if !rule.mask.is_empty() || !rule.only.is_empty() {
        return Err(format!("a time series takes neither mask nor only; {fix}"));
    }

    let name = data
        .options
        .get_document("timeseries")
        .and_then(|series| series.get_str("metaField"));
    // Only the paths matter here, so no function is evaluated.
    let filter = rule
        .filter
        .as_deref()
        .and_then(|text| parse_document_with(text, &|_, _| Some(Ok(Bson::Null))).ok());

    match (name, filter) {
        (Ok(name), Some(filter)) if reads_only(&filter, name) => Ok(name.to_owned()),
        (Ok(name), _) => Err(format!(
            "a time series can be filtered only by its metaField, {name}; {fix}"
        )),
        (Err(_), _) => Err(format!("a time series without a metaField cannot be filtered; {fix}")),
    }
}

/// Whether all paths of a filter lie within `field`.
fn reads_only(filter: &RawDocument, field: &str) -> bool {
    filter.iter().all(
        |condition| match condition.map(|(name, value)| (name.as_str(), value)) {
            Ok(("$and" | "$or" | "$nor", RawBsonRef::Array(clauses))) => clauses
                .into_iter()
                .all(|clause| matches!(clause, Ok(RawBsonRef::Document(clause)) if reads_only(clause, field))),
            Ok((path, _)) => covers(field, path),
            Err(_) => false,
        },
    )
}

/// What becomes of a collection, for people.
fn describe_rule(applied: &CollectionRule, rules: &RestoreRules) -> String {
    let mut rule = match applied.action {
        Action::Keep => return "unchanged".to_owned(),
        Action::Empty => return "no documents".to_owned(),
        Action::Rewrite(_) => applied
            .rule
            .map(|number| rules.rules[number].clone())
            .unwrap_or_default(),
    };
    if applied.ignores_filter() {
        rule.filter = None;
    }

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
        (
            "chunks",
            Vec::from_iter(applied.following.map(|_| "of the kept files".to_owned())),
        ),
        ("filter", Vec::from_iter(rule.filter.clone())),
        ("only", rule.only.clone()),
        ("mask", masks.collect()),
        ("spare", Vec::from_iter(rule.spare.clone())),
        ("unmasked", rule.unmasked.clone()),
    ];
    let parts = parts.iter().filter(|(_, all)| !all.is_empty());
    Vec::from_iter(parts.map(|(name, all)| format!("{name} {}", all.join(", ")))).join("; ")
}
