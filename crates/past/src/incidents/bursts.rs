//! Finds the bursts in the changes of one kind, and tells their changes from the traffic around them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_protocol::past::Operation;

use super::MASS;
use super::precedent::{Precedents, typical_gap};
use super::suspects::{REST, STATEMENT_GAP};
use crate::activity::{Mark, Millis, PAUSE, Place, Span, documents, millis};
use crate::change_set::Writer;

/// A burst is a time that this multiple of the usual rate explains better than the usual rate…
const BURST_FACTOR: f64 = 5.0;
/// …by this logarithm of the odds, which five changes at once reach.
const EVIDENCE: f64 = 8.0;
/// One request of an application makes up to so many changes of a kind.
const FEW: u64 = 2;
/// The usual time between changes of a kind that has none.
const SILENCE: Millis = 60_000;
/// The changes of a statement or a bulk write are at most this far apart. A client that waits for each reply is slower.
const BULK_GAP: Millis = 5;

/// Changes of one kind that came closer together than its others.
pub(super) struct Burst {
    pub places: Vec<Place>,
    pub span: Span,
    /// Changes of that kind and time that may or may not belong to it.
    pub doubtful: Vec<Place>,
    /// Whether chance does not explain it. A single write is a burst too, but not a distinct one.
    pub is_distinct: bool,
    /// Whether sessions made it that did nothing else, amid the writes of a pool.
    pub is_of_script: bool,
}

/// Consecutive marks that may have a burst.
struct Segment {
    range: Range<usize>,
    is_distinct: bool,
}

impl Precedents<'_> {
    /// The bursts of a series within the search, in order.
    pub fn bursts(&self, series: usize) -> Vec<Burst> {
        let activity = self.activity;
        let mut places = activity.of_clients(series, 0..activity.series[series].marks.len());
        places.retain(|place| activity.mark(*place).first > activity.begin);
        let marks = self.marks(&places);
        let Some(first) = marks.first() else {
            return Vec::new();
        };

        // In a young backup, one statement can take most of the time.
        let silence = (first.begin - millis(activity.begin)).max(SILENCE);
        let mut segments = self.scripts(series, &marks);
        for segment in dense(&marks, 0..marks.len(), typical_gap(&marks, &[silence])) {
            let own = &marks[segment.range.clone()];
            if self.is_traffic(series, own) {
                segments.extend(dense(&marks, segment.range, typical_gap(own, &[])));
            } else {
                segments.push(segment);
            }
        }

        let mut bursts = Vec::new();
        for segment in united(segments) {
            let is_uncut = |a: &Place, b: &Place| activity.is_uncut(activity.mark(*a).first, activity.mark(*b).first);
            for part in places[segment.range].chunk_by(is_uncut) {
                if activity.mark(part[0]).first > activity.since {
                    bursts.push(self.burst(part, segment.is_distinct));
                }
            }
        }
        bursts
    }

    /// Whether changes are an application's although they have no precedent, because it began with them.
    pub fn is_traffic(&self, series: usize, marks: &[&Mark]) -> bool {
        let span = Span::of(marks.iter().copied());
        let seconds = marks.chunk_by(|a, b| a.first.seconds() == b.first.seconds()).count();
        if seconds as Millis * 1000 <= PAUSE {
            return false;
        }

        // A script comes to each document once.
        let moves: u64 = marks.iter().map(|mark| u64::from(mark.moves)).sum();
        let is_from_begin = span.begin - millis(self.activity.begin) <= 1000;
        if is_from_begin || !is_bulk(marks) && 3 * documents(marks.iter().copied()) < 2 * moves {
            return true;
        }
        if span.duration().max(REST) <= self.observed(span.begin) {
            return false;
        }

        // The past is too short to compare. So only the manner of a script counts, on a server that does little else.
        let all: u64 = (0..self.activity.series.len())
            .map(|other| self.count_during(other, &span))
            .sum();
        let is_insert = self.activity.series[series].kind.operation == Operation::Insert;
        let is_mechanical = is_bulk(marks) || !is_insert && is_sweep(marks);
        !is_mechanical || 4 * span.count < all
    }

    /// The times in which a session did nothing else than make many of these changes, however slowly.
    fn scripts(&self, series: usize, marks: &[&Mark]) -> Vec<Segment> {
        let mut sessions = BTreeMap::<Writer, Vec<usize>>::new();
        for (number, mark) in marks.iter().enumerate() {
            if self.is_dedicated(mark.writer, mark.end) {
                sessions.entry(mark.writer).or_default().push(number);
            }
        }

        let mut found = Vec::new();
        for numbers in sessions.values() {
            let own = Vec::from_iter(numbers.iter().map(|number| marks[*number]));
            let is_unbroken = own.windows(2).all(|pair| pair[1].begin - pair[0].end <= PAUSE);
            if is_unbroken && documents(own.iter().copied()) >= 2 * MASS && !self.is_traffic(series, &own) {
                found.push(Segment {
                    range: numbers[0]..numbers[numbers.len() - 1] + 1,
                    is_distinct: true,
                });
            }
        }
        found
    }

    /// Takes the writes of others out of a segment.
    fn burst(&self, places: &[Place], is_distinct: bool) -> Burst {
        let mut burst = Burst {
            places: places.to_vec(),
            span: self.activity.span(places),
            doubtful: Vec::new(),
            is_distinct,
            is_of_script: false,
        };
        if !is_distinct {
            return burst;
        }

        let series = places[0].series;
        let mut sieve = Sieve {
            precedents: self,
            usual_gap: self.usual_gap(series, burst.span.begin),
            past: self.past(series, burst.span.begin),
            burst: &mut burst,
        };
        if !sieve.by_command() && !sieve.by_script() && !sieve.by_value() {
            sieve.by_pace();
            sieve.by_session();
        }
        burst
    }
}

