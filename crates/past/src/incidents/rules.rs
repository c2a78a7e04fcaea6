//! Finds few rules that select a group and nothing else. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Ts, limits};

use super::activity::{Activity, OTHER_FIELDS};
use super::groups::Group;
use super::id::{IncidentId, LEVELS, Level, Pattern, Rule, Writer};
use super::series::Span;
use super::suspects::Suspect;
use crate::selector::Kind;

fn before(at: Ts) -> Ts {
    Ts(at.0.saturating_sub(1))
}

/// The patterns that select all changes of a kind by a writer.
fn patterns(kind: &Kind, writer: Writer) -> impl Iterator<Item = Pattern> {
    let is_exact = |level: &&Level| {
        **level
            >= if kind.fields == OTHER_FIELDS {
                Level::Operation
            } else {
                Level::Kind
            }
    };
    LEVELS
        .iter()
        .filter(is_exact)
        .flat_map(move |level| Pattern::all(*level, kind, writer, 0))
}

/// The id of a group; `None` if rules cannot tell it from other changes, or too many are needed.
pub(super) fn id_of(group: &Group<'_>, activity: &Activity<'_>) -> Option<IncidentId> {
    let time = group.total();
    let mut own = BTreeMap::<(&Kind, Writer), Vec<&Suspect<'_>>>::new();
    for one in &group.members {
        own.entry((one.kind, one.writer)).or_default().push(one);
    }
    let writers = BTreeSet::from_iter(group.members.iter().map(|one| one.writer));
    let (mut forbidden, mut has_unknown_fields) = (BTreeSet::new(), false);
    for (kind, series) in &activity.kinds {
        for writer in writers
            .iter()
            .filter(|writer| (**writer != Writer::Without) == kind.has_session)
        {
            let spans = match writer {
                Writer::One(session) => series.sessions.get(session).map_or(&[][..], Vec::as_slice),
                _ => &series.seconds,
            };
            let count = Span::sum(spans.iter().filter(|span| span.overlaps(&time))).count;
            let members = own.get(&(kind, *writer)).into_iter().flatten();
            let exact = members.filter(|one| one.value.is_none() && !one.is_estimate);
            if count > exact.map(|one| one.total.count).sum() {
                forbidden.extend(patterns(kind, *writer));
                has_unknown_fields |= kind.fields == OTHER_FIELDS;
            }
        }
    }
    let (mut rules, mut choices, mut left) = (Vec::new(), BTreeMap::<Pattern, Vec<_>>::new(), BTreeSet::new());
    for ((kind, writer), members) in &own {
        let is_allowed = |one: &Pattern| !(forbidden.contains(one) || has_unknown_fields && one.level == Level::Field);
        let allowed: Vec<Pattern> = patterns(kind, *writer).filter(is_allowed).collect();
        if !allowed.is_empty() && members.iter().all(|one| one.usual == 0.0) {
            left.insert((*kind, *writer));
            allowed
                .into_iter()
                .for_each(|one| choices.entry(one).or_default().push((*kind, *writer)));
            continue;
        }
        if kind.fields == OTHER_FIELDS {
            return None;
        }
        rules.extend(members.iter().map(|one| {
            let level = if one.value.is_some() {
                Level::Values
            } else {
                Level::Kind
            };
            let bounds = [one.total.first, one.total.last];
            Rule {
                pattern: Pattern::all(level, kind, *writer, one.value.unwrap_or_default())[0],
                bounds: (bounds != [time.first, time.last]).then_some([before(bounds[0]), bounds[1]]),
                is_mixed: one.usual > 0.0,
            }
        }));
    }
    // The pattern that selects most of what is left comes next, and among equals the narrowest.
    while !left.is_empty() && rules.len() <= limits::INCIDENT_RULES_MAX {
        let gain = |selected: &[(&Kind, Writer)]| selected.iter().filter(|one| left.contains(*one)).count();
        let (pattern, selected) = choices
            .iter()
            .max_by_key(|(one, selected)| (gain(selected), Reverse(**one)))?;
        selected.iter().for_each(|one| _ = left.remove(one));
        rules.push(Rule {
            pattern: *pattern,
            bounds: None,
            is_mixed: false,
        });
    }
    (rules.len() <= limits::INCIDENT_RULES_MAX).then_some(IncidentId {
        since: before(time.first),
        until: time.last,
        rules,
    })
}
