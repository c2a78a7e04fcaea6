//! Groups changes into bursts.
//!
//! Changes of one kind have one collection, operation and set of paths, and all or none have a session. That separates the usual
//! mistake from the traffic around it.
//!
//! Changes are counted per second, so that shards can be searched one after the other. A pause ends a burst. Steady
//! traffic has no pauses, so a peak within it becomes a burst of its own, together with the second before and the second
//! after: the peak may have begun and ended within them, and the instant before a burst must be free of it.
//!
//! The drops that one `dropDatabase` made are one burst, on whichever shards they are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, Ts, limits};
use headwater_oplog::record::Record;
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;
use headwater_protocol::incidents::{Incident, IncidentPart};
use headwater_protocol::past::{Burst, DocumentDiff, Operation};
use headwater_protocol::undo::Selection;

use super::dataset::Dataset;
use super::dropped_databases::DroppedDatabase;
use super::journal::Histories;
use super::replay::{Actions, Detail, Event, Origin};
use super::runs::{RunId, Runs};
use super::selector::{Selector, fields_of, session_text};
use super::{check_memory, json};

/// Changes further apart belong to different bursts. One statement on a busy server can stall for a few seconds.
pub(super) const PAUSE_SECONDS: u32 = 5;
/// Traffic is steady if it has changes in so many seconds; fewer give no usual rate.
const STEADY_SECONDS: usize = 30;
/// Changes without a session are steady only if they last so long. In a young backup, one slow statement fills most of the search.
const STATEMENT_SECONDS: u32 = 300;
/// A peak has this many times the median rate, which ordinary fluctuation does not reach.
const PEAK_FACTOR: u64 = 10;
/// The sets of paths that get bursts of their own in one collection; more would fill the table.
const SHAPES_SHOWN: usize = 20;
/// Memory of one count in a map whose nodes are half full.
const COUNT_BYTES: usize = 2 * size_of::<Span>();
/// Memory of one kind of change: two names, and the first node of its map.
const KIND_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    namespace: Namespace,
    operation: Operation,
    renamed_to: Option<Namespace>,
    has_session: bool,
    run: Option<RunId>,
    /// `None` for rare paths, and for other operations than updates.
    fields: Option<String>,
}

