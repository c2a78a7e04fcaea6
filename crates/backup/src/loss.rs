//! Detects that much of the data disappears at the source within a short time. Pure: it gets the counts after each entry, and
//! judges them at once. Images keep its state, so neither batches nor restarts can change the result.
//!
//! The span is measured by the timestamps of the oplog. Neither a wrong clock nor a head that catches up can look like a loss.
//!
//! Each count is compared with its maximum within that span. For the counts 900, 1000, 700, 800, 400, the *peaks* are 1000 and 800:
//! those from which the count fell, and that no later count has reached. The first is the maximum, so 60 % are gone. When it leaves
//! the span, 800 is next.
//!
//! [`shards`] judges the sum of a cluster with the same watch, and [`census`] two points in time with the same limits.

pub mod census;
pub mod shards;

use std::collections::VecDeque;

use headwater_daemon_context::settings::LossLimits;
use headwater_head::live::Counts;
use headwater_model::Ts;
use serde::{Deserialize, Serialize};

/// Sources with fewer documents are usually experiments.
const DOCUMENTS_LEAST: i64 = 100;
/// With fewer collections or databases, dropping a few of them would already count as a loss.
const NAMES_LEAST: i64 = 8;
/// After a loss, so many more percent of what there was before it are another loss.
const GROWTH_PERCENT: u64 = 10;
/// A loss goes on if it grows again within this time. A script drops the next database sooner, and a person later.
const DROP_PAUSE_SECONDS: u32 = 2;
/// The same from one percent of the documents to the next, which takes seconds in a large collection.
const DELETION_PAUSE_SECONDS: u32 = 30;
/// A span has at most so many peaks, which is one for each second of the default.
const PEAKS_MAX: u32 = 600;

/// Data that disappeared at the source. A loss that grows is reported again, with the same `before`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The last point in time before the loss.
    pub before: Ts,
    /// The last entry that has added to it.
    pub until: Ts,
    /// What disappeared, for users.
    pub reason: String,
}

/// When the decline of one count is a loss, and how that is worded.
struct Measure {
    /// A lower peak is too small for a percentage.
    least: i64,
    /// Whether a fall to zero is a loss even from such a peak.
    zero_is_loss: bool,
    singular: &'static str,
    plural: &'static str,
}

/// In the order of [`Counts`]. A source without documents may be a queue, which is empty at times.
const MEASURES: [Measure; 3] = [
    Measure {
        least: DOCUMENTS_LEAST,
        zero_is_loss: false,
        singular: "document",
        plural: "documents",
    },
    Measure {
        least: NAMES_LEAST,
        zero_is_loss: true,
        singular: "collection",
        plural: "collections",
    },
    Measure {
        least: NAMES_LEAST,
        zero_is_loss: true,
        singular: "database",
        plural: "databases",
    },
];
/// The place of the collections in [`Counts`].
const COLLECTIONS: usize = 1;

fn percent_gone(from: i64, to: i64) -> u64 {
    let percent = ((from - to) * 100).checked_div(from.max(0)).unwrap_or(0);
    percent.max(0) as u64
}

impl Measure {
    fn is_loss(&self, from: i64, to: i64, limits: LossLimits) -> bool {
        let is_significant = from >= self.least || (self.zero_is_loss && to == 0);
        is_significant && limits.percent > 0 && percent_gone(from, to) >= limits.percent
    }

    fn describe(&self, from: i64, to: i64) -> String {
        let what = if from == 1 { self.singular } else { self.plural };
        format!("{} of {from} {what}", (from - to).min(from))
    }
}

/// A value from which a count fell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Peak {
    /// The last entry at which the count was this high.
    at: Ts,
    value: i64,
    /// The second in which it fell.
    fell_s: u32,
}

/// How far one count fell in the last loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fall {
    /// The peak before the first of several losses that follow each other within the span.
    origin: i64,
    from: i64,
    to: i64,
    /// Whether this count is one of those that made it a loss.
    is_named: bool,
}

/// One count over time. All values are stored without `shift`, so that a shift costs the same however many peaks there are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Series {
    now: i64,
    /// The sum of the changes that are neither gain nor loss.
    shift: i64,
    /// Those since the last loss, from the oldest and highest to the newest and lowest.
    peaks: VecDeque<Peak>,
    fall: Option<Fall>,
}

