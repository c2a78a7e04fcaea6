//! The actor that pings every other node, and stands for election if the leader's port refuses connections. What counts as
//! lost is decided by [`Heartbeats`].
//!
//! [`Peers`] is what the rest of the daemon reads, and it outlives restarts of the actor. A step lasts one round of pings.
//! Pings, an election and a search for moved nodes may take longer, so they are futures in the actor, which each step polls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler, Message};
use futures::future::{LocalBoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_cluster::alerts::Directory;
use headwater_cluster::needs::{self, Abilities, AbilitiesByNode};
use headwater_cluster::placement::{NodeHealth, NodeReports};
use headwater_cluster::succession::Candidate;
use headwater_cluster::{Addresses, NodeId, Program};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::ability::AbilityWatch;
use headwater_model::Feature;
use headwater_model::ability::Need;
use headwater_peers::heartbeats::Heartbeats;
use headwater_peers::rpc;
use headwater_peers::rpc::{PeerRequest, Pinged, Pong};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::leader::Leadership;
use crate::node::membership::Member;
use crate::tree::{ActorRef, ActorSlot, Role, Runner, Supervised, Wake};

/// How often the other nodes are pinged: eight times before one counts as lost.
const PING_EVERY: Duration = Duration::from_millis(250);
/// How long a node may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between searches for moved nodes, which go on as long as any node is lost.
const SEARCH_EVERY: Duration = Duration::from_secs(2);

/// A hint: a ping has arrived from the node with this number.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PingReceived(NodeId);

/// All nodes, as this one sees them.
pub struct Peers {
    pub(super) member: Arc<Member>,
    /// The root of this node's tree of actors.
    tree: Arc<ActorSlot>,
    heartbeats: watch::Sender<Heartbeats>,
    /// Published by the disk monitor.
    pub(super) own_directories: watch::Sender<Vec<Directory>>,
    /// Kept by the ability monitor.
    pub(super) own_abilities: Mutex<BTreeMap<Need, AbilityWatch>>,
    /// When the alert monitor of this node last completed a check.
    own_alert_check: Mutex<Option<Instant>>,
    pub(super) detector: ActorRef<FailureDetector>,
}

impl Peers {
    pub(super) fn new(member: Arc<Member>, tree: Arc<ActorSlot>) -> Peers {
        let detector = ActorRef::new(&member.ctx.host);
        Peers {
            member,
            tree,
            heartbeats: watch::Sender::default(),
            own_directories: watch::Sender::default(),
            own_abilities: Mutex::default(),
            own_alert_check: Mutex::default(),
            detector,
        }
    }

    /// What the failure detector last published.
    pub fn heartbeats(&self) -> watch::Ref<'_, Heartbeats> {
        self.heartbeats.borrow()
    }

    /// Answers the ping of another node.
    pub fn pong(&self, from: NodeId) -> Pong {
        self.detector.hint(PingReceived(from));

        let voters = self.member.ctx.control.voters();
        let candidates = self.candidates();
        let is_able = |candidate: &Candidate| candidate.reaches_majority && needs::seems_able(&candidate.abilities);
        let able_peers = candidates.iter().filter(|(_, candidate)| is_able(candidate));
        let alerts_checked = self.own_alert_check.lock().map(|at| at.elapsed());
        Pong {
            leaving: self.member.is_leaving(),
            program: Some(self.member.ctx.tuning.program),
            directories: self.own_directories.borrow().clone(),
            failing: self.tree.failing_auxiliaries(),
            refusing: self.heartbeats().refusing(),
            clock_ms: Some(self.member.ctx.now_ms()),
            abilities: self.abilities_of_this_node(),
            reaches_majority: 2 * (candidates.len() + 1) > voters.len(),
            able_peers: able_peers.map(|(id, _)| *id).collect(),
            alerts_checked_ms: alerts_checked.map(|ago| ago.as_millis() as u64),
        }
    }

    pub(crate) fn abilities_of_this_node(&self) -> Abilities {
        let watches = self.own_abilities.lock();
        let probed = watches.iter().map(|(need, watch)| (need.clone(), watch.ability()));
        probed.chain(self.member.ctx.channel_health.inabilities()).collect()
    }

    /// The other nodes that answer, and that stay.
    fn reached(&self) -> BTreeSet<NodeId> {
        let ctx = &self.member.ctx;
        let mut health = self.health();
        health.retain(|id, node| *id != ctx.node && !node.leaving && !node.is_lost(ctx.tuning.node_timeouts));
        health.into_keys().collect()
    }

    /// The abilities of the nodes that answer, including this one's.
    pub fn abilities(&self) -> AbilitiesByNode {
        let reached = self.reached();
        let heartbeats = self.heartbeats();
        let of_others = reached
            .into_iter()
            .filter_map(|id| Some((id, heartbeats.candidate(id)?.abilities.clone())));
        let own = (self.member.ctx.node, self.abilities_of_this_node());
        of_others.chain([own]).collect()
    }

    /// All that the placement of replica sets depends on.
    pub fn reports(&self) -> NodeReports {
        NodeReports {
            health: self.health(),
            abilities: self.abilities(),
        }
    }

    /// The other voters that answer.
    pub(crate) fn candidates(&self) -> BTreeMap<NodeId, Candidate> {
        let voters = self.member.ctx.control.voters();
        let reached = self.reached();
        let heartbeats = self.heartbeats();
        let voting = reached.intersection(&voters);
        voting
            .filter_map(|id| Some((*id, heartbeats.candidate(*id)?.clone())))
            .collect()
    }

    /// The leader, if it is this node or exchanges pings with it, and the control state of this node follows it. Raft also names a
    /// leader whose messages only arrive here, and the last one before this node's disk began to hang.
    pub fn reached_leader(&self) -> Option<NodeId> {
        let ctx = &self.member.ctx;
        if ctx.control.disk_hangs() {
            return None;
        }

        let is_lost = |id: NodeId| self.heartbeats().of(id).is_lost(ctx.tuning.node_timeouts);
        ctx.control.leader().filter(|id| *id == ctx.node || !is_lost(*id))
    }

    /// Records that this node has checked all backups as the leader, and recorded their alerts.
    pub(crate) fn record_alert_check(&self) {
        *self.own_alert_check.lock() = Some(Instant::now());
    }

    /// When any node last did that.
    pub(crate) fn alerts_checked_at(&self) -> Option<Instant> {
        let own = *self.own_alert_check.lock();
        own.max(self.heartbeats().alerts_checked_at())
    }

    /// The health of every node, including this one's.
    pub fn health(&self) -> BTreeMap<NodeId, NodeHealth> {
        let ctx = &self.member.ctx;
        let heartbeats = self.heartbeats();
        let voters = ctx.control.voters();

        let health_of = |id: NodeId| {
            if id == ctx.node {
                NodeHealth {
                    silent_ms: 0,
                    leaving: self.member.is_leaving(),
                    ..heartbeats.of(id)
                }
            } else {
                NodeHealth {
                    refusing: heartbeats.refused_majority(id, ctx.node, &voters).is_some(),
                    ..heartbeats.of(id)
                }
            }
        };
        ctx.control
            .state()
            .nodes
            .keys()
            .map(|id| (*id, health_of(*id)))
            .collect()
    }

    /// Whether neither a leader nor a majority answers this node, so that waiting for an election is in vain.
    pub fn lack_majority(&self) -> bool {
        let control = &self.member.ctx.control;
        let health = self.health();
        let is_lost = |id: &NodeId| {
            health
                .get(id)
                .is_some_and(|node| node.is_lost(self.member.ctx.tuning.node_timeouts))
        };

        let voters = control.voters();
        let lost = voters.iter().filter(|id| is_lost(id)).count();
        let has_leader = control
            .leader()
            .is_some_and(|leader| leader != self.member.ctx.node && !is_lost(&leader));
        let is_half_lost = lost > 0 && 2 * lost >= voters.len();
        is_half_lost && !has_leader && !self.member.is_removed()
    }

    /// The time on the leader's clock, or on this node's if that is not known.
    pub fn leader_now_ms(&self) -> i64 {
        let ctx = &self.member.ctx;
        let leader = ctx.control.leader().filter(|leader| *leader != ctx.node);
        leader
            .and_then(|leader| self.heartbeats().clock_ms(leader))
            .unwrap_or_else(|| ctx.now_ms())
    }

    /// The programs of the nodes that answer, including this one's.
    pub fn programs(&self) -> BTreeMap<NodeId, Program> {
        let ctx = &self.member.ctx;
        let health = self.health();

        let mut programs = self.heartbeats().programs();
        programs.insert(ctx.node, ctx.tuning.program);
        programs.retain(|id, _| {
            health
                .get(id)
                .is_some_and(|node| !node.is_lost(ctx.tuning.node_timeouts))
        });
        programs
    }

    /// Whether a node answers, and runs a program that has a feature. The feature level of the cluster may be lower.
    pub fn supports(&self, node: NodeId, feature: Feature) -> bool {
        self.programs()
            .get(&node)
            .is_some_and(|program| program.level.has(feature))
    }

    /// The auxiliary actors of each node that keep failing, including this one's.
    pub fn failing(&self) -> BTreeMap<NodeId, BTreeMap<String, String>> {
        let mut all = self.heartbeats().failing();
        all.insert(self.member.ctx.node, self.tree.failing_auxiliaries());
        all
    }

    /// The directories that each node writes to, including this one's.
    pub fn directories(&self) -> BTreeMap<NodeId, Vec<Directory>> {
        let mut all = self.heartbeats().directories();
        all.insert(self.member.ctx.node, self.own_directories.borrow().clone());
        all
    }
}

