//! Tasks and blocking work on a tokio runtime.

use futures::future::BoxFuture;
use tokio::runtime::Handle;

use crate::{Blocking, Spawn};

/// The error for a call from outside a tokio runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no tokio runtime here; call this from within one")]
pub struct NoRuntime;

/// A tokio runtime. It is stored as a handle, so it works on every thread, also within the LocalSets of actix.
#[derive(Clone, Debug)]
pub struct TokioTasks(Handle);

impl TokioTasks {
    /// The runtime in which this is called.
    pub fn current() -> Result<Self, NoRuntime> {
        Handle::try_current().map(TokioTasks).map_err(|_| NoRuntime)
    }

    /// The runtime of `handle`.
    pub fn on(handle: Handle) -> Self {
        TokioTasks(handle)
    }
}

impl Spawn for TokioTasks {
    fn start(&self, future: BoxFuture<'static, ()>) {
        self.0.spawn(future);
    }
}

impl Blocking for TokioTasks {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(work);
    }
}