impl Series {
    /// Records that the count was still the same at `previous`, and is `count` in `second`. Returns whether it fell.
    fn observe(&mut self, previous: Ts, second: u32, count: i64, within_s: u32) -> bool {
        let former = std::mem::replace(&mut self.now, count - self.shift);
        if self.now >= former {
            return false;
        }

        while self.peaks.back().is_some_and(|peak| peak.value <= former) {
            self.peaks.pop_back();
        }
        let slot = |second: u32| second / within_s.div_ceil(PEAKS_MAX).max(1);
        if self.peaks.back().is_none_or(|peak| slot(peak.fell_s) != slot(second)) {
            self.peaks.push_back(Peak {
                at: previous,
                value: former,
                fell_s: second,
            });
        }
        true
    }

    fn forget_before(&mut self, second: u32) {
        while self.peaks.front().is_some_and(|peak| peak.fell_s < second) {
            self.peaks.pop_front();
        }
    }

    /// The highest value, if the count is below it.
    fn peak(&self) -> Option<Peak> {
        self.peaks.front().copied().filter(|peak| peak.value > self.now)
    }

    fn percent_gone(&self, from: i64, to: i64) -> u64 {
        percent_gone(from + self.shift, to + self.shift)
    }

    /// The peak from which the count has declined by a loss: by itself, or on top of the last loss.
    fn lost_peak(&self, measure: &Measure, limits: LossLimits) -> Option<Peak> {
        let is_loss = |from: i64, to: i64| measure.is_loss(from + self.shift, to + self.shift, limits);
        let adds_to = |Fall { origin, to, .. }: Fall| {
            let has_grown_much = self.percent_gone(origin, self.now) >= self.percent_gone(origin, to) + GROWTH_PERCENT;
            is_loss(origin, self.now) && (has_grown_much || !is_loss(origin, to))
        };

        self.peak()
            .filter(|peak| is_loss(peak.value, self.now) || self.fall.is_some_and(adds_to))
    }

    /// Whether the last loss has grown by a percent, or by what would be a loss of its own.
    fn has_grown(&self, is_lost: bool) -> bool {
        self.fall.is_some_and(|Fall { from, to, .. }| {
            self.now < to && (is_lost || self.percent_gone(from, self.now) > self.percent_gone(from, to))
        })
    }

    fn begin_fall(&mut self, is_lost: bool) {
        let from = self.peak().map_or(self.now, |peak| peak.value);
        self.fall = Some(Fall {
            origin: self.fall.map_or(from, |earlier| earlier.origin.max(from)),
            from,
            to: self.now,
            is_named: is_lost,
        });
        self.peaks.clear();
    }

    fn extend_fall(&mut self, is_lost: bool) {
        if let Some(fall) = &mut self.fall {
            fall.is_named |= is_lost && self.now < fall.from;
            fall.to = fall.to.min(self.now);
        }
        self.peaks.clear();
    }
}

/// The last loss, while it lies within the span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reported {
    before: Ts,
    until: Ts,
    /// Whether its last entry was a drop.
    is_drop: bool,
}

/// Results of `$out` that were dropped within the span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DroppedResults {
    before: Ts,
    until: Ts,
    gone: Counts,
}

/// Watches counts for losses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossWatch {
    /// The last entry.
    at: Ts,
    series: [Series; 3],
    reported: Option<Reported>,
    dropped_results: Option<DroppedResults>,
}

impl LossWatch {
    /// The counts after the last entry.
    pub fn counts(&self) -> Counts {
        self.series.each_ref().map(|series| series.now + series.shift)
    }

    /// The sum of the changes that were neither gain nor loss.
    pub fn shifts(&self) -> Counts {
        self.series.each_ref().map(|series| series.shift)
    }

    /// Allows for what has expired, has moved between shards, or has left or entered the backup, before the counts show it.
    pub fn shift(&mut self, by: Counts) {
        for (series, change) in self.series.iter_mut().zip(by) {
            series.shift += change;
        }
    }

    /// Takes the counts after an entry whose changes are neither gain nor loss.
    pub fn excuse(&mut self, at: Ts, counts: Counts) {
        self.shift(difference(counts, self.counts()));
        self.at = at;
    }

