//! Sorts the changes of a replay for an undo: decides which are selected, feeds the journal, and notes what else the plan needs.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Ts, limits};
use headwater_oplog::raw;
use headwater_oplog::record::Record;
use headwater_protocol::error::RequestError;

use super::Intent;
use super::leftovers::{Findings, Leftovers};
use crate::check_memory;
use crate::journal::Journal;
use crate::kind::Kind;
use crate::replay::{Detail, Event};
use crate::runs::{Footprint, RunId};
use crate::selector::session_text;

/// A plan names at most this many sessions.
const SESSIONS_NAMED: usize = 8;
/// Memory of a change of a definition, with the options and indexes before it.
const DEFINITION_BYTES: usize = 4096;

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
    skipped_runs: BTreeSet<String>,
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
        let is_chosen = selector.follows(&event);
        let run = self.intent.run_of(event.origin);
        if let Some(run) = run {
            let last = self.last_writes.entry(run.id).or_insert(event.at);
            *last = event.at.max(*last);
        }

        // The writes of runs are selected only on request. Otherwise a repeated command would take back its own first attempt.
        let is_skipped_run = run.is_some() && !selector.names_session() && !selector.belongs_to_rows(&event);
        let fits = is_chosen && is_in_time && selector.admits(&event);
        let is_candidate = fits && !is_skipped_run;
        if fits && is_skipped_run {
            self.skipped_runs.extend(run.map(|run| run.id.to_string()));
        }

        let is_followed = is_chosen || journal.follows(event.collection);
        let selected = is_candidate.then(|| Kind::of(&event));
        if let Some(kind) = &selected {
            self.footprint.add_kind(kind);
            self.footprint.changes += u64::from(!selector.has_filter() && !selector.names_session());
            if self.sessions.len() <= SESSIONS_NAMED && event.operation.is_of_document() {
                self.sessions.insert(event.origin.map(|origin| origin.session));
            }
        }
        if run.is_none() && selector.written_by.is_empty() {
            self.leftovers.add(&event, is_followed, selected);
        }

        if event.at <= self.since || !is_followed {
            return Ok(());
        }
        if !event.operation.is_of_document() {
            self.definitions.push((event.clone(), is_candidate));
            check_memory(
                self.definitions.len() * DEFINITION_BYTES,
                "the changes of definitions",
                "narrow --ns-include",
            )?;
        } else if !is_candidate {
            self.with_kept_changes.insert(event.collection);
            if run.is_none() {
                let last = self.written_until.entry(event.collection).or_insert(event.at);
                *last = event.at.max(*last);
            }
        }
        journal.add(event, member, is_candidate).await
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
