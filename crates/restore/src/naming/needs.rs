//! What an object needs beside itself, by its definition or by a convention of the drivers. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bson::Bson;
use headwater_model::Namespace;

use super::{Item, Kind, NamingError, Selection, view};

pub(super) const ENCRYPTED: &str = "encryptedFields";
/// Prefix of the state collections of an encrypted collection.
pub(crate) const STATE_PREFIX: &str = "enxcol_.";
/// The state collections of Queryable Encryption. Only MongoDB 6.0 has `ecc`.
const STATES: [&str; 3] = ["esc", "ecc", "ecoc"];

/// Why one object needs another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tie {
    /// A view reads it.
    Read,
    /// It is a state collection of an encrypted collection.
    State,
    /// It is the other collection of a GridFS bucket.
    GridFs,
}

/// What an item needs, by the names that it has at the target. The order does not depend on those names.
fn needs(item: &Item) -> Vec<(Tie, Namespace)> {
    let named = |tie, coll| (tie, Namespace::new(&item.to.db, coll));
    if let Kind::View(definition) = &item.kind {
        return view::reads(definition)
            .into_iter()
            .map(|name| named(Tie::Read, name))
            .collect();
    }
    let states = states(item).into_iter().map(|(_, name)| named(Tie::State, name));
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
    let other = other.map(|other| named(Tie::GridFs, format!("{bucket}.{other}")));
    states.chain(other).collect()
}

/// The collections at the target whose documents must be of the same instant as those of an item.
pub(crate) fn parts(item: &Item) -> Vec<Namespace> {
    let parts = needs(item).into_iter().filter(|(tie, _)| *tie != Tie::Read);
    parts.map(|(_, name)| name).collect()
}

/// The state collections of an encrypted collection, each with its kind.
fn states(item: &Item) -> Vec<(&'static str, String)> {
    let fields = item.option(ENCRYPTED).and_then(Bson::as_document);
    let named = |kind| Some((kind, fields?.get_str(format!("{kind}Collection")).ok()?.to_owned()));
    STATES.into_iter().filter_map(named).collect()
}

/// Adds the state collections of the encrypted ones, and gives them the names that drivers expect. `offered` has everything
/// under its name in the backup, and `chosen` uses the same keys.
pub(super) fn bring_along(
    chosen: &mut BTreeMap<Namespace, Item>,
    offered: &BTreeMap<Namespace, Item>,
    selection: &Selection,
) -> Result<(), NamingError> {
    let mut along = Vec::new();
    for item in chosen.values_mut() {
        for (kind, stored) in states(item) {
            let from = Namespace::new(&item.from.db, &stored);
            let coll = if item.from.coll == item.to.coll {
                stored
            } else {
                format!("{STATE_PREFIX}{}.{kind}", item.to.coll)
            };
            if let Some(Ok(fields)) = item.data.as_mut().map(|data| data.options.get_document_mut(ENCRYPTED)) {
                fields.insert(format!("{kind}Collection"), &coll);
            }
            let Some(state) = offered.get(&from) else { continue };
            if selection.excludes(&from) {
                let (collection, state) = (item.from.to_string(), from.to_string());
                return Err(NamingError::StateExcluded { collection, state });
            }
            let to = Namespace::new(&item.to.db, coll);
            along.push((from, Item { to, ..state.clone() }));
        }
    }
    chosen.extend(along);
    Ok(())
}

/// Remarks about what the chosen items need, had at the source, and do not get from this restore.
pub(super) fn unmet(chosen: &BTreeMap<Namespace, Item>, offered: &BTreeMap<Namespace, Item>) -> BTreeSet<String> {
    let mut remarks = BTreeSet::new();
    for (item, stored) in chosen
        .values()
        .filter_map(|item| Some((item, offered.get(&item.from)?)))
    {
        let to = &item.to;
        for ((tie, needed), (_, origin)) in needs(item).into_iter().zip(needs(stored)) {
            let cure = match chosen.get(&origin) {
                _ if !offered.contains_key(&origin) => continue,
                Some(other) if other.to == needed => continue,
                Some(_) => format!("rename {origin} to match"),
                None => format!("restore {origin} too, unless the target has it"),
            };
            let why = match tie {
                Tie::Read => "which the view reads",
                Tie::State => "its state collection",
                Tie::GridFs => "the other half of its GridFS bucket",
            };
            remarks.insert(format!("{to} needs {needed}, {why}: {cure}"));
        }
        // Only the clients know which collection is the key vault.
        if !states(item).is_empty() && chosen.len() < offered.len() {
            remarks.insert(format!(
                "{to} needs the keys of its encrypted fields: restore the key vault too, unless the target has it"
            ));
        }
    }
    remarks
}
