//! Chooses what is restored from the collections of a backup.
//!
//! Begin with [`choose`]. It turns the stored collections and views into *items*, under the names that users see: the buckets and
//! the view of a time series are one item. Patterns select and rename collections and views, while accounts and settings have
//! options of their own. What was requested and cannot be restored goes to `left_out`; all else worth saying goes to `remarks`.

use std::collections::{BTreeMap, BTreeSet};

use bson::Bson;
use headwater_model::owner::Role;
use headwater_model::{CollectionUuid, Namespace};
use headwater_protocol::admin::NotRequested;

use super::{ASIDE, Accounts, BUCKETS, NamingError, Selection, needs, state, view};
use crate::search::SearchIndex;
use crate::source::{PointInTimeCollection, PointInTimeView};
use crate::timeseries::is_time_series;

/// Maximum length of a database name, in bytes.
const DB_MAX: usize = 63;
/// Maximum length of a full name, in bytes (servers from 4.4 on).
const NAMESPACE_MAX: usize = 255;
/// The collection in which servers from 8.3 on keep an example of each query that has settings. Patterns may name it, but the
/// target fills its own when it gets those settings.
pub const QUERY_SHAPES: &str = "queryShapeRepresentativeQueries";
/// Why a collection is missing although the filter of the backup includes it.
pub const UNCOPIED: &str =
    "it had entered the backup, but was not copied yet at that time; choose a later point in time";
/// Why accounts or settings are missing.
const UNREAD: &str = "the backup lacks them at this point in time, since the agent was not allowed to read them";
/// How the remark about the filter of a backup begins; the filter follows.
pub const FILTERED: &str = "the filter of the backup kept";
/// How many existing names an error message lists.
const NAMES_LISTED: usize = 5;

/// The kind of an item.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// An ordinary collection: capped, clustered or plain.
    Collection,
    /// A time-series collection. Its documents are buckets, which servers before 9.0 store in `system.buckets.<name>`.
    TimeSeries,
    /// A view with the definition for its new name. It has no documents.
    View(PointInTimeView),
    /// Settings of the server, in `config`.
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
    /// For users and roles: which are restored. `None` for all.
    pub scope: Option<AccountScope>,
    /// For a state collection of Queryable Encryption: the name of its encrypted collection, if the backup has that.
    pub owner: Option<Namespace>,
}

/// Some of the users and roles.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccountScope {
    /// The databases whose accounts are restored.
    pub databases: BTreeSet<String>,
    /// The `_id`s of further roles that these accounts have or inherit, once [`crate::accounts::resolve`] has read them.
    pub roles: BTreeSet<String>,
}

impl Item {
    /// An item that keeps its name.
    pub fn new(name: Namespace, kind: Kind, data: Option<PointInTimeCollection>) -> Item {
        Item {
            from: name.clone(),
            to: name,
            kind,
            data,
            scope: None,
            owner: None,
        }
    }

    /// The collection that gets the documents in a dump, and at a target that stores buckets in `system.buckets.*`.
    pub fn to_data(&self) -> Namespace {
        self.data_of(&self.to)
    }

    /// Like [`Item::to_data`], if the item had another name.
    pub fn data_of(&self, name: &Namespace) -> Namespace {
        match self.kind {
            Kind::TimeSeries => Role::Buckets.of(name),
            _ => name.clone(),
        }
    }

    /// Whether it is a user's view on the buckets of a time series. A server lists no such view.
    pub fn is_view_on_buckets(&self) -> bool {
        matches!(&self.kind, Kind::View(view) if view.view_on.starts_with(BUCKETS))
    }

    /// Whether its documents are users or roles.
    pub fn is_account(&self) -> bool {
        matches!(self.kind, Kind::Users | Kind::Roles)
    }

    /// Whether the server checks each document that is written into it, other than the buckets of a series.
    pub fn is_validated(&self) -> bool {
        // A validator that is no plain document has names that are not UTF-8, and is not empty either.
        let has_rules = |validator: &Bson| validator.as_document().is_none_or(|rules| !rules.is_empty());
        let has_validator = self.kind == Kind::Collection && self.option("validator").is_some_and(has_rules);
        has_validator || self.is_encrypted()
    }

    /// Whether it is a collection with Queryable Encryption.
    pub fn is_encrypted(&self) -> bool {
        self.option(state::ENCRYPTED).is_some()
    }

    /// The state collections that it may have at the target.
    pub fn state_collections(&self) -> impl Iterator<Item = Namespace> + use<> {
        state::collections(self).into_values()
    }

    /// Whether the backup has only its definition.
    pub(super) fn is_partial(&self) -> bool {
        self.data.as_ref().is_some_and(|data| data.is_partial)
    }

