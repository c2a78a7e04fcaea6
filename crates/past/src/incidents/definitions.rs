//! Finds the suspects among the changes of definitions: of collections, indexes, views and accounts. Pure.
//!
//! One such change is enough for an incident, unless a job makes it regularly. A job shows by repeating an operation on names
//! that differ only in their digits, such as the hourly drop of `report_09`, `report_10` and `report_11`.

use std::collections::BTreeMap;

use headwater_model::{Namespace, Ts};
use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::precedent::{Frequency, Precedents};
use super::suspects::Suspect;
use super::thresholds::{BATCH_PAUSE, MASS_CHANGE};
use crate::activity::MarkId;
use crate::time::{Millis, millis};

/// Changes of definitions are ordinary work if they go on for longer than this, and for longer than the history before them.
const CONTINUOUS_WORK_TIME: Millis = 300_000;

impl<'a> Precedents<'a> {
    /// The changes that take away a collection, an index, a view or an account, unless a job makes them.
    pub fn definition_suspects(&self) -> Vec<Suspect<'a>> {
        let activity = self.activity;
        let mut similar_changes = BTreeMap::<_, Vec<MarkId>>::new();
        for (series_id, series) in activity.series.iter().enumerate() {
            if !series.kind.changes_documents() {
                let name = series.kind.namespace.to_string().replace(char::is_numeric, "");
                let mark_ids = similar_changes.entry((name, series.kind.operation)).or_default();
                mark_ids.extend(activity.client_mark_ids(series_id, 0..series.marks.len()));
            }
        }

        let mut suspects = Vec::new();
        for mark_id in similar_changes
            .into_values()
            .flat_map(|mark_ids| self.without_jobs(mark_ids))
        {
            if self.is_destructive(mark_id) {
                suspects.push(Suspect {
                    harm: Some(Harm::Destruction),
                    ..self.new_suspect(vec![mark_id], Vec::new())
                });
            }
        }
        suspects.retain(|suspect| suspect.span.first > activity.since);
        suspects
    }

    /// Sorts similar changes by time, and removes those that recur regularly or go on all the time.
    fn without_jobs(&self, mut mark_ids: Vec<MarkId>) -> Vec<MarkId> {
        let activity = self.activity;
        let time = |mark_id: &MarkId| activity.mark(*mark_id).begin;
        mark_ids.sort_by_key(time);

        let mut unusual = Vec::new();
        let mut earlier_times = Vec::new();
        for action in mark_ids.chunk_by(|a, b| time(b) - time(a) <= BATCH_PAUSE) {
            let begin = time(&action[0]);
            let duration = time(&action[action.len() - 1]) - begin;
            let history_before = begin - millis(activity.begin);
            let is_continuous = duration > history_before.max(CONTINUOUS_WORK_TIME);
            if !is_continuous && Frequency::of(begin, earlier_times.iter().copied()) != Frequency::Usual {
                unusual.extend_from_slice(action);
            }

            // An action that was undone was a mistake, and does not make its repetition usual.
            if activity.reverted_by(action[0]).is_empty() {
                earlier_times.push(begin);
            }
        }
        unusual
    }

    /// Whether a change removes or alters something that applications may rely on. The drop of an index that is rebuilt does not.
    fn is_destructive(&self, mark_id: MarkId) -> bool {
        let activity = self.activity;
        let kind = activity.kind(mark_id);
        let Some(definition) = activity.definition(mark_id) else {
            // Views and accounts are documents in system collections.
            return kind.operation == Operation::Delete;
        };

        let rebuilds = |creation: MarkId| {
            activity.mark(creation).first > activity.mark(mark_id).first
                && activity.mark(creation).cause == activity.mark(mark_id).cause
                && activity.definition(creation).is_some_and(|created| {
                    created.collection == definition.collection
                        && definition.indexes.iter().all(|index| created.indexes.contains(index))
                })
        };
        match kind.operation {
            Operation::DropIndex => !activity
                .mark_ids_of(&kind.namespace, Operation::CreateIndex)
                .any(rebuilds),
            Operation::CreateIndex => definition.sets_expiry && self.has_hastened_many(mark_id),
            Operation::Drop => !definition.is_temporary && !self.drops_nothing(mark_id),
            Operation::Rename | Operation::Modify => !definition.is_temporary,
            _ => false,
        }
    }

    /// Whether a new TTL index has deleted many documents that were there before it.
    fn has_hastened_many(&self, index: MarkId) -> bool {
        let deletions = self.expiries_after(&self.new_suspect(vec![index], Vec::new()));
        let hastened = self.activity.marks(&deletions).map(|mark| u64::from(mark.hastened));
        hastened.sum::<u64>() >= MASS_CHANGE
    }

    /// Whether a drop takes only what no user has written: an empty collection that is new, or that `$out` fills or has filled.
    fn drops_nothing(&self, drop: MarkId) -> bool {
        let activity = self.activity;
        let name = &activity.kind(drop).namespace;
        let at = activity.mark(drop).first;
        if activity.dropped_database(drop).is_some() || activity.had_own_documents(name, at) {
            return false;
        }

        let results = activity.renames_to(name).map(|(filled, _)| filled);
        let Some(filled) = results.filter(|filled| *filled <= at).max() else {
            return activity.created(name, at).is_some();
        };

        // The drop of an older collection may have taken the source of the result.
        let drops = activity
            .series
            .iter()
            .filter(|series| series.kind.operation == Operation::Drop);
        let mut older =
            drops.filter(|series| series.kind.namespace != *name && !self.is_new(&series.kind.namespace, at));
        !older.any(|series| series.marks.iter().any(|mark| (filled..at).contains(&mark.first)))
    }

    /// Whether the history shows how a collection came to be, up to a position.
    fn is_new(&self, name: &Namespace, until: Ts) -> bool {
        self.activity.created(name, until).is_some() || self.activity.renames_to(name).any(|(at, _)| at <= until)
    }
}
