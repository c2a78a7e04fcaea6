//! Chooses what is restored from the collections of a backup.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Namespace};

use super::{Accounts, BUCKETS, NamingFault, Selection, view};
use crate::source::{PointInTimeCollection, PointInTimeView};
use crate::timeseries::is_time_series;

/// Maximum length of a database name, in bytes.
const DB_MAX: usize = 63;
/// Maximum length of a full name, in bytes (servers from 4.4 on).
const NAMESPACE_MAX: usize = 255;
/// How many existing names an error message lists.
const CITED: usize = 5;

/// The kind of an item.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// An ordinary collection: capped, clustered or plain.
    Collection,
    /// A time-series collection. Its documents are buckets, which servers before 9.0 store in `system.buckets.<name>`.
    TimeSeries,
    /// A view with the definition for its new name. It has no documents.
    View(PointInTimeView),
    /// Settings in `config`: each document replaces the one with the same `_id`.
    Settings,
    /// `admin.system.users`.
    Users,
    /// `admin.system.roles`.
    Roles,
    /// `admin.system.version`, of which only the document `authSchema` is restored.
    AuthSchema,
}

/// One thing that is restored.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// Its name in the backup, as users see it.
    pub from: Namespace,
    /// Its name at the target, as users see it.
    pub to: Namespace,
    /// Its kind.
    pub kind: Kind,
    /// The collection with the documents; for a time-series collection the buckets. `None` for a view.
    pub data: Option<PointInTimeCollection>,
    /// For users and roles: the databases whose accounts are restored. `None` for all.
    pub databases: Option<BTreeSet<String>>,
}

impl Item {
    /// The collection that gets the documents in a dump, and at a target that stores buckets apart.
    pub fn to_data(&self) -> Namespace {
        match self.kind {
            Kind::TimeSeries => Namespace::new(&self.to.db, format!("{BUCKETS}{}", self.to.coll)),
            _ => self.to.clone(),
        }
    }

    /// Whether its documents are users or roles.
    pub fn is_account(&self) -> bool {
        matches!(self.kind, Kind::Users | Kind::Roles)
    }

    /// The UUID of the collection with its documents in the backup.
    pub fn uuid(&self) -> Option<CollectionUuid> {
        self.data.as_ref().map(|c| c.uuid)
    }
}

/// The result of [`choose`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Chosen {
    /// What is restored, sorted by name in the backup.
    pub items: Vec<Item>,
    /// What is left out or changed although the user did not ask for it, for people.
    pub remarks: Vec<String>,
    /// Users and roles by name, once [`crate::accounts::name`] has read them.
    pub accounts: Vec<String>,
}

impl Chosen {
    /// Estimated number of documents.
    pub fn documents(&self) -> u64 {
        self.items
            .iter()
            .filter_map(|i| i.data.as_ref())
            .map(|c| c.documents)
            .sum()
    }

    /// Estimated size in bytes of BSON.
    pub fn bytes(&self) -> u64 {
        self.items.iter().filter_map(|i| i.data.as_ref()).map(|c| c.bytes).sum()
    }
}

/// Decides what is restored. `collections` and `views` are all of the backup, internal ones included.
pub fn choose(
    collections: Vec<PointInTimeCollection>,
    views: Vec<PointInTimeView>,
    selection: &Selection,
) -> Result<Chosen, NamingFault> {
    let mut chosen = Chosen::default();
    let mut offered = Vec::new();
    for collection in collections {
        match role(&collection) {
            Some(Kind::Users | Kind::Roles | Kind::AuthSchema) if selection.accounts == Accounts::None => {}
            Some(kind @ (Kind::Users | Kind::Roles | Kind::AuthSchema)) => {
                let name = collection.namespace.clone();
                chosen.items.push(Item {
                    from: name.clone(),
                    to: name,
                    kind,
                    data: Some(collection),
                    databases: None,
                });
            }
            Some(kind) => offered.push((seen_name(&collection), kind, Some(collection))),
            None => {}
        }
    }
    for view in views {
        if view.view_on.starts_with(BUCKETS) {
            if !offered
                .iter()
                .any(|(name, kind, _)| *kind == Kind::TimeSeries && *name == view.namespace)
            {
                chosen.remarks.push(format!(
                    "{} is left out: its buckets are missing in the backup",
                    view.namespace
                ));
            }
        } else {
            offered.push((view.namespace.clone(), Kind::View(view), None));
        }
    }
    offered.sort_by(|a, b| a.0.cmp(&b.0));
    must_match(selection, &offered.iter().map(|(name, ..)| name).collect::<Vec<_>>())?;

    for (from, kind, data) in offered {
        if !selection.includes(&from) {
            continue;
        }
        let to = if kind == Kind::Settings {
            from.clone()
        } else {
            selection.renamed(&from)?
        };
        check_target(&from, &to)?;
        let kind = match kind {
            Kind::View(view) => Kind::View(view::renamed(&view, &to, selection)?),
            kind => kind,
        };
        chosen.items.push(Item {
            from,
            to,
            kind,
            data,
            databases: None,
        });
    }
    if selection.accounts == Accounts::OfDatabases && !selection.include.is_empty() {
        let is_data = |item: &&Item| !item.is_account() && item.kind != Kind::AuthSchema;
        let databases = chosen.items.iter().filter(is_data).map(|item| item.from.db.clone());
        let databases: BTreeSet<String> = databases.collect();
        for item in chosen.items.iter_mut().filter(|item| item.is_account()) {
            item.databases = Some(databases.clone());
        }
    }
    check_clashes(&chosen.items)?;
    chosen.items.sort_by(|a, b| a.from.cmp(&b.from));
    Ok(chosen)
}

