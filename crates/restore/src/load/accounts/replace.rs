//! Gives the accounts that a target has the passwords and the roles of the backup.
//!
//! No command sets the hash of a password, so a user that differs is dropped, and then restored as a new one. A role is updated in
//! place, since dropping it would take it away from the target's own users.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bson::{Bson, Document, doc};
use bytes::Bytes;
use headwater_point_in_time::definitions;

use super::{DATABASE, per_command};
use crate::load::target::{error_code, majority};
use crate::load::{Load, LoadError};

impl Load<'_> {
    /// Drops each user of the target that the backup has in another form. The one of this connection is listed instead.
    pub(super) async fn drop_differing_users(&self, accounts: &[Bytes]) -> Result<(), LoadError> {
        let status = self.target.run(DATABASE, &doc! { "connectionStatus": 1 }).await?;
        let logins = status
            .get_document("authInfo")
            .map(|info| documents(info, "authenticatedUsers"));
        let logins = logins.unwrap_or_default();

        let wanted = Vec::from_iter(accounts.iter().filter_map(|account| definitions::decode(account).ok()));
        for chunk in per_command(&wanted) {
            let names = Vec::from_iter(chunk.iter().map(name_of));
            let ask = doc! { "usersInfo": names, "showCredentials": true, "showAuthenticationRestrictions": true };
            let reply = self.target.run(DATABASE, &ask).await?;

            for found in documents(&reply, "users") {
                let name = name_of(found);
                let Some(wanted) = chunk.iter().find(|wanted| name_of(wanted) == name) else {
                    continue;
                };
                let is_login = logins.iter().any(|login| name_of(login) == name);
                let knows_password = is_login
                    && self
                        .target
                        .connection
                        .password()
                        .is_some_and(|own| has_password(wanted, own));
                if has_same_rights(found, wanted)
                    && (knows_password || found.get("credentials") == wanted.get("credentials"))
                {
                    continue;
                }

                let db = text(found, "db");
                let user = text(found, "user");
                let what = format!("user {db}.{user}");
                if is_login {
                    let why = "the promotion is logged in as this user, whose password or roles differ from the source's; \
                               change them with updateUser";
                    self.progress.leave_out(what, why.to_owned());
                } else {
                    self.change_account(db, doc! { "dropUser": user }, what).await?;
                }
            }
        }
        Ok(())
    }

    /// Gives roles that exist their privileges and their inherited roles.
    pub(super) async fn update_roles(&self, accounts: Vec<&Bytes>) -> Result<(), LoadError> {
        for role in accounts
            .into_iter()
            .filter_map(|account| definitions::decode(account).ok())
        {
            let db = text(&role, "db");
            let name = text(&role, "role");
            let mut command = doc! { "updateRole": name };
            for field in ["privileges", "roles", "authenticationRestrictions"] {
                command.insert(field, documents(&role, field));
            }
            self.change_account(db, command, format!("role {db}.{name}")).await?;
        }
        Ok(())
    }

    /// Runs a command, and lists the account if the server rejects it.
    async fn change_account(&self, db: &str, mut command: Document, what: String) -> Result<(), LoadError> {
        command.insert("writeConcern", majority());
        let Err(error) = self.target.try_run(db, &command).await else {
            return Ok(());
        };

        match self.target.error("its replacement", &error) {
            unreachable @ LoadError::Unreachable { .. } => return Err(unreachable),
            // An earlier attempt has dropped it, and its reply was lost.
            _ if error_code(&error) == Some(USER_NOT_FOUND) => {}
            rejection => self.progress.leave_out(what, rejection.to_string()),
        }
        Ok(())
    }
}

const USER_NOT_FOUND: i32 = 11;

fn text<'a>(account: &'a Document, field: &str) -> &'a str {
    account.get_str(field).unwrap_or_default()
}

fn documents<'a>(account: &'a Document, field: &str) -> Vec<&'a Document> {
    let elements = account.get_array(field).into_iter().flatten();
    elements.filter_map(Bson::as_document).collect()
}

fn name_of(user: &Document) -> Document {
    doc! { "user": text(user, "user"), "db": text(user, "db") }
}

fn has_same_rights(found: &Document, wanted: &Document) -> bool {
    let roles = |user: &Document| {
        let roles = documents(user, "roles").into_iter();
        BTreeSet::from_iter(roles.map(|role| format!("{}.{}", text(role, "db"), text(role, "role"))))
    };
    let restrictions = "authenticationRestrictions";
    roles(found) == roles(wanted)
        && documents(found, restrictions) == documents(wanted, restrictions)
        && found.get("customData") == wanted.get("customData")
}

/// Whether a password logs a user in. Each server salts the same password in its own way, so equal hashes cannot show that.
fn has_password(user: &Document, password: &str) -> bool {
    let matches = || {
        let stored = user
            .get_document("credentials")
            .ok()?
            .get_document("SCRAM-SHA-256")
            .ok()?;
        let iterations = NonZeroU32::new(stored.get_i32("iterationCount").ok()?.try_into().ok()?)?;
        let salt = STANDARD.decode(stored.get_str("salt").ok()?).ok()?;
        let password = stringprep::saslprep(password).ok()?;

        let mut salted = [0; digest::SHA256_OUTPUT_LEN];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            &salt,
            password.as_bytes(),
            &mut salted,
        );
        let client_key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), b"Client Key");
        let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
        Some(STANDARD.encode(stored_key) == stored.get_str("storedKey").ok()?)
    };
    matches() == Some(true)
}
