//! Recognises what is no accident: traffic, its peaks, and jobs. Pure.

use headwater_model::{Namespace, Ts};
use headwater_protocol::past::Operation;

use super::activity::Activity;
use super::series::{Episode, LONG_SECONDS, Span, chains};
use super::{DAY_SECONDS, LATE_SECONDS};
use crate::bursts::PAUSE_SECONDS;
use crate::selector::Kind;

/// A job can do this many times its usual work.
pub(super) const JOB_FACTOR: u64 = 5;
/// Schedules repeat after a multiple of this…
const SCHEDULE_SECONDS: u32 = 900;
/// …give or take this much. Two accidents are so far apart once in twenty times.
const SCHEDULE_SLACK_SECONDS: u32 = 20;
/// Traffic has changes in at least so many seconds.
const TRAFFIC_SECONDS: u32 = 3;

/// The history, with its traffic.
pub(super) struct Background<'a> {
    pub activity: &'a Activity<'a>,
    /// Changes of one kind that came one by one, without a rest.
    streams: Vec<(&'a Kind, Span)>,
    /// The peaks in them that took a while.
    peaks: Vec<(&'a Kind, Span)>,
}

impl<'a> Background<'a> {
    pub fn new(activity: &'a Activity<'a>, episodes: &[(&'a Kind, Vec<Episode>)]) -> Background<'a> {
        let (mut streams, mut peaks) = (Vec::new(), Vec::new());
        for (kind, episodes) in episodes {
            let all = chains(&activity.kinds[*kind].seconds).map(Span::sum);
            let is_stream = |span: &Span| span.seconds >= TRAFFIC_SECONDS && (span.is_paced(true) || span.seconds > 60);
            streams.extend(all.filter(is_stream).map(|span| (*kind, span)));
            let long = episodes
                .iter()
                .filter(|one| one.is_peak && one.total.seconds > PAUSE_SECONDS);
            peaks.extend(long.map(|one| (*kind, one.total)));
        }
        Background {
            activity,
            streams,
            peaks,
        }
    }

    /// Whether changes may have gone on after the end of the history.
    pub fn is_ongoing(&self, span: &Span) -> bool {
        span.last.seconds() + span.patience() >= self.activity.end.seconds()
    }

    /// Whether changes went on all the time, or recur like a job. `others` are the other episodes of their kind.
    pub fn is_regular(&self, kind: &Kind, span: &Span, others: impl Iterator<Item = Span>) -> bool {
        let activity = self.activity;
        let is_from_begin = span.first.seconds() <= activity.begin.seconds() + span.patience();
        let fills_history = span.duration() > LONG_SECONDS && span.duration() >= activity.seconds() / 5 * 4;
        let is_slow = span.seconds >= TRAFFIC_SECONDS && span.is_paced(kind.has_session);
        if fills_history || is_from_begin && (self.is_ongoing(span) && is_slow || span.duration() > LONG_SECONDS) {
            return true;
        }
        // What was taken back was no job.
        let mut alike = others.filter(|other| {
            other.count * JOB_FACTOR >= span.count
                && !other.overlaps(span)
                && activity.reverted_by(kind, other).is_empty()
        });
        let (mut number, mut all) = (1, *span);
        alike.any(|other| {
            if other.first > activity.begin {
                (number, all) = (number + 1, all.join(other));
            }
            let is_often = number > 3 || number == 3 && all.duration() > LONG_SECONDS;
            is_scheduled(other.first, span.first) || is_often && all.duration() >= activity.seconds() / 2
        })
    }

    /// Whether changes that came one by one are those of an application that began within the history. Such traffic has several
    /// kinds or sessions, which begin and end together. A script begins and ends while the traffic goes on.
    fn is_traffic(&self, kind: &Kind, span: &Span, is_of_pool: bool) -> bool {
        let others = self.streams.iter().filter(|(other, _)| *other != kind);
        let (mut is_preceded, mut is_outlasted, mut has_company) = (false, false, false);
        for (other, stream) in others {
            let patience = span.patience().max(stream.patience()) + 2;
            let lead = i64::from(span.first.seconds()) - i64::from(stream.first.seconds());
            let lag = i64::from(stream.last.seconds()) - i64::from(span.last.seconds());
            let [lead, lag] = [lead, lag].map(|seconds| if seconds.abs() > patience.into() { seconds } else { 0 });
            is_preceded |= lead > 0 && lag >= 0;
            is_outlasted |= lead > 0 && lag > 0;
            // One script can change a collection in several ways, and delete from several.
            let is_alike = (&other.namespace, other.has_session) == (&kind.namespace, kind.has_session)
                || [other.operation, kind.operation] == [Operation::Delete; 2]
                || other.namespace == kind.namespace && [other.operation, kind.operation].contains(&Operation::Delete);
            // A statement on an overloaded server is slow, and still far outruns the traffic.
            let is_statement =
                kind.operation != Operation::Insert && span.is_sweep() && span.count > JOB_FACTOR * stream.count;
            has_company |= (lead, lag) == (0, 0) && !is_alike && !is_statement && span.seconds >= TRAFFIC_SECONDS;
        }
        span.is_paced(kind.has_session)
            && if is_of_pool {
                !is_outlasted
            } else {
                has_company && !is_preceded
            }
    }

    /// Whether changes are part of such traffic, or of one of its peaks.
    pub fn is_of_application(&self, kind: &Kind, span: &Span, is_of_pool: bool) -> bool {
        let can_be_rush = span.is_paced(kind.has_session) && (is_of_pool || !kind.has_session);
        self.is_traffic(kind, span, is_of_pool) || can_be_rush && self.is_rush(kind, span)
    }

    /// Whether other traffic had a peak at the same time, as in a sale.
    pub fn is_rush(&self, kind: &Kind, span: &Span) -> bool {
        span.seconds > PAUSE_SECONDS
            && self
                .peaks
                .iter()
                .any(|(other, peak)| *other != kind && peak.overlaps(span))
    }

    /// Whether a session also did other work around a span, as those in the pool of an application do.
    pub fn is_pooled(&self, session: u128, span: &Span) -> bool {
        let all = self
            .activity
            .kinds
            .values()
            .filter_map(|series| series.sessions.get(&session));
        all.flatten().any(|other| {
            let is_longer = other.duration() > span.duration() + 2 * PAUSE_SECONDS;
            is_longer && other.seconds > PAUSE_SECONDS && other.gap(span) <= other.patience()
        })
    }

    /// Whether a job made a collection for its own use, judging by its name.
    pub fn is_scratch(&self, name: &Namespace, at: Ts) -> bool {
        let text = name.coll.to_lowercase();
        let mut words = text.split(|c: char| !c.is_alphabetic());
        words.any(|word| word.starts_with("tmp") || ["temp", "temporary", "scratch", "staging"].contains(&word))
            && self.activity.created(name, at).is_some()
    }
}

/// Whether a schedule would run a job at both positions.
fn is_scheduled(one: Ts, other: Ts) -> bool {
    let apart = one.seconds().abs_diff(other.seconds());
    let is_multiple = |period: u32, slack: u32| apart + slack >= period && (apart + slack) % period <= 2 * slack;
    is_multiple(SCHEDULE_SECONDS, SCHEDULE_SLACK_SECONDS) || is_multiple(DAY_SECONDS, LATE_SECONDS)
}
