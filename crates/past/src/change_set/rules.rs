//! Finds few rules that select some changes of a history, and no others. Pure.
//!
//! If all changes of a kind in the set's time are wanted, one rule is enough, and a broader rule may cover several such kinds.
//! Otherwise the wanted changes are told from the others by their value, session or time. For the marks `W W o W W`, that is
//! either one rule for each run of `W`, or one rule for the whole time and an exception for `o`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::limits;

use super::{ChangeSet, LEVELS, Level, Pattern, Rule};
use crate::activity::{Activity, Mark, MarkId, MarkIds, Span};
use crate::kind::{Kind, OTHER_FIELDS};
use crate::sessions::Writer;

impl ChangeSet {
    /// The set of exactly these changes; `None` if it needs too many rules. `mixed` has the series in which
    /// applications write too.
    pub(crate) fn of(activity: &Activity<'_>, mark_ids: &MarkIds, mixed: &BTreeSet<usize>) -> Option<ChangeSet> {
        let time = activity.span(mark_ids);
        let has_others = |series: usize| {
            let mut marks = activity.series[series].between(&time);
            marks.any(|mark| !mark_ids.contains(&MarkId { series, mark }))
        };

        let mut rules = Vec::new();
        let mut whole_kinds = BTreeSet::new();
        for same_kind in Vec::from_iter(mark_ids.iter().copied()).chunk_by(|a, b| a.series == b.series) {
            let kind = activity.kind(same_kind[0]);
            let is_mixed = mixed.contains(&same_kind[0].series);
            if is_mixed || has_others(same_kind[0].series) || kind.fields == OTHER_FIELDS {
                rules.extend(
                    rules_for_series(activity, same_kind)
                        .into_iter()
                        .map(|rule| Rule { is_mixed, ..rule }),
                );
            } else {
                whole_kinds.insert(kind);
            }
            if kind.fields == OTHER_FIELDS {
                rules.extend(exceptions_for_known_paths(activity, kind, mark_ids, &time));
            }
        }

        let mut other_kinds = Vec::new();
        if whole_kinds.len() > 1 {
            let numbers = (0..activity.series.len()).filter(|series| has_others(*series));
            other_kinds.extend(numbers.map(|series| &activity.series[series].kind));
        }
        rules.extend(rules_for_whole_kinds(whole_kinds, &other_kinds));

        // A rule needs no bounds of its own if they are those of the whole set.
        for rule in &mut rules {
            let clamped = rule
                .bounds
                .map(|[since, until]| [since.max(time.before()), until.min(time.last)]);
            rule.bounds = clamped.filter(|bounds| *bounds != [time.before(), time.last]);
        }

        if !(1..=limits::INCIDENT_RULES_MAX).contains(&rules.len()) {
            return None;
        }
        Some(ChangeSet {
            since: time.before(),
            until: time.last,
            rules,
            has_whole_transactions: false,
            evidence: Vec::new(),
            left: Vec::new(),
        })
    }
}

/// The writer that stands for all changes of a kind.
fn any_writer(kind: &Kind) -> Writer {
    if kind.has_session { Writer::Any } else { Writer::Without }
}

/// The rule for the changes of one kind and writer in the time of a span.
fn rule(kind: &Kind, writer: Writer, span: &Span) -> Rule {
    let level = if kind.fields == OTHER_FIELDS {
        Level::Operation
    } else {
        Level::Kind
    };
    Rule {
        bounds: Some([span.before(), span.last]),
        ..Rule::new(Pattern::all(level, kind, writer, 0)[0])
    }
}

fn exception(rule: Rule) -> Rule {
    Rule {
        is_exception: true,
        ..rule
    }
}

/// The rules for some changes of one kind. They either name these changes, or select their whole time and except all others,
/// whichever takes fewer rules.
fn rules_for_series(activity: &Activity<'_>, wanted: &[MarkId]) -> Vec<Rule> {
    let series = &activity.series[wanted[0].series];
    let time = activity.span(wanted);
    let is_wanted = |mark: usize| wanted.binary_search_by_key(&mark, |mark_id| mark_id.mark).is_ok();
    let marks = Vec::from_iter(series.between(&time).map(|mark| (&series.marks[mark], is_wanted(mark))));

    let mut by_exception = vec![rule(&series.kind, any_writer(&series.kind), &time)];
    if marks.len() == wanted.len() {
        return by_exception;
    }

    let inverse = Vec::from_iter(marks.iter().map(|(mark, is_wanted)| (*mark, !is_wanted)));
    by_exception.extend(fewest_rules(&series.kind, &inverse).into_iter().map(exception));
    std::cmp::min_by_key(fewest_rules(&series.kind, &marks), by_exception, Vec::len)
}

