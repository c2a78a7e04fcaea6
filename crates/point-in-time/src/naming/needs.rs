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
    let partner = gridfs_partner(item).map(|name| named(Dependency::GridFs, name));
    states.chain(partner).collect()
}

/// The target's name of the other collection in an item's GridFS bucket. The name at the source says which half the item is,
/// since a rename may have changed its suffix.
fn gridfs_partner(item: &Item) -> Option<String> {
    let suffix = match item.from.coll.rsplit_once('.')? {
        (_, "files") => "chunks",
        (_, "chunks") => "files",
        _ => return None,
    };

    let name = item.to.coll.as_str();
    let bucket = name.rsplit_once('.').map_or(name, |(bucket, _)| bucket);
    Some(format!("{bucket}.{suffix}"))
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
        // `stored` is the same item before renaming, so both lists have the same needs in the same order.
        for ((dependency, at_target), (_, at_source)) in needs(item).into_iter().zip(needs(stored)) {
            if !available.contains_key(&at_source) {
                continue;
            }

            let fix = match chosen.get(&at_source) {
                Some(other) if other.to == at_target => continue,
                Some(_) => format!("rename {at_source} to match"),
                None => format!("restore {at_source} too, unless the target has it"),
            };
            let reason = match dependency {
                Dependency::Read => "which the view reads",
                // A state collection is always restored with its owner, or is listed as left out.
                Dependency::State => continue,
                Dependency::GridFs => "the other half of its GridFS bucket",
            };
            remarks.insert(format!("{to} needs {at_target}, {reason}: {fix}"));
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
