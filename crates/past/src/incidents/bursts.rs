//! Finds the bursts in the changes of one kind. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_protocol::past::Operation;

use super::MASS;
use super::precedent::{Precedents, typical_gap};
use super::sieve::FEW;
use super::suspects::{MANY, REST, STATEMENT_GAP};
use crate::activity::{Mark, MarkId, Millis, PAUSE, Span, documents, millis};
use crate::change_set::Writer;

/// A burst is a time whose changes fit this multiple of the usual rate better than they fit the usual rate.
pub(super) const BURST_FACTOR: f64 = 5.0;
/// The log-likelihood ratio of the two rates from which a burst is distinct. Five changes at once reach it.
const EVIDENCE: f64 = 8.0;
/// The gap between changes that is assumed for a kind without a usual rate.
pub(super) const SILENCE: Millis = 60_000;
/// The changes of a statement or a bulk write are at most this far apart. A client that waits for each reply is slower.
pub(super) const BULK_GAP: Millis = 5;

/// Changes of one kind that came closer together than its others.
pub(super) struct Burst {
    pub mark_ids: Vec<MarkId>,
    pub span: Span,
    /// Changes of that kind and time that may or may not belong to it.
    pub doubtful: Vec<MarkId>,
    /// Whether chance does not explain it. A single write is a burst too, but not a distinct one.
    pub is_distinct: bool,
    /// Whether sessions made it that did nothing else, amid the writes of a pool.
    pub is_of_script: bool,
    /// Whether much of it is ordinary traffic that cannot be separated from the rest.
    pub is_blurred: bool,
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
        let mut mark_ids = activity.of_clients(series, 0..activity.series[series].marks.len());
        mark_ids.retain(|mark_id| activity.mark(*mark_id).first > activity.begin);
        let marks = self.marks(&mark_ids);
        let Some(first) = marks.first() else {
            return Vec::new();
        };

        // A kind that was absent for most of the time has no usual rate. In a young backup, one statement can fill the time.
        let silence = (first.begin - millis(activity.begin)).max(SILENCE);
        let is_recent = Span::of(marks.iter().copied()).duration() <= silence;
        let usual_gap = if is_recent {
            silence as f64
        } else {
            typical_gap(&marks, 0)
        };

        let mut segments = self.scripts(series, &marks);
        segments.extend(self.scans(series, &marks).into_iter().map(|range| Segment {
            range,
            is_distinct: true,
        }));
        for segment in dense_segments(&marks, 0..marks.len(), usual_gap) {
            let own = &marks[segment.range.clone()];
            if self.is_traffic(series, own) {
                segments.extend(dense_segments(&marks, segment.range, typical_gap(own, 0)));
            } else {
                segments.push(segment);
            }
        }

