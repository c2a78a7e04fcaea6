//! Finds the bursts in the changes of one kind. Pure.
//!
//! Four detectors propose *segments*, which are ranges of the marks of a series:
//!
//! * `dense_segments` finds changes that come much faster than usual, such as 50 in a second where one is usual.
//! * `scans` finds a long statement whose stalls would split it into many dense segments.
//! * `script_segments` finds a session that makes only this kind of change, however slowly.
//! * `floods`, in `values`, finds one new value that reaches much of a collection.
//!
//! Overlapping segments are merged. `sieve` then takes the traffic out of each, and what remains is a [`Burst`].
//! The header of `incidents` defines the other terms.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_protocol::past::Operation;

use super::precedent::{Precedents, typical_gap};
use super::thresholds::{
    BATCH_PAUSE, BULK_GAP, BURST_FACTOR, CHANGES_PER_REQUEST, DEFAULT_GAP, LARGE_CHANGE, MARGIN, MASS_CHANGE,
    SAMPLE_MIN, STATEMENT_GAP, is_nearly_all,
};
use crate::activity::{Mark, MarkId, Span, distinct_documents};
use crate::kind::Kind;
use crate::sessions::Writer;
use crate::time::{Millis, PAUSE, millis};

/// The log-likelihood ratio of the two rates from which a burst is distinct. Five changes at once reach it.
const DISTINCT_SCORE: f64 = 8.0;
/// A session that does nothing else makes a burst if it changes at least this many documents.
const SCRIPT_DOCUMENTS_MIN: u64 = 20;
/// Changes have ended if others go on for this long. One write after a silence counts as a `PAUSE`, and is not enough.
const ENDED_AFTER: Millis = 2 * PAUSE;

/// Changes of one kind that came closer together than its others.
pub(super) struct Burst {
    pub mark_ids: Vec<MarkId>,
    pub span: Span,
    /// Changes of that kind and time that may or may not belong to it.
    pub doubtful: Vec<MarkId>,
    /// Whether chance does not explain it. A single write is a burst too, but not a distinct one.
    pub is_distinct: bool,
    /// Whether a script made it, while the sessions of an application made the same kind of change.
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
    pub fn bursts(&self, series_id: usize) -> Vec<Burst> {
        let activity = self.activity;
        let mut mark_ids = activity.client_mark_ids(series_id, 0..activity.series[series_id].marks.len());
        mark_ids.retain(|mark_id| activity.mark(*mark_id).first > activity.begin);
        let marks = self.marks(&mark_ids);
        let Some(first) = marks.first() else {
            return Vec::new();
        };

        // A kind that was absent for most of the time has no usual rate. The minimum is for a short history,
        // which one statement can fill.
        let silence = (first.begin - millis(activity.begin)).max(DEFAULT_GAP);
        let is_recent = Span::of(marks.iter().copied()).duration() <= silence;
        let usual_gap = if is_recent {
            silence as f64
        } else {
            typical_gap(&marks, 0)
        };

        let mut segments = self.script_segments(series_id, &marks);
        let ranges = [self.scans(series_id, &marks), self.floods(series_id, &marks)];
        segments.extend(ranges.into_iter().flatten().map(|range| Segment {
            range,
            is_distinct: true,
        }));
        for segment in dense_segments(&marks, 0..marks.len(), usual_gap) {
            let segment_marks = &marks[segment.range.clone()];
            if self.is_traffic(series_id, segment_marks) {
                // The whole segment is ordinary work at a higher rate. Look for bursts against that rate.
                segments.extend(dense_segments(&marks, segment.range, typical_gap(segment_marks, 0)));
            } else {
                segments.push(segment);
            }
        }

        let mut bursts = Vec::new();
        for segment in merge_overlapping(segments) {
            let is_uncut = |a: &MarkId, b: &MarkId| activity.is_uncut(activity.mark(*a).first, activity.mark(*b).first);
            for (number, part) in mark_ids[segment.range].chunk_by(is_uncut).enumerate() {
                if activity.mark(part[0]).first > activity.since {
                    let mut burst = self.sieve_burst(part, segment.is_distinct);
                    // After a cut, the earlier part of the same burst would be mistaken for its traffic.
                    burst.is_blurred &= number == 0;
                    bursts.push(burst);
                }
            }
        }
        bursts
    }

