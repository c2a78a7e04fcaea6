//! Restores users and roles. Accounts that the target has already stay as they are: a restore must not change the password of the
//! user who runs it. Only a promotion replaces them ([`replace`]).
//!
//! Servers with access control let no client write into `admin.system.users` and `admin.system.roles`, not even `root`. They
//! accept accounts as mongorestore passes them: from temporary collections, by `_mergeAuthzCollections`.

mod replace;

use std::collections::BTreeSet;

use bson::{Bson, Document, RawDocument, doc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_model::limits::ACCOUNTS_PER_COMMAND;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::SourceError;

use super::data_collection::DataCollection;
use super::target::majority;
use super::{Load, LoadError, Stage, batch};

/// The database in which servers store users and roles.
const DATABASE: &str = "admin";

/// The commands and fields for users or for roles.
struct AccountCommands {
    /// The command that lists accounts.
    info: &'static str,
    /// The field with the name of an account.
    name: &'static str,
    /// The collection through which accounts are passed to the server.
    temporary: &'static str,
    /// The argument of `_mergeAuthzCollections` that names this collection.
    argument: &'static str,
}

fn commands_for(kind: &Kind) -> Option<AccountCommands> {
    match kind {
        Kind::Users => Some(AccountCommands {
            info: "usersInfo",
            name: "user",
            temporary: "tempusers",
            argument: "tempUsersCollection",
        }),
        Kind::Roles => Some(AccountCommands {
            info: "rolesInfo",
            name: "role",
            temporary: "temproles",
            argument: "tempRolesCollection",
        }),
        _ => None,
    }
}

impl Load<'_> {
    /// Restores roles and users.
    pub(super) async fn restore_accounts(&self) -> Result<(), LoadError> {
        // Roles come first, because a user can only have roles that exist.
        let roles = self.items.iter().filter(|(item, _)| item.kind == Kind::Roles);
        let users = self.items.iter().filter(|(item, _)| item.kind == Kind::Users);
        for (item, _) in roles.chain(users) {
            let Some(commands) = commands_for(&item.kind) else {
                continue;
            };
            let accounts = self.accounts_to_restore(item).await?;
            if self.settings.replaces_accounts && item.kind == Kind::Users {
                self.drop_differing_users(&accounts).await?;
            }
            let existing = self.existing_accounts(&commands, &accounts).await?;
            let is_new =
                |account: &&Bytes| identity(&commands, account).is_some_and(|identity| !existing.contains(&identity));
            let new: Vec<Bytes> = accounts.iter().filter(is_new).cloned().collect();

            if new.len() < accounts.len() && !self.settings.replaces_accounts {
                let kept = accounts.len() - new.len();
                self.progress.add_warning(format!(
                    "{kept} of the {}s already exist at the target and are not changed",
                    commands.name
                ));
            }

            if !new.is_empty() {
                self.merge(item, &commands, &new).await?;
            }
            if self.settings.replaces_accounts && item.kind == Kind::Roles {
                self.update_roles(accounts.iter().filter(|account| !is_new(account)).collect())
                    .await?;
            }

            let bytes = new.iter().map(|account| account.len() as u64).sum();
            let documents = new.len() as u64;
            self.progress
                .advance(
                    &item.to,
                    Stage::Done {
                        documents,
                        bytes,
                        uuid: None,
                    },
                )
                .await?;
        }

        // The server has its own version of the schema of users, so nothing is written.
        for (item, _) in self.items.iter().filter(|(item, _)| item.kind == Kind::AuthSchema) {
            self.progress.advance(&item.to, Stage::NOTHING_TO_LOAD).await?;
        }
        Ok(())
    }

    /// The accounts that exist at the target, by database and name.
    async fn existing_accounts(
        &self,
        commands: &AccountCommands,
        accounts: &[Bytes],
    ) -> Result<BTreeSet<(String, String)>, LoadError> {
        let mut known = BTreeSet::new();
        for chunk in per_command(accounts) {
            let wanted = chunk.iter().filter_map(|account| identity(commands, account));
            let wanted: Vec<Bson> = wanted
                .map(|(db, name)| Bson::Document(doc! { commands.name: name, "db": db }))
                .collect();
            if wanted.is_empty() {
                continue;
            }

            let reply = self.target.run(DATABASE, &doc! { commands.info: wanted }).await?;
            let found = reply.get_array(format!("{}s", commands.name)).into_iter().flatten();
            let text = |found: &Document, name: &str| found.get_str(name).unwrap_or_default().to_owned();
            known.extend(
                found
                    .filter_map(Bson::as_document)
                    .map(|found| (text(found, "db"), text(found, commands.name))),
            );
        }
        Ok(known)
    }

    /// Creates accounts through a temporary collection. The server may skip some without an error, so they are looked up
    /// afterwards.
    async fn merge(&self, item: &Item, commands: &AccountCommands, accounts: &[Bytes]) -> Result<(), LoadError> {
        self.drop_temporary(commands).await?;
        let temporary = DataCollection::ordinary(Namespace::new(DATABASE, commands.temporary));
        for chunk in per_command(accounts) {
            let command = batch::insert(&temporary, chunk).map_err(|error| SourceError::malformed(&item.to, error))?;
            let sent = self.target.run_raw(DATABASE, &command).await;
            sent.map_err(|error| self.target.error(&format!("documents of {}", temporary.name), &error))?;
        }

        let mut merge = doc! {
            "_mergeAuthzCollections": 1, "tempUsersCollection": "", "tempRolesCollection": "", "db": "", "drop": false,
            "writeConcern": majority(),
        };
        merge.insert(commands.argument, format!("{DATABASE}.{}", commands.temporary));
        self.target.run(DATABASE, &merge).await?;

        let existing = self.existing_accounts(commands, accounts).await?;
        for account in accounts.iter().filter_map(|account| identity(commands, account)) {
            if !existing.contains(&account) {
                let (db, name) = account;
                let reason = "the target rejected it; see its log for the cause";
                self.progress
                    .leave_out(format!("{} {db}.{name}", commands.name), reason.to_owned());
            }
        }

        self.drop_temporary(commands).await
    }

    /// Removes the temporary accounts, also those that an earlier attempt left.
    async fn drop_temporary(&self, commands: &AccountCommands) -> Result<(), LoadError> {
        self.drop_or_empty(&Namespace::new(DATABASE, commands.temporary)).await
    }
}

/// Database and name of an account.
fn identity(commands: &AccountCommands, account: &[u8]) -> Option<(String, String)> {
    let account = RawDocument::from_bytes(account).ok()?;
    let text = |name| account.get_str(name).ok().map(str::to_owned);
    Some((text("db")?, text(commands.name)?))
}

/// The accounts of each command.
fn per_command<T>(accounts: &[T]) -> std::slice::Chunks<'_, T> {
    if accounts.len() > ACCOUNTS_PER_COMMAND.get() {
        ACCOUNTS_PER_COMMAND.note_crossing();
    }
    accounts.chunks(ACCOUNTS_PER_COMMAND.get())
}
