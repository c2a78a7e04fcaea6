//! Puts things that are linked, directly or through others, into one set. Pure.

use std::collections::BTreeMap;

use crate::activity::Span;
use crate::time::Millis;

/// An item is compared with at most this many earlier ones. The drops of thousands of collections still form a chain.
const NEIGHBOURS: usize = 300;

/// The sets of linked items, each in the order of time. `are_linked` gets the earlier item first, and only items within `reach`.
pub(super) fn connected_sets<T>(
    mut items: Vec<T>,
    span: impl Fn(&T) -> Span,
    reach: Millis,
    are_linked: impl Fn(&T, &T) -> bool,
) -> Vec<Vec<T>> {
    items.sort_by_key(|item| span(item).first);

    // This is a union-find forest over the indexes of the items.
    let mut parents = Vec::from_iter(0..items.len());
    let mut recent: Vec<usize> = Vec::new();
    for (index, item) in items.iter().enumerate() {
        recent.retain(|earlier| span(&items[*earlier]).gap(&span(item)) <= reach);
        for earlier in recent.iter().rev().take(NEIGHBOURS) {
            let theirs = root(&mut parents, *earlier);
            let own = root(&mut parents, index);
            if own != theirs && are_linked(&items[*earlier], item) {
                parents[own.max(theirs)] = own.min(theirs);
            }
        }
        recent.push(index);
    }

    let mut sets = BTreeMap::<usize, Vec<T>>::new();
    for (index, item) in items.into_iter().enumerate() {
        sets.entry(root(&mut parents, index)).or_default().push(item);
    }
    sets.into_values().collect()
}

fn root(parents: &mut [usize], mut index: usize) -> usize {
    while parents[index] != index {
        parents[index] = parents[parents[index]];
        index = parents[index];
    }
    index
}
