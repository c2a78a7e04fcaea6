//! Decides what is restored, and under which name. Pure.
//!
//! Users name collections as they see them. The buckets of a time series and the state of an encrypted collection follow. If a
//! collection is renamed, views that read it are changed, too. Which internal collections are restored follows from the table in
//! `docs/internals/oplog.md`, "Namespaces".

mod choose;
mod names;
mod needs;
mod pattern;
mod state;
mod view;

use headwater_model::owner::Role;
use headwater_model::pattern::InvalidPattern;
use headwater_model::{Namespace, NamespaceFilter};
use headwater_protocol::admin::Rename;

pub use choose::{AccountScope, Chosen, FILTERED, Item, Kind, QUERY_SHAPES, UNCOPIED, choose, is_setting};
pub use headwater_model::owner::BUCKETS;
pub use headwater_model::pattern::Pattern;
pub use names::Namespaces;
pub use needs::parts;
pub use pattern::Renaming;

/// Prefix of the name under which a restore builds the replacement of a collection.
pub const ASIDE: &str = "headwater-restore.";

/// Why the requested names cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamingError {
    /// The text is not a pattern.
    #[error(transparent)]
    Malformed(#[from] InvalidPattern),
    /// A pattern asks only for what the backup leaves out.
    #[error(
        "{pattern:?} matches nothing in the backup, whose filter kept {filter} at that time; choose another point in time"
    )]
    Filtered {
        /// The pattern.
        pattern: String,
        /// The filter of the backup.
        filter: NamespaceFilter,
    },
    /// The sides of a rename have different numbers of stars.
    #[error("{from:?} and {to:?} do not have the same number of *; each * stands for the same text on both sides")]
    StarsDiffer {
        /// The left side.
        from: String,
        /// The right side.
        to: String,
    },
    /// A pattern matches nothing. It is probably a typing error.
    #[error("{pattern:?} matches nothing that is restored; available namespaces include: {known}")]
    NothingMatches {
        /// The pattern.
        pattern: String,
        /// Some of the existing names.
        known: String,
    },
    /// Two collections would become one.
    #[error("{first} and {second} would both become {to}; change the renames")]
    TwoToOne {
        /// The first collection.
        first: String,
        /// The second collection.
        second: String,
        /// The name that both would get.
        to: String,
    },
    /// Two databases would have names that differ only by case. No server accepts both.
    #[error("databases {first} and {second} differ by case only, which no server allows; change the renames")]
    CaseOnly {
        /// The first database.
        first: String,
        /// The second database.
        second: String,
    },
    /// The server accepts no collection with this name.
    #[error("{to:?} cannot be the name of a restored collection: {why}")]
    Target {
        /// The name.
        to: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A view and the collection that it reads would be in different databases.
    #[error("view {view} reads {reads}, which would be restored to database {db}; rename both into one database")]
    ViewTorn {
        /// The view, by its name in the backup.
        view: String,
        /// The collection that it reads, by its name in the backup.
        reads: String,
        /// The new database of that collection.
        db: String,
    },
    /// A pattern excludes a state collection of an encrypted collection that is restored.
    #[error(
        "{collection} needs {state}, or queries by its encrypted fields give wrong results; exclude both or neither"
    )]
    StateExcluded {
        /// The encrypted collection, by its name in the backup.
        collection: String,
        /// Its state collection.
        state: String,
    },
    /// A pattern includes a state collection without its encrypted collection.
    #[error("{state} is a part of {collection}, and cannot be restored without it; name {collection} instead")]
    StateAlone {
        /// The encrypted collection, by its name in the backup.
        collection: String,
        /// Its state collection.
        state: String,
    },
}

/// What the user wants to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
    renames: Vec<Renaming>,
    accounts: Accounts,
    with_settings: bool,
    /// Whether the patterns only choose accounts.
    skips_collections: bool,
    /// See [`Selection::allowing_unmatched`].
    pub(crate) allows_unmatched: bool,
    /// The filter of the backup.
    backed_up: NamespaceFilter,
}

/// Which users and roles are restored. They keep their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Accounts {
    /// None.
    #[default]
    None,
    /// Accounts of the databases from which something is restored; all accounts if no pattern limits the restore.
    OfDatabases,
    /// All accounts.
    All,
}

