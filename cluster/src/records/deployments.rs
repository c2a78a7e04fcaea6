//! Deployments: what is protected.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, NamespaceFilter, WrappedKey};
use serde::{Deserialize, Serialize};

use super::balancer::Balancer;
use super::drills::Drills;
use super::schedules::Schedule;
use super::sharding::Sharding;

/// A replica set or sharded cluster that is protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// Connection string of the source, credentials included.
    pub uri: String,
    /// Whether agents stream it.
    pub active: bool,
    /// When it was added, milliseconds since 1970.
    pub created_ms: i64,
    /// When snapshots are taken and how long they are kept.
    pub schedule: Schedule,
    /// The wrapped data key that encrypts everything stored of it; `None` for a deployment that is not encrypted.
    pub key: Option<WrappedKey>,
    /// Its members, if it is a sharded cluster; known once an agent has read them.
    pub sharding: Option<Sharding>,
    /// The balancer, if it is a sharded cluster.
    #[serde(default)]
    pub balancer: Balancer,
    /// Replica sets that were renamed at the source: present names, each with the name under which the store has its
    /// data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_as: BTreeMap<String, String>,
    /// The name under which the store has its objects and its data key, if that is not its own: an earlier deployment had
    /// its name, or it left the trash under a new one. Since level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<DeploymentName>,
    /// The collections that are backed up; `None` if it never had a filter. Since level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<NamespaceFilter>,
    /// Its drills. Since level 6.
    #[serde(default, skip_serializing_if = "Drills::is_empty")]
    pub drills: Drills,
}
