//! Serves reads of the past from a daemon's backups. It finds the images and the oplog for a request, and hands them to
//! `headwater_past`, which knows nothing of the control state. Begin with [`reading::Reading`].
//!
//! - [`mod@answer`]: runs a request within its limits, and streams its lines.
//! - [`reading`]: opens a deployment at a point in time; `recent` keeps it open for a while.
//! - `search`: what a search of the oplog covers; `changes` finds bursts and incidents in it.
//! - `undo`: reads what the plan of an undo needs.

pub mod answer;
mod backup;
mod changes;
mod reach;
pub mod reading;
mod recent;
mod search;
mod shortcuts;
mod undo;
