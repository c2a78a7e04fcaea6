//! What all actors share: how one is started and rebuilt ([`ActorSlot::supervise`]), runs its steps, is reached, and is observed.

mod actor_ref;
mod policy;
mod runner;
mod slot;
mod supervise;
#[cfg(test)]
mod tests;
mod watcher;

use actix::Message;

pub(crate) use actor_ref::ActorRef;
pub(crate) use policy::Role;
pub(crate) use runner::{Runner, Supervised, Wake};
pub use slot::ActorSlot;
pub(crate) use slot::Subject;
pub use supervise::Child;

/// A hint for actors that pass it on, or act on it beside their steps: the control state has changed in a way that concerns them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ControlChanged;
