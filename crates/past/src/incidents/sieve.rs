//! Separates the changes of a burst from the ordinary traffic of the same time. Pure.
//!
//! Say that a script sets `status` to "void" in 500 orders, while customers set it to "paid" in 3 others. All 503 changes are of
//! one kind and form one segment. The 3 differ in their session and in their value, and either is enough to take them out.
//!
//! Each `keep_by_…` method tries one such criterion, the most reliable first. None may remove much more than traffic can have
//! written. Changes that are removed without certainty are recorded in [`Burst::doubtful`].
//! The header of `incidents` defines the terms.

use std::collections::{BTreeMap, BTreeSet};

use super::bursts::{Burst, have_one_value, is_bulk, is_in_id_order};
use super::precedent::{NEGLIGIBLE_WRITES, Precedents};
use super::thresholds::{
    BULK_GAP, BURST_FACTOR, CHANGES_PER_REQUEST, DEFAULT_GAP, MARGIN, MASS_CHANGE, REQUEST_GAP, STATEMENT_GAP,
};
use super::values::Part;
use crate::activity::{Mark, MarkId, Span};
use crate::kind::{Fingerprints, WHOLE};
use crate::time::Millis;

impl Precedents<'_> {
    /// Makes a burst of the marks of a segment, by taking the traffic out.
    /// A segment that is not `is_distinct` from the traffic is kept whole.
    pub fn sieve_burst(&self, mark_ids: &[MarkId], is_distinct: bool) -> Burst {
        let mut burst = Burst {
            mark_ids: mark_ids.to_vec(),
            span: self.activity.span(mark_ids),
            doubtful: Vec::new(),
            is_distinct,
            is_of_script: false,
            is_blurred: false,
        };
        if !is_distinct {
            return burst;
        }

        let series_id = mark_ids[0].series;
        let mut sieve = Sieve {
            precedents: self,
            usual_gap: self.usual_gap(series_id, burst.span.begin),
            past: self.recent_marks(series_id, burst.span.begin),
            burst: &mut burst,
        };
        sieve.keep_by_shape();
        if sieve.keep_by_command() || sieve.keep_by_script() || sieve.keep_by_new_value() {
            return burst;
        }

        sieve.keep_by_date();
        let are_paths_known = sieve.keep_by_paths();
        sieve.keep_by_usual_value();
        if sieve.is_one_scan() {
            return burst;
        }
        sieve.keep_by_pace();
        sieve.keep_by_session();

        // The burst is blurred if too much traffic probably remains in it. Some ordinary writes to the same paths are tolerated,
        // but no replacement with unknown paths, which can stand for any edit.
        let tolerated = if are_paths_known {
            MASS_CHANGE.max(burst.span.count / 10)
        } else {
            1
        };
        let taken_out = self
            .count_during(series_id, &burst.span)
            .saturating_sub(burst.span.count);
        let remaining_traffic = self.expected_traffic(series_id, &burst.span) - taken_out as f64;

        // A young history cannot say how much traffic there is, but other changes of the kind show that there is some.
        let has_others = self.activity.series[series_id].marks.len() > burst.mark_ids.len();
        let has_unknown_traffic = has_others && self.lacks_history(&burst.span);
        let has_traffic = has_unknown_traffic || remaining_traffic >= tolerated as f64;
        burst.is_blurred = has_traffic && !is_bulk(&self.marks(&burst.mark_ids));
        burst
    }
}

/// Narrows a burst by what most of its changes have in common. Unless it says otherwise, a `keep_by_…` method returns `true` if
/// it has identified the changes of the burst, so that no further criterion is needed.
struct Sieve<'a> {
    precedents: &'a Precedents<'a>,
    burst: &'a mut Burst,
    /// The ordinary time between two changes of the series, in milliseconds; `None` if it has no past.
    usual_gap: Option<f64>,
    /// The marks of the series just before the burst.
    past: &'a [&'a Mark],
}

