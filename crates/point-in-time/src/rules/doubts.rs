//! Judges rules by what they have met in the documents. A doubt names paths and types, and never a value. Pure.
//!
//! A *doubt* is a sign that a rule does not do what its author meant, such as a path that no document has.

use std::collections::BTreeMap;

use headwater_oplog::raw::kind;
use headwater_protocol::admin::MaskKind;
use headwater_query::parse_value;

use super::mask::Matches;
use super::named::{NamedPath, Types, type_name};
use super::rewrite::Rewrite;
use super::set::CollectionRule;

/// What a rule has met in one collection, and done with it.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub read: u64,
    pub bytes_read: u64,
    pub kept: u64,
    pub bytes_kept: u64,
    /// The kept documents that the rule's `spare` filter exempts from the masks.
    pub spared: u64,
    /// Whether all documents of the collection were read.
    pub is_whole: bool,
    /// One for each mask.
    pub matches: Vec<Matches>,
    /// The types at each path that the rule names, also in documents that it leaves out.
    pub seen: Vec<Types>,
}

impl Tally {
    pub fn new(rewrite: &Rewrite) -> Tally {
        Tally {
            matches: vec![Matches::default(); rewrite.masks.all.len()],
            seen: vec![Types::new(); rewrite.named.len()],
            ..Tally::default()
        }
    }

    pub fn changed(&self) -> u64 {
        self.matches.iter().map(|matches| matches.changed).sum()
    }
}

/// One pass of a rule over a collection, with what it has met so far.
pub(super) struct RuleRun<'a> {
    pub applied: &'a CollectionRule,
    pub rewrite: &'a Rewrite,
    pub tally: Tally,
}

impl RuleRun<'_> {
    /// The number of a mask that this collection must have, and that has met nothing so far.
    pub fn unmatched_mask(&self) -> Option<usize> {
        if self.applied.ignores_filter() {
            return None;
        }

        let Rewrite { masks, named, .. } = self.rewrite;
        (0..masks.all.len()).find(|&number| {
            let may_be_absent = named[self.rewrite.position_of_mask(number)].may_be_absent;
            !may_be_absent && !masks.all[number].optional && !self.tally.matches[number].is_found
        })
    }
}

/// Rejects a mask that matches nothing in one of its collections, unless it is optional. This holds for every version.
pub(super) fn require_matching_masks(all: &[RuleRun<'_>]) -> Result<(), String> {
    for run in all.iter().filter(|run| run.tally.kept > run.tally.spared) {
        let Some(number) = run.unmatched_mask() else { continue };

        // Advise `optional` only if the path exists somewhere: with a misspelt path it would leave the values unmasked.
        let position = run.rewrite.position_of_mask(number);
        let mut of_rule = all.iter().filter(|other| other.applied.rule == run.applied.rule);
        let fix = if of_rule.any(|other| !other.tally.seen[position].is_empty()) {
            "other documents have that path, so mark the mask as optional unless the field has another name here"
        } else {
            "fix the path"
        };
        return Err(format!(
            "{}: the mask of {} matches nothing in the {} documents that are kept; {fix}",
            run.applied.name, run.rewrite.masks.all[number].path, run.tally.kept
        ));
    }
    Ok(())
}

/// The signs that rules do not do what their author meant.
#[derive(Default)]
pub(super) struct Doubts {
    /// Those that no further document can remove.
    pub settled: Vec<String>,
    /// Those that a document which was not read yet can remove.
    pub open: Vec<String>,
    /// Those that a right file can raise too, and that are never an error.
    pub advisory: Vec<String>,
}

impl Doubts {
    pub fn of(all: &[RuleRun<'_>]) -> Doubts {
        let mut doubts = Doubts::default();

        // An empty collection comes out the same with any rule.
        let mut by_rule: BTreeMap<Option<usize>, Vec<&RuleRun<'_>>> = BTreeMap::new();
        for run in all.iter().filter(|run| run.tally.read > 0) {
            by_rule.entry(run.applied.rule).or_default().push(run);
            doubts.settled.extend(changed_types(run));
        }

        for collections in by_rule.values() {
            let rewrite = collections[0].rewrite;
            for (position, named) in rewrite.named.iter().enumerate() {
                doubts.check_path(&rewrite.ns, named, position, collections);
            }
        }
        doubts
    }

    fn add(&mut self, is_settled: bool, doubt: String) {
        if is_settled {
            self.settled.push(doubt);
        } else {
            self.open.push(doubt);
        }
    }

    /// Adds a doubt if no document has a path of the rule, or none has the type that the rule compares it with. `position` is the
    /// index of `named` in `Tally::seen`.
    fn check_path(&mut self, ns: &str, named: &NamedPath, position: usize, collections: &[&RuleRun<'_>]) {
        let seen = Types::from_iter(collections.iter().flat_map(|run| &run.tally.seen[position]).copied());
        let is_whole = collections.iter().all(|run| run.tally.is_whole);
        if named.may_be_absent && !has_values(&seen) {
            return;
        }

        if seen.is_empty() {
            let NamedPath { path, section, .. } = named;
            let doubt = format!(
                "the rule for {ns}: no document has {path}, which its {} names; fix the path",
                section.key()
            );
            return self.add(is_whole, doubt);
        }
        if !named.compared.is_subset(&seen) {
            return self.add(
                is_whole,
                format!("the rule for {ns}: {}", describe_type_mismatch(named, &seen)),
            );
        }

        // One collection may have as text what the others have as ids.
        for run in collections.iter().filter(|run| !run.applied.ignores_filter()) {
            let seen = &run.tally.seen[position];
            let shared = &named.compared & seen;
            if has_values(&named.compared) && has_values(seen) && !has_values(&shared) {
                self.add(
                    run.tally.is_whole,
                    format!("{}: {}", run.applied.name, describe_type_mismatch(named, seen)),
                );
            }
        }
    }
}

fn has_values(types: &Types) -> bool {
    types.iter().any(|value_type| value_type.is_significant())
}

fn describe_type_mismatch(named: &NamedPath, seen: &Types) -> String {
    let listed = |types: &Types| Vec::from_iter(types.iter().map(ToString::to_string)).join(" and ");
    let fix = if has_values(seen) {
        "write the value in that type"
    } else {
        "fix the path, or list it under mayBeAbsent"
    };
    format!(
        "its {} compares {} with {}, but the documents have {} there; {fix}",
        named.section.key(),
        named.path,
        listed(&(&named.compared - seen)),
        listed(seen)
    )
}

/// The masks that set a type which none of the replaced values had. Setting null counts as intended.
fn changed_types(run: &RuleRun<'_>) -> Vec<String> {
    let mut doubts = Vec::new();
    for (mask, matches) in run.rewrite.masks.all.iter().zip(&run.tally.matches) {
        let MaskKind::Set(text) = &mask.with else { continue };
        let new = parse_value(text).map_or(kind::NULL, |value| value.element_type() as u8);
        if mask.change_type || new == kind::NULL || matches.replaced.is_empty() || matches.replaced.contains(&new) {
            continue;
        }

        let old = Vec::from_iter(matches.replaced.iter().copied().map(type_name)).join(" and ");
        doubts.push(format!(
            "{}: set changes {} from {old} to {}; in version 2, write a value such as ISODate('1990-01-01'), Long(0) or \
             Double(0), or add changeType: true",
            run.applied.name,
            mask.path,
            type_name(new)
        ));
    }
    doubts
}
