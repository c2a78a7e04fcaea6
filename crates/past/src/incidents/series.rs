//! Counts of changes over time, and the episodes in them. Pure.

use std::ops::Range;

use headwater_model::Ts;
use headwater_protocol::past::Operation;

use super::MASS;
use crate::bursts::PAUSE_SECONDS;
use crate::selector::Kind;

/// Changes further apart belong to different episodes. Scripts rest for seconds between batches, and jobs run at most every minute.
pub(super) const REST_SECONDS: u32 = 30;
/// A peak has this many times the usual rate, which ordinary fluctuation does not reach.
const PEAK_FACTOR: u64 = 10;
/// Changes in each second from which on they come from one statement or bulk write. A client that waits for each reply is slower.
const BULK_RATE: u64 = 200;
/// Batches and statements take less than this, and jobs that repeat take longer to show it.
pub(super) const LONG_SECONDS: u32 = 600;

/// Some changes of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub count: u64,
    pub first: Ts,
    pub last: Ts,
    /// The number of seconds that have any of them.
    pub seconds: u32,
    /// The most that one second has, if it was counted by seconds.
    pub busiest: u64,
    /// How many have a higher `_id` than the change of their kind before them.
    pub ascents: u64,
    /// Two bits for each document, which shows whether there are one, a few or many.
    pub keys: u64,
    /// The hash of the values that most updates wrote, if any has a majority…
    pub value: u32,
    /// …and by how many these outnumber all others, at least (the majority vote of Boyer and Moore).
    pub lead: u64,
    pub is_in_transactions: bool,
    /// Whether the options of the search select any of them.
    pub is_searched: bool,
}

impl Span {
    pub fn join(self, other: Span) -> Span {
        let (first, last) = (self.first.min(other.first), self.last.max(other.last));
        let shared = u32::from(self.last.seconds() == other.first.seconds());
        Span {
            count: self.count + other.count,
            first,
            last,
            seconds: (self.seconds + other.seconds - shared).min(last.seconds() - first.seconds() + 1),
            busiest: if first.seconds() == last.seconds() {
                self.count + other.count
            } else {
                self.busiest.max(other.busiest)
            },
            ascents: self.ascents + other.ascents,
            keys: self.keys | other.keys,
            value: if self.lead >= other.lead {
                self.value
            } else {
                other.value
            },
            lead: if self.value == other.value {
                self.lead + other.lead
            } else {
                self.lead.abs_diff(other.lead)
            },
            is_in_transactions: self.is_in_transactions && other.is_in_transactions,
            is_searched: self.is_searched || other.is_searched,
        }
    }

    pub fn sum<'a>(spans: impl IntoIterator<Item = &'a Span>) -> Span {
        spans.into_iter().copied().reduce(Span::join).unwrap_or_default()
    }

    /// The seconds from the first to the last, both included.
    pub fn duration(&self) -> u32 {
        self.last.seconds() - self.first.seconds() + 1
    }

    /// The seconds between two spans; 0 if they overlap.
    pub fn gap(&self, other: &Span) -> u32 {
        let (begin, end) = (self.first.max(other.first), self.last.min(other.last));
        begin.seconds().saturating_sub(end.seconds())
    }

    pub fn overlaps(&self, other: &Span) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// A pause of this length does not show that the changes have ended.
    pub fn patience(&self) -> u32 {
        (4 * u64::from(self.duration()) / self.count.max(1)).max(3) as u32
    }

    /// Whether the changes follow the order of `_id`, as a scan of a collection mostly does.
    pub fn is_sweep(&self) -> bool {
        10 * self.ascents >= 9 * self.count
    }

    /// Whether more changes follow the order of `_id` than chance explains: by 3.5 standard deviations, which needs five changes.
    fn is_ordered(&self) -> bool {
        let excess = self.ascents as f64 - self.count as f64 / 2.0;
        4 * self.ascents >= 3 * self.count && excess >= (self.count as f64 + 1.0).sqrt()
    }

    /// Whether these changes can be more of a statement, judging by their values.
    fn fits(&self, statement: &Span) -> bool {
        2 * statement.lead <= statement.count || self.value == statement.value
    }

    /// Changes in each second that has any.
    fn rate(&self) -> u64 {
        self.count / u64::from(self.seconds)
    }

    /// Whether the changes came one by one, as from an application or a loop. Statements have no session, and take a few seconds
    /// or have a very busy one.
    pub fn is_paced(&self, has_session: bool) -> bool {
        let is_long = self.seconds > PAUSE_SECONDS || self.seconds >= 3 && !self.is_sweep();
        self.count < BULK_RATE * u64::from(self.seconds)
            && (has_session || is_long && self.busiest < BULK_RATE.min(self.count * 2 / 3))
    }
}

