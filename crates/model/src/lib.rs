//! The basic types of Headwater and their rules: positions in an oplog, names and ids, epochs, limits.
//!
//! Everything here is plain data: no clock, no file system, no runtime. `docs/concepts.md` explains the terms.
//! Begin with [`ids`] for the names of things, [`optime`] for positions in an oplog, and [`limits`] for all sizes and times.

pub mod ability;
pub mod address;
pub mod alert_kind;
pub mod audit;
pub mod backup_state;
pub mod clock_step;
pub mod driver_error;
pub mod erasure;
pub mod eviction;
pub mod feature;
pub mod ids;
pub mod image_key;
pub mod keep_reason;
pub mod key_role;
pub mod limits;
pub mod namespace;
pub mod namespace_filter;
pub mod optime;
pub mod owner;
pub mod parallelism;
pub mod pattern;
pub mod phase;
pub mod readable;
pub mod redact;
pub mod retention;
#[cfg(feature = "schema")]
mod schema;
pub mod server_version;
pub mod shell;
pub mod sign_in;
pub mod store_uri;
pub mod written;

pub use alert_kind::AlertKind;
pub use backup_state::BackupState;
pub use clock_step::ClockStep;
pub use feature::{Feature, Level};
pub use ids::{
    BlockId, CollectionUuid, DataKeyId, DeploymentName, Epoch, Incarnation, InvalidName, KeyName, MasterKeyId,
    ReplicaSetId, SnapshotId, WrappedKey,
};
pub use keep_reason::KeepReason;
pub use key_role::KeyRole;
pub use namespace::Namespace;
pub use namespace_filter::NamespaceFilter;
pub use optime::{InvalidTs, Optime, Ts};
pub use parallelism::Parallelism;
pub use phase::Phase;
pub use store_uri::StoreUri;
