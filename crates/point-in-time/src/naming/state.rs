//! The state collections of Queryable Encryption, which go wherever their collection goes. Pure.
//!
//! Their names give their [owner](Namespace::owner). The definition of a collection overrides that, since MongoDB 6.0 lets it
//! choose other names, and a rename at the source leaves the old ones.

use std::collections::BTreeMap;

use bson::Bson;
use headwater_model::Namespace;
use headwater_model::owner::{COMPACTING, Role};

use super::{Item, NamingError, Pattern, Selection, UNCOPIED};

/// The option that defines an encrypted collection.
pub(super) const ENCRYPTED: &str = "encryptedFields";
/// The kinds of state that a definition names. Only MongoDB 6.0 has `ecc`.
const DEFINED: [&str; 3] = ["esc", "ecc", "ecoc"];

/// The state collections that an item may have at the target, by their kinds.
pub(super) fn collections(item: &Item) -> BTreeMap<&'static str, Namespace> {
    let mut found = BTreeMap::new();
    let Some(fields) = item.option(ENCRYPTED).and_then(Bson::as_document) else {
        return found;
    };

    for kind in DEFINED {
        if let Ok(coll) = fields.get_str(format!("{kind}Collection")) {
            found.insert(kind, Namespace::new(&item.to.db, coll));
        }
    }
    if let Some(ecoc) = found.get("ecoc") {
        found.insert(COMPACTING, Namespace::new(&ecoc.db, format!("{}.compact", ecoc.coll)));
    }
    found
}

/// Sets [`Item::owner`] of the state collections. `available` has everything under its name in the backup.
pub(super) fn mark_owners(available: &mut BTreeMap<Namespace, Item>) {
    let mut owners = Vec::new();
    for item in available.values() {
        owners.extend(collections(item).into_values().map(|state| (state, item.from.clone())));
    }

    for (state, owner) in owners {
        if let Some(state) = available.get_mut(&state) {
            state.owner = Some(owner);
        }
    }
}

/// Rejects a pattern that is meant for state collections alone, and contradicts the choice of their owner.
pub(super) fn check_patterns(selection: &Selection, available: &BTreeMap<Namespace, Item>) -> Result<(), NamingError> {
    // Finds the names of an owner and its state collection. A pattern that matches any other collection contradicts nothing.
    let contradiction = |pattern: &Pattern, is_included: bool| {
        let matched = available.values().filter(|item| pattern.matches(&item.from));
        let states: Option<Vec<_>> = matched.map(|item| Some((item.owner.as_ref()?, &item.from))).collect();
        let states = states?;
        // A wide pattern may include the state of several collections, of which the user needs only some.
        if is_included && states.iter().any(|(owner, _)| selection.includes(owner)) {
            return None;
        }
        let (owner, state) = states
            .iter()
            .find(|(owner, _)| selection.includes(owner) != is_included)?;
        Some((owner.to_string(), state.to_string()))
    };

    if let Some((collection, state)) = selection
        .exclude
        .iter()
        .find_map(|pattern| contradiction(pattern, false))
    {
        return Err(NamingError::StateExcluded { collection, state });
    }
    if let Some((collection, state)) = selection
        .include
        .iter()
        .find_map(|pattern| contradiction(pattern, true))
    {
        return Err(NamingError::StateAlone { collection, state });
    }
    Ok(())
}

/// Adds the state collections of the chosen collections, under the names that drivers expect. Returns those whose documents the
/// backup lacks, each as `what: why`.
pub(super) fn bring_along(
    chosen: &mut BTreeMap<Namespace, Item>,
    available: &BTreeMap<Namespace, Item>,
) -> Vec<String> {
    let mut states = Vec::new();
    let mut left_out = Vec::new();
    for item in chosen.values_mut() {
        let stored = collections(item);
        if item.from.coll != item.to.coll {
            rename_in_definition(item);
        }

        for (kind, to) in collections(item) {
            let from = Namespace::new(&item.from.db, &stored[kind].coll);
            let Some(state) = available.get(&from) else { continue };
            if state.is_partial() {
                left_out.push(format!(
                    "{from}: {UNCOPIED}, or queries of {} may miss documents",
                    item.to
                ));
            } else {
                let owner = Some(item.from.clone());
                states.push((
                    from,
                    Item {
                        to,
                        owner,
                        ..state.clone()
                    },
                ));
            }
        }
    }

    chosen.extend(states);
    left_out
}

fn rename_in_definition(item: &mut Item) {
    let Some(Ok(fields)) = item.data.as_mut().map(|data| data.options.get_document_mut(ENCRYPTED)) else {
        return;
    };
    for kind in DEFINED {
        if let Some(Bson::String(coll)) = fields.get_mut(format!("{kind}Collection")) {
            *coll = Role::State(kind).of(&item.to).coll;
        }
    }
}
