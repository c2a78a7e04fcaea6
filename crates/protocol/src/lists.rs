//! Lists that can be too long for one answer, and are sent in pages.

use headwater_model::limits::{PAGE_DEFAULT_ITEMS, PAGE_MAX_ITEMS};
use headwater_model::{BackupState, DeploymentName};
use serde::{Deserialize, Serialize};

use crate::admin::{AgentView, At, Position, Range, RestoreRequest, StorageView};
use crate::error::RequestError;

/// A part of a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Page {
    /// Only items with this text in their names, in upper or lower case.
    pub search: String,
    /// How many items are skipped.
    pub offset: usize,
    /// The most items that are returned: 50 by default, 5000 at most.
    pub limit: Option<usize>,
}

impl Page {
    /// The items of this page, and how many match the search on all pages.
    pub fn of<T>(&self, mut items: Vec<T>, name: impl Fn(&T) -> &str) -> Result<(Vec<T>, usize), RequestError> {
        let limit = self.limit.unwrap_or(PAGE_DEFAULT_ITEMS);
        if limit > PAGE_MAX_ITEMS {
            return Err(RequestError::invalid(format!(
                "a page has at most {PAGE_MAX_ITEMS} items, not {limit}; request the rest with `offset`"
            )));
        }

        let search = self.search.to_lowercase();
        items.retain(|item| name(item).to_lowercase().contains(&search));
        let matching = items.len();
        Ok((items.into_iter().skip(self.offset).take(limit).collect(), matching))
    }
}

/// Totals of all deployments that the key is for, and one page of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Overview {
    /// How many deployments there are.
    pub total: usize,
    /// How many of them are protected.
    pub protected: usize,
    /// How many alerts are open, those about nodes included.
    pub open_alerts: usize,
    /// The space of all deployments, as far as it is known.
    pub storage: Option<StorageView>,
    /// How many deployments match the search.
    pub matching: usize,
    /// The page: the worst state first, then the most open alerts, then by name.
    pub deployments: Vec<DeploymentSummary>,
}

/// The main figures of a deployment, over all its replica sets.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentSummary {
    /// The name of the deployment.
    pub name: DeploymentName,
    /// The state of its backup.
    pub state: BackupState,
    /// Its worst trouble, or else an open alert, with the remedy, for people.
    pub advice: Option<String>,
    /// The newest range in which every point in time of all its replica sets can be restored.
    pub restorable: Option<Range>,
    /// The largest lag of its replica sets, in seconds.
    pub lag_seconds: Option<u64>,
    /// The space of its replica sets, as far as it is known.
    pub storage: Option<StorageView>,
    /// When the next snapshot is due, as RFC 3339; `null` if the backup is stopped.
    pub next_snapshot: Option<String>,
    /// Its last drill.
    #[serde(default)]
    pub last_drill: Option<crate::drills::DrillView>,
    /// Its followers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<crate::follow::FollowerView>,
    /// How many of its alerts are open.
    pub open_alerts: usize,
    /// The agents that read its replica sets.
    pub agents: Vec<AgentView>,
}

/// Lists the databases or collections of a point in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamespacesRequest {
    /// The point in time.
    pub at: At,
    /// One member of a sharded cluster. By default the cluster answers as one.
    #[serde(default)]
    pub replica_set: Option<String>,
    /// Whether databases are listed instead of collections.
    #[serde(default)]
    pub databases: bool,
    /// The only database to list.
    #[serde(default)]
    pub database: Option<String>,
    /// The part of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// One page of the databases or collections of a point in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Namespaces {
    /// The exact position. Ask for further pages with it, since `latest` moves.
    pub at: Position,
    /// For `latest`: why that position may lack writes that were confirmed before the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<crate::admin::Behind>,
    /// How many match the search.
    pub matching: usize,
    /// The page, by name.
    pub namespaces: Vec<NamespaceView>,
}

/// A database or a collection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamespaceView {
    /// `db` or `db.collection`.
    pub name: String,
    /// How many documents it has.
    pub documents: u64,
    /// Its approximate size as BSON, in bytes.
    pub bytes: u64,
    /// Whether `documents` is an estimate.
    pub is_estimate: bool,
}

/// A restore to plan.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanRequest {
    /// The restore.
    #[serde(flatten)]
    pub restore: RestoreRequest,
    /// The most collections that the plan lists; all by default. `namespaces_left_out` counts the others.
    #[serde(default)]
    pub limit: Option<usize>,
}
