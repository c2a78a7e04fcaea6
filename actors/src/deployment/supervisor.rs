//! The supervisor of a deployment on this node. For each replica set of it that the node owns, it runs the actors that the
//! phase requires. Raft assigns single replica sets, so the shards of a cluster may have a supervisor on each of several nodes.
//!
//! A replica set is first in `opening`, and then in `running`, or in `failures` until the next attempt. It leaves `running` when
//! its epoch changes, and dropping its entry stops its actors.
//!
//! An actor is *fenced* when its epoch is rejected. Usually another node has taken over, and the control state soon shows that.
//! For the case that it does not, see `exit_if_still_owner`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_backup::replica_set::scratch::remove_scratch;
use headwater_backup::tasks::retention::RetentionActor;
use headwater_cluster::ReplicaSet;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_follow::daemon::Sources;
use headwater_host::{ExitReason, TaskEnded};
use headwater_model::{DeploymentName, Epoch, Incarnation, ReplicaSetId};
use headwater_store::objects::StoreError;
use tokio::time::Instant;

use crate::deployment::follow::Followers;
use crate::deployment::ownership::{Owned, Ownership};
use crate::deployment::wanted::{ActorKind, wanted};
use crate::tree::{ActorRef, ActorSlot, Child, ControlChanged, Role, Runner, Subject, Supervised};

/// How long a step waits for replica sets that are being opened, before it looks at the others again.
const OPENED_WITHIN: Duration = Duration::from_millis(250);
/// The pause before a replica set that could not be opened is tried again.
const OPEN_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How long the control state may take to show why an actor was rejected as stale.
const FENCING_UNEXPLAINED_AFTER: Duration = Duration::from_secs(10);

/// The replica sets of the deployment that this node owns.
pub(crate) struct DeploymentSupervisor {
    name: DeploymentName,
    ownership: Arc<Ownership>,
    /// Lets followers check that their target is no protected source.
    sources: Arc<dyn Sources>,
    slot: Arc<ActorSlot>,
    running: BTreeMap<ReplicaSetId, Running>,
    /// The replica sets that are being opened, and the tasks that do so.
    opening: BTreeSet<ReplicaSetId>,
    open_tasks: FuturesUnordered<BoxFuture<'static, OpenOutcome>>,
    /// Why replica sets could not be opened, and when.
    failures: BTreeMap<ReplicaSetId, (Instant, String)>,
    /// Whether the actors have yet to hear of a change of the control state.
    is_changed: bool,
    /// The followers whose temporary files are yet to be removed.
    ended_followers: Vec<u64>,
}

impl Supervised for DeploymentSupervisor {
    const NAME: &'static str = "deployment supervisor";
    const ROLE: Role = Role::OfDeployment;
    type Args = (DeploymentName, Arc<Ownership>, Arc<dyn Sources>);
    type Shared = ();

    async fn build((name, ownership, sources): Self::Args, slot: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(DeploymentSupervisor {
            name,
            ownership,
            sources,
            slot: slot.clone(),
            running: BTreeMap::new(),
            opening: BTreeSet::new(),
            open_tasks: FuturesUnordered::new(),
            failures: BTreeMap::new(),
            is_changed: false,
            ended_followers: Vec::new(),
        })
    }
}

impl Handler<ControlChanged> for Runner<DeploymentSupervisor> {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.tell(ctx, |supervisor| supervisor.is_changed = true);
    }
}

/// The result of a task that opens a replica set.
struct OpenOutcome {
    id: ReplicaSetId,
    epoch: Epoch,
    /// The outer error means that the task itself panicked or hung.
    opened: Result<Result<Arc<Owned>, StoreError>, TaskEnded>,
}

/// The actors of one replica set.
struct Running {
    owned: Arc<Owned>,
    incarnation: Incarnation,
    actors: BTreeMap<ActorKind, Child>,
    followers: Followers,
}

impl Running {
    /// Starts and stops actors, as the record requires.
    fn reconcile(&mut self, record: &ReplicaSet, is_active: bool, parent: &ActorSlot) {
        let owned = &self.owned;
        owned.set.live_status.set_active(is_active);
        if self.incarnation != record.incarnation {
            // An actor that works on the head of another incarnation must end before its successor begins.
            self.actors.clear();
            tracing::trace!(target: "mark", "actor: children stopped for a new incarnation");
            owned.set.live_status.forget_report();
            self.incarnation = record.incarnation;
        }

        let wanted = wanted(record.phase, is_active);
        if wanted.len() == self.actors.len() && wanted.iter().all(|kind| self.actors.contains_key(kind)) {
            return;
        }

        self.actors.retain(|kind, _| wanted.contains(kind));
        for kind in wanted {
            self.actors.entry(kind).or_insert_with(|| start(kind, owned, parent));
        }
        *owned.slots.lock() = self.actors.values().map(|child| Arc::downgrade(&child.slot)).collect();
    }
}

