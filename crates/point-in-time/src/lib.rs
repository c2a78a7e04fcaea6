//! Reads a point in time of a backup. Backing up, restoring and reading the past all build on this crate, which connects to no
//! server and writes to no target. Begin with [`source::Source`].
//!
//! *Instant* is short for point in time. A *pure* module does no input or output.
//!
//! * [`plan`]: which image and which part of the oplog give the requested instant (pure).
//! * [`source`]: the interface through which everything below reads collections at that instant.
//! * [`materialize`]: builds such a source from an image and the oplog after it.
//! * [`census`]: whether a restore has sent as many documents as the backup has.
//! * [`naming`]: what is restored and under which name (pure).
//! * [`accounts`]: which users and roles are restored.
//! * [`rules`]: filters and masks, as a source around a source.
//! * [`expiry`]: when a TTL index deletes a document (pure).
//! * [`search`]: search and vector indexes.
//! * [`timeseries`]: time-series collections as their users see them (pure).
//! * [`routing`]: which shard of a cluster owns what, and a whole cluster as one source.
//! * [`skipping`]: a source that goes on behind lost ranges.
//! * [`spool`]: sorts more rows than fit into memory.
//! * [`definitions`]: options and indexes, also with text that is not UTF-8 (pure).
//!
//! ```
//! use headwater_model::Namespace;
//! use headwater_point_in_time::naming::Selection;
//!
//! let selection = Selection::new(&["shop.*".to_owned()], &[], false)?;
//! assert!(selection.includes(&Namespace::new("shop", "orders")));
//! assert!(!selection.includes(&Namespace::new("crm", "people")));
//! # Ok::<(), headwater_point_in_time::naming::NamingError>(())
//! ```

pub mod accounts;
pub mod census;
pub mod definitions;
pub mod expiry;
pub mod materialize;
pub mod naming;
pub mod plan;
pub mod routing;
pub mod rules;
pub mod search;
pub mod skipping;
pub mod source;
pub mod spool;
pub mod timeseries;
