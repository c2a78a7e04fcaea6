//! Users and roles: which of them are restored, and what the user should know about them.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocument;
use bytes::Bytes;

use crate::naming::{Chosen, Item, Kind};
use crate::source::{Source, SourceError, all_documents};

/// Whether a document of an item is restored. Of the version documents, only the schema version of users is. Of users and roles,
/// those in its scope are.
pub fn should_restore(item: &Item, document: &[u8]) -> bool {
    let field = |name: &str| string_field(document, name);
    match (&item.kind, &item.scope) {
        (Kind::AuthSchema, _) => field("_id") == "authSchema",
        (Kind::Roles, Some(scope)) if scope.roles.contains(field("_id")) => true,
        (Kind::Users | Kind::Roles, Some(scope)) => scope.databases.contains(field("db")),
        _ => true,
    }
}

fn string_field<'a>(document: &'a [u8], name: &str) -> &'a str {
    let document = RawDocument::from_bytes(document).ok();
    document
        .and_then(|document| document.get_str(name).ok())
        .unwrap_or_default()
}

/// The `_id`s of the roles that an account has, or inherits directly.
fn roles_of(account: &[u8]) -> Vec<String> {
    let roles = RawDocument::from_bytes(account).and_then(|account| account.get_array("roles"));
    let roles = roles
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|role| role.as_document());
    let id = |role: &[u8]| format!("{}.{}", string_field(role, "db"), string_field(role, "role"));
    roles.map(|role| id(role.as_bytes())).collect()
}

/// The `_id`s of the roles that some accounts have or inherit. `roles` are all that users have defined.
fn needed_roles<'a>(accounts: impl Iterator<Item = &'a Bytes>, roles: &[&Bytes]) -> BTreeSet<String> {
    let by_id: BTreeMap<&str, &Bytes> = roles.iter().map(|role| (string_field(role, "_id"), *role)).collect();
    let mut waiting: Vec<String> = accounts.flat_map(|account| roles_of(account)).collect();
    let mut needed = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        if let Some(role) = by_id.get(id.as_str())
            && needed.insert(id)
        {
            waiting.extend(roles_of(role));
        }
    }
    needed
}

/// Adds the roles that the chosen accounts need, and lists all that will be restored. Adds remarks about accounts that are left
/// out, and about rights that still refer to the old name of a renamed database.
pub async fn resolve(source: &dyn Source, chosen: &mut Chosen) -> Result<(), SourceError> {
    let mut stored = Vec::new();
    for (item_index, item) in chosen.items.iter().enumerate().filter(|(_, item)| item.is_account()) {
        let Some(uuid) = item.uuid() else { continue };
        stored.extend(
            all_documents(source, uuid)
                .await?
                .into_iter()
                .map(|account| (item_index, account)),
        );
    }

    let accounts_where = |wanted: &dyn Fn(&Item, &Bytes) -> bool| -> Vec<&Bytes> {
        let found = stored
            .iter()
            .filter(|(item_index, account)| wanted(&chosen.items[*item_index], account));
        found.map(|(_, account)| account).collect()
    };
    let selected = accounts_where(&|item, account| should_restore(item, account));
    let needed = needed_roles(
        selected.into_iter(),
        &accounts_where(&|item, _| item.kind == Kind::Roles),
    );
    for scope in chosen.items.iter_mut().filter_map(|item| item.scope.as_mut()) {
        scope.roles.clone_from(&needed);
    }

    let mut accounts = Vec::new();
    let mut remarks = Vec::new();
    let mut left_out = 0;
    let mut databases = BTreeSet::new();
    for (item_index, account) in &stored {
        let item = &chosen.items[*item_index];
        if should_restore(item, account) {
            let kind = if item.kind == Kind::Users { "user" } else { "role" };
            accounts.push(format!("{kind} {}", string_field(account, "_id")));
            databases.insert(string_field(account, "db").to_owned());
        } else {
            left_out += 1;
        }
    }

    if left_out > 0 {
        remarks.push(format!(
            "accounts of other databases are left out ({left_out}); --all-users restores them too"
        ));
    }
    for (from, to) in renamed_databases(chosen)
        .iter()
        .filter(|(from, _)| databases.contains(*from))
    {
        let remark = format!(
            "the users and roles of {from} keep their names and their privileges on {from}; grant them privileges on \
             {to}"
        );
        remarks.push(remark);
    }

    chosen.accounts = accounts;
    chosen.remarks.extend(remarks);
    Ok(())
}

/// Databases that are restored under another name.
fn renamed_databases(chosen: &Chosen) -> BTreeMap<String, String> {
    let items = chosen.items.iter().filter(|item| item.from.db != item.to.db);
    items.map(|item| (item.from.db.clone(), item.to.db.clone())).collect()
}
