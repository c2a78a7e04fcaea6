//! Counts all changes of a stretch of time by kind, second and session. Pure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_protocol::past::Operation;

use super::id::hash;
use super::series::{REST_SECONDS, Span};
use crate::replay::{Actions, Detail, Event, Profile};
use crate::runs::{RunId, Runs};
use crate::selector::{Kind, holds_accounts_or_views, is_of_users};

/// The paths of the updates in a collection that has too many sets of them. No path is empty.
pub(super) const OTHER_FIELDS: &str = ",";
/// Memory of a span in a vector that is half full.
const SPAN_BYTES: usize = 2 * size_of::<Span>();
/// Memory of a kind or of a definition beside its spans: names, and the first node of a map.
const KIND_BYTES: usize = 1024;
/// When memory is short, a series keeps its spans only up to this number, and a session only from this number of changes on.
const SPANS_KEPT: usize = 256;
const CHANGES_KEPT: u64 = 10;

/// The changes of one kind.
#[derive(Default)]
pub(super) struct Series {
    /// One span for each second, or for 2, 4, 8… seconds when memory is short.
    pub seconds: Vec<Span>,
    coarseness: u32,
    /// The begin of the key of the last change.
    last_key: [u8; 16],
    /// One span for each episode of a session.
    pub sessions: BTreeMap<u128, Vec<Span>>,
}

/// A change of a collection, a view or an account.
pub(super) struct Definition {
    pub kind: Kind,
    pub span: Span,
    pub collection: CollectionUuid,
    pub renamed_to: Option<Namespace>,
    pub indexes: Vec<String>,
    /// Whether the server uses the collection only until a command such as `$out` ends.
    pub is_temporary: bool,
    pub sets_expiry: bool,
}

/// The history against which changes are judged.
pub struct Activity<'a> {
    /// The history lies between these positions. Changes before it are from the day before.
    pub(super) begin: Ts,
    pub(super) end: Ts,
    /// Incidents lie after this position.
    pub(super) since: Ts,
    pub(super) runs: &'a Runs,
    /// No span reaches across one of these: `since`, and the ends of what runs took back.
    cuts: Vec<Ts>,
    pub(super) kinds: BTreeMap<Kind, Series>,
    pub(super) definitions: Vec<Definition>,
    /// The collections where the history begins.
    pub(super) profiles: BTreeMap<Namespace, Profile>,
    pub(super) actions: Actions,
    shapes: BTreeMap<Namespace, usize>,
    bytes: usize,
    /// Whether counting has stopped for lack of memory.
    pub is_incomplete: bool,
}

