//! Sorts the changes of a replay for an undo: decides which are selected, feeds the journal, and notes what else the plan needs.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Ts, limits};
use headwater_oplog::raw;
use headwater_oplog::record::Record;
use headwater_protocol::error::RequestError;

use super::Intent;
use super::leftovers::{Findings, Leftovers};
use crate::errors::check_memory;
use crate::journal::Journal;
use crate::kind::Kind;
use crate::replay::{Detail, Event};
use crate::runs::{Footprint, RunId};
use crate::sessions::session_text;

/// A plan names at most this many sessions.
const SESSIONS_NAMED: usize = 8;
/// Memory of a change of a definition, with the options and indexes before it.
const DEFINITION_BYTES: usize = 4096;

/// What a change means for an undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Users do not see it, or it lies beyond the plan.
    Ignored,
    /// It gives this collection a routing table.
    Sharding(CollectionUuid),
    /// It comes before the selection, or its collection is not followed. It only serves the warnings.
    Context { is_followed: bool },
    /// It stays, and is merged into its document.
    Kept,
    /// It stays although the options select it, since this earlier run made it.
    Spared(RunId),
    /// It is taken back, if its document meets the filters.
    Selected,
}

/// The collection that a change in `config` registers as sharded.
fn newly_sharded(event: &Event) -> Option<CollectionUuid> {
    let ("collections", Detail::Document(_, Record::Document { doc, .. })) = (&*event.namespace.coll, &event.detail)
    else {
        return None;
    };
    raw::find(doc, "uuid").ok()??.uuid().map(CollectionUuid)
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
    skipped_runs: BTreeSet<RunId>,
    /// The last write of each run.
    pub(super) last_writes: BTreeMap<RunId, Ts>,
    pub(super) footprint: Footprint,
    /// The first sessions of the selected changes.
    sessions: BTreeSet<Option<u128>>,
    pub(super) leftovers: Leftovers<'a>,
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
            skipped_runs: BTreeSet::new(),
            last_writes: BTreeMap::new(),
            footprint: Footprint::default(),
            sessions: BTreeSet::new(),
            leftovers: Leftovers::new(intent, since, until, end),
        }
    }

    /// Takes a change of any collection.
    pub async fn add(&mut self, event: Event, member: u32, journal: &mut Journal) -> Result<(), RequestError> {
        let role = self.role_of(&event, journal.follows(event.collection));
        match role {
            Role::Ignored => return Ok(()),
            Role::Sharding(collection) => {
                self.sharded.insert(collection);
                return Ok(());
            }
            Role::Context { .. } | Role::Kept => {}
            Role::Spared(run) => _ = self.skipped_runs.insert(run),
            Role::Selected => self.note_selected(&event),
        }

        self.note_surroundings(&event, role);
        if let Role::Context { .. } = role {
            return Ok(());
        }

        let is_selected = role == Role::Selected;
        if !event.operation.is_of_document() {
            self.note_definition(&event, is_selected)?;
        } else if !is_selected {
            self.note_kept(&event);
        }
        journal.add(event, member, is_selected).await
    }

    /// Decides what a change means for the undo. `is_in_journal` says whether the journal follows its collection anyway.
    fn role_of(&self, event: &Event, is_in_journal: bool) -> Role {
        // A cluster keeps its routing tables and its operations in `config`.
        if event.namespace.db == "config" {
            return newly_sharded(event).map_or(Role::Ignored, Role::Sharding);
        }
        if event.is_migration || event.at > self.end {
            return Role::Ignored;
        }

        let selector = &self.intent.selector;
        let is_chosen = selector.follows(event);
        let is_followed = is_chosen || is_in_journal;
        if event.at <= self.since || !is_followed {
            return Role::Context { is_followed };
        }
        if !is_chosen || event.at > self.until || !selector.admits(event) {
            return Role::Kept;
        }

        // The writes of runs are selected only on request. Otherwise a repeated command would take back its own first attempt.
        match self.intent.run_of(event.origin) {
            Some(run) if !selector.names_session() && !selector.belongs_to_rows(event) => Role::Spared(run.id),
            _ => Role::Selected,
        }
    }

    fn note_selected(&mut self, event: &Event) {
        let selector = &self.intent.selector;
        self.footprint.add_kind(&Kind::of(event));
        self.footprint.changes += u64::from(!selector.has_filter() && !selector.names_session());
        if self.sessions.len() <= SESSIONS_NAMED && event.operation.is_of_document() {
            self.sessions.insert(event.origin.map(|origin| origin.session));
        }
    }

    /// Counts a change for the warnings of the plan, whether or not its document is followed.
    fn note_surroundings(&mut self, event: &Event, role: Role) {
        let is_in_time = self.since < event.at && event.at <= self.until;
        if let Some(origin) = event.origin.filter(|origin| origin.is_transaction && is_in_time)
            && self.transactions.len() < limits::WRITE_DEPENDENCIES_MAX
        {
            *self.transactions.entry(origin.id()).or_default() += 1;
        }

        if let Some(run) = self.intent.run_of(event.origin) {
            let last = self.last_writes.entry(run.id).or_insert(event.at);
            *last = event.at.max(*last);
        } else if self.intent.selector.written_by.is_empty() {
            let is_followed = role != Role::Context { is_followed: false };
            let selected = (role == Role::Selected).then(|| Kind::of(event));
            self.leftovers.add(event, is_followed, selected);
        }
    }

    fn note_definition(&mut self, event: &Event, is_selected: bool) -> Result<(), RequestError> {
        self.definitions.push((event.clone(), is_selected));
        check_memory(
            self.definitions.len() * DEFINITION_BYTES,
            "the changes of definitions",
            "narrow --ns-include",
        )
    }

    fn note_kept(&mut self, event: &Event) {
        self.with_kept_changes.insert(event.collection);
        if self.intent.run_of(event.origin).is_none() {
            let last = self.written_until.entry(event.collection).or_insert(event.at);
            *last = event.at.max(*last);
        }
    }

    /// The sessions of the selected changes, as `--session` takes them.
    pub(super) fn sessions(&self) -> Vec<String> {
        let text = |session: &Option<u128>| session.map_or_else(|| "none".to_owned(), session_text);
        if self.sessions.len() > SESSIONS_NAMED {
            vec!["any".to_owned()]
        } else {
            self.sessions.iter().map(text).collect()
        }
    }

    /// The warnings for the plan. `filtered` is the number of changes that only a filter on documents has left out.
    pub(super) fn findings(&mut self, filtered: u64) -> Findings {
        let mut findings = self.leftovers.findings(filtered);
        findings.warnings.extend(self.skipped_runs.iter().map(|id| {
            format!("the writes of an earlier undo or rewind are not selected; --written-by {id} reverts them")
        }));
        findings
    }
}
