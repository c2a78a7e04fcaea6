//! Finds changes that an undo does not select although they may be part of the same mistake, so that its plan can warn. Pure.
//!
//! For an incident, those are its left rows that the user has not decided, its changes that other options omit, and *repeats*:
//! changes that fit its rules, but not its time. For a manual selection, they are the rest of any incident that it touches. Both
//! also get warnings of similar changes nearby.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Ts, limits};
use headwater_protocol::incidents::IncidentPart;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;

use super::Intent;
use crate::activity::{Activity, Cause};
use crate::change_set::ChangeSet;
use crate::incidents::{Judgement, MASS_CHANGE, STATEMENT_GAP, describe_part, summary};
use crate::kind::{Kind, WHOLE, are_related};
use crate::replay::Event;
use crate::sessions::Writer;
use crate::time::{Millis, PAUSE, millis};

/// Similar changes within this time of a selection get a warning: a statement can stall, and users round times.
pub const NEARBY_SECONDS: u32 = 60;
/// A plan has at most this many warnings of similar changes; the largest counts come first.
const WARNINGS_MAX: usize = 3;
/// The changes up to this long after a selection show what incident it is part of.
const HISTORY_SECONDS: u32 = 600;
/// Traffic does not reach this multiple of its rate by chance.
const EXCESS_FACTOR: f64 = 3.0;

/// What a plan says beside its counts.
#[derive(Default)]
pub(super) struct Findings {
    pub warnings: Vec<String>,
    /// What stays of the selected incident, and its undecided rows.
    pub left: Vec<String>,
    /// The ids of the rows among that.
    pub left_rows: Vec<String>,
    /// About how many selected changes are ordinary ones.
    pub uncertain: u64,
}

/// The changes of one kind that the rules of an incident would select at another time.
#[derive(Default)]
struct Repeats {
    /// Whether applications make such changes too.
    is_mixed: bool,
    /// The number of those more than [`PAUSE`] before the incident. They show the rate of the traffic.
    earlier: u64,
    /// Those within [`PAUSE`] before it.
    just_before: u64,
    /// Those within [`PAUSE`] after it.
    just_after: u64,
    /// Those after that, but within [`NEARBY_SECONDS`] of the incident.
    soon: u64,
    /// All later ones.
    later: u64,
}

/// The deletions without a session in a collection with a TTL index. Most are expiry, so they count as part of an incident only
/// if they adjoin its selected deletions without a break.
#[derive(Default)]
struct Deletions {
    /// The time of the last one.
    last: Millis,
    /// Whether a selected one came since the last break.
    has_selected: bool,
    /// The unselected ones since the last break, until a selected one comes.
    pending: u64,
    /// The unselected ones that adjoin selected ones.
    adjoining: u64,
}

impl Deletions {
    fn add(&mut self, time: Millis, is_selected: bool) {
        let gap = (time - self.last).abs();
        self.last = time;
        if gap > STATEMENT_GAP {
            self.has_selected = false;
            self.pending = 0;
        }

        self.has_selected |= is_selected;
        self.pending += u64::from(!is_selected);
        if self.has_selected {
            self.adjoining += std::mem::take(&mut self.pending);
        }
    }
}

/// What the replay has shown of a row that an incident leaves.
#[derive(Clone, Default)]
struct LeftRow {
    /// Whether it has shown the first change, and so all of them.
    is_seen: bool,
    /// Its changes that the user has neither selected nor excluded, by kind.
    open: BTreeMap<Kind, IncidentPart>,
}

/// The changes around a selection.
pub(super) struct Leftovers<'a> {
    intent: &'a Intent,
    since: Ts,
    until: Ts,
    /// The first position that the replay has shown.
    begin: Ts,
    selected: BTreeMap<Kind, u64>,
    /// The unselected changes of documents in the followed collections, within [`NEARBY_SECONDS`] of the selection.
    nearby: BTreeMap<Kind, u64>,
    /// All changes, unless the selection is an incident or a run.
    activity: Option<Activity<'a>>,
    /// The changes of the incident that other options leave out.
    omitted: u64,
    repeats: BTreeMap<Kind, Repeats>,
    expiring: BTreeMap<CollectionUuid, Deletions>,
    /// The collections whose rule of expiry is a selected one, as far as the replay has come.
    wrong_rules: BTreeSet<CollectionUuid>,
    /// The undecided deletions that such rules may have made after the incident.
    later_expiries: u64,
    /// The kinds of `nearby` that applications made before the selection too.
    steady: BTreeSet<Kind>,
    /// One for each left row in the id of the incident, in the same order.
    left_rows: Vec<LeftRow>,
}