    pub(super) fn option(&self, name: &str) -> Option<&Bson> {
        self.data.as_ref()?.options.get(name)
    }

    /// The UUID of the collection with its documents in the backup.
    pub fn uuid(&self) -> Option<CollectionUuid> {
        self.data.as_ref().map(|data| data.uuid)
    }
}

/// The result of [`choose`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Chosen {
    /// What is restored, sorted by name in the backup.
    pub items: Vec<Item>,
    /// What is changed, and what an option or a default leaves out, for people.
    pub remarks: Vec<String>,
    /// What was asked for and cannot be restored, each as `what: why`.
    pub left_out: Vec<String>,
    /// What the defaults leave out.
    pub not_requested: NotRequested,
    /// What was asked for.
    pub selection: Selection,
    /// Users and roles by name, once [`crate::accounts::resolve`] has read them.
    pub accounts: Vec<String>,
    /// Search and vector indexes, once [`crate::search::choose`] has read them.
    pub search_indexes: Vec<SearchIndex>,
}

impl Chosen {
    /// Keeps only the accounts and the settings. The collections have decided by then whose accounts these are.
    pub fn skip_collections(&mut self) {
        let is_collection = |item: &Item| matches!(item.kind, Kind::Collection | Kind::TimeSeries | Kind::View(_));
        self.items.retain(|item| !is_collection(item));
        // Only the lines about accounts and settings end like this.
        self.left_out.retain(|line| line.ends_with(UNREAD));
        self.search_indexes.clear();
        self.selection.skips_collections = true;
    }

    /// Estimated number of documents.
    pub fn documents(&self) -> u64 {
        self.items
            .iter()
            .filter_map(|item| item.data.as_ref())
            .map(|data| data.documents)
            .sum()
    }

    /// Estimated size in bytes of BSON.
    pub fn bytes(&self) -> u64 {
        self.items
            .iter()
            .filter_map(|item| item.data.as_ref())
            .map(|data| data.bytes)
            .sum()
    }
}

/// Decides what is restored. `collections` and `views` are all of the backup, internal ones included.
pub fn choose(
    collections: Vec<PointInTimeCollection>,
    views: Vec<PointInTimeView>,
    selection: &Selection,
) -> Result<Chosen, NamingError> {
    let (mut available, mut left_out) = available_items(collections, views, selection);

    // Accounts and settings have rules of their own, so they are taken out first.
    let is_of_accounts = |item: &Item| item.is_account() || item.kind == Kind::AuthSchema;
    let mut accounts: Vec<Item> = available
        .extract_if(.., |_, item| is_of_accounts(item))
        .map(|(_, item)| item)
        .collect();
    if !selection.allows_unmatched {
        require_matches(selection, &available.keys().collect::<Vec<_>>())?;
    }
    let mut settings: Vec<_> = available
        .extract_if(.., |_, item| item.kind == Kind::Settings)
        .collect();

    // A restore into the source was loading these collections under temporary names.
    let unfinished = available.extract_if(.., |name, _| name.coll.starts_with(ASIDE));
    let unfinished = unfinished.filter(|(name, _)| selection.includes(name)).count();

    let mut items = choose_collections(&mut available, selection, &mut left_out)?;
    let mut remarks = Vec::from_iter(needs::unmet(&items, &available));
    if !selection.backed_up.is_empty() {
        remarks.insert(0, format!("{FILTERED} {}", selection.backed_up));
    }

    if selection.accounts == Accounts::OfDatabases && !selection.include.is_empty() {
        let scope = AccountScope {
            databases: items.keys().map(|from| from.db.clone()).collect(),
            roles: BTreeSet::new(),
        };
        for item in accounts.iter_mut().filter(|item| item.is_account()) {
            item.scope = Some(scope.clone());
        }
    }

    if unfinished > 0 {
        remarks.push(format!(
            "the temporary collections of a restore into the source are left out: {ASIDE}* ({unfinished})"
        ));
    }

    // Users without their roles, or query settings without their shapes, would look complete and behave differently.
    let mut report_unread = |what: &str, is_requested: bool| {
        let lines = if is_requested { &mut left_out } else { &mut remarks };
        lines.push(format!("{what}: {UNREAD}"));
    };
    if accounts.iter().any(Item::is_partial) {
        report_unread("users and roles", selection.accounts != Accounts::None);
        accounts.clear();
    }
    if settings.iter().any(|(_, item)| item.is_partial()) {
        report_unread(
            "the settings of the server",
            settings.iter().any(|(name, _)| selection.includes_settings(name)),
        );
        settings.clear();
    }

    // Settings are restored only on request. Those that the user might miss get a remark.
    let mut withheld = Vec::new();
    for (name, item) in settings.into_iter().filter(|(name, _)| name.coll != QUERY_SHAPES) {
        if selection.includes_settings(&name) {
            items.insert(name, item);
        } else if selection.includes(&name) && item.data.is_some_and(|data| data.documents > 0) {
            withheld.push(name.to_string());
        }
    }
    if !withheld.is_empty() {
        let names = withheld.join(", ");
        remarks.push(format!(
            "the settings of the server are left out ({names}); --with-settings restores them"
        ));
    }

    let mut not_requested = NotRequested {
        accounts: false,
        settings: !withheld.is_empty(),
    };
    if selection.accounts == Accounts::None {
        let remark = unrequested_accounts(&std::mem::take(&mut accounts), selection);
        not_requested.accounts = remark.is_some();
        remarks.extend(remark);
    }

    let mut items: Vec<Item> = items.into_values().chain(accounts).collect();
    check_clashes(&items)?;
    view::check_cycles(&items)?;
    items.sort_by(|a, b| a.from.cmp(&b.from));
    Ok(Chosen {
        items,
        remarks,
        left_out,
        not_requested,
        selection: selection.clone(),
        accounts: Vec::new(),
        search_indexes: Vec::new(),
    })
}

