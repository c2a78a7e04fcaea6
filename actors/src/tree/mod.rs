//! What all actors share: how one is started and rebuilt ([`Place::supervise`]), runs its steps, is reached, and is observed.

mod link;
mod place;
mod policy;
mod runner;
mod supervise;
#[cfg(test)]
mod tests;
mod watcher;

use actix::Message;

pub(crate) use link::Link;
pub use place::Place;
pub(crate) use place::Subject;
pub(crate) use policy::Role;
pub(crate) use runner::{Runner, Supervised, Wake};
pub use supervise::Child;

/// A hint for actors that pass it on, or act on it beside their steps: the control state has changed in a way that concerns them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ControlChanged;
