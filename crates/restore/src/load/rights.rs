//! Checks whether a user has the privileges that a load needs. Pure.

use std::collections::BTreeSet;

use bson::{Bson, Document};

/// Actions that a load needs in every database.
const NEEDED: [&str; 5] = [
    "insert",
    "createCollection",
    "createIndex",
    "collMod",
    "bypassDocumentValidation",
];
const TO_DROP: &str = "dropCollection";
/// Actions that it needs to restore users and roles.
const FOR_ACCOUNTS: [&str; 4] = ["viewUser", "viewRole", "createUser", "createRole"];

/// The privileges that are missing, from the answer to `connectionStatus` with privileges. Nothing is missing if no user is
/// logged in: then the server either needs no login, or refuses everything.
pub(super) fn missing<'a>(
    status: &Document,
    databases: impl Iterator<Item = &'a str>,
    drops: bool,
    has_accounts: bool,
) -> Vec<String> {
    let info = status.get_document("authInfo").ok();
    let list = |name| info.and_then(|info| info.get_array(name).ok());
    if list("authenticatedUsers").is_none_or(|users| users.is_empty()) {
        return Vec::new();
    }
    let Some(privileges) = list("authenticatedUserPrivileges") else {
        return Vec::new();
    };
    let mut missing = Vec::new();
    for db in databases {
        let on_it = privileges
            .iter()
            .filter_map(Bson::as_document)
            .filter(|privilege| covers(privilege, db));
        let allowed: BTreeSet<&str> = on_it.flat_map(actions).collect();
        let accounts = FOR_ACCOUNTS.into_iter().filter(|_| has_accounts);
        let needed = NEEDED.into_iter().chain(drops.then_some(TO_DROP)).chain(accounts);
        let lacking: Vec<&str> = needed
            .filter(|action| !allowed.contains(action) && !allowed.contains("anyAction"))
            .collect();
        if !lacking.is_empty() {
            missing.push(format!("{} in {db}", lacking.join(", ")));
        }
    }
    missing
}

/// Whether a privilege applies to all collections of a database.
fn covers(privilege: &Document, db: &str) -> bool {
    let Ok(resource) = privilege.get_document("resource") else {
        return false;
    };
    let text = |name| resource.get_str(name).ok();
    resource.get_bool("anyResource").unwrap_or(false)
        || text("collection") == Some("") && text("db").is_some_and(|of| of.is_empty() || of == db)
}

fn actions(privilege: &Document) -> impl Iterator<Item = &str> {
    let actions = privilege.get_array("actions").into_iter().flatten();
    actions.filter_map(Bson::as_str)
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    fn status(resource: Document, actions: &[&str]) -> Document {
        let actions: Vec<Bson> = actions.iter().map(|action| Bson::from(*action)).collect();
        doc! { "authInfo": {
            "authenticatedUsers": [{ "user": "ann", "db": "admin" }],
            "authenticatedUserPrivileges": [{ "resource": resource, "actions": actions }],
        } }
    }

    #[test]
    fn rights_count_where_they_are_given() {
        let all = [&NEEDED[..], &[TO_DROP]].concat();
        for (status, drops, want) in [
            (
                doc! { "authInfo": { "authenticatedUsers": [], "authenticatedUserPrivileges": [] } },
                true,
                &[][..],
            ),
            (status(doc! { "db": "", "collection": "" }, &all), true, &[]),
            (status(doc! { "db": "shop", "collection": "" }, &all), true, &[]),
            (status(doc! { "anyResource": true }, &["anyAction"]), true, &[]),
            (status(doc! { "db": "", "collection": "" }, &NEEDED), false, &[]),
            (
                status(doc! { "db": "", "collection": "" }, &NEEDED),
                true,
                &["dropCollection in shop"],
            ),
            (
                status(doc! { "db": "other", "collection": "" }, &all),
                false,
                &["insert, createCollection, createIndex, collMod, bypassDocumentValidation in shop"],
            ),
        ] {
            assert_eq!(missing(&status, ["shop"].into_iter(), drops, false), want, "{status}");
        }
    }
}