/// The selected collections and views with their new names, by their names in the backup.
fn choose_collections(
    available: &mut BTreeMap<Namespace, Item>,
    selection: &Selection,
    left_out: &mut Vec<String>,
) -> Result<BTreeMap<Namespace, Item>, NamingError> {
    state::mark_owners(available);
    state::check_patterns(selection, available)?;

    let mut items = BTreeMap::new();
    for (from, item) in available.iter() {
        // A state collection follows its owner, below.
        if item.owner.is_some() || !selection.includes(from) {
            continue;
        }
        if item.is_partial() {
            left_out.push(format!("{from}: {UNCOPIED}"));
            continue;
        }

        let to = selection.renamed(from)?;
        let kind = match &item.kind {
            Kind::View(view) => Kind::View(view::renamed(view, &to, selection)?),
            kind => kind.clone(),
        };
        items.insert(
            from.clone(),
            Item {
                to,
                kind,
                ..item.clone()
            },
        );
    }
    left_out.extend(state::bring_along(&mut items, available));

    for item in items.values() {
        check_target(&item.from, &item.to)?;
    }
    Ok(items)
}

/// The remark for a restore without accounts; `None` if the backup has none.
fn unrequested_accounts(accounts: &[Item], selection: &Selection) -> Option<String> {
    let describe_count = |kind: Kind, noun: &str| {
        let item = accounts.iter().find(|item| item.kind == kind)?;
        match item.data.as_ref()?.documents {
            0 => None,
            1 => Some(format!("1 {noun}")),
            count => Some(format!("{count} {noun}s")),
        }
    };
    let amounts = [describe_count(Kind::Users, "user"), describe_count(Kind::Roles, "role")];
    let amounts = Vec::from_iter(amounts.into_iter().flatten());
    if amounts.is_empty() {
        return None;
    }

    let option = if selection.include.is_empty() {
        "--with-users restores them"
    } else {
        "--with-users restores those of these databases, --all-users all"
    };
    Some(format!("the accounts are left out ({}); {option}", amounts.join(", ")))
}

/// Everything that can be restored, under its name in the backup, and the selected views that cannot.
fn available_items(
    collections: Vec<PointInTimeCollection>,
    views: Vec<PointInTimeView>,
    selection: &Selection,
) -> (BTreeMap<Namespace, Item>, Vec<String>) {
    let entry = |name: Namespace, kind, data| (name.clone(), Item::new(name, kind, data));
    let entry_of_collection = |collection| {
        Some(entry(
            user_visible_name(&collection),
            kind_of(&collection)?,
            Some(collection),
        ))
    };
    let mut available: BTreeMap<_, _> = collections.into_iter().filter_map(entry_of_collection).collect();

    let mut left_out = Vec::new();
    for view in views {
        let name = view.namespace.clone();
        if !view.is_of_series() {
            available.extend([entry(name, Kind::View(view), None)]);
        } else if !available.contains_key(&name) && selection.includes(&name) && !name.coll.starts_with(ASIDE) {
            left_out.push(format!("{name}: its buckets are missing in the backup"));
        }
    }
    (available, left_out)
}

