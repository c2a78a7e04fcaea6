//! Tasks and blocking work on a tokio runtime, and the threads of actors.

use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::task::LocalPoolHandle;

use crate::lanes::{DATA_LANES, Lane, Lanes, MakeLocal};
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

/// A thread for each lane. They start with the first actor, since most commands have none.
#[derive(Debug, Default)]
pub struct Threads(OnceLock<LocalPoolHandle>);

impl Lanes for Threads {
    #[expect(clippy::disallowed_methods, reason = "this is the way that the others must take")]
    fn start(&self, lane: Lane, make: MakeLocal) {
        let thread = match lane {
            Lane::Here => return drop(tokio::task::spawn_local(make())),
            Lane::Control => DATA_LANES,
            Lane::Data(turn) => turn % DATA_LANES,
        };
        let pool = self.0.get_or_init(|| LocalPoolHandle::new(DATA_LANES + 1));
        pool.spawn_pinned_by_idx(make, thread);
    }
}
