//! Tells the session of a script from those of an application's pool. Pure.
//!
//! A driver lends one session to many requests, so a shared session alone is a guess. But a session that begins with an incident,
//! and does no ordinary work, belongs to whoever caused it.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::Evidence;
use headwater_protocol::past::Operation;

use super::evidence::Members;
use super::precedent::Precedents;
use super::thresholds::{MARGIN, MASS_CHANGE};
use crate::activity::{MarkId, Span};
use crate::sessions::Writer;

impl Precedents<'_> {
    /// Those of some sessions that belong to a script which ran in the time of a span.
    pub fn scripts(&self, sessions: &BTreeSet<Writer>, time: &Span) -> BTreeSet<Writer> {
        let work = self.work_of_new_sessions(sessions, time);
        let scripts = work.into_iter().filter(|(_, work)| self.is_of_script(work, time));
        scripts.map(|(writer, _)| writer).collect()
    }

    /// Adds the other work of the members' sessions that began with them. It is doubtful unless those belong to a script.
    pub fn follow_scripts(&self, members: &mut Members) {
        let activity = self.activity;
        let time = activity.span(members.certain());
        let sessions = BTreeSet::from_iter(activity.marks(members.certain()).map(|mark| mark.writer));
        let damaged = BTreeSet::from_iter(
            members
                .certain()
                .iter()
                .map(|mark_id| &activity.kind(*mark_id).namespace),
        );

        for mut work in self.work_of_new_sessions(&sessions, &time).into_values() {
            // A pool opens further sessions for a rush of requests, and then lends them to others.
            let own_members = work.iter().filter(|mark_id| members.certain().contains(mark_id));
            let is_of_script = activity.span(own_members).count >= MASS_CHANGE && self.is_of_script(&work, &time);
            // To undo an earlier insert would delete the very documents that the user wants back.
            work.retain(|mark_id| {
                let kind = activity.kind(*mark_id);
                let is_earlier_insert =
                    kind.operation == Operation::Insert && activity.mark(*mark_id).last < time.first;
                !(is_earlier_insert && damaged.contains(&kind.namespace))
            });

            if is_of_script {
                work.retain(|mark_id| !members.certain().contains(mark_id));
                members.select(work, Evidence::Script);
            } else {
                members.doubtful.extend(work);
            }
        }
    }

    /// The changes in the window of a span, for each of some sessions that had made none before. They are sorted by series.
    fn work_of_new_sessions(&self, sessions: &BTreeSet<Writer>, time: &Span) -> BTreeMap<Writer, Vec<MarkId>> {
        let window = time.widened(MARGIN);
        let new = sessions
            .iter()
            .filter(|writer| self.is_new_session(**writer, window.begin));
        let mut work = BTreeMap::from_iter(new.map(|writer| (*writer, Vec::new())));
        // In a short history, the sessions of a pool are new too.
        if work.is_empty() || !self.has_established_traffic(time.begin) {
            return BTreeMap::new();
        }

        for mark_id in self.changes_during(&window).into_values().flatten() {
            let mark = self.activity.mark(mark_id);
            if let Some(own) = work.get_mut(&mark.writer)
                && self.activity.is_uncut(mark.first, time.first)
            {
                own.push(mark_id);
            }
        }
        work
    }

    /// Whether the work of a session has no ordinary request: each of its kinds is new, or far above its traffic.
    fn is_of_script(&self, work: &[MarkId], time: &Span) -> bool {
        let window = time.widened(MARGIN);
        work.chunk_by(|a, b| a.series == b.series).all(|same_kind| {
            let series_id = same_kind[0].series;
            let count = self.activity.span(same_kind).count;
            let is_surge = count >= MASS_CHANGE && self.exceeds_traffic(series_id, &Span { count, ..window });
            is_surge || self.marks_before(series_id, window.begin).is_empty()
        })
    }
}
