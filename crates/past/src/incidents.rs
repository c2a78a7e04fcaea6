//! Finds incidents: unusual changes that belong together. Pure.
//!
//! 1. `bursts` splits the changes of each kind, `sieve` takes the traffic out, and `precedent` compares the rest with the past.
//! 2. `suspects` and `definitions` pick what stands out, and `harm` grades it. That is a guess, and decides what is offered first.
//! 3. `evidence` says why each change of a suspect is selected: by proof, by its values, or by a guess from its pace.
//! 4. `groups` makes incidents, and adds what `scripts`, `steps` and `references` tie to them. Four rules hold:
//!    * A guess joins no writes of different kinds.
//!    * No transaction is split.
//!    * Later changes of other kinds do not matter, except to show that a loop in a young history has ended.
//!    * Each other rare change in the incident's window is named as `left`.
//!
//! Begin at [`Judgement::of`]. All steps are methods of `Precedents`, the indexed history. Shared numbers are in `thresholds`.
//!
//! These modules share some terms:
//!
//! * A *kind* is a collection, an operation, the changed fields, and whether the change had a session.
//! * A *series* has all changes of one kind, as *marks*; see `activity`. A `series_id` is an index into `Activity::series`.
//! * The *history* is the oplog that was read. It begins before the time that the user searches, to show what is usual.
//! * A *statement* is one command that changes many documents, such as `updateMany`. A *loop* sends one command after another.
//! * A *script* has a session of its own, while the requests of an application share a *pool*. A *job* is a script that recurs.
//! * A *run* is an undo or a rewind.
//! * *Traffic* is the ordinary work of applications.
//! * A *burst* is a part of a series whose changes came faster than its traffic.
//! * A *suspect* is a burst, or a change of a definition, that is unusual enough to start an incident.
//! * The *window* of an incident is its time, with a margin on both sides.
//! * A *left* row has changes that may belong to an incident. They are shown to the user, but not selected.

mod bursts;
mod definitions;
mod evidence;
mod groups;
mod harm;
mod left;
mod precedent;
mod references;
mod scripts;
mod sets;
mod sieve;
mod steps;
mod suspects;
mod thresholds;
mod values;
mod words;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use headwater_model::{Ts, readable};
use headwater_protocol::incidents::{EvidenceCount, Harm, Incident, IncidentState, LeftRow};
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;

use self::bursts::Burst;
use self::groups::Group;
pub(crate) use self::harm::is_queue;
use self::precedent::{DAY, Frequency, NIGHTLY_SLACK, Precedents};
use self::suspects::Suspect;
use self::thresholds::{BATCH_PAUSE, MARGIN};
pub(crate) use self::thresholds::{MASS_CHANGE, STATEMENT_GAP};
use self::words::parts;
pub(crate) use self::words::{describe_part, summary};
use crate::activity::{Activity, MarkId, MarkIds};
use crate::change_set::ChangeSet;
use crate::kind::WHOLE;
use crate::runs::RunId;
use crate::time::{PAUSE, millis};

/// Incidents of one search whose documents are read, to follow their references. Each needs the data of its own point in time.
const INCIDENTS_READ_MAX: usize = 4;

/// The history begins this long before the search, so that it shows an hourly job twice.
pub(crate) const HISTORY_SECONDS: u32 = 3900;
/// The replacements of this time before a burst are read, which gives a sample even of light traffic.
const EARLIER_REPLACEMENTS_SECONDS: u32 = 120;
/// A change of a definition ranks like one of so many documents.
const DEFINITION_WEIGHT: u64 = 100;

/// An id lists this many left rows separately, with about 20 characters for each. It merges all further ones into one row.
const SEPARATE_LEFT_ROWS: usize = 4;

/// An incident, with its changes.
pub(crate) struct Case {
    pub incident: Incident,
    /// The changes that an undo of the incident takes back.
    pub selected: MarkIds,
    /// The changes of each left row.
    pub left: Vec<MarkIds>,
}

impl Case {
    /// Whether reading documents can refine the incident: its time has replacements, or changes that it does not select.
    fn needs_documents(&self, activity: &Activity<'_>) -> bool {
        if !self
            .selected
            .iter()
            .any(|mark_id| activity.kind(*mark_id).changes_documents())
        {
            return false;
        }

        let window = activity.span(&self.selected).widened(MARGIN);
        let mut data_series = activity
            .series
            .iter()
            .enumerate()
            .filter(|(_, series)| series.kind.changes_documents());
        data_series.any(|(series_id, series)| {
            let mark_ids = activity.client_mark_ids(series_id, series.during(&window));
            mark_ids
                .iter()
                .any(|mark_id| series.kind.fields == WHOLE || !self.selected.contains(mark_id))
        })
    }
}

