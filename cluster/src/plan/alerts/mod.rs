//! Alerts for users. [`evaluate()`] finds problems, from the control state, from what can be seen, and from the time;
//! [`plan()`] decides which alerts begin and end. Both are pure; the leader submits the commands and notifies the
//! webhook.
//!
//! The id of an alert consists of its cause and its subject, so that one problem has one alert.

mod condition;
mod evaluate;
mod plan;

pub use condition::{Condition, is_all_well, open_conditions, state_of};
pub use evaluate::{
    AlertInputs, Directory, ReplicaSetHealth, Thresholds, Trouble, actor_failing, damage, evaluate, stopped,
};
pub use plan::plan;