        let mut bursts = Vec::new();
        for segment in merge_overlapping(segments) {
            let is_uncut = |a: &MarkId, b: &MarkId| activity.is_uncut(activity.mark(*a).first, activity.mark(*b).first);
            for (number, part) in mark_ids[segment.range].chunk_by(is_uncut).enumerate() {
                if activity.mark(part[0]).first > activity.since {
                    let mut burst = self.burst(part, segment.is_distinct);
                    // After a cut, the earlier part of the same burst would be mistaken for its traffic.
                    burst.is_blurred &= number == 0;
                    bursts.push(burst);
                }
            }
        }
        bursts
    }

    /// Whether changes without a precedent are ordinary work all the same, as those of an application that has just started are.
    pub fn is_traffic(&self, series: usize, marks: &[&Mark]) -> bool {
        let span = Span::of(marks.iter().copied());
        let seconds = Vec::from_iter(marks.chunk_by(|a, b| a.first.seconds() == b.first.seconds()));
        if seconds.len() as Millis * 1000 <= PAUSE {
            return false;
        }

        let scans = self.scans(series, marks);
        let is_mostly_one_scan = scans.iter().any(|scan| 10 * scan.len() >= 9 * marks.len());
        if is_mostly_one_scan {
            return false;
        }

        // A script changes each document once, while an application returns to the same ones.
        let moves: u64 = marks.iter().map(|mark| u64::from(mark.moves)).sum();
        let is_from_begin = span.begin - millis(self.activity.begin) <= 1000;
        let revisits_documents = || 3 * documents(marks.iter().copied()) < 2 * moves;
        if is_from_begin || (!is_bulk(marks) && revisits_documents()) {
            return true;
        }
        if span.duration().max(REST) <= self.observed(span.begin) {
            return false;
        }

        // The history is too short for a comparison. The changes count as traffic unless they look mechanical in three quarters of
        // their seconds, and are at least an eighth of all changes of that time.
        let all: u64 = (0..self.activity.series.len())
            .map(|other| self.count_during(other, &span))
            .sum();
        let is_insert = self.activity.series[series].kind.operation == Operation::Insert;
        let is_mechanical = |second: &[&Mark]| {
            // A customer's write amid those of a script breaks the order once.
            let ascents: u64 = second.iter().map(|mark| u64::from(mark.ascents)).sum();
            let moves: u64 = second.iter().map(|mark| u64::from(mark.moves)).sum();
            let is_ordered = 10 * ascents >= 9 * moves;
            !is_insert && is_ordered || Span::of(second.iter().copied()).count >= MASS && is_bulk(second)
        };
        let mechanical = seconds.iter().filter(|second| is_mechanical(second)).count();
        4 * mechanical < 3 * seconds.len() || 8 * span.count < all
    }

    /// Finds long statements such as `updateMany`, as ranges of `marks`. Such a statement changes each existing document once. It
    /// writes in *spurts* with stalls between them, and continues in the order of `_id` or with batches of one value.
    pub fn scans(&self, series: usize, marks: &[&Mark]) -> Vec<Range<usize>> {
        let kind = &self.activity.series[series].kind;
        if kind.has_session || kind.operation == Operation::Insert {
            return Vec::new();
        }

        let stall = |a: &[&Mark], b: &[&Mark]| b[0].begin - a[a.len() - 1].end;
        let is_batch = |spurt: &[&Mark]| Span::of(spurt.iter().copied()).count > FEW;
        let continues = |a: &&[&Mark], b: &&[&Mark]| {
            let is_same_work = a[a.len() - 1].value == b[0].value && (is_batch(a) || is_batch(b));
            stall(a, b) <= REST && (b[0].ascents > 0 || is_same_work)
        };

        let mut found = Vec::new();
        let mut next = 0;
        for spurts in Vec::from_iter(marks.chunk_by(|a, b| is_one_spurt(a, b))).chunk_by(continues) {
            let own = spurts.concat();
            let range = next..next + own.len();
            next = range.end;

            let span = Span::of(own.iter().copied());
            if span.count < MANY || span.duration() <= PAUSE || spurts.len() < MASS as usize {
                continue;
            }
            let is_one_pass = 10 * documents(own.iter().copied()) >= 9 * span.count
                && own.iter().all(|mark| mark.born <= span.first.seconds());

            // A job that takes a batch now and then looks the same, but has been running since the history began.
            let longest = spurts.windows(2).map(|pair| stall(pair[0], pair[1])).max();
            let has_begin = Some(span.begin - millis(self.activity.begin)) > longest.map(|stall| 2 * stall);
            if is_one_pass && (has_begin || 2 * span.count >= self.activity.size(&kind.namespace, span.first)) {
                found.push(range);
            }
        }
        found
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
            let changed = documents(own.iter().copied());
            // A worker of the application is there from the begin, or comes to its documents again.
            let is_newcomer = numbers[0] >= MASS as usize && changed >= own.len() as u64;
            if is_unbroken && changed >= 2 * MASS && (is_newcomer || !self.is_traffic(series, &own)) {
                found.push(Segment {
                    range: numbers[0]..numbers[numbers.len() - 1] + 1,
                    is_distinct: true,
                });
            }
        }
        found
    }
}

/// Splits some marks into the segments that the rate of a burst explains best. `usual_gap` is the time between ordinary changes.
fn dense_segments(marks: &[&Mark], range: Range<usize>, usual_gap: f64) -> Vec<Segment> {
    // The score is a log-likelihood ratio of two Poisson processes: each change speaks for a burst, and passing time against it.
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
fn merge_overlapping(mut segments: Vec<Segment>) -> Vec<Segment> {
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

/// Whether one command made two consecutive marks without a stall.
pub(super) fn is_one_spurt(mark: &Mark, next: &Mark) -> bool {
    match mark.command() {
        Some(command) => next.command() == Some(command),
        None => next.writer == Writer::Without && next.begin - mark.end <= BULK_GAP,
    }
}

/// Whether changes follow the order of `_id`, as a scan of a collection mostly does.
pub(super) fn is_sweep(marks: &[&Mark]) -> bool {
    let ascents: u64 = marks.iter().map(|mark| u64::from(mark.ascents)).sum();
    10 * (ascents + 1) >= 9 * Span::of(marks.iter().copied()).count
}

/// Whether changes come at even intervals, as those of a loop do. Among the intervals of independent requests, the quartiles differ
/// fivefold.
pub(super) fn is_even(marks: &[&Mark]) -> bool {
    let mut gaps = Vec::from_iter(marks.windows(2).map(|pair| pair[1].begin - pair[0].end));
    gaps.sort_unstable();
    gaps.is_empty() || gaps[gaps.len() * 3 / 4] <= STATEMENT_GAP.max(2 * gaps[gaps.len() / 4])
}

/// Whether most changes are those of statements, bulk writes or transactions, and did not come one by one.
pub(super) fn is_bulk(marks: &[&Mark]) -> bool {
    let is_same_command = |a: &&Mark, b: &&Mark| match a.command() {
        Some(command) => b.command() == Some(command),
        None => {
            // A busy server stalls a statement, which then still logs batches, or one value in the order of `_id`.
            let continues = a.count > 1 || a.value != 0 && a.value == b.value && b.ascents > 0;
            b.writer == Writer::Without && b.begin - a.end <= if continues { STATEMENT_GAP } else { BULK_GAP }
        }
    };

    let all = Span::of(marks.iter().copied()).count;
    let commands = marks
        .chunk_by(is_same_command)
        .filter(|command| command[0].writer != Writer::Any);
    let counts = commands.map(|command| Span::of(command.iter().copied()).count);
    let in_bulk: u64 = counts.filter(|count| *count >= all.clamp(2, MASS)).sum();
    2 * in_bulk > all
}