pub(crate) struct FailureDetector {
    peers: Arc<Peers>,
    leadership: Arc<Leadership>,
    /// The pings under way, also those of earlier rounds. Each gives `None` if it was neither answered nor refused.
    pings: FuturesUnordered<LocalBoxFuture<'static, (NodeId, Option<Pinged>)>>,
    /// The one attempt to replace the leader that may be in progress.
    election: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    addresses: Addresses,
    /// The one search for moved nodes that may be in progress.
    search: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    /// The nodes that were lost or leaving at the last look.
    lost_or_leaving: Vec<NodeId>,
}

impl Supervised for FailureDetector {
    const NAME: &'static str = "failure detector";
    const ROLE: Role = Role::Vital;
    type Args = (Arc<Peers>, Arc<Leadership>, Addresses);
    type Shared = ();

    async fn build((peers, leadership, addresses): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(FailureDetector {
            peers,
            leadership,
            pings: FuturesUnordered::new(),
            election: FuturesUnordered::new(),
            addresses,
            search: FuturesUnordered::new(),
            lost_or_leaving: Vec::new(),
        })
    }
}

impl Handler<PingReceived> for Runner<FailureDetector> {
    type Result = ();

    fn handle(&mut self, PingReceived(from): PingReceived, _: &mut Context<Self>) {
        let (peers, ..) = &self.args;
        let lost_ms = peers.member.ctx.tuning.node_timeouts.lost_ms;
        peers
            .heartbeats
            .send_modify(|heartbeats| heartbeats.request_received(from, lost_ms));
    }
}

