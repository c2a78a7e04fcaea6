//! A daemon's access to what the cluster shares: the control state, the store, and the settings that govern both.
//!
//! Begin at [`context::NodeContext`].
//!
//! - [`context`] is the handle that all work gets; [`settings`], [`channels`], [`copies`] and [`machine`] are its inputs.
//! - [`submit`] changes the control state.
//! - [`encryption`] opens the store for a deployment; [`readers`] and [`eras`] cache what was read there, and [`eraser`] deletes it.
//! - [`history`] proves that control state and store belong together; [`store_problems`] and [`needs`] say what the store is fit for.
//! - [`probed_store`] knows whether each store and copy keeps its promises, and [`reach`] whether this daemon gets there.
//! - [`read_damage`] takes the damage that readers meet to the checks.
//! - [`work`] and [`error`]: how work proceeds in steps, and what a failure means for it.

pub mod audit_log;
pub mod channels;
pub mod context;
pub mod copies;
pub mod encryption;
pub mod eras;
pub mod eraser;
pub mod error;
pub mod history;
pub mod machine;
pub mod metrics;
pub mod needs;
pub mod probed_store;
pub mod reach;
pub mod read_damage;
pub mod readers;
pub mod scratch_space;
pub mod settings;
pub mod sign_in;
pub mod store_problems;
pub mod submit;
pub mod work;
