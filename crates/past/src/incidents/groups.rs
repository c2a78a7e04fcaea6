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
use crate::activity::{Millis, PAUSE, Place, Places, Span, documents, millis};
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
    pub named: Places,
    /// Those that are left unless they are selected after all…
    pub doubtful: Places,
    /// …and those of that sort that belong together.
    pub doubtful_rows: Vec<Places>,
}

/// The changes of one incident.
pub(super) struct Group<'a> {
    pub suspects: Vec<Suspect<'a>>,
    pub harm: Harm,
    /// Whether many of its changes are ordinary ones that nothing tells apart.
    pub is_blurred: bool,
    pub members: Members,
    /// The time of its suspects, with the rest of their loop or cascade.
    pub time: Span,
    /// The named changes, and the rest of their transactions.
    pub selected: Places,
    /// The rows that may belong to it, and are not selected.
    pub left: Vec<Places>,
}

impl<'a> Precedents<'a> {
    /// The groups of the search.
    pub fn groups(&self, bursts: &[Vec<Burst>]) -> Vec<Group<'a>> {
        let sets = connected(
            self.suspects(bursts),
            |one| one.span,
            EXPIRY,
            |a, b| self.are_linked(a, b),
        );
        let mut groups = Vec::new();
        let all = Vec::from_iter(sets.iter().flatten());
        let blurred = bursts.iter().flatten().filter(|burst| burst.is_blurred);
        let blurred = Places::from_iter(blurred.map(|burst| burst.places[0]));
        for mut group in sets
            .iter()
            .filter_map(|suspects| self.group(suspects.clone(), &blurred))
        {
            group.left = self.left_rows(&group, &all, bursts);
            groups.push(group);
        }

        // Suspects that share transactions or a session are one incident. That of the gravest and clearest of them counts.
        groups.sort_by_cached_key(|group| {
            let is_pure = group.suspects.iter().all(|one| self.is_pure(one));
            let size = group.selected.len() as i64;
            (group.harm, !is_pure, if is_pure { -size } else { size })
        });
        let mut taken = Places::new();
        groups.retain(|group| {
            let own = || group.suspects.iter().flat_map(|one| &one.places);
            let is_new = 2 * own().filter(|place| taken.contains(place)).count() <= own().count();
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

        let database = activity.dropped_database(earlier.places[0]);
        let is_same_database = database.is_some() && database == activity.dropped_database(later.places[0]);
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
        match [earlier, later].map(|one| one.kind.operation == Operation::Insert) {
            [false, false] => {}
            [true, true] => return share_session && gap <= MARGIN && self.is_pure(earlier) && self.is_pure(later),
            [true, false] => return self.is_work_of(earlier, later),
            [false, true] => return self.is_work_of(later, earlier),
        }

        // A few changes, or a small one, are only taken for part of an action that they adjoin.
        let are_grave = [earlier, later].iter().all(|one| one.harm == Some(Harm::Destruction));
        if gap > if are_grave { PAUSE } else { MARGIN } || earlier.kind == later.kind && earlier.kind.is_of_data() {
            return false;
        }

        let is_same_work =
            earlier.kind.is_sibling_of(later.kind) && are_related(&earlier.kind.fields, &later.kind.fields);
        let lack_sessions = !earlier.kind.has_session && !later.kind.has_session;
        let are_statements = earlier.is_bulk && later.is_bulk && self.is_brief(earlier) == self.is_brief(later);
        let are_pure = self.is_pure(earlier) && self.is_pure(later);
        are_grave && is_same_work
            || are_pure && (share_session || lack_sessions && (are_statements || run_together(earlier, later)))
    }

    /// Whether two suspects begin and end together, and take turns in between.
    fn are_of_one_loop(&self, one: &Suspect<'a>, other: &Suspect<'a>) -> bool {
        if !run_together(one, other) || !self.knows_traffic(&one.span.join(other.span)) {
            return false;
        }

        let theirs = self.marks(&other.places);
        let own = self.activity.marks(&one.places);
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
        (refills || alternates) && self.is_pure(inserts)
    }

    /// Whether no ordinary write can be expected among the changes of a suspect.
    fn is_pure(&self, suspect: &Suspect<'_>) -> bool {
        suspect.is_bulk || self.frequency_of_kind(suspect.places[0].series, suspect.span.begin) != Frequency::Usual
    }

    /// Whether a TTL index made most of the deletions, because of a new date or rule.
    fn is_hastened(&self, suspect: &Suspect<'_>) -> bool {
        let hastened = self
            .activity
            .marks(&suspect.places)
            .map(|mark| u64::from(mark.hastened));
        2 * hastened.sum::<u64>() > suspect.span.count
    }

    /// Whether a suspect is the drop of a new collection, which is often a job's.
    pub fn is_brief(&self, suspect: &Suspect<'_>) -> bool {
        let created = self.activity.created(&suspect.kind.namespace, suspect.span.first);
        suspect.kind.operation == Operation::Drop
            && self.activity.dropped_database(suspect.places[0]).is_none()
            && created.is_some_and(|created| suspect.span.begin - millis(created) <= BRIEF)
    }

    /// The suspects that are taken as they are, the longest first. Of the kinds of one loop that traffic makes too, only the clearest
    /// is, since its steps tell the changes of the others from their traffic.
    fn leads<'s>(&self, suspects: &'s [Suspect<'a>]) -> Vec<&'s Suspect<'a>> {
        let is_clear = |one: &Suspect<'_>| {
            let first = self.activity.mark(one.places[0]);
            one.is_bulk || self.is_pure(one) && !self.is_of_unknown_application(first)
        };
        // Many sorts of requests share a counter or a lock, while the subject of a loop has one change for each document.
        let is_shared = |one: &Suspect<'_>| 2 * documents(self.activity.marks(&one.places)) <= one.span.count;

        let mut all = Vec::from_iter(suspects);
        all.sort_by_cached_key(|one| (!is_clear(one), is_shared(one), one.span.count));

        let mut leads: Vec<&Suspect<'a>> = Vec::new();
        for suspect in all {
            if is_clear(suspect) || !leads.iter().any(|lead| self.are_of_one_loop(lead, suspect)) {
                leads.push(suspect);
            }
        }
        leads.sort_by_key(|one| Reverse(one.places.len()));
        leads
    }

