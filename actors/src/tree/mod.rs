//! What all actors share: how one is started and rebuilt ([`Place::supervise`]), runs its steps, is reached, and is observed.

mod link;
mod place;
mod policy;
mod steps;
mod supervise;
#[cfg(test)]
mod tests;
mod watcher;

use actix::Message;

pub(crate) use link::Link;
pub use place::Place;
pub(crate) use place::Subject;
pub(crate) use policy::Role;
pub(crate) use steps::{Steps, Supervised};
pub use supervise::Child;

/// A hint: the control state has changed in a way that may concern the receiver.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ControlChanged;
