//! Decides what belongs to an incident. Pure.
//!
//! 1. Suspects are linked if there is proof that one action made them, such as a shared transaction. Time links only drops.
//! 2. Each set of linked suspects becomes a [`Group`]. It starts with the changes for which `evidence` speaks, and gains those that
//!    a script, a reference, an expiry or a transaction ties to them.
//! 3. Of groups that overlap, or that may be steps of one action, the clearest is kept. The others are among its left rows.
//!
//! Selecting too much takes back good writes, while a left row only asks the user. So whatever is in doubt becomes a left row.
//! The header of `incidents` defines the terms.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::{Evidence, Harm};
use headwater_protocol::past::Operation;

use super::bursts::Burst;
use super::evidence::Members;
use super::harm::is_queue;
use super::precedent::{Frequency, Precedents};
use super::sets::connected_sets;
use super::steps::Tie;
use super::suspects::Suspect;
use super::thresholds::{MARGIN, TTL_DELAY};
use crate::activity::{Mark, MarkId, MarkIds, Span, distinct_documents};
use crate::time::{Millis, PAUSE, millis};

/// Jobs drop what they have created within this time.
const SHORT_LIFETIME: Millis = 600_000;

/// The changes of one incident.
pub(super) struct Group<'a> {
    pub suspects: Vec<Suspect<'a>>,
    pub harm: Harm,
    /// Whether many of its changes are ordinary ones that cannot be separated from the rest.
    pub is_blurred: bool,
    pub members: Members,
    /// The time of its suspects, with the rest of their loop or cascade. Later expiry lies beyond it.
    pub time: Span,
    /// The certain members, and the rest of their transactions.
    pub selected: MarkIds,
    /// The rows that may belong to it, and are not selected.
    pub left: Vec<MarkIds>,
}

impl<'a> Precedents<'a> {
    /// Groups the suspects among the bursts of each series into incidents.
    pub fn groups(&self, bursts: &[Vec<Burst>]) -> Vec<Group<'a>> {
        let sets = connected_sets(
            self.suspects(bursts),
            |suspect| suspect.span,
            TTL_DELAY,
            |a, b| self.are_linked(a, b),
        );
        let all_suspects = Vec::from_iter(sets.iter().flatten());
        let blurred_bursts = bursts.iter().flatten().filter(|burst| burst.is_blurred);
        let blurred_starts = MarkIds::from_iter(blurred_bursts.map(|burst| burst.mark_ids[0]));

        let built = sets
            .iter()
            .filter_map(|set| self.build_group(set.clone(), &blurred_starts));
        let mut candidates = Vec::from_iter(built);
        candidates.sort_by_cached_key(|group| self.precedence(group));