impl Selection {
    /// Reads the patterns of a request. Without an include pattern everything is restored. If several renames match a name, the
    /// first one applies. Users and roles are restored only `with_users`: those of the restored databases.
    pub fn new(include: &[String], renames: &[Rename], with_users: bool) -> Result<Self, NamingError> {
        Ok(Selection {
            include: patterns(include)?,
            exclude: Vec::new(),
            renames: renames.iter().map(Renaming::new).collect::<Result<_, _>>()?,
            accounts: if with_users {
                Accounts::OfDatabases
            } else {
                Accounts::None
            },
            with_settings: false,
            skips_collections: false,
            allows_unmatched: false,
            backed_up: NamespaceFilter::default(),
        })
    }

    /// Changes which users and roles are restored.
    pub fn with_accounts(self, accounts: Accounts) -> Self {
        Selection { accounts, ..self }
    }

    /// Sets whether the settings of the server are restored although no pattern names them.
    pub fn with_settings(self, with_settings: bool) -> Self {
        Selection { with_settings, ..self }
    }

    /// Lets patterns and rules match nothing. A follower outlives the collections that they were written for.
    pub fn allowing_unmatched(self) -> Self {
        Selection {
            allows_unmatched: true,
            ..self
        }
    }

    /// Restricts the selection to what the filter of the backup keeps.
    pub fn within(self, backed_up: NamespaceFilter) -> Self {
        Selection { backed_up, ..self }
    }

    /// The filter of the backup, if it has one.
    pub fn backup_filter(&self) -> Option<&NamespaceFilter> {
        (!self.backed_up.is_empty()).then_some(&self.backed_up)
    }

    /// Whether the whole backup is restored, accounts aside.
    pub fn is_everything(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }

    /// Excludes what these patterns match.
    pub fn without(self, exclude: &[String]) -> Result<Self, NamingError> {
        let exclude = patterns(exclude)?;
        Ok(Selection { exclude, ..self })
    }

    /// Whether a view of this database could be restored, whatever its name. `collections` are the names that are no views.
    pub fn may_include_views_of(&self, db: &str, collections: &[Namespace]) -> bool {
        let is_collection = |pattern: &Pattern| {
            pattern.names_one_collection() && collections.iter().any(|name| name.db == db && pattern.matches(name))
        };
        let may_match = |pattern: &Pattern| pattern.reaches_into(db) && !is_collection(pattern);
        (self.include.is_empty() || self.include.iter().any(may_match))
            && !self.exclude.iter().any(|pattern| pattern.covers(db))
    }

    /// Whether a restore would write this name, if the backup had a collection for it.
    pub fn leads_to(&self, name: &Namespace) -> bool {
        if self.skips_collections {
            return false;
        }

        let renamed = self.renames.iter().filter_map(|rename| rename.origin(name));
        let mut origins = renamed.chain([name.clone()]);
        origins.any(|from| self.includes(&from) && self.renamed(&from).is_ok_and(|to| to == *name))
    }

    /// Whether the patterns choose a name.
    pub fn includes(&self, namespace: &Namespace) -> bool {
        (self.include.is_empty() || self.include.iter().any(|pattern| pattern.selects(namespace)))
            && !self.excludes(namespace)
            && self.backed_up.includes(namespace)
    }

    fn excludes(&self, namespace: &Namespace) -> bool {
        self.exclude.iter().any(|pattern| pattern.selects(namespace))
    }

    /// Whether a collection of settings is restored. They affect every database of the target, so `*` does not choose them.
    fn includes_settings(&self, namespace: &Namespace) -> bool {
        let names_it = |pattern: &Pattern| pattern.text().starts_with("config.") && pattern.matches(namespace);
        (self.with_settings || self.include.iter().any(names_it)) && !self.excludes(namespace)
    }

    fn renamed(&self, namespace: &Namespace) -> Result<Namespace, NamingError> {
        if let Some((owner, role @ Role::State(_))) = namespace.owner() {
            let renamed = self.renamed(&owner)?;
            if renamed != owner {
                return Ok(role.of(&renamed));
            }
        }

        self.renames
            .iter()
            .find_map(|rename| rename.apply(namespace))
            .unwrap_or_else(|| Ok(namespace.clone()))
    }
}

fn patterns(texts: &[String]) -> Result<Vec<Pattern>, NamingError> {
    texts.iter().map(|text| Ok(Pattern::new(text)?)).collect()
}