/// The importance of an incident. The fields are compared in this order, and the greatest rank is shown first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    offers_undo: bool,
    /// `Harm` sorts the gravest first.
    harm: Reverse<Harm>,
    is_open: bool,
    /// The weight of its suspects in thousandths of a document, reduced by age.
    weight: u64,
    first_change: Ts,
}

/// What stands out in a history.
pub(crate) struct Judgement {
    /// The incidents that have a change which the search selects: the open ones first, and the gravest at the top.
    pub cases: Vec<Case>,
    /// The changes of each burst, also of usual ones.
    pub bursts: Vec<Vec<MarkId>>,
}

impl Judgement {
    /// Finds the incidents in an activity that has been read to its end. Their selections keep the filters of the search.
    pub fn of(activity: &Activity<'_>, search: &Selection) -> Judgement {
        let precedents = Precedents::new(activity);
        let bursts = precedents.all_bursts();

        let mut ranked = Vec::new();
        for group in precedents.groups(&bursts) {
            if activity.marks(&group.selected).all(|mark| mark.searched == 0) {
                continue;
            }

            let incident = precedents.incident(&group, search);
            let weight = precedents.weight_of_group(&group);

            // People search soon after a mistake, and have lived with what is older.
            let age = (millis(activity.end) - millis(incident.last.into())).max(0);
            let rank = Rank {
                offers_undo: incident.selection.is_some(),
                harm: Reverse(group.harm),
                is_open: incident.state == IncidentState::Open,
                weight: weight * 1000 / (1 + age / BATCH_PAUSE) as u64,
                first_change: incident.first.into(),
            };
            let case = Case {
                incident,
                selected: group.selected,
                left: group.left,
            };
            ranked.push((rank, case));
        }
        ranked.sort_by_key(|(rank, _)| Reverse(*rank));

        Judgement {
            cases: ranked.into_iter().map(|(_, case)| case).collect(),
            bursts: distinct_bursts(bursts),
        }
    }

    /// Finds only the bursts.
    pub fn without_incidents(activity: &Activity<'_>) -> Judgement {
        Judgement {
            cases: Vec::new(),
            bursts: distinct_bursts(Precedents::new(activity).all_bursts()),
        }
    }

    pub fn incidents(&self) -> impl Iterator<Item = &Incident> {
        self.cases.iter().map(|case| &case.incident)
    }

    /// The times whose documents can show more about the incidents: they have replacements, or changes that may be related.
    pub fn times_to_read(&self, activity: &Activity<'_>) -> Vec<[Ts; 2]> {
        let is_grave = |case: &&Case| case.incident.harm != Harm::Addition || case.incident.selection.is_some();
        let cases = self
            .cases
            .iter()
            .filter(is_grave)
            .filter(|case| case.needs_documents(activity));

        // Replacements may stand out only once their traffic is taken out.
        let is_searched = |mark_ids: &&Vec<MarkId>| activity.mark(mark_ids[0]).searched > 0;
        let bursts = self
            .bursts
            .iter()
            .filter(is_searched)
            .filter(|mark_ids| activity.kind(mark_ids[0]).fields == WHOLE);
        let largest = bursts
            .map(|mark_ids| activity.span(mark_ids))
            .max_by_key(|span| span.count);

        let mut times: Vec<[Ts; 2]> = Vec::new();
        for span in cases.map(|case| activity.span(&case.selected)).chain(largest) {
            let time = span.widened(PAUSE);
            let since = Ts::new((time.begin / 1000) as u32, 0).max(activity.begin);
            let until = Ts::end_of_second((time.end / 1000) as u32).min(activity.end);
            match times.iter_mut().find(|known| known[0] <= until && since <= known[1]) {
                Some(known) => *known = [known[0].min(since), known[1].max(until)],
                None => times.push([since, until]),
            }
        }
        times.truncate(INCIDENTS_READ_MAX);

        // Earlier replacements show whether a value is new. They come last, and so take only the room that remains.
        let before = largest.and_then(|span| times.iter().find(|time| time[0] <= span.first && span.first <= time[1]));
        if let Some(&[until, _]) = before {
            let earlier_ends = times.iter().map(|time| time[1]).filter(|end| *end <= until);
            let since = Ts::new(until.seconds().saturating_sub(EARLIER_REPLACEMENTS_SECONDS), 0);
            let since = earlier_ends.fold(since.max(activity.begin), Ts::max);
            times.extend((since < until).then_some([since, until]));
        }
        times
    }