impl<'a> Activity<'a> {
    /// For a history from `begin` to `end`, of which the part after `since` is searched.
    pub fn new([begin, since, end]: [Ts; 3], runs: &'a Runs) -> Activity<'a> {
        let cuts: BTreeSet<Ts> = runs.all().map(|run| run.until).chain([since]).collect();
        Activity {
            begin,
            end,
            since,
            runs,
            cuts: cuts.into_iter().collect(),
            kinds: BTreeMap::new(),
            definitions: Vec::new(),
            profiles: BTreeMap::new(),
            actions: Actions::default(),
            shapes: BTreeMap::new(),
            bytes: 0,
            is_incomplete: false,
        }
    }

    /// Adds the collections that one replica set has where its history begins.
    pub fn add_profiles(&mut self, profiles: impl IntoIterator<Item = (Namespace, Profile)>) {
        for (name, profile) in profiles {
            let known = self.profiles.entry(name).or_default();
            known.documents += profile.documents;
            known.expires |= profile.expires;
        }
    }

    /// Adds the actions of a replica set.
    pub fn add_actions(&mut self, actions: Actions) {
        self.actions.extend(actions);
    }

    /// Counts a change, unless a migration or a run made it. `is_searched` tells whether the search selects it.
    pub fn add(&mut self, event: &Event, is_searched: bool) {
        if self.is_incomplete || event.is_migration || !is_of_users(event) || self.runs.author(event).is_some() {
            return;
        }
        let (mut kind, value) = Kind::of(event);
        let key = match &event.detail {
            Detail::Document(key, _) => key.as_bytes(),
            Detail::Definition(_) => &[],
        };
        let (order, key) = (
            std::array::from_fn(|n| key.get(n).copied().unwrap_or_default()),
            hash(&[key]),
        );
        let mut span = Span {
            count: 1,
            first: event.at,
            last: event.at,
            seconds: 1,
            busiest: 1,
            ascents: 0,
            keys: 1 << (key % 64) | 1 << (key / 64 % 64),
            value,
            lead: 1,
            is_in_transactions: event.origin.is_some_and(|origin| origin.is_transaction),
            is_searched,
        };
        if !self.kinds.contains_key(&kind) {
            let shapes = self.shapes.entry(kind.namespace.clone()).or_default();
            *shapes += 1;
            if *shapes > limits::CHANGE_SHAPES_MAX && kind.operation == Operation::Update {
                kind.fields = OTHER_FIELDS.to_owned();
            }
        }
        if !event.operation.is_of_document() || holds_accounts_or_views(&event.namespace) {
            let redefined = event.redefined();
            self.bytes += KIND_BYTES;
            self.definitions.push(Definition {
                kind: kind.clone(),
                span,
                collection: event.collection,
                renamed_to: event.renamed_to.clone(),
                indexes: redefined.map(|it| it.indexes.clone()).unwrap_or_default(),
                is_temporary: event.is_of_temporary(),
                sets_expiry: redefined.is_some_and(|it| it.sets_expiry),
            });
        }
        let series = self.kinds.entry(kind).or_insert_with_key(|kind| {
            self.bytes += KIND_BYTES + kind.fields.len();
            Series::default()
        });
        span.ascents = (std::mem::replace(&mut series.last_key, order) < order).into();
        self.bytes += append(&mut series.seconds, span, Some(series.coarseness), &self.cuts);
        if let Some(origin) = event.origin {
            self.bytes += append(
                series.sessions.entry(origin.session).or_default(),
                span,
                None,
                &self.cuts,
            );
        }
        if self.bytes > limits::PAST_MEMORY_MAX_BYTES {
            self.shrink();
        }
    }

    /// Puts the spans in order. Shards are counted one after the other.
    pub(super) fn settle(&mut self) {
        let cuts = &self.cuts;
        let settle = |spans: &mut Vec<Span>, coarseness| {
            let mut all = std::mem::take(spans);
            all.sort_by_key(|span| span.first);
            all.into_iter()
                .map(|span| append(spans, span, coarseness, cuts))
                .sum::<usize>()
        };
        self.bytes = self.definitions.len() * KIND_BYTES;
        for (kind, series) in &mut self.kinds {
            self.bytes += KIND_BYTES + kind.fields.len() + settle(&mut series.seconds, Some(series.coarseness));
            self.bytes += series
                .sessions
                .values_mut()
                .map(|spans| settle(spans, None))
                .sum::<usize>();
        }
        self.definitions.sort_by_key(|definition| definition.span.first);
    }

    /// Forgets details of busy traffic.
    fn shrink(&mut self) {
        for series in self.kinds.values_mut() {
            series.coarseness += u32::from(series.seconds.len() > SPANS_KEPT);
            if series.sessions.values().map(Vec::len).sum::<usize>() > SPANS_KEPT {
                series.sessions.retain(|_, spans| {
                    spans.retain(|span| span.count >= CHANGES_KEPT);
                    !spans.is_empty()
                });
            }
        }
        self.settle();
        self.is_incomplete = self.bytes > limits::PAST_MEMORY_MAX_BYTES / 10 * 9;
    }

    /// Whether no cut lies between the begins of two spans.
    pub(super) fn is_uncut(&self, one: &Span, other: &Span) -> bool {
        is_uncut(&self.cuts, one, other)
    }

    /// The runs that took back such changes.
    pub(super) fn reverted_by(&self, kind: &Kind, span: &Span) -> Vec<RunId> {
        self.runs.that_reverted(kind, span.first, span.last)
    }

    /// The length of the history.
    pub(super) fn seconds(&self) -> u32 {
        self.end.seconds().saturating_sub(self.begin.seconds())
    }

    /// The kinds of one collection.
    pub(super) fn kinds_of<'s>(&'s self, name: &'s Namespace) -> impl Iterator<Item = (&'s Kind, &'s Series)> {
        let first = Kind {
            namespace: name.clone(),
            operation: Operation::Insert,
            has_session: false,
            fields: String::new(),
        };
        self.kinds
            .range(first..)
            .take_while(move |(kind, _)| kind.namespace == *name)
    }

    /// When a collection was last created before a position, if the history shows that.
    pub(super) fn created(&self, name: &Namespace, before: Ts) -> Option<Ts> {
        let (_, series) = self
            .kinds_of(name)
            .find(|(kind, _)| kind.operation == Operation::Create)?;
        let earlier = series.seconds.iter().rfind(|span| span.first < before)?;
        Some(earlier.first)
    }

    /// About how many documents a collection had before a position.
    pub(super) fn documents(&self, name: &Namespace, before: Ts) -> u64 {
        let created = self.created(name, before).filter(|at| *at > self.begin);
        let at_begin = self.profiles.get(name).filter(|_| created.is_none());
        let count = |operation| -> u64 {
            let spans = self.kinds_of(name).filter(|(kind, _)| kind.operation == operation);
            let spans = spans.flat_map(|(_, series)| &series.seconds);
            let between = spans.filter(|span| span.last > created.unwrap_or(self.begin) && span.first < before);
            between.map(|span| span.count).sum()
        };
        (at_begin.map_or(0, |it| it.documents) + count(Operation::Insert)).saturating_sub(count(Operation::Delete))
    }
}

fn is_uncut(cuts: &[Ts], one: &Span, other: &Span) -> bool {
    cuts.partition_point(|cut| *cut < one.first) == cuts.partition_point(|cut| *cut < other.first)
}

/// Joins a span to the last one if both are in one slot of time or, without a coarseness, in one episode. Returns the memory taken.
fn append(spans: &mut Vec<Span>, span: Span, coarseness: Option<u32>, cuts: &[Ts]) -> usize {
    let is_near = |last: &Span| match coarseness {
        Some(bits) => last.first.seconds() >> bits == span.first.seconds() >> bits,
        None => last.gap(&span) <= REST_SECONDS,
    };
    match spans.last_mut() {
        Some(last) if is_near(last) && is_uncut(cuts, last, &span) => {
            *last = last.join(span);
            0
        }
        _ => {
            spans.push(span);
            SPAN_BYTES
        }
    }
}
