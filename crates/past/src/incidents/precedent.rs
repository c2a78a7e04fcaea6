//! Judges changes by the past of their own kind. This is the one definition of *usual*. Pure.
//!
//! Most questions come down to `busy_windows`: how often has the series had this many changes in this short a time? For example,
//! 90 deletions in two seconds are usual if three earlier windows of two seconds had 30 each, or if one did exactly an
//! hour before.

use std::collections::{BTreeMap, BTreeSet};

use super::thresholds::{BATCH_PAUSE, MARGIN, MASS_CHANGE, SAMPLE_MIN};
use crate::activity::{Activity, Cause, Mark, MarkId, Span};
use crate::hashing::hash;
use crate::sessions::Writer;
use crate::time::{Millis, PAUSE, millis};

/// An earlier time is comparable if it had at least 1/N of the changes. Jobs and traffic vary about as much.
pub(super) const COMPARABLE_DIVISOR: u64 = 3;
/// What has happened this many times before is usual. Two are not enough, since people try a wrong command twice.
pub(super) const USUAL_TIMES: usize = 3;
/// If a time is expected to have fewer ordinary writes than this, it is assumed to have none.
pub(super) const NEGLIGIBLE_WRITES: f64 = 0.02;
/// Changes are compared with times of at least this length.
const WINDOW_MIN: Millis = 1000;
/// A number of changes is surprising if at most one in this many earlier windows had about as many.
const SURPRISE_ONE_IN: Millis = 30;
/// Long gaps fill more time than short ones. Between independent requests, the gap that prevails is this multiple of the mean.
const LENGTH_BIAS: f64 = 1.68;
/// Only this many marks before a burst are used to estimate its traffic, since a history can have thousands of bursts.
const RECENT_MARKS: usize = 500;
/// Scheduled jobs repeat after a multiple of this time.
const SCHEDULE_PERIOD: Millis = 900_000;
/// How far a job may be off its schedule. Two accidents fit a schedule by chance once in twenty times.
const SCHEDULE_SLACK: Millis = 20_000;
/// The history shows what applications ordinarily do once it has this many marks.
const KNOWN_APPLICATION_MARKS: usize = 100;
/// For so long, a history has not even shown the jobs of every minute twice. People also begin a backup, and then their application.
const YOUNG_HISTORY: Millis = 120_000;
pub(super) const DAY: Millis = 86_400_000;
/// A nightly job can begin this much earlier or later than the night before.
pub(super) const NIGHTLY_SLACK: Millis = 600_000;

/// How often the past has had changes of the same kind, in a comparable number and as short a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Frequency {
    /// Never.
    New,
    /// Once or twice.
    Occasional,
    /// More often, or at the same time of a schedule.
    Usual,
}

impl Frequency {
    /// The frequency of what happens `now`, and has happened at these earlier times.
    pub fn of(now: Millis, earlier: impl Iterator<Item = Millis>) -> Frequency {
        let earlier = Vec::from_iter(earlier.take(USUAL_TIMES));
        if earlier.is_empty() {
            Frequency::New
        } else if earlier.len() == USUAL_TIMES || earlier.iter().any(|time| is_scheduled(now - time)) {
            Frequency::Usual
        } else {
            Frequency::Occasional
        }
    }
}

/// A history, prepared for comparisons.
pub(super) struct Precedents<'a> {
    pub activity: &'a Activity<'a>,
    /// For each series, the changes of clients that no run has taken back. A mistake must not make its repetition usual.
    client_marks: Vec<Vec<&'a Mark>>,
    /// For each second with a change, for how long clients had been at work before it.
    active_time: BTreeMap<Millis, Millis>,
    /// When each session made each of its kinds of change for the first time, in order.
    first_uses: BTreeMap<Writer, Vec<Millis>>,
    /// For each transaction, the hash of its kinds of changes.
    shapes: BTreeMap<(Writer, i64), u64>,
}

