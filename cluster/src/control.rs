//! The handle on the control state of the cluster.
//!
//! [`Control::state`] reads this member's own copy, and never waits. [`Control::submit`] changes the state, and works only on the
//! leader; [`Control::submit_to_leader`] works on any member. The other methods show or change who leads and who votes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_host::memory::MemoryDisk;
use headwater_host::{Host, Kv, Serve, Transport};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::command::Command;
use crate::plan::levels;
use crate::raft::error::ControlError;
use crate::raft::leader_of;
use crate::raft::mail::ProposerMessage;
use crate::raft::members::Members;
use crate::raft::node::{Metrics, Node, leads};
use crate::raft::serve;
use crate::raft::settings::Settings;
use crate::raft::wire::SubmitAnswer;
use crate::records::nodes::NodeId;
use crate::records::response::Response;
use crate::state::State;

/// A member of the cluster. Cheap to clone, usable from any thread; ends when the last clone is dropped.
#[derive(Clone)]
pub struct Control {
    node: NodeId,
    mailbox: mpsc::Sender<ProposerMessage>,
    state: watch::Receiver<Arc<State>>,
    metrics: Metrics,
    server: Arc<dyn Serve>,
    members: Arc<Members>,
}

/// Figures about Raft, as this member sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftFigures {
    /// The present term.
    pub term: u64,
    /// Index of the last log entry applied.
    pub applied: u64,
    /// Commands that wait to be written to the log.
    pub waiting: u64,
}

/// How long a command is offered to one leader after another: enough for several elections. Slow disks extend
/// this limit and the next one.
const FORWARD_PATIENCE: Duration = Duration::from_secs(10);
/// How long one leader may take to answer a forwarded command, before a leader is looked for again.
const FORWARD_ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause before a command is offered again.
const FORWARD_PAUSE: Duration = Duration::from_millis(50);

impl Control {
    /// Starts member `node` on the disk `kv`, which is its own.
    ///
    /// On an empty disk it begins the cluster of `settings.voters`. A single voter has its complete state when this
    /// returns, unless its disk was set back. One of several members gets it as soon as it hears from a leader.
    pub async fn start(
        host: &Host,
        kv: Arc<dyn Kv>,
        node: NodeId,
        settings: Settings,
    ) -> Result<Control, ControlError> {
        let started = Node::start(host, kv, node, settings).await?;
        Ok(Control {
            node,
            mailbox: started.mailbox,
            state: started.state,
            metrics: started.metrics,
            server: Arc::new(started.server),
            members: Arc::new(started.members),
        })
    }

    /// A private copy of the present state, which takes commands without any other node. It lives in memory, and nothing of
    /// it ever reaches the cluster.
    pub async fn fork(&self, host: &Host, adapt: impl FnOnce(&mut State)) -> Result<Control, ControlError> {
        let mut initial = self.state();
        adapt(Arc::make_mut(&mut initial));
        let settings = Settings {
            initial,
            ..Settings::single(self.node)
        };
        Control::start(host, Arc::new(MemoryDisk::new().open()), self.node, settings).await
    }

    /// Carries out a command. When this returns, the command is durable and [`Control::state`] shows its effect.
    ///
    /// A rejection is an answer, not an error. If the future is dropped, the command may still be carried out.
    pub async fn submit(&self, command: Command) -> Result<Response, ControlError> {
        self.check_level(&command)?;
        serve::submit(Some(&self.mailbox), command)
            .await
            .map(|(response, _)| response)
    }

    /// The state as it would be after a command, and the command's answer. Nothing is changed.
    pub fn attempt(&self, command: &Command) -> Result<(State, Response), ControlError> {
        self.check_level(command)?;
        let mut state = State::clone(&self.state());
        let response = crate::apply(&mut state, command);
        Ok((state, response))
    }

    fn check_level(&self, command: &Command) -> Result<(), ControlError> {
        if levels::allows(&self.state(), command) {
            Ok(())
        } else {
            Err(ControlError::TooNew(command.feature()))
        }
    }

