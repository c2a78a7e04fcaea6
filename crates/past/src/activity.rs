//! Keeps all changes of a stretch of time by kind, each with its time, session and transaction. Pure.
//!
//! An [`Activity`] has one [`Series`] for each [`Kind`] of change. A series is a list of [`Mark`]s, each of which sums up one or
//! more consecutive changes. A *run* is an earlier undo or rewind.

mod content;
mod mark;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_model::owner::{COMPACTING, Role};
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;

pub(crate) use self::content::Content;
use self::content::Replaced;
pub(crate) use self::mark::{Cause, Mark, Span, distinct_documents};
use crate::dropped_databases::DroppedDatabase;
use crate::errors::check_memory;
use crate::hashing::hash;
use crate::kind::{Kind, OTHER_FIELDS, WHOLE, Written};
use crate::replay::{Actions, Detail, Event};
use crate::runs::{RunId, Runs};
use crate::sessions::Writer;
use crate::time::{Millis, millis};
use crate::user_data::concerns_user_data;

/// Memory of a mark in a vector that has room to grow.
const MARK_BYTES: usize = size_of::<Mark>() * 3 / 2;
/// Memory of a kind or of a definition beside its marks.
const KIND_BYTES: usize = 1024;
/// At least this many recent inserts are remembered, to recognise the short-lived documents of queues. They take about 3 MB.
const INSERT_TIMES_KEPT: usize = 100_000;

/// The changes of one kind, in order.
pub(crate) struct Series {
    pub kind: Kind,
    pub marks: Vec<Mark>,
    /// The `_id` of the last change, with which the next one is compared.
    last_key: Vec<u8>,
}

impl Series {
    /// The indexes of the marks in the time of a span.
    pub fn during(&self, span: &Span) -> Range<usize> {
        let from = self.marks.partition_point(|mark| mark.end < span.begin);
        from..self.marks.partition_point(|mark| mark.begin <= span.end).max(from)
    }

    /// The indexes of the marks between the positions of a span.
    pub fn between(&self, span: &Span) -> impl Iterator<Item = usize> {
        // The marks of shards can overlap, so their ends are not quite in order.
        let from = self
            .marks
            .partition_point(|mark| mark.last.seconds() + 1 < span.first.seconds());
        let to = self.marks.partition_point(|mark| mark.first <= span.last);
        (from..to).filter(move |number| self.marks[*number].last >= span.first)
    }
}

/// The index of a series, and of a mark in it. It is valid only after [`Activity::sort_marks`] has sorted the marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkId {
    pub series: usize,
    pub mark: usize,
}

/// Some changes, by kind and time.
pub(crate) type MarkIds = BTreeSet<MarkId>;

/// The details of a change to a collection's definition, which do not fit into a [`Mark`].
pub(crate) struct Definition {
    pub collection: CollectionUuid,
    pub renamed_to: Option<Namespace>,
    /// The names of the indexes that it creates or drops.
    pub indexes: Vec<String>,
    /// Whether the server uses the collection only until a command such as `$out` ends.
    pub is_temporary: bool,
    pub sets_expiry: bool,
}

/// A fact about a change that the oplog lacks, and that was learnt by reading the document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// It meets the filters of the search.
    Searched,
    /// A TTL index deleted it by the rule and the date that it has always had. It may have been written under a new rule, without
    /// which it would still exist; then this has the position of that rule.
    Expired(Option<Ts>),
    /// A TTL index deleted it because the change at this position gave it a new rule or date.
    Hastened(Ts),
}

/// The history in which changes are listed and judged.
pub(crate) struct Activity<'a> {
    /// The history lies between these positions. Any earlier marks are a sample of the previous day, which shows nightly jobs.
    pub begin: Ts,
    pub end: Ts,
    /// Rows and incidents lie after this position.
    pub since: Ts,
    pub runs: &'a Runs,
    pub series: Vec<Series>,
    pub actions: Actions,
    /// The index of each kind's series.
    series_by_kind: BTreeMap<Kind, usize>,
    /// The details of each change of a definition, by the index of its series and its position.
    definitions: BTreeMap<(usize, Ts), Definition>,
    /// The first and the last change without which the deletions of a mark would not have expired, by the index of its series and
    /// its first position.
    expiry_causes: BTreeMap<(usize, Ts), [Ts; 2]>,
    /// The documents that were read. No mark may be added after them.
    contents: BTreeMap<MarkId, Vec<Content>>,
    /// The *cuts*: `since`, and the position at which each run was planned. No mark, burst or incident reaches across one.
    cuts: Vec<Ts>,
    /// The number of documents in each collection where the history begins.
    sizes: BTreeMap<Namespace, u64>,
    /// The number of kinds of each collection.
    kind_counts: BTreeMap<Namespace, usize>,
    /// The second of each recent insert, by the hash of collection and `_id`. When the first map is full, it replaces the second.
    insert_times: [BTreeMap<u64, u32>; 2],
    /// The estimated use of memory.
    bytes: usize,
}