/// Changes of one kind that stand apart from those before and after them.
pub(super) struct Episode {
    /// Its places in the series. Other changes lie between them.
    pub parts: Vec<Range<usize>>,
    pub total: Span,
    /// Whether it rises out of traffic of its kind.
    pub is_peak: bool,
}

/// Splits a series, whose spans are in order, at its rests.
pub(super) fn chains(series: &[Span]) -> impl Iterator<Item = &[Span]> {
    series.chunk_by(|a, b| a.gap(b) <= REST_SECONDS)
}

/// The seconds at which a busy server ran a statement slowly: they adjoin a peak, and go on in the order of `_id`. A worker that
/// always writes in that order is no statement.
fn slow_seconds(series: &[Span], peak: u64, begin: Ts) -> Vec<usize> {
    let is_high = |n: &usize| series[*n].rate() >= peak;
    let marked = Vec::from_iter((0..series.len()).filter(|n| is_high(n) || series[*n].is_ordered()));
    let runs = marked.chunk_by(|a, b| series[*a].gap(&series[*b]) <= PAUSE_SECONDS);
    let (runs, of_workers): (Vec<_>, Vec<_>) = runs.partition(|run| run.iter().any(is_high));
    let of_workers: usize = of_workers.iter().map(|run| run.len()).sum();
    let mut found = Vec::new();
    for run in runs {
        let (high, slow): (Vec<usize>, Vec<usize>) = run.iter().partition(|n| is_high(n));
        let bulk = Span::sum(high.iter().map(|n| &series[*n]));
        let has_begun = series[run[0]].first.seconds() > begin.seconds() + 1;
        if has_begun && bulk.is_ordered() && slow.len() > of_workers && slow.len() <= LONG_SECONDS as usize {
            found.extend(slow.into_iter().filter(|n| series[*n].fits(&bulk)));
        }
    }
    found
}

/// The episodes of a series that has one span for each second: its peaks, and whatever has a rest before and after it. The
/// history lies between `begin` and `end`.
pub(super) fn episodes(kind: &Kind, series: &[Span], [begin, end]: [Ts; 2]) -> Vec<Episode> {
    let mut rates: Vec<u64> = series.iter().map(Span::rate).collect();
    rates.sort_unstable();
    // The median could be the accident's own rate.
    let peak = rates.get(rates.len() / 4).map_or(0, |usual| usual * PEAK_FACTOR);
    // Applications insert in the order of `_id` too.
    let can_be_statement = kind.operation != Operation::Insert;
    let slow = if can_be_statement {
        slow_seconds(series, peak, begin)
    } else {
        Vec::new()
    };
    let episode = |parts: Vec<Range<usize>>, is_peak| Episode {
        total: Span::sum(parts.iter().flat_map(|part| &series[part.clone()])),
        parts,
        is_peak,
    };
    let (mut found, mut next) = (Vec::new(), 0);
    for chain in chains(series) {
        let all = next..next + chain.len();
        next = all.end;
        let is_high = |n: &usize| series[*n].rate() >= peak || slow.binary_search(n).is_ok();
        let high: Vec<usize> = all.clone().filter(is_high).collect();
        let is_near = |n: usize, seconds: u32| {
            let next = high.partition_point(|other| *other < n);
            let mut near = high[next.saturating_sub(1)..].iter().take(2);
            near.any(|other| series[*other].gap(&series[n]) <= seconds)
        };
        let mut quiet: Vec<u64> = all
            .clone()
            .filter(|n| !is_near(*n, 1))
            .map(|n| series[n].count)
            .collect();
        quiet.sort_unstable();
        // A few small changes after the bulk are its tail. Traffic comes before it too.
        let most = if high.first() == Some(&all.start) {
            2 * REST_SECONDS
        } else {
            PAUSE_SECONDS
        };
        // A statement that follows an index has no order. It is still fast, and has an end; traffic is also there at other times.
        let (whole, bulk) = (Span::sum(chain), Span::sum(high.iter().map(|n| &series[*n])));
        let is_statement = can_be_statement
            && !kind.has_session
            && quiet.get(quiet.len() / 2).is_some_and(|count| *count >= MASS)
            && Span::sum(chain.iter().filter(|span| span.rate() < peak)).fits(&bulk)
            && whole.first.seconds() > begin.seconds() + 1
            && whole.last.seconds() + whole.patience() < end.seconds()
            && whole.duration() <= LONG_SECONDS
            && rates.len() - rates.partition_point(|rate| *rate < MASS) < 2 * chain.len();
        if high.is_empty() {
            found.push(episode(vec![all], false));
        } else if is_statement || quiet.len() <= most as usize {
            // Single writes of other values, apart from the bulk, are somebody else's.
            let is_alike = |span: &Span| span.value == bulk.value && bulk.value != 0 && 2 * bulk.lead > bulk.count;
            let own = all.filter(|n| {
                is_near(*n, if series[*n].is_sweep() { PAUSE_SECONDS } else { 1 })
                    || series[*n].count > 2
                    || is_alike(&series[*n])
            });
            let own: Vec<usize> = own.collect();
            let parts = own
                .chunk_by(|a, b| a + 1 == *b)
                .map(|run| run[0]..run[run.len() - 1] + 1);
            found.push(episode(parts.collect(), false));
        } else {
            // A statement can begin in the last moment of a second, and end in the first.
            let is_raised = |n: usize| is_near(n, 1) && series[n].count > quiet[quiet.len() * 9 / 10];
            for peaks in high.chunk_by(|a, b| series[*a].gap(&series[*b]) <= REST_SECONDS) {
                let runs = peaks.chunk_by(|a, b| series[*a].gap(&series[*b]) <= PAUSE_SECONDS);
                let parts = runs.map(|run| {
                    let (first, next) = (run[0], run[run.len() - 1] + 1);
                    first - usize::from(first > all.start && is_raised(first - 1))
                        ..next + usize::from(next < all.end && is_raised(next))
                });
                found.push(episode(parts.collect(), true));
            }
        }
    }
    found
}

