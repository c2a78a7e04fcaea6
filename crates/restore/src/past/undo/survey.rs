//! Takes the changes of a replay for an undo, and notices those that resemble the selected ones.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_oplog::raw;
use headwater_oplog::record::Record;
use headwater_protocol::agent::Refusal;
use headwater_protocol::past::Operation;

use super::{Intent, holds_views};
use crate::naming::Namespaces;
use crate::past::check_memory;
use crate::past::journal::Journal;
use crate::past::replay::{Detail, Event};
use crate::past::selector::{WHOLE, fields_of};

/// Similar changes within this time of a selection get a warning: a statement can stall, and users round times.
pub const NEARBY_SECONDS: u32 = 60;
/// Such warnings in one plan; the largest counts come first.
const WARNINGS: usize = 5;
/// Memory of a change of a definition, with the options and indexes before it.
const DEFINITION_BYTES: usize = 4096;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    namespace: Namespace,
    operation: Operation,
    fields: String,
    has_session: bool,
}

impl Shape {
    /// Whether one statement can have made both. The oplog leaves out fields that had their new value already, and has the
    /// whole document where that is shorter.
    fn resembles(&self, other: &Shape) -> bool {
        let shares_path = self
            .fields
            .split(',')
            .any(|path| other.fields.split(',').any(|theirs| path == theirs));
        let has_paths = |shape: &Shape| !["", WHOLE].contains(&shape.fields.as_str());
        (&self.namespace, self.operation) == (&other.namespace, other.operation)
            && if has_paths(self) && has_paths(other) {
                shares_path
            } else {
                self.has_session == other.has_session
            }
    }
}

/// What a replay has shown beside the changes of documents.
pub struct Survey<'a> {
    pub(super) intent: &'a Intent,
    pub(super) since: Ts,
    pub(super) until: Ts,
    pub(super) end: Ts,
    /// The changes of definitions, each with whether it is selected.
    pub(super) definitions: Vec<(Event, bool)>,
    /// The number of changes of each transaction in the selected time.
    pub(super) transactions: BTreeMap<(u128, i64), u64>,
    /// The collections that got a routing table.
    pub(super) sharded: BTreeSet<CollectionUuid>,
    /// The collections with a change of a document that is not selected.
    pub(super) with_kept_changes: BTreeSet<CollectionUuid>,
    /// The last such change of each collection that no run made.
    pub(super) written_until: BTreeMap<CollectionUuid, Ts>,
    /// The earlier runs whose writes the options would select.
    spared: BTreeSet<String>,
    selected: BTreeSet<Shape>,
    nearby: BTreeMap<Shape, u64>,
}

impl<'a> Survey<'a> {
    /// For the changes after `since` and up to `until`, with a backup that has everything up to `end`.
    pub fn new(intent: &'a Intent, since: Ts, until: Ts, end: Ts) -> Survey<'a> {
        Survey {
            intent,
            since,
            until,
            end,
            definitions: Vec::new(),
            transactions: BTreeMap::new(),
            sharded: BTreeSet::new(),
            with_kept_changes: BTreeSet::new(),
            written_until: BTreeMap::new(),
            spared: BTreeSet::new(),
            selected: BTreeSet::new(),
            nearby: BTreeMap::new(),
        }
    }

    /// Takes a change of any collection.
    pub async fn add(&mut self, event: Event, member: u32, journal: &mut Journal) -> Result<(), Refusal> {
        // A cluster keeps its routing tables and its operations in `config`.
        if event.namespace.db == "config" {
            if let ("collections", Detail::Document(_, Record::Document { doc, .. })) =
                (&*event.namespace.coll, &event.detail)
            {
                let uuid = raw::find(doc, "uuid").ok().and_then(|uuid| uuid?.uuid());
                self.sharded.extend(uuid.map(CollectionUuid));
            }
            return Ok(());
        }
        if event.is_migration || event.at > self.end {
            return Ok(());
        }
        let is_in_time = self.since < event.at && event.at <= self.until;
        if let Some(origin) = event.origin.filter(|origin| origin.is_transaction && is_in_time)
            && self.transactions.len() < limits::WRITE_DEPENDENCIES_MAX
        {
            *self.transactions.entry(origin.id()).or_default() += 1;
        }
        let selector = &self.intent.selector;
        let is_chosen = event.is_in(&selector.namespaces)
            || selector.namespaces == Namespaces::OfUsers && holds_views(&event.namespace);
        if !is_chosen && !journal.follows(event.collection) {
            return Ok(());
        }
        // Otherwise the same command would take back its own first attempt.
        let is_spared = self.intent.run_of(event.origin).is_some() && !selector.names_session();
        let fits = is_chosen && is_in_time && selector.admits(&event);
        let is_candidate = fits && !is_spared;
        if fits && is_spared {
            self.spared
                .extend(self.intent.run_of(event.origin).map(|run| run.id.to_string()));
        }
        if !is_spared && selector.written_by.is_empty() {
            self.notice(&event, is_candidate);
        }
        if event.at <= self.since {
            return Ok(());
        }
        if !event.operation.is_of_document() {
            self.definitions.push((event.clone(), is_candidate));
            check_memory(
                self.definitions.len() * DEFINITION_BYTES,
                "the changes of definitions",
                "narrow --ns",
            )?;
        } else if !is_candidate {
            self.with_kept_changes.insert(event.collection);
            if self.intent.run_of(event.origin).is_none() {
                let last = self.written_until.entry(event.collection).or_insert(event.at);
                *last = event.at.max(*last);
            }
        }
        journal.add(event, member, is_candidate).await
    }

    fn notice(&mut self, event: &Event, is_candidate: bool) {
        let Detail::Document(_, record) = &event.detail else {
            return;
        };
        if event.at.seconds() > self.until.seconds().saturating_add(NEARBY_SECONDS) {
            return;
        }
        let shape = Shape {
            namespace: event.namespace.clone(),
            operation: event.operation,
            fields: fields_of(event.operation, record),
            has_session: event.origin.is_some(),
        };
        if is_candidate {
            self.selected
                .extend((self.selected.len() < limits::CHANGE_SHAPES_MAX).then_some(shape));
        } else if self.nearby.len() < limits::CHANGE_SHAPES_MAX || self.nearby.contains_key(&shape) {
            *self.nearby.entry(shape).or_default() += 1;
        }
    }

    /// Warnings of changes that may belong to the mistake.
    pub(super) fn warnings(&self) -> Vec<String> {
        let resembles = |shape: &Shape| self.selected.iter().any(|selected| selected.resembles(shape));
        let mut similar: Vec<_> = self.nearby.iter().filter(|(shape, _)| resembles(shape)).collect();
        similar.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let warning = |(shape, count): (&Shape, &u64)| {
            let what = match shape.operation {
                Operation::Insert => "inserts".to_owned(),
                Operation::Delete => "deletions".to_owned(),
                _ => format!("updates of {}", shape.fields),
            };
            let (name, with) = (&shape.namespace, if shape.has_session { "with" } else { "without" });
            format!("{what} in {name} {with} a session, within a minute of this time, are not selected: {count}")
        };
        let spared = self.spared.iter().map(|id| {
            format!("the writes of an earlier undo or rewind are not selected; --written-by {id} reverts them")
        });
        spared.chain(similar.into_iter().take(WARNINGS).map(warning)).collect()
    }
}