/// The kind of a stored collection; `None` if it is not restored.
fn role(collection: &PointInTimeCollection) -> Option<Kind> {
    let Namespace { db, coll } = &collection.namespace;
    if !collection.namespace.is_kept() || collection.is_temporary() {
        return None;
    }
    if is_time_series(&collection.options) {
        return Some(Kind::TimeSeries);
    }
    match (db.as_str(), coll.as_str()) {
        ("admin", "system.users") => Some(Kind::Users),
        ("admin", "system.roles") => Some(Kind::Roles),
        ("admin", "system.version") => Some(Kind::AuthSchema),
        ("config", name) => is_setting(name).then_some(Kind::Settings),
        // Old servers let users create a collection with such a name that is no time series.
        (_, name) if name.starts_with(BUCKETS) => Some(Kind::Collection),
        (_, "system.js") => Some(Kind::Collection),
        (_, name) if name.starts_with("system.") => None,
        _ => Some(Kind::Collection),
    }
}

/// Whether a collection of `config` has settings of the user, as on a plain replica set. Everything else there is the
/// server's own, and every release adds to it.
fn is_setting(name: &str) -> bool {
    matches!(
        name,
        "settings" | "clusterParameters" | "queryShapeRepresentativeQueries"
    )
}

fn seen_name(collection: &PointInTimeCollection) -> Namespace {
    let Namespace { db, coll } = &collection.namespace;
    let series = coll
        .strip_prefix(BUCKETS)
        .filter(|_| is_time_series(&collection.options));
    Namespace::new(db, series.unwrap_or(coll))
}

/// Refuses a pattern without a match. It is probably a typing error, and would silently restore too little or too much.
fn must_match(selection: &Selection, names: &[&Namespace]) -> Result<(), NamingFault> {
    let fault = |pattern: &str| {
        let cited: Vec<_> = names.iter().take(CITED).map(|n| n.to_string()).collect();
        let known = if cited.is_empty() {
            "nothing".to_owned()
        } else {
            cited.join(", ")
        };
        NamingFault::NothingMatches {
            pattern: pattern.to_owned(),
            known,
        }
    };
    for pattern in selection.include.iter().chain(&selection.exclude) {
        if !names.iter().any(|name| pattern.matches(name)) {
            return Err(fault(pattern.text()));
        }
    }
    for rename in &selection.renames {
        if !names
            .iter()
            .any(|name| selection.includes(name) && rename.from().matches(name))
        {
            return Err(fault(rename.from().text()));
        }
    }
    Ok(())
}

fn check_target(from: &Namespace, to: &Namespace) -> Result<(), NamingFault> {
    let refuse = |why| {
        Err(NamingFault::Target {
            to: to.to_string(),
            why,
        })
    };
    if from == to {
        return Ok(());
    }
    if to.db.len() > DB_MAX || to.to_string().len() > NAMESPACE_MAX {
        return refuse("it is too long: 63 bytes for the database, 255 with the collection");
    }
    if to
        .db
        .contains(['/', '\\', ' ', '"', '$', '*', '<', '>', ':', '|', '?', '\0'])
    {
        return refuse("a database name must not contain / \\ \" $ * < > : | ? or a space");
    }
    if to.coll.contains(['$', '\0']) || to.coll.starts_with('.') {
        return refuse("a collection name must not contain $ or begin with a dot");
    }
    if to.coll.starts_with("system.") && from.coll != to.coll {
        return refuse("names that begin with system. belong to the server");
    }
    if matches!(to.db.as_str(), "local" | "config") && from.db != to.db {
        return refuse("databases local and config belong to the server");
    }
    Ok(())
}

fn check_clashes(items: &[Item]) -> Result<(), NamingFault> {
    let mut names: BTreeMap<&Namespace, &Namespace> = BTreeMap::new();
    let mut databases: BTreeMap<String, &str> = BTreeMap::new();
    for item in items {
        if let Some(first) = names.insert(&item.to, &item.from) {
            let (first, second) = (first.to_string(), item.from.to_string());
            return Err(NamingFault::TwoToOne {
                first,
                second,
                to: item.to.to_string(),
            });
        }
        match databases.insert(item.to.db.to_lowercase(), &item.to.db) {
            Some(first) if first != item.to.db => {
                return Err(NamingFault::CaseOnly {
                    first: first.to_owned(),
                    second: item.to.db.clone(),
                });
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
