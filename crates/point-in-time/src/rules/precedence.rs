//! Which rule a collection gets, and what it loses of the other rules that match it. Pure.

use std::collections::BTreeSet;

use headwater_model::Namespace;
use headwater_model::owner::Role;
use headwater_protocol::admin::RestoreRule;

use super::gridfs::FILES_ID;
use super::path::{ANY, Kept, covers};
use crate::naming::{Item, Pattern};
use crate::source::PointInTimeCollection;

/// The number of the rule for an item. A state collection has that of its owner, unless a rule has its very name.
pub(super) fn rule_of(item: &Item, patterns: &[Pattern]) -> Option<usize> {
    let first_rule = |name| patterns.iter().position(|pattern| pattern.matches(name));
    match (&item.owner, first_rule(&item.from)) {
        (Some(_), Some(own)) if patterns[own].names_one_collection() => Some(own),
        (Some(owner), _) => first_rule(owner),
        (None, own) => own,
    }
}

/// Every rule must be the first match of a collection in the backup, also of one that the restore leaves out. Otherwise it is
/// misspelt, or lies behind a wider rule that would restore in the clear what it masks.
pub(super) fn require_matches(patterns: &[Pattern], all: &[PointInTimeCollection]) -> Result<(), String> {
    // Files of 0.4.0 had to name the state collections, so a rule may still do that.
    let name = |collection: &PointInTimeCollection| match collection.namespace.owner() {
        Some((series, Role::Buckets)) => series,
        _ => collection.namespace.clone(),
    };
    let names = Vec::from_iter(all.iter().map(name));

    let first = |name: &Namespace| patterns.iter().position(|pattern| pattern.matches(name));
    let used = BTreeSet::from_iter(names.iter().filter_map(first));
    let Some((_, unused)) = patterns.iter().enumerate().find(|(number, _)| !used.contains(number)) else {
        return Ok(());
    };

    Err(match names.iter().find(|name| unused.matches(name)).and_then(first) {
        Some(wider) => format!(
            "the rule for {} never applies, since that for {} comes first; copy the masks, only and filter of that rule into \
             it, and move it up",
            unused.text(),
            patterns[wider].text()
        ),
        None => format!(
            "the rule for {} matches no collection in the backup; fix its ns",
            unused.text()
        ),
    })
}

/// Whether a filter is `{}`, by which a rule says that it is meant to keep all documents.
pub(super) fn keeps_all(filter: &str) -> bool {
    String::from_iter(filter.split_whitespace()) == "{}"
}

/// The doubt about a rule without a filter that takes a collection from a later one with a filter.
pub(super) fn lost_filter(name: &Namespace, rule: &RestoreRule, later: &RestoreRule) -> Option<String> {
    let filter = later.filter.as_deref()?;
    let follows_files = name.gridfs_files().is_some() && !filter.contains(FILES_ID);
    if rule.filter.is_some() || keeps_all(filter) || follows_files {
        return None;
    }

    Some(format!(
        "the rule for {} switches off the filter in that for {}; repeat it there (`filter: '{{}}'` keeps all documents)",
        rule.ns, later.ns
    ))
}

/// The doubt about a rule that takes a collection from a later one, if it shows values that the later one would have hidden.
pub(super) fn lost_masks(rule: &RestoreRule, later: &RestoreRule) -> Option<String> {
    let is_covered = |path: &str| {
        let mut own = rule.mask.iter().map(|mask| &mask.path).chain(&rule.unmasked);
        own.any(|own| covers(own, path)) || Kept::of(path, rule) == Kept::Nothing
    };
    let paths = later.mask.iter().map(|mask| mask.path.as_str());
    let exposed = Vec::from_iter(paths.filter(|path| !is_covered(path)));

    let what = if !exposed.is_empty() {
        format!("the mask of {}", exposed.join(", "))
    } else if !later.only.is_empty() && rule.only.is_empty() && !is_covered(ANY) {
        "`only`".to_owned()
    } else {
        return None;
    };
    Some(format!(
        "the rule for {} switches off {what} in that for {}; repeat it there (`unmasked` lists what is meant to stay raw)",
        rule.ns, later.ns
    ))
}
