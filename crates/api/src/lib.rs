//! Starts a daemon ([`start()`]), and answers the requests of users, agents and other daemons.
//!
//! Each subject has a service: a struct with plain async functions, usable from any thread, that holds only the handles that
//! it needs. [`Api`] is the list of them: begin there.

pub mod access;
mod agents;
mod alerts;
pub mod audit;
mod checkpoints;
mod checks;
mod cluster;
mod cluster_losses;
mod copies;
mod deployments;
mod diagnosis;
mod drills;
mod duplicates;
mod followers;
mod holds;
mod identity;
mod keys;
mod kit_watch;
mod membership;
mod metrics;
mod namespaces;
mod oplog_amounts;
mod orders;
mod overview;
mod past;
mod present;
mod reclaim;
mod restores;
mod rewind;
mod router;
pub mod runs;
mod schedule;
mod server;
mod sign_in;
mod snapshots;
mod source;
mod source_guard;
mod start;
mod start_alert;
mod status;
mod survey;
mod trash;
mod undo;
mod unopened;
mod warnings;

use std::sync::{Arc, Weak};

use headwater_actors::node::Node;
use headwater_actors::node::local_restores::LocalRestores;
use headwater_daemon_context::context::NodeContext;
use headwater_host::Serve;
use headwater_past_reads::answer::PastReads;

pub use access::Access;
pub use agents::Ingest;
pub use alerts::Alerts;
pub use checks::Verification;
pub use cluster::Cluster;
pub use deployments::Deployments;
pub use diagnosis::Doctor;
pub use holds::Holds;
use identity::SourceIdentity;
use kit_watch::KitWatch;
pub use metrics::MetricsPage;
pub use past::Past;
pub use present::Presence;
pub use restores::Restores;
use router::Router;
pub use schedule::{Schedules, check_schedule};
use server::Server;
pub use snapshots::Snapshots;
pub use start::{Daemon, Environment, StartError, StartOptions, start};
pub use start_alert::StartAlert;
pub use status::StatusViews;
pub use trash::Trash;

/// The services of a node.
pub struct Api {
    /// API keys, and the audit log.
    pub access: Arc<Access>,
    /// Finds out what the present of a deployment is.
    pub present: Arc<Presence>,
    /// The state of the backups, and what can be restored.
    pub status: Arc<StatusViews>,
    /// Lists and acknowledges alerts.
    pub alerts: Arc<Alerts>,
    /// Renders the metrics of this node.
    pub metrics: Arc<MetricsPage>,
    /// Takes, lists and deletes snapshots.
    pub snapshots: Arc<Snapshots>,
    /// Schedules, retention and grooms.
    pub schedules: Arc<Schedules>,
    /// Places and releases holds.
    pub holds: Arc<Holds>,
    /// Lists deletions that wait, takes them back, and makes them final.
    pub trash: Arc<Trash>,
    /// Adds, changes and removes deployments.
    pub deployments: Arc<Deployments>,
    /// Plans, starts and shows restores.
    pub restores: Arc<Restores>,
    /// Reads the past, and rewinds to it.
    pub past: Arc<Past>,
    /// Starts and shows checks of the stored data.
    pub verification: Arc<Verification>,
    /// The nodes of the cluster, and their actors.
    pub cluster: Arc<Cluster>,
    /// Tests the installation.
    pub diagnosis: Arc<Doctor>,
    /// Gives agents their orders, and takes their data.
    pub ingest: Arc<Ingest>,
}

impl Api {
    /// The services of a node that owns nothing and is in no cluster, over the control state of
    /// `headwater_cluster_recovery::control_to_read`; and their server, without which they do not answer.
    pub fn reading(ctx: NodeContext) -> (Arc<Api>, Arc<dyn Serve>) {
        let node = Node::new(ctx.into_private());
        node.member.only_read();
        let server = Server::of(node);
        (server.api.clone(), server)
    }

