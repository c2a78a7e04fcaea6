//! Checks whether a user has the privileges that a load needs. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document};
use headwater_model::Namespace;
use headwater_mongo::provider::Provider;
use headwater_point_in_time::naming::{BUCKETS, Item, Kind};

use super::create::CreatePlan;
use super::{LoadError, advice};

/// Actions that a load needs in each database to restore users and roles.
const FOR_ACCOUNTS: [&str; 4] = ["viewUser", "viewRole", "createUser", "createRole"];
/// With these actions on both names, servers allow a rename that replaces its target.
const TO_RENAME: [&str; 4] = ["find", "insert", "createIndex", "dropCollection"];

/// What an action applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Collection(Namespace),
    /// A collection, for the actions that shard it.
    Sharding(Namespace),
    /// The users and roles of a database.
    Accounts(String),
    Server,
}

/// The privileges of a user. `None` if nobody is logged in: then the server either needs no login, or rejects everything.
#[derive(Clone, Debug, Default)]
pub(super) struct Rights(Option<Vec<Document>>);

impl Rights {
    /// Reads the answer to `connectionStatus` with privileges.
    pub fn of(status: &Document) -> Rights {
        let list = |name| status.get_document("authInfo").ok()?.get_array(name).ok();
        let has_user = list("authenticatedUsers").is_some_and(|users| !users.is_empty());
        if !has_user {
            return Rights(None);
        }

        let privileges = list("authenticatedUserPrivileges");
        Rights(privileges.map(|all| all.iter().filter_map(Bson::as_document).cloned().collect()))
    }

    fn allows(&self, action: &str, resource: &Resource) -> bool {
        let grants = |privilege: &Document| {
            let mut actions = privilege
                .get_array("actions")
                .into_iter()
                .flatten()
                .filter_map(Bson::as_str);
            actions.any(|given| given == action || given == "anyAction")
        };
        let fits = |privilege: &Document| {
            privilege
                .get_document("resource")
                .is_ok_and(|given| covers(given, resource))
        };

        self.0
            .as_ref()
            .is_none_or(|all| all.iter().any(|privilege| fits(privilege) && grants(privilege)))
    }

    /// The actions that the user lacks to create an item under the temporary name of `aside`, and to rename it to its own.
    pub fn lacks_to_replace(&self, item: &Item, aside: &CreatePlan) -> BTreeSet<&'static str> {
        let names = [item.data_of(&aside.name), item.to_data()];
        let to_rename = names
            .iter()
            .flat_map(|name| TO_RENAME.map(|action| (action, Resource::Collection(name.clone()))));
        let all = needed(item, aside, true).into_iter().chain(to_rename);
        all.filter(|(action, resource)| !self.allows(action, resource))
            .map(|(action, _)| action)
            .collect()
    }

    /// Servers let only those rename buckets and encrypted collections who may block writes, as the role `restore` may.
    pub fn may_rename_guarded(&self) -> bool {
        self.allows("setUserWriteBlockMode", &Resource::Server)
    }

    /// Whether the user may move the chunks of a collection.
    pub fn may_move_chunks(&self, name: &Namespace) -> bool {
        self.allows("moveChunk", &Resource::Sharding(name.clone()))
    }

    /// Fails unless the user has all these rights.
    pub fn require(
        &self,
        needed: impl IntoIterator<Item = (&'static str, Resource)>,
        provider: Option<Provider>,
    ) -> Result<(), LoadError> {
        let mut lacking: BTreeMap<(String, String), BTreeSet<&str>> = BTreeMap::new();
        for (action, resource) in needed
            .into_iter()
            .filter(|(action, resource)| !self.allows(action, resource))
        {
            let scope_and_advice = match resource {
                Resource::Collection(Namespace { db, coll }) if coll.starts_with(BUCKETS) => {
                    (format!("the time series of {db}"), advice::buckets(&db, provider))
                }
                Resource::Collection(Namespace { db, .. }) => (db.clone(), advice::database(&db, provider)),
                Resource::Sharding(Namespace { db, .. }) => (db, advice::sharding(provider)),
                Resource::Accounts(db) => (format!("the accounts of {db}"), advice::accounts(provider)),
                Resource::Server => ("the server".to_owned(), advice::settings(provider)),
            };
            lacking.entry(scope_and_advice).or_default().insert(action);
        }

        let Some(((_, advice), _)) = lacking.first_key_value() else {
            return Ok(());
        };
        let descriptions = lacking
            .iter()
            .map(|((scope, _), actions)| format!("{} in {scope}", Vec::from_iter(actions.clone()).join(", ")));
        Err(LoadError::Unauthorized {
            what: descriptions.collect::<Vec<_>>().join("; "),
            detail: "the user of the connection string lacks this permission".to_owned(),
            advice: advice.clone(),
        })
    }
}