    /// Carries out a command on the leader, whichever node that is. When this returns, [`Control::state`] shows the
    /// effect on this node.
    ///
    /// The command may be submitted more than once, which is harmless: if it was carried out already, the answer may be
    /// a rejection that says so.
    pub async fn submit_to_leader(&self, command: Command) -> Result<Response, ControlError> {
        self.check_level(&command)?;

        let activity = &self.members.activity;
        let deadline = Instant::now() + FORWARD_PATIENCE;
        // The error at the deadline. It becomes `Unknown` once a leader may have got the command.
        let mut error = ControlError::NoLeader;
        loop {
            if self.is_partitioned() {
                // A command submitted here would wait in a log that no other member follows.
                if activity.is_past(deadline) {
                    return Err(error);
                }
                sleep(FORWARD_PAUSE).await;
                continue;
            }

            // Try this member first. If it does not lead, its answer may name the one that does.
            let leader = match serve::submit(Some(&self.mailbox), command.clone()).await {
                Err(ControlError::NotLeader { leader }) => leader.filter(|leader| *leader != self.node),
                // This member has lost the lead while it wrote the command.
                Err(ControlError::Unknown) if leader_of(&activity.vote()) != Some(self.node) => {
                    error = ControlError::Unknown;
                    None
                }
                other => return other.map(|(response, _)| response),
            };
            if let Some(leader) = leader {
                let forwarded = self.members.forward(leader, &command);
                match activity.within(FORWARD_ANSWER_TIMEOUT, forwarded).await {
                    Some(Ok(SubmitAnswer::Done(response, index))) => {
                        // The caller wants to see the effect in the state of this node.
                        activity.until(deadline, self.wait_until_applied(index)).await;
                        return Ok(response);
                    }
                    Some(Ok(SubmitAnswer::NotLeader(_))) => {}
                    Some(Ok(SubmitAnswer::Unknown) | Err(_)) | None => error = ControlError::Unknown,
                }
            }

            if activity.is_past(deadline) {
                return Err(error);
            }
            sleep(FORWARD_PAUSE).await;
        }
    }

    /// Offers a command to each other voter, until one of them leads. This is for a member that the leader cannot reach, and
    /// that therefore never learns who leads. The command must be harmless to repeat, since the outcome is not reported.
    pub async fn offer_to_voters(&self, command: &Command) {
        for voter in self.voters().into_iter().filter(|voter| *voter != self.node) {
            if let Ok(Ok(SubmitAnswer::Done(..))) =
                timeout(FORWARD_ANSWER_TIMEOUT, self.members.forward(voter, command)).await
            {
                return;
            }
        }
    }

    async fn wait_until_applied(&self, index: u64) {
        let mut metrics = self.metrics.clone();
        // An error means that this member has ended.
        let _ = metrics
            .wait_for(|metrics| metrics.last_applied.is_some_and(|id| id.index >= index))
            .await;
    }

    /// The state after every command applied here. On a member that does not lead it may be behind.
    pub fn state(&self) -> Arc<State> {
        self.state.borrow().clone()
    }

