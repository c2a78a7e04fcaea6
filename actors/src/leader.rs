//! The actors that run only while this node leads. Each gathers facts, lets a pure function of `headwater_cluster` decide, and
//! submits the commands.

mod alert_monitor;
mod audit_writer;
mod catalog_writer;
mod checkpoint_coordinator;
mod copier;
mod feature_level;
pub mod lock_keeper;
mod rotation_keeper;
pub(crate) mod scheduler;
mod store_prober;
pub(crate) mod supervisor;
mod time_keeper;
pub(crate) mod trash_keeper;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::{Command, Control};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::membership::Member;
use crate::tree::ActorRef;
pub(crate) use alert_monitor::AlertMonitor;
use checkpoint_coordinator::CheckpointCoordinator;
use scheduler::{AgentsChanged, Scheduler};

/// How long an agent's request for orders waits for new leases. A node that forwards the request waits 1.5 s for the leader.
const GRANTED_WITHIN: Duration = Duration::from_secs(1);

/// The leadership of this node.
pub struct Leadership {
    /// Locked while this node gives another its vote or removes it. Otherwise a node that starts during its removal could get
    /// its vote back.
    pub voters_lock: tokio::sync::Mutex<()>,
    pub(crate) member: Arc<Member>,
    pub(crate) since: watch::Sender<Option<Instant>>,
    /// When this node last handed over to a daemon that can do more.
    handed_over: parking_lot::Mutex<Option<Instant>>,
    pub(crate) scheduler: ActorRef<Scheduler>,
    pub(crate) coordinator: ActorRef<CheckpointCoordinator>,
}

impl Leadership {
    pub(crate) fn new(member: Arc<Member>) -> Leadership {
        Leadership {
            voters_lock: tokio::sync::Mutex::default(),
            since: watch::Sender::default(),
            handed_over: parking_lot::Mutex::default(),
            scheduler: ActorRef::new(&member.ctx.host),
            coordinator: ActorRef::new(&member.ctx.host),
            member,
        }
    }

    /// For how long this node has been the leader; `None` if it is not.
    pub(crate) fn leads_for(&self) -> Option<Duration> {
        if !self.member.ctx.control.is_leader() || self.member.is_leaving() {
            return None;
        }
        self.since.borrow().map(|since| since.elapsed())
    }

    /// Grants the leases that are due, if this node leads.
    pub async fn grant_leases(&self) {
        if self.leads_for().is_some() {
            // The answer is ignored: if the request is lost, the scheduler's next step grants the leases within a second.
            self.scheduler.ask(GRANTED_WITHIN, AgentsChanged).await;
        }
    }
}

/// Submits independent commands at once, so that they share log entries and flushes. Fails with the first error.
async fn submit_plan(control: &Control, plan: Vec<Command>) -> Result<(), String> {
    for answer in join_all(plan.into_iter().map(|command| control.submit(command))).await {
        let answer = answer.map_err(|error| format!("a plan could not be carried out; planning again: {error}"))?;
        if answer.is_refused() {
            tracing::debug!(?answer, "a plan was outdated");
        }
    }
    Ok(())
}