/// The rights that a load needs to create a collection or view, and to drop what has its name if `drops`.
pub(super) fn needed(item: &Item, plan: &CreatePlan, drops: bool) -> Vec<(&'static str, Resource)> {
    let has_documents = !matches!(item.kind, Kind::View(_));
    let name = &plan.name;
    let data = &plan.data.name;
    let all = [
        ("createCollection", name, true),
        ("dropCollection", name, drops),
        ("insert", data, has_documents),
        ("find", data, has_documents),
        ("listIndexes", data, has_documents),
        (
            "bypassDocumentValidation",
            data,
            has_documents && plan.data.bypasses_validation,
        ),
        ("createIndex", name, plan.secondary_indexes() > 0),
        ("dropIndex", name, plan.drops_automatic_index),
        ("collMod", name, plan.last_changes().next().is_some()),
    ];

    let needed = all.into_iter().filter(|(.., is_needed)| *is_needed);
    let to_shard = plan
        .sharding
        .iter()
        .map(|_| ("enableSharding", Resource::Sharding(name.clone())));
    needed
        .map(|(action, resource, _)| (action, Resource::Collection(resource.clone())))
        .chain(to_shard)
        .collect()
}

/// The rights that a load needs to restore the accounts of a database.
pub(super) fn for_accounts(db: &str) -> impl Iterator<Item = (&'static str, Resource)> {
    FOR_ACCOUNTS
        .into_iter()
        .map(|action| (action, Resource::Accounts(db.to_owned())))
}

/// Whether the resource of a privilege includes another one. An empty name stands for all but the collections of the system.
fn covers(given: &Document, resource: &Resource) -> bool {
    let has_flag = |flag: &str| given.get_bool(flag).unwrap_or(false);
    let matches = |field: &str, name: &str| {
        given
            .get_str(field)
            .is_ok_and(|given| given.is_empty() || given == name)
    };
    let in_db = |db: &str| !given.contains_key("db") || matches("db", db);

    if has_flag("anyResource") {
        return true;
    }
    match resource {
        Resource::Server => has_flag("cluster"),
        Resource::Accounts(db) => in_db(db) && matches("collection", ""),
        Resource::Collection(Namespace { db, coll }) | Resource::Sharding(Namespace { db, coll }) => {
            let is_named = given.get_str("collection").is_ok_and(|given| given == coll);
            let matches_pattern = match coll.strip_prefix(BUCKETS) {
                Some(series) => matches("system_buckets", series),
                None => !coll.starts_with("system.") && matches("collection", coll),
            };
            in_db(db) && (is_named || matches_pattern)
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn rights_count_where_they_are_given() {
        let collection = |name| Resource::Collection(Namespace::parse(name).unwrap());
        let all = [
            collection("shop.orders"),
            collection("shop.people"),
            collection("shop.system.js"),
            collection("shop.system.buckets.ts"),
            collection("other.orders"),
            Resource::Server,
        ];
        for (resource, expected) in [
            (doc! { "db": "", "collection": "" }, "xx--x-"),
            (doc! { "db": "shop", "collection": "" }, "xx----"),
            (doc! { "db": "shop", "collection": "orders" }, "x-----"),
            (doc! { "db": "", "collection": "system.js" }, "--x---"),
            (doc! { "db": "shop", "system_buckets": "" }, "---x--"),
            (doc! { "system_buckets": "" }, "---x--"),
            (doc! { "cluster": true }, "-----x"),
            (doc! { "anyResource": true }, "xxxxxx"),
        ] {
            let rights = Rights(Some(vec![doc! { "resource": resource.clone(), "actions": ["insert"] }]));
            let found: String = all
                .iter()
                .map(|on| if rights.allows("insert", on) { 'x' } else { '-' })
                .collect();
            assert_eq!(found, expected, "{resource}");
            assert!(!all.iter().any(|on| rights.allows("find", on)));
        }
        let nobody = doc! { "authInfo": { "authenticatedUsers": [], "authenticatedUserPrivileges": [] } };
        assert!(Rights::of(&nobody).allows("insert", &Resource::Server));
    }
}
