//! API keys, which authorize callers of the service. Only their hashes are stored.

use std::collections::BTreeSet;

use headwater_model::sign_in::Person;
use headwater_model::{DeploymentName, KeyName, KeyRole};
use serde::{Deserialize, Serialize};

use super::nodes::NodeId;

/// An API key without its secret.
///
/// The hash is a fast one, BLAKE3, and has no salt. That is right for keys, and would be wrong for passwords: a key has
/// 256 random bits, so that guessing is hopeless however fast the hash is, and every request of every agent is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The name that users gave it.
    pub name: KeyName,
    /// Its role, which limits what its bearer may do.
    pub role: KeyRole,
    /// The deployments that it may access; empty for all, including future ones.
    pub scope: BTreeSet<DeploymentName>,
    /// BLAKE3 of the key as it is sent, 64 hexadecimal digits in lower case.
    pub hash: String,
    /// By the submitter's clock, milliseconds since 1970.
    pub created_ms: i64,
    /// When it stops working, milliseconds since 1970. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<i64>,
    /// The name of the key that created it; `None` for one from a file of a node. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<KeyName>,
    /// Who got it by signing in. All keys of one person have the same name. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<Box<Person>>,
}

impl Key {
    /// Whether its time is over.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

/// A key that was replaced or revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedKey {
    /// The name that it had.
    pub name: KeyName,
    /// A key that was revoked later has a higher one.
    pub number: u64,
    /// Whether a file of a node supplied it.
    pub is_from_file: bool,
}

/// The key in a file of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuppliedKey {
    /// The node.
    pub node: NodeId,
    /// The public part of the key.
    pub id: String,
    /// The key, with the name that belongs to the file.
    pub key: Key,
}

/// What is known of one key file of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFile {
    /// The hash of its last key that was valid under the file's name.
    pub accepted: Option<String>,
    /// If the file is outdated, the [`crate::NodeRecord::start`] of the process that read it. A restart voids this.
    pub outdated_in: Option<u64>,
}
