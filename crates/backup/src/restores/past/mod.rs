//! Requests that read the past. Unlike restores they are not in the control state: the daemon that was asked answers from
//! the stores, and the work ends with the connection.
//!
//! - [`mod@answer`]: runs a request within its limits, and streams its lines.
//! - [`mod@reading`]: opens a deployment at an instant; [`mod@recent`] keeps it for a while.
//! - [`mod@search`]: searches the oplog; [`mod@undo`] plans how changes in it are taken back.

pub mod answer;
mod changes;
pub mod reading;
mod recent;
pub mod search;
mod undo;
