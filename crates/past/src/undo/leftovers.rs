//! Notices the damage that a selection leaves. Pure.

use std::collections::BTreeMap;

use headwater_model::{Ts, limits};
use headwater_protocol::incidents::IncidentPart;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;

use super::Intent;
use crate::bursts::PAUSE_SECONDS;
use crate::incidents::{Activity, IncidentId, MASS, are_related, described};
use crate::replay::Event;
use crate::selector::{Kind, WHOLE};

/// Similar changes within this time of a selection get a warning: a statement can stall, and users round times.
pub const NEARBY_SECONDS: u32 = 60;
/// Such warnings in one plan; the largest counts come first.
const WARNINGS: usize = 3;
/// The changes up to this long after a selection show what incident it is part of.
const HISTORY_SECONDS: u32 = 600;
/// The slow part of a statement would show within this time of its peak. The first and the last seconds of the replay show the
/// traffic, so this leaves three quarters of a minute between them.
const FLANK_SECONDS: u32 = 15;

/// What a plan says beside its counts.
#[derive(Default)]
pub(super) struct Findings {
    pub warnings: Vec<String>,
    /// Damage of the selected incident that stays.
    pub left: Vec<String>,
    /// About how many selected changes are ordinary ones.
    pub uncertain: u64,
}

/// When a change that fits the rules of an incident came, if not within it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Time {
    Before,
    AtOnce,
    After,
    Later,
}

/// The changes around a selection.
pub(super) struct Leftovers<'a> {
    intent: &'a Intent,
    since: Ts,
    until: Ts,
    /// The first position that the replay has shown.
    begin: Ts,
    selected: BTreeMap<Kind, u64>,
    nearby: BTreeMap<Kind, u64>,
    /// All changes, unless the selection is an incident or a run.
    activity: Option<Activity<'a>>,
    /// The changes of the incident that other options leave out.
    omitted: u64,
    repeated: BTreeMap<(Time, Kind), u64>,
    /// The changes outside the incident that fit a rule which applications follow too, by rule and second.
    ordinary: BTreeMap<(usize, u32), u64>,
    /// The last second of the replay that is counted.
    end: u32,
}

fn count<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K) {
    if counts.len() < limits::CHANGE_SHAPES_MAX || counts.contains_key(&key) {
        *counts.entry(key).or_default() += 1;
    }
}

