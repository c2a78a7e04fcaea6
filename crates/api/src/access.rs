//! API keys: checks, creates and revokes them.

use std::collections::BTreeSet;

use headwater_cluster::alerts::deployment_of_subject;
use headwater_cluster::keys::SuppliedKey;
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, Key, key_files};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Feature, KeyName, KeyRole};
use headwater_protocol::access::{CreateKey, CreatedKey, KeyView, key_id, key_text};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::audit::rejected_keys::RejectedKeys;

/// Ten years. A key that must last longer needs no expiry.
const LIFETIME_MAX_S: u64 = 3653 * 86_400;

/// A sign-in takes a fraction of a second, so these serve the morning of a large company.
const SIGN_INS_AT_ONCE: usize = 8;

/// The caller, identified by its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The name of the key.
    pub name: KeyName,
    /// The public part of the key.
    pub id: String,
    /// The role that the key gives.
    pub role: KeyRole,
    /// The deployments that the key is for; empty for all.
    pub scope: BTreeSet<DeploymentName>,
}

impl Principal {
    /// Whether the key is for this deployment.
    pub fn covers(&self, deployment: &DeploymentName) -> bool {
        self.scope.is_empty() || self.scope.contains(deployment)
    }

    /// Whether the key is for this subject: `DEPLOYMENT`, `DEPLOYMENT/SET`, or either before a colon and a text. A
    /// subject that belongs to no deployment needs a key for all deployments.
    pub fn covers_subject(&self, subject: &str) -> bool {
        let deployment = deployment_of_subject(subject);
        self.scope.is_empty() || DeploymentName::new(deployment).is_ok_and(|name| self.scope.contains(&name))
    }
}

/// API keys, and the audit log.
pub struct Access {
    pub(crate) ctx: NodeContext,
    pub(crate) rejected_keys: Mutex<RejectedKeys>,
    /// Limits the requests to the identity provider, which callers without a key cause.
    pub(crate) sign_ins: Semaphore,
}

impl Access {
    pub(crate) fn new(ctx: NodeContext) -> Access {
        Access {
            ctx,
            rejected_keys: Mutex::default(),
            sign_ins: Semaphore::new(SIGN_INS_AT_ONCE),
        }
    }

    /// The caller with this key; `None` if the key is not known, or has expired.
    pub fn bearer(&self, key: &str) -> Option<Principal> {
        let state = self.ctx.control.state();
        let id = key_id(key)?;
        let record = state.keys.get(id).filter(|key| !key.is_expired(self.ctx.now_ms()))?;

        // `blake3::Hash` compares in constant time.
        let is_valid = blake3::Hash::from_hex(&record.hash).is_ok_and(|hash| hash == blake3::hash(key.as_bytes()));
        is_valid.then(|| Principal {
            name: record.name.clone(),
            id: id.to_owned(),
            role: record.role,
            scope: record.scope.clone(),
        })
    }

    /// Authorizes a key that is in a file of this node, for all deployments, and revokes the former key of that name. Calling
    /// this again changes nothing. An outdated file only raises an alert, since it must not keep a daemon from starting.
    pub async fn admit(&self, key: &str, role: KeyRole, name: &str) -> Result<(), RequestError> {
        let id = key_id(key)
            .ok_or_else(|| RequestError::new(RequestErrorKind::Invalid, "a key must have the form hw_ID_SECRET"))?;
        let supplied = SuppliedKey {
            node: self.ctx.node,
            id: id.to_owned(),
            key: Key {
                name: KeyName::new(name).map_err(RequestError::internal)?,
                role,
                scope: BTreeSet::new(),
                hash: hash(key),
                expires_ms: None,
                created_by: None,
                person: None,
                created_ms: self.ctx.now_ms(),
            },
        };

        for command in key_files::plan(&self.ctx.control.state(), supplied) {
            submit(&self.ctx.control, command).await?;
        }
        Ok(())
    }

    /// Creates a key. Only this answer has its secret.
    pub async fn create_key(&self, request: CreateKey, by: &Principal) -> Result<CreatedKey, RequestError> {
        check(&request)?;
        let now_ms = self.ctx.now_ms();
        let records_creator = self.ctx.control.state().has(Feature::KeyLifetimes);

        let (id, text) = self.new_secret();
        let key = Key {
            name: request.name,
            role: request.role,
            scope: request.deployments.into_iter().collect(),
            hash: hash(&text),
            created_ms: now_ms,
            expires_ms: request
                .lifetime_seconds
                .map(|seconds| now_ms.saturating_add_unsigned(seconds * 1000)),
            created_by: records_creator.then(|| by.name.clone()),
            person: None,
        };
        self.add_key(id, text, key).await
    }

