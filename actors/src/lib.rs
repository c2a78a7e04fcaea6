//! Decides when work happens: supervisors, and the children that they keep running. actix is used in [`base::worker`],
//! [`base::child`], [`runtime::supervisor`] and [`node`] only; what the children do is in [`tasks`].
//!
//! A folder uses only those before it: [`base`] → [`replica_set`] → [`restores`] → [`tasks`] → [`runtime`] → [`node`] →
//! [`background`] → [`api`], [`join`], [`recovery`].

mod api;
mod background;
mod base;
pub mod join;
mod node;
pub mod recovery;
mod replica_set;
mod restores;
mod runtime;
mod tasks;

pub use api::backup::Backup;
pub use api::{access, audit as auditing};
pub use base::archive::{self, ArchiveStream};
pub use base::channels as notify;
pub use base::context::NodeContext;
pub use base::eras::Eras;
pub use base::machine::Machine;
pub use base::outlines::Outlines;
pub use base::readers::Readers;
pub use base::settings::{self as disks, GroomRules, LossLimits, Tuning};
pub use join as enrol;
pub use node::rpc::PeerRequest;
