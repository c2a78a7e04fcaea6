//! A time limit for flushes of a key-value disk.
//!
//! sled 0.34 can deadlock: it holds a lock while it waits for jobs on a few threads, whose jobs need that lock. A disk
//! or a network volume may also stop responding. A process that waits for either does not work and does not end, so no
//! other node takes over and no service manager restarts it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use headwater_model::limits;

use crate::{Exit, ExitReason, Kv, KvError, Op, Pair};

/// A key-value disk that ends the process when a flush takes longer than [`limits::KV_FLUSH_MAX_SECONDS`].
pub struct FlushLimit {
    kv: Arc<dyn Kv>,
    exit: Arc<dyn Exit>,
}

impl FlushLimit {
    /// Limits the flushes of `kv`.
    pub fn new(kv: Arc<dyn Kv>, exit: Arc<dyn Exit>) -> Self {
        FlushLimit { kv, exit }
    }
}

impl Kv for FlushLimit {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.kv.get(key)
    }

    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError> {
        self.kv.range(range, limit)
    }

    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError> {
        self.kv.last(range)
    }

    fn write(&self, batch: Vec<Op>) -> Result<(), KvError> {
        self.kv.write(batch)
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let flush = self.kv.flush();
        let exit = self.exit.clone();
        let limit = Duration::from_secs(limits::KV_FLUSH_MAX_SECONDS);

        async move {
            match tokio::time::timeout(limit, flush).await {
                Ok(flushed) => flushed,
                Err(_) => {
                    let reason = format!("it did not end within {} seconds", limit.as_secs());
                    exit.exit(ExitReason::Storage(format!(
                        "cannot flush the control state in this node's directory to disk: {reason}. Restart the \
                         process; if this happens again, check the disk"
                    )));
                    Err(KvError::Failed {
                        during: "flush",
                        reason,
                    })
                }
            }
        }
        .boxed()
    }
}