/// Narrows a burst by what most of its changes have in common. A method returns whether that has identified them.
struct Sieve<'a> {
    precedents: &'a Precedents<'a>,
    burst: &'a mut Burst,
    usual_gap: Option<f64>,
    past: &'a [&'a Mark],
}

impl Sieve<'_> {
    /// The changes of a bulk write or a transaction have one number.
    fn by_command(&mut self) -> bool {
        let counts = self.counts(Mark::command);
        if counts.iter().all(|(command, count)| command.is_none() || *count < MASS) {
            return false;
        }
        self.keep_most(|mark| mark.command().is_some() && counts[&mark.command()] > FEW)
    }

    /// A script has sessions of its own.
    fn by_script(&mut self) -> bool {
        let precedents = self.precedents;
        let counts = self.counts(|mark| mark.writer);
        let known = BTreeSet::from_iter(self.past.iter().map(|mark| mark.writer));
        let is_of_script = |mark: &Mark| {
            counts[&mark.writer] >= MASS
                && precedents.is_dedicated(mark.writer, mark.end)
                && !known.contains(&mark.writer)
        };

        let marks = precedents.marks(&self.burst.places);
        let others = Vec::from_iter(marks.iter().filter(|mark| !is_of_script(mark)));
        let are_of_pool = others
            .iter()
            .all(|mark| !precedents.is_dedicated(mark.writer, mark.end));
        if !are_of_pool || !self.keep(is_of_script) {
            return false;
        }
        self.burst.is_of_script = !others.is_empty();
        true
    }

    /// A mistake often writes one value everywhere.
    fn by_value(&mut self) -> bool {
        let counts = self.counts(|mark| mark.value);
        let Some((&value, _)) = counts.iter().max_by_key(|(_, count)| **count) else {
            return false;
        };
        if value == 0 {
            return false;
        }

        // Where nobody else makes such changes, other values amid those of a session or a statement are its own.
        let marks = self.precedents.marks(&self.burst.places);
        let with_value = Vec::from_iter(marks.into_iter().filter(|mark| mark.value == value));
        let time = Span::of(with_value.iter().copied()).widened(BULK_GAP);
        let writers = BTreeSet::from_iter(with_value.iter().map(|mark| mark.writer));
        let is_alone = self.past.is_empty();
        let is_amid = |mark: &Mark| writers.contains(&mark.writer) && time.gap(&Span::of([mark])) == 0;

        2 * time.count > self.burst.span.count
            && self.keep_most(|mark| mark.value == value || is_alone && is_amid(mark))
            && self.past.iter().all(|mark| mark.value != value)
    }

    /// A write that stands apart is rather one of the traffic. The limit lies halfway between the two paces, on a scale of ratios.
    fn by_pace(&mut self) {
        let activity = self.precedents.activity;
        let places = self.burst.places.clone();
        let gap = |a: &Place, b: &Place| activity.mark(*b).begin - activity.mark(*a).end;

        let mut gaps = Vec::from_iter(places.windows(2).map(|pair| gap(&pair[0], &pair[1])));
        gaps.sort_unstable();
        let is_batched = 2 * places.len() as u64 <= self.burst.span.count && gaps.len() < MASS as usize;
        let pace = if is_batched {
            0
        } else {
            gaps.get(gaps.len() * 3 / 4).copied().unwrap_or_default()
        };
        let limit = (pace.max(BULK_GAP) as f64 * self.usual_gap.unwrap_or(SILENCE as f64)).sqrt() as Millis;

        let pieces = places.chunk_by(|a, b| gap(a, b) <= limit.max(2 * pace));
        let mut kept = Vec::from_iter(
            pieces
                .filter(|piece| activity.span(*piece).count > FEW)
                .flatten()
                .copied(),
        );
        if let (None, Some(&first), Some(&last)) = (self.usual_gap, kept.first(), kept.last()) {
            kept = places
                .iter()
                .copied()
                .filter(|place| (first..=last).contains(place))
                .collect();
        }

        let positions = BTreeSet::from_iter(activity.marks(&kept).map(|mark| mark.first));
        if self.keep_most(|mark| positions.contains(&mark.first)) {
            // A busy server delays the writes of a loop too.
            self.doubt(&places, &self.burst.span.widened(2 * limit));
        }
    }

    /// While a loop uses one session of a pool, other requests get others. But the loop may change its session at any time.
    fn by_session(&mut self) {
        let counts = self.counts(|mark| mark.writer);
        let places = self.burst.places.clone();
        let span = self.burst.span;
        if self.usual_gap.is_some() && self.keep_most(|mark| counts[&mark.writer] > FEW) {
            self.doubt(&places, &span);
        }
    }

    fn counts<K: Ord>(&self, key: impl Fn(&Mark) -> K) -> BTreeMap<K, u64> {
        let mut counts = BTreeMap::new();
        for mark in self.precedents.marks(&self.burst.places) {
            *counts.entry(key(mark)).or_default() += u64::from(mark.count);
        }
        counts
    }

    fn keep_most(&mut self, is_own: impl Fn(&Mark) -> bool) -> bool {
        let counts = self.counts(&is_own);
        counts.get(&true) > counts.get(&false) && self.keep(is_own)
    }

    /// Narrows the burst, unless that takes out more than the traffic can have written.
    fn keep(&mut self, is_own: impl Fn(&Mark) -> bool) -> bool {
        let activity = self.precedents.activity;
        let (own, others): (Vec<Place>, Vec<Place>) = self
            .burst
            .places
            .iter()
            .partition(|place| is_own(activity.mark(**place)));

        let expected = self
            .usual_gap
            .map_or(0.0, |gap| self.burst.span.duration() as f64 / gap);
        let taken_out = activity.span(&others).count as f64;
        if own.is_empty() || taken_out > BURST_FACTOR * (expected + 1.0) {
            return false;
        }

        if taken_out > BURST_FACTOR * expected {
            self.burst.doubtful.extend(others);
        }
        self.burst.span = activity.span(&own);
        self.burst.places = own;
        true
    }

    /// Doubts those of some changes that were taken out, and lie in the time of a span.
    fn doubt(&mut self, places: &[Place], time: &Span) {
        for place in places {
            let is_near = time.gap(&self.precedents.activity.span([place])) == 0;
            if is_near && self.burst.places.binary_search(place).is_err() {
                self.burst.doubtful.push(*place);
            }
        }
    }
}

