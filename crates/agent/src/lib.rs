//! The agent: reads a source and sends slices to the service.
//!
//! Once a second it asks the service for orders, and it runs one stream for each deployment that it should back up. A
//! stream connects to the replica set and asks the service how far the backup is (`open`). From there it does three
//! things at once: it *tails* the oplog into a chain of oplog slices without gaps; it *scans* the collections into sync
//! slices while an initial sync is needed; and it *polls*: reports its state, and reads single documents that the
//! service asks for, or digests for comparing the backup with the source (`comparison`).
//!
//! The agent keeps nothing on disk. If it is killed, the service knows how far it came, and the next agent continues
//! there. Only majority-committed data ever leave the source.
//!
//! Begin with [`run`], and then read `stream`.
//!
//! - [`orders`]: which deployments to back up. [`ability`]: whether this agent can.
//! - `stream`: one deployment, from connecting until an error ends the stream.
//! - [`tail`], [`scan`], [`poll`]: the three parts of a stream. [`context`]: what they share.
//! - [`service_client`]: the calls to the service, over [`http`]. [`source`]: the replica set, through the driver.
//! - [`budget`], [`slicer`], [`throttle`], [`settings`]: used by several of them, as is `repeats`, which limits the log.

pub mod ability;
pub mod access;
mod balancer;
pub mod budget;
mod capacity;
mod comparison;
pub mod context;
mod documents;
mod finder;
pub mod http;
pub mod orders;
pub mod poll;
mod position;
mod repeats;
pub mod scan;
pub mod service_client;
pub mod settings;
pub mod sharding;
pub mod slicer;
pub mod source;
mod stream;
pub mod tail;
pub mod throttle;
mod trial;
mod turns;

pub use orders::{AgentError, Connections, run, run_with};
pub use settings::AgentSettings;