/// The entry of a kind, unless there are too many.
fn entry<T: Default>(kinds: &mut BTreeMap<Kind, T>, kind: Kind) -> Option<&mut T> {
    let has_room = kinds.len() < limits::CHANGE_SHAPES_MAX || kinds.contains_key(&kind);
    if !has_room {
        return None;
    }
    Some(kinds.entry(kind).or_default())
}

fn count(counts: &mut BTreeMap<Kind, u64>, kind: Kind) {
    if let Some(count) = entry(counts, kind) {
        *count += 1;
    }
}

impl<'a> Leftovers<'a> {
    pub fn new(intent: &'a Intent, since: Ts, until: Ts, end: Ts) -> Leftovers<'a> {
        let begin = Ts::new(since.seconds().saturating_sub(NEARBY_SECONDS), 0);
        let incident = intent.selector.incident.as_ref();
        let is_manual = incident.is_none() && intent.selector.written_by.is_empty();
        Leftovers {
            intent,
            since,
            until,
            begin: since,
            selected: BTreeMap::new(),
            nearby: BTreeMap::new(),
            activity: is_manual.then(|| Activity::new(begin, begin, end, &intent.runs)),
            omitted: 0,
            repeats: BTreeMap::new(),
            expiring: BTreeMap::new(),
            wrong_rules: BTreeSet::new(),
            later_expiries: 0,
            steady: BTreeSet::new(),
            left_rows: vec![LeftRow::default(); incident.map_or(0, |id| id.left.len())],
        }
    }

    /// Notes that a collection has a TTL index.
    pub fn add_expiring(&mut self, collection: CollectionUuid) {
        self.expiring.entry(collection).or_default();
    }

    /// Takes a change of any collection that no run made, with its kind if it is selected.
    pub fn add(&mut self, event: &Event, is_followed: bool, selected: Option<Kind>) {
        let seconds_after = event.at.seconds().saturating_sub(self.until.seconds());
        self.begin = self.begin.min(event.at);

        // The activity only serves a warning, so the plan goes on without it if memory is short.
        if seconds_after < HISTORY_SECONDS
            && let Some(activity) = &mut self.activity
            && activity.add(event, selected.is_some(), Cause::Client).is_err()
        {
            self.activity = None;
        }

        let is_decided = selected.is_some() || self.intent.selector.is_excepted(event);
        if let Some(id) = &self.intent.selector.incident {
            let is_in_left_row = self.add_to_left_rows(event, id, is_decided);
            let is_open = !is_decided && !is_in_left_row;
            let may_adjoin = is_open && !id.covers(event.at);
            let is_under_wrong_rule = self.follow_rule(event, selected.is_some());
            match self.expiring.get_mut(&event.collection) {
                _ if is_under_wrong_rule && event.may_be_automatic_deletion() && is_open && event.at > id.until => {
                    self.later_expiries += 1;
                }
                Some(deletions) if event.may_be_automatic_deletion() && (selected.is_some() || may_adjoin) => {
                    deletions.add(millis(event.at) + Millis::from(event.millisecond), selected.is_some());
                }
                _ if is_open => self.count_repeat(event, id),
                _ => {}
            }
        }

        if let Some(kind) = selected {
            count(&mut self.selected, kind);
        } else if is_followed && seconds_after <= NEARBY_SECONDS && event.operation.is_of_document() {
            let kind = Kind::of(event);
            count(&mut self.nearby, kind.clone());
            if millis(event.at) < millis(self.since) - PAUSE && self.nearby.contains_key(&kind) {
                self.steady.insert(kind);
            }
        }
    }

    /// Follows the rule of expiry of a change's collection, and returns whether that is a selected one.
    fn follow_rule(&mut self, event: &Event, is_selected: bool) -> bool {
        let sets_expiry = event.redefined().is_some_and(|redefined| redefined.sets_expiry);
        if sets_expiry && is_selected {
            self.wrong_rules.insert(event.collection);
        } else if sets_expiry || event.operation == Operation::DropIndex {
            self.wrong_rules.remove(&event.collection);
        }
        self.wrong_rules.contains(&event.collection)
    }

    /// The earliest start of the left rows that the user has not excluded by their ids; `None` if no row is excluded. The id of
    /// an incident merges rows that users exclude one by one, so only a replay shows whether such a row is excluded after all.
    pub fn begin_of_undecided_rows(&self) -> Option<Ts> {
        let excluded = &self.intent.selector.except_rows;
        if excluded.is_empty() {
            return None;
        }

        let id = self.intent.selector.incident.as_ref()?;
        id.left
            .iter()
            .filter(|row| !excluded.contains(row))
            .map(|row| row.since)
            .min()
    }

    /// Takes a change from before the replay of the plan. It counts only for the left rows.
    pub fn add_earlier(&mut self, event: &Event) {
        let intent = self.intent;
        if let Some(id) = &intent.selector.incident
            && !event.is_migration
            && event.namespace.db != "config"
            && intent.run_of(event.origin).is_none()
        {
            self.add_to_left_rows(event, id, intent.selector.is_excepted(event));
        }
    }

    /// Returns whether a change is in a row that the incident leaves.
    fn add_to_left_rows(&mut self, event: &Event, id: &ChangeSet, is_decided: bool) -> bool {
        let Some(number) = id.left.iter().position(|row| row.has(event)) else {
            return false;
        };
        let row = &mut self.left_rows[number];
        // The time of a row starts one position before its first change.
        row.is_seen |= event.at.0 - 1 == id.left[number].since.0;
        if is_decided {
            return true;
        }

        let session = Writer::of(event.origin).to_string();
        let open = row.open.entry(Kind::of(event)).or_insert_with(|| IncidentPart {
            namespace: event.namespace.to_string(),
            is_database: false,
            operation: event.operation,
            count: 0,
            is_estimate: false,
            first: event.at.into(),
            last: event.at.into(),
            fields: Kind::of(event).exact_fields().map(str::to_owned),
            sessions: vec![session.clone()],
        });
        open.count += 1;
        if open.sessions != [session] {
            open.sessions = vec![Writer::Any.to_string()];
        }
        true
    }

    /// Compares a change that is not selected with the rules of the incident.
    fn count_repeat(&mut self, event: &Event, id: &ChangeSet) {
        if self.intent.selector.belongs_to_incident(event) {
            self.omitted += 1;
            return;
        }
        let Some(rule) = id.rule_like(event) else { return };

        let kind = Kind::of(event);
        if id.covers(event.at) || !self.intent.runs.reverting_runs(&kind, event.at, event.at).is_empty() {
            return;
        }
        let Some(repeats) = entry(&mut self.repeats, kind) else {
            return;
        };

        repeats.is_mixed = rule.is_mixed;
        let time = millis(event.at);
        if time < millis(id.since) - PAUSE {
            repeats.earlier += 1;
        } else if event.at <= id.since {
            repeats.just_before += 1;
        } else if time <= millis(id.until) + PAUSE {
            repeats.just_after += 1;
        } else if event.at.seconds() - id.until.seconds() <= NEARBY_SECONDS {
            repeats.soon += 1;
        } else {
            repeats.later += 1;
        }
    }

    /// The warnings for the plan. `filtered` is the number of changes that only a filter on documents has left out.
    pub fn findings(&mut self, filtered: u64) -> Findings {
        let mut findings = Findings::default();
        if let Some(id) = &self.intent.selector.incident {
            // A later --since leaves out at least one change, which the replay may not have seen.
            let cuts_beginning = self.since > id.since;
            let omitted = (self.omitted + filtered).max(u64::from(cuts_beginning));
            if omitted > 0 {
                findings.left.push(format!(
                    "changes of the incident that the other options leave out: at least {omitted}"
                ));
            }
            self.name_left_rows(id, &mut findings);
            self.name_repeats(id, &mut findings);
        }

        findings.warnings.extend(self.rest_of_incidents());
        findings.warnings.extend(self.similar_changes());
        findings
    }

    /// Reports each left row that has undecided changes, or that the replay has not seen and the user has not excluded.
    fn name_left_rows(&self, id: &ChangeSet, findings: &mut Findings) {
        for (row, found) in id.left.iter().zip(&self.left_rows) {
            let what = if !found.open.is_empty() {
                summary(&Vec::from_iter(found.open.values().cloned()))
            } else if found.is_seen || self.intent.selector.except_rows.contains(row) {
                continue;
            } else {
                "changes before the incident".to_owned()
            };
            findings.left.push(format!("row {row}: {what}"));
            findings.left_rows.push(row.to_string());
        }
    }

    /// Names the changes of the incident that its search could not see, because that began too late or ended too early.
    fn name_repeats(&self, id: &ChangeSet, findings: &mut Findings) {
        let observed_ms = (millis(id.since) - PAUSE - millis(self.begin)).max(1000);
        let duration_ms = millis(id.until) - millis(id.since) + 1000;

        let mut before = 0;
        let mut after = 0;
        let mut later = 0;
        for (kind, repeats) in self.repeats.iter().filter(|(kind, _)| self.selected.contains_key(kind)) {
            if repeats.is_mixed {
                // Applications make such changes too, so only a clear excess over their earlier rate counts.
                let rate = repeats.earlier as f64 / observed_ms as f64;
                let threshold = MASS_CHANGE + (EXCESS_FACTOR * rate * PAUSE as f64) as u64;
                findings.uncertain += (rate * duration_ms as f64).ceil() as u64;
                if repeats.just_before >= threshold {
                    before += repeats.just_before;
                }
                if repeats.just_after >= threshold {
                    after += repeats.just_after;
                }
                continue;
            }

            // Earlier inserts made the documents that the incident damaged.
            if kind.operation != Operation::Insert && repeats.just_before > 0 {
                before += repeats.earlier + repeats.just_before;
            }
            let is_of_loop = kind.has_session && self.selected[kind] >= MASS_CHANGE;
            let loop_went_on = is_of_loop && repeats.just_after > 0;
            if loop_went_on || repeats.just_after + repeats.soon >= MASS_CHANGE {
                after += repeats.just_after + repeats.soon + repeats.later;
            } else {
                later += repeats.soon + repeats.later;
            }
        }

        let adjoining: u64 = self.expiring.values().map(|deletions| deletions.adjoining).sum();
        if adjoining >= MASS_CHANGE {
            findings.left.push(format!(
                "{adjoining} more deletions adjoin the incident; search a longer time, or exclude their rows"
            ));
        }
        if self.later_expiries > 0 {
            findings.left.push(format!(
                "{} more deletions came while the wrong TTL was in force; set it back, and search again, or exclude their rows",
                self.later_expiries
            ));
        }
        if before >= MASS_CHANGE {
            findings.left.push(format!(
                "{before} such changes came just before the incident; search with an earlier --since"
            ));
        }
        if after > 0 {
            findings.left.push(format!(
                "the incident went on, with {after} more changes; stop its cause, and search again, or exclude their rows"
            ));
        } else if later >= MASS_CHANGE {
            findings.warnings.push(format!(
                "such changes were made again later, and are not selected: {later}"
            ));
        }
    }

    /// Warnings of the incidents of which the user has selected only a part.
    fn rest_of_incidents(&mut self) -> Vec<String> {
        let Some(activity) = &mut self.activity else {
            return Vec::new();
        };
        activity.sort_marks();

        let rest_of = |part: &IncidentPart| {
            let is_own = |kind: &Kind| kind.operation == part.operation && kind.namespace.to_string() == part.namespace;
            let selected = self.selected.iter().filter(|(kind, _)| is_own(kind));
            let count = part.count.saturating_sub(selected.map(|(_, count)| count).sum());
            if count == 0 || part.is_database {
                return None;
            }
            Some(describe_part(&IncidentPart { count, ..part.clone() }))
        };

        // The warning names no id, since a minute of history is too little for a reliable one.
        let mut warnings = Vec::new();
        for incident in Judgement::of(activity, &Selection::default()).incidents() {
            let rest = Vec::from_iter(incident.parts.iter().filter_map(rest_of).take(WARNINGS_MAX)).join("; ");
            if !rest.is_empty() {
                warnings.push(format!("the same incident has more: {rest}. `changes` shows all of it"));
            }
        }
        warnings
    }

    /// Warnings of changes that one statement can have made together with selected ones.
    fn similar_changes(&self) -> Vec<String> {
        let has_paths = |kind: &Kind| !["", WHOLE].contains(&kind.fields.as_str());
        // The search for an incident has judged the inserts, the deletions and the steady traffic already.
        let is_manual = self.intent.selector.incident.is_none();
        let resembles = |kind: &Kind, own: &Kind| {
            (&kind.namespace, kind.operation) == (&own.namespace, own.operation)
                && if has_paths(kind) && has_paths(own) {
                    are_related(&kind.fields, &own.fields)
                } else {
                    is_manual && kind.has_session == own.has_session
                }
        };

        let similar = self
            .nearby
            .iter()
            .filter(|(kind, _)| is_manual || !self.steady.contains(kind))
            .filter(|(kind, _)| self.selected.keys().any(|own| resembles(kind, own)));
        let mut similar: Vec<_> = similar.collect();
        similar.sort_by_key(|(_, count)| std::cmp::Reverse(**count));

        let warning = |(kind, count): (&Kind, &u64)| {
            let what = match kind.operation {
                Operation::Insert => "inserts".to_owned(),
                Operation::Delete => "deletions".to_owned(),
                _ => format!("updates of {}", kind.fields),
            };
            let name = &kind.namespace;
            let with = if kind.has_session { "with" } else { "without" };
            format!("{what} in {name} {with} a session, within a minute of this time, are not selected: {count}")
        };
        similar.into_iter().take(WARNINGS_MAX).map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deletions_of_the_same_statement_adjoin_selected_ones() {
        let mut deletions = Deletions::default();
        for time in [1000, 1001, 3000, 3001, 3002, 3003, 3004, 60_000] {
            deletions.add(time, time == 3002);
        }
        assert_eq!(deletions.adjoining, 4);
    }
}