impl<'a> Activity<'a> {
    /// For a history from `begin` to `end`, of which the part after `since` is searched.
    pub fn new(begin: Ts, since: Ts, end: Ts, runs: &'a Runs) -> Activity<'a> {
        let cuts: BTreeSet<Ts> = runs.all().map(|run| run.planned).chain([since]).collect();
        Activity {
            begin,
            end,
            since,
            runs,
            series: Vec::new(),
            actions: Actions::default(),
            series_by_kind: BTreeMap::new(),
            definitions: BTreeMap::new(),
            expiry_causes: BTreeMap::new(),
            contents: BTreeMap::new(),
            cuts: cuts.into_iter().collect(),
            sizes: BTreeMap::new(),
            kind_counts: BTreeMap::new(),
            insert_times: Default::default(),
            bytes: 0,
        }
    }

    /// Adds the documents that one replica set has where its history begins.
    pub fn add_sizes(&mut self, sizes: impl IntoIterator<Item = (Namespace, u64)>) {
        for (name, documents) in sizes {
            *self.sizes.entry(name).or_default() += documents;
        }
    }

    /// Adds the actions of a replica set.
    pub fn add_actions(&mut self, actions: Actions) {
        self.actions.extend(actions);
    }

    /// Records a change, unless a chunk migration made it. `cause` applies unless the event itself shows another one.
    pub fn add(&mut self, event: &Event, is_searched: bool, cause: Cause) -> Result<(), RequestError> {
        if event.is_migration {
            return Ok(());
        }

        let (kind, written) = Kind::with_values(event);
        let series_id = self.series_of(kind);
        let mut mark = self.mark_of(event, series_id, written);
        mark.searched = is_searched.into();
        mark.cause = match self.runs.author(event) {
            Some(run) => Cause::Run(run.id),
            None if !concerns_user_data(event) => Cause::NotBackedUp,
            None if is_compaction(event) => Cause::Compaction,
            None => cause,
        };

        if let Some(redefined) = event.redefined() {
            let definition = Definition {
                collection: event.collection,
                renamed_to: event.renamed_to.clone(),
                indexes: redefined.indexes.clone(),
                is_temporary: event.changes_temporary_collection(),
                sets_expiry: redefined.sets_expiry,
            };
            self.definitions.insert((series_id, event.at), definition);
            self.bytes += KIND_BYTES;
        }

        let marks = &mut self.series[series_id].marks;
        match marks.last_mut() {
            Some(last)
                if event.operation.is_of_document()
                    && last.is_continued_by(&mark)
                    && can_merge(last, &mark, &self.cuts) =>
            {
                last.absorb(&mark);
            }
            _ => {
                marks.push(mark);
                self.bytes += MARK_BYTES;
            }
        }
        self.limit_memory()
    }

    /// The index of a kind's series, which is created if necessary. A collection with too many kinds gets one for all
    /// further updates.
    fn series_of(&mut self, mut kind: Kind) -> usize {
        if let Some(series_id) = self.series_by_kind.get(&kind) {
            return *series_id;
        }

        let kind_counts = self.kind_counts.entry(kind.namespace.clone()).or_default();
        *kind_counts += 1;
        if *kind_counts > limits::CHANGE_SHAPES_MAX && kind.operation == Operation::Update {
            kind.fields = OTHER_FIELDS.to_owned();
        }

        *self.series_by_kind.entry(kind).or_insert_with_key(|kind| {
            self.bytes += KIND_BYTES + 2 * kind.fields.len();
            self.series.push(Series {
                kind: kind.clone(),
                marks: Vec::new(),
                last_key: Vec::new(),
            });
            self.series.len() - 1
        })
    }

    /// The mark of a single change. It also remembers the `_id` for the next change of the series, and the time of an insert.
    fn mark_of(&mut self, event: &Event, series_id: usize, written: Written) -> Mark {
        let key = match &event.detail {
            Detail::Document(key, _) => key.as_bytes(),
            Detail::Definition(_) => &[],
        };
        let last_key = &mut self.series[series_id].last_key;
        let order = key.cmp(last_key);
        key.clone_into(last_key);

        let document = hash(&[&event.collection.0, key]);
        if event.operation == Operation::Insert {
            if self.insert_times[0].len() >= INSERT_TIMES_KEPT {
                self.insert_times[1] = std::mem::take(&mut self.insert_times[0]);
            }
            self.insert_times[0].insert(document, event.at.seconds());
        }
        let inserted_second = self
            .insert_times
            .iter()
            .find_map(|insert_times| insert_times.get(&document));

        let time = millis(event.at) + Millis::from(event.millisecond);
        Mark {
            first: event.at,
            last: event.at,
            begin: time,
            end: time,
            count: 1,
            cause: Cause::Client,
            writer: Writer::of(event.origin),
            txn_number: event.origin.map(|origin| origin.number),
            is_transaction: event.origin.is_some_and(|origin| origin.is_transaction),
            value: written.without_dates,
            dates: written.values ^ written.without_dates,
            fingerprints: written.fingerprints,
            replaced: 0,
            key: document as u32,
            id_changes: order.is_ne().into(),
            id_ascents: order.is_gt().into(),
            inserted_second: inserted_second.copied().unwrap_or_default(),
            only_adds: event.operation == Operation::Insert || written.only_adds(),
            searched: 0,
            expired: 0,
            hastened: 0,
        }
    }

    /// Forgets details of the busiest kinds, the oldest first.
    fn limit_memory(&mut self) -> Result<(), RequestError> {
        if self.bytes <= limits::PAST_MEMORY_MAX_BYTES {
            return Ok(());
        }

        self.sort_marks();
        let room = limits::PAST_MEMORY_MAX_BYTES / 4;
        while self.bytes + room > limits::PAST_MEMORY_MAX_BYTES {
            let of_documents = self
                .series
                .iter_mut()
                .filter(|series| series.kind.operation.is_of_document());
            let busiest = of_documents.max_by_key(|series| series.marks.len());
            let freed = busiest.map_or(0, |series| coarsen(&mut series.marks, &self.cuts));
            if freed == 0 {
                break;
            }
            self.bytes -= freed * MARK_BYTES;
        }
        check_memory(
            self.bytes + room,
            "the changes",
            "narrow the search with --since, --until or --ns-include",
        )
    }

    /// Puts the marks in order, which all readers need. Shards are counted one after the other, and their clocks differ.
    pub fn sort_marks(&mut self) {
        for series in &mut self.series {
            series.marks.sort_by_key(|mark| mark.first);

            // The times are made to ascend with the positions, so that both can be searched by bisection.
            let mut time = 0;
            for mark in &mut series.marks {
                mark.begin = mark.begin.max(time);
                mark.end = mark.end.max(mark.begin);
                time = mark.end;
            }
        }
    }

    /// Records what the document of a change has shown.
    pub fn add_finding(&mut self, kind: &Kind, at: Ts, finding: Finding) {
        let overflow_kind = || Kind {
            fields: OTHER_FIELDS.to_owned(),
            ..kind.clone()
        };
        let Some(series_id) = self
            .series_by_kind
            .get(kind)
            .or_else(|| self.series_by_kind.get(&overflow_kind()))
        else {
            return;
        };

        let marks = &mut self.series[*series_id].marks;
        let begun = marks.partition_point(|mark| mark.first <= at);
        let has_room = |mark: &Mark| match finding {
            Finding::Searched => mark.searched < mark.count,
            Finding::Expired(_) | Finding::Hastened(_) => mark.expired + mark.hastened < mark.count,
        };
        // The marks of shards can overlap, so an earlier finding may have been counted in the wrong one. Any that has
        // room will do.
        let Some(mark) = marks[..begun]
            .iter_mut()
            .rfind(|mark| mark.last >= at && has_room(mark))
        else {
            return;
        };

        match finding {
            Finding::Searched => mark.searched += 1,
            Finding::Expired(_) => mark.expired += 1,
            Finding::Hastened(_) => mark.hastened += 1,
        }
        if mark.expired == mark.count {
            mark.cause = Cause::Expiry;
        }

        if let Finding::Expired(Some(cause)) | Finding::Hastened(cause) = finding {
            let [first, last] = self.expiry_causes.entry((*series_id, mark.first)).or_insert([cause; 2]);
            *first = cause.min(*first);
            *last = cause.max(*last);
        }
    }

    /// Whether one of the `changes`, which are in order, may have made a TTL index delete any document of a mark.
    pub fn expired_because_of(&self, mark_id: MarkId, changes: &[MarkId]) -> bool {
        let mark = self.mark(mark_id);
        let mut causes = self
            .expiry_causes
            .range((mark_id.series, mark.first)..=(mark_id.series, mark.last));
        causes.any(|(_, [first, last])| {
            let next = changes.partition_point(|change| self.mark(*change).last < *first);
            changes
                .get(next)
                .is_some_and(|change| self.mark(*change).first <= *last)
        })
    }

    /// Records the document of a change, as it was before and after it.
    pub fn add_document(&mut self, kind: &Kind, at: Ts, before: Option<&[u8]>, after: Option<&[u8]>) {
        let Some(&series) = self.series_by_kind.get(kind) else {
            return;
        };
        let instant = Span {
            first: at,
            last: at,
            ..Span::default()
        };
        let has_room = |mark_id: &MarkId| self.contents(*mark_id).len() < self.mark(*mark_id).count as usize;
        let mark_ids = self.client_mark_ids(series, self.series[series].between(&instant));
        let Some(mark_id) = mark_ids.into_iter().find(has_room) else {
            return;
        };
        self.contents
            .entry(mark_id)
            .or_default()
            .push(Content::of(before, after));

        let mark = &mut self.series[series].marks[mark_id.mark];
        if kind.fields == WHOLE
            && mark.count == 1
            && let Some((before, after)) = before.zip(after)
        {
            let replaced = Replaced::of(before, after);
            mark.replaced = replaced.paths;
            mark.fingerprints = replaced.fingerprints;
        }
    }

    /// The documents of a mark, as far as they were read.
    pub fn contents(&self, mark_id: MarkId) -> &[Content] {
        self.contents.get(&mark_id).map_or(&[], Vec::as_slice)
    }

    pub fn mark(&self, mark_id: MarkId) -> &Mark {
        &self.series[mark_id.series].marks[mark_id.mark]
    }

    pub fn marks<'s>(&'s self, mark_ids: impl IntoIterator<Item = &'s MarkId>) -> impl Iterator<Item = &'s Mark> {
        mark_ids.into_iter().map(|mark_id| self.mark(*mark_id))
    }

    pub fn span<'s>(&'s self, mark_ids: impl IntoIterator<Item = &'s MarkId>) -> Span {
        Span::of(self.marks(mark_ids))
    }

