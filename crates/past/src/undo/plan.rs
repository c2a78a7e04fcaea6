//! Works out the writes and the conflicts of an undo, from the backup alone.
//!
//! The [`CatalogPlan`] has given each collection a [`Fate`], which says where its documents go. Then:
//!
//! 1. `add_collection` takes each affected document from the start of the selection through its changes. The resulting [`Course`]
//!    has the document as it is now, and as it would be without the selected changes.
//! 2. `add_document` turns that into a conflict, a write, or nothing if both are equal.
//! 3. The documents of one selected transaction are *tied*. `finish` plans their writes only if none of them has a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_head::difference::Prefetch;
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_point_in_time::definitions;
use headwater_point_in_time::source::PointInTimeView;
use headwater_point_in_time::spool::{Sorted, Spool};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::PastLine;
use headwater_protocol::undo::{ConflictKind, UndoConflict, UndoView};
use headwater_query::KeyRange;
use headwater_store::blocks::Blocks;

use super::catalog::{Action, CatalogPlan, Dropped, Fate};
use super::document::Course;
use super::merge::Conflict;
use super::{Intent, Survey, holds_views};
use crate::dataset::{ByKey, Dataset};
use crate::journal::{Histories, Reader};
use crate::json;
use crate::lines::Lines;
use crate::runs::{Footprint, RunId};
use crate::writer::Writes;
use crate::writer::graph::Graph;
use crate::writer::plan::{Destination, Planner, Write};

/// The example is the first of so many writes that changes more than a type or the order of fields.
const EXAMPLE_CANDIDATES: u64 = 100;

/// What an undo will do.
pub struct UndoPlan {
    /// The selection begins after this position.
    pub since: Ts,
    /// The selection ends with this position.
    pub until: Ts,
    /// The newest state that the plan knows.
    pub end: Ts,
    /// The counts.
    pub view: UndoView,
    /// What the record of its run says of it.
    pub footprint: Footprint,
    /// The last write of each earlier run, from a minute before the selection on.
    pub last_writes: BTreeMap<RunId, Ts>,
    pub(super) catalog: CatalogPlan,
    /// The documents that it writes.
    pub writes: Writes,
    /// The UUIDs of all collections at the end, by which the source is recognised.
    pub(super) uuids: BTreeMap<Namespace, CollectionUuid>,
    conflicts: Sorted,
}

