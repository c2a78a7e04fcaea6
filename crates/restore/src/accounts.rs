//! Users and roles: which of them are restored, and what the user should know about them.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocument;

use crate::naming::{Chosen, Item, Kind};
use crate::source::{Source, SourceFault};

/// Whether a document of an item is restored. Of the version documents, only the schema version of users is. Of users and roles,
/// those of the chosen databases are.
pub(crate) fn is_given(item: &Item, document: &[u8]) -> bool {
    let field = |name: &str| RawDocument::from_bytes(document).ok()?.get_str(name).ok();
    match (&item.kind, &item.databases) {
        (Kind::AuthSchema, _) => field("_id") == Some("authSchema"),
        (Kind::Users | Kind::Roles, Some(databases)) => field("db").is_some_and(|db| databases.contains(db)),
        _ => true,
    }
}

/// Lists the accounts that will be restored, and adds remarks about accounts that are left out and rights that still refer
/// to the old name of a renamed database.
pub async fn name(source: &dyn Source, chosen: &mut Chosen) -> Result<(), SourceFault> {
    let (mut accounts, mut remarks) = (Vec::new(), Vec::new());
    let (mut left_out, mut databases) = (0, BTreeSet::new());
    for item in chosen.items.iter().filter(|item| item.is_account()) {
        let kind = if item.kind == Kind::Users { "user" } else { "role" };
        let Some(uuid) = item.uuid() else { continue };
        let mut rows = source.rows(uuid, None).await?;
        loop {
            let batch = rows.next_batch().await?;
            if batch.is_empty() {
                break;
            }
            for row in batch {
                let text = |name| RawDocument::from_bytes(&row.doc).ok()?.get_str(name).ok();
                if is_given(item, &row.doc) {
                    accounts.push(format!("{kind} {}", text("_id").unwrap_or_default()));
                    databases.extend(text("db").map(str::to_owned));
                } else {
                    left_out += 1;
                }
            }
        }
    }
    if left_out > 0 {
        remarks.push(format!(
            "accounts of other databases are left out ({left_out}); --all-users restores them too"
        ));
    }
    for (from, to) in renamed(chosen).iter().filter(|(from, _)| databases.contains(*from)) {
        let remark = format!(
            "the users and roles of {from} keep their names and their rights on {from}; grant them rights on {to}"
        );
        remarks.push(remark);
    }
    chosen.accounts = accounts;
    chosen.remarks.extend(remarks);
    Ok(())
}

/// Databases that are restored under another name.
fn renamed(chosen: &Chosen) -> BTreeMap<String, String> {
    let items = chosen.items.iter().filter(|item| item.from.db != item.to.db);
    items.map(|item| (item.from.db.clone(), item.to.db.clone())).collect()
}
