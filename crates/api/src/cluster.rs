//! The cluster, as users see and change it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use headwater_actors::leader::Leadership;
use headwater_actors::node::failure_detector::Peers;
use headwater_actors::node::membership::Member;
use headwater_actors::tree::ActorSlot;
use headwater_cluster::{Command, Level, NodeId, State, levels};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::DeploymentName;
use headwater_model::ability::Need;
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::actors::NodeActors;
use headwater_protocol::admin::{ClusterView, InabilityView, NodeView, UpgradeView};
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::router::{Router, SHORT};

/// The nodes of the cluster, and their actors.
pub struct Cluster {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) member: Arc<Member>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) tree: Arc<ActorSlot>,
}

impl Cluster {
    /// Lets backups expire by the leader's clock at once, however far that has jumped.
    pub async fn accept_clock(&self) -> Result<ClusterView, RequestError> {
        loop {
            let from_ms = self.ctx.control.state().expiry_time_ms;
            let to_ms = self.peers.leader_now_ms();
            match submit(&self.ctx.control, Command::SetExpiryTime { from_ms, to_ms }).await {
                // The leader has just advanced the expiry time itself, so read it again.
                Err(error) if error.kind == RequestErrorKind::Stale => {}
                outcome => return outcome.map(|_| self.cluster()),
            }
        }
    }

    /// The nodes as this one sees them, with the agents that the leader knows to be unable.
    pub async fn cluster_with_agents(&self) -> ClusterView {
        // Without a leader, or with one of an earlier release, the rest is still of use.
        let agents: Vec<InabilityView> = match self.peers.reached_leader() {
            Some(_) => self
                .router
                .try_call_leader(PeerRequest::UnableAgents)
                .await
                .unwrap_or_default(),
            None => Vec::new(),
        };

        let mut view = self.cluster();
        view.unable.extend(agents);
        view
    }

    fn unable_nodes(&self, state: &State) -> Vec<InabilityView> {
        let mut views = Vec::new();
        for (node, abilities) in self.peers.abilities() {
            for (need, ability) in &abilities {
                let Some(inability) = ability.inability() else { continue };
                let restore = match need {
                    Need::Target(id) => match state.restores.get(id) {
                        Some(restore) => Some(restore),
                        None => continue,
                    },
                    _ => None,
                };

                views.push(InabilityView {
                    node: Some(node.0),
                    process: format!("node {node}"),
                    deployment: restore.map(|restore| restore.replica_set.deployment().clone()),
                    need: need.to_string(),
                    lasts_seconds: inability.lasts_ms / 1000,
                    reason: inability.reason.clone(),
                });
            }
        }
        views
    }

    /// The nodes, as this one sees them.
    pub fn cluster(&self) -> ClusterView {
        let state = self.ctx.control.state();
        let voters = self.ctx.control.voters();
        let mut leader = self.ctx.control.leader();
        // A former leader that restarts alone resumes its term, but leads nobody.
        if leader.is_some() && !self.member.is_registered() && self.lacks_majority() {
            leader = None;
        }

        let node_health = self.peers.health();
        let programs = self.peers.programs();
        let heartbeat_programs = self.peers.heartbeats().programs();
        let nodes = state.nodes.iter().map(|(id, node)| {
            let health = node_health.get(id).copied().unwrap_or_default();
            NodeView {
                id: id.0,
                address: node.address.clone(),
                answers: !health.is_lost(self.ctx.tuning.node_timeouts),
                silent_ms: health.silent_ms,
                voter: voters.contains(id),
                leader: leader == Some(*id),
                draining: node.draining,
                version: programs
                    .get(id)
                    .or(heartbeat_programs.get(id))
                    .map(|program| program.version.to_string()),
                leaving: health.leaving,
                replica_sets: state
                    .replica_sets
                    .iter()
                    .filter(|(_, set)| set.node == *id)
                    .map(|(set, _)| set.clone())
                    .collect(),
            }
        });

        // A node whose directory and program were set back to an earlier day answers pings, but ignores the control state.
        let is_left_behind = programs.values().any(|program| program.level < state.level);
        let is_upgrading = state.level < Level::OWN || is_left_behind;
        ClusterView {
            cluster: state.cluster.clone(),
            node: self.ctx.node.0,
            leader: leader.map(|id| id.0),
            nodes: nodes.collect(),
            level: state.level.0,
            upgrade: is_upgrading.then(|| UpgradeView {
                version: Level::OWN.first_release(),
                waits_for: levels::behind(&state, &programs, Level::OWN)
                    .into_iter()
                    .map(|id| id.0)
                    .collect(),
            }),
            unable: self.unable_nodes(&state),
        }
    }