    /// Whether changes without a precedent are ordinary work all the same, as those of an application that has just started are.
    pub fn is_traffic(&self, series_id: usize, marks: &[&Mark]) -> bool {
        let span = Span::of(marks.iter().copied());
        let seconds = Vec::from_iter(marks.chunk_by(|a, b| a.first.seconds() == b.first.seconds()));
        let lacks_history = self.lacks_history(&span);

        // Traffic lasts, so it has changes in many different seconds. Without a history, a few small statements may be all of it.
        let kind = &self.activity.series[series_id].kind;
        let is_small = |second: &&[&Mark]| {
            let count = Span::of(second.iter().copied()).count;
            count < LARGE_CHANGE && 2 * count < self.activity.size(&kind.namespace, span.first)
        };
        let may_recur = || lacks_history && span.duration() > PAUSE && seconds.iter().all(is_small);
        let lasts = seconds.len() as Millis * 1000 > PAUSE || may_recur();
        if !lasts || self.is_uniform_scan(series_id, marks) {
            return false;
        }

        // Without enough history, being new means nothing. It is no application only if it has the speed of a statement, or
        // if it has ended while the others went on.
        let has_ended = self.is_young(span.begin) && self.has_ended(series_id, &span);
        if lacks_history && !has_ended {
            let has_speed_of_statement = span.duration() <= BULK_GAP * span.count as Millis;
            return !has_speed_of_statement || !is_one_pass(marks) || kind.has_session;
        }

        let scans = self.scans(series_id, marks);
        let is_mostly_one_scan = scans
            .iter()
            .any(|scan| is_nearly_all(scan.len() as u64, marks.len() as u64));
        if is_mostly_one_scan {
            return false;
        }

        if !is_bulk(marks) && revisits_documents(marks) {
            return true;
        }

        // Traffic would have gone on, and a history of that length would have shown it before.
        if has_ended || span.duration().max(BATCH_PAUSE) <= self.active_time_before(span.begin) {
            return false;
        }

        // Hardly anybody has written before, so there is no comparison. The changes count as traffic unless they look
        // mechanical in three quarters of their seconds, and are at least an eighth of all changes of that time.
        let all_changes: u64 = (0..self.activity.series.len())
            .map(|other| self.count_during(other, &span))
            .sum();
        let is_insert = kind.operation == Operation::Insert;
        let is_mechanical = |second: &[&Mark]| {
            // A customer's write amid those of a script breaks the order once.
            let id_ascents: u64 = second.iter().map(|mark| u64::from(mark.id_ascents)).sum();
            let id_changes: u64 = second.iter().map(|mark| u64::from(mark.id_changes)).sum();
            let is_ordered_pass = !is_insert && is_nearly_all(id_ascents, id_changes);
            let is_mass_change = Span::of(second.iter().copied()).count >= MASS_CHANGE;
            is_ordered_pass || (is_mass_change && is_bulk(second))
        };
        let mechanical = seconds.iter().filter(|second| is_mechanical(second)).count();
        4 * mechanical < 3 * seconds.len() || 8 * span.count < all_changes
    }

    /// Whether many changes began after the history did, and fell far below their rate while other work went on.
    fn has_ended(&self, series_id: usize, span: &Span) -> bool {
        let after = Span {
            begin: span.end + 1,
            end: span.end + ENDED_AFTER,
            ..*span
        };
        let count_at_same_rate = span.count as f64 * ENDED_AFTER as f64 / span.duration().max(1) as f64;

        // A pause after a few statements shows nothing.
        let was_continuous = || {
            let series = &self.activity.series[series_id];
            let marks = &series.marks[series.during(span)];
            marks.windows(2).all(|pair| pair[1].begin - pair[0].end <= PAUSE)
        };

        span.count >= SCRIPT_DOCUMENTS_MIN
            && was_continuous()
            && span.begin - millis(self.activity.begin) > MARGIN
            && self.active_time_after(span.end) >= ENDED_AFTER
            && BURST_FACTOR * self.count_during(series_id, &after) as f64 <= count_at_same_rate
    }