/// The fewest rules that name the wanted ones among consecutive marks: by their value, their sessions or their times. Each mark
/// comes with whether it is wanted.
fn fewest_rules(kind: &Kind, marks: &[(&Mark, bool)]) -> Vec<Rule> {
    let wanted = || marks.iter().filter(|(_, is_wanted)| *is_wanted).map(|(mark, _)| *mark);

    let value = wanted().next().map_or(0, |mark| mark.value);
    let is_separated_by_value =
        |(mark, is_wanted): &(&Mark, bool)| mark.value != 0 && (mark.value == value) == *is_wanted;
    if kind.fields != OTHER_FIELDS && marks.iter().all(is_separated_by_value) {
        return vec![Rule {
            pattern: Pattern::all(Level::Values, kind, any_writer(kind), value)[0],
            ..rule(kind, any_writer(kind), &Span::of(wanted()))
        }];
    }

    let by_time = rules_for_ranges(kind, any_writer(kind), marks);
    let mut sessions = BTreeMap::<Writer, Vec<(&Mark, bool)>>::new();
    for (mark, is_wanted) in marks {
        sessions.entry(mark.writer).or_default().push((mark, *is_wanted));
    }
    if sessions.contains_key(&Writer::Any) {
        return by_time;
    }

    let by_session = sessions
        .iter()
        .flat_map(|(writer, marks)| rules_for_ranges(kind, *writer, marks));
    std::cmp::min_by_key(by_session.collect(), by_time, Vec::len)
}

/// One rule for each unbroken run of wanted marks.
fn rules_for_ranges(kind: &Kind, writer: Writer, marks: &[(&Mark, bool)]) -> Vec<Rule> {
    let wanted = marks.chunk_by(|a, b| a.1 == b.1).filter(|run| run[0].1);
    wanted
        .map(|run| rule(kind, writer, &Span::of(run.iter().map(|(mark, _)| *mark))))
        .collect()
}

/// The rule for updates of unknown paths selects all updates of their collection, so those of known paths need exceptions.
fn exceptions_for_known_paths(activity: &Activity<'_>, unknown: &Kind, mark_ids: &MarkIds, time: &Span) -> Vec<Rule> {
    let mut rules = Vec::new();
    for (series, known) in activity.series.iter().enumerate() {
        if known.kind.is_sibling_of(unknown) && known.kind != *unknown {
            let is_other = |mark| !mark_ids.contains(&MarkId { series, mark });
            let marks = Vec::from_iter(known.between(time).map(|mark| (&known.marks[mark], is_other(mark))));
            rules.extend(
                rules_for_ranges(&known.kind, any_writer(unknown), &marks)
                    .into_iter()
                    .map(exception),
            );
        }
    }
    rules
}

/// The rules for all changes of some kinds. One can stand for many kinds, if it selects none of the `others`.
fn rules_for_whole_kinds(mut kinds: BTreeSet<&Kind>, others: &[&Kind]) -> Vec<Rule> {
    let has_unknown_paths = others.iter().any(|kind| kind.fields == OTHER_FIELDS);
    let is_usable = |level: &&Level| **level != Level::Values && !(has_unknown_paths && **level == Level::Field);
    let patterns = |kind: &Kind| {
        let levels = LEVELS.iter().filter(is_usable);
        BTreeSet::from_iter(levels.flat_map(|level| Pattern::all(*level, kind, any_writer(kind), 0)))
    };

    let forbidden = BTreeSet::from_iter(others.iter().flat_map(|kind| patterns(kind)));
    let mut choices = BTreeMap::<Pattern, Vec<&Kind>>::new();
    for kind in &kinds {
        for pattern in patterns(kind) {
            if pattern.level == Level::Kind || !forbidden.contains(&pattern) {
                choices.entry(pattern).or_default().push(kind);
            }
        }
    }

    // The pattern that selects most of what is left comes next, and among equals the narrowest.
    let mut rules = Vec::new();
    while !kinds.is_empty() && rules.len() <= limits::INCIDENT_RULES_MAX {
        let gain = |selected: &[&Kind]| selected.iter().filter(|kind| kinds.contains(*kind)).count();
        let best = choices
            .iter()
            .max_by_key(|(pattern, selected)| (gain(selected), Reverse(**pattern)));
        let Some((pattern, selected)) = best else { break };

        for kind in selected {
            kinds.remove(kind);
        }
        rules.push(Rule::new(*pattern));
    }
    rules
}
