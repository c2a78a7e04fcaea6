//! Finds the *left rows* of an incident: changes that may belong to it, but are left for the user to include or exclude. Pure.
//!
//! They have three sources: unusual changes around the incident, other suspects nearby, and the doubtful members of its group.
//! The header of `incidents` defines the other terms.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::limits;
use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::bursts::Burst;
use super::groups::Group;
use super::precedent::{Precedents, USUAL_TIMES};
use super::suspects::Suspect;
use super::thresholds::{BATCH_PAUSE, MARGIN, REQUEST_GAP, SAMPLE_MIN, STATEMENT_GAP, TTL_DELAY};
use crate::activity::{MarkId, MarkIds, Span};
use crate::kind::WHOLE;
use crate::time::PAUSE;

impl<'a> Precedents<'a> {
    /// The left rows of a group, the largest first. `suspects` and `bursts` are those of the whole search.
    pub fn left_rows(&self, group: &Group<'a>, suspects: &[&Suspect<'a>], bursts: &[Vec<Burst>]) -> Vec<MarkIds> {
        let time = group.time;
        let mut left = self.unusual_changes_around(group, &time, bursts);
        for other in suspects.iter().filter(|other| self.may_belong(other, group, &time)) {
            left.extend(&other.mark_ids);
        }

        left.extend(&group.members.doubtful);

        // Ready-made rows stay as they are, unless they overlap. All other changes are split into rows by kind.
        let mut rows: Vec<MarkIds> = Vec::new();
        for row in &group.members.doubtful_rows {
            if row.is_disjoint(&group.selected) && rows.iter().all(|other| row.is_disjoint(other)) {
                rows.push(row.clone());
            }
        }

        left.retain(|mark_id| !group.selected.contains(mark_id) && !rows.iter().any(|row| row.contains(mark_id)));
        for same_kind in Vec::from_iter(left).chunk_by(|a, b| a.series == b.series) {
            rows.extend(self.split_into_rows(same_kind, &time, &bursts[same_kind[0].series]));
        }
        rows.sort_by_cached_key(|row| Reverse(self.activity.span(row).count));
        if rows.len() > limits::SELECTED_ROWS_MAX {
            let smallest = rows.split_off(limits::SELECTED_ROWS_MAX - 1);
            rows.push(smallest.into_iter().flatten().collect());
        }
        rows
    }

    /// Whether another suspect can be a further step of the same script, or another execution of the same new job.
    fn may_belong(&self, other: &Suspect<'a>, group: &Group<'a>, time: &Span) -> bool {
        let gap = other.span.gap(time);
        let reach = if other.harm == Some(Harm::Destruction) {
            BATCH_PAUSE
        } else {
            PAUSE
        };
        let is_earlier_insert = other.kind.operation == Operation::Insert && other.span.last <= time.first;
        let is_near = gap <= reach && !is_earlier_insert;
        let is_repeated = || gap <= TTL_DELAY && group.suspects.iter().any(|own| own.kind == other.kind);

        (is_near || is_repeated()) && self.activity.is_uncut(other.span.first, time.first)
    }

    /// Splits changes of one kind into rows that a user can decide one by one: each burst, and the others before, during and after an
    /// incident. A few are split by session too, and replacements by what they changed.
    fn split_into_rows(&self, mark_ids: &[MarkId], incident: &Span, bursts: &[Burst]) -> Vec<MarkIds> {
        let mut others = MarkIds::from_iter(mark_ids.iter().copied());
        let mut burst_rows = BTreeMap::<_, MarkIds>::new();
        for (number, burst) in bursts.iter().enumerate().filter(|(_, burst)| burst.is_distinct) {
            for mark_id in burst.mark_ids.iter().filter_map(|mark_id| others.take(mark_id)) {
                let row = (number, self.activity.mark(mark_id).replaced);
                burst_rows.entry(row).or_default().insert(mark_id);
            }
        }

        let time = incident.widened(STATEMENT_GAP);
        let mut rows = BTreeMap::<_, MarkIds>::new();
        for mark_id in &others {
            let mark = self.activity.mark(*mark_id);
            let session = (others.len() < SAMPLE_MIN).then_some(mark.writer);
            let has_begun = mark.end >= time.begin;
            let has_ended = mark.begin > time.end;
            let row = (has_begun, has_ended, session, mark.replaced);
            rows.entry(row).or_default().insert(*mark_id);
        }
        burst_rows.into_values().chain(rows.into_values()).collect()
    }

    /// The changes in the window of a group that are rare, or that ordinary work hardly explains.
    fn unusual_changes_around(&self, group: &Group<'a>, time: &Span, bursts: &[Vec<Burst>]) -> MarkIds {
        let activity = self.activity;
        let mut found = MarkIds::from_iter(
            group
                .suspects
                .iter()
                .flat_map(|suspect| suspect.doubtful.iter().copied()),
        );

        let window = time.widened(MARGIN);
        for (series_id, mark_ids) in self.changes_during(&window) {
            let is_rare_peak = |burst: &&Burst| {
                let is_one_action = burst.is_distinct || burst.span.duration() <= REQUEST_GAP;
                is_one_action && burst.span.gap(&window) == 0 && self.is_rare_peak(series_id, &burst.span)
            };
            let peaks = bursts[series_id].iter().filter(is_rare_peak);
            found.extend(peaks.flat_map(|burst| burst.mark_ids.iter().chain(&burst.doubtful)));

            if self.marks_before(series_id, window.begin).len() < USUAL_TIMES {
                found.extend(mark_ids);
            } else if activity.series[series_id].kind.fields == WHOLE {
                // A replacement can be a rare edit, however usual its kind is.
                found.extend(mark_ids.into_iter().filter(|mark_id| {
                    let at = activity.mark(*mark_id).begin;
                    (at - time.begin).abs().min((at - time.end).abs()) <= STATEMENT_GAP
                }));
            }
        }

        // On a busy server, the next step of a script can be late. Amid established traffic, it shows by being new. In a short
        // history much is new, so it must share a session too.
        let nearby = time.widened(PAUSE);
        let is_established = self.has_established_traffic(nearby.begin);
        let sessions = BTreeSet::from_iter(activity.marks(&group.selected).map(|mark| mark.writer));
        let shares_session = |mark_id: &MarkId| {
            let writer = activity.mark(*mark_id).writer;
            writer.is_one_session() && sessions.contains(&writer)
        };
        for (series_id, mark_ids) in self.changes_during(&nearby) {
            if self.marks_before(series_id, nearby.begin).is_empty() {
                found.extend(
                    mark_ids
                        .into_iter()
                        .filter(|mark_id| is_established || shares_session(mark_id)),
                );
            }
        }

        self.add_surprising(group, time, bursts, &mut found);
        found
    }

    /// Adds to `found` the changes near a group that are too many for the traffic of their series, in ever wider margins.
    fn add_surprising(&self, group: &Group<'a>, time: &Span, bursts: &[Vec<Burst>], found: &mut MarkIds) {
        let activity = self.activity;
        let suspect_marks = group.suspects.iter().flat_map(|suspect| &suspect.mark_ids);
        let own_series = BTreeSet::from_iter(suspect_marks.map(|mark_id| mark_id.series));

        // The slow part of a statement, or its last batch, can be further away.
        for margin in [REQUEST_GAP, MARGIN, PAUSE, BATCH_PAUSE] {
            let time = time.widened(margin);
            for (series_id, mut mark_ids) in self.changes_during(&time) {
                mark_ids.retain(|mark_id| !group.selected.contains(mark_id) && !found.contains(mark_id));
                // Beyond the window, only the kinds of the group's own suspects count.
                if margin > MARGIN {
                    let is_uncut = |mark_id: &MarkId| activity.is_uncut(activity.mark(*mark_id).first, time.first);
                    mark_ids.retain(|mark_id| own_series.contains(&series_id) && is_uncut(mark_id));
                }

                let count = activity.span(&mark_ids).count;
                let span = Span { count, ..time };
                let has_enough_history = margin <= MARGIN || self.active_time_before(time.begin) >= time.duration();
                let is_new_kind = self.marks_before(series_id, time.begin + margin).is_empty();
                let can_compare = has_enough_history || is_new_kind;
                let are_too_many = count > 0
                    && can_compare
                    && self.is_surprising(series_id, &span)
                    && self.exceeds_traffic(series_id, &span);
                if !are_too_many {
                    continue;
                }

                // If bursts explain the excess, the other changes are traffic.
                let near = bursts[series_id]
                    .iter()
                    .filter(|burst| burst.is_distinct && burst.span.gap(&time) == 0);
                let mut burst_marks =
                    Vec::from_iter(near.flat_map(|burst| burst.mark_ids.iter().chain(&burst.doubtful)));
                burst_marks.retain(|mark_id| !group.selected.contains(mark_id) && !found.contains(mark_id));
                if burst_marks.is_empty() {
                    found.extend(mark_ids);
                } else {
                    found.extend(burst_marks);
                }
            }
        }
    }
}
