//! The root of the tree. It watches the control state and Raft, runs a supervisor for the leader's work and one for each
//! deployment as they require, and tells each of them what concerns it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context};
use futures::stream;
use headwater_cluster::State;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Lane;
use headwater_model::{DeploymentName, Epoch};
use tokio::time::Instant;

use crate::deployment::supervisor::DeploymentSupervisor;
use crate::leader::supervisor::LeaderSupervisor;
use crate::node::ability_monitor::AbilityMonitor;
use crate::node::alert_relay::AlertRelay;
use crate::node::certificate_reloader::CertificateReloader;
use crate::node::disk_monitor::DiskMonitor;
use crate::node::leader_alarm::LeaderAlarm;
use crate::node::membership::Membership;
use crate::node::store_guard::StoreGuard;
use crate::node::{Duties, Node};
use crate::tree::{ActorRef, ActorSlot, Child, ControlChanged, Role, Runner, Subject, Supervised, Wake};

/// The longest delay of a takeover after a lost hint. Nothing is computed unless something has changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct NodeSupervisor {
    node: Node,
    duties: Duties,
    /// The state at the last step.
    seen: Arc<State>,
    /// The inputs of the last look at the owned replica sets.
    ownership: Option<OwnershipInputs>,
    _permanent: Vec<Child>,
    membership: ActorRef<Membership>,
    /// The Raft term in which this node leads, and the supervisor of the leader's work in that term.
    leader: Option<(u64, Child)>,
    deployments: BTreeMap<DeploymentName, (ActorRef<DeploymentSupervisor>, Child)>,
}

/// While these stay the same, so do the replica sets that this node owns.
#[derive(Clone, Copy, PartialEq, Eq)]
struct OwnershipInputs {
    /// Every new owner gets a new epoch.
    last_epoch: Epoch,
    replica_sets: usize,
    /// A replica set may finish opening after this node has lost it, and must then be closed.
    times_opened: usize,
    is_registered: bool,
    is_removed: bool,
}

impl Supervised for NodeSupervisor {
    const NAME: &'static str = "node supervisor";
    const ROLE: Role = Role::Vital;
    type Args = (Node, Duties);
    type Shared = ();

    async fn build((node, duties): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(NodeSupervisor::start(node, duties))
    }

    fn started(&self, (): &mut (), ctx: &mut Context<Runner<Self>>) {
        // Every change of the control state or of the leadership wakes this actor.
        let control = self.node.ctx.control.clone();
        ctx.add_message_stream(stream::unfold(control.watch(), async |mut states| {
            states.changed().await.ok().map(|()| (Wake, states))
        }));
        ctx.add_message_stream(stream::unfold((control, None), async |(control, known)| {
            let term = control.led_term_after(known).await.ok()?;
            Some((Wake, (control, term)))
        }));
    }
}

impl NodeSupervisor {
    fn start(node: Node, duties: Duties) -> NodeSupervisor {
        let Node {
            tree, peers, agents, ..
        } = &node;
        let membership = ActorRef::new(&node.ctx.host);
        let separate_stores = duties.stores.iter().skip(1).cloned().collect();
        let mut permanent = vec![
            tree.supervise(
                Lane::Control,
                Subject::Node,
                &membership,
                (node.member.clone(), duties.clone()),
            ),
            tree.supervise(
                Lane::Control,
                Subject::Node,
                &peers.detector,
                (peers.clone(), node.leadership.clone(), duties.addresses.clone()),
            ),
            tree.supervise(Lane::Control, Subject::Node, &agents.registry, agents.clone()),
            tree.supervise_timer::<StoreGuard>(Lane::Control, (node.store.clone(), separate_stores)),
            tree.supervise_timer::<DiskMonitor>(Lane::Control, peers.clone()),
            // It reads every deployment and connects to targets, which would delay pings.
            tree.supervise_timer::<AbilityMonitor>(Lane::Data(1), (peers.clone(), duties.stores.clone())),
        ];

        if let Some(tls) = duties.tls.clone() {
            permanent.push(tree.supervise_timer::<CertificateReloader>(Lane::Control, (node.ctx.host.clone(), tls)));
        }
        if !node.ctx.tuning.channels.all.is_empty() {
            permanent.push(tree.supervise_timer::<LeaderAlarm>(Lane::Control, node.clone()));
            permanent.push(tree.supervise_timer::<AlertRelay>(Lane::Control, peers.clone()));
        }

        NodeSupervisor {
            seen: node.ctx.control.state(),
            node,
            duties,
            ownership: None,
            _permanent: permanent,
            membership,
            leader: None,
            deployments: BTreeMap::new(),
        }
    }

    fn follow_leadership(&mut self) {
        let node = &self.node;
        let term = node.ctx.control.led_term();
        if term != self.leader.as_ref().map(|(term, _)| *term) {
            node.leadership.since.send_replace(term.map(|_| Instant::now()));
            let start = || {
                node.tree
                    .supervise_timer::<LeaderSupervisor>(Lane::Control, (node.clone(), self.duties.survey.clone()))
            };
            self.leader = term.map(|term| (term, start()));
        }
    }

    /// Runs a supervisor for each deployment that has a replica set here.
    fn follow_ownership(&mut self, state: &State) {
        let Node {
            ctx,
            member,
            ownership,
            tree,
            ..
        } = &self.node;
        let inputs = OwnershipInputs {
            last_epoch: state.last_epoch,
            replica_sets: state.replica_sets.len(),
            times_opened: ownership.times_opened(),
            is_registered: member.is_registered(),
            is_removed: member.is_removed(),
        };
        if self.ownership == Some(inputs) {
            return;
        }
        self.ownership = Some(inputs);

        ownership.close_lost();
        let owned = state.replica_sets.iter().filter(|(_, record)| member.owns(record));
        let names: BTreeSet<&DeploymentName> = owned.map(|(id, _)| id.deployment()).collect();
        self.deployments.retain(|name, _| names.contains(name));

        for (index, name) in names.into_iter().enumerate() {
            self.deployments.entry(name.clone()).or_insert_with(|| {
                let address = ActorRef::new(&ctx.host);
                let args = (name.clone(), ownership.clone(), self.duties.sources.clone());
                let supervisor = tree.supervise(Lane::Data(index), Subject::Deployment(name.clone()), &address, args);
                (address, supervisor)
            });
        }
    }
}

impl Work for NodeSupervisor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let state = self.node.ctx.control.state();
        self.follow_leadership();
        self.follow_ownership(&state);

        let before = std::mem::replace(&mut self.seen, state.clone());
        if state.nodes != before.nodes || state.nodes.is_empty() {
            self.membership.hint(ControlChanged);
        }
        for name in state.changed_since(&before) {
            if let Some((supervisor, _)) = self.deployments.get(&name) {
                supervisor.hint(ControlChanged);
            }
            if state
                .deployments
                .get(&name)
                .is_some_and(|deployment| deployment.sharding.is_some())
            {
                self.node.leadership.coordinator.hint(Wake);
            }
        }
        Ok(NextStep::After(LOOK_EVERY))
    }
}