impl UndoPlan {
    /// `start` must have the documents of [`Histories::names`], and in a cluster `end` those of [`CatalogPlan::names`].
    /// `replacements` has those of [`CatalogPlan::replacements`].
    pub async fn new(
        survey: &mut Survey<'_>,
        histories: &Histories,
        catalog: CatalogPlan,
        start: &Dataset,
        end: &Dataset,
        replacements: &BTreeMap<Ts, Dataset>,
        scratch: &Arc<dyn Blocks>,
    ) -> Result<UndoPlan, RequestError> {
        let selected = survey.definitions.iter().filter(|(_, is_selected)| *is_selected);
        let incident = survey.intent.selector.incident.as_ref();
        let mut draft = Draft {
            survey: &*survey,
            view: UndoView {
                changes: selected.clone().count() as u64,
                sessions: survey.sessions(),
                evidence: incident.map(|id| id.evidence.clone()).unwrap_or_default(),
                ..UndoView::default()
            },
            names: selected.map(|(event, _)| event.namespace.clone()).collect(),
            catalog,
            planner: Planner::new(scratch),
            conflicts: Spool::new(scratch),
            replaced: 0,
            revived: 0,
            filtered: 0,
            expired: BTreeMap::new(),
            has_clear_example: false,
            replacements,
            transaction_writes: Spool::new(scratch),
            ties: Graph::default(),
            transactions: BTreeMap::new(),
            tied_conflicts: Vec::new(),
        };

        let mut reader = histories.read();
        let at_start = start.names_by_uuid();
        for (uuid, fate) in draft.catalog.fates.clone() {
            if let Some(fate) = fate {
                draft
                    .add_collection(uuid, &fate, start, at_start.get(&uuid).copied(), end, &mut reader)
                    .await?;
            }
        }
        if draft.view.changes == 0 {
            let message =
                "no change is selected; `headwater changes NAME` takes the same options, and shows what they select";
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let filtered = draft.filtered;
        let mut plan = draft.finish(end, scratch).await?;
        let findings = survey.findings(filtered);
        plan.catalog.remarks.extend(findings.warnings);
        plan.view.left.extend(findings.left);
        plan.view.left_rows = findings.left_rows;
        plan.footprint.settles_incident = incident.is_some() && plan.view.left.is_empty();
        plan.view.uncertain = findings.uncertain;
        Ok(plan)
    }

    /// Whether it settles an incident or conflicts, and no earlier run has done the same. Such a decision is worth a record even
    /// if nothing is written.
    pub fn is_new_decision(&self, intent: &Intent) -> bool {
        let decides = intent.selector.incident.is_some() || intent.prefer.is_some();
        let is_repeated = intent.runs.all().any(|run| {
            let is_same_time = run.since == self.since && run.until == self.until;
            let is_same_selection = is_same_time && run.footprint.changes == self.footprint.changes;
            run.is_complete && is_same_selection && run.footprint.settles_incident >= self.footprint.settles_incident
        });
        decides && self.view.is_complete() && !is_repeated
    }

    /// Sends the times, the warnings, the conflicts and the counts.
    pub async fn announce(&self, out: &Lines) -> Result<(), RequestError> {
        out.send(PastLine::From(self.since.into())).await?;
        out.send(PastLine::To(self.until.into())).await?;
        for remark in self.catalog.remarks.iter().chain(&self.writes.remarks) {
            out.warn(remark.clone()).await?;
        }

        let mut conflicts = self.conflicts.read();
        while let Some((_, row)) = conflicts.next().await? {
            out.send(PastLine::Conflict(
                serde_json::from_slice(&row).map_err(RequestError::internal)?,
            ))
            .await?;
        }
        out.send(PastLine::Undo(Box::new(self.view.clone()))).await
    }
}

/// An [`UndoPlan`] while it is being made.
struct Draft<'a> {
    survey: &'a Survey<'a>,
    catalog: CatalogPlan,
    view: UndoView,
    /// The collections with selected changes.
    names: BTreeSet<Namespace>,
    planner: Planner,
    conflicts: Spool,
    /// Documents that an application replaced while they were damaged.
    replaced: u64,
    /// Documents that return although they did not exist at the begin.
    revived: u64,
    /// Changes that fail only a filter.
    filtered: u64,
    /// Documents that a TTL index deletes again.
    expired: BTreeMap<Namespace, u64>,
    /// Whether the example in `view` shows a changed value; see [`EXAMPLE_CANDIDATES`].
    has_clear_example: bool,
    replacements: &'a BTreeMap<Ts, Dataset>,
    /// The writes for selected transactions, which wait until all conflicts are known. The key is 1 if one keeps later changes.
    transaction_writes: Spool,
    /// Ties the documents of each selected transaction.
    ties: Graph,
    /// For each selected transaction the number of its last document, and the count of its selected changes.
    transactions: BTreeMap<(u128, i64), (u64, u64)>,
    /// The numbers of the documents of selected transactions that have a conflict.
    tied_conflicts: Vec<u64>,
}