    /// Finds long statements such as `updateMany`, as ranges of `marks`. Such a statement changes each existing document once. It
    /// writes in *spurts* with stalls between them, and continues in the order of `_id` or with batches of one value.
    pub fn scans(&self, series_id: usize, marks: &[&Mark]) -> Vec<Range<usize>> {
        if !may_be_scan(&self.activity.series[series_id].kind) {
            return Vec::new();
        }

        let stall = |a: &[&Mark], b: &[&Mark]| b[0].begin - a[a.len() - 1].end;
        let is_batch = |spurt: &[&Mark]| Span::of(spurt.iter().copied()).count > CHANGES_PER_REQUEST;
        let continues = |a: &&[&Mark], b: &&[&Mark]| {
            let is_same_work = a[a.len() - 1].value == b[0].value && (is_batch(a) || is_batch(b));
            stall(a, b) <= BATCH_PAUSE && (b[0].id_ascents > 0 || is_same_work)
        };

        let mut found = Vec::new();
        let mut next = 0;
        for spurts in Vec::from_iter(marks.chunk_by(|a, b| is_one_spurt(a, b))).chunk_by(continues) {
            let scan_marks = spurts.concat();
            let range = next..next + scan_marks.len();
            next = range.end;

            let is_long = Span::of(scan_marks.iter().copied()).duration() > PAUSE && spurts.len() >= SAMPLE_MIN;
            if is_long && self.is_large_pass(series_id, &scan_marks) {
                found.push(range);
            }
        }
        found
    }

    /// Whether changes are a large pass without a session that deletes, or writes one value, in the order of `_id`. That is
    /// a statement even without a history, and however slow an overloaded server has made it.
    pub fn is_uniform_scan(&self, series_id: usize, marks: &[&Mark]) -> bool {
        let kind = &self.activity.series[series_id].kind;
        let is_uniform = kind.operation == Operation::Delete || have_one_value(marks);
        if !may_be_scan(kind) || !is_uniform || !is_in_id_order(marks) {
            return false;
        }

        // A server holds a statement up often and briefly, while a job sleeps between its batches.
        let stalls = Vec::from_iter(gaps(marks).filter(|gap| *gap > BULK_GAP));
        let brief = stalls.iter().filter(|stall| **stall <= STATEMENT_GAP).count();
        2 * brief > stalls.len() && self.is_large_pass(series_id, marks)
    }

    /// Whether changes reach many documents, each once, and are no job that takes a batch now and then.
    fn is_large_pass(&self, series_id: usize, marks: &[&Mark]) -> bool {
        let span = Span::of(marks.iter().copied());
        if span.count < LARGE_CHANGE || !is_one_pass(marks) {
            return false;
        }

        // Such a job looks the same, but has been running since the history began.
        let history_before = span.begin - millis(self.activity.begin);
        let has_clear_start = gaps(marks).max().is_none_or(|longest| history_before > 2 * longest);
        let namespace = &self.activity.series[series_id].kind.namespace;
        has_clear_start || 2 * span.count >= self.activity.size(namespace, span.first)
    }

    /// The times in which a session did nothing else than make many of these changes, however slowly.
    fn script_segments(&self, series_id: usize, marks: &[&Mark]) -> Vec<Segment> {
        let mut sessions = BTreeMap::<Writer, Vec<usize>>::new();
        for (index, mark) in marks.iter().enumerate() {
            if self.is_single_purpose(mark.writer, mark.end) {
                sessions.entry(mark.writer).or_default().push(index);
            }
        }

        let mut found = Vec::new();
        for indexes in sessions.values() {
            let session_marks = Vec::from_iter(indexes.iter().map(|index| marks[*index]));
            let is_unbroken = gaps(&session_marks).all(|gap| gap <= PAUSE);
            let changed = distinct_documents(session_marks.iter().copied());
            // A worker of the application is among the first writers of the series, or changes a document more than once.
            let is_newcomer = indexes[0] >= SAMPLE_MIN && changed >= session_marks.len() as u64;
            if is_unbroken
                && changed >= SCRIPT_DOCUMENTS_MIN
                && (is_newcomer || !self.is_traffic(series_id, &session_marks))
            {
                found.push(Segment {
                    range: indexes[0]..indexes[indexes.len() - 1] + 1,
                    is_distinct: true,
                });
            }
        }
        found
    }
}

/// Whether a statement such as `updateMany` or `deleteMany` can have made changes of this kind. The oplog has no session for those.
fn may_be_scan(kind: &Kind) -> bool {
    !kind.has_session && kind.operation != Operation::Insert
}

