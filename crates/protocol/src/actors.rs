//! The supervision trees of the daemons, as `headwater cluster actors` shows them.

use headwater_model::{DeploymentName, ReplicaSetId};
use serde::{Deserialize, Serialize};

/// Which actors to show.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActorsQuery {
    /// Leaves out the actors of all other deployments.
    #[serde(default)]
    pub deployment: Option<DeploymentName>,
}

/// The actors of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeActors {
    /// The number of the node.
    pub node: u64,
    /// Its actors, each before its children.
    pub actors: Vec<ActorView>,
    /// Why the node did not show them.
    pub error: Option<String>,
}

/// One actor.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActorView {
    /// Its type, such as `oplog apply`.
    pub name: String,
    /// How many supervisors are above it.
    pub depth: u32,
    /// The deployment that it works for.
    pub deployment: Option<DeploymentName>,
    /// The replica set that it works for.
    pub replica_set: Option<ReplicaSetId>,
    /// What it does now.
    pub state: ActorState,
    /// How often it was rebuilt since its supervisor started it.
    pub restarts: u64,
    /// Its last error, even if it has succeeded since.
    pub last_error: Option<String>,
    /// The time of that error, in RFC 3339.
    pub last_error_at: Option<String>,
}

/// What an actor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ActorState {
    /// It is being built.
    Starting,
    /// It waits for a message or a timer.
    Idle,
    /// It works.
    Working,
    /// It runs, but has not succeeded since its last error.
    Failing,
    /// It has failed, and is rebuilt after a pause.
    Restarting,
    /// It makes no progress.
    Stalled,
    /// It has ended, because its replica set has another owner or begins again.
    Fenced,
}

impl ActorState {
    /// The name in JSON and in tables.
    pub fn name(self) -> &'static str {
        match self {
            ActorState::Starting => "starting",
            ActorState::Idle => "idle",
            ActorState::Working => "working",
            ActorState::Failing => "failing",
            ActorState::Restarting => "restarting",
            ActorState::Stalled => "stalled",
            ActorState::Fenced => "fenced",
        }
    }
}