    /// See [`Peers::lack_majority`].
    pub fn lacks_majority(&self) -> bool {
        self.peers.lack_majority()
    }

    /// Whether this node can serve requests. The control state of a node without a cluster may be long out of date.
    pub fn ready(&self) -> Result<(), RequestError> {
        let control = &self.ctx.control;
        let message = match (self.member.is_registered(), control.leader()) {
            _ if self.member.is_removed() => "this node was removed from its cluster".to_owned(),
            (true, _) => return Ok(()),
            (false, Some(_)) => {
                "this node is not part of its cluster yet; ask another node, or try again in a moment".to_owned()
            }
            // A node that was removed while it did not run cannot know that, because the others no longer answer it.
            (false, None) if control.state().nodes.len() > 1 => {
                let no_leader = headwater_cluster::ControlError::NoLeader;
                format!("{no_leader}. If this node was removed, rejoin it with an empty directory")
            }
            (false, None) => headwater_cluster::ControlError::NoLeader.to_string(),
        };
        Err(RequestError::new(RequestErrorKind::Unavailable, message))
    }

    /// Fails if this process is stuck, so that it should be started again.
    pub fn live(&self) -> Result<(), RequestError> {
        let live = self.tree.check_live();
        live.map_err(|reason| {
            RequestError::new(RequestErrorKind::Unavailable, format!("{reason}; restart this daemon"))
        })
    }

    /// Lets [`Cluster::live`] depend on the caller's thread, until the result is dropped.
    pub fn watch_this_thread(&self) -> impl Sized + use<> {
        self.tree.watch_this_thread(&self.ctx)
    }

    /// The actors of every node.
    pub async fn actors(&self, only: Option<DeploymentName>) -> Result<Vec<NodeActors>, RequestError> {
        only.iter().try_for_each(|name| self.ctx.known(name))?;

        let state = self.ctx.control.state();
        let requests = state.nodes.keys().map(async |id| {
            let answer = self
                .router
                .call_node(*id, PeerRequest::Actors(only.clone()), SHORT)
                .await;
            let error = answer.as_ref().err().map(|error| match error.kind {
                RequestErrorKind::Invalid => "it runs an earlier release".to_owned(),
                _ => error.message.clone(),
            });
            NodeActors {
                node: id.0,
                actors: answer.unwrap_or_default(),
                error,
            }
        });
        Ok(join_all(requests).await)
    }

    /// Starts or ends draining a node: its replica sets move away, and it gets no new ones.
    pub async fn drain(&self, node: u64, draining: bool) -> Result<ClusterView, RequestError> {
        let command = Command::SetDraining {
            node: NodeId(node),
            draining,
        };
        submit(&self.ctx.control, command).await?;
        Ok(self.cluster())
    }

    /// Removes a node from the cluster permanently. If it still answers and owns replica sets, it must be drained
    /// first; otherwise their backups would pause without need.
    pub async fn remove_node(&self, node: u64) -> Result<ClusterView, RequestError> {
        let view = self.cluster();
        let known = view.nodes.iter().find(|known| known.id == node);
        // After an interrupted attempt, the control state has forgotten the node, but it may still have its vote.
        if known.is_none() && !self.ctx.control.members().contains_key(&NodeId(node)) {
            return Err(not_found("node", node));
        }

        if let Some(known) = known.filter(|known| known.answers && !known.replica_sets.is_empty()) {
            if view.nodes.len() == 1 {
                let message =
                    format!("node {node} is the only node: add another daemon before you drain and remove it");
                return Err(RequestError::new(RequestErrorKind::Conflict, message));
            }

            let message = format!(
                "node {node} is running and owns {} replica sets: drain it first, with `headwater cluster drain \
                 {node}`",
                known.replica_sets.len()
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let Accepted {} = self
            .router
            .call_leader_with_retry(PeerRequest::Expel(NodeId(node)), Duration::from_secs(20))
            .await?;
        Ok(self.cluster())
    }
}
