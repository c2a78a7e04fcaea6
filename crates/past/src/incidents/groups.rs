//! Decides what belongs to an incident. Pure.
//!
//! Including too much takes back good writes, while naming too much only asks the user. So whatever is in doubt is `left`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::MASS;
use super::bursts::Burst;
use super::precedent::{Frequency, Precedents, is_negligible};
use super::sets::connected;
use super::steps::Tie;
use super::suspects::{Suspect, is_queue};
use crate::activity::{MarkId, MarkIds, Millis, PAUSE, Span, documents, millis};
use crate::change_set::Writer;
use crate::kind::are_related;

/// The seconds of an incident reach this far beyond its first and its last change.
pub(super) const MARGIN: Millis = 1000;
/// The next write of the same request follows within this time.
pub(super) const REQUEST: Millis = 50;
/// The server deletes expired documents once a minute, and that can take as long again.
pub(super) const EXPIRY: Millis = 120_000;
/// Jobs drop what they have created within this time.
const BRIEF: Millis = 600_000;

/// The changes that have been found to belong to an incident.
#[derive(Default)]
pub(super) struct Members {
    /// Those that its rules name.
    pub named: MarkIds,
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
    /// The named changes, and the rest of their transactions.
    pub selected: MarkIds,
    /// The rows that may belong to it, and are not selected.
    pub left: Vec<MarkIds>,
}

impl<'a> Precedents<'a> {
    /// Groups the suspects among the bursts of each series into incidents.
    pub fn groups(&self, bursts: &[Vec<Burst>]) -> Vec<Group<'a>> {
        let sets = connected(
            self.suspects(bursts),
            |suspect| suspect.span,
            EXPIRY,
            |a, b| self.are_linked(a, b),
        );

        let mut groups = Vec::new();
        let all = Vec::from_iter(sets.iter().flatten());
        let blurred = bursts.iter().flatten().filter(|burst| burst.is_blurred);
        let blurred = MarkIds::from_iter(blurred.map(|burst| burst.mark_ids[0]));
        for mut group in sets
            .iter()
            .filter_map(|suspects| self.group(suspects.clone(), &blurred))
        {
            group.left = self.left_rows(&group, &all, bursts);
            groups.push(group);
        }