impl FailureDetector {
    fn record(&mut self, peer: NodeId, pinged: Option<Pinged>) {
        let lost_ms = self.peers.member.ctx.tuning.node_timeouts.lost_ms;
        self.peers.heartbeats.send_modify(|heartbeats| match pinged {
            Some(Pinged::Answered(pong)) => heartbeats.ping_answered(peer, &pong, lost_ms),
            Some(Pinged::Refused) => heartbeats.ping_refused(peer),
            None => {}
        });

        self.wake_scheduler_on_change();
        self.replace_refusing_leader();
    }

    /// Wakes the leader's scheduler if other nodes are lost or leaving than before, so that it reassigns their work at once.
    fn wake_scheduler_on_change(&mut self) {
        let mut health = self.peers.health();
        let timeouts = self.peers.member.ctx.tuning.node_timeouts;
        health.retain(|_, node| node.leaving || node.is_lost(timeouts));
        if !health.keys().eq(&self.lost_or_leaving) {
            self.lost_or_leaving = health.into_keys().collect();
            self.leadership.scheduler.hint(Wake);
        }
    }

    /// Looks for lost nodes at the addresses of `--join`. A node that has moved needs a leader to record its new address, and
    /// the election may need that address.
    fn search_moved_nodes(&mut self) {
        let before = self.addresses.moved();
        if !self.search.is_empty() || (self.lost_or_leaving.is_empty() && before.is_empty()) {
            return;
        }

        let ctx = self.peers.member.ctx.clone();
        let addresses = self.addresses.clone();
        let search = async move {
            let transport = ctx.control.transport();
            let ask = |seed: &NodeId| rpc::ask(&*transport, *seed, &PeerRequest::Identify, &[], PING_TIMEOUT);
            let answers = join_all(ctx.tuning.seeds.iter().map(ask)).await;

            let mut moved: BTreeMap<u64, String> = answers.into_iter().flatten().collect();
            let state = ctx.control.state();
            moved.retain(|id, address| {
                state
                    .nodes
                    .get(&NodeId(*id))
                    .is_some_and(|known| known.address != *address)
            });

            if moved != before && !moved.is_empty() {
                tracing::info!(?moved, "nodes answer at new addresses");
            }
            addresses.set_moved(moved);
            tokio::time::sleep(SEARCH_EVERY).await;
        };
        self.search.push(search.boxed_local());
    }

