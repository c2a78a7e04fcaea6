//! The paths of masks and of `only`, and how they relate to other paths. Pure.

use headwater_model::limits;
use headwater_protocol::admin::RestoreRule;

/// In the path of a mask, this stands for every key of a map.
pub(super) const ANY: &str = "*";

/// The names of a path.
pub(super) fn names(path: &str) -> Result<Vec<&str>, String> {
    let names = Vec::from_iter(path.split('.'));
    let is_name = |name: &&str| !name.is_empty() && !name.contains('\0') && !["$", "$[]"].contains(name);
    if names.iter().all(is_name) && names.len() < limits::BSON_MAX_DEPTH {
        Ok(names)
    } else {
        Err(format!(
            "{path:?} is not a path; write field names with dots between them, and nothing for arrays"
        ))
    }
}

/// Whether every value at `inner` is at `outer`, or is a part of a value there.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    let mut inner = inner.split('.');
    outer
        .split('.')
        .all(|name| inner.next().is_some_and(|other| name == other || name == ANY))
}

/// Whether a change at one path can change the value at the other.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let mut pairs = one.split('.').zip(other.split('.'));
    pairs.all(|(one, other)| one == other || one == ANY || other == ANY)
}

/// How much of a value `only` keeps.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    All,
    Part,
    Nothing,
}

impl Kept {
    pub fn of(path: &str, rule: &RestoreRule) -> Kept {
        let kept = || rule.only.iter().map(String::as_str).chain(["_id"]);
        if rule.only.is_empty() || kept().any(|kept| covers(kept, path)) {
            Kept::All
        } else if kept().any(|kept| overlap(kept, path)) {
            Kept::Part
        } else {
            Kept::Nothing
        }
    }
}

/// Whether a rule can change or remove the value at a path.
pub(super) fn is_changed(path: &str, rule: &RestoreRule) -> bool {
    Kept::of(path, rule) != Kept::All || rule.mask.iter().any(|mask| overlap(&mask.path, path))
}
