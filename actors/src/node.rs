//! The actors that every node runs, and [`Node`], by which requests reach them.

mod ability_monitor;
pub mod agent_registry;
mod alert_relay;
mod certificate_reloader;
mod disk_monitor;
pub mod failure_detector;
mod leader_alarm;
pub mod local_restores;
pub mod membership;
mod pulse;
pub mod store_guard;
mod supervisor;

use std::sync::Arc;

use futures::future::BoxFuture;
use headwater_cluster::Addresses;
use headwater_cluster::alerts::{Alert, AlertInputs};
use headwater_cluster::persistent_map::PersistentMap;
use headwater_daemon_context::context::NodeContext;
use headwater_follow::daemon::Sources;
use headwater_host::Lane;
use headwater_host::real::TlsAcceptor;
use headwater_protocol::error::RequestError;
use headwater_store::objects::Objects;
use parking_lot::Mutex;

use crate::deployment::ownership::Ownership;
use crate::leader::Leadership;
use crate::tree::{ActorRef, ActorSlot, Child, Subject, Supervised};
use agent_registry::Agents;
use failure_detector::Peers;
use membership::Member;
use pulse::Pulse;
use store_guard::StoreStatus;
use supervisor::NodeSupervisor;

/// The handles of a node's actors. They outlive restarts, and show what the actors last published. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    /// The parts that everything needs.
    pub ctx: NodeContext,
    /// This process as a member of its cluster.
    pub member: Arc<Member>,
    /// All nodes, as this one sees them.
    pub peers: Arc<Peers>,
    /// The agents that it has heard from.
    pub agents: Arc<Agents>,
    /// The state of the store.
    pub store: Arc<StoreStatus>,
    /// Whether it leads.
    pub leadership: Arc<Leadership>,
    /// The alerts that it cannot commit, because it has no leader.
    pub(crate) own_alerts: Arc<Mutex<PersistentMap<String, Alert>>>,
    /// The replica sets that it owns.
    pub ownership: Arc<Ownership>,
    /// The root of the tree.
    pub tree: Arc<ActorSlot>,
}

/// A call into the layer above the actors.
pub type Upcall<T> = Arc<dyn Fn() -> BoxFuture<'static, T> + Send + Sync>;

/// What only the actors of a running daemon need.
#[derive(Clone)]
pub struct Duties {
    /// The addresses of the other nodes, to keep up to date.
    pub addresses: Addresses,
    /// Each store by itself, the blockstore first.
    pub stores: Vec<Arc<dyn Objects>>,
    /// The certificate to reload.
    pub tls: Option<TlsAcceptor>,
    /// Registers the API keys of this node.
    pub admit_keys: Upcall<Result<(), RequestError>>,
    /// Collects the state of all backups of the cluster.
    pub survey: Upcall<AlertInputs>,
    /// Tells followers about the sources.
    pub sources: Arc<dyn Sources>,
}

impl Node {
    /// A node whose actors do not run yet. It owns nothing until it has registered with its cluster.
    pub fn new(ctx: NodeContext) -> Node {
        let member = Arc::new(Member::new(ctx.clone()));
        let leadership = Arc::new(Leadership::new(member.clone()));
        let tree = ActorSlot::new(
            &ctx.host,
            &ctx.tuning.metrics,
            NodeSupervisor::NAME,
            NodeSupervisor::ROLE,
            Subject::Node,
        );

        Node {
            own_alerts: Arc::default(),
            peers: Arc::new(Peers::new(member.clone(), tree.clone())),
            agents: Arc::new(Agents::new(leadership.clone())),
            store: Arc::new(StoreStatus::new(ctx.clone())),
            ownership: Arc::new(Ownership::new(member.clone())),
            tree,
            leadership,
            member,
            ctx,
        }
    }

    /// Starts the tree. It runs until the result is dropped.
    pub fn run(&self, duties: Duties) -> Child {
        self.tree
            .clone()
            .occupy(Lane::Control, &self.member.supervisor, (self.clone(), duties))
    }
}

impl ActorSlot {
    /// Lets the liveness of the node depend on the caller's thread, until the result is dropped.
    pub fn watch_this_thread(&self, ctx: &NodeContext) -> Child {
        self.supervise::<Pulse>(Lane::Here, Subject::Node, &ActorRef::new(&ctx.host), ctx.host.clone())
    }
}