    /// Stands for election if the leader's port refuses the connections of a majority. Only the highest node of that majority
    /// does so, so that the vote is not split.
    fn replace_refusing_leader(&mut self) {
        let member = &self.peers.member;
        let control = self.peers.member.ctx.control.clone();
        let voters = control.voters();

        if let Some(leader) = control.leader()
            && let Some(refused) = self
                .peers
                .heartbeats()
                .refused_majority(leader, member.ctx.node, &voters)
            && refused.last() == Some(&member.ctx.node)
            && !member.is_leaving()
            && self.election.is_empty()
        {
            tracing::warn!(%leader, "the leader's port refuses connections: this node stands for election");
            let election = async move {
                // Together with this node, these are the smallest majority.
                let supporters = &refused[..voters.len() / 2];
                control.replace_leader(leader, supporters).await;
                // If a supporter could not be asked, the next attempt waits for a round of pings.
                tokio::time::sleep(PING_EVERY).await;
            };
            self.election.push(election.boxed_local());
        }
    }
}

impl Work for FailureDetector {
    /// Pings every node, and takes the answers that arrive until the next round.
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let ctx = &self.peers.member.ctx;
        let state = ctx.control.state();
        let own = ctx.node;
        self.peers
            .heartbeats
            .send_modify(|heartbeats| heartbeats.on_tick(state.nodes.keys().copied()));

        for peer in state.nodes.keys().copied().filter(|peer| *peer != own) {
            let transport = ctx.control.transport();
            let ping = async move { (peer, rpc::ping(&*transport, own, peer, PING_TIMEOUT).await) };
            self.pings.push(ping.boxed_local());
        }

        self.wake_scheduler_on_change();
        self.search_moved_nodes();

        let mut next_round = std::pin::pin!(tokio::time::sleep(PING_EVERY));
        loop {
            tokio::select! {
                biased;
                // First, so that a pause of this process is noticed before the pings that it let time out.
                () = &mut next_round => return Ok(NextStep::DONE),
                Some((peer, pinged)) = self.pings.next() => self.record(peer, pinged),
                Some(()) = self.election.next() => {}
                Some(()) = self.search.next() => {}
            }
        }
    }
}
