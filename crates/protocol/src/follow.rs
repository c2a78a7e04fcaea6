//! The requests and answers about followers: restores that keep moving their target to newer points in time.

use serde::{Deserialize, Serialize};

use crate::admin::{At, Behind, EarlierLoss, Position, RestoreRules};

/// How a restore follows the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FollowOptions {
    /// Seconds from the start of one step to the start of the next; at least 1.
    pub every_seconds: u64,
    /// Seconds by which the target stays behind the present.
    #[serde(default)]
    pub delay_seconds: u64,
    /// Whether the target rejects the writes of applications until its promotion.
    #[serde(default)]
    pub block_writes: bool,
}

/// What a follower does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FollowerState {
    /// The target has no point in time yet.
    Loading,
    /// It moves the target from one point in time to the next.
    Following,
    /// It waits for a user because of a loss at the source.
    Paused,
    /// A user has ordered its promotion.
    Promoting,
    /// The target is an ordinary database.
    Promoted,
    /// It has failed, or was cancelled.
    Stopped,
}

impl FollowerState {
    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            FollowerState::Loading => "loading",
            FollowerState::Following => "following",
            FollowerState::Paused => "paused",
            FollowerState::Promoting => "promoting",
            FollowerState::Promoted => "promoted",
            FollowerState::Stopped => "stopped",
        }
    }
}

/// A follower.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FollowerView {
    /// The number of its restore.
    pub restore: u64,
    /// The connection string of the target, without its password.
    pub target: String,
    /// What it does.
    pub state: FollowerState,
    /// How it follows.
    pub options: FollowOptions,
    /// The last point in time that the target has reached; `null` during the first load.
    pub at: Option<Position>,
    /// The point in time that the target is being moved to; `null` between two steps.
    pub to: Option<Position>,
    /// The age of `at` in seconds, which includes the delay; `null` without `at`, and after the promotion.
    pub lag_seconds: Option<u64>,
    /// What holds it up, for people.
    pub held_up_by: Option<String>,
    /// The loss at the source that it does not pass without a user. It has passed it already if `at` is later than `before`.
    pub loss: Option<EarlierLoss>,
    /// Whether it has stopped since its promotion was withdrawn. If it is resumed, it goes on following.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub withdrawn: bool,
}

/// A follower's target that is to become an ordinary database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PromotionRequest {
    /// The point in time, which may be earlier than the target's.
    pub at: At,
    /// The connection string of the target. It finds a target that no daemon knows any more.
    #[serde(default)]
    pub uri: Option<String>,
    /// The number of the follower. Without this and `uri`, the deployment must have exactly one follower.
    #[serde(default)]
    pub restore: Option<u64>,
    /// Whether `latest` may be the newest stored point in time. Otherwise the source must confirm that it has no later write.
    #[serde(default)]
    pub source_lost: bool,
    /// Whether every document is read back from the target.
    #[serde(default)]
    pub verify: bool,
    /// The follower's rules, if no daemon knows them any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RestoreRules>,
}

impl PromotionRequest {
    /// A request for the only follower of a deployment.
    pub fn new(at: At) -> PromotionRequest {
        PromotionRequest {
            at,
            uri: None,
            restore: None,
            source_lost: false,
            verify: false,
            rules: None,
        }
    }
}

/// What a promotion does.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PromotionPlan {
    /// The number of the follower; `null` if no daemon knows it.
    pub restore: Option<u64>,
    /// The connection string of the target, without its password.
    pub target: String,
    /// The point in time that the target has.
    pub from: Option<Position>,
    /// The point in time that it will have.
    pub at: Position,
    /// For `latest`: why that may lack writes that the source has confirmed.
    pub behind: Option<Behind>,
    /// What a user should know of that point in time, for people.
    pub warnings: Vec<String>,
}