/// The times between consecutive marks.
pub(super) fn gaps(marks: &[&Mark]) -> impl Iterator<Item = Millis> {
    marks.windows(2).map(|pair| pair[1].begin - pair[0].end)
}

/// Whether all changes write the same values, dates aside.
pub(super) fn have_one_value(marks: &[&Mark]) -> bool {
    marks.iter().all(|mark| mark.value != 0 && mark.value == marks[0].value)
}

/// Whether changes reach each document once, and only those that existed before the first of them.
fn is_one_pass(marks: &[&Mark]) -> bool {
    let span = Span::of(marks.iter().copied());
    is_nearly_all(distinct_documents(marks.iter().copied()), span.count)
        && marks.iter().all(|mark| mark.inserted_second <= span.first.seconds())
}

/// Whether more than a third of the changes return to an earlier document. An application does that, while a script changes each
/// document once.
fn revisits_documents(marks: &[&Mark]) -> bool {
    let visits: u64 = marks.iter().map(|mark| u64::from(mark.id_changes)).sum();
    3 * distinct_documents(marks.iter().copied()) < 2 * visits
}

/// Splits some marks into the segments that the rate of a burst explains best. `usual_gap` is the time between ordinary changes.
fn dense_segments(marks: &[&Mark], range: Range<usize>, usual_gap: f64) -> Vec<Segment> {
    // The score is a log-likelihood ratio of two Poisson processes: each change speaks for a burst, and passing time against it.
    let cost = |time: Millis| (BURST_FACTOR - 1.0) * time as f64 / usual_gap;
    let gain = |mark: &Mark| f64::from(mark.count) * BURST_FACTOR.ln() - cost(mark.end - mark.begin);

    let mut segments = Vec::new();
    let mut first = range.start;
    while first < range.end {
        // Extend the segment until its score has clearly fallen, and end it where the score was best.
        let mut score = gain(marks[first]);
        let mut best = score;
        let mut last = first;
        for next in first + 1..range.end {
            let gap = marks[next].begin - marks[next - 1].end;
            score -= cost(gap);
            if gap > PAUSE || score <= (best - DISTINCT_SCORE).max(0.0) {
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
            is_distinct: best >= DISTINCT_SCORE,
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
pub(super) fn is_in_id_order(marks: &[&Mark]) -> bool {
    let id_ascents: u64 = marks.iter().map(|mark| u64::from(mark.id_ascents)).sum();
    // The first change of a scan need not ascend.
    is_nearly_all(id_ascents + 1, Span::of(marks.iter().copied()).count)
}

/// Whether changes come at even intervals, as those of a loop do. Among the intervals of independent requests, the quartiles
/// differ fivefold.
pub(super) fn is_evenly_paced(marks: &[&Mark]) -> bool {
    let mut gaps = Vec::from_iter(gaps(marks));
    gaps.sort_unstable();
    gaps.is_empty() || gaps[gaps.len() * 3 / 4] <= STATEMENT_GAP.max(2 * gaps[gaps.len() / 4])
}

/// Whether most changes are those of statements, bulk writes or transactions, and did not come one by one.
pub(super) fn is_bulk(marks: &[&Mark]) -> bool {
    let is_same_command = |a: &&Mark, b: &&Mark| match a.command() {
        Some(command) => b.command() == Some(command),
        None => {
            // A busy server stalls a statement, which then still logs batches, or one value in the order of `_id`.
            let repeats_value_in_order = a.value != 0 && a.value == b.value && b.id_ascents > 0;
            let max_gap = if a.count > 1 || repeats_value_in_order {
                STATEMENT_GAP
            } else {
                BULK_GAP
            };
            b.writer == Writer::Without && b.begin - a.end <= max_gap
        }
    };

    let all = Span::of(marks.iter().copied()).count;
    let commands = marks
        .chunk_by(is_same_command)
        .filter(|command| command[0].writer != Writer::Any);
    let counts = commands.map(|command| Span::of(command.iter().copied()).count);
    // A command counts if it is a mass change, or has all of several changes.
    let in_bulk: u64 = counts.filter(|count| *count >= all.clamp(2, MASS_CHANGE)).sum();
    2 * in_bulk > all
}