    /// The state, and a notification of each change.
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.state.clone()
    }

    /// The number of this member.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Whether this member leads, as far as it knows. Use it to choose the node that plans; correctness must not depend
    /// on it.
    pub fn is_leader(&self) -> bool {
        leads(&self.metrics) && !self.is_partitioned()
    }

    /// The term in which this node leads; `None` if it does not.
    pub fn led_term(&self) -> Option<u64> {
        self.is_leader().then(|| self.figures().term)
    }

    /// Waits until [`Control::led_term`] is no longer `known`, and returns it. Fails once Raft has ended.
    pub async fn led_term_after(&self, known: Option<u64>) -> Result<Option<u64>, watch::error::RecvError> {
        let mut metrics = self.metrics.clone();
        loop {
            metrics.mark_unchanged();
            match self.led_term() {
                term if term != known => return Ok(term),
                _ => metrics.changed().await?,
            }
        }
    }

    /// Whether this member leads, but has had no answer from a majority for so long that it can commit nothing.
    fn is_partitioned(&self) -> bool {
        self.members.keep_alive.is_partitioned(&self.metrics)
    }

    /// Whether the disk of this member hangs. [`Control::state`] and [`Control::leader`] then stay as they were.
    pub fn disk_hangs(&self) -> bool {
        self.members.activity.disk_hangs()
    }

    /// The leader, as far as it is known here.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.metrics.borrow().current_leader.map(NodeId);
        leader.filter(|leader| *leader != self.node || !self.is_partitioned())
    }

    /// Term, log position and queue length of this member.
    pub fn figures(&self) -> RaftFigures {
        let metrics = self.metrics.borrow();
        RaftFigures {
            term: metrics.current_term,
            applied: metrics.last_applied.map_or(0, |id| id.index),
            waiting: (self.mailbox.max_capacity() - self.mailbox.capacity()) as u64,
        }
    }

    /// The transport with which this member calls others.
    pub fn transport(&self) -> Arc<dyn Transport> {
        self.members.transport()
    }

    /// The members whose votes count, as far as is known here. While the membership changes, these are the ones that
    /// vote both before and after: no majority can rely yet on a member that is being added.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.metrics.borrow();
        let configurations = metrics.membership_config.membership().get_joint_config();
        let votes_in_all = |id: &u64| configurations.iter().all(|voters| voters.contains(id));
        let voters = metrics.membership_config.voter_ids();
        voters.filter(votes_in_all).map(NodeId).collect()
    }

    /// All members with their addresses, as far as is known here.
    pub fn members(&self) -> BTreeMap<NodeId, String> {
        let metrics = self.metrics.borrow();
        let nodes = metrics.membership_config.nodes();
        nodes.map(|(id, node)| (NodeId(*id), node.addr.clone())).collect()
    }

    /// Adds a node to the cluster, and removes the `former` ones that it replaces. The node first receives the log, and
    /// votes as soon as it has caught up. Only the leader can do this. Repeating it is harmless.
    pub async fn add_voter(
        &self,
        node: NodeId,
        address: &str,
        former: &BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, ControlError> {
        self.members.add_voter(node, address, former).await
    }

    /// Removes a node from the membership, and with it its vote. Only the leader can do this. Repeating it is harmless.
    pub async fn remove_voter(&self, node: NodeId) -> Result<(), ControlError> {
        self.members.remove_voter(node).await
    }

    /// Completes a change of the membership that a former leader began. Only the leader can do this.
    pub async fn finish_membership_change(&self) {
        self.members.finish_membership_change().await;
    }

    /// Hands the leadership to another member, if this one leads; for a daemon that is about to end. Returns when
    /// another member leads, or after a time limit.
    pub async fn disable_elections(&self) {
        self.members.disable_elections(None).await;
    }

    /// Hands the leadership over like [`Control::disable_elections`], but this member stays, and may be elected again. The
    /// `successor` is asked first, once it has the whole log. If it does not get that, this member keeps the lead.
    pub async fn step_down(&self, successor: Option<NodeId>) {
        /// The caller may be stopped as soon as this node no longer leads, and elections must not stay off then.
        struct Enable<'a>(&'a Members);
        impl Drop for Enable<'_> {
            fn drop(&mut self) {
                self.0.enable_elections();
            }
        }

        let mut _pause = None;
        if let Some(successor) = successor {
            let Some(pause) = self.members.pause_for(successor).await else {
                return tracing::warn!(%successor, "the successor has not caught up, so this daemon keeps the lead");
            };
            _pause = Some(pause);
        }

        let _afterwards = Enable(&self.members);
        self.members.disable_elections(successor).await;
    }

    /// Stands for election without waiting for the election timeout, because the leader `lost` has ended. The `supporters` have
    /// lower numbers than this member, and are a majority only together with it, so that none of them wins first. Returns
    /// once the candidacy is stored, or has failed. Repeating it starts no further election.
    pub async fn replace_leader(&self, lost: NodeId, supporters: &[NodeId]) {
        self.members.replace_leader(lost, supporters).await;
    }

    /// The server that answers calls from other members.
    pub fn server(&self) -> Arc<dyn Serve> {
        self.server.clone()
    }

    /// Ends this member and waits until it has ended. Commands that still wait are not carried out.
    pub async fn shutdown(&self) {
        let (done, ended) = oneshot::channel();
        if self.mailbox.send(ProposerMessage::Shutdown { done }).await.is_ok() {
            // An error means that the member has ended already.
            let _ = ended.await;
        }
    }
}
