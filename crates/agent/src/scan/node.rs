//! The server that all parts of a scan read from. If it fails, another one is chosen.

use std::sync::Arc;
use std::time::Duration;

use headwater_model::Ts;
use parking_lot::Mutex as BlockingMutex;
use tokio::sync::Mutex;

use crate::context::StreamContext;
use crate::source::{Member, SourceError};
use crate::throttle::ServerLoad;

/// Servers close cursors that are not used for ten minutes, and a new one may have to begin at the start.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Holds the server. A new server must first reach everything that the source had committed when it was chosen. So no
/// part ever reads data older than the start of the sync, or older than another part has read.
pub struct ScanNode {
    ctx: Arc<StreamContext>,
    /// The server, and the position that it must have reached.
    chosen: Mutex<Option<(Member, Ts)>>,
    /// The server that was read last. Parts in natural order can continue only there.
    former: BlockingMutex<Option<String>>,
    /// The server at which a part last made no progress.
    avoided: BlockingMutex<Option<String>>,
    load: BlockingMutex<LoadOfServer>,
}

#[derive(Default)]
struct LoadOfServer {
    /// The server. It may be chosen again after a failure, and then has not become faster.
    address: String,
    measured: ServerLoad,
    /// Whether the log says that the scan pauses.
    is_logged: bool,
}

impl LoadOfServer {
    fn start(&mut self, address: &str) {
        if self.address != address {
            *self = LoadOfServer {
                address: address.to_owned(),
                ..LoadOfServer::default()
            };
        }
    }
}

impl ScanNode {
    /// The server is chosen at the first [`ScanNode::get`]; `former` is tried first.
    pub fn new(ctx: Arc<StreamContext>, former: Option<String>) -> Self {
        ScanNode {
            ctx,
            chosen: Mutex::new(None),
            former: BlockingMutex::new(former),
            avoided: BlockingMutex::default(),
            load: BlockingMutex::default(),
        }
    }

    /// The server, once it is recent enough.
    pub async fn get(&self) -> Result<Member, SourceError> {
        let mut chosen = self.chosen.lock().await;
        if let Some((node, required)) = chosen.as_ref() {
            // The server may have been restarted without an error here, and then shows older data for a while.
            match node.reach(*required).await {
                Ok(_) => return Ok(node.clone()),
                // At another server, parts in natural order would start again.
                Err(error) if error.is_overloaded() => return Err(error),
                Err(_) => *chosen = None,
            }
        }

        let avoided = self.avoided.lock().clone();
        let (node, required) = self
            .ctx
            .source
            .caught_up_reader(self.ctx.status.floor(), avoided.as_deref())
            .await?;

        let former = self.former.lock().clone();
        let node = match former.filter(|former| former != node.address() && Some(former) != avoided.as_ref()) {
            Some(former) => self
                .ctx
                .source
                .member_if_caught_up(&former, required)
                .await
                .unwrap_or(node),
            None => node,
        };

        *self.former.lock() = Some(node.address().to_owned());
        self.load.lock().start(node.address());
        *chosen = Some((node.clone(), required));
        Ok(node)
    }

    /// Lets the reader of these bytes pause, for the operator's limit or because the server took so long to send them.
    pub async fn pause(&self, took: Duration, bytes: u64) {
        let pause = self.ctx.budget.rate.pause(bytes).max(self.pause_for_load(took, bytes));
        if !pause.is_zero() {
            tokio::time::sleep(pause.min(LONGEST_PAUSE)).await;
        }
    }

    fn pause_for_load(&self, took: Duration, bytes: u64) -> Duration {
        let mut load = self.load.lock();
        let pause = load.measured.pause(took, bytes);
        if !pause.is_zero() && !load.is_logged {
            load.is_logged = true;
            tracing::info!(
                set = %self.ctx.set,
                "the source answers far more slowly than at the beginning of the scan, which now pauses whenever that happens"
            );
        }
        pause
    }

    /// Reports that a server has failed again and again, so that it is chosen only if no other can be.
    pub async fn avoid(&self, node: &Member) {
        *self.avoided.lock() = Some(node.address().to_owned());
        self.failed(node).await;
    }

    /// Reports that a server failed, so that one is chosen again.
    pub async fn failed(&self, node: &Member) {
        let mut chosen = self.chosen.lock().await;
        if chosen
            .as_ref()
            .is_some_and(|(current, _)| current.address() == node.address())
        {
            *chosen = None;
        }
    }
}