impl<'a> Precedents<'a> {
    pub fn new(activity: &'a Activity<'a>) -> Precedents<'a> {
        let mut client_marks = Vec::new();
        let mut active_time = BTreeMap::new();
        let mut shapes = BTreeMap::new();
        let mut first_uses = BTreeMap::<Writer, BTreeMap<usize, Millis>>::new();
        for (series_id, series) in activity.series.iter().enumerate() {
            let mut mark_ids = activity.client_mark_ids(series_id, 0..series.marks.len());
            for mark in activity.marks(&mark_ids).filter(|mark| mark.first > activity.begin) {
                active_time.insert(millis(mark.first), 0);
                first_uses
                    .entry(mark.writer)
                    .or_default()
                    .entry(series_id)
                    .or_insert(mark.begin);
            }

            for transaction in BTreeSet::from_iter(activity.marks(&mark_ids).filter_map(Mark::transaction)) {
                *shapes.entry(transaction).or_default() ^= hash(&[&series_id.to_be_bytes()]);
            }

            mark_ids.retain(|mark_id| activity.reverted_by(*mark_id).is_empty());
            client_marks.push(mark_ids.into_iter().map(|mark_id| activity.mark(mark_id)).collect());
        }

        // Sum up the time between the seconds with changes. A longer silence counts only as `PAUSE`.
        let mut total = 0;
        let mut previous = None;
        for (second, time) in &mut active_time {
            if let Some(previous) = previous.replace(*second) {
                total += PAUSE.min(second - previous);
            }
            *time = total;
        }