    pub fn kind(&self, mark_id: MarkId) -> &Kind {
        &self.series[mark_id.series].kind
    }

    pub fn definition(&self, mark_id: MarkId) -> Option<&Definition> {
        self.definitions.get(&(mark_id.series, self.mark(mark_id).first))
    }

    /// Selects the marks that clients made, from the given indexes into a series.
    pub fn client_mark_ids(&self, series: usize, marks: impl IntoIterator<Item = usize>) -> Vec<MarkId> {
        let mark_ids = marks.into_iter().map(|mark| MarkId { series, mark });
        mark_ids
            .filter(|mark_id| self.mark(*mark_id).cause == Cause::Client)
            .collect()
    }

    /// Whether neither the start of the search nor the plan of a run lies between two positions.
    pub fn is_uncut(&self, at: Ts, other: Ts) -> bool {
        is_uncut(&self.cuts, at, other)
    }

    /// The runs that took back changes of that kind and time.
    pub fn reverted_by(&self, mark_id: MarkId) -> Vec<RunId> {
        let mark = self.mark(mark_id);
        self.runs.reverting_runs(self.kind(mark_id), mark.first, mark.last)
    }

    /// The `dropDatabase` that made a change. The primary shard counts, since its operation begins before any shard
    /// drops anything.
    pub fn dropped_database(&self, mark_id: MarkId) -> Option<&DroppedDatabase> {
        let kind = self.kind(mark_id);
        if kind.operation != Operation::Drop {
            return None;
        }

        let at = self.mark(mark_id).first;
        let all = self.actions.dropped_databases.iter();
        all.filter(|dropped| dropped.db == kind.namespace.db && (dropped.since..=dropped.last).contains(&at))
            .min_by_key(|dropped| dropped.since)
    }