impl Draft<'_> {
    /// Follows the documents that have candidates, and after a drop all others too. `name` is that of the collection in `start`.
    async fn add_collection(
        &mut self,
        uuid: CollectionUuid,
        fate: &Fate,
        start: &Dataset,
        name: Option<&Namespace>,
        end: &Dataset,
        reader: &mut Reader,
    ) -> Result<(), RequestError> {
        let destination =
            self.planner
                .add_destination(Destination::new(fate.name.clone(), end, fate.known_as.as_ref()));
        let is_dropped = fate.drops.iter().any(|dropped| dropped.is_selected);
        let mut at_start = start.by_key_of(name)?;

        // Only the chunks show which shard's changes count, so the result is compared with what a router sees at the end.
        let sharded = fate.known_as.as_ref().filter(|name| end.chunks(name).is_some());
        let mut at_end = end.by_key_of(sharded)?;
        let mut prefetch = Prefetch::default();

        // The first scan has the documents at the start, if a selected drop took them. Then there is one for each drop, with the
        // documents that a rename put in their place.
        let mut scans = vec![match name {
            Some(name) if is_dropped => Some(start.in_order(name, KeyRange::ALL, None)?),
            _ => None,
        }];
        let replacements = self.replacements;
        for dropped in &fate.drops {
            scans.push(match replacements.get(&dropped.at) {
                Some(dataset) if dropped.is_replaced => Some(dataset.in_order(&fate.name, KeyRange::ALL, None)?),
                _ => None,
            });
        }

        // The scans and the journal are merged by key. `stored` has the next document of each scan, and `changed` the
        // journal's key.
        let mut stored = vec![None::<(DocumentKey, Bytes)>; scans.len()];
        let mut changed = reader.next_document(uuid).await?;
        loop {
            for (next, scan) in stored.iter_mut().zip(&mut scans) {
                if let (None, Some(scan)) = (&next, scan) {
                    *next = scan.next().await?.map(|((key, _), document)| (key, document));
                }
            }
            let scanned_keys = stored.iter().flatten().map(|(key, _)| key);
            let Some(key) = scanned_keys.chain(&changed).min().cloned() else {
                return Ok(());
            };

            // What each scan has for this key: first the document at the start, then the one after each drop.
            let mut states: Vec<Option<Bytes>> = Vec::new();
            for next in &mut stored {
                let taken = next.take_if(|(next_key, _)| *next_key == key);
                states.push(taken.map(|(_, document)| document));
            }

            let has_changes = changed.as_ref() == Some(&key);
            if is_dropped || reader.may_be_selected().await? {
                let found = if is_dropped {
                    Vec::from_iter(states[0].clone())
                } else {
                    if !prefetch.reaches(&key) {
                        let keys = reader.upcoming(uuid, &key).await?;
                        prefetch = ByKey::prefetch(&[&at_start, &at_end], keys).await;
                    }
                    at_start.get_from(&mut prefetch, &key).await?
                };

                let mut course = Course::new(self.survey.intent, &key, &found);
                follow(
                    &mut course,
                    has_changes.then_some(&mut *reader),
                    &fate.drops,
                    &states[1..],
                )
                .await?;

                self.filtered += course.filtered;
                if course.selected_at.is_some() {
                    self.view.changes += course.changes;
                    course.is_ambiguous |=
                        sharded.is_some() && at_end.get_from(&mut prefetch, &key).await? != course.present.as_slice();
                    let returns = course.present.is_none() && course.wanted.is_some();
                    self.revived += u64::from(returns && found.is_empty());
                    self.add_document(course, fate, destination).await?;
                }
            }

            if has_changes {
                changed = reader.next_document(uuid).await?;
            }
        }
    }

    /// Counts a document with selected changes, and plans its write or reports its conflict.
    async fn add_document(&mut self, course: Course<'_>, fate: &Fate, destination: usize) -> Result<(), RequestError> {
        if !self.names.contains(&fate.name) {
            self.names.insert(fate.name.clone());
        }
        if holds_views(&fate.name) && fate.obstacle.is_none() {
            self.plan_view(&course);
            return Ok(());
        }

        self.view.documents += 1;
        let number = self.view.documents;
        for (id, changes) in &course.transactions {
            let (last, selected) = self.transactions.entry(*id).or_insert((number, 0));
            self.ties.tie(*last, number);
            *last = number;
            *selected += changes;
        }
        if self.transactions.len() + self.ties.edges() / 2 > limits::WRITE_DEPENDENCIES_MAX {
            let limit = limits::WRITE_DEPENDENCIES_MAX;
            return Err(RequestError::invalid(format!(
                "the selected transactions changed more than {limit} documents; undo shorter time ranges, the latest \
                 first"
            )));
        }

        let is_tied = !course.transactions.is_empty();
        let obstacle = fate
            .obstacle
            .as_ref()
            .map(|obstacle| Conflict::new(ConflictKind::Definition, obstacle));
        if let Some(conflict) = obstacle.or_else(|| course.conflict()) {
            if is_tied {
                self.tied_conflicts.push(number);
            }
            self.view.conflicts += 1;
            return self
                .add_conflict(conflict.into_report(&fate.name, course.sample.as_deref()))
                .await;
        }
        if course.present == course.wanted {
            self.view.already_right += 1;
            self.view.superseded += u64::from(!course.is_sound());
            return Ok(());
        }

        self.replaced += u64::from(course.is_replaced);
        let due = course.wanted.as_ref().and_then(|wanted| fate.expiry.due(wanted));
        if due.is_some_and(|due| due <= i64::from(self.survey.end.seconds())) {
            *self.expired.entry(fate.name.clone()).or_default() += 1;
        }

        let write = Write {
            number,
            destination,
            present: course.present,
            wanted: course.wanted,
        };
        if is_tied {
            let key = vec![course.is_merged.into()];
            Ok(self.transaction_writes.push(key, write.encode()).await?)
        } else {
            self.add_write(&write, course.is_merged).await
        }
    }

    async fn add_write(&mut self, write: &Write, is_merged: bool) -> Result<(), RequestError> {
        self.view.write += 1;
        self.view.merged += u64::from(is_merged);
        if !self.has_clear_example && self.view.write <= EXAMPLE_CANDIDATES {
            let states = [&write.present, &write.wanted];
            self.has_clear_example = json::differ_in_value(states);
            if self.has_clear_example || self.view.example.is_none() {
                self.view.example = Some(json::example(self.planner.name(write), states));
            }
        }
        self.planner.add(write).await
    }

    async fn add_conflict(&mut self, conflict: UndoConflict) -> Result<(), RequestError> {
        let row = serde_json::to_vec(&conflict).map_err(RequestError::internal)?;
        Ok(self.conflicts.push(Vec::new(), row).await?)
    }

    /// A document of `system.views` is not written: a missing view is created, and one that differs is a conflict.
    fn plan_view(&mut self, course: &Course<'_>) {
        let [present, wanted] = [&course.present, &course.wanted].map(|state| {
            let view = PointInTimeView::read(&definitions::decode(state.as_ref()?).ok()?)?;
            // The buckets of a time series are reported in its place.
            (!view.is_of_series()).then_some(view)
        });
        match (present, wanted) {
            (None, Some(view)) => self.catalog.last.push(Action::View(view)),
            (Some(view), wanted) if wanted.as_ref() != Some(&view) => {
                let detail = "an undo does not change an existing view; drop it, and run the undo again";
                self.catalog.conflicts.push((view.namespace, detail.to_owned()));
            }
            _ => {}
        }
    }

    async fn finish(mut self, end: &Dataset, scratch: &Arc<dyn Blocks>) -> Result<UndoPlan, RequestError> {
        // A transaction is undone whole or not at all, so a conflict holds back every document that is tied to it.
        let mut held_back = BTreeSet::new();
        self.ties.reach(self.tied_conflicts.iter().copied(), &mut held_back);
        let transaction_writes = std::mem::replace(&mut self.transaction_writes, Spool::new(scratch)).finish();
        let mut rows = transaction_writes.read();
        while let Some((is_merged, row)) = rows.next().await? {
            let write = Write::decode(row);
            if held_back.contains(&write.number) {
                self.view.conflicts += 1;
                let conflict = Conflict::new(ConflictKind::SameTransaction, "");
                self.add_conflict(conflict.into_report(self.planner.name(&write), Some(write.document())))
                    .await?;
            } else {
                self.add_write(&write, is_merged[..] == [1]).await?;
            }
        }

        for (name, detail) in std::mem::take(&mut self.catalog.conflicts) {
            self.view.definition_conflicts += 1;
            self.add_conflict(Conflict::new(ConflictKind::Definition, detail).into_report(&name, None))
                .await?;
        }
        self.add_warnings();

        let mut footprint = self.survey.footprint;
        for action in self.catalog.first.iter().chain(&self.catalog.last) {
            footprint.add_step(action.operation(), action.namespace());
        }

        Ok(UndoPlan {
            footprint,
            last_writes: self.survey.last_writes.clone(),
            since: self.survey.since,
            until: self.survey.until,
            end: end.at,
            view: UndoView {
                namespaces: self.names.iter().map(Namespace::to_string).collect(),
                definitions: self
                    .catalog
                    .first
                    .iter()
                    .chain(&self.catalog.last)
                    .map(Action::to_string)
                    .collect(),
                ..self.view
            },
            catalog: self.catalog,
            writes: self.planner.finish(self.ties).await?,
            uuids: end
                .names_by_uuid()
                .into_iter()
                .map(|(uuid, name)| (name.clone(), uuid))
                .collect(),
            conflicts: self.conflicts.finish(),
        })
    }

    fn add_warnings(&mut self) {
        let total_changes = |id| self.survey.transactions.get(id).copied().unwrap_or_default();
        let left: u64 = self
            .transactions
            .iter()
            .map(|(id, (_, selected))| total_changes(id).saturating_sub(*selected))
            .sum();

        // Only an id of 0.4.0 can split a transaction without the user's choice.
        let selector = &self.survey.intent.selector;
        let is_old_id = selector.incident.as_ref().is_some_and(|id| !id.has_whole_transactions);
        if left > 0 && is_old_id && selector.rows.is_empty() && selector.except_rows.is_empty() {
            self.view.left.push(format!(
                "{left} more changes of its transactions; search again for an id that has them"
            ));
        }

        for (count, what) in [
            (
                left,
                "the selection splits transactions; changes that share a transaction with selected ones are not selected",
            ),
            (
                self.replaced,
                "documents that were replaced later, with the damaged values still in them, are corrected too",
            ),
            (
                self.revived,
                "documents return that did not exist at --since; if the mistake inserted them, select those inserts too",
            ),
        ] {
            if count > 0 {
                self.catalog.remarks.push(format!("{what}: {count}"));
            }
        }

        // The undo is in vain only if most documents expire again. A few would have expired without the incident too.
        let is_in_vain =
            self.survey.intent.selector.incident.is_some() && 2 * self.expired.values().sum::<u64>() > self.view.write;
        let list = if is_in_vain {
            &mut self.view.left
        } else {
            &mut self.catalog.remarks
        };
        list.extend(self.expired.iter().map(|(name, count)| {
            format!("a TTL index of {name} deletes expired documents again within a minute: {count}")
        }));
    }
}

/// Takes a document through its changes, and through the drops between them. `replacements` has the document after each drop.
pub(super) async fn follow(
    course: &mut Course<'_>,
    mut reader: Option<&mut Reader>,
    drops: &[Dropped],
    replacements: &[Option<Bytes>],
) -> Result<(), RequestError> {
    let mut drops = drops.iter().zip(replacements).peekable();
    while let Some(reader) = &mut reader {
        let steps = reader.next_commit().await?;
        let Some(first) = steps.first() else { break };
        while let Some((dropped, after)) = drops.next_if(|(dropped, _)| dropped.at < first.at) {
            course.drop_at(dropped.at, dropped.is_selected, after.clone());
        }
        course.commit(steps)?;
    }

    for (dropped, after) in drops {
        course.drop_at(dropped.at, dropped.is_selected, after.clone());
    }
    course.finish();
    Ok(())
}

impl Conflict {
    /// The conflict as users see it.
    pub(super) fn into_report(self, name: &Namespace, document: Option<&[u8]>) -> UndoConflict {
        UndoConflict {
            namespace: name.to_string(),
            id: document
                .and_then(|document| raw::id_of(document).ok())
                .map(json::of_value),
            kind: self.kind,
            path: self.path,
            detail: self.detail,
        }
    }
}
