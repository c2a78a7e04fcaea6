//! The requests and answers of the user's API for the trash.

use headwater_model::DeploymentName;
use serde::{Deserialize, Serialize};

use crate::admin::EncryptionView;

/// The deletions that wait, and can be taken back.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TrashView {
    /// Seconds that a deletion waits. Null in an upgraded cluster until `store.deletionDelay` is set: deletions are then
    /// final at once.
    pub delay_seconds: Option<u64>,
    /// A lower delay that takes effect once the present one has passed.
    pub next_delay_seconds: Option<u64>,
    /// The entries, the oldest first.
    pub entries: Vec<TrashEntryView>,
}

/// A deletion that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TrashEntryView {
    /// Its id.
    pub id: u64,
    /// The deployment that it concerns.
    pub deployment: DeploymentName,
    /// `deployment`, `snapshot`, `expiry`, `hold`, `window` or `filter`.
    pub kind: String,
    /// What happened, for people.
    pub what: String,
    /// The name of the API key that requested it.
    pub by: Option<String>,
    /// When it was requested, RFC 3339.
    pub deleted: Option<String>,
    /// It can be taken back at least until then, RFC 3339.
    pub until: String,
    /// The numbers of the holds that keep it beyond that time.
    pub held_by: Vec<u64>,
    /// The keys of a deployment that is encrypted.
    pub encryption: Option<EncryptionView>,
}

/// Takes a deletion back.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TrashRestore {
    /// Another name for a deployment.
    pub name: Option<DeploymentName>,
}

/// Makes a deletion final.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TrashPurge {
    /// Shows that the caller has the cluster's key, which is never sent. `headwater trash purge` computes it; it is valid for
    /// one entry.
    pub seal: String,
}