    /// The first position that shows a change on all shards.
    pub fn completed_at(&self, mark_id: MarkId) -> Ts {
        let last = self.mark(mark_id).last;
        let of_rename = self.actions.ends_of_renames.get(&last).copied();
        let of_database = self.dropped_database(mark_id).map(|database| database.last);
        of_rename.or(of_database).unwrap_or(last)
    }

    /// The changes of a collection with one operation.
    pub fn mark_ids_of<'s>(&'s self, name: &'s Namespace, operation: Operation) -> impl Iterator<Item = MarkId> {
        let first = Kind {
            namespace: name.clone(),
            operation,
            has_session: false,
            fields: String::new(),
        };
        let kinds = self.series_by_kind.range(first..);
        kinds
            .take_while(move |(kind, _)| kind.namespace == *name && kind.operation == operation)
            .flat_map(|(_, &series)| (0..self.series[series].marks.len()).map(move |mark| MarkId { series, mark }))
    }

    /// When a collection was last created up to a position, if the history shows that.
    pub fn created(&self, name: &Namespace, until: Ts) -> Option<Ts> {
        let creations = self
            .mark_ids_of(name, Operation::Create)
            .map(|mark_id| self.mark(mark_id).first);
        creations.filter(|at| self.begin < *at && *at <= until).max()
    }

    /// Whether a collection had any document up to a position that `$out` had not just derived from others.
    pub fn had_own_documents(&self, name: &Namespace, until: Ts) -> bool {
        let writes = [Operation::Insert, Operation::Update].map(|operation| self.mark_ids_of(name, operation));
        let is_written = writes
            .into_iter()
            .flatten()
            .any(|mark_id| self.mark(mark_id).first < until);
        let has_arrived = self
            .renames_to(name)
            .any(|(at, rename)| at < until && !rename.is_temporary);

        self.sizes.get(name).is_some_and(|size| *size > 0) || is_written || has_arrived
    }

    /// The renames that gave a collection this name, each with its position.
    pub fn renames_to<'s>(&'s self, name: &'s Namespace) -> impl Iterator<Item = (Ts, &'s Definition)> {
        let all = self.definitions.iter().map(|((_, at), definition)| (*at, definition));
        all.filter(move |(_, definition)| definition.renamed_to.as_ref() == Some(name))
    }

    /// About how many documents a collection had before a position.
    pub fn size(&self, name: &Namespace, before: Ts) -> u64 {
        let created = self.created(name, before);
        let count = |operation| {
            let marks = self.mark_ids_of(name, operation).map(|mark_id| self.mark(mark_id));
            Span::of(marks.filter(|mark| mark.last > created.unwrap_or(self.begin) && mark.first < before)).count
        };

        let at_begin = match created {
            Some(_) => 0,
            None => self.sizes.get(name).copied().unwrap_or_default(),
        };
        (at_begin + count(Operation::Insert)).saturating_sub(count(Operation::Delete))
    }
}