/// Splits some marks into the segments that the rate of a burst explains best. `usual_gap` is the time between ordinary changes.
fn dense(marks: &[&Mark], range: Range<usize>, usual_gap: f64) -> Vec<Segment> {
    let cost = |time: Millis| (BURST_FACTOR - 1.0) * time as f64 / usual_gap;
    let gain = |mark: &Mark| f64::from(mark.count) * BURST_FACTOR.ln() - cost(mark.end - mark.begin);

    let mut segments = Vec::new();
    let mut first = range.start;
    while first < range.end {
        let mut score = gain(marks[first]);
        let mut best = score;
        let mut last = first;
        for next in first + 1..range.end {
            let gap = marks[next].begin - marks[next - 1].end;
            score -= cost(gap);
            if gap > PAUSE || score <= (best - EVIDENCE).max(0.0) {
                break;
            }

            score += gain(marks[next]);
            if score > best {
                best = score;
                last = next;
            }
        }

        segments.push(Segment {
            range: first..last + 1,
            is_distinct: best >= EVIDENCE,
        });
        first = last + 1;
    }
    segments
}

/// Segments in order, with one for all that overlap.
fn united(mut segments: Vec<Segment>) -> Vec<Segment> {
    segments.sort_by_key(|segment| segment.range.start);
    segments.dedup_by(|next, segment| {
        let overlaps = next.range.start < segment.range.end;
        if overlaps {
            segment.range.end = segment.range.end.max(next.range.end);
            segment.is_distinct |= next.is_distinct;
        }
        overlaps
    });
    segments
}

/// Whether changes follow the order of `_id`, as a scan of a collection mostly does.
pub(super) fn is_sweep(marks: &[&Mark]) -> bool {
    let ascents: u64 = marks.iter().map(|mark| u64::from(mark.ascents)).sum();
    10 * (ascents + 1) >= 9 * Span::of(marks.iter().copied()).count
}

/// Whether most changes are those of statements, bulk writes or transactions, and did not come one by one.
pub(crate) fn is_bulk(marks: &[&Mark]) -> bool {
    let is_same_command = |a: &&Mark, b: &&Mark| match a.command() {
        Some(command) => b.command() == Some(command),
        None => {
            // A busy server stalls a statement, which then still logs batches, or one value in the order of `_id`.
            let goes_on = a.count > 1 || a.value != 0 && a.value == b.value && b.ascents > 0;
            b.writer == Writer::Without && b.begin - a.end <= if goes_on { STATEMENT_GAP } else { BULK_GAP }
        }
    };
    let all = Span::of(marks.iter().copied()).count;
    let commands = marks
        .chunk_by(is_same_command)
        .filter(|command| command[0].writer != Writer::Any);
    let counts = commands.map(|command| Span::of(command.iter().copied()).count);
    2 * counts.filter(|count| *count >= all.clamp(2, MASS)).sum::<u64>() > all
}