    /// Takes the counts after the drop of a result of `$out`. That counts only if another collection goes within the span.
    pub fn excuse_result(&mut self, at: Ts, counts: Counts, limits: LossLimits) {
        let mut dropped = self.take_dropped_results(at, limits).unwrap_or(DroppedResults {
            before: self.at,
            until: at,
            gone: Counts::default(),
        });
        dropped.until = at;
        dropped.gone = difference(dropped.gone, difference(counts, self.counts()));

        self.dropped_results = Some(dropped);
        self.excuse(at, counts);
    }

    fn take_dropped_results(&mut self, at: Ts, limits: LossLimits) -> Option<DroppedResults> {
        let dropped = self.dropped_results.take()?;
        (seconds_between(dropped.until, at) <= limits.within_s).then_some(dropped)
    }

    /// Takes the counts after an entry. Returns the loss that it begins, or that it adds to.
    pub fn observe(&mut self, at: Ts, counts: Counts, limits: LossLimits) -> Option<Loss> {
        let previous = std::mem::replace(&mut self.at, at);
        let former = self.counts();
        let is_drop = counts[COLLECTIONS] < former[COLLECTIONS];

        if is_drop && let Some(dropped) = self.take_dropped_results(at, limits) {
            self.shift(dropped.gone);
            self.record(dropped.before, former, limits);
            for peak in self.series.iter_mut().flat_map(|series| &mut series.peaks) {
                peak.at = peak.at.min(dropped.before);
            }
        }
        if !self.record(previous, counts, limits) {
            return None;
        }

        self.forget_old(limits);
        self.judge(is_drop, limits)
    }

    /// Returns whether any count fell.
    fn record(&mut self, previous: Ts, counts: Counts, limits: LossLimits) -> bool {
        let mut has_fallen = false;
        for (series, count) in self.series.iter_mut().zip(counts) {
            has_fallen |= series.observe(previous, self.at.seconds(), count, limits.within_s);
        }
        has_fallen
    }

    fn forget_old(&mut self, limits: LossLimits) {
        let begin = self.at.seconds().saturating_sub(limits.within_s);
        self.reported.take_if(|reported| reported.until.seconds() < begin);
        for series in &mut self.series {
            series.forget_before(begin);
            if self.reported.is_none() {
                series.fall = None;
            }
        }
    }

    fn judge(&mut self, is_drop: bool, limits: LossLimits) -> Option<Loss> {
        let lost: [Option<Peak>; 3] =
            std::array::from_fn(|index| self.series[index].lost_peak(&MEASURES[index], limits));
        let are_lost = lost.map(|peak| peak.is_some());
        let has_grown = (self.series.iter().zip(are_lost)).any(|(series, is_lost)| series.has_grown(is_lost));

        let continued = self.reported.filter(|reported| {
            let pause_s = if is_drop || reported.is_drop {
                DROP_PAUSE_SECONDS
            } else {
                DELETION_PAUSE_SECONDS
            };
            has_grown && seconds_between(reported.until, self.at) <= pause_s
        });
        let before = match continued {
            Some(reported) => reported.before,
            None => lost.iter().flatten().map(|peak| peak.at).min()?,
        };

        for (series, is_lost) in self.series.iter_mut().zip(are_lost) {
            match continued {
                Some(_) => series.extend_fall(is_lost),
                None => series.begin_fall(is_lost),
            }
        }
        let until = self.at;
        self.reported = Some(Reported { before, until, is_drop });
        Some(Loss {
            before,
            until,
            reason: self.reason(limits),
        })
    }

    fn reason(&self, limits: LossLimits) -> String {
        let mut gone = Vec::new();
        for (series, measure) in self.series.iter().zip(&MEASURES) {
            let named = series.fall.filter(|fall| fall.is_named);
            gone.extend(named.map(|fall| measure.describe(fall.from + series.shift, fall.to + series.shift)));
        }
        format!(
            "{} disappeared at the source within {} min",
            gone.join(", "),
            limits.within_s.div_ceil(60)
        )
    }
}

fn difference(left: Counts, right: Counts) -> Counts {
    std::array::from_fn(|index| left[index] - right[index])
}

fn seconds_between(earlier: Ts, later: Ts) -> u32 {
    later.seconds().saturating_sub(earlier.seconds())
}

#[cfg(test)]
mod tests;