impl<'a> Leftovers<'a> {
    pub fn new(intent: &'a Intent, [since, until, end]: [Ts; 3]) -> Leftovers<'a> {
        let begin = Ts::new(since.seconds().saturating_sub(NEARBY_SECONDS), 0);
        let end = end.min(Ts::new(until.seconds().saturating_add(HISTORY_SECONDS), 0));
        let is_manual = intent.selector.incident.is_none() && intent.selector.written_by.is_empty();
        Leftovers {
            intent,
            since,
            until,
            begin: since,
            selected: BTreeMap::new(),
            nearby: BTreeMap::new(),
            activity: is_manual.then(|| Activity::new([begin, begin, end], &intent.runs)),
            omitted: 0,
            repeated: BTreeMap::new(),
            ordinary: BTreeMap::new(),
            end: end.seconds().min(until.seconds().saturating_add(NEARBY_SECONDS)),
        }
    }

    /// Takes a change of any collection that no run made, with its kind if it is selected.
    pub fn add(&mut self, event: &Event, is_followed: bool, selected: Option<Kind>) {
        let after = event.at.seconds().saturating_sub(self.until.seconds());
        self.begin = self.begin.min(event.at);
        if let Some(activity) = self.activity.as_mut().filter(|_| after < HISTORY_SECONDS) {
            activity.add(event, selected.is_some());
        }
        if let Some(kind) = selected {
            return count(&mut self.selected, kind);
        }
        if let Some(id) = &self.intent.selector.incident {
            self.compare(event, id);
        }
        if is_followed && after <= NEARBY_SECONDS && event.operation.is_of_document() {
            count(&mut self.nearby, Kind::of(event).0);
        }
    }

    /// Compares a change that is not selected with the rules of the incident.
    fn compare(&mut self, event: &Event, id: &IncidentId) {
        let Some(number) = id.rules_for(event).into_iter().next() else {
            return;
        };
        let time = match event.at.seconds().saturating_sub(id.until.seconds()) {
            _ if id.has(event) => return self.omitted += 1,
            _ if event.at <= id.since => Time::Before,
            _ if event.at <= id.until => return,
            0..=PAUSE_SECONDS if event.origin.is_some() => Time::AtOnce,
            0..=NEARBY_SECONDS => Time::After,
            _ => Time::Later,
        };
        let kind = Kind::of(event).0;
        if !self.intent.runs.that_reverted(&kind, event.at, event.at).is_empty() {
            return;
        }
        match (id.rules[number].is_mixed, time) {
            (true, Time::Later) => {}
            (true, _) => *self.ordinary.entry((number, event.at.seconds())).or_default() += 1,
            // These are the documents that the incident damaged.
            (false, Time::Before) if event.operation == Operation::Insert => {}
            (false, _) => count(&mut self.repeated, (time, kind)),
        }
    }

    /// `filtered` changes of the selected time fail only a filter.
    pub fn findings(&mut self, filtered: u64) -> Findings {
        let mut findings = Findings::default();
        if let Some(id) = &self.intent.selector.incident {
            self.of_incident(id, filtered, &mut findings);
        }
        let incidents = self.activity.as_mut().map(|all| all.incidents(&Selection::default()));
        for incident in incidents.into_iter().flatten() {
            let rest = |part: &IncidentPart| {
                let own = self.selected.iter().filter(|(kind, _)| {
                    kind.operation == part.operation && kind.namespace.to_string() == part.namespace
                });
                let count = part.count.saturating_sub(own.map(|(_, count)| count).sum());
                (count > 0 && !part.is_estimate).then(|| described(&IncidentPart { count, ..part.clone() }))
            };
            let rest: Vec<String> = incident.parts.iter().filter_map(rest).take(WARNINGS).collect();
            if let (Some(id), false) = (incident.id, rest.is_empty()) {
                let rest = rest.join("; ");
                findings.warnings.push(format!(
                    "the same incident has more: {rest}. --incident {id} selects all of it"
                ));
            }
        }
        findings.warnings.extend(self.similar());
        findings
    }

    fn of_incident(&self, id: &IncidentId, filtered: u64, findings: &mut Findings) {
        // The replay may begin after changes that --since leaves out.
        let omitted = (self.omitted + filtered).max((self.since > id.since).into());
        if omitted > 0 {
            findings.left.push(format!(
                "changes of the incident that the other options leave out: at least {omitted}"
            ));
        }
        let repeated = |times: &[Time]| -> u64 {
            let own = self
                .repeated
                .iter()
                .filter(|((time, kind), _)| times.contains(time) && self.selected.contains_key(kind));
            own.map(|(_, count)| count).sum()
        };
        let (before, after) = (
            repeated(&[Time::Before]),
            repeated(&[Time::AtOnce, Time::After, Time::Later]),
        );
        if before >= MASS {
            findings.left.push(format!(
                "{before} such changes came just before the incident; search with an earlier --since"
            ));
        }
        if repeated(&[Time::AtOnce]) > 0 && self.selected.values().sum::<u64>() >= MASS
            || repeated(&[Time::AtOnce, Time::After]) >= MASS
        {
            findings.left.push(format!(
                "the incident went on, with {after} more changes; stop its cause, and search again"
            ));
        } else if after >= MASS {
            findings.warnings.push(format!(
                "such changes were made again later, and are not selected: {after}"
            ));
        }
        let (first, last) = (id.since.seconds(), id.until.seconds());
        let (observed, mut excess) = (first.saturating_sub(self.begin.seconds()).max(1), 0);
        for (number, rule) in id.rules.iter().enumerate().filter(|(_, rule)| rule.is_mixed) {
            // A change was counted for the first of the rules that differ only in their time.
            let counted = id
                .rules
                .iter()
                .position(|other| other.has_pattern_of(rule))
                .unwrap_or(number);
            let [since, until] = id.bounds(rule);
            let seconds = u64::from(until.seconds().saturating_sub(since.seconds()) + 1);
            findings.uncertain += (self.ordinary_in(counted, 0, first) * seconds).div_ceil(observed.into());
            excess += if counted == number {
                self.excess(number, [first, last])
            } else {
                0
            };
        }
        if excess > 0 {
            findings.left.push(format!(
                "about {excess} more such changes than usual came just before and after the incident, and may be part of it; \
                 `headwater changes --all` lists them"
            ));
        }
    }

    /// The changes outside the incident that fit a rule, between two seconds and in both.
    fn ordinary_in(&self, rule: usize, first: u32, last: u32) -> u64 {
        let counts = self
            .ordinary
            .range((rule, first)..(rule, last.saturating_add(1).max(first)));
        counts.map(|(_, count)| count).sum()
    }

    /// How many more changes of a rule adjoin the incident than the traffic explains; 0 within its fluctuation.
    fn excess(&self, rule: usize, [first, last]: [u32; 2]) -> u64 {
        let rate =
            |from: u32, to: u32| self.ordinary_in(rule, from, to) as f64 / f64::from(to.saturating_sub(from) + 1);
        let (begin, after) = (self.begin.seconds(), self.end.saturating_sub(last));
        let early = rate(begin, begin + (first.saturating_sub(begin) / 4).min(FLANK_SECONDS));
        let late = rate(self.end - (after / 4).min(FLANK_SECONDS), self.end);
        let (from, to) = (
            first.saturating_sub(FLANK_SECONDS).max(begin),
            last + after.min(FLANK_SECONDS),
        );
        let usual = early.max(late) * f64::from(first.saturating_sub(from) + to - last);
        let excess = self.ordinary_in(rule, from, to) as f64 - usual;
        if excess > MASS as f64 + 4.0 * usual.sqrt() + usual / 2.0 {
            excess as u64
        } else {
            0
        }
    }

    /// Warnings of changes that one statement can have made together with selected ones.
    fn similar(&self) -> Vec<String> {
        let has_paths = |kind: &Kind| !["", WHOLE].contains(&kind.fields.as_str());
        // The search for an incident has judged the inserts and deletions already.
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
            .filter(|(kind, _)| self.selected.keys().any(|own| resembles(kind, own)));
        let mut similar: Vec<_> = similar.collect();
        similar.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let warning = |(kind, count): (&Kind, &u64)| {
            let what = match kind.operation {
                Operation::Insert => "inserts".to_owned(),
                Operation::Delete => "deletions".to_owned(),
                _ => format!("updates of {}", kind.fields),
            };
            let (name, with) = (&kind.namespace, if kind.has_session { "with" } else { "without" });
            format!("{what} in {name} {with} a session, within a minute of this time, are not selected: {count}")
        };
        similar.into_iter().take(WARNINGS).map(warning).collect()
    }
}
