//! Decides what belongs to an incident. Pure.
//!
//! 1. Suspects that are parts of one action are linked, such as a `deleteMany` and the inserts that refill its collection.
//! 2. Each set of linked suspects becomes a [`Group`]. It starts with the changes of its clearest suspects, the *leads*, and gains
//!    the changes that a script, a loop, a reference, a session or a transaction ties to them.
//! 3. Of groups that overlap, one is kept.
//!
//! Selecting too much takes back good writes, while a left row only asks the user. So whatever is in doubt becomes a left row.
//! The header of `incidents` defines the terms.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::bursts::Burst;
use super::harm::is_queue;
use super::precedent::{Frequency, Precedents, is_negligible};
use super::sets::connected_sets;
use super::steps::Tie;
use super::suspects::Suspect;
use super::thresholds::{MARGIN, SAMPLE_MIN, TTL_DELAY, is_nearly_all};
use crate::activity::{MarkId, MarkIds, Millis, PAUSE, Span, distinct_documents, millis};
use crate::change_set::Writer;
use crate::kind::are_related;

/// Jobs drop what they have created within this time.
const SHORT_LIFETIME: Millis = 600_000;

/// The changes that have been found to belong to an incident.
#[derive(Default)]
pub(super) struct Members {
    /// The changes that certainly belong. The id of the incident is made from them.
    pub certain: MarkIds,
    /// The changes that may belong. They become left rows, unless they are selected after all.
    pub doubtful: MarkIds,
    /// Doubtful changes that are already grouped into rows.
    pub doubtful_rows: Vec<MarkIds>,
}