    /// Adds the changes that do not stand out by themselves; `None` if no suspect does.
    fn group(&self, suspects: Vec<Suspect<'a>>, blurred: &Places) -> Option<Group<'a>> {
        let activity = self.activity;
        let harm = suspects.iter().filter_map(|one| one.harm).min()?;

        let leads = self.leads(&suspects);
        let mut members = Members::default();
        members.named.extend(leads.iter().flat_map(|one| &one.places));
        let is_blurred = !members.named.is_disjoint(blurred);

        // The strongest evidence for a kind decides which of its changes belong.
        self.follow_scripts(&mut members);
        self.follow_steps(&leads, Tie::Reference, &mut members);
        self.follow_steps(&leads, Tie::Session, &mut members);
        self.follow_references(&mut members);
        self.follow_steps(&leads, Tie::Time, &mut members);

        // What follows no pattern can still be taken whole, if traffic has hardly had the time to add to it.
        for suspect in &suspects {
            let known = suspect.places.iter().filter(|place| members.named.contains(place));
            let is_explained = 10 * known.count() >= 9 * suspect.places.len();
            if !is_explained
                && is_negligible(
                    self.expected(suspect.places[0].series, &suspect.span),
                    suspect.span.count,
                )
            {
                members.named.extend(&suspect.places);
            }
        }

        let mut named = std::mem::take(&mut members.named);
        let time = activity.span(&named);
        let seconds = time.widened(MARGIN);
        let mut sessions = BTreeSet::from_iter(activity.marks(&named).map(|mark| mark.writer));
        sessions.retain(|writer| writer.is_one_session());
        let of_applications = self.of_applications(&sessions, &named, &seconds);

        for place in self.around(&seconds).into_values().flatten() {
            let writer = activity.mark(place).writer;
            let shares_session = sessions.contains(&writer)
                && self.is_rare(place, &time, &seconds, of_applications.contains(&writer))
                && !self.is_victim(place, &suspects);
            if shares_session || self.is_between_deletions(place, &suspects) {
                named.insert(place);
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
    fn with_transactions(&self, named: &Places) -> Places {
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
    pub fn of_other_kinds(&self, named: &Places, seconds: &Span) -> Vec<Vec<Place>> {
        let activity = self.activity;
        let own = BTreeSet::from_iter(self.with_transactions(named).iter().map(|place| place.series));

        let mut others = self.around(seconds);
        others.retain(|series, places| {
            places.retain(|place| activity.is_uncut(activity.mark(*place).first, seconds.first));
            !places.is_empty() && !own.contains(series) && activity.series[*series].kind.is_of_data()
        });
        others.into_values().collect()
    }

    fn has_queue(&self, places: &Places) -> bool {
        let places = Vec::from_iter(places.iter().copied());
        let mut kinds = places.chunk_by(|a, b| a.series == b.series);
        kinds.any(|own| {
            let series = &self.activity.series[own[0].series];
            series.kind.operation == Operation::Delete && is_queue(series, &self.marks(own))
        })
    }

    /// Those of some sessions that have made usual changes beside those of an incident, up to the end of its seconds.
    fn of_applications(&self, sessions: &BTreeSet<Writer>, incident: &Places, seconds: &Span) -> BTreeSet<Writer> {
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
                } else if sessions.contains(&writer) && !may_be_tied && !incident.contains(&Place { series, mark }) {
                    found.insert(writer);
                }
            }
        }
        found
    }

    /// Whether a change inserted documents before suspects damaged their collection. To take it back would delete what they lost.
    fn is_victim(&self, place: Place, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(place);
        let damage = suspects.iter().find(|one| one.kind.namespace == kind.namespace);
        kind.operation == Operation::Insert && damage.is_some_and(|one| self.activity.mark(place).last < one.span.first)
    }

    /// Whether a change is one of the inserts that suspects keep deleting, as tests do. Without them, an undo would bring those back.
    fn is_between_deletions(&self, place: Place, suspects: &[Suspect<'a>]) -> bool {
        let kind = self.activity.kind(place);
        let series = &self.activity.series[place.series];
        let earlier = series.marks.partition_point(|mark| mark.first < suspects[0].span.first);
        let first = &series.marks[earlier.min(place.mark)];

        kind.operation == Operation::Insert
            && self.frequency_of_kind(place.series, suspects[0].span.begin) != Frequency::Usual
            && suspects.iter().any(|one| {
                (&one.kind.namespace, one.kind.operation) == (&kind.namespace, Operation::Delete)
                    && one.span.first < first.first
                    && first.last < one.span.last
                    && one.youngest >= first.first.seconds()
                    && self.activity.mark(place).writer == first.writer
            })
    }

    /// The changes of definitions that caused suspects: a rename that replaced a collection, and a new TTL index.
    fn causes(&self, suspects: &[Suspect<'a>]) -> Vec<Place> {
        let activity = self.activity;
        let drops = suspects.iter().filter(|one| one.kind.operation == Operation::Drop);
        let drops = BTreeSet::from_iter(drops.map(|one| one.span.first));

        let mut found = Vec::new();
        for (number, series) in activity.series.iter().enumerate() {
            if series.kind.operation == Operation::Rename {
                let replacing = (0..series.marks.len()).filter(|mark| drops.contains(&series.marks[*mark].first));
                found.extend(activity.of_clients(number, replacing));
            }
        }
        for deletions in suspects.iter().filter(|one| self.is_hastened(one)) {
            let indexes = activity.places_of(&deletions.kind.namespace, Operation::CreateIndex);
            found.extend(indexes.filter(|place| {
                let mark = activity.mark(*place);
                (0..=EXPIRY).contains(&(deletions.span.begin - mark.begin))
                    && mark.first > activity.since
                    && activity.definition(*place).is_some_and(|index| index.sets_expiry)
            }));
        }
        found
    }

    /// The changes of clients in the time of a span, by series. Collections for a job's own use do not count, nor does it that a
    /// dropped one comes into being again.
    pub fn around(&self, time: &Span) -> BTreeMap<usize, Vec<Place>> {
        let activity = self.activity;
        let mut found = BTreeMap::new();
        for (number, series) in activity.series.iter().enumerate() {
            let mut places = activity.of_clients(number, series.during(time));
            places.retain(|place| activity.mark(*place).first > activity.since);
            let Some(last) = places.last().map(|place| activity.mark(*place).last) else {
                continue;
            };

            let name = &series.kind.namespace;
            let is_dropped = |drop: Place| activity.mark(drop).end >= time.begin && activity.mark(drop).last < last;
            let is_made_again = matches!(series.kind.operation, Operation::Create | Operation::CreateIndex)
                && activity.places_of(name, Operation::Drop).any(is_dropped);
            if !is_made_again && !self.is_scratch(name, last) {
                found.insert(number, places);
            }
        }
        found
    }
}

/// Whether two suspects begin and end together, as the steps of one loop do.
fn run_together(one: &Suspect<'_>, other: &Suspect<'_>) -> bool {
    let overlap = one.span.first < other.span.last && other.span.first < one.span.last;
    overlap && (one.span.begin - other.span.begin).abs() <= MARGIN && (one.span.end - other.span.end).abs() <= MARGIN
}
