//! Groups changes into bursts. Pure.
//!
//! Changes are counted per second, so that shards can be searched one after the other. A pause ends a burst. Steady
//! traffic has no pauses, so a peak within it becomes a burst of its own, together with the second before and the second
//! after: the peak may have begun and ended within them, and the instant before a burst must be free of it.
//!
//! The drops that one `dropDatabase` made are one burst, on whichever shards they are.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headwater_model::{Namespace, Ts};
use headwater_protocol::agent::Refusal;
use headwater_protocol::past::{Burst, ChangesRequest, Operation};
use headwater_query::{Collation, Filter};

use super::check_memory;
use super::dropped_databases::DroppedDatabase;
use super::query::parsed;
use super::replay::{Actions, Event, Follow, Interest};
use crate::naming::Namespaces;

/// Changes further apart belong to different bursts. One statement on a busy server can stall for a few seconds.
pub(super) const PAUSE_SECONDS: u32 = 5;
/// Traffic is steady if it has changes in so many seconds; fewer give no usual rate.
const STEADY_SECONDS: usize = 30;
/// A peak has this many times the median rate, which ordinary fluctuation does not reach.
const PEAK_FACTOR: u64 = 10;
/// Memory of one count in a map whose nodes are half full.
const COUNT_BYTES: usize = 64;
/// Memory of one kind of change: two names, and the first node of its map.
const KIND_BYTES: usize = 1024;

/// Collection, operation and new name.
type Kind = (Namespace, Operation, Option<Namespace>);

#[derive(Clone, Copy, Debug)]
struct Span {
    count: u64,
    first: Ts,
    last: Ts,
}

impl Span {
    fn one(at: Ts) -> Span {
        Span {
            count: 1,
            first: at,
            last: at,
        }
    }

    fn burst(self, (namespace, operation, renamed_to): &Kind) -> Burst {
        Burst {
            namespace: namespace.to_string(),
            is_database: false,
            operation: *operation,
            renamed_to: renamed_to.as_ref().map(ToString::to_string),
            count: self.count,
            before: Ts(self.first.0.saturating_sub(1)).into(),
            first: self.first.into(),
            last: self.last.into(),
        }
    }