    /// The id and the text of a new key.
    pub(crate) fn new_secret(&self) -> (String, String) {
        let mut id = [0; 4];
        let mut secret = [0; 32];
        let entropy = &self.ctx.host.entropy;
        entropy.fill(&mut id);
        entropy.fill(&mut secret);

        let text = key_text(id, secret);
        (key_id(&text).unwrap_or_default().to_owned(), text)
    }

    pub(crate) async fn add_key(&self, id: String, text: String, key: Key) -> Result<CreatedKey, RequestError> {
        let view = view(&id, &key, key.created_ms);
        submit(&self.ctx.control, Command::AddKey { id, key }).await?;
        Ok(CreatedKey { key: text, view })
    }

    /// All keys, by their names.
    pub fn keys(&self) -> Vec<KeyView> {
        let state = self.ctx.control.state();
        let mut views: Vec<_> = state
            .keys
            .iter()
            .map(|(id, key)| view(id, key, self.ctx.now_ms()))
            .collect();
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }

    /// Revokes the keys of a name at once. Only a person who has signed in has several.
    pub async fn revoke_key(&self, name: &KeyName) -> Result<(), RequestError> {
        let state = self.ctx.control.state();
        let named = state.keys.iter().filter(|(_, key)| key.name == *name);
        let ids = Vec::from_iter(named.map(|(id, _)| id.clone()));
        if ids.is_empty() {
            return Err(not_found("key", name));
        }

        for id in ids {
            submit(&self.ctx.control, Command::RemoveKey { id }).await?;
        }
        Ok(())
    }
}

/// An agent's key can fetch the connection strings of its deployments, so it must name them or ask for all. An
/// administrator can create keys for any deployment, so limiting its own key would protect nothing. The audit log is
/// not divided by deployment.
fn check(request: &CreateKey) -> Result<(), RequestError> {
    let is_unfit = |seconds: u64| !(1..=LIFETIME_MAX_S).contains(&seconds);
    let message = match (request.role, request.deployments.is_empty()) {
        _ if request.lifetime_seconds.is_some_and(is_unfit) => "a key can expire after one second to ten years",
        (_, false) if request.all_deployments => "a key is either for all deployments or for the listed ones",
        (KeyRole::Agent, true) if !request.all_deployments => {
            "an agent key must list the deployments that it may back up, or have all_deployments"
        }
        (KeyRole::Admin, false) => "an admin key cannot be limited to deployments",
        (KeyRole::Auditor, false) => "an auditor key cannot be limited to deployments",
        _ => return Ok(()),
    };
    Err(RequestError::new(RequestErrorKind::Invalid, message))
}

pub(crate) fn hash(key: &str) -> String {
    blake3::hash(key.as_bytes()).to_hex().to_string()
}

fn view(id: &str, key: &Key, now_ms: i64) -> KeyView {
    KeyView {
        name: key.name.clone(),
        id: id.to_owned(),
        role: key.role,
        deployments: key.scope.iter().cloned().collect(),
        created: rfc3339(key.created_ms),
        created_by: key.created_by.clone(),
        person: key.person.as_deref().cloned(),
        expires: key.expires_ms.map(rfc3339),
        is_expired: key.is_expired(now_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_covers_what_lies_in_its_scope_and_nothing_that_is_of_none() {
        let bearer = |scope: &[&str]| Principal {
            name: "n".parse().unwrap(),
            id: "ab".to_owned(),
            role: KeyRole::Viewer,
            scope: scope.iter().map(|name| name.parse().unwrap()).collect(),
        };
        for subject in ["shop", "shop/rs0", "shop: text", "shop/rs0: text"] {
            assert!(bearer(&["shop"]).covers_subject(subject) && bearer(&[]).covers_subject(subject));
            assert!(!bearer(&["blog"]).covers_subject(subject), "{subject}");
        }
        for subject in ["", "node 2 at shop:1 does not answer", "1", "shopping"] {
            assert!(!bearer(&["shop"]).covers_subject(subject), "{subject}");
        }
    }

    #[test]
    fn agents_are_kept_to_deployments_and_administrators_are_not() {
        let request = |role, deployments: &[&str]| CreateKey {
            name: "n".parse().unwrap(),
            role,
            deployments: deployments.iter().map(|name| name.parse().unwrap()).collect(),
            all_deployments: false,
            lifetime_seconds: None,
        };
        let for_all = |request| {
            check(&CreateKey {
                all_deployments: true,
                ..request
            })
        };
        for role in KeyRole::ALL {
            assert!(for_all(request(role, &[])).is_ok() && for_all(request(role, &["shop"])).is_err());
            assert_eq!(check(&request(role, &[])).is_ok(), role != KeyRole::Agent, "{role}");
            assert_eq!(
                check(&request(role, &["shop"])).is_ok(),
                !matches!(role, KeyRole::Admin | KeyRole::Auditor),
                "{role}"
            );
        }
    }
}