/// The changes of one incident.
pub(super) struct Group<'a> {
    pub suspects: Vec<Suspect<'a>>,
    pub harm: Harm,
    /// Whether many of its changes are ordinary ones that cannot be separated from the rest.
    pub is_blurred: bool,
    pub members: Members,
    /// The time of its suspects, with the rest of their loop or cascade.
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

        let mut groups = Vec::new();
        let all_suspects = Vec::from_iter(sets.iter().flatten());
        let blurred_bursts = bursts.iter().flatten().filter(|burst| burst.is_blurred);
        let blurred_starts = MarkIds::from_iter(blurred_bursts.map(|burst| burst.mark_ids[0]));
        for mut group in sets
            .iter()
            .filter_map(|suspects| self.build_group(suspects.clone(), &blurred_starts))
        {
            group.left = self.left_rows(&group, &all_suspects, bursts);
            groups.push(group);
        }

        self.without_overlaps(groups)
    }

    /// Groups overlap if their suspects share transactions or a session. This keeps the gravest and clearest group, and drops one
    /// whose suspects are mostly taken already.
    fn without_overlaps(&self, mut groups: Vec<Group<'a>>) -> Vec<Group<'a>> {
        groups.sort_by_cached_key(|group| {
            let is_free_of_traffic = group.suspects.iter().all(|suspect| self.is_free_of_traffic(suspect));
            let size = group.selected.len() as i64;
            // Without traffic, the largest group is the most complete. With traffic, the smallest risks the fewest good writes.
            let size_order = if is_free_of_traffic { -size } else { size };
            (group.harm, !is_free_of_traffic, size_order)
        });

        let mut taken = MarkIds::new();
        groups.retain(|group| {
            let suspect_marks = || group.suspects.iter().flat_map(|suspect| &suspect.mark_ids);
            let taken_count = suspect_marks().filter(|mark_id| taken.contains(mark_id)).count();
            let is_new = 2 * taken_count <= suspect_marks().count();
            if is_new {
                taken.extend(&group.selected);
            }
            is_new
        });
        groups
    }

    /// Whether two suspects are parts of one action.
    fn are_linked(&self, earlier: &Suspect<'a>, later: &Suspect<'a>) -> bool {
        let activity = self.activity;
        if !activity.is_uncut(earlier.span.first, later.span.first) {
            return false;
        }

        let database = activity.dropped_database(earlier.mark_ids[0]);
        let is_same_database_drop = database.is_some() && database == activity.dropped_database(later.mark_ids[0]);
        let is_same_collection = earlier.kind.namespace == later.kind.namespace;
        let can_cause_expiry = matches!(earlier.kind.operation, Operation::Update | Operation::Modify);
        let caused_expiry = is_same_collection && can_cause_expiry && self.is_early_expiry(later);
        if is_same_database_drop || caused_expiry || self.are_of_one_loop(earlier, later) {
            return true;
        }

        match (earlier.kind.operation, later.kind.operation) {
            (Operation::Insert, Operation::Insert) => {
                share_session(earlier, later)
                    && earlier.span.gap(&later.span) <= MARGIN
                    && self.is_free_of_traffic(earlier)
                    && self.is_free_of_traffic(later)
            }
            (Operation::Insert, _) => self.inserts_belong_to(earlier, later),
            (_, Operation::Insert) => self.inserts_belong_to(later, earlier),
            _ => self.are_consecutive_steps(earlier, later),
        }
    }

    /// Whether two suspects, neither of which inserts, follow each other closely and do the same work or have the same author.
    fn are_consecutive_steps(&self, earlier: &Suspect<'a>, later: &Suspect<'a>) -> bool {
        // A suspect that destroys nothing is only linked to an action right beside it.
        let are_grave = [earlier, later]
            .iter()
            .all(|suspect| suspect.harm == Some(Harm::Destruction));
        let max_gap = if are_grave { PAUSE } else { MARGIN };
        let is_repetition = earlier.kind == later.kind && earlier.kind.changes_documents();
        if earlier.span.gap(&later.span) > max_gap || is_repetition {
            return false;
        }

        let is_same_work =
            earlier.kind.is_sibling_of(later.kind) && are_related(&earlier.kind.fields, &later.kind.fields);
        let lack_sessions = !earlier.kind.has_session && !later.kind.has_session;
        let are_statements =
            earlier.is_bulk && later.is_bulk && self.drops_new_collection(earlier) == self.drops_new_collection(later);
        let are_free_of_traffic = self.is_free_of_traffic(earlier) && self.is_free_of_traffic(later);
        let seem_one_client = lack_sessions && (are_statements || run_together(earlier, later));
        let have_same_author = share_session(earlier, later) || seem_one_client;
        (are_grave && is_same_work) || (are_free_of_traffic && have_same_author)
    }

    /// Whether two suspects begin and end together, and take turns in between.
    fn are_of_one_loop(&self, suspect: &Suspect<'a>, other: &Suspect<'a>) -> bool {
        if !run_together(suspect, other) || !self.knows_traffic(&suspect.span.join(other.span)) {
            return false;
        }

        // A turn is a gap between the changes of `other` in which `suspect` has a change.
        let theirs = self.marks(&other.mark_ids);
        let own = self.activity.marks(&suspect.mark_ids);
        let turns = BTreeSet::from_iter(own.map(|mark| theirs.partition_point(|their| their.first < mark.first)));
        turns.len() >= SAMPLE_MIN
    }

    /// Whether `inserts` refill what `other` has emptied, or alternate with its changes.
    fn inserts_belong_to(&self, inserts: &Suspect<'a>, other: &Suspect<'a>) -> bool {
        let refills = inserts.kind.namespace == other.kind.namespace
            && matches!(other.kind.operation, Operation::Delete | Operation::Drop)
            && inserts.span.first > other.span.first
            && inserts.span.gap(&other.span) <= PAUSE;
        let alternates = run_together(inserts, other) && !inserts.writers.is_disjoint(&other.writers);
        (refills || alternates) && self.is_free_of_traffic(inserts)
    }

    /// Whether no ordinary write can be expected among the changes of a suspect.
    fn is_free_of_traffic(&self, suspect: &Suspect<'_>) -> bool {
        suspect.is_bulk || self.frequency_of_kind(suspect.mark_ids[0].series, suspect.span.begin) != Frequency::Usual
    }

    /// Whether a TTL index made most of the deletions, because of a new date or rule.
    fn is_early_expiry(&self, suspect: &Suspect<'_>) -> bool {
        let hastened = self
            .activity
            .marks(&suspect.mark_ids)
            .map(|mark| u64::from(mark.hastened));
        2 * hastened.sum::<u64>() > suspect.span.count
    }

    /// Whether a suspect is the drop of a new collection, which is often a job's.
    pub fn drops_new_collection(&self, suspect: &Suspect<'_>) -> bool {
        let created = self.activity.created(&suspect.kind.namespace, suspect.span.first);
        suspect.kind.operation == Operation::Drop
            && self.activity.dropped_database(suspect.mark_ids[0]).is_none()
            && created.is_some_and(|created| suspect.span.begin - millis(created) <= SHORT_LIFETIME)
    }

    /// The *leads*: the suspects whose changes are all included, the longest first. If a loop makes several kinds of change that
    /// traffic makes too, only the clearest is a lead. Its steps then separate the loop's other changes from the traffic.
    fn leads<'s>(&self, suspects: &'s [Suspect<'a>]) -> Vec<&'s Suspect<'a>> {
        let is_clear = |suspect: &Suspect<'_>| {
            let first = self.activity.mark(suspect.mark_ids[0]);
            let is_surely_free = || self.is_free_of_traffic(suspect) && !self.is_of_unknown_application(first);
            suspect.is_bulk || is_surely_free()
        };
        // Many sorts of requests share a counter or a lock, while the subject of a loop has one change for each document.
        let repeats_documents = |suspect: &Suspect<'_>| {
            2 * distinct_documents(self.activity.marks(&suspect.mark_ids)) <= suspect.span.count
        };

        let mut all = Vec::from_iter(suspects);
        all.sort_by_cached_key(|suspect| (!is_clear(suspect), repeats_documents(suspect), suspect.span.count));

        let mut leads: Vec<&Suspect<'a>> = Vec::new();
        for suspect in all {
            if is_clear(suspect) || !leads.iter().any(|lead| self.are_of_one_loop(lead, suspect)) {
                leads.push(suspect);
            }
        }
        leads.sort_by_key(|suspect| Reverse(suspect.mark_ids.len()));
        leads
    }

    /// Builds the group of linked suspects, with the related changes that do not stand out by themselves. Returns `None` if no
    /// suspect does harm, or if they are the work of a queue. `blurred_starts` has the first mark of each blurred burst.
    fn build_group(&self, suspects: Vec<Suspect<'a>>, blurred_starts: &MarkIds) -> Option<Group<'a>> {
        let activity = self.activity;
        let harm = suspects.iter().filter_map(|suspect| suspect.harm).min()?;

        let leads = self.leads(&suspects);
        let mut members = Members::default();
        members
            .certain
            .extend(leads.iter().flat_map(|suspect| &suspect.mark_ids));
        let is_blurred = !members.certain.is_disjoint(blurred_starts);

        // The strongest evidence comes first, because steps and references skip the kinds that have members already.
        self.follow_scripts(&mut members);
        self.follow_steps(&leads, Tie::Reference, &mut members);
        self.follow_steps(&leads, Tie::Session, &mut members);
        self.follow_references(&mut members);
        self.follow_steps(&leads, Tie::Time, &mut members);
        self.add_unexplained_suspects(&suspects, &mut members.certain);

        let time = activity.span(&members.certain);
        self.add_by_session(&suspects, &time, &mut members.certain);
        members.certain.extend(self.causes(&suspects));

        // What a worker adds while it empties its queue is ordinary work too.
        if harm == Harm::Addition && self.has_queue(&members.certain) {
            return None;
        }

        Some(Group {
            suspects,
            harm,
            is_blurred,
            time,
            selected: self.with_transactions(&members.certain),
            members,
            left: Vec::new(),
        })
    }

    /// Adds all changes of each suspect that no pattern has explained, if traffic has hardly had the time to add to it.
    fn add_unexplained_suspects(&self, suspects: &[Suspect<'a>], certain: &mut MarkIds) {
        for suspect in suspects {
            let explained = suspect
                .mark_ids
                .iter()
                .filter(|mark_id| certain.contains(mark_id))
                .count();
            if is_nearly_all(explained as u64, suspect.mark_ids.len() as u64) {
                continue;
            }

            let traffic = self.expected_traffic(suspect.mark_ids[0].series, &suspect.span);
            if is_negligible(traffic, suspect.span.count) {
                certain.extend(&suspect.mark_ids);
            }
        }
    }

    /// Adds the rare changes that the sessions of an incident made around its `time`, and the inserts between its deletions.
    fn add_by_session(&self, suspects: &[Suspect<'a>], time: &Span, certain: &mut MarkIds) {
        let activity = self.activity;
        let window = time.widened(MARGIN);
        let mut sessions = BTreeSet::from_iter(activity.marks(certain.iter()).map(|mark| mark.writer));
        sessions.retain(|writer| writer.is_one_session());
        let application_sessions = self.application_sessions(&sessions, certain, &window);

        for mark_id in self.changes_during(&window).into_values().flatten() {
            let writer = activity.mark(mark_id).writer;
            let belongs_by_session = sessions.contains(&writer)
                && self.is_rare(mark_id, time, &window, application_sessions.contains(&writer))
                && !self.is_victim(mark_id, suspects);
            if belongs_by_session || self.is_between_deletions(mark_id, suspects) {
                certain.insert(mark_id);
            }
        }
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

    /// The `sessions` that belong to an application: they made usual changes outside the incident before `window` ended.
    fn application_sessions(&self, sessions: &BTreeSet<Writer>, incident: &MarkIds, window: &Span) -> BTreeSet<Writer> {
        let mut found = BTreeSet::new();
        for (series_id, series) in self.activity.series.iter().enumerate() {
            if !series.kind.has_session || self.frequency_of_kind(series_id, window.begin) != Frequency::Usual {
                continue;
            }
            for index in (0..series.during(window).end).rev() {
                if found.len() == sessions.len() {
                    return found;
                }

                let mark = &series.marks[index];
                let mark_id = MarkId {
                    series: series_id,
                    mark: index,
                };
                // A transaction in the window may turn out to be a part of the incident.
                let may_belong = mark.is_transaction && mark.begin >= window.begin;
                if sessions.contains(&mark.writer) && !may_belong && !incident.contains(&mark_id) {
                    found.insert(mark.writer);
                }
            }
        }
        found
    }

    /// Whether a change inserted documents before suspects damaged their collection. To undo such an insert would delete the very
    /// documents that the user wants back.
    fn is_victim(&self, mark_id: MarkId, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(mark_id);
        let damage = suspects.iter().find(|suspect| suspect.kind.namespace == kind.namespace);
        kind.operation == Operation::Insert
            && damage.is_some_and(|suspect| self.activity.mark(mark_id).last < suspect.span.first)
    }

    /// Whether a change is an insert of an action that inserts and deletes in turns, as a test suite does. If only the deletions
    /// were undone, the documents of those inserts would come back.
    fn is_between_deletions(&self, mark_id: MarkId, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(mark_id);
        let series = &self.activity.series[mark_id.series];
        // The first change of this kind since the incident began, or this one if it is earlier.
        let earlier = series.marks.partition_point(|mark| mark.first < suspects[0].span.first);
        let first_insert = &series.marks[earlier.min(mark_id.mark)];

        // The deletions must surround that insert, and remove a document that was inserted no earlier.
        kind.operation == Operation::Insert
            && self.frequency_of_kind(mark_id.series, suspects[0].span.begin) != Frequency::Usual
            && suspects.iter().any(|suspect| {
                suspect.kind.namespace == kind.namespace
                    && suspect.kind.operation == Operation::Delete
                    && suspect.span.first < first_insert.first
                    && first_insert.last < suspect.span.last
                    && suspect.newest_insert_second >= first_insert.first.seconds()
                    && self.activity.mark(mark_id).writer == first_insert.writer
            })
    }

    /// The changes of definitions that caused suspects: a rename that replaced a collection, and a new TTL index.
    fn causes(&self, suspects: &[Suspect<'a>]) -> Vec<MarkId> {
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

        for deletions in suspects.iter().filter(|suspect| self.is_early_expiry(suspect)) {
            let indexes = activity.mark_ids_of(&deletions.kind.namespace, Operation::CreateIndex);
            found.extend(indexes.filter(|mark_id| {
                let mark = activity.mark(*mark_id);
                (0..=TTL_DELAY).contains(&(deletions.span.begin - mark.begin))
                    && mark.first > activity.since
                    && activity.definition(*mark_id).is_some_and(|index| index.sets_expiry)
            }));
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

fn share_session(suspect: &Suspect<'_>, other: &Suspect<'_>) -> bool {
    suspect
        .writers
        .intersection(&other.writers)
        .any(|writer| writer.is_one_session())
}

/// Whether two suspects begin and end together, as the steps of one loop do.
fn run_together(suspect: &Suspect<'_>, other: &Suspect<'_>) -> bool {
    let overlap = suspect.span.first < other.span.last && other.span.first < suspect.span.last;
    overlap
        && (suspect.span.begin - other.span.begin).abs() <= MARGIN
        && (suspect.span.end - other.span.end).abs() <= MARGIN
}
