//! The actor that makes this process a member of its cluster: it registers, gets its vote and registers its API keys, and then
//! follows the addresses of the other nodes.
//!
//! A process that starts asks for new epochs first (`StartNode`). So the store rejects the former process of this node before
//! the new one begins to work.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{AsyncContext, Context, Handler};
use headwater_cluster::{Command, NodeId, ReplicaSet, Response};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::Epoch;
use headwater_peers::rpc::{PeerRequest, ask};
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::leader::trash_keeper::protect_new_cluster;
use crate::node::Duties;
use crate::node::supervisor::NodeSupervisor;
use crate::tree::{ActorRef, ActorSlot, ControlChanged, Role, Runner, Supervised, Wake};

/// The pause before the cluster is asked again. Mostly it has no leader yet, and an election takes a few times as long.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// How often the addresses are read without a hint. A node that has moved is unreachable until then.
const ADDRESSES_EVERY: Duration = Duration::from_secs(1);
/// How long another node may take to make this one a voter.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// This process as a member of its cluster.
pub struct Member {
    pub(crate) ctx: NodeContext,
    /// A random number that distinguishes this process from all earlier ones of this node.
    start: u64,
    /// This process was given only epochs above this one. Not known before the leader has answered the start.
    floor: OnceLock<Epoch>,
    has_keys: AtomicBool,
    leaving: AtomicBool,
    removed: AtomicBool,
    pub(super) supervisor: ActorRef<NodeSupervisor>,
}

impl Member {
    pub(crate) fn new(ctx: NodeContext) -> Member {
        Member {
            start: ctx.host.entropy.number().max(1),
            floor: OnceLock::new(),
            has_keys: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            supervisor: ActorRef::new(&ctx.host),
            ctx,
        }
    }

    /// Whether this process owns the replica set: its epoch was given to this process, and not to an earlier one of the
    /// same node.
    pub(crate) fn owns(&self, record: &ReplicaSet) -> bool {
        !self.is_removed()
            && record.node == self.ctx.node
            && self.floor.get().is_some_and(|floor| record.epoch > *floor)
    }

    /// Whether the leader has answered the start of this process.
    pub fn is_registered(&self) -> bool {
        self.floor.get().is_some()
    }

    /// Makes this a process that never owns anything, and reads every replica set from the store.
    pub fn only_read(&self) {
        self.floor.get_or_init(|| Epoch(u64::MAX));
    }

    /// Whether [`Member::only_read`] was called.
    pub fn only_reads(&self) -> bool {
        self.floor.get() == Some(&Epoch(u64::MAX))
    }

    /// Records that the process is about to end.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::SeqCst)
    }

    /// Records that this node was removed from the cluster.
    pub fn remove(&self) {
        self.removed.store(true, Ordering::SeqCst);
        self.supervisor.hint(Wake);
    }

    /// Whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        self.removed.load(Ordering::SeqCst)
    }

    /// Registers this process and its API keys, unless that is done. The keys are registered only once, so that one that a
    /// user has revoked stays so.
    pub async fn join(&self, duties: &Duties) -> Result<(), RequestError> {
        if !self.is_registered() {
            self.register().await?;
            tracing::info!(node = %self.ctx.node, "this node is part of the cluster");
        }
        if !self.has_keys.load(Ordering::SeqCst) {
            (duties.admit_keys)().await?;
            self.has_keys.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Registers this process with the leader. Afterwards the control state of this node is at least as new as the leader's was.
    async fn register(&self) -> Result<(), RequestError> {
        let control = &self.ctx.control;
        let state = control.state();
        if state.cluster.is_empty() && control.is_leader() {
            let mut nodes: BTreeMap<NodeId, String> = control.members();
            if let Some(address) = &self.ctx.tuning.address {
                nodes.insert(self.ctx.node, address.clone());
            }
            let cluster = self.ctx.tuning.cluster.clone();
            submit(control, Command::BeginCluster { cluster, nodes }).await?;
        }

        if control.is_leader() {
            protect_new_cluster(&self.ctx).await?;
        }

        // The leader that admits a node also removes the node that had this address before. It may have crashed between the
        // two, so ask again while the old one is listed.
        if !control.voters().contains(&self.ctx.node) || self.replaces_lost_node() {
            self.rejoin().await?;
        }
        self.confirm().await
    }

    /// Whether another node is listed at this node's address: an earlier one, which has lost its disk.
    fn replaces_lost_node(&self) -> bool {
        let state = self.ctx.control.state();
        let Some(own) = state.nodes.get(&self.ctx.node) else {
            return false;
        };
        let mut others = state.nodes.iter();
        others.any(|(id, other)| *id != self.ctx.node && other.address == own.address)
    }

    /// Reports the start of this process to the leader. Called again, it only brings the control state of this node up to date.
    pub(crate) async fn confirm(&self) -> Result<(), RequestError> {
        let state = self.ctx.control.state();
        let known = state.nodes.get(&self.ctx.node).map(|known| known.address.clone());
        let address = self.ctx.tuning.address.clone().or(known.clone()).unwrap_or_default();
        let has_moved = known.is_some_and(|known| known != address);

        let start = Command::StartNode {
            node: self.ctx.node,
            start: self.start,
            address,
        };
        let answer = submit(&self.ctx.control, start.clone()).await;
        if answer.is_err() && has_moved {
            // A leader that was elected since the move calls the old address. Once it has the new one, the next attempt finds it.
            self.ctx.control.offer_to_voters(&start).await;
        }

        match answer? {
            Response::Started { floor } => {
                if self.floor.set(floor).is_ok() {
                    self.supervisor.hint(Wake);
                }
                Ok(())
            }
            other => Err(RequestError::new(
                RequestErrorKind::Internal,
                format!("unexpected answer {other:?}"),
            )),
        }
    }

    /// Asks every known node to make this one a voter, since a node that has just joined does not know the leader.
    async fn rejoin(&self) -> Result<(), RequestError> {
        let state = self.ctx.control.state();
        let known = state.nodes.keys().copied().chain(self.ctx.tuning.seeds.iter().copied());

        let mut last_error = RequestError::new(RequestErrorKind::Unavailable, "no other node is known");
        for peer in known.filter(|peer| *peer != self.ctx.node) {
            let question = PeerRequest::Enter(self.ctx.node);
            let transport = self.ctx.control.transport();
            match ask::<Accepted>(transport.as_ref(), peer, &question, &[], REJOIN_TIMEOUT).await {
                Ok(Accepted {}) => return Ok(()),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

pub(crate) struct Membership {
    member: Arc<Member>,
    duties: Duties,
}

impl Supervised for Membership {
    const NAME: &'static str = "membership";
    const ROLE: Role = Role::Background;
    type Args = (Arc<Member>, Duties);
    type Shared = ();

    async fn build((member, duties): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        duties.addresses.follow(&member.ctx.control);
        Ok(Membership { member, duties })
    }

    fn started(&self, (): &mut (), ctx: &mut Context<Runner<Self>>) {
        // A timer follows the addresses, since a step may be waiting for a node that has moved.
        ctx.run_interval(ADDRESSES_EVERY, |runner, ctx| runner.handle(ControlChanged, ctx));
    }
}

impl Handler<ControlChanged> for Runner<Membership> {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, _: &mut Context<Self>) {
        let (member, duties) = &self.args;
        duties.addresses.follow(&member.ctx.control);
    }
}

impl Work for Membership {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.member.join(&self.duties).await {
            Ok(()) => NextStep::Idle,
            Err(error) => NextStep::Retry(
                ASK_AGAIN_AFTER,
                format!("not part of the cluster yet: {}", error.message),
            ),
        })
    }
}
