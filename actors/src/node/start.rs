//! Starts a node.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use actix::Arbiter;
use headwater_model::Epoch;
use headwater_protocol::agent::Refusal;
use headwater_store::health::{Monitored, StoreHealth};
use parking_lot::Mutex;

use crate::base::context::NodeContext;
use crate::base::timings::{TimedObjects, Timings};
use crate::node::disks::Disks;
use crate::node::failure_detector::FailureDetector;
use crate::node::source_trials::Trials;
use crate::node::{Node, leader, membership, store_conditions};

impl Node {
    /// Starts the node: it registers with the cluster, and from then on owns the replica sets that the control state assigns
    /// to it. Call this within an actix system. With `Tuning::threads` 0 a `LocalSet` is enough, and all tasks end with it.
    ///
    /// If this node is the whole cluster, it owns its replica sets when this returns; otherwise it does so as soon as
    /// there is a leader.
    pub async fn start(ctx: NodeContext) -> Result<Arc<Node>, Refusal> {
        let node = Node::idle(ctx);
        if node.ctx.control.is_leader() && node.ctx.control.voters().len() == 1 {
            membership::begin(&node).await?;
            node.follow().await;
        }
        membership::spawn(&node);
        leader::spawn(&node);
        store_conditions::spawn(&node);
        Ok(node)
    }

    /// A node that owns nothing and starts no task. It reads every replica set from the store.
    pub fn reading(ctx: NodeContext) -> Arc<Node> {
        let node = Node::idle(ctx);
        node.floor.get_or_init(|| Epoch(u64::MAX));
        node
    }

    /// Whether this node was made by [`Node::reading`].
    pub(crate) fn only_reads(&self) -> bool {
        self.floor.get() == Some(&Epoch(u64::MAX))
    }

    fn idle(mut ctx: NodeContext) -> Arc<Node> {
        let store_timings = Timings::default();
        ctx.objects = Arc::new(TimedObjects {
            inner: ctx.objects,
            timings: store_timings.clone(),
        });
        let store_health = Arc::<StoreHealth>::default();
        ctx.objects = Arc::new(Monitored {
            objects: ctx.objects,
            health: store_health.clone(),
        });
        Arc::new(Node {
            start: ctx.host.entropy.number().max(1),
            arbiters: (0..ctx.tuning.threads).map(|_| Arbiter::new()).collect(),
            ctx,
            failure_detector: FailureDetector::default(),
            store_health,
            store_emptied: Mutex::default(),
            store_timings,
            disks: Disks::default(),
            floor: OnceLock::new(),
            leaving: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            membership: tokio::sync::Mutex::default(),
            leading: Mutex::default(),
            open_checkpoints: Mutex::default(),
            trials: Trials::default(),
            past_reads: Default::default(),
            running: Mutex::default(),
            agents: Mutex::default(),
        })
    }
}