        let mut groups: Vec<Group<'a>> = Vec::new();
        let mut taken = MarkIds::new();
        for mut group in candidates {
            if group.is_mostly(|mark_id| taken.contains(mark_id)) || groups.iter().any(|first| first.leaves(&group)) {
                continue;
            }
            taken.extend(&group.selected);
            group.left = self.left_rows(&group, &all_suspects, bursts);
            groups.push(group);
        }
        groups
    }

    /// The key by which the gravest and clearest group comes first.
    fn precedence(&self, group: &Group<'a>) -> impl Ord + use<> {
        let has_traffic = group.suspects.iter().any(|suspect| !self.is_free_of_traffic(suspect));
        let is_risky = has_traffic && group.members.are_guessed();
        let is_counter = group.suspects.iter().all(|suspect| self.repeats_documents(suspect));

        // The largest group is the most complete. But if they may have traffic, the smallest risks the fewest good writes.
        let weight = self.weight_of_group(group) as i64;
        let size_order = if is_risky { weight } else { -weight };
        (group.harm, group.is_blurred, is_risky, is_counter, size_order)
    }

    /// Whether two suspects are parts of one action.
    fn are_linked(&self, earlier: &Suspect<'a>, later: &Suspect<'a>) -> bool {
        let activity = self.activity;
        if !activity.is_uncut(earlier.span.first, later.span.first) {
            return false;
        }

        let database = activity.dropped_database(earlier.mark_ids[0]);
        let is_same_database_drop = database.is_some() && database == activity.dropped_database(later.mark_ids[0]);
        if is_same_database_drop || self.has_caused_expiry(earlier, later) {
            return true;
        }

        let is_of_definitions = !earlier.kind.changes_documents() && !later.kind.changes_documents();
        match earlier.span.gap(&later.span) {
            gap if gap > PAUSE => false,
            // The undo of a drop takes back no write, so a guess can cost none.
            _ if is_of_definitions => self.drops_new_collection(earlier) == self.drops_new_collection(later),
            _ => self.share_transactions(earlier, later) || self.share_script(earlier, later),
        }
    }

    /// Whether the transactions of one suspect made most of the other.
    fn share_transactions(&self, suspect: &Suspect<'a>, other: &Suspect<'a>) -> bool {
        let [own, theirs] = [suspect, other].map(|one| {
            let marks = self.activity.marks(&one.mark_ids);
            BTreeSet::from_iter(marks.filter_map(Mark::transaction))
        });
        2 * own.intersection(&theirs).count() > own.len().min(theirs.len())
    }

    /// Whether only the sessions of one script made both suspects.
    fn share_script(&self, earlier: &Suspect<'a>, later: &Suspect<'a>) -> bool {
        let sessions = &earlier.writers | &later.writers;
        !earlier.writers.is_disjoint(&later.writers)
            && self.scripts(&sessions, &earlier.span.join(later.span)) == sessions
    }

    /// Whether a TTL index made most of `deletions`, because of a date or a rule that `cause` has set.
    fn has_caused_expiry(&self, cause: &Suspect<'a>, deletions: &Suspect<'a>) -> bool {
        let is_caused = |mark_id: &&MarkId| self.activity.expired_because_of(**mark_id, &cause.mark_ids);
        cause.kind.namespace == deletions.kind.namespace
            && can_cause_expiry(cause)
            && 2 * self.activity.span(deletions.mark_ids.iter().filter(is_caused)).count > deletions.span.count
    }

    /// The deletions that a TTL index made because of a suspect, in however many passes.
    pub fn expiries_after(&self, cause: &Suspect<'_>) -> Vec<MarkId> {
        if !can_cause_expiry(cause) {
            return Vec::new();
        }

        let activity = self.activity;
        let deletions = activity.mark_ids_of(&cause.kind.namespace, Operation::Delete);
        Vec::from_iter(deletions.filter(|mark_id| {
            activity.expired_because_of(*mark_id, &cause.mark_ids)
                && activity.is_uncut(cause.span.first, activity.mark(*mark_id).first)
        }))
    }

    /// Whether no ordinary write can be expected among the changes of a suspect.
    fn is_free_of_traffic(&self, suspect: &Suspect<'_>) -> bool {
        let first = suspect.mark_ids[0];
        let is_rare_kind = || self.frequency_of_kind(first.series, suspect.span.begin) != Frequency::Usual;
        suspect.is_bulk || (is_rare_kind() && !self.is_of_unknown_application(self.activity.mark(first)))
    }

    /// Many sorts of requests share a counter or a lock, while the subject of a loop has one change for each document.
    fn repeats_documents(&self, suspect: &Suspect<'_>) -> bool {
        suspect.kind.changes_documents()
            && 2 * distinct_documents(self.activity.marks(&suspect.mark_ids)) <= suspect.span.count
    }

    /// Whether a suspect is the drop of a new collection, which is often a job's.
    pub fn drops_new_collection(&self, suspect: &Suspect<'_>) -> bool {
        let created = self.activity.created(&suspect.kind.namespace, suspect.span.first);
        suspect.kind.operation == Operation::Drop
            && self.activity.dropped_database(suspect.mark_ids[0]).is_none()
            && created.is_some_and(|created| suspect.span.begin - millis(created) <= SHORT_LIFETIME)
    }

    /// The members of linked suspects, the clearest first. Where earlier ones have decided about the transactions of a suspect,
    /// its guesses add no further ones.
    fn weigh_all(&self, suspects: &[Suspect<'a>]) -> Members {
        let mut weighed = Vec::from_iter(suspects.iter().map(|suspect| (suspect, self.weigh(suspect))));
        weighed.sort_by_cached_key(|(suspect, own)| {
            let has_traffic = !self.is_free_of_traffic(suspect);
            (
                own.are_guessed(),
                has_traffic,
                self.repeats_documents(suspect),
                Reverse(suspect.span.count),
            )
        });

        let mut members = Members::default();
        let mut decided = BTreeSet::new();
        for (suspect, own) in weighed {
            let transactions = self.activity.marks(&suspect.mark_ids).filter_map(Mark::transaction);
            let is_decided = 2 * transactions.filter(|id| decided.contains(id)).count() > suspect.mark_ids.len();
            if !is_decided {
                decided.extend(self.activity.marks(own.certain()).filter_map(Mark::transaction));
            }
            members.absorb(own, !is_decided);
        }
        members
    }

    /// Builds the group of linked suspects, with the related changes that do not stand out by themselves. Returns `None` if no
    /// suspect does harm, or if they are the work of a queue. `blurred_starts` has the first mark of each blurred burst.
    fn build_group(&self, suspects: Vec<Suspect<'a>>, blurred_starts: &MarkIds) -> Option<Group<'a>> {
        let harm = suspects.iter().filter_map(|suspect| suspect.harm).min()?;
        let mut members = self.weigh_all(&suspects);
        let mut mark_ids = suspects.iter().flat_map(|suspect| &suspect.mark_ids);
        let is_blurred = members.are_guessed() && mark_ids.any(|mark_id| blurred_starts.contains(mark_id));

        // The strongest evidence comes first, because steps and references skip the kinds that have members already.
        self.follow_scripts(&mut members);
        self.follow_steps(&suspects, Tie::Reference, &mut members);
        self.follow_references(&mut members);
        self.follow_steps(&suspects, Tie::Session, &mut members);
        self.follow_steps(&suspects, Tie::Time, &mut members);
        members.select(self.replacing_renames(&suspects), Evidence::Command);

        let time = self.activity.span(members.certain());
        for suspect in &suspects {
            members.select(self.expiries_after(suspect), Evidence::Expiry);
        }

        // What a worker adds while it empties its queue is ordinary work too.
        let has_queue =
            || self.has_queue(members.certain()) || members.doubtful_rows.iter().any(|row| self.has_queue(row));
        if harm == Harm::Addition && has_queue() {
            return None;
        }

        Some(Group {
            suspects,
            harm,
            is_blurred,
            time,
            selected: self.with_transactions(members.certain()),
            members,
            left: Vec::new(),
        })
    }

    /// Some changes, and the rest of their transactions.
    fn with_transactions(&self, certain: &MarkIds) -> MarkIds {
        let activity = self.activity;
        let transactions = BTreeSet::from_iter(activity.marks(certain).filter_map(|mark| mark.transaction()));
        let time = activity.span(certain);

        let mut selected = certain.clone();
        for (series_id, series) in activity.series.iter().enumerate() {
            let is_tied = |mark: &usize| {
                series.marks[*mark]
                    .transaction()
                    .is_some_and(|id| transactions.contains(&id))
            };
            selected.extend(activity.client_mark_ids(series_id, series.between(&time).filter(is_tied)));
        }
        selected
    }

    /// The changes of documents in a window, for each kind that an incident does not have yet.
    pub fn changes_of_other_kinds(&self, certain: &MarkIds, window: &Span) -> Vec<Vec<MarkId>> {
        let activity = self.activity;
        let member_series = BTreeSet::from_iter(self.with_transactions(certain).iter().map(|mark_id| mark_id.series));

        let mut others = self.changes_during(window);
        others.retain(|series_id, mark_ids| {
            mark_ids.retain(|mark_id| activity.is_uncut(activity.mark(*mark_id).first, window.first));
            !mark_ids.is_empty()
                && !member_series.contains(series_id)
                && activity.series[*series_id].kind.changes_documents()
        });
        others.into_values().collect()
    }

    /// Whether some of the changes are the deletions of a queue's worker.
    fn has_queue(&self, mark_ids: &MarkIds) -> bool {
        let mark_ids = Vec::from_iter(mark_ids.iter().copied());
        let mut kinds = mark_ids.chunk_by(|a, b| a.series == b.series);
        kinds.any(|same_kind| {
            let series = &self.activity.series[same_kind[0].series];
            series.kind.operation == Operation::Delete && is_queue(series, &self.marks(same_kind))
        })
    }

    /// The renames that made the drops among some suspects, by replacing their collections.
    fn replacing_renames(&self, suspects: &[Suspect<'a>]) -> Vec<MarkId> {
        let activity = self.activity;
        let drops = suspects
            .iter()
            .filter(|suspect| suspect.kind.operation == Operation::Drop);
        let drops = BTreeSet::from_iter(drops.map(|suspect| suspect.span.first));

        let mut found = Vec::new();
        for (series_id, series) in activity.series.iter().enumerate() {
            if series.kind.operation == Operation::Rename {
                let replacing = (0..series.marks.len()).filter(|mark| drops.contains(&series.marks[*mark].first));
                found.extend(activity.client_mark_ids(series_id, replacing));
            }
        }
        found
    }

    /// The changes of clients in the time of a span, by series. This omits the scratch collections of jobs, and the creation of a
    /// collection or index that follows a drop of that collection.
    pub fn changes_during(&self, time: &Span) -> BTreeMap<usize, Vec<MarkId>> {
        let activity = self.activity;
        let mut found = BTreeMap::new();
        for (series_id, series) in activity.series.iter().enumerate() {
            let mut mark_ids = activity.client_mark_ids(series_id, series.during(time));
            mark_ids.retain(|mark_id| activity.mark(*mark_id).first > activity.since);
            let Some(last) = mark_ids.last().map(|mark_id| activity.mark(*mark_id).last) else {
                continue;
            };

            let name = &series.kind.namespace;
            let is_dropped = |drop: MarkId| activity.mark(drop).end >= time.begin && activity.mark(drop).last < last;
            let is_made_again = matches!(series.kind.operation, Operation::Create | Operation::CreateIndex)
                && activity.mark_ids_of(name, Operation::Drop).any(is_dropped);
            if !is_made_again && !self.is_scratch(name, last) {
                found.insert(series_id, mark_ids);
            }
        }
        found
    }
}

impl Group<'_> {
    /// Whether most changes of its suspects meet a condition.
    fn is_mostly(&self, condition: impl Fn(&MarkId) -> bool) -> bool {
        let mark_ids = || self.suspects.iter().flat_map(|suspect| &suspect.mark_ids);
        2 * mark_ids().filter(|mark_id| condition(mark_id)).count() > mark_ids().count()
    }

    /// Whether another group is among the left rows, and may be a step of the same action. It then needs no incident of its own.
    fn leaves(&self, other: &Group<'_>) -> bool {
        let are_statements = self
            .suspects
            .iter()
            .chain(&other.suspects)
            .all(|suspect| suspect.is_bulk);
        let is_adjacent = are_statements && self.time.gap(&other.time) <= PAUSE;
        let is_left =
            |mark_id: &MarkId| self.selected.contains(mark_id) || self.left.iter().any(|row| row.contains(mark_id));
        (is_adjacent || run_together(&self.time, &other.time)) && other.is_mostly(is_left)
    }
}

fn can_cause_expiry(suspect: &Suspect<'_>) -> bool {
    matches!(
        suspect.kind.operation,
        Operation::Update | Operation::Modify | Operation::CreateIndex
    )
}

/// Whether two spans begin and end together, as the steps of one loop do.
fn run_together(span: &Span, other: &Span) -> bool {
    (span.begin - other.begin).abs() <= MARGIN && (span.end - other.end).abs() <= MARGIN
}
