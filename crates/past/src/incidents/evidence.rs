//! Gives each change of a suspect the [`Evidence`] for which it is selected. Pure.
//!
//! Evidence has three ranks, and a lower one never overrules a higher one:
//!
//! 1. *Proof*: the same command or transaction, an expiry that the incident has caused, or the session of a script.
//! 2. *Values*: a new value, or a reference between documents.
//! 3. A *guess* from time, pace and pooled sessions. It selects only changes of the suspect's own kind, at its own pace.
//!
//! A change without evidence is doubtful, and becomes a left row.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::{Evidence, EvidenceCount};

use super::precedent::{NEGLIGIBLE_WRITES, Precedents};
use super::suspects::Suspect;
use super::thresholds::{BULK_GAP, MARGIN, MASS_CHANGE, STATEMENT_GAP, is_nearly_all};
use crate::activity::{Activity, Mark, MarkId, MarkIds, Span};
use crate::time::Millis;

/// The pace of a suspect ends at a pause that is this many times as long as the longest one within most of its changes.
/// Pauses of seconds vary less, so beyond a `MARGIN`, twice as long is enough.
const PACE_FACTOR: Millis = 5;

/// The changes that have been found to belong to an incident.
#[derive(Default)]
pub(super) struct Members {
    evidence: BTreeMap<MarkId, Evidence>,
    /// The keys of `evidence`.
    certain: MarkIds,
    /// The changes that may belong. They become left rows, unless they are selected after all.
    pub doubtful: MarkIds,
    /// Doubtful changes that are already grouped into rows.
    pub doubtful_rows: Vec<MarkIds>,
}

impl Members {
    /// The changes that have evidence. The id of the incident is made from them.
    pub fn certain(&self) -> &MarkIds {
        &self.certain
    }

    /// Adds changes. Each keeps its strongest evidence.
    pub fn select(&mut self, mark_ids: impl IntoIterator<Item = MarkId>, evidence: Evidence) {
        for mark_id in mark_ids {
            let known = self.evidence.entry(mark_id).or_insert(evidence);
            *known = evidence.min(*known);
            self.certain.insert(mark_id);
        }
    }

    /// Adds the members of a suspect. Without `trusts_guesses`, those that only have their pace become doubtful.
    pub fn absorb(&mut self, other: Members, trusts_guesses: bool) {
        for (mark_id, evidence) in other.evidence {
            if trusts_guesses || evidence != Evidence::Pace {
                self.select([mark_id], evidence);
            } else {
                self.doubtful.insert(mark_id);
            }
        }
        self.doubtful.extend(other.doubtful);
    }

    /// Whether most members are selected by a guess.
    pub fn are_guessed(&self) -> bool {
        let guessed = self.evidence.values().filter(|evidence| **evidence == Evidence::Pace);
        2 * guessed.count() > self.evidence.len()
    }

    /// Counts the `selected` changes by their evidence. Those that are no members share a transaction with one.
    pub fn counts(&self, activity: &Activity<'_>, selected: &MarkIds) -> Vec<EvidenceCount> {
        let mut counts = BTreeMap::<Evidence, u64>::new();
        for mark_id in selected {
            let evidence = self.evidence.get(mark_id).copied().unwrap_or(Evidence::Command);
            *counts.entry(evidence).or_default() += u64::from(activity.mark(*mark_id).count);
        }
        Vec::from_iter(
            counts
                .into_iter()
                .map(|(kind, changes)| EvidenceCount { kind, changes }),
        )
    }
}