    fn new(node: Node, own: Weak<Server>) -> Api {
        let Node {
            ctx,
            member,
            peers,
            agents,
            store,
            leadership,
            ownership,
            tree,
            ..
        } = node;

        let router = Arc::new(Router {
            ctx: ctx.clone(),
            peers: peers.clone(),
            own,
        });
        let access = Arc::new(Access::new(ctx.clone()));
        let present = Arc::new(Presence {
            ctx: ctx.clone(),
            router: router.clone(),
            ownership: ownership.clone(),
            member: member.clone(),
        });
        let status = Arc::new(StatusViews {
            ctx: ctx.clone(),
            router: router.clone(),
            ownership: ownership.clone(),
            peers: peers.clone(),
            agents: agents.clone(),
            store: store.clone(),
            kit: KitWatch::default(),
        });
        let alerts = Arc::new(Alerts {
            ctx: ctx.clone(),
            router: router.clone(),
            status: status.clone(),
        });
        let metrics = Arc::new(MetricsPage {
            ctx: ctx.clone(),
            ownership: ownership.clone(),
            peers: peers.clone(),
            status: status.clone(),
        });

        let snapshots = Arc::new(Snapshots {
            ctx: ctx.clone(),
            present: present.clone(),
            status: status.clone(),
        });
        let schedules = Arc::new(Schedules {
            ctx: ctx.clone(),
            router: router.clone(),
            ownership: ownership.clone(),
            status: status.clone(),
            snapshots: snapshots.clone(),
        });
        let deployments = Arc::new(Deployments {
            ctx: ctx.clone(),
            router: router.clone(),
            present: present.clone(),
            status: status.clone(),
        });

        let identity = Arc::new(SourceIdentity {
            ctx: ctx.clone(),
            router: router.clone(),
            present: present.clone(),
        });
        let restores = Arc::new(Restores {
            identity: identity.clone(),
            ctx: ctx.clone(),
            ownership: ownership.clone(),
            present: present.clone(),
            peers: peers.clone(),
            local: Arc::new(LocalRestores::new(ctx.clone(), tree.clone())),
            plans: Arc::default(),
        });
        let holds = Arc::new(Holds {
            ctx: ctx.clone(),
            present: present.clone(),
            status: status.clone(),
            snapshots: snapshots.clone(),
            restores: restores.clone(),
        });
        let past = Arc::new(Past {
            ctx: ctx.clone(),
            started_ms: ctx.now_ms(),
            past_reads: PastReads::default(),
            present: present.clone(),
            snapshots: snapshots.clone(),
            restores: restores.clone(),
            identity,
        });

        let verification = Arc::new(Verification {
            ctx: ctx.clone(),
            ownership: ownership.clone(),
        });
        let cluster = Arc::new(Cluster {
            ctx: ctx.clone(),
            router: router.clone(),
            member: member.clone(),
            peers: peers.clone(),
            leadership: leadership.clone(),
            tree: tree.clone(),
        });
        let diagnosis = Arc::new(Doctor {
            ctx: ctx.clone(),
            router: router.clone(),
            metrics: metrics.clone(),
            deployments: deployments.clone(),
            cluster: cluster.clone(),
        });
        let ingest = Arc::new(Ingest {
            ctx: ctx.clone(),
            router: router.clone(),
            ownership: ownership.clone(),
            peers: peers.clone(),
            agents: agents.clone(),
            leadership: leadership.clone(),
            orders: Default::default(),
            forwards: tokio::sync::Semaphore::new(headwater_model::limits::SERVICE_CALLS_AT_ONCE),
        });

        Api {
            access,
            present,
            status,
            alerts,
            metrics,
            snapshots,
            schedules,
            holds,
            trash: Arc::new(Trash { ctx }),
            deployments,
            restores,
            past,
            verification,
            cluster,
            diagnosis,
            ingest,
        }
    }
}