fn start(kind: ActorKind, owned: &Arc<Owned>, parent: &ActorSlot) -> Child {
    let lane = owned.lane;
    let set = Subject::Set(owned.set.id.clone());
    let args = owned.clone();

    match kind {
        ActorKind::Sync => parent.supervise(lane, set, &owned.sync, args),
        ActorKind::OplogApply => parent.supervise(lane, set, &owned.oplog_apply, args),
        ActorKind::Snapshot => parent.supervise(lane, set, &owned.snapshot, args),
        ActorKind::Groom => parent.supervise(lane, set, &owned.groom, args),
        ActorKind::Restore => parent.supervise(lane, set, &owned.restore, owned.set.clone()),
        ActorKind::Retention => {
            parent.supervise::<RetentionActor>(lane, set, &ActorRef::new(&owned.set.ctx.host), args)
        }
        ActorKind::Check => parent.supervise(lane, set, &owned.check, args),
    }
}

impl DeploymentSupervisor {
    /// Makes the running actors match the replica sets that this node owns now.
    fn reconcile(&mut self) {
        let state = self.ownership.member.ctx.control.state();
        let is_active = state
            .deployments
            .get(&self.name)
            .is_some_and(|deployment| deployment.active);
        let of_deployment = state.replica_sets.range(ReplicaSetId::all_of(&self.name));
        let own: BTreeMap<_, _> = of_deployment
            .filter(|(_, record)| self.ownership.owns(record))
            .collect();

        self.running
            .retain(|id, running| own.get(id).is_some_and(|record| record.epoch == running.owned.epoch));
        self.failures.retain(|id, _| own.contains_key(id));

        for (id, record) in own {
            let Some(owned) = self.ownership.get_if_open(id, record.epoch) else {
                self.open(id, record.epoch);
                continue;
            };
            self.failures.remove(id);
            if self.is_changed {
                owned.control_changed();
            }

            let new = || Running {
                owned,
                incarnation: record.incarnation,
                actors: BTreeMap::new(),
                followers: Followers::default(),
            };
            let running = self.running.entry(id.clone()).or_insert_with(new);
            running.reconcile(record, is_active, &self.slot);

            let ended = running
                .followers
                .reconcile(&state, &running.owned, &self.sources, &self.slot);
            self.ended_followers.extend(ended);
        }
        self.is_changed = false;
    }

    /// Opens a replica set in a task, since reading its index takes long.
    fn open(&mut self, id: &ReplicaSetId, epoch: Epoch) {
        let may_retry = self
            .failures
            .get(id)
            .is_none_or(|(at, _)| at.elapsed() >= OPEN_AGAIN_AFTER);
        if !may_retry || !self.opening.insert(id.clone()) {
            return;
        }

        let ownership = self.ownership.clone();
        let set = id.clone();
        let host = &self.ownership.member.ctx.host;
        let task = host.spawn_watched(async move { ownership.get_or_open(&set, epoch).await });

        let id = id.clone();
        self.open_tasks
            .push(task.map(move |opened| OpenOutcome { id, epoch, opened }).boxed());
    }

    async fn finish_opening(&mut self, outcome: OpenOutcome) {
        let OpenOutcome { id, epoch, opened } = outcome;
        self.opening.remove(&id);
        if let Ok(Err(error @ StoreError::Fenced { .. })) = &opened {
            self.exit_if_still_owner(&id, epoch, &error.to_string()).await;
        }

        if let Err(error) = opened.map_err(WorkError::from).and_then(|opened| Ok(opened?)) {
            let text = format!("cannot open replica set {id}; trying again: {error}");
            self.failures.insert(id, (Instant::now(), text));
        }
    }

    /// Ends the process if the whole cluster agrees that it is the owner, while the store rejects its epoch: two clusters write
    /// to one store.
    async fn exit_if_still_owner(&self, id: &ReplicaSetId, epoch: Epoch, reason: &str) {
        let member = &self.ownership.member;
        // The leader answers this, so the state that is read next is current.
        if member.confirm().await.is_err() {
            return;
        }

        let state = member.ctx.control.state();
        if state
            .replica_sets
            .get(id)
            .is_some_and(|record| record.epoch == epoch && member.owns(record))
        {
            let text = format!("this node owns {id} at epoch {epoch}, but the store disagrees: {reason}");
            member.ctx.host.exit.exit(ExitReason::Fenced(text));
        }
    }
}

impl Work for DeploymentSupervisor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.reconcile();
        while let Some(id) = self.ended_followers.pop() {
            remove_scratch(&self.ownership.member.ctx, id).await;
        }

        let is_fenced_too_long = |child: &Child| {
            child
                .slot
                .fenced_for()
                .is_some_and(|span| span > FENCING_UNEXPLAINED_AFTER)
        };
        for (id, running) in &self.running {
            if running.actors.values().any(is_fenced_too_long) {
                self.exit_if_still_owner(id, running.owned.epoch, "a task was refused as stale")
                    .await;
            }
        }

        if !self.open_tasks.is_empty() {
            if let Ok(Some(opened)) = tokio::time::timeout(OPENED_WITHIN, self.open_tasks.next()).await {
                self.finish_opening(opened).await;
            }
            return Ok(NextStep::Again);
        }

        Ok(match self.failures.values().next() {
            Some((_, text)) => NextStep::Retry(OPEN_AGAIN_AFTER, text.clone()),
            None => NextStep::Idle,
        })
    }
}
