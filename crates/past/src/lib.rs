//! Reads the past of a deployment without restoring it, and takes changes back at the source.
//!
//! Begin with [`dataset`] for the state at a point in time, and with [`replay`] for the changes between two.
//!
//! * [`dataset`]: a deployment at one instant, as its routers show it; [`query`] searches it, [`diff`] compares two.
//! * [`listing`] and [`scan`]: its definitions and documents as BSON.
//! * [`live`]: the source itself; [`source_diff`] compares an instant with it, [`rewind`] writes the differences back.
//! * [`stretches`]: the parts of the oplog that can be replayed (pure); [`replay`]: their changes, one by one.
//! * [`search`] reads a [`backup`] into an `activity`, lists that as `rows`, and finds its `incidents`; a [`change_set`] is the id
//!   of either. [`versions`]: the changes of one document.
//! * [`selector`] chooses changes (pure), [`journal`] sorts them by document, and [`undo`] takes them back.
//! * [`writer`]: the writes of undo and rewind; [`runs`]: how those are found in the oplog.
//! * [`meter`]: counts what a request reads.
//!
//! No two modules use each other; `tests/tests/tidy.rs` has their order. Every error here ends a user's request and is
//! never retried, so errors are [`RequestError`](headwater_protocol::error::RequestError)s.

mod activity;
pub mod backup;
pub mod change_set;
pub mod dataset;
pub mod diff;
pub mod dropped_databases;
mod errors;
mod hashing;
mod incidents;
pub mod journal;
mod json;
mod kind;
mod lines;
pub mod listing;
pub mod live;
pub mod meter;
pub mod query;
mod renames;
pub mod replay;
mod resumable;
pub mod rewind;
mod rows;
pub mod runs;
pub mod scan;
pub mod search;
pub mod selector;
mod sessions;
pub mod source_diff;
pub mod stretches;
mod time;
pub mod undo;
mod user_data;
pub mod versions;
pub mod writer;

pub use errors::namespace;
pub use lines::Lines;
pub use resumable::Resumable;