impl Sieve<'_> {
    /// Keeps the changes whose transactions have the most common shape (set of kinds), or one that the traffic never had.
    fn keep_by_shape(&mut self) {
        let precedents = self.precedents;
        let counts = self.counts(|mark| precedents.shape(mark));
        let Some((&main_shape, _)) = counts.iter().max_by_key(|(_, count)| **count) else {
            return;
        };

        let traffic_shapes = BTreeSet::from_iter(self.past.iter().map(|mark| precedents.shape(mark)));
        let is_own =
            |mark: &Mark| precedents.shape(mark) == main_shape || !traffic_shapes.contains(&precedents.shape(mark));
        let mark_ids = self.burst.mark_ids.clone();
        let time = self.burst.span;
        if self.keep_most(is_own) && traffic_shapes.contains(&main_shape) {
            self.mark_doubtful(&mark_ids, &time);
        }
    }

    /// Keeps the changes of large bulk writes and transactions, which share a `txnNumber`.
    fn keep_by_command(&mut self) -> bool {
        let counts = self.counts(Mark::command);
        if counts
            .iter()
            .all(|(command, count)| command.is_none() || *count < MASS_CHANGE)
        {
            return false;
        }
        self.keep_most(|mark| mark.command().is_some() && counts[&mark.command()] > CHANGES_PER_REQUEST)
    }

    /// Keeps the changes of new sessions that did nothing else, as those of a script do.
    fn keep_by_script(&mut self) -> bool {
        let precedents = self.precedents;
        let counts = self.counts(|mark| mark.writer);
        let earlier_writers = BTreeSet::from_iter(self.past.iter().map(|mark| mark.writer));
        let is_of_script = |mark: &Mark| {
            counts[&mark.writer] >= MASS_CHANGE
                && precedents.is_single_purpose(mark.writer, mark.end)
                && !earlier_writers.contains(&mark.writer)
        };

        let marks = precedents.marks(&self.burst.mark_ids);
        let others = Vec::from_iter(marks.iter().filter(|mark| !is_of_script(mark)));
        let are_others_pooled = others
            .iter()
            .all(|mark| !precedents.is_single_purpose(mark.writer, mark.end));
        // In a short history, the one busy session of an application is new and has a single purpose too.
        let may_be_application = others.is_empty() && !precedents.knows_traffic(&self.burst.span);
        if !are_others_pooled || may_be_application || !self.keep(is_of_script) {
            return false;
        }
        self.burst.is_of_script = !others.is_empty();
        true
    }

    /// Keeps the time in which one date was written. A statement writes the same date everywhere, and other requests their own.
    fn keep_by_date(&mut self) {
        let marks = self.precedents.marks(&self.burst.mark_ids);
        // If nearly all changes have written the same dates, the middle one is taken to have them. 0 means no date.
        let dates = marks[marks.len() / 2].dates;
        let time = Span::of(marks.iter().copied().filter(|mark| mark.dates == dates)).widened(BULK_GAP);
        let is_common_date =
            dates != 0 && time.count >= MASS_CHANGE && time.count + CHANGES_PER_REQUEST >= self.burst.span.count;
        if !is_common_date || self.past.is_empty() {
            return;
        }

        let mark_ids = self.burst.mark_ids.clone();
        self.keep(|mark| time.gap(&Span::of([mark])) == 0);
        self.mark_doubtful(&mark_ids, &time.widened(STATEMENT_GAP));
    }

    fn is_of_unknown_application(&self) -> bool {
        let first = self.precedents.activity.mark(self.burst.mark_ids[0]);
        self.precedents.is_of_unknown_application(first)
    }

    fn is_of_replacements(&self) -> bool {
        self.precedents.activity.kind(self.burst.mark_ids[0]).fields == WHOLE
    }

    /// The number of ordinary changes that the time of the burst would have.
    fn expected_traffic(&self) -> f64 {
        self.usual_gap
            .map_or(0.0, |gap| self.burst.span.duration() as f64 / gap)
    }

    /// A generous limit for the number of ordinary changes in the burst: twice the expected number, and one more request.
    fn traffic_max(&self) -> u64 {
        CHANGES_PER_REQUEST + (2.0 * self.expected_traffic()) as u64
    }

    /// Keeps the replacements whose changed paths are too frequent to be traffic. Replacements are of one kind whatever they
    /// change. Returns whether the paths of the remaining changes are known to be the burst's.
    fn keep_by_paths(&mut self) -> bool {
        let expected = self.expected_traffic();
        let is_young = self.precedents.is_young(self.burst.span.begin);
        let lacks_traffic = || expected < NEGLIGIBLE_WRITES && !is_young && !self.is_of_unknown_application();
        if !self.is_of_replacements() || lacks_traffic() {
            return true;
        }

        let counts = self.counts(|mark| mark.replaced);
        let most = counts.values().copied().max().unwrap_or_default();
        let enough = most.min(1 + self.traffic_max());

        // Some documents had a part of the new values already, so their replacements change only some of the paths.
        let values = self.counts(|mark| mark.fingerprints);
        let common = values.iter().find(|(_, count)| 2 * **count > self.burst.span.count);
        let writes_subset = |mark: &Mark| {
            let is_within = |all: &Fingerprints| {
                mark.fingerprints
                    .iter()
                    .zip(all)
                    .all(|(own, all)| [0, *all].contains(own))
            };
            mark.fingerprints != Fingerprints::default() && common.is_some_and(|(all, _)| is_within(all))
        };

        let mark_ids = self.burst.mark_ids.clone();
        let span = self.burst.span;
        // `replaced` is 0 if the document was not read.
        let is_narrowed =
            self.keep(|mark| mark.replaced == 0 || counts[&mark.replaced] >= enough || writes_subset(mark));
        self.mark_doubtful(&mark_ids, &span);
        is_narrowed && !counts.contains_key(&0)
    }

    /// Whether one statement explains every change, so that their pace says nothing.
    fn is_one_scan(&self) -> bool {
        let marks = self.precedents.marks(&self.burst.mark_ids);
        if !self.past.is_empty() || !have_one_value(&marks) {
            return false;
        }

        let series_id = self.burst.mark_ids[0].series;
        let is_long_scan = self.precedents.scans(series_id, &marks).contains(&(0..marks.len()));
        // A uniform scan tolerates some changes out of order, which may be those of another client.
        let never_descends = marks[1..].iter().all(|mark| mark.id_ascents == mark.count);
        is_long_scan || (never_descends && self.precedents.is_uniform_scan(series_id, &marks))
    }

    /// Keeps the changes with a value that the traffic never had.
    fn keep_by_new_value(&mut self) -> bool {
        let mark_ids = self.burst.mark_ids.clone();
        let marks = self.precedents.marks(&mark_ids);
        let Some(value) = self.precedents.new_value(mark_ids[0].series, &marks) else {
            return false;
        };
        let is_known = !marks.iter().any(|mark| value.is_unknown_in(mark));
        if !value.is_amid_traffic || !is_known || !self.keep(|mark| value.is_written_by(mark)) {
            return false;
        }

        // The mistake may have computed its values, and got another one for a few documents.
        self.mark_doubtful(&mark_ids, &self.burst.span.widened(BULK_GAP));
        true
    }

    /// Keeps the changes with the prevailing value, although the traffic may write it too. That identifies nothing.
    fn keep_by_usual_value(&mut self) {
        let mark_ids = self.burst.mark_ids.clone();
        for part in Part::each() {
            self.keep_by_majority(part);
        }
        self.mark_doubtful(&mark_ids, &self.burst.span.widened(BULK_GAP));
    }

    /// Keeps the changes that have the hash of most others in one part of their values, or 0, which means unknown.
    fn keep_by_majority(&mut self, part: Part) {
        let value_of = |mark: &Mark| part.of(mark);
        let marks = self.precedents.marks(&self.burst.mark_ids);
        let Some((value, count)) = part.majority(&marks) else {
            return;
        };
        let earlier_with_value = self.past.iter().filter(|mark| value_of(mark) == value).count();

        // Where the traffic mostly writes that value too, its other values must explain those of the burst.
        let share_of_others = 1.0 - earlier_with_value as f64 / self.past.len().max(1) as f64;
        let others = (self.burst.span.count - count) as f64;
        let explained = (BURST_FACTOR * share_of_others * self.expected_traffic()).ceil();
        if share_of_others < 0.5 && others > explained.min(count as f64 / BURST_FACTOR) {
            return;
        }

        // Where nobody else makes such changes, other values amid those of a statement are its own.
        let is_alone = self.past.is_empty() && is_bulk(&marks);
        let time = Span::of(marks.into_iter().filter(|mark| value_of(mark) == value)).widened(BULK_GAP);
        let is_amid = |mark: &Mark| is_alone && time.gap(&Span::of([mark])) == 0;

        self.keep(|mark| [0, value].contains(&value_of(mark)) || is_amid(mark));
    }

    /// Removes isolated writes, which are probably traffic. The limit is the geometric mean of the burst's gap and the usual gap.
    fn keep_by_pace(&mut self) {
        let activity = self.precedents.activity;
        let mark_ids = self.burst.mark_ids.clone();
        let gap = |a: &MarkId, b: &MarkId| activity.mark(*b).begin - activity.mark(*a).end;

        let mut gaps = Vec::from_iter(mark_ids.windows(2).map(|pair| gap(&pair[0], &pair[1])));
        gaps.sort_unstable();
        // The pace is the upper quartile of the gaps. The changes within a mark count too, with gaps of 0.
        let slowest = self.burst.span.count as usize / 4;
        let pace = gaps.iter().rev().nth(slowest).copied().unwrap_or_default();
        let limit = (pace.max(BULK_GAP) as f64 * self.usual_gap.unwrap_or(DEFAULT_GAP as f64)).sqrt() as Millis;

        let has_traffic = self.usual_gap.is_some() || self.is_of_unknown_application();
        let stray_max = if has_traffic { CHANGES_PER_REQUEST } else { 1 };
        // The burst is cut at its long gaps, and the pieces that are no larger than one request are removed.
        let pieces = mark_ids.chunk_by(|a, b| gap(a, b) <= limit.max(2 * pace));
        let mut kept = Vec::from_iter(
            pieces
                .filter(|piece| activity.span(*piece).count > stray_max)
                .flatten()
                .copied(),
        );
        // Without any traffic, the isolated writes in the middle are the burst's too.
        if self.usual_gap.is_none()
            && let (Some(&first), Some(&last)) = (kept.first(), kept.last())
        {
            kept = mark_ids
                .iter()
                .copied()
                .filter(|mark_id| (first..=last).contains(mark_id))
                .collect();
        }

        self.trim_strays(&mut kept, pace, has_traffic);

        let positions = BTreeSet::from_iter(activity.marks(&kept).map(|mark| mark.first));
        if self.keep_most(|mark| positions.contains(&mark.first)) {
            // A busy server delays the writes of a loop too.
            self.mark_doubtful(&mark_ids, &self.burst.span.widened(2 * limit));
        }
    }

    /// Removes a few single writes from both ends of `kept`, if they break its pace or its order of `_id` and may be traffic.
    fn trim_strays(&self, kept: &mut Vec<MarkId>, pace: Millis, has_traffic: bool) {
        let activity = self.precedents.activity;
        let gap = |a: &MarkId, b: &MarkId| activity.mark(*b).begin - activity.mark(*a).end;
        let marks = self.precedents.marks(kept);
        let is_ordered = is_in_id_order(&marks);
        let descents: u32 = marks.iter().skip(1).map(|mark| mark.count - mark.id_ascents).sum();
        let is_out_of_step = |a: &MarkId, b: &MarkId| {
            let is_out_of_order = is_ordered && activity.mark(*b).id_ascents == 0;
            let breaks_order =
                is_out_of_order && (u64::from(descents) <= CHANGES_PER_REQUEST || gap(a, b) > REQUEST_GAP);
            gap(a, b) > STATEMENT_GAP.max(2 * pace) || breaks_order
        };
        let is_single = |mark_id: &MarkId| activity.mark(*mark_id).count == 1;

        let strays = if has_traffic { CHANGES_PER_REQUEST } else { 0 };
        for _ in 0..strays {
            if matches!(&kept[..], [first, next, ..] if is_single(first) && is_out_of_step(first, next)) {
                kept.remove(0);
            }
            if matches!(&kept[..], [.., previous, last] if is_single(last) && is_out_of_step(previous, last)) {
                kept.pop();
            }
        }
    }

    /// Keeps the busy sessions. While a loop uses one session of a pool, other requests get others. The removed changes stay
    /// doubtful, since the loop may change its session at any time.
    fn keep_by_session(&mut self) {
        let counts = self.counts(|mark| mark.writer);
        let mark_ids = self.burst.mark_ids.clone();
        let span = self.burst.span;
        let traffic_max = self.traffic_max();
        let quiet_session_changes: u64 = counts.values().filter(|count| **count <= traffic_max).sum();
        let can_be_traffic =
            self.expected_traffic() >= NEGLIGIBLE_WRITES && quiet_session_changes <= CHANGES_PER_REQUEST + traffic_max;
        if can_be_traffic && self.keep_most(|mark| counts[&mark.writer] > traffic_max) {
            self.mark_doubtful(&mark_ids, &span);
        }
    }

    /// The number of the burst's changes for each value of `key`.
    fn counts<K: Ord>(&self, key: impl Fn(&Mark) -> K) -> BTreeMap<K, u64> {
        let mut counts = BTreeMap::new();
        for mark in self.precedents.marks(&self.burst.mark_ids) {
            *counts.entry(key(mark)).or_default() += u64::from(mark.count);
        }
        counts
    }

    /// Like [`Sieve::keep`], but only if that keeps the majority of the changes.
    fn keep_most(&mut self, is_own: impl Fn(&Mark) -> bool) -> bool {
        let counts = self.counts(&is_own);
        let kept = counts.get(&true).copied().unwrap_or(0);
        let removed = counts.get(&false).copied().unwrap_or(0);
        kept > removed && self.keep(is_own)
    }

    /// Narrows the burst, unless that removes more than the traffic can have written. Returns whether it did.
    fn keep(&mut self, is_own: impl Fn(&Mark) -> bool) -> bool {
        let activity = self.precedents.activity;
        let (own, others): (Vec<MarkId>, Vec<MarkId>) = self
            .burst
            .mark_ids
            .iter()
            .partition(|mark_id| is_own(activity.mark(**mark_id)));

        let expected = self
            .usual_gap
            .map_or(0.0, |gap| self.burst.span.widened(MARGIN).duration() as f64 / gap);
        let taken_out = activity.span(&others).count as f64;
        if own.is_empty() || taken_out > BURST_FACTOR * (expected + 1.0) {
            return false;
        }

        // The removal was allowed only by the slack of one change above, so it is not certain.
        if taken_out > BURST_FACTOR * expected {
            self.burst.doubtful.extend(others);
        }
        self.burst.span = activity.span(&own);
        self.burst.mark_ids = own;
        true
    }

    /// Records the given changes as doubtful if they were removed from the burst and lie within `time`.
    fn mark_doubtful(&mut self, mark_ids: &[MarkId], time: &Span) {
        for mark_id in mark_ids {
            let is_near = time.gap(&self.precedents.activity.span([mark_id])) == 0;
            if is_near && self.burst.mark_ids.binary_search(mark_id).is_err() {
                self.burst.doubtful.push(*mark_id);
            }
        }
    }
}