        let first_uses = first_uses.into_iter().map(|(writer, uses)| {
            let mut times = Vec::from_iter(uses.into_values());
            times.sort_unstable();
            (writer, times)
        });
        Precedents {
            activity,
            client_marks,
            active_time,
            first_uses: first_uses.collect(),
            shapes,
        }
    }

    /// For how long clients had been at work before a time. The absence of a kind says nothing while nobody writes.
    pub fn active_time_before(&self, before: Millis) -> Millis {
        self.active_time
            .range(..=before)
            .next_back()
            .map_or(0, |(_, time)| *time)
    }

    /// For how long clients were at work after a time.
    pub fn active_time_after(&self, after: Millis) -> Millis {
        self.active_time_before(Millis::MAX) - self.active_time_before(after)
    }

    /// Whether the history before a time is too short for the absence of a change to mean much.
    pub fn is_young(&self, at: Millis) -> bool {
        at - millis(self.activity.begin) < YOUNG_HISTORY
    }

    /// Whether the history is young, and too short to show the traffic in the time of a span.
    pub fn lacks_history(&self, span: &Span) -> bool {
        self.is_young(span.begin) && !self.knows_traffic(span)
    }

    /// Whether clients had been at work for so long before a time that a new kind or session means something.
    pub fn has_established_traffic(&self, before: Millis) -> bool {
        self.active_time_before(before) >= BATCH_PAUSE
    }

    /// Whether the history before a span is long enough to show what the traffic of its time is.
    pub fn knows_traffic(&self, span: &Span) -> bool {
        self.active_time_before(span.begin) >= span.widened(MARGIN).duration().min(BATCH_PAUSE)
    }

    /// Whether an application made a change before the history had enough others to show what it ordinarily does.
    pub fn is_of_unknown_application(&self, mark: &Mark) -> bool {
        let earlier: usize = (0..self.client_marks.len())
            .map(|series_id| self.marks_before(series_id, mark.begin).len())
            .sum();
        let is_pooled = mark.writer.is_one_session() && !self.is_new_session(mark.writer, mark.begin - MARGIN);
        is_pooled && earlier < KNOWN_APPLICATION_MARKS
    }

    /// Whether a session had made only one kind of change up to a time. Those in the pool of an application soon make a second.
    pub fn is_single_purpose(&self, writer: Writer, until: Millis) -> bool {
        let second_kind_at = self.first_uses.get(&writer).and_then(|times| times.get(1));
        writer.is_one_session() && second_kind_at.is_none_or(|time| *time > until)
    }

    /// Whether a writer is a session that had made no change before a time.
    pub fn is_new_session(&self, writer: Writer, before: Millis) -> bool {
        writer.is_one_session() && self.first_uses.get(&writer).is_none_or(|times| times[0] >= before)
    }

    /// The changes of a series before a time.
    pub fn marks_before(&self, series_id: usize, before: Millis) -> &[&'a Mark] {
        let marks = &self.client_marks[series_id];
        &marks[..marks.partition_point(|mark| mark.end < before)]
    }

    /// The last [`RECENT_MARKS`] marks of a series before a time, which show the traffic of that time.
    pub fn recent_marks(&self, series_id: usize, before: Millis) -> &[&'a Mark] {
        let past = self.marks_before(series_id, before);
        &past[past.len().saturating_sub(RECENT_MARKS)..]
    }

    /// The hash of the kinds in a mark's transaction, which similar requests share; `None` without a transaction.
    pub fn shape(&self, mark: &Mark) -> Option<u64> {
        self.shapes.get(&mark.transaction()?).copied()
    }

    /// How often a series had changes like those of a span, before a time.
    pub fn frequency(&self, series_id: usize, span: &Span, before: Millis) -> Frequency {
        Frequency::of(span.begin, comparable_times(self.marks_before(series_id, before), span))
    }

    /// How often a series had any change before a time.
    pub fn frequency_of_kind(&self, series_id: usize, before: Millis) -> Frequency {
        Frequency::of(
            before,
            busy_windows(self.marks_before(series_id, before), 1, WINDOW_MIN, PAUSE),
        )
    }

    /// Whether a series has seldom had as many changes as a span, in as short a time.
    pub fn is_rare_peak(&self, series_id: usize, span: &Span) -> bool {
        let mut times = busy_windows(
            self.marks_before(series_id, span.begin),
            span.count,
            span.duration().max(WINDOW_MIN),
            0,
        );
        times.nth(USUAL_TIMES - 1).is_none()
    }

    /// Whether changes recur from the start of the history on, so that only its shortness keeps them from being usual.
    pub fn recurs_throughout(&self, series_id: usize, span: &Span) -> bool {
        let times = Vec::from_iter(comparable_times(&self.client_marks[series_id], span));
        if times.len() < USUAL_TIMES {
            return false;
        }

        let interval = (times[times.len() - 1] - times[0]) / (times.len() as Millis - 1);
        times[0] - millis(self.activity.begin) <= interval + PAUSE
    }

    /// Whether the ordinary work of a series hardly explains that the time of a span has its count of changes.
    pub fn is_surprising(&self, series_id: usize, span: &Span) -> bool {
        // A past that is shorter than the span is compared with a part of it.
        let observed = self.active_time_before(span.begin).max(WINDOW_MIN);
        let length = span.duration().clamp(1, observed);
        // An earlier window is similar if it had two thirds of the span's rate.
        let count = (2 * span.count * length as u64).div_ceil(3 * span.duration().max(1) as u64);

        let tolerated = (observed / length / SURPRISE_ONE_IN) as usize;
        let mut times = busy_windows(self.marks_before(series_id, span.begin), count, length, 0);
        times.nth(tolerated).is_none()
    }

    /// Whether a span has three standard deviations more changes than independent requests would make in a series.
    pub fn exceeds_traffic(&self, series_id: usize, span: &Span) -> bool {
        let expected = self.expected_traffic(series_id, span);
        span.count as f64 > expected + 3.0 * expected.sqrt()
    }

    /// The ordinary time between two changes of a series; `None` if it has no past. An earlier burst counts little.
    pub fn usual_gap(&self, series_id: usize, before: Millis) -> Option<f64> {
        let past = self.recent_marks(series_id, before);
        let past = &past[past.partition_point(|mark| mark.first <= self.activity.begin)..];

        let observed = self.active_time_before(before);
        let silence = observed - self.active_time_before(past.last()?.end);

        // Too few marks have no meaningful median, so this takes the mean.
        if past.len() < SAMPLE_MIN {
            return Some(observed.max(WINDOW_MIN) as f64 / past.len() as f64);
        }
        Some(typical_gap(past, silence))
    }

    /// How many changes of a series the time of a span would ordinarily have.
    pub fn expected_traffic(&self, series_id: usize, span: &Span) -> f64 {
        self.usual_gap(series_id, span.begin)
            .map_or(0.0, |gap| span.duration() as f64 / gap)
    }

    /// The number of changes that clients made in a series in the time of a span.
    pub fn count_during(&self, series_id: usize, span: &Span) -> u64 {
        let series = &self.activity.series[series_id];
        Span::of(
            series.marks[series.during(span)]
                .iter()
                .filter(|mark| mark.cause == Cause::Client),
        )
        .count
    }

    pub fn marks(&self, mark_ids: &[MarkId]) -> Vec<&'a Mark> {
        mark_ids.iter().map(|mark_id| self.activity.mark(*mark_id)).collect()
    }
}

