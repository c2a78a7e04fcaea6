//! Names the changes that may belong to an incident although it does not select them, as rows that a user can decide. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::MASS;
use super::bursts::Burst;
use super::groups::{EXPIRY, Group, MARGIN, REQUEST};
use super::precedent::{HABIT, Precedents};
use super::suspects::{REST, STATEMENT_GAP, Suspect};
use crate::activity::{MarkId, MarkIds, PAUSE, Span};
use crate::kind::WHOLE;

impl<'a> Precedents<'a> {
    /// The rows that a group leaves, the largest first. `suspects` and `bursts` are those of the whole search.
    pub fn left_rows(&self, group: &Group<'a>, suspects: &[&Suspect<'a>], bursts: &[Vec<Burst>]) -> Vec<MarkIds> {
        let time = group.time;
        let mut left = self.unusual_around(group, &time, bursts);
        for other in suspects.iter().filter(|other| self.may_belong(other, group, &time)) {
            left.extend(&other.mark_ids);
        }

        left.extend(&group.members.doubtful);

        let mut rows: Vec<MarkIds> = Vec::new();
        for row in &group.members.doubtful_rows {
            if row.is_disjoint(&group.selected) && rows.iter().all(|other| row.is_disjoint(other)) {
                rows.push(row.clone());
            }
        }

        left.retain(|mark_id| !group.selected.contains(mark_id) && !rows.iter().any(|row| row.contains(mark_id)));
        for of_kind in Vec::from_iter(left).chunk_by(|a, b| a.series == b.series) {
            rows.extend(self.split_into_rows(of_kind, &time, &bursts[of_kind[0].series]));
        }
        rows.sort_by_cached_key(|row| Reverse(self.activity.span(row).count));
        rows
    }

    /// Whether another suspect can be a further step of the same script, or another execution of the same new job.
    fn may_belong(&self, other: &Suspect<'a>, group: &Group<'a>, time: &Span) -> bool {
        let gap = other.span.gap(time);
        let reach = if other.harm == Some(Harm::Destruction) {
            REST
        } else {
            PAUSE
        };
        let is_earlier_insert = other.kind.operation == Operation::Insert && other.span.last <= time.first;
        let is_near = gap <= reach && !is_earlier_insert;
        let is_repeated = || gap <= EXPIRY && group.suspects.iter().any(|own| own.kind == other.kind);

        (is_near || is_repeated()) && self.activity.is_uncut(other.span.first, time.first)
    }

    /// Splits changes of one kind into rows that a user can decide one by one: each burst, and the others before, during and after an
    /// incident. A few are split by session too, and replacements by what they changed.
    fn split_into_rows(&self, mark_ids: &[MarkId], incident: &Span, bursts: &[Burst]) -> Vec<MarkIds> {
        let mut others = MarkIds::from_iter(mark_ids.iter().copied());
        let mut of_bursts = BTreeMap::<_, MarkIds>::new();
        for (number, burst) in bursts.iter().enumerate().filter(|(_, burst)| burst.is_distinct) {
            for mark_id in burst.mark_ids.iter().filter_map(|mark_id| others.take(mark_id)) {
                let row = (number, self.activity.mark(mark_id).replaced);
                of_bursts.entry(row).or_default().insert(mark_id);
            }
        }

        let time = incident.widened(STATEMENT_GAP);
        let mut rows = BTreeMap::<_, MarkIds>::new();
        for mark_id in &others {
            let mark = self.activity.mark(*mark_id);
            let session = (others.len() < MASS as usize).then_some(mark.writer);
            let row = (mark.end >= time.begin, mark.begin > time.end, session, mark.replaced);
            rows.entry(row).or_default().insert(*mark_id);
        }
        of_bursts.into_values().chain(rows.into_values()).collect()
    }

    /// The changes in the seconds of a group that are rare, or that ordinary work hardly explains.
    fn unusual_around(&self, group: &Group<'a>, time: &Span, bursts: &[Vec<Burst>]) -> MarkIds {
        let activity = self.activity;
        let mut found = MarkIds::from_iter(
            group
                .suspects
                .iter()
                .flat_map(|suspect| suspect.doubtful.iter().copied()),
        );

        let seconds = time.widened(MARGIN);
        for (series, mark_ids) in self.around(&seconds) {
            let is_record = |burst: &&Burst| {
                let is_one_action = burst.is_distinct || burst.span.duration() <= REQUEST;
                is_one_action && burst.span.gap(&seconds) == 0 && self.is_record(series, &burst.span)
            };
            let records = bursts[series].iter().filter(is_record);
            found.extend(records.flat_map(|burst| burst.mark_ids.iter().chain(&burst.doubtful)));

            if self.past(series, seconds.begin).len() < HABIT {
                found.extend(mark_ids);
            } else if activity.series[series].kind.fields == WHOLE {
                // A replacement can be a rare edit, however usual its kind is.
                found.extend(mark_ids.into_iter().filter(|mark_id| {
                    let at = activity.mark(*mark_id).begin;
                    (at - time.begin).abs().min((at - time.end).abs()) <= STATEMENT_GAP
                }));
            }
        }

        // On a busy server, the next step of a script can be late. Amid established traffic, it shows by being new.
        let nearby = time.widened(PAUSE);
        if self.observed(nearby.begin) >= REST {
            let new = self
                .around(&nearby)
                .into_iter()
                .filter(|(series, _)| self.past(*series, nearby.begin).is_empty());
            found.extend(new.flat_map(|(_, mark_ids)| mark_ids));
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
        for margin in [REQUEST, MARGIN, PAUSE, REST] {
            let time = time.widened(margin);
            for (series, mut mark_ids) in self.around(&time) {
                mark_ids.retain(|mark_id| !group.selected.contains(mark_id) && !found.contains(mark_id));
                if margin > MARGIN {
                    let is_uncut = |mark_id: &MarkId| activity.is_uncut(activity.mark(*mark_id).first, time.first);
                    mark_ids.retain(|mark_id| own_series.contains(&series) && is_uncut(mark_id));
                }

                let count = activity.span(&mark_ids).count;
                let has_past = margin <= MARGIN || self.observed(time.begin) >= time.duration();
                let is_new = self.past(series, time.begin + margin).is_empty();
                let span = Span { count, ..time };
                if count == 0
                    || !(has_past || is_new)
                    || !self.is_surprising(series, &span)
                    || !self.exceeds_traffic(series, &span)
                {
                    continue;
                }

                // Amid traffic, only a burst is unusual.
                let near = bursts[series]
                    .iter()
                    .filter(|burst| burst.is_distinct && burst.span.gap(&time) == 0);
                let mut of_bursts = Vec::from_iter(near.flat_map(|burst| burst.mark_ids.iter().chain(&burst.doubtful)));
                of_bursts.retain(|mark_id| !group.selected.contains(mark_id) && !found.contains(mark_id));
                if of_bursts.is_empty() {
                    found.extend(mark_ids);
                }
                found.extend(of_bursts);
            }
        }
    }
}
