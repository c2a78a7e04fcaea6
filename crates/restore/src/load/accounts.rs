//! Restores users and roles. Accounts that the target has already stay as they are: a restore must not change the password of the
//! user who runs it.
//!
//! Servers with access control let no client write into `admin.system.users` and `admin.system.roles`, not even `root`. They
//! accept accounts as mongorestore passes them: from temporary collections, by `_mergeAuthzCollections`.

use std::collections::BTreeSet;

use bson::{Bson, Document, RawDocument, doc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_point::naming::{Item, Kind};
use headwater_point::source::SourceError;

use super::data_collection::DataCollection;
use super::target::majority;
use super::{Load, LoadError, Stage, batch};

/// The database in which servers store users and roles.
const DATABASE: &str = "admin";

/// The commands and fields for users or for roles.
struct Way {
    info: &'static str,
    name: &'static str,
    passed_in: &'static str,
    argument: &'static str,
}

fn way(kind: &Kind) -> Option<Way> {
    match kind {
        Kind::Users => Some(Way {
            info: "usersInfo",
            name: "user",
            passed_in: "tempusers",
            argument: "tempUsersCollection",
        }),
        Kind::Roles => Some(Way {
            info: "rolesInfo",
            name: "role",
            passed_in: "temproles",
            argument: "tempRolesCollection",
        }),
        _ => None,
    }
}

impl Load<'_> {
    /// Restores roles and users.
    pub(super) async fn accounts(&self) -> Result<(), LoadError> {
        // Roles come first, because a user can only have roles that exist.
        let roles = self.items.iter().filter(|(item, _)| item.kind == Kind::Roles);
        let users = self.items.iter().filter(|(item, _)| item.kind == Kind::Users);
        for (item, _) in roles.chain(users) {
            let Some(way) = way(&item.kind) else { continue };
            let accounts = self.given(item).await?;
            let there = self.known(&way, &accounts).await?;
            let is_new = |account: &&Bytes| identity(&way, account).is_some_and(|identity| !there.contains(&identity));
            let new: Vec<Bytes> = accounts.iter().filter(is_new).cloned().collect();
            if new.len() < accounts.len() {
                let kept = accounts.len() - new.len();
                self.ledger.add_warning(format!(
                    "{kept} of the {}s already exist at the target and are not changed",
                    way.name
                ));
            }
            if !new.is_empty() {
                self.merge(item, &way, &new).await?;
            }
            let bytes = new.iter().map(|account| account.len() as u64).sum();
            let documents = new.len() as u64;
            self.ledger.advance(&item.to, Stage::Done { documents, bytes }).await?;
        }
        // The server has its own version of the schema of users, so nothing is written.
        for (item, _) in self.items.iter().filter(|(item, _)| item.kind == Kind::AuthSchema) {
            self.ledger
                .advance(&item.to, Stage::Done { documents: 0, bytes: 0 })
                .await?;
        }
        Ok(())
    }

    /// The accounts that exist at the target, by database and name.
    async fn known(&self, way: &Way, accounts: &[Bytes]) -> Result<BTreeSet<(String, String)>, LoadError> {
        let mut known = BTreeSet::new();
        for some in accounts.chunks(1000) {
            let wanted = some.iter().filter_map(|account| identity(way, account));
            let wanted: Vec<Bson> = wanted
                .map(|(db, name)| Bson::Document(doc! { way.name: name, "db": db }))
                .collect();
            if wanted.is_empty() {
                continue;
            }
            let reply = self.target.run(DATABASE, &doc! { way.info: wanted }).await?;
            let found = reply.get_array(format!("{}s", way.name)).into_iter().flatten();
            let text = |found: &Document, name: &str| found.get_str(name).unwrap_or_default().to_owned();
            known.extend(
                found
                    .filter_map(Bson::as_document)
                    .map(|found| (text(found, "db"), text(found, way.name))),
            );
        }
        Ok(known)
    }

    async fn merge(&self, item: &Item, way: &Way, accounts: &[Bytes]) -> Result<(), LoadError> {
        self.forget(way).await?;
        let passed_in = DataCollection::ordinary(Namespace::new(DATABASE, way.passed_in));
        for some in accounts.chunks(1000) {
            let command = batch::insert(&passed_in, some).map_err(|e| SourceError::malformed(&item.to, e))?;
            let sent = self.target.run_raw(DATABASE, &command).await;
            sent.map_err(|e| self.target.error(&format!("documents of {}", passed_in.name), &e))?;
        }
        let mut merge = doc! {
            "_mergeAuthzCollections": 1, "tempUsersCollection": "", "tempRolesCollection": "", "db": "", "drop": false,
            "writeConcern": majority(),
        };
        merge.insert(way.argument, format!("{DATABASE}.{}", way.passed_in));
        self.target.run(DATABASE, &merge).await?;
        let there = self.known(way, accounts).await?;
        for account in accounts.iter().filter_map(|account| identity(way, account)) {
            if !there.contains(&account) {
                let (db, name) = account;
                let why = "the target rejected it; see its log for the cause";
                self.ledger
                    .leave_out(format!("{} {db}.{name}", way.name), why.to_owned());
            }
        }
        self.forget(way).await
    }

    /// Drops the temporary collection, also one that an earlier attempt left.
    async fn forget(&self, way: &Way) -> Result<(), LoadError> {
        self.target
            .drop_collection(&Namespace::new(DATABASE, way.passed_in))
            .await
    }
}

/// Database and name of an account.
fn identity(way: &Way, account: &[u8]) -> Option<(String, String)> {
    let account = RawDocument::from_bytes(account).ok()?;
    let text = |name| account.get_str(name).ok().map(str::to_owned);
    Some((text("db")?, text(way.name)?))
}