        // Groups overlap if their suspects share transactions or a session. The gravest and clearest group is kept, and one whose
        // suspects are mostly taken already is dropped.
        groups.sort_by_cached_key(|group| {
            let is_free_of_traffic = group.suspects.iter().all(|suspect| self.is_free_of_traffic(suspect));
            let size = group.selected.len() as i64;
            (
                group.harm,
                !is_free_of_traffic,
                if is_free_of_traffic { -size } else { size },
            )
        });
        let mut taken = MarkIds::new();
        groups.retain(|group| {
            let own = || group.suspects.iter().flat_map(|suspect| &suspect.mark_ids);
            let is_new = 2 * own().filter(|mark_id| taken.contains(mark_id)).count() <= own().count();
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
        let is_same_database = database.is_some() && database == activity.dropped_database(later.mark_ids[0]);
        let is_same_collection = earlier.kind.namespace == later.kind.namespace;
        let can_hasten = matches!(earlier.kind.operation, Operation::Update | Operation::Modify);
        if is_same_database || is_same_collection && can_hasten && self.is_hastened(later) {
            return true;
        }

        if self.are_of_one_loop(earlier, later) {
            return true;
        }

        let gap = earlier.span.gap(&later.span);
        let mut common = earlier.writers.intersection(&later.writers);
        let share_session = common.any(|writer| writer.is_one_session());
        match [earlier, later].map(|suspect| suspect.kind.operation == Operation::Insert) {
            [false, false] => {}
            [true, true] => {
                return share_session
                    && gap <= MARGIN
                    && self.is_free_of_traffic(earlier)
                    && self.is_free_of_traffic(later);
            }
            [true, false] => return self.is_work_of(earlier, later),
            [false, true] => return self.is_work_of(later, earlier),
        }

        // A few changes, or a small one, are only taken for part of an action that they adjoin.
        let are_grave = [earlier, later]
            .iter()
            .all(|suspect| suspect.harm == Some(Harm::Destruction));
        let max_gap = if are_grave { PAUSE } else { MARGIN };
        if gap > max_gap || (earlier.kind == later.kind && earlier.kind.is_of_data()) {
            return false;
        }

        let is_same_work =
            earlier.kind.is_sibling_of(later.kind) && are_related(&earlier.kind.fields, &later.kind.fields);
        let lack_sessions = !earlier.kind.has_session && !later.kind.has_session;
        let are_statements = earlier.is_bulk && later.is_bulk && self.is_brief(earlier) == self.is_brief(later);
        let are_free_of_traffic = self.is_free_of_traffic(earlier) && self.is_free_of_traffic(later);
        let have_same_author = share_session || (lack_sessions && (are_statements || run_together(earlier, later)));
        (are_grave && is_same_work) || (are_free_of_traffic && have_same_author)
    }

    /// Whether two suspects begin and end together, and take turns in between.
    fn are_of_one_loop(&self, suspect: &Suspect<'a>, other: &Suspect<'a>) -> bool {
        if !run_together(suspect, other) || !self.knows_traffic(&suspect.span.join(other.span)) {
            return false;
        }

        let theirs = self.marks(&other.mark_ids);
        let own = self.activity.marks(&suspect.mark_ids);
        let turns = BTreeSet::from_iter(own.map(|mark| theirs.partition_point(|their| their.first < mark.first)));
        turns.len() >= MASS as usize
    }

    /// Whether inserts refill what a suspect has emptied, or alternate with its changes. Earlier ones are its victims.
    fn is_work_of(&self, inserts: &Suspect<'a>, other: &Suspect<'a>) -> bool {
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
    fn is_hastened(&self, suspect: &Suspect<'_>) -> bool {
        let hastened = self
            .activity
            .marks(&suspect.mark_ids)
            .map(|mark| u64::from(mark.hastened));
        2 * hastened.sum::<u64>() > suspect.span.count
    }

    /// Whether a suspect is the drop of a new collection, which is often a job's.
    pub fn is_brief(&self, suspect: &Suspect<'_>) -> bool {
        let created = self.activity.created(&suspect.kind.namespace, suspect.span.first);
        suspect.kind.operation == Operation::Drop
            && self.activity.dropped_database(suspect.mark_ids[0]).is_none()
            && created.is_some_and(|created| suspect.span.begin - millis(created) <= BRIEF)
    }

    /// The *leads*: the suspects whose changes are all included, the longest first. If a loop makes several kinds of change that
    /// traffic makes too, only the clearest is a lead. Its steps then separate the loop's other changes from the traffic.
    fn leads<'s>(&self, suspects: &'s [Suspect<'a>]) -> Vec<&'s Suspect<'a>> {
        let is_clear = |suspect: &Suspect<'_>| {
            let first = self.activity.mark(suspect.mark_ids[0]);
            suspect.is_bulk || self.is_free_of_traffic(suspect) && !self.is_of_unknown_application(first)
        };
        // Many sorts of requests share a counter or a lock, while the subject of a loop has one change for each document.
        let is_shared =
            |suspect: &Suspect<'_>| 2 * documents(self.activity.marks(&suspect.mark_ids)) <= suspect.span.count;

        let mut all = Vec::from_iter(suspects);
        all.sort_by_cached_key(|suspect| (!is_clear(suspect), is_shared(suspect), suspect.span.count));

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
    /// suspect does harm, or if they are the work of a queue.
    fn group(&self, suspects: Vec<Suspect<'a>>, blurred: &MarkIds) -> Option<Group<'a>> {
        let activity = self.activity;
        let harm = suspects.iter().filter_map(|suspect| suspect.harm).min()?;

        let leads = self.leads(&suspects);
        let mut members = Members::default();
        members.named.extend(leads.iter().flat_map(|suspect| &suspect.mark_ids));
        let is_blurred = !members.named.is_disjoint(blurred);

        // The strongest evidence for a kind decides which of its changes belong.
        self.follow_scripts(&mut members);
        self.follow_steps(&leads, Tie::Reference, &mut members);
        self.follow_steps(&leads, Tie::Session, &mut members);
        self.follow_references(&mut members);
        self.follow_steps(&leads, Tie::Time, &mut members);

        // What follows no pattern can still be taken whole, if traffic has hardly had the time to add to it.
        for suspect in &suspects {
            let known = suspect
                .mark_ids
                .iter()
                .filter(|mark_id| members.named.contains(mark_id));
            let is_explained = 10 * known.count() >= 9 * suspect.mark_ids.len();
            if !is_explained
                && is_negligible(
                    self.expected(suspect.mark_ids[0].series, &suspect.span),
                    suspect.span.count,
                )
            {
                members.named.extend(&suspect.mark_ids);
            }
        }

        let mut named = std::mem::take(&mut members.named);
        let time = activity.span(&named);
        let seconds = time.widened(MARGIN);
        let mut sessions = BTreeSet::from_iter(activity.marks(&named).map(|mark| mark.writer));
        sessions.retain(|writer| writer.is_one_session());
        let application_sessions = self.application_sessions(&sessions, &named, &seconds);

        for mark_id in self.around(&seconds).into_values().flatten() {
            let writer = activity.mark(mark_id).writer;
            let shares_session = sessions.contains(&writer)
                && self.is_rare(mark_id, &time, &seconds, application_sessions.contains(&writer))
                && !self.is_victim(mark_id, &suspects);
            if shares_session || self.is_between_deletions(mark_id, &suspects) {
                named.insert(mark_id);
            }
        }
        named.extend(self.causes(&suspects));

        // What a worker adds while it empties its queue is ordinary work too.
        if harm == Harm::Addition && self.has_queue(&named) {
            return None;
        }

        Some(Group {
            suspects,
            harm,
            is_blurred,
            time,
            selected: self.with_transactions(&named),
            members: Members { named, ..members },
            left: Vec::new(),
        })
    }

    /// Some changes, and the rest of their transactions.
    fn with_transactions(&self, named: &MarkIds) -> MarkIds {
        let activity = self.activity;
        let transactions = BTreeSet::from_iter(activity.marks(named).filter_map(|mark| mark.transaction()));
        let time = activity.span(named);

        let mut selected = named.clone();
        for (number, series) in activity.series.iter().enumerate() {
            let is_tied = |mark: &usize| {
                series.marks[*mark]
                    .transaction()
                    .is_some_and(|id| transactions.contains(&id))
            };
            selected.extend(activity.of_clients(number, series.between(&time).filter(is_tied)));
        }
        selected
    }

    /// The changes of documents in some seconds, for each kind that an incident does not have yet.
    pub fn of_other_kinds(&self, named: &MarkIds, seconds: &Span) -> Vec<Vec<MarkId>> {
        let activity = self.activity;
        let own = BTreeSet::from_iter(self.with_transactions(named).iter().map(|mark_id| mark_id.series));

        let mut others = self.around(seconds);
        others.retain(|series, mark_ids| {
            mark_ids.retain(|mark_id| activity.is_uncut(activity.mark(*mark_id).first, seconds.first));
            !mark_ids.is_empty() && !own.contains(series) && activity.series[*series].kind.is_of_data()
        });
        others.into_values().collect()
    }

    fn has_queue(&self, mark_ids: &MarkIds) -> bool {
        let mark_ids = Vec::from_iter(mark_ids.iter().copied());
        let mut kinds = mark_ids.chunk_by(|a, b| a.series == b.series);
        kinds.any(|own| {
            let series = &self.activity.series[own[0].series];
            series.kind.operation == Operation::Delete && is_queue(series, &self.marks(own))
        })
    }

    /// The `sessions` that belong to an application: they made usual changes outside the incident before `seconds` ended.
    fn application_sessions(
        &self,
        sessions: &BTreeSet<Writer>,
        incident: &MarkIds,
        seconds: &Span,
    ) -> BTreeSet<Writer> {
        let mut found = BTreeSet::new();
        for (series, all) in self.activity.series.iter().enumerate() {
            if !all.kind.has_session || self.frequency_of_kind(series, seconds.begin) != Frequency::Usual {
                continue;
            }
            for mark in (0..all.during(seconds).end).rev() {
                let writer = all.marks[mark].writer;
                let may_be_tied = all.marks[mark].is_transaction && all.marks[mark].begin >= seconds.begin;
                if found.len() == sessions.len() {
                    return found;
                } else if sessions.contains(&writer) && !may_be_tied && !incident.contains(&MarkId { series, mark }) {
                    found.insert(writer);
                }
            }
        }
        found
    }

    /// Whether a change inserted documents before suspects damaged their collection. To take it back would delete what they lost.
    fn is_victim(&self, mark_id: MarkId, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(mark_id);
        let damage = suspects.iter().find(|suspect| suspect.kind.namespace == kind.namespace);
        kind.operation == Operation::Insert
            && damage.is_some_and(|suspect| self.activity.mark(mark_id).last < suspect.span.first)
    }

    /// Whether a change is one of the inserts that suspects keep deleting, as tests do. Without them, an undo would bring those back.
    fn is_between_deletions(&self, mark_id: MarkId, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(mark_id);
        let series = &self.activity.series[mark_id.series];
        let earlier = series.marks.partition_point(|mark| mark.first < suspects[0].span.first);
        let first = &series.marks[earlier.min(mark_id.mark)];

        kind.operation == Operation::Insert
            && self.frequency_of_kind(mark_id.series, suspects[0].span.begin) != Frequency::Usual
            && suspects.iter().any(|suspect| {
                (&suspect.kind.namespace, suspect.kind.operation) == (&kind.namespace, Operation::Delete)
                    && suspect.span.first < first.first
                    && first.last < suspect.span.last
                    && suspect.youngest >= first.first.seconds()
                    && self.activity.mark(mark_id).writer == first.writer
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
        for (number, series) in activity.series.iter().enumerate() {
            if series.kind.operation == Operation::Rename {
                let replacing = (0..series.marks.len()).filter(|mark| drops.contains(&series.marks[*mark].first));
                found.extend(activity.of_clients(number, replacing));
            }
        }
        for deletions in suspects.iter().filter(|suspect| self.is_hastened(suspect)) {
            let indexes = activity.mark_ids_of(&deletions.kind.namespace, Operation::CreateIndex);
            found.extend(indexes.filter(|mark_id| {
                let mark = activity.mark(*mark_id);
                (0..=EXPIRY).contains(&(deletions.span.begin - mark.begin))
                    && mark.first > activity.since
                    && activity.definition(*mark_id).is_some_and(|index| index.sets_expiry)
            }));
        }
        found
    }

    /// The changes of clients in the time of a span, by series. This omits the scratch collections of jobs, and the creation of a
    /// collection or index that follows a drop of that collection.
    pub fn around(&self, time: &Span) -> BTreeMap<usize, Vec<MarkId>> {
        let activity = self.activity;
        let mut found = BTreeMap::new();
        for (number, series) in activity.series.iter().enumerate() {
            let mut mark_ids = activity.of_clients(number, series.during(time));
            mark_ids.retain(|mark_id| activity.mark(*mark_id).first > activity.since);
            let Some(last) = mark_ids.last().map(|mark_id| activity.mark(*mark_id).last) else {
                continue;
            };

            let name = &series.kind.namespace;
            let is_dropped = |drop: MarkId| activity.mark(drop).end >= time.begin && activity.mark(drop).last < last;
            let is_made_again = matches!(series.kind.operation, Operation::Create | Operation::CreateIndex)
                && activity.mark_ids_of(name, Operation::Drop).any(is_dropped);
            if !is_made_again && !self.is_scratch(name, last) {
                found.insert(number, mark_ids);
            }
        }
        found
    }
}

/// Whether two suspects begin and end together, as the steps of one loop do.
fn run_together(suspect: &Suspect<'_>, other: &Suspect<'_>) -> bool {
    let overlap = suspect.span.first < other.span.last && other.span.first < suspect.span.last;
    overlap
        && (suspect.span.begin - other.span.begin).abs() <= MARGIN
        && (suspect.span.end - other.span.end).abs() <= MARGIN
}