impl Kind {
    fn of(namespace: Namespace, operation: Operation, origin: Option<Origin>, record: Option<&Record>) -> Kind {
        Kind {
            namespace,
            operation,
            renamed_to: None,
            has_session: origin.is_some(),
            run: None,
            fields: record
                .filter(|_| operation == Operation::Update)
                .map(|record| fields_of(operation, record)),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Span {
    count: u64,
    first: Ts,
    last: Ts,
    /// The session that made all changes. It is marked as a transaction if one transaction did.
    origin: Option<Origin>,
}

impl Span {
    fn one(at: Ts, origin: Option<Origin>) -> Span {
        Span {
            count: 1,
            first: at,
            last: at,
            origin,
        }
    }

    fn burst(self, kind: &Kind, is_steady: bool) -> Burst {
        let session = match self.origin {
            Some(origin) => session_text(origin.session),
            None => if kind.has_session { "any" } else { "none" }.to_owned(),
        };
        Burst {
            namespace: kind.namespace.to_string(),
            is_database: false,
            operation: kind.operation,
            renamed_to: kind.renamed_to.as_ref().map(ToString::to_string),
            count: self.count,
            before: Ts(self.first.0.saturating_sub(1)).into(),
            first: self.first.into(),
            last: self.last.into(),
            fields: kind.fields.clone(),
            transaction: self
                .origin
                .filter(|origin| origin.is_transaction)
                .map(|origin| format!("{session}:{}", origin.number)),
            session: Some(session),
            is_steady,
            run: kind.run.map(|run| run.to_string()),
            incident: None,
            selection: None,
        }
    }

    fn join(self, other: Span) -> Span {
        let origins = self
            .origin
            .zip(other.origin)
            .filter(|(one, other)| one.session == other.session);
        Span {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            origin: origins.map(|(one, other)| Origin {
                is_transaction: one.is_transaction && one == other,
                ..one
            }),
        }
    }
}

/// The changes that a search has found.
#[derive(Default)]
pub struct Bursts {
    /// One of the changes, if documents were read.
    pub example: Option<DocumentDiff>,
    seconds: BTreeMap<Kind, BTreeMap<u32, Span>>,
    /// The number of sets of paths, by collection and by whether they have sessions.
    shapes: BTreeMap<(Namespace, bool), usize>,
    /// Whether the paths of changes with sessions are no longer told apart, for lack of memory.
    is_coarse: bool,
    /// Drops stay single until it is known which of them belong to a database.
    drops: Vec<(Namespace, Ts)>,
    actions: Actions,
    bytes: usize,
}

impl Bursts {
    /// Counts a change.
    pub fn add(&mut self, event: Event, runs: &Runs) -> Result<(), RequestError> {
        if event.operation == Operation::Drop {
            self.drops.push((event.namespace, event.at));
        } else {
            let record = match &event.detail {
                Detail::Document(_, record) => Some(record),
                Detail::Definition(_) => None,
            };
            let kind = Kind {
                run: runs.author(&event).map(|run| run.id),
                renamed_to: event.renamed_to,
                ..Kind::of(event.namespace, event.operation, event.origin, record)
            };
            self.count(kind, Span::one(event.at, event.origin));
        }
        self.limit_memory()
    }

    /// Counts the candidates whose documents meet the filters. `start` has the documents before the first change.
    pub async fn add_matching(
        &mut self,
        histories: &Histories,
        start: &Dataset,
        selector: &Selector,
        runs: &Runs,
    ) -> Result<(), RequestError> {
        let (mut reader, names) = (histories.read(), start.names_by_uuid());
        for (uuid, trail) in &histories.trails {
            let mut documents = start.by_key_of(names.get(uuid).copied())?;
            while let Some(key) = reader.next_document(*uuid).await? {
                if !reader.may_be_selected().await? {
                    continue;
                }
                let mut before = documents.get(&key).await?.pop();
                while let Some(step) = reader.next_step().await? {
                    let (name, after) = (&trail.names[step.name], step.apply(&before)?);
                    if step.is_candidate && selector.matches([&before, &after])? {
                        self.example
                            .get_or_insert_with(|| json::example(name, [&before, &after]));
                        let kind = Kind {
                            run: runs.of(step.origin).map(|run| run.id),
                            ..Kind::of(name.clone(), step.operation, step.origin, Some(&step.record))
                        };
                        self.count(kind, Span::one(step.at, step.origin));
                        self.limit_memory()?;
                    }
                    before = after;
                }
            }
        }
        Ok(())
    }

    fn limit_memory(&mut self) -> Result<(), RequestError> {
        if self.bytes > limits::PAST_MEMORY_MAX_BYTES / 2 && !std::mem::replace(&mut self.is_coarse, true) {
            self.forget_paths(|kind| kind.has_session);
        }
        check_memory(
            self.bytes + self.drops.len() * KIND_BYTES,
            "the changes",
            "narrow the search with --since, --ns or --op",
        )
    }

    /// Counts some kinds among the rare paths.
    fn forget_paths(&mut self, is_rare: impl Fn(&Kind) -> bool) {
        let rare: Vec<_> = self
            .seconds
            .extract_if(.., |kind, _| kind.fields.is_some() && is_rare(kind))
            .collect();
        for (kind, seconds) in rare {
            self.bytes -= seconds.len() * COUNT_BYTES;
            let kind = Kind { fields: None, ..kind };
            seconds.into_values().for_each(|span| self.count(kind.clone(), span));
        }
    }

    /// Adds the actions of a replica set.
    pub fn add_actions(&mut self, actions: Actions) {
        self.actions.extend(actions);
    }

    fn count(&mut self, mut kind: Kind, span: Span) {
        if kind.fields.is_some() && !self.seconds.contains_key(&kind) {
            let shapes = self
                .shapes
                .entry((kind.namespace.clone(), kind.has_session))
                .or_default();
            *shapes += 1;
            kind.fields
                .take_if(|_| *shapes > limits::CHANGE_SHAPES_MAX || self.is_coarse && kind.has_session);
        }
        let seconds = self.seconds.entry(kind).or_insert_with_key(|kind| {
            self.bytes += KIND_BYTES + kind.fields.as_ref().map_or(0, String::len);
            BTreeMap::new()
        });
        match seconds.get_mut(&span.first.seconds()) {
            Some(known) => *known = known.join(span),
            None => {
                self.bytes += COUNT_BYTES;
                seconds.insert(span.first.seconds(), span);
            }
        }
    }

    /// The kinds that are not among the largest of their collection, with or without sessions.
    fn rare_kinds(&self) -> BTreeSet<Kind> {
        let mut kinds: Vec<_> = self.seconds.iter().filter(|(kind, _)| kind.fields.is_some()).collect();
        let mut rare = BTreeSet::new();
        for group in kinds.chunk_by_mut(|(a, _), (b, _)| (&a.namespace, a.has_session) == (&b.namespace, b.has_session))
        {
            group.sort_by_cached_key(|(_, seconds)| Reverse(seconds.values().map(|span| span.count).sum::<u64>()));
            rare.extend(group.iter().skip(SHAPES_SHOWN).map(|(kind, _)| (*kind).clone()));
        }
        rare
    }

    /// Counts the drops of single collections, and returns the bursts of the others.
    fn take_dropped_databases(&mut self) -> Vec<Burst> {
        // The primary shard comes first, since its operation begins before any other shard drops anything.
        let mut databases = std::mem::take(&mut self.actions.dropped_databases);
        databases.sort_by_key(|one| one.since);
        let kind = |name| Kind::of(name, Operation::Drop, None, None);
        let mut spans: BTreeMap<usize, Span> = BTreeMap::new();
        for (name, at) in std::mem::take(&mut self.drops) {
            let has_it = |one: &DroppedDatabase| one.db == name.db && (one.since..=one.last).contains(&at);
            let Some(number) = databases.iter().position(has_it) else {
                self.count(kind(name), Span::one(at, None));
                continue;
            };
            let DroppedDatabase { first, last, .. } = databases[number];
            let span = spans.entry(number).or_insert(Span {
                count: 0,
                first,
                last,
                origin: None,
            });
            *span = span.join(Span::one(at, None));
        }
        let bursts = spans.into_iter().map(|(number, span)| Burst {
            is_database: true,
            ..span.burst(&kind(Namespace::new(&databases[number].db, "*")), false)
        });
        bursts.collect()
    }

    /// At most `limit` bursts, oldest first, and the number of those left out. Drops and renames are kept first, then the
    /// largest. The search had this selection, and covered so many seconds.
    pub fn finish(
        mut self,
        limit: usize,
        search: &Selection,
        searched: u32,
        incidents: &[Incident],
    ) -> (Vec<Burst>, usize) {
        let rare = self.rare_kinds();
        self.forget_paths(|kind| rare.contains(kind));
        let mut all = self.take_dropped_databases();
        for (kind, seconds) in &self.seconds {
            let seconds: Vec<Span> = seconds.values().copied().collect();
            // One statement has no session and can run for minutes, so that is traffic only if it fills much of the search.
            let statement = (searched / 2).max(STATEMENT_SECONDS);
            let spans = grouped(&seconds, if kind.has_session { 0 } else { statement });
            all.extend(spans.into_iter().map(|(span, is_steady)| span.burst(kind, is_steady)));
        }
        for burst in &mut all {
            let end = self.actions.ends_of_renames.get(&burst.last.into());
            burst.last = end.map_or(burst.last, |end| (*end).into());
        }
        all.sort_by_key(|burst| {
            let is_of_catalog = matches!(burst.operation, Operation::Drop | Operation::Rename);
            Reverse((is_of_catalog, burst.count, burst.first))
        });
        let left_out = all.len().saturating_sub(limit);
        all.truncate(limit);
        all.sort_by_key(|burst| (burst.first, burst.operation));
        for burst in &mut all {
            let mut incidents = incidents
                .iter()
                .filter(|one| one.parts.iter().any(|part| is_of(burst, part)));
            burst.incident = incidents.find_map(|one| one.id.clone());
            burst.selection = selection(burst, search);
        }
        (all, left_out)
    }
}

/// Whether a part of an incident has most changes of a burst.
fn is_of(burst: &Burst, part: &IncidentPart) -> bool {
    let has_path = |path: &str| part.fields.iter().any(|own| own.split(',').any(|own| own == path));
    let has_session = |own: &String| match (own.as_str(), burst.session.as_deref()) {
        ("none", theirs) | (_, theirs @ Some("none")) => theirs == Some(own),
        (own, theirs) => own == "any" || theirs == Some("any") || theirs == Some(own),
    };
    (&burst.namespace, burst.operation, &burst.run) == (&part.namespace, part.operation, &None)
        && burst.first <= part.last
        && part.first <= burst.last
        && (burst.count <= 2 * part.count || !burst.operation.is_of_document())
        && burst.fields.iter().all(|fields| fields.split(',').all(has_path))
        && part.sessions.iter().any(has_session)
}

/// The selection of exactly one burst, if an undo of it makes sense.
fn selection(burst: &Burst, search: &Selection) -> Option<Selection> {
    let can_be_undone = match burst.operation {
        Operation::Update => burst.fields.is_some(),
        Operation::Create | Operation::CreateIndex | Operation::Modify => false,
        _ => true,
    };
    let is_spared = burst.run.is_some() && search.written_by.is_empty();
    (can_be_undone && !burst.is_steady && !is_spared).then(|| Selection {
        namespaces: vec![burst.namespace.clone()],
        operations: vec![burst.operation],
        since: Some(At::Position(burst.before)),
        until: Some(At::Position(burst.last)),
        fields: burst.fields.iter().cloned().collect(),
        session: burst.session.clone().filter(|_| burst.operation.is_of_document()),
        ..search.clone()
    })
}

/// Joins the seconds of one kind of change, which are in order, and tells whether each result is of steady traffic. That lasts
/// at least `least` seconds.
fn grouped(seconds: &[Span], least: u32) -> Vec<(Span, bool)> {
    let mut bursts = Vec::new();
    for run in seconds.chunk_by(|a, b| b.first.seconds() - a.last.seconds() <= PAUSE_SECONDS) {
        let mut rates: Vec<u64> = run.iter().map(|second| second.count).collect();
        rates.sort_unstable();
        let peak = rates[rates.len() / 2] * PEAK_FACTOR;
        let is_steady =
            run.len() >= STEADY_SECONDS && run[run.len() - 1].last.seconds() - run[0].first.seconds() >= least;
        let is_of_peak = |n: usize| {
            let near = &run[n.saturating_sub(1)..run.len().min(n + 2)];
            is_steady && near.iter().any(|second| second.count >= peak)
        };
        let marked: Vec<(bool, Span)> = run.iter().enumerate().map(|(n, span)| (is_of_peak(n), *span)).collect();
        for part in marked.chunk_by(|a, b| a.0 == b.0) {
            bursts.extend(
                part.iter()
                    .map(|(_, span)| *span)
                    .reduce(Span::join)
                    .map(|span| (span, is_steady)),
            );
        }
    }
    bursts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// First second, last second, count and steadiness of each burst, from the count of each second.
    fn bursts(rates: &[u64], least: u32) -> Vec<(u32, u32, u64, bool)> {
        let span = |(second, count): (u32, &u64)| Span {
            count: *count,
            first: Ts::new(second, 1),
            last: Ts::new(second, 9),
            origin: None,
        };
        let seconds: Vec<Span> = (0..).zip(rates).map(span).filter(|span| span.count > 0).collect();
        let found = grouped(&seconds, least).into_iter();
        found
            .map(|(span, is_steady)| (span.first.seconds(), span.last.seconds(), span.count, is_steady))
            .collect()
    }

    #[test]
    fn a_pause_ends_a_burst_and_a_slow_start_does_not() {
        assert_eq!(
            bursts(&[1, 1, 1, 900, 0, 7, 0, 0, 0, 0, 0, 2], 0),
            [(0, 5, 910, false), (11, 11, 2, false)]
        );
    }

    #[test]
    fn a_peak_stands_out_of_steady_traffic_with_the_second_in_which_it_began() {
        let rates = [&[2; 20][..], &[5, 900, 800], &[2; 20]].concat();
        assert_eq!(
            bursts(&rates, 0),
            [(0, 19, 40, true), (20, 23, 1707, true), (24, 42, 38, true)]
        );
        assert_eq!(
            bursts(&rates, 1800),
            [(0, 42, 1785, false)],
            "one statement at an uneven pace"
        );
    }
}
