//! Changes of the membership and of the leader, and calls to members that are not Raft's own.
//!
//! A change of the membership has two steps. A leader that crashes between them leaves a cluster that needs a majority
//! of both memberships, so the next leader completes the change. Only nodes that vote in both count as voters.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use headwater_host::{Host, Transport};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, EntryPayload, Precondition, ServerState};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

use super::activity::{Activity, FLUSH_PATIENCE};
use super::elections::Elections;
use super::error::ControlError;
use super::keep_alive::KeepAlive;
use super::network::{CallError, Peer};
use super::runtime::within;
use super::wire::{Kind, SubmitAnswer};
use super::writes::{WriteResult, until_accepted};
use super::{Membership, Raft, leader_of};
use crate::command::Command;
use crate::records::nodes::NodeId;

/// How long a change of the membership may take: the new member has to catch up first.
const CHANGE_PATIENCE: Duration = Duration::from_secs(15);
/// How long to wait until another member leads.
const ELECTION_PATIENCE: Duration = Duration::from_secs(3);
/// How long commands may wait for a successor to get the whole log: for the entry under way, and for its flush there.
const CATCH_UP_PATIENCE: Duration = FLUSH_PATIENCE.saturating_mul(2);
const CALL_PATIENCE: Duration = Duration::from_secs(60);

/// A former leader has the longest log, so it would win again if it stood first. The others need up to three election timeouts:
/// for its lease, for a candidacy that only learns the newest term, and for one that wins. It leaves them twice that.
const TIMEOUTS_AFTER_HANDOVER: u32 = 6;

/// An argument of openraft's `change_membership`: a node that loses its vote leaves the cluster altogether.
const KEEP_AS_LEARNERS: bool = false;

/// Changes the membership and the leader, and calls other members.
pub(crate) struct Members {
    pub raft: Raft,
    pub host: Host,
    pub node: NodeId,
    pub activity: Arc<Activity>,
    pub elections: Arc<Elections>,
    pub keep_alive: Arc<KeepAlive>,
    pub transport: Arc<dyn Transport>,
    /// Held while an entry of commands is written.
    pub writing: Arc<Mutex<()>>,
    /// Without a heartbeat for so long, the others may vote for a new leader.
    pub lease: Duration,
}

