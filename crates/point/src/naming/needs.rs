//! What an object needs beside itself, by its definition or by a convention of the drivers. Pure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::Namespace;

use super::{Item, Kind, state, view};

/// Why one object needs another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dependency {
    /// A view reads it.
    Read,
    /// It is a state collection of an encrypted collection.
    State,
    /// It is the other collection of a GridFS bucket.
    GridFs,
}

/// What an item needs, by the names that it has at the target. The order does not depend on those names.
fn needs(item: &Item) -> Vec<(Dependency, Namespace)> {
    let named = |dependency, coll| (dependency, Namespace::new(&item.to.db, coll));
    if let Kind::View(definition) = &item.kind {
        return view::reads(definition)
            .into_iter()
            .map(|name| named(Dependency::Read, name))
            .collect();
    }

    let states = state::collections(item)
        .into_values()
        .map(|name| (Dependency::State, name));

    let bucket = item
        .to
        .coll
        .rsplit_once('.')
        .map_or(item.to.coll.as_str(), |(bucket, _)| bucket);
    let other = match item.from.coll.rsplit_once('.') {
        Some((_, "files")) => Some("chunks"),
        Some((_, "chunks")) => Some("files"),
        _ => None,
    };
    let other = other.map(|other| named(Dependency::GridFs, format!("{bucket}.{other}")));
    states.chain(other).collect()
}

/// The collections at the target whose documents must be of the same instant as those of an item.
pub fn parts(item: &Item) -> Vec<Namespace> {
    let parts = needs(item)
        .into_iter()
        .filter(|(dependency, _)| *dependency != Dependency::Read);
    parts.map(|(_, name)| name).collect()
}

/// Remarks about what the chosen items need, had at the source, and do not get from this restore.
pub(super) fn unmet(chosen: &BTreeMap<Namespace, Item>, available: &BTreeMap<Namespace, Item>) -> BTreeSet<String> {
    let mut remarks = BTreeSet::new();
    for (item, stored) in chosen
        .values()
        .filter_map(|item| Some((item, available.get(&item.from)?)))
    {
        let to = &item.to;
        for ((dependency, needed), (_, origin)) in needs(item).into_iter().zip(needs(stored)) {
            let fix = match chosen.get(&origin) {
                _ if !available.contains_key(&origin) => continue,
                Some(other) if other.to == needed => continue,
                Some(_) => format!("rename {origin} to match"),
                None => format!("restore {origin} too, unless the target has it"),
            };
            let reason = match dependency {
                Dependency::Read => "which the view reads",
                // A state collection is always restored with its owner, or is listed as left out.
                Dependency::State => continue,
                Dependency::GridFs => "the other half of its GridFS bucket",
            };
            remarks.insert(format!("{to} needs {needed}, {reason}: {fix}"));
        }

        // Only the clients know which collection is the key vault.
        if item.is_encrypted() && chosen.len() < available.len() {
            remarks.insert(format!(
                "{to} needs the keys of its encrypted fields: restore the key vault too, unless the target has it"
            ));
        }
    }
    remarks
}