    /// The range of the previous day that shows whether the incidents are nightly jobs; `None` if the history includes it.
    pub fn day_before(&self, activity: &Activity<'_>) -> Option<[Ts; 2]> {
        let candidates = || {
            self.incidents()
                .filter(|incident| incident.selection.is_some() || incident.state == IncidentState::Unclear)
        };
        let first = candidates().map(|incident| millis(incident.first.into())).min()?;
        let last = candidates().map(|incident| millis(incident.last.into())).max()?;

        let position = |time: i64| Some(Ts::new(u32::try_from(time / 1000).ok()?, 0));
        let since = position(first - DAY - NIGHTLY_SLACK)?;
        let until = position(last - DAY + NIGHTLY_SLACK)?.min(activity.begin);
        (since < until).then_some([since, until])
    }
}

fn distinct_bursts(bursts: Vec<Vec<Burst>>) -> Vec<Vec<MarkId>> {
    let distinct = bursts.into_iter().flatten().filter(|burst| burst.is_distinct);
    distinct.map(|burst| burst.mark_ids).collect()
}

impl Precedents<'_> {
    /// The bursts of each series.
    fn all_bursts(&self) -> Vec<Vec<Burst>> {
        let all = self.activity.series.iter().enumerate();
        all.map(|(series_id, series)| {
            if series.kind.changes_documents() {
                self.bursts(series_id)
            } else {
                Vec::new()
            }
        })
        .collect()
    }

    /// How much a group counts in the ranking: as much as its suspects, or as all that it selects.
    fn weight_of_group(&self, group: &Group<'_>) -> u64 {
        let of_suspects: u64 = group.suspects.iter().map(|suspect| self.weight(suspect)).sum();
        of_suspects.max(self.activity.span(&group.selected).count)
    }

    /// How much a suspect counts in the ranking, in documents.
    fn weight(&self, suspect: &Suspect<'_>) -> u64 {
        match suspect.kind.operation {
            // Changes of a collection's options are often intended.
            Operation::Modify => 1,
            Operation::Drop if self.drops_new_collection(suspect) => 1,
            Operation::Drop => DEFINITION_WEIGHT + self.activity.size(&suspect.kind.namespace, suspect.span.first),
            _ if suspect.kind.changes_documents() => suspect.span.count,
            _ => DEFINITION_WEIGHT,
        }
    }

    /// Describes a group for the user. An undo is offered for a destruction, and for any harm if the search has filters.
    fn incident(&self, group: &Group<'_>, search: &Selection) -> Incident {
        let activity = self.activity;
        let span = activity.span(&group.selected);
        let evidence = group.members.counts(activity, &group.selected);
        let id = self.id(group, &evidence);

        let runs = self.runs_of(&group.selected);
        let state = match &id {
            None if runs.is_empty() => IncidentState::Unclear,
            Some(_) if runs.is_empty() => IncidentState::Open,
            _ if self.is_undone(group, &runs) => IncidentState::Undone,
            _ => IncidentState::PartlyUndone,
        };

        let mut left = Vec::new();
        let mut selection = None;
        if let Some(id) = &id
            && state != IncidentState::Undone
        {
            left.extend(group.left.iter().filter_map(|mark_ids| {
                Some(LeftRow {
                    row: self.row_id(mark_ids)?.to_string(),
                    summary: summary(&parts(activity, mark_ids)),
                })
            }));
            if group.harm == Harm::Destruction || search.is_narrowed() {
                selection = Some(Selection {
                    incident: Some(id.to_string()),
                    ..search.filters()
                });
            }
        }

        let parts = parts(activity, &group.selected);
        let ends = group.selected.iter().map(|mark_id| activity.completed_at(*mark_id));
        Incident {
            id: id.as_ref().map(ToString::to_string),
            summary: summary(&parts),
            reason: self.reason(group),
            harm: group.harm,
            evidence,
            left,
            state,
            undone_by: runs.iter().map(ToString::to_string).collect(),
            before: span.before().into(),
            first: span.first.into(),
            last: ends.fold(span.last, Ts::max).into(),
            parts,
            selection,
        }
    }

    /// The id by which a user selects a group; `None` if its changes are so mixed with others that no id selects just them.
    fn id(&self, group: &Group<'_>, evidence: &[EvidenceCount]) -> Option<ChangeSet> {
        let activity = self.activity;
        if group.is_blurred {
            return None;
        }

        // A series is *mixed* if applications write to it too. If the search starts amid the incident, the changes just before
        // it may be the incident's own, and are no sign of an application.
        let begin = activity.span(group.members.certain()).begin;
        let may_predate_search = begin - millis(activity.since) <= PAUSE;
        let before = if may_predate_search {
            begin - 2 * BATCH_PAUSE
        } else {
            begin
        };
        let mut mixed = BTreeSet::from_iter(group.members.certain().iter().map(|mark_id| mark_id.series));
        mixed.retain(|series_id| self.frequency_of_kind(*series_id, before) != Frequency::New);

        let mut left: Vec<ChangeSet> = group.left.iter().map(|row| self.row_id(row)).collect::<Option<_>>()?;
        if left.len() > SEPARATE_LEFT_ROWS + 1
            && let Some(rest) = self.row_id(&group.left[SEPARATE_LEFT_ROWS..].iter().flatten().copied().collect())
        {
            left.truncate(SEPARATE_LEFT_ROWS);
            left.push(rest);
        }

        Some(ChangeSet {
            has_whole_transactions: activity.marks(group.members.certain()).any(|mark| mark.is_transaction),
            evidence: evidence.to_vec(),
            left,
            ..ChangeSet::of(activity, group.members.certain(), &mixed)?
        })
    }

    /// The id by which a user selects a left row.
    fn row_id(&self, mark_ids: &MarkIds) -> Option<ChangeSet> {
        ChangeSet::of(self.activity, mark_ids, &BTreeSet::new())
    }

    /// The runs that took back any of some changes.
    fn runs_of(&self, mark_ids: &MarkIds) -> Vec<RunId> {
        let runs = BTreeSet::from_iter(mark_ids.iter().flat_map(|mark_id| self.activity.reverted_by(*mark_id)));
        runs.into_iter().collect()
    }

    /// Whether nothing remains to undo: one run left only what the user excluded, or runs took back all selected and
    /// left changes.
    fn is_undone(&self, group: &Group<'_>, runs: &[RunId]) -> bool {
        let activity = self.activity;
        let span = activity.span(&group.selected);
        if activity.runs.have_settled(runs, span.first, span.last) {
            return true;
        }

        let all = MarkIds::from_iter(group.left.iter().flatten().chain(&group.selected).copied());
        all.iter().all(|mark_id| !activity.reverted_by(*mark_id).is_empty())
            && activity.runs.reverted_count(&self.runs_of(&all)) >= activity.span(&all).count
    }

    /// Explains to the user why the weightiest suspect of a group stands out.
    fn reason(&self, group: &Group<'_>) -> String {
        let activity = self.activity;
        let gravest = group.suspects.iter().filter(|suspect| suspect.harm == Some(group.harm));
        let Some(suspect) = gravest.max_by_key(|suspect| self.weight(suspect)) else {
            return String::new();
        };
        let span = &suspect.span;
        let series_id = suspect.mark_ids[0].series;

        let history = readable::seconds(span.first.seconds().saturating_sub(activity.begin.seconds()).into());
        let expected = self.expected_traffic(series_id, span);
        let mut reason = match self.frequency(series_id, span, span.begin) {
            _ if self.is_flood(series_id, &self.marks(&suspect.mark_ids)) => {
                "They write one new value into much of the collection.".to_owned()
            }
            Frequency::Usual => "Their session did nothing else, unlike those of the application.".to_owned(),
            _ if expected >= 1.0 => format!("That time usually has about {expected:.0} such changes."),
            Frequency::Occasional => format!("The {history} before had something like it only once or twice."),
            Frequency::New => format!("The {history} before had nothing like it."),
        };

        if group.is_blurred {
            reason += " The oplog does not tell which are which.";
        }

        let size = activity.size(&suspect.kind.namespace, span.first);
        if size > 1 {
            reason += &format!(" Before, {} had about {size} documents.", suspect.kind.namespace);
        }
        if span.duration() > PAUSE && span.end + 1000 >= millis(activity.end) {
            reason +=
                " The changes went on to the end of the search; if their cause still runs, stop it and search again.";
        }
        reason
    }
}