impl Precedents<'_> {
    /// The members that a suspect has by itself.
    pub fn weigh(&self, suspect: &Suspect<'_>) -> Members {
        let mut members = Members::default();
        if !suspect.kind.changes_documents() {
            members.select(suspect.mark_ids.iter().copied(), Evidence::Command);
            return members;
        }

        members.select(self.of_main_command(suspect), Evidence::Command);
        members.select(self.of_scripts(suspect), Evidence::Script);
        let is_proved = is_nearly_all(members.certain.len() as u64, suspect.mark_ids.len() as u64);

        let mut guessed = MarkIds::from_iter(self.at_own_pace(suspect));
        for series_id in BTreeSet::from_iter(suspect.mark_ids.iter().map(|mark_id| mark_id.series)) {
            let own = Vec::from_iter(suspect.mark_ids.iter().copied().filter(|id| id.series == series_id));
            let Some(value) = self.new_value(series_id, &self.marks(&own)) else {
                continue;
            };

            let mut candidates = own.clone();
            if value.is_amid_traffic && !is_proved {
                // The value decides both ways: against the guesses without it, and for what was taken for traffic.
                guessed.retain(|id| id.series != series_id || value.is_unknown_in(self.activity.mark(*id)));
                candidates = self.around(series_id, &self.activity.span(&own));
            }
            candidates.retain(|mark_id| value.is_written_by(self.activity.mark(*mark_id)));
            members.select(candidates, Evidence::NewValue);
        }

        members.select(guessed, Evidence::Pace);
        members.doubtful = MarkIds::from_iter(suspect.mark_ids.iter().copied());
        members
    }

    /// The changes of a series in the window of a span, on its side of each cut.
    fn around(&self, series_id: usize, span: &Span) -> Vec<MarkId> {
        let activity = self.activity;
        let mut mark_ids =
            activity.client_mark_ids(series_id, activity.series[series_id].during(&span.widened(MARGIN)));
        mark_ids.retain(|mark_id| activity.is_uncut(activity.mark(*mark_id).first, span.first));
        mark_ids
    }

    /// The changes of the one bulk write or transaction that made most of a suspect.
    fn of_main_command(&self, suspect: &Suspect<'_>) -> Vec<MarkId> {
        let mut commands = BTreeMap::<_, Vec<MarkId>>::new();
        for mark_id in &suspect.mark_ids {
            if let Some(command) = self.activity.mark(*mark_id).command() {
                commands.entry(command).or_default().push(*mark_id);
            }
        }

        let is_main = |mark_ids: &Vec<MarkId>| 2 * self.activity.span(mark_ids).count > suspect.span.count;
        commands.into_values().find(is_main).unwrap_or_default()
    }

    /// The changes of the sessions that began with a suspect, made many of its changes, and did no ordinary work.
    fn of_scripts(&self, suspect: &Suspect<'_>) -> Vec<MarkId> {
        let mut found = Vec::new();
        for writer in self.scripts(&suspect.writers, &suspect.span) {
            let own = suspect
                .mark_ids
                .iter()
                .filter(|id| self.activity.mark(**id).writer == writer);
            if self.activity.span(own.clone()).count >= MASS_CHANGE {
                found.extend(own);
            }
        }
        found
    }

    /// The changes of a suspect that no unusual pause separates from most others.
    fn at_own_pace(&self, suspect: &Suspect<'_>) -> Vec<MarkId> {
        let activity = self.activity;
        let mark_ids = &suspect.mark_ids;
        let majority = |longest_pause: Millis, stall_max: Millis| {
            let continues = |a: &MarkId, b: &MarkId| {
                let [mark, next] = [a, b].map(|mark_id| activity.mark(*mark_id));
                let pause = next.begin - mark.end;
                pause <= longest_pause || (pause <= stall_max && may_have_stalled(mark, next))
            };
            let mut pieces = mark_ids.chunk_by(continues);
            pieces.find(|piece| 2 * activity.span(*piece).count > suspect.span.count)
        };

        // The marks of different kinds can overlap, since the clocks of shards differ.
        let pause = |pair: &[MarkId]| (activity.mark(pair[1]).begin - activity.mark(pair[0]).end).max(0);
        let mut pauses = Vec::from_iter(mark_ids.windows(2).map(pause).chain([0]));
        pauses.sort_unstable();
        let shortest = pauses.partition_point(|pause| majority(*pause, 0).is_none());
        let usual = pauses.get(shortest).copied().unwrap_or_default();
        let limit = (PACE_FACTOR * usual).clamp(BULK_GAP, 2 * usual + MARGIN);

        // A longer stall is bridged only if traffic would hardly fall into such a time, at either end. What lies just before
        // may be the statement's own first batch, so the traffic is measured before that.
        let begin = activity.span(majority(limit, MARGIN).unwrap_or_default()).begin;
        let usual_gap = self.usual_gap(mark_ids[0].series, begin);
        let stall_max = usual_gap.map_or(MARGIN, |gap| MARGIN.min((gap * NEGLIGIBLE_WRITES / 2.0) as Millis));
        majority(limit, stall_max).unwrap_or_default().to_vec()
    }
}

/// Whether a busy server may have held up the next change: briefly, or amid a statement that continues in the order of `_id`.
fn may_have_stalled(mark: &Mark, next: &Mark) -> bool {
    let resumes_scan = mark.command().is_none() && mark.id_ascents == mark.count && next.id_ascents == next.count;
    resumes_scan || next.begin - mark.end <= STATEMENT_GAP
}
