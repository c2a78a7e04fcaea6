//! How nodes join and leave the cluster, as far as other nodes take part.

use std::time::Duration;

use headwater_cluster::{Command, Control, NodeId, Program, Response, placement};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::probed_store::why_unshareable;
use headwater_daemon_context::submit::submit;
use headwater_peers::rpc;
use headwater_peers::rpc::{JoinReply, PeerRequest};
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::cluster::Cluster;
use crate::router::OPTIONAL_CALL_TIMEOUT;

/// How long to wait for another node to take over a replica set before this process ends.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Records a node that asks to join, and gives it its number. It gets its vote later, in [`Cluster::grant_vote`].
    pub(crate) async fn admit_node(
        &self,
        token: u64,
        address: String,
        program: &[u8],
    ) -> Result<JoinReply, RequestError> {
        if let Some(reason) = why_unshareable(&self.ctx.tuning.probed_stores) {
            return Err(RequestError::new(RequestErrorKind::Conflict, reason));
        }

        let control = &self.ctx.control;
        let program: Program = serde_json::from_slice(program).unwrap_or(Program::FIRST);
        let check_level = || match control.state().level {
            level if level > program.level => {
                let message = format!(
                    "the node at {address} runs Headwater {}, and this cluster needs {} or newer: upgrade it",
                    program.version,
                    level.first_release()
                );
                Err(RequestError::new(RequestErrorKind::Conflict, message))
            }
            _ => Ok(()),
        };
        check_level()?;

        let add = Command::AddNode {
            token,
            address: address.clone(),
        };
        let Response::NodeAdded { id } = submit(control, add).await? else {
            return Err(RequestError::new(
                RequestErrorKind::Internal,
                "the node was not given a number",
            ));
        };

        // The level may have risen since the first check, or this daemon's state was stale. The record stays: the node may
        // have been upgraded and admitted with the same token meanwhile. If not, it never learns its number, and gets no vote.
        check_level()?;

        let state = control.state();
        Ok(JoinReply {
            cluster: state.cluster.clone(),
            node: id,
            nodes: state
                .nodes
                .iter()
                .map(|(id, node)| (*id, node.address.clone()))
                .collect(),
        })
    }

    /// Gives a node its vote. If another node had the same address before, that one has lost its disk, and is removed.
    pub(crate) async fn grant_vote(&self, id: NodeId) -> Result<Accepted, RequestError> {
        let control = &self.ctx.control;
        if !control.is_leader() {
            return self
                .router
                .call_remote_leader(PeerRequest::Enter(id), Duration::from_secs(20))
                .await;
        }

        let _one_at_a_time = self.leadership.voters_lock.lock().await;
        let state = control.state();
        let record = state.nodes.get(&id).ok_or_else(|| not_found("node", id))?;

        // A node whose removal was interrupted is still a member of the Raft group, and no status shows its vote.
        let mut addresses = control.members();
        addresses.extend(state.nodes.iter().map(|(other, node)| (*other, node.address.clone())));
        // A node that has started before replaces none: it has moved, and the other one has yet to report its new address.
        addresses.retain(|other, address| record.start == 0 && *other != id && *address == record.address);
        let former = addresses.into_keys().collect();

        let voters = control
            .add_voter(id, &record.address, &former)
            .await
            .map_err(unavailable)?;
        tracing::info!(node = %id, ?voters, "a node votes from now on");
        for node in former {
            forget(control, node).await?;
        }
        Ok(Accepted {})
    }

    /// Removes a node. Succeeds if it is removed already.
    ///
    /// Order: removed from the control state, then without a vote, then notified. A node that is not in the control
    /// state gets no vote again, and the next leader takes its vote away if this one crashes (the scheduler).
    /// In the other order, a node could be notified and still come back, after its user has deleted its disk.
    pub(crate) async fn remove_member(&self, id: NodeId) -> Result<Accepted, RequestError> {
        let control = &self.ctx.control;
        if !control.state().nodes.contains_key(&id) && !control.members().contains_key(&id) {
            return Ok(Accepted {});
        }

        if id == self.ctx.node {
            // A leader without a vote would get no more log entries.
            control.step_down(None).await;
        }
        if id == self.ctx.node || !control.is_leader() {
            let message = "this node is not the leader; try again";
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        let _one_at_a_time = self.leadership.voters_lock.lock().await;
        forget(control, id).await?;
        control.remove_voter(id).await.map_err(unavailable)?;

        // A node that this does not reach learns it at its next start.
        let notified: Result<Accepted, RequestError> = rpc::ask(
            control.transport().as_ref(),
            id,
            &PeerRequest::Removed,
            &[],
            OPTIONAL_CALL_TIMEOUT,
        )
        .await;
        if let Err(error) = notified {
            tracing::info!(node = %id, "the removed node could not be notified: {}", error.message);
        }
        Ok(Accepted {})
    }

    /// Hands over the replica sets of this node, and then the leadership, to nodes that answer. Called before the
    /// process ends. If it takes too long it returns all the same, and the others take over within seconds.
    pub async fn leave(&self) {
        self.member.leave();
        let state = self.ctx.control.state();
        if state.nodes.len() < 2 {
            return;
        }

        // Plan the placement as if this node were gone.
        let mut nodes = self.peers.reports();
        nodes.health.remove(&self.ctx.node);
        for command in placement::plan(&state, &nodes, self.ctx.tuning.node_timeouts) {
            if let Command::Assign { set, .. } = &command
                && state
                    .replica_sets
                    .get(set)
                    .is_some_and(|record| record.node == self.ctx.node)
            {
                let handed = tokio::time::timeout(HANDOVER_TIMEOUT, submit(&self.ctx.control, command)).await;
                if !matches!(handed, Ok(Ok(_))) {
                    tracing::warn!("a replica set could not be handed over; it will be taken over");
                }
            }
        }

        self.ctx.control.disable_elections().await;
    }
}

