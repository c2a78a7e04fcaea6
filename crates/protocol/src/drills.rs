//! Drills: verified restores that run regularly, to show that a backup is of use.

use serde::{Deserialize, Serialize};

/// What the command of a drill tells the daemons.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrillReport {
    /// The number of its restore, if it has begun one in this cluster.
    #[serde(default)]
    pub restore: Option<u64>,
    /// Its result; `null` announces a restore that has just begun. If that fails, so does the drill, without a further report.
    #[serde(default)]
    pub verdict: Option<DrillVerdict>,
    /// Why it has failed, for people. Alerts repeat this text, so it should quote no data.
    #[serde(default)]
    pub reason: Option<String>,
}

/// The result of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DrillVerdict {
    /// The backup was restored and verified, perhaps without some parts that the target does not take.
    Passed,
    /// It was not, or it is of no use.
    Failed,
}

/// A drill that has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrillView {
    /// When it ended, as RFC 3339.
    pub ended: String,
    /// Its result.
    pub verdict: DrillVerdict,
    /// Why it has failed, for people.
    pub reason: Option<String>,
    /// The number of its restore, if it began one in this cluster.
    pub restore: Option<u64>,
}

/// The drills of a deployment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrillStatus {
    /// The last one that has ended.
    pub last: Option<DrillView>,
}
