//! Recovery from the store alone: all daemons are lost, and a new cluster begins with what the store has.
//!
//! [`scan_store()`] reads the store, [`check_store()`] finds what is missing, [`mod@plan`] decides, and [`begin()`] carries
//! the plan out. No stored data are moved or copied. [`control_to_read()`] uses the same plan to read a store without
//! taking it over.

pub mod begin;
pub mod catalog;
mod check;
mod damage;
#[cfg(test)]
mod golden;
pub mod history;
pub mod plan;
mod reading;
pub mod scan;

pub use begin::{RecoveredCluster, RecoveryError, begin};
pub use check::{NOT_READ, check_store};
pub use plan::{EmptyStore, RecoveryPlan, plan_recovery};
pub use reading::control_to_read;
pub use scan::{StoreContents, await_newer_catalog, detect_running_cluster, scan_store};