/// The kind of a stored collection; `None` if it is not restored.
fn kind_of(collection: &PointInTimeCollection) -> Option<Kind> {
    let Namespace { db, coll } = &collection.namespace;
    if !collection.namespace.is_backed_up() || collection.namespace.is_internal() || collection.is_temporary() {
        return None;
    }
    if is_time_series(&collection.options) {
        return Some(Kind::TimeSeries);
    }

    match (db.as_str(), coll.as_str()) {
        (Namespace::FOLLOWER_DATABASE, _) => None,
        ("admin", "system.users") => Some(Kind::Users),
        ("admin", "system.roles") => Some(Kind::Roles),
        ("admin", "system.version") => Some(Kind::AuthSchema),
        // A restore of accounts through a mongos cannot drop these.
        ("admin", "tempusers" | "temproles") if collection.documents == 0 => None,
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
pub fn is_setting(name: &str) -> bool {
    matches!(name, "settings" | "clusterParameters" | QUERY_SHAPES)
}

fn user_visible_name(collection: &PointInTimeCollection) -> Namespace {
    match collection.namespace.owner() {
        Some((series, Role::Buckets)) if is_time_series(&collection.options) => series,
        _ => collection.namespace.clone(),
    }
}

/// Rejects a pattern without a match. It is probably a typing error, and would silently restore too little or too much.
fn require_matches(selection: &Selection, names: &[&Namespace]) -> Result<(), NamingError> {
    let nothing_matches = |pattern: &str| {
        let cited: Vec<_> = names.iter().take(NAMES_LISTED).map(|name| name.to_string()).collect();
        let known = if cited.is_empty() {
            "nothing".to_owned()
        } else {
            cited.join(", ")
        };
        NamingError::NothingMatches {
            pattern: pattern.to_owned(),
            known,
        }
    };

    for pattern in selection.include.iter().chain(&selection.exclude) {
        if !names.iter().any(|name| pattern.selects(name)) {
            return Err(nothing_matches(pattern.text()));
        }
    }

    for pattern in &selection.include {
        if !names
            .iter()
            .any(|name| pattern.selects(name) && selection.backed_up.includes(name))
        {
            return Err(NamingError::Filtered {
                pattern: pattern.text().to_owned(),
                filter: selection.backed_up.clone(),
            });
        }
    }

    for rename in &selection.renames {
        if !names
            .iter()
            .any(|name| selection.includes(name) && rename.from().selects(name))
        {
            return Err(nothing_matches(rename.from().text()));
        }
    }
    Ok(())
}

/// Rejects a new name that a server would not take.
fn check_target(from: &Namespace, to: &Namespace) -> Result<(), NamingError> {
    let reject = |why| {
        Err(NamingError::Target {
            to: to.to_string(),
            why,
        })
    };
    if from == to {
        return Ok(());
    }

    if to.db.len() > DB_MAX || to.to_string().len() > NAMESPACE_MAX {
        return reject("it is too long: 63 bytes for the database, 255 with the collection");
    }
    if to
        .db
        .contains(['/', '\\', ' ', '"', '$', '*', '<', '>', ':', '|', '?', '\0'])
    {
        return reject("a database name must not contain / \\ \" $ * < > : | ? or a space");
    }

    if to.coll.contains(['$', '\0']) || to.coll.starts_with('.') {
        return reject("a collection name must not contain $ or begin with a dot");
    }
    if to.coll.starts_with("system.") && from.coll != to.coll {
        return reject("names that begin with system. are reserved by the server");
    }
    if to.coll.contains(".system.") && from.coll != to.coll {
        return reject("a collection name must not contain .system.");
    }

    // A data directory has these databases without any item, so no clash between items shows this.
    let differs_by_case = |own: &str| to.db != own && to.db.eq_ignore_ascii_case(own);
    if ["admin", "config", "local"].into_iter().any(differs_by_case) {
        return reject(
            "every server has the databases admin, config and local, and allows none that differs from them by case only",
        );
    }
    if matches!(to.db.as_str(), "local" | "config") && from.db != to.db {
        return reject("databases local and config are reserved by the server");
    }
    Ok(())
}

/// Rejects two items with one name at the target, and two databases whose names differ only by case.
fn check_clashes(items: &[Item]) -> Result<(), NamingError> {
    let mut names: BTreeMap<&Namespace, &Namespace> = BTreeMap::new();
    let mut databases: BTreeMap<String, &str> = BTreeMap::new();
    for item in items {
        if let Some(first) = names.insert(&item.to, &item.from) {
            let first = first.to_string();
            let second = item.from.to_string();
            return Err(NamingError::TwoToOne {
                first,
                second,
                to: item.to.to_string(),
            });
        }

        match databases.insert(item.to.db.to_lowercase(), &item.to.db) {
            Some(first) if first != item.to.db => {
                return Err(NamingError::CaseOnly {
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
