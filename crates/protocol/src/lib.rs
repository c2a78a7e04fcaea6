//! The messages between agent, service and command line, and the frame in which slices are sent and stored.
//!
//! * [`frame`]: the checksummed container of every slice, image and fetched document, stored or sent.
//! * [`slices`]: headers of sync slices, oplog slices and fetched documents.
//! * [`agent`]: the messages between an agent and the service; [`comparison`]: those that compare a backup with its source.
//! * [`admin`], [`retention`], [`integrity`], [`access`], [`past`], [`lists`], [`read_back`], [`diagnosis`]: the messages of the user's API.
//! * [`needs`]: the features that a daemon must have for each of these requests.
//! * [`internal`]: the envelope of calls between daemons.
//! * [`zstandard`]: compression of frames and blocks.
//! * [`redact`]: connection strings without their passwords (from the crate `model`).
//!
//! It is a crate of its own because agent and service share it and neither may depend on the other.

pub mod access;
pub mod actors;
pub mod admin;
pub mod agent;
pub mod comparison;
pub mod copies;
pub mod diagnosis;
pub mod drills;
pub mod error;
pub mod follow;
pub mod frame;
pub mod incidents;
pub mod integrity;
pub mod internal;
pub mod lists;
pub mod locks;
pub mod needs;
pub mod past;
mod position;
pub mod read_back;
mod restores;
pub mod retention;
mod rules;
pub mod sign_in;
pub mod slices;
pub mod trash;
pub mod undo;
pub mod zstandard;

pub use headwater_model::redact;