/// Removes a node from the control state; succeeds if that is done already.
async fn forget(control: &Control, node: NodeId) -> Result<(), RequestError> {
    match submit(control, Command::RemoveNode { node }).await {
        Err(error) if error.kind == RequestErrorKind::NotFound => Ok(()),
        answer => answer.map(drop),
    }
}

fn unavailable(error: headwater_cluster::ControlError) -> RequestError {
    RequestError::new(RequestErrorKind::Unavailable, error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use headwater_cluster::{Level, Settings};
    use headwater_daemon_context::context::NodeContext;
    use headwater_daemon_context::settings::Tuning;
    use headwater_host::Host;
    use headwater_host::memory::MemoryDisk;
    use headwater_store::backend::memory::MemoryObjects;

    use super::*;
    use crate::Api;

    #[tokio::test]
    async fn a_late_join_of_an_old_release_does_not_remove_the_upgraded_node() {
        let (host, own, disk) = (Host::real().unwrap(), NodeId(1), Arc::new(MemoryDisk::new().open()));
        let control = Control::start(&host, disk, own, Settings::single(own)).await.unwrap();
        let (cluster, nodes) = ("test".to_owned(), [(own, "d1:7480".to_owned())].into());
        submit(&control, Command::BeginCluster { cluster, nodes })
            .await
            .unwrap();
        let tuning = Tuning::default();
        let [old, new] = [Program::FIRST, tuning.program].map(|program| serde_json::to_vec(&program).unwrap());
        let (api, _server) = Api::reading(NodeContext::new(
            host,
            control.clone(),
            Arc::new(MemoryObjects::new()),
            tuning,
        ));

        let mut late = Box::pin(api.cluster.admit_node(7, "d2:7480".to_owned(), &old));
        assert!((&mut late).now_or_never().is_none());
        let upgraded = api
            .cluster
            .admit_node(7, "d2:7480".to_owned(), &new)
            .await
            .unwrap()
            .node;
        let (level, nodes) = (Level::THIRD, [own, upgraded].into());
        submit(&control, Command::RaiseLevel { level, nodes }).await.unwrap();

        assert_eq!(
            late.await.err().map(|error| error.kind),
            Some(RequestErrorKind::Conflict)
        );
        assert!(control.state().nodes.contains_key(&upgraded));
    }
}