/// Whether an expected number of `ordinary` writes is small enough to ignore among `count` changes.
pub(super) fn is_negligible(ordinary: f64, count: u64) -> bool {
    ordinary <= NEGLIGIBLE_WRITES * count.min(MASS_CHANGE) as f64
}

/// The separate times at which some marks have changes like those of a span.
fn comparable_times(marks: &[&Mark], span: &Span) -> impl Iterator<Item = Millis> {
    busy_windows(
        marks,
        span.count.div_ceil(COMPARABLE_DIVISOR),
        span.duration().max(WINDOW_MIN),
        PAUSE,
    )
}

/// Slides a window of `length` over the marks, and yields its start whenever it has at least `count` changes. The next window
/// starts more than `min_gap` after the end of that one.
fn busy_windows(marks: &[&Mark], count: u64, length: Millis, min_gap: Millis) -> impl Iterator<Item = Millis> {
    let mut from = 0;
    let mut sum = 0;
    let mut resumes_at = Millis::MIN;

    marks.iter().enumerate().filter_map(move |(index, mark)| {
        if mark.begin <= resumes_at {
            from = index + 1;
            return None;
        }

        sum += u64::from(mark.count);
        while from < index && mark.end - marks[from].begin > length {
            sum -= u64::from(marks[from].count);
            from += 1;
        }
        if sum < count {
            return None;
        }

        let begin = marks[from].begin;
        resumes_at = begin + length + min_gap;
        from = index + 1;
        sum = 0;
        Some(begin)
    })
}

/// Estimates the mean gap between changes from the median of the gaps, each weighted by its duration. Bursts take little time, so
/// they hardly move it. `silence` is the time since the last mark, and counts as one more gap.
pub(super) fn typical_gap(marks: &[&Mark], silence: Millis) -> f64 {
    // If two neighbouring marks both have several changes, the time between them stands for as many gaps.
    let between = marks
        .windows(2)
        .map(|pair| (pair[1].end - pair[0].end, pair[0].count.min(pair[1].count)));
    let all = between.chain([(silence, 1)]);
    let mut gaps = Vec::from_iter(all.map(|(time, count)| (time as f64 / f64::from(count), time)));
    gaps.sort_by(|a, b| a.0.total_cmp(&b.0));

    let mut rest = gaps.iter().map(|(_, time)| time).sum::<Millis>() / 2;
    for (gap, time) in gaps {
        rest -= time;
        if rest < 0 {
            return gap / LENGTH_BIAS;
        }
    }
    WINDOW_MIN as f64
}

/// Whether a schedule would run a job again after this time.
fn is_scheduled(interval: Millis) -> bool {
    let is_multiple =
        |period: Millis, slack: Millis| interval + slack >= period && (interval + slack) % period <= 2 * slack;
    is_multiple(SCHEDULE_PERIOD, SCHEDULE_SLACK) || is_multiple(DAY, NIGHTLY_SLACK)
}