    fn join(self, other: Span) -> Span {
        Span {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

/// The changes that a search has found.
pub struct Bursts {
    filter: Option<Filter>,
    seconds: BTreeMap<Kind, BTreeMap<u32, Span>>,
    /// Drops stay single until it is known which of them belong to a database.
    drops: Vec<(Namespace, Ts)>,
    actions: Actions,
    bytes: usize,
}

impl Bursts {
    /// Checks a request; also returns what replays must look for.
    pub fn new(request: &ChangesRequest) -> Result<(Bursts, Interest), Refusal> {
        let filter = |text| parsed("filter", text, |spec| Filter::parse(spec, &Collation::simple()));
        let filter = request.filter.as_deref().map(filter).transpose()?;
        let interest = Interest {
            namespaces: Namespaces::parse(&request.namespaces).map_err(Refusal::invalid)?,
            operations: request.operations.clone(),
            follow: if filter.is_some() {
                Follow::Everything
            } else {
                Follow::Nothing
            },
        };
        Ok((
            Bursts {
                filter,
                seconds: BTreeMap::new(),
                drops: Vec::new(),
                actions: Actions::default(),
                bytes: 0,
            },
            interest,
        ))
    }

    /// Counts a change if it matches the filter.
    pub fn add(&mut self, event: Event) -> Result<(), Refusal> {
        if !self.matches(&event)? {
            return Ok(());
        }
        if event.operation == Operation::Drop {
            self.bytes += KIND_BYTES;
            self.drops.push((event.namespace, event.at));
        } else {
            self.count((event.namespace, event.operation, event.renamed_to), event.at);
        }
        check_memory(
            self.bytes,
            "the changes",
            "narrow the search with --since, --ns or --op",
        )
    }

    /// Adds the actions of a replica set.
    pub fn add_actions(&mut self, actions: Actions) {
        self.actions.dropped_databases.extend(actions.dropped_databases);
        self.actions.ends_of_renames.extend(actions.ends_of_renames);
    }

    fn count(&mut self, kind: Kind, at: Ts) {
        let seconds = self.seconds.entry(kind).or_default();
        match seconds.get_mut(&at.seconds()) {
            Some(span) => *span = span.join(Span::one(at)),
            None => {
                self.bytes += if seconds.is_empty() { KIND_BYTES } else { COUNT_BYTES };
                seconds.insert(at.seconds(), Span::one(at));
            }
        }
    }

    /// Counts the drops of single collections, and returns the bursts of the others.
    fn take_dropped_databases(&mut self) -> Vec<Burst> {
        // The primary shard comes first, since its operation begins before any other shard drops anything.
        let mut databases = std::mem::take(&mut self.actions.dropped_databases);
        databases.sort_by_key(|one| one.since);
        let mut spans: BTreeMap<usize, Span> = BTreeMap::new();
        for (name, at) in std::mem::take(&mut self.drops) {
            let has_it = |one: &DroppedDatabase| one.db == name.db && (one.since..=one.last).contains(&at);
            let Some(number) = databases.iter().position(has_it) else {
                self.count((name, Operation::Drop, None), at);
                continue;
            };
            let DroppedDatabase { first, last, .. } = databases[number];
            let span = spans.entry(number).or_insert(Span { count: 0, first, last });
            *span = span.join(Span::one(at));
        }
        let bursts = spans.into_iter().map(|(number, span)| Burst {
            is_database: true,
            ..span.burst(&(Namespace::new(&databases[number].db, "*"), Operation::Drop, None))
        });
        bursts.collect()
    }

    fn matches(&self, event: &Event) -> Result<bool, Refusal> {
        let Some(filter) = &self.filter else { return Ok(true) };
        for document in event.before.iter().chain(&event.after) {
            if filter.matches(document).map_err(Refusal::invalid)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// At most `limit` bursts, oldest first, and the number of those left out. Drops and renames are kept first, then the
    /// largest.
    pub fn finish(mut self, limit: usize) -> (Vec<Burst>, usize) {
        let mut all = self.take_dropped_databases();
        for (kind, seconds) in &self.seconds {
            let seconds: Vec<Span> = seconds.values().copied().collect();
            all.extend(grouped(&seconds).into_iter().map(|span| span.burst(kind)));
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
        (all, left_out)
    }
}

/// Joins the seconds of one kind of change, which are in order.
fn grouped(seconds: &[Span]) -> Vec<Span> {
    let mut bursts = Vec::new();
    for run in seconds.chunk_by(|a, b| b.first.seconds() - a.last.seconds() <= PAUSE_SECONDS) {
        let mut rates: Vec<u64> = run.iter().map(|second| second.count).collect();
        rates.sort_unstable();
        let peak = rates[rates.len() / 2] * PEAK_FACTOR;
        let is_of_peak = |n: usize| {
            let near = &run[n.saturating_sub(1)..run.len().min(n + 2)];
            run.len() >= STEADY_SECONDS && near.iter().any(|second| second.count >= peak)
        };
        let marked: Vec<(bool, Span)> = run.iter().enumerate().map(|(n, span)| (is_of_peak(n), *span)).collect();
        for part in marked.chunk_by(|a, b| a.0 == b.0) {
            bursts.extend(part.iter().map(|(_, span)| *span).reduce(Span::join));
        }
    }
    bursts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// First second, last second and count of each burst, from the count of each second.
    fn bursts(rates: &[u64]) -> Vec<(u32, u32, u64)> {
        let span = |(second, count): (u32, &u64)| Span {
            count: *count,
            first: Ts::new(second, 1),
            last: Ts::new(second, 9),
        };
        let seconds: Vec<Span> = (0..).zip(rates).map(span).filter(|span| span.count > 0).collect();
        let found = grouped(&seconds).into_iter();
        found
            .map(|span| (span.first.seconds(), span.last.seconds(), span.count))
            .collect()
    }

    #[test]
    fn a_pause_ends_a_burst_and_a_slow_start_does_not() {
        assert_eq!(
            bursts(&[1, 1, 1, 900, 0, 7, 0, 0, 0, 0, 0, 2]),
            [(0, 5, 910), (11, 11, 2)]
        );
    }

    #[test]
    fn a_peak_stands_out_of_steady_traffic_with_the_second_in_which_it_began() {
        let rates = [&[2; 20][..], &[5, 900, 800], &[2; 20]].concat();
        assert_eq!(bursts(&rates), [(0, 19, 40), (20, 23, 1707), (24, 42, 38)]);
    }
}