impl Members {
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.transport.clone()
    }

    /// Forwards a command to the leader.
    pub(crate) async fn forward(&self, leader: NodeId, command: &Command) -> Result<SubmitAnswer, CallError> {
        let peer = Peer::new(self.transport.clone(), leader.0);
        peer.call(Kind::Submit, command, CALL_PATIENCE).await
    }

    /// The members that vote, or will vote once a change that has begun is complete.
    fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.last().cloned().unwrap_or_default()
    }

    /// Whether a change has begun and is not complete: the leader that began it crashed, or the change took too long.
    fn is_changing(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    /// Completes a change that has begun.
    pub(crate) async fn finish_membership_change(&self) {
        if self.is_changing() {
            tracing::trace!(target: "mark", "raft: an open change of the members was finished");
            let voters = self.voters();
            if let Err(error) = self.change(|| self.set_voters(&voters)).await {
                tracing::info!(%error, "a change of the members is not complete yet");
            }
        }
    }

    /// Adds `node` as a learner, which only receives the log. Then one change gives it a vote, and removes the `former` nodes.
    pub(crate) async fn add_voter(
        &self,
        node: NodeId,
        address: &str,
        former: &BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, ControlError> {
        let mut voters = self.voters();
        let is_needed = !voters.contains(&node.0) || former.iter().any(|id| voters.contains(&id.0));
        if is_needed || self.is_changing() {
            let member = BasicNode::new(address);
            let waits_for_catch_up = true;
            self.change(|| self.raft.add_learner(node.0, member.clone(), waits_for_catch_up))
                .await?;
            voters = self.voters();
            voters.insert(node.0);
            voters.retain(|id| !former.contains(&NodeId(*id)));
            self.change(|| self.set_voters(&voters)).await?;
        }
        Ok(voters.into_iter().map(NodeId).collect())
    }

    pub(crate) async fn remove_voter(&self, node: NodeId) -> Result<(), ControlError> {
        let mut voters = self.voters();
        let is_needed = voters.remove(&node.0);
        if is_needed && voters.is_empty() {
            return Err(ControlError::Membership("the last node cannot leave".to_owned()));
        }
        if is_needed || self.is_changing() {
            return self.change(|| self.set_voters(&voters)).await;
        }

        // A learner is a member that has no vote yet.
        let is_learner = self
            .raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .get_node(&node.0)
            .is_some();
        if is_learner {
            let learner = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
            return self
                .change(|| self.raft.change_membership(learner.clone(), KEEP_AS_LEARNERS))
                .await;
        }
        Ok(())
    }

    /// Takes the steps that remain until exactly `voters` vote. openraft would skip the first one where the majorities overlap, and
    /// a new voter would then count before it is known to answer.
    async fn set_voters(&self, voters: &BTreeSet<u64>) -> WriteResult {
        let present = self.raft.metrics().borrow().membership_config.clone();
        if let [former] = &present.get_joint_config()[..]
            && former != voters
        {
            let nodes: BTreeMap<_, _> = present.nodes().map(|(id, node)| (*id, node.clone())).collect();
            // If a voter is no member, openraft's own change reports that.
            if let Ok(both) = Membership::new(vec![former.clone(), voters.clone()], nodes) {
                let is_unchanged = Precondition::LastMembershipLogId {
                    last_membership_log_id: *present.log_id(),
                };
                self.raft
                    .append_membership(both, EntryPayload::Blank, [is_unchanged])
                    .await?;
            }
        }
        self.raft.change_membership(voters.clone(), KEEP_AS_LEARNERS).await
    }

    /// Carries out a change of the membership, with a time limit.
    async fn change<F: Future<Output = WriteResult>>(&self, change: impl Fn() -> F) -> Result<(), ControlError> {
        let change = until_accepted(change);
        let slow =
            || "no majority of the nodes agreed in time; check `headwater cluster status`, and try again".to_owned();
        match within(&self.host, self.activity.within(CHANGE_PATIENCE, change)).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
            ))) => Err(ControlError::NotLeader {
                leader: to.leader_id.map(NodeId),
            }),
            Some(Err(error)) => Err(ControlError::Membership(error.to_string())),
            None => Err(ControlError::Membership(slow())),
        }
    }

    async fn ask_to_stand(&self, member: u64) -> Result<(), CallError> {
        let peer = Peer::new(self.transport.clone(), member);
        peer.call(Kind::Elect, &(), Duration::from_secs(1)).await
    }

    /// A follower refuses its vote while the lease of its leader lasts, but a candidate does not. So the supporters
    /// stand first, and then this member. It wins, because within a term openraft prefers the higher number. If its log
    /// is behind, a supporter wins after the election timeout.
    pub(crate) async fn replace_leader(&self, lost: NodeId, supporters: &[NodeId]) {
        let followed = self.activity.vote();
        if leader_of(&followed) == Some(lost) {
            let asked = try_join_all(supporters.iter().map(|member| self.ask_to_stand(member.0))).await;
            let stand = async {
                // A candidacy that waited behind a flush would depose a leader that the others have elected meanwhile.
                self.elections.until_calls_are_handled().await?;
                self.elections.stand_against(followed).await
            };
            // An error means that this member has ended.
            let stand = within(&self.host, self.activity.within(ELECTION_PATIENCE, stand));
            if asked.is_err() || !matches!(stand.await, Some(Ok(()))) {
                return;
            }
        }

        // The metrics name the lost leader until the new vote is stored.
        let mut metrics = self.raft.server_metrics();
        let is_shown = metrics.wait_for(|metrics| metrics.current_leader != Some(lost.0));
        self.activity.within(ELECTION_PATIENCE, is_shown).await;
    }

    /// Holds commands back until the guard is dropped, and waits until `successor` has the whole log. Without that, it would lose
    /// the election to any voter with a faster disk. Returns `None` if it does not catch up in time.
    pub(crate) async fn pause_for(&self, successor: NodeId) -> Option<MutexGuard<'_, ()>> {
        let catch_up = async {
            let pause = self.writing.lock().await;
            let mut metrics = self.raft.metrics();
            let has_whole_log = metrics.wait_for(|metrics| {
                let stored = metrics.replication.as_ref().and_then(|all| *all.get(&successor.0)?);
                stored.map(|id| id.index) == metrics.last_log_index
            });
            has_whole_log.await.ok()?;
            Some(pause)
        };
        timeout(CATCH_UP_PATIENCE, catch_up).await.ok().flatten()
    }

    /// Lets this member lead again, some time after [`Members::disable_elections`].
    pub(crate) fn enable_elections(&self) {
        self.elections.yield_for(TIMEOUTS_AFTER_HANDOVER);
        self.elections.set_awaiting_successor(false);
        self.set_handing_over(false);
    }

    fn set_handing_over(&self, is_handing_over: bool) {
        self.elections.set_handing_over(is_handing_over);
        self.keep_alive.set_enabled(!is_handing_over);
        self.raft.runtime_config().heartbeat(!is_handing_over);
    }

    /// Older releases lack openraft's call that transfers leadership. So the leader sends no heartbeats until the others may
    /// vote, and asks one of them to stand for election.
    pub(crate) async fn disable_elections(&self, successor: Option<NodeId>) {
        let mut others: Vec<u64> = self.voters().into_iter().filter(|id| *id != self.node.0).collect();
        others.sort_by_key(|id| Some(NodeId(*id)) != successor);
        let mut metrics = self.raft.metrics();
        if metrics.borrow().state != ServerState::Leader || others.is_empty() {
            return;
        }

        self.set_handing_over(true);
        self.elections.set_awaiting_successor(successor.is_some());
        sleep(self.lease).await;

        for other in others {
            if self.ask_to_stand(other).await.is_ok() {
                break;
            }
        }

        // If none leads in time, the others elect a leader once this process has ended. Heartbeats that resumed while the
        // candidate still stores its vote would make the others refuse theirs, so a lease of the patience comes after that.
        let patience = async {
            sleep(ELECTION_PATIENCE.saturating_sub(self.lease)).await;
            let _ = timeout(2 * FLUSH_PATIENCE, self.elections.until_no_voter_objects()).await;
            sleep(self.lease).await;
        };
        tokio::select! {
            biased;
            _ = metrics.wait_for(|metrics| metrics.state != ServerState::Leader) => {}
            () = patience => {}
        }
        self.elections.set_awaiting_successor(false);
    }
}
