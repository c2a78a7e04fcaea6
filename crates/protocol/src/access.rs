//! API keys and the audit log.
//!
//! A key is `hw_ID_SECRET`. ID identifies the key; it has hexadecimal digits and is not secret. SECRET is 256 random bits in
//! hexadecimal. Requests of users and agents send the whole key as a bearer token.

use headwater_model::audit::AuditDetails;
use headwater_model::sign_in::Person;
use headwater_model::{DeploymentName, KeyName, KeyRole};
use serde::{Deserialize, Serialize};

use crate::admin::{RestoreState, RestoreView};

const KEY_PREFIX: &str = "hw_";

/// Builds the text of a key.
pub fn key_text(id: [u8; 4], secret: [u8; 32]) -> String {
    format!("{KEY_PREFIX}{}_{}", hex::encode(id), hex::encode(secret))
}

/// The ID in the text of a key; `None` if the text is not a key.
pub fn key_id(key: &str) -> Option<&str> {
    let (id, secret) = key.strip_prefix(KEY_PREFIX)?.split_once('_')?;
    (!id.is_empty() && !secret.is_empty()).then_some(id)
}

/// Whether a text has the form and the length that [`key_text`] gives. The cluster stores a fast hash, which would not protect
/// a short secret.
pub fn is_complete_key(key: &str) -> bool {
    let is_hex = |text: &str, len| text.len() == len && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    let parts = key.strip_prefix(KEY_PREFIX).and_then(|rest| rest.split_once('_'));
    parts.is_some_and(|(id, secret)| is_hex(id, 8) && is_hex(secret, 64))
}

/// An API key to create.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateKey {
    /// The name of the new key.
    pub name: KeyName,
    /// The role of the key.
    pub role: KeyRole,
    /// The deployments that the key is for; empty for all. The key of an agent must name at least one or have
    /// `all_deployments`, and that of an administrator or an auditor names none.
    #[serde(default)]
    pub deployments: Vec<DeploymentName>,
    /// Confirms that the key of an agent is for all deployments, future ones too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_deployments: bool,
    /// After how many seconds the key stops working; by default never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_seconds: Option<u64>,
}

/// An API key that was created.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreatedKey {
    /// The key with its secret. No other answer contains it.
    pub key: String,
    /// The key without its secret.
    #[serde(flatten)]
    pub view: KeyView,
}

/// An API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyView {
    /// The name of the key.
    pub name: KeyName,
    /// The id of the key, which is not secret.
    pub id: String,
    /// The role of the key.
    pub role: KeyRole,
    /// The deployments that the key is for; empty for all.
    pub deployments: Vec<DeploymentName>,
    /// When it was created, as RFC 3339.
    pub created: String,
    /// The name of the key that created it. Null for a key from a daemon's file, and for one of a release before 0.6.0.
    #[serde(default)]
    pub created_by: Option<KeyName>,
    /// Who got it by signing in; null for every other key. All keys of one person have the same name.
    #[serde(default)]
    pub person: Option<Person>,
    /// When it stops working, as RFC 3339; null for never.
    #[serde(default)]
    pub expires: Option<String>,
    /// Whether that time has passed.
    #[serde(default)]
    pub is_expired: bool,
}

/// The key that has ordered something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OrderingKey {
    /// Its name, which a later key may have again.
    pub name: KeyName,
    /// Its id.
    pub id: String,
}

/// What goes on although a key is revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Revocation {
    /// The running restores and followers that a key of this name has ordered.
    #[serde(default)]
    pub running: Vec<RunningRestore>,
    /// The running ones that do not record their key, as those of releases before 0.6.0.
    #[serde(default)]
    pub unattributed: Vec<RunningRestore>,
}

/// A restore that still writes to its target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunningRestore {
    /// Its number.
    pub id: u64,
    /// The deployment whose data it sends.
    pub deployment: DeploymentName,
    /// Its target, without a password.
    pub to: String,
    /// Whether it also sends every new write.
    pub is_follower: bool,
}

impl Revocation {
    /// What the key with this name leaves among `restores`. The name decides, so that the orders of an expired predecessor count.
    pub fn of(name: &KeyName, restores: &[RestoreView]) -> Revocation {
        let mut revocation = Revocation::default();
        for restore in restores.iter().filter(|restore| restore.state == RestoreState::Running) {
            let list = match &restore.ordered_by {
                Some(key) if key.name == *name => &mut revocation.running,
                Some(_) => continue,
                None => &mut revocation.unattributed,
            };
            list.push(RunningRestore {
                id: restore.id,
                deployment: restore.plan.replica_set.deployment().clone(),
                to: restore.plan.to.clone(),
                is_follower: restore.follower.is_some(),
            });
        }
        revocation
    }
}

/// The key that made a request, and what it may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallerView {
    /// The name of the key.
    pub name: KeyName,
    /// The role of the key.
    pub role: KeyRole,
    /// The deployments that the key is for; empty for all.
    pub deployments: Vec<DeploymentName>,
    /// Whether it may change what is backed up, and how.
    pub may_operate: bool,
    /// Whether it may restore, read the past and rewind.
    pub may_restore: bool,
    /// Whether it may change keys and nodes.
    pub may_administer: bool,
    /// Whether it may list the keys, and read the audit log.
    #[serde(default)]
    pub may_audit: bool,
}

/// An entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditView {
    /// The number of the entry. Numbers begin anew after a disaster recovery.
    pub number: u64,
    /// What identifies the entry. A later entry with the same id replaces it, and has its outcome.
    #[serde(default)]
    pub id: String,
    /// When the request was made, as RFC 3339.
    pub at: String,
    /// The name of the key that made the request.
    #[serde(rename = "who")]
    pub caller: String,
    /// The id of the key that made the request.
    pub key: String,
    /// The action, named as on the command line.
    pub what: String,
    /// The path of the request.
    pub path: String,
    /// The deployment that the action was about.
    pub deployment: Option<DeploymentName>,
    /// The number of the restore that was started.
    pub restore: Option<u64>,
    /// The outcome; `null` if it is not known yet, or if the request was interrupted.
    pub outcome: Option<String>,
    /// The IP address that the request came from, which is that of a proxy if there is one.
    #[serde(default)]
    pub peer: Option<String>,
    /// Which data the action was about, and what it has changed.
    #[serde(default)]
    pub details: AuditDetails,
    /// Why the details and the outcome cannot be decrypted, if they cannot.
    #[serde(default)]
    pub unreadable: Option<String>,
}

/// Which part of the stored audit log to read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditQuery {
    /// The time of the oldest entry, as RFC 3339; by default the beginning.
    pub since: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// A page of the stored audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditPage {
    /// The entries, the oldest first. Entries that were lost while the store was away are counted by one whose `what` is `gap`.
    pub entries: Vec<AuditView>,
    /// The objects of the log that were changed or removed.
    pub faults: Vec<String>,
    /// The value of `after` for the next page; null on the last one.
    pub next: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_says_which_one_it_is() {
        let key = key_text([0, 1, 0xfe, 0xff], [7; 32]);
        assert_eq!(key.len(), 3 + 8 + 1 + 64);
        assert_eq!(key_id(&key), Some("0001feff"));
        assert!(is_complete_key(&key) && !is_complete_key(&key[..74]) && !is_complete_key("hw_0001feff_secret"));
        for wrong in ["", "hw_", "hw_ab", "hw__x", "hw_ab_", "Hw_ab_x", "abcdef"] {
            assert_eq!(key_id(wrong), None, "{wrong}");
        }
    }
}
