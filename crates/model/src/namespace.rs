//! Database and collection names.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How the names of the databases begin that MongoDB's own services use.
const INTERNAL_PREFIX: &str = "__mdb_internal_";
/// The database of mongot, which serves search and vector indexes.
const SEARCH_DATABASE: &str = "__mdb_internal_search";

/// The collections with accounts and with the settings of a server.
const OPTIONAL: [(&str, &str); 5] = [
    ("admin", "system.users"),
    ("admin", "system.roles"),
    ("config", "settings"),
    ("config", "clusterParameters"),
    ("config", "queryShapeRepresentativeQueries"),
];

/// `database.collection`, split at the first dot as the server does; collection names may contain dots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Namespace {
    /// The database.
    pub db: String,
    /// The collection within it, possibly with dots.
    pub coll: String,
}

impl Namespace {
    /// The database in which the target of a follower has its mark. A restored mark would let the copy pass for that target.
    pub const FOLLOWER_DATABASE: &str = "headwater_follow";

    /// Joins database and collection.
    pub fn new(db: impl Into<String>, coll: impl Into<String>) -> Self {
        Namespace {
            db: db.into(),
            coll: coll.into(),
        }
    }

    /// Splits `db.coll`; `None` without a dot, or if a half is empty.
    pub fn parse(text: &str) -> Option<Self> {
        let (db, coll) = text.split_once('.')?;
        (!db.is_empty() && !coll.is_empty()).then(|| Namespace::new(db, coll))
    }

    /// Whether a backup keeps anything of this database. Databases that only their own server can use are left out.
    pub fn is_backed_up_database(name: &str) -> bool {
        name == SEARCH_DATABASE || (name != "local" && !name.starts_with(INTERNAL_PREFIX))
    }

    /// Whether it is in a database of MongoDB's own services.
    pub fn is_internal(&self) -> bool {
        self.db.starts_with(INTERNAL_PREFIX)
    }

    /// Whether a collection is filled under this name and then renamed. Its final name is not known yet.
    pub fn is_transient(&self) -> bool {
        let prefixes = ["system.resharding.", "system.buckets.resharding.", "headwater-restore."];
        let is_conversion = self.coll.starts_with("tmp") && self.coll.contains(".convertToCapped.");
        is_conversion
            || self.is_copy_of_rename()
            || self.is_unfinished_output()
            || prefixes.iter().any(|prefix| self.coll.starts_with(prefix))
    }

    /// Whether it is the copy that a rename into another database fills.
    pub fn is_copy_of_rename(&self) -> bool {
        self.coll.starts_with("tmp") && self.coll.ends_with(".renameCollection")
    }

    /// Whether it is the collection that an `$out` fills.
    pub fn is_unfinished_output(&self) -> bool {
        self.coll.starts_with("tmp.agg_out.") || self.coll.starts_with("system.buckets.tmp.agg_out.")
    }

    /// Whether it is the collection in which mongot stores the definitions of search and vector indexes.
    pub fn is_search_catalog(&self) -> bool {
        self.db == SEARCH_DATABASE && self.coll == "indexCatalog"
    }

    /// Whether no built-in role for users may read it. These collections hold operations in progress, such as the DDL
    /// coordinators of a shard, and are never restored. A backup may know their documents from the oplog only.
    pub fn is_private_to_servers(&self) -> bool {
        self.db == "config" && self.coll.starts_with("system.")
    }

    /// The collections that a backup does without if the agent may not read them: accounts, and the settings of the server.
    pub fn optional() -> impl Iterator<Item = Namespace> {
        OPTIONAL.into_iter().map(|(db, coll)| Namespace::new(db, coll))
    }

    /// Whether it is one of [`Namespace::optional`].
    pub fn is_optional(&self) -> bool {
        OPTIONAL.iter().any(|(db, coll)| self.db == *db && self.coll == *coll)
    }

    /// Whether its documents are users or roles.
    pub fn holds_accounts(&self) -> bool {
        self.db == "admin" && self.is_optional()
    }

    /// The collection with the feature compatibility version.
    pub fn versions() -> Namespace {
        Namespace::new("admin", "system.version")
    }

    /// Whether its documents define something: views, accounts, settings, routing tables.
    pub fn holds_definitions(&self) -> bool {
        let is_in_server_database = matches!(self.db.as_str(), "admin" | "config");
        self.coll == "system.views" || (is_in_server_database && self.is_backed_up())
    }

    /// Whether a backup keeps the documents of this namespace, by the table in `docs/internals/oplog.md`, "Namespaces".
    ///
    /// Do not use this to drop oplog entries, but only on the collections that result from applying them: a later rename can turn
    /// a temporary collection into a user's.
    pub fn is_backed_up(&self) -> bool {
        match self.db.as_str() {
            db if !Namespace::is_backed_up_database(db) => false,
            SEARCH_DATABASE => self.is_search_catalog(),
            "admin" => !matches!(self.coll.as_str(), "system.keys") && !self.coll.starts_with("system.drop."),
            "config" => {
                const RUNTIME: [&str; 12] = [
                    "transactions",
                    "image_collection",
                    "system.sessions",
                    "system.indexBuilds",
                    "system.preimages",
                    "external_validation_keys",
                    "user_writes_critical_sections",
                    "vectorClock",
                    "collection_critical_sections",
                    "rangeDeletions",
                    "migrationCoordinators",
                    "migrationRecipients",
                ];
                !RUNTIME.contains(&self.coll.as_str())
                    && !self.coll.starts_with("cache.")
                    && !self.coll.starts_with("tenantMigration")
                    && !self.coll.starts_with("localReshardingOperations")
                    && !self.coll.starts_with("localMigration")
                    && !self.coll.starts_with("system.drop.")
            }
            _ => self.coll != "system.profile" && !self.coll.starts_with("system.drop."),
        }
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.db, self.coll)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_splits_at_the_first_dot() {
        assert_eq!(Namespace::parse("a.b.c"), Some(Namespace::new("a", "b.c")));
        assert_eq!(Namespace::parse("a"), None);
        assert_eq!(Namespace::parse(".a"), None);
        assert_eq!(Namespace::parse("a."), None);
    }

    #[test]
    fn secrets_and_runtime_state_are_left_out() {
        for (text, kept) in [
            ("shop.orders", true),
            ("shop.system.views", true),
            ("shop.system.buckets.ts", true),
            ("shop.system.profile", false),
            ("local.oplog.rs", false),
            ("__mdb_internal_search.indexes", false),
            ("__mdb_internal_search.indexCatalog", true),
            ("admin.system.users", true),
            ("admin.system.keys", false),
            ("config.settings", true),
            ("config.transactions", false),
            ("config.cache.chunks.a.b", false),
        ] {
            assert_eq!(Namespace::parse(text).unwrap().is_backed_up(), kept, "{text}");
        }
    }
}
