//! The cluster, as users see and change it.

use std::time::Duration;

use headwater_cluster::codec::Version;
use headwater_cluster::{Command, Level, NodeId, levels};
use headwater_protocol::admin::{ClusterView, NodeView, UpgradeView};
use headwater_protocol::agent::{Accepted, Refusal, RefusalKind};

use crate::api::backup::Backup;
use crate::base::error::not_found;
use crate::base::submit::submit;
use crate::node::rpc::PeerRequest;

impl Backup {
    /// The nodes, as this one sees them.
    pub fn cluster(&self) -> ClusterView {
        let node = &self.node;
        let state = node.ctx.control.state();
        let (voters, leader) = (node.ctx.control.voters(), node.ctx.control.leader());
        let (looks, programs, said) = (node.node_health(), node.programs(), node.failure_detector.programs());
        let nodes = state.nodes.iter().map(|(id, known)| {
            let sight = looks.get(id).copied().unwrap_or_default();
            NodeView {
                id: id.0,
                address: known.address.clone(),
                answers: !sight.is_lost(node.ctx.tuning.node_timeouts),
                silent_ms: sight.silent_ms,
                voter: voters.contains(id),
                leader: leader == Some(*id),
                draining: known.draining,
                version: programs
                    .get(id)
                    .or(said.get(id))
                    .map(|program| program.version.to_string()),
                leaving: sight.leaving,
                replica_sets: state
                    .replica_sets
                    .iter()
                    .filter(|(_, set)| set.node == *id)
                    .map(|(set, _)| set.clone())
                    .collect(),
            }
        });
        // A node whose folder and program were restored from an earlier day answers pings, but does not follow the control state.
        let is_left_behind = programs.values().any(|program| program.level < state.level);
        let is_under_way = state.level < Level::OWN || is_left_behind;
        ClusterView {
            cluster: state.cluster.clone(),
            node: node.id().0,
            leader: leader.map(|id| id.0),
            nodes: nodes.collect(),
            level: state.level.0,
            upgrade: is_under_way.then(|| UpgradeView {
                version: Level::OWN.first_release().unwrap_or(Version::OWN).to_string(),
                waits_for: levels::behind(&state, &programs, Level::OWN)
                    .into_iter()
                    .map(|id| id.0)
                    .collect(),
            }),
        }
    }

    /// Starts or ends draining a node: its replica sets move away, and it gets no new ones.
    pub async fn drain(&self, node: u64, draining: bool) -> Result<ClusterView, Refusal> {
        let command = Command::SetDraining {
            node: NodeId(node),
            draining,
        };
        submit(&self.node.ctx.control, command).await?;
        Ok(self.cluster())
    }

    /// Removes a node from the cluster permanently. If it still answers and owns replica sets, it must be drained
    /// first; otherwise their backups would pause without need.
    pub async fn remove_node(&self, node: u64) -> Result<ClusterView, Refusal> {
        let view = self.cluster();
        let known = view.nodes.iter().find(|known| known.id == node);
        // After an interrupted attempt, the control state has forgotten the node, but it may still have its vote.
        if known.is_none() && !self.node.ctx.control.members().contains_key(&NodeId(node)) {
            return Err(not_found("node", node));
        }
        if let Some(known) = known.filter(|known| known.answers && !known.replica_sets.is_empty()) {
            let message = format!(
                "node {node} answers and owns {} replica sets: drain it first, with `headwater cluster drain {node}`",
                known.replica_sets.len()
            );
            return Err(Refusal::new(RefusalKind::Conflict, message));
        }
        let Accepted {} = self
            .call_leader_with_retry(PeerRequest::Expel(NodeId(node)), Duration::from_secs(20))
            .await?;
        Ok(self.cluster())
    }
}
