//! The supervisor of one replica set on this node: owns its children, and runs those that the phase requires.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, Message};
use headwater_model::{Epoch, Incarnation};
use tokio::task::JoinHandle;
use tracing::{Instrument, Span};

use crate::base::child::{Report, Waker, keep_alive};
use crate::base::worker::{Fault, Wake};
use crate::replica_set::ReplicaSetContext;
use crate::runtime::children::{ChildKind, wanted};
use crate::tasks;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Asks the supervisor to end with all children: this node no longer owns the replica set.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub struct Shutdown;

/// The supervisor of one replica set.
pub struct Supervisor {
    set: Arc<ReplicaSetContext>,
    children: BTreeMap<ChildKind, Child>,
    serving: Option<(Incarnation, Epoch)>,
}

/// The task of a child. Dropping it interrupts the child anywhere, which its work must tolerate.
struct Child(tokio::task::JoinHandle<()>);

impl Drop for Child {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Supervisor {
    /// Begins without children; the first look at the control state starts them.
    pub fn new(set: Arc<ReplicaSetContext>) -> Self {
        Supervisor {
            set,
            children: BTreeMap::new(),
            serving: None,
        }
    }

    fn reconcile(&mut self) {
        let Ok((state, record)) = self.set.record() else {
            self.stop_children(|_| false);
            return;
        };
        let active = state
            .deployments
            .get(self.set.id.deployment())
            .is_some_and(|d| d.active);
        let serving = Some((record.incarnation, record.epoch));
        if self.serving != serving {
            // A child that works on the head of another incarnation or epoch must end before its successor begins.
            self.stop_children(|_| false);
            self.set.live_status.forget_requests();
            self.set.live_status.forget_applied();
            if self
                .serving
                .is_some_and(|(incarnation, _)| incarnation != record.incarnation)
            {
                self.set.live_status.forget_source();
            }
            self.set.forget_fenced();
            self.serving = serving;
        }
        let wanted = wanted(record.phase, active);
        self.stop_children(|kind| wanted.contains(&kind));
        for kind in wanted {
            self.children
                .entry(kind)
                .or_insert_with(|| start(kind, self.set.clone()));
        }
    }

    /// Ends all children but those to keep, and clears their troubles, which nothing else would clear.
    fn stop_children(&mut self, keep: impl Fn(ChildKind) -> bool) {
        let board = &self.set.live_status;
        self.children.retain(|kind, _| {
            let kept = keep(*kind);
            if !kept {
                board.set_trouble(kind.name(), None);
            }
            kept
        });
    }
}

impl Actor for Supervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.set.supervisor_waker.set(Some(ctx.address().recipient()));
        ctx.run_interval(CHECK_INTERVAL, |supervisor, _| supervisor.reconcile());
        self.reconcile();
    }
}

impl Handler<Wake> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: Wake, _: &mut Self::Context) {
        self.reconcile();
    }
}

impl Handler<Shutdown> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: Shutdown, ctx: &mut Self::Context) {
        self.children.clear();
        ctx.stop();
    }
}

struct StatusReporter {
    set: Arc<ReplicaSetContext>,
    kind: ChildKind,
}

impl Report for StatusReporter {
    fn stepped(&self, took: Duration) {
        self.set.ctx.tuning.step_timings.record(self.kind.name(), took);
    }

    fn failed(&self, fault: &Fault) {
        self.set.ctx.tuning.step_timings.record_failure(self.kind.name());
        self.set
            .live_status
            .set_trouble(self.kind.name(), Some(fault.to_string()));
        if matches!(fault, Fault::Fenced(_)) {
            self.set.set_fenced(self.kind.name(), true);
        }
    }

    fn running(&self) {
        self.set.live_status.set_trouble(self.kind.name(), None);
        self.set.set_fenced(self.kind.name(), false);
    }
}

/// Starts a task whose log lines name it and its replica set.
fn spawn(span: Span, task: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(task.instrument(span))
}

fn start(kind: ChildKind, set: Arc<ReplicaSetContext>) -> Child {
    let report = StatusReporter { set: set.clone(), kind };
    let name = kind.name();
    let span = tracing::info_span!("task", set = %set.id, name);
    let task = match kind {
        ChildKind::Sync => spawn(
            span,
            keep_alive(name, set.head_waker.clone(), report, move || {
                tasks::initial_sync::SyncWork::build(set.clone())
            }),
        ),
        ChildKind::OplogApply => spawn(
            span,
            keep_alive(name, set.head_waker.clone(), report, move || {
                tasks::oplog_apply::OplogApplyWork::build(set.clone())
            }),
        ),
        ChildKind::Snapshot => spawn(
            span,
            keep_alive(name, set.snapshot_waker.clone(), report, move || {
                let work = tasks::snapshot::SnapshotWork::new(set.clone());
                async move { Ok(work) }
            }),
        ),
        ChildKind::Groom => spawn(
            span,
            keep_alive(name, Waker::default(), report, move || {
                let work = tasks::groom::GroomWork::new(set.clone());
                async move { Ok(work) }
            }),
        ),
        ChildKind::Retention => spawn(
            span,
            keep_alive(name, Waker::default(), report, move || {
                let work = tasks::retention::RetentionWork::new(set.clone());
                async move { Ok(work) }
            }),
        ),
        ChildKind::Restore => spawn(
            span,
            keep_alive(name, set.restore_waker.clone(), report, move || {
                let work = tasks::restore::RestoreWork::new(set.clone());
                async move { Ok(work) }
            }),
        ),
        ChildKind::Check => spawn(
            span,
            keep_alive(name, set.check_waker.clone(), report, move || {
                let work = tasks::check::CheckWork::new(set.clone());
                async move { Ok(work) }
            }),
        ),
    };
    Child(task)
}