/// How many changes a series usually has within `seconds`, judging by its small spans outside of `unusual`.
pub(super) fn usual_count(series: &[Span], unusual: &Span, seconds: u32) -> f64 {
    let is_usual = |span: &&Span| !span.overlaps(unusual) && span.count * 5 < unusual.count;
    let usual = Span::sum(series.iter().filter(is_usual));
    if usual.seconds < 3 {
        return 0.0;
    }
    let within = if usual.overlaps(unusual) { unusual.duration() } else { 0 };
    usual.count as f64 * f64::from(seconds) / f64::from(usual.duration().saturating_sub(within).max(usual.seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts of the episodes in consecutive seconds of updates from second 100 on, each with its count and value.
    fn episode_counts(seconds: &[(u64, u32)], is_ordered: bool, history: [u32; 2]) -> Vec<u64> {
        let span = |(&(count, value), second): (&(u64, u32), u32)| Span {
            count,
            first: Ts::new(second, 1),
            last: Ts::new(second, count as u32),
            seconds: 1,
            busiest: count,
            ascents: if is_ordered { count } else { count / 2 },
            value,
            lead: count,
            ..Span::default()
        };
        let kind = Kind {
            namespace: headwater_model::Namespace::new("shop", "users"),
            operation: Operation::Update,
            has_session: false,
            fields: "tier".to_owned(),
        };
        let series = Vec::from_iter(seconds.iter().zip(100..).map(span));
        let found = episodes(&kind, &series, history.map(|second| Ts::new(second, 0)));
        found.iter().map(|episode| episode.total.count).collect()
    }

    #[test]
    fn a_statement_that_a_busy_server_slows_down_is_no_traffic_with_a_peak() {
        let (ended, running, always) = ([0, 200], [0, 114], [100, 114]);
        for (slow, is_ordered, history, count, case) in [
            ((500, 7), true, running, 18_000, "in order"),
            ((20, 7), true, running, 12_240, "in order, and very slow"),
            ((500, 7), false, ended, 18_000, "by an index"),
            ((500, 8), true, ended, 12_000, "other values"),
            ((20, 7), true, always, 12_000, "a worker"),
            ((500, 7), false, running, 12_000, "new traffic"),
        ] {
            let seconds = [&[slow; 6][..], &[(6000, 7); 2], &[slow; 6]].concat();
            assert_eq!(episode_counts(&seconds, is_ordered, history), [count], "{case}");
        }
    }
}
