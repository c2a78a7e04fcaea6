//! One node: the replica sets that it owns with their supervisors, the other nodes as it sees them, and the agents that
//! it has heard from.

mod agents;
pub mod checkpoints;
pub mod disks;
pub mod failure_detector;
mod leader;
mod membership;
mod ownership;
pub mod rpc;
pub mod sharding;
mod source_trials;
mod start;
pub mod store_conditions;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use actix::{Addr, Arbiter};
use headwater_cluster::checkpoints::Stage;
use headwater_cluster::{NodeId, ReplicaSet};
use headwater_model::{DeploymentName, Epoch, ReplicaSetId, SnapshotId};
use headwater_protocol::agent::OrdersRequest;
use headwater_store::health::StoreHealth;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::context::NodeContext;
use crate::base::timings::Timings;
use crate::node::disks::Disks;
use crate::node::failure_detector::FailureDetector;
use crate::node::source_trials::Trials;
use crate::replica_set::ReplicaSetContext;
use crate::restores::past::answer::PastReads;
use crate::runtime::supervisor::Supervisor;

/// An agent that asked this node for orders.
#[derive(Clone, Debug)]
pub struct KnownAgent {
    /// Its request, which says what it is and where it runs.
    pub request: OrdersRequest,
    /// When its last request arrived.
    pub heard: Instant,
    /// Since when it cannot find the replica set of a deployment, by this node's clock in milliseconds.
    pub faults_since: BTreeMap<DeploymentName, i64>,
}

struct Running {
    set: Arc<ReplicaSetContext>,
    epoch: Epoch,
    supervisor: Addr<Supervisor>,
}

/// One node of the cluster.
pub struct Node {
    /// The parts that every replica set needs.
    pub ctx: NodeContext,
    /// Shows which nodes answer.
    pub failure_detector: FailureDetector,
    /// Whether the store answers and has space, judging by this node's requests.
    pub(crate) store_health: Arc<StoreHealth>,
    /// Since when the store has neither this cluster's claim nor its catalogs.
    pub(crate) store_emptied: Mutex<Option<Instant>>,
    /// The durations of this node's requests to the store.
    pub(crate) store_timings: Timings,
    /// The directories of all nodes.
    pub(crate) disks: Disks,
    /// A random number that distinguishes this process from all earlier ones of this node.
    pub(crate) start: u64,
    /// This process was given only epochs above this one. Not known before the leader has answered the start.
    pub(crate) floor: OnceLock<Epoch>,
    /// Whether the process is about to end.
    pub(crate) leaving: AtomicBool,
    /// Whether this node was removed from the cluster.
    pub(crate) removed: AtomicBool,
    /// Locked while this node, as the leader, gives a node its vote or removes it. Otherwise a node that starts during
    /// its removal could get its vote back.
    pub(crate) membership: tokio::sync::Mutex<()>,
    /// Since when this node has been the leader.
    pub(crate) leading: Mutex<Option<Instant>>,
    /// The open checkpoints that this node sees as the leader, and since when.
    pub(crate) open_checkpoints: Mutex<OpenCheckpoints>,
    /// The connection strings that agents try while this node is the leader.
    pub(crate) trials: Trials,
    /// The places and the open instants of requests that read the past.
    pub(crate) past_reads: PastReads,
    arbiters: Vec<Arbiter>,
    running: Mutex<BTreeMap<ReplicaSetId, Running>>,
    agents: Mutex<BTreeMap<String, KnownAgent>>,
}

impl Node {
    /// The number of this node.
    pub fn id(&self) -> NodeId {
        self.ctx.node
    }

    /// Whether this process owns the replica set: its epoch was given to this process, and not to an earlier one of the
    /// same node.
    pub fn owns(&self, record: &ReplicaSet) -> bool {
        let present = !self.removed.load(Ordering::SeqCst);
        present && record.node == self.id() && self.floor.get().is_some_and(|floor| record.epoch > *floor)
    }
}

/// The stage of each open checkpoint, and since when the leader has seen it there.
pub type OpenCheckpoints = BTreeMap<(DeploymentName, SnapshotId), (Stage, Instant)>;
