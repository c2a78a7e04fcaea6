//! Alerts for users. [`evaluate()`] finds problems, from the control state, from what can be seen, and from the time;
//! [`plan()`] decides which alerts begin and end. Both are pure; the leader submits the commands and notifies the
//! webhook.
//!
//! The id of an alert consists of its cause and its subject, so that one problem has one alert.

mod clock_jump;
mod drills;
mod evaluate;
mod followers;
mod given_source;
mod inabilities;
mod key_files;
mod kit;
mod plan;
mod problem;
mod stalls;
mod stores;

pub use evaluate::{AlertInputs, Directory, ReplicaSetHealth, Thresholds, actor_failing, damage, evaluate, stopped};
pub use given_source::GivenSource;
pub use inabilities::lost_master_key;
pub use kit::KitStanding;
pub use plan::plan;
pub use problem::{Problem, is_all_well, open_problems, state_of};
pub use stalls::{Progress, ProgressWatch, Standstill, Standstills, stall};
pub use stores::StoreSafety;