/// Whether a change is the upkeep of an encrypted collection. Users cause only inserts into its state collections, and drops.
fn is_compaction(event: &Event) -> bool {
    let Some((_, Role::State(state))) = event.namespace.owner() else {
        return false;
    };
    match event.operation {
        Operation::Drop => state == COMPACTING,
        Operation::Insert => false,
        Operation::Update | Operation::Delete => true,
        _ => state.starts_with("ecoc"),
    }
}

fn is_uncut(cuts: &[Ts], at: Ts, other: Ts) -> bool {
    cuts.partition_point(|cut| *cut < at) == cuts.partition_point(|cut| *cut < other)
}

fn can_merge(mark: &Mark, next: &Mark, cuts: &[Ts]) -> bool {
    mark.cause == next.cause && is_uncut(cuts, mark.first, next.last)
}

/// Merges a quarter of the marks into their neighbours, and returns how many are gone. The closest go first, so the ends of
/// bursts stay sharp. The newest quarter is not merged, since most searches are for recent changes.
fn coarsen(marks: &mut Vec<Mark>, cuts: &[Ts]) -> usize {
    let before = marks.len();
    let newest = marks.split_off(before - before / 4);

    let mut max_duration = 1;
    while marks.len() > before / 2 && max_duration <= Millis::from(u32::MAX) {
        marks.dedup_by(|next, mark| {
            let is_merged = next.end - mark.begin <= max_duration && can_merge(mark, next, cuts);
            if is_merged {
                mark.absorb(next);
            }
            is_merged
        });
        max_duration *= 2;
    }

    marks.extend(newest);
    marks.shrink_to_fit();
    before - marks.len()
}
