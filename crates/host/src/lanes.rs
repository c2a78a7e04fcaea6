//! The threads on which actors run.

use futures::future::LocalBoxFuture;

/// The thread of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The thread of the caller, which must run a `LocalSet`.
    Here,
    /// The thread of the actors that decide failover. Nothing slow runs there.
    Control,
    /// One of the threads that work on data. Any number is valid.
    Data(usize),
}

/// Makes a future on the thread that will run it.
pub type MakeLocal = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Runs futures that stay on one thread. Only a simulation overrides the provided methods, to inject faults.
pub trait Lanes: Send + Sync {
    /// Starts a future without a handle. If the process is ending, it is never made.
    fn start(&self, lane: Lane, make: MakeLocal);

    /// Called before each poll of the actor with this name. It may panic.
    fn before_poll(&self, _actor: &'static str) {}

    /// Whether the next message to an actor is lost.
    fn loses_message(&self) -> bool {
        false
    }
}
