//! An actor's slot in the tree. It outlives the actor's restarts, and shows how the actor is doing without a message, so
//! that a stuck actor can be seen too.
//!
//! A slot knows three kinds of trouble:
//!
//! | trouble | begins when | ends when |
//! |---|---|---|
//! | an *open failure* | a step fails | the work finishes, or makes progress without having been blocked |
//! | no progress | the actor is ended as hung | it makes progress, finishes, or reports a failure without ending |
//! | a stuck thread | `beat` is not called for `SILENCE_MAX` | its thread runs it again |
//!
//! The last two are *stalls*.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_cluster::times::rfc3339;
use headwater_daemon_context::metrics::{ActorMetrics, Metrics};
use headwater_daemon_context::work::WorkError;
use headwater_host::Host;
use headwater_model::{DeploymentName, ReplicaSetId, readable, redact};
use headwater_protocol::actors::{ActorState, ActorView};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::policy::{FAILURES_MAX, Role, SILENCE_MAX};

/// What an actor works for.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    Node,
    Deployment(DeploymentName),
    Set(ReplicaSetId),
}

/// A failure that no success has followed.
struct OpenFailure {
    since: Instant,
    /// Whether only a finished step ends this failure. Blocked work makes progress up to the same obstacle every time.
    is_blocked: bool,
    /// How often in a row it has ended the actor.
    restarts: usize,
}

struct SlotState {
    state: ActorState,
    /// Since when the actor has had this state.
    since: Instant,
    /// When its thread last ran it.
    last_run: Instant,
    /// How often it was restarted in all.
    restarts: u64,
    /// The time in Unix milliseconds, and the text. A success does not clear it.
    last_error: Option<(i64, String)>,
    failure: Option<OpenFailure>,
    /// Since when it has made no progress, if it was ended for that. Only progress clears this, and no restart.
    stalled: Option<Instant>,
}

/// Why an actor counts as stalled.
struct Stall {
    since: Instant,
    reason: String,
    /// Whether a new process would help, so that `/livez` must fail.
    needs_new_process: bool,
}

/// The slot of one actor.
pub struct ActorSlot {
    pub(super) name: &'static str,
    pub(super) subject: Subject,
    pub(super) host: Host,
    pub(super) metrics: ActorMetrics,
    /// Every slot of the tree has one reference, so their count is the number of actors.
    node_metrics: Arc<Metrics>,
    pub(super) role: Role,
    status: Mutex<SlotState>,
    /// Why the last step failed, until the actor has ended.
    pub(super) step_error: Mutex<Option<WorkError>>,
    children: Mutex<Vec<Weak<ActorSlot>>>,
}

impl ActorSlot {
    /// The slot of the root.
    pub(crate) fn new(
        host: &Host,
        metrics: &Metrics,
        name: &'static str,
        role: Role,
        subject: Subject,
    ) -> Arc<ActorSlot> {
        ActorSlot::in_tree(host, Arc::new(metrics.clone()), name, role, subject)
    }

    fn in_tree(host: &Host, metrics: Arc<Metrics>, name: &'static str, role: Role, subject: Subject) -> Arc<ActorSlot> {
        let now = Instant::now();
        let status = SlotState {
            state: ActorState::Starting,
            since: now,
            last_run: now,
            restarts: 0,
            last_error: None,
            failure: None,
            stalled: None,
        };
        Arc::new(ActorSlot {
            name,
            subject,
            host: host.clone(),
            metrics: metrics.of_actor(name),
            node_metrics: metrics,
            role,
            status: Mutex::new(status),
            step_error: Mutex::default(),
            children: Mutex::default(),
        })
    }

    /// A new slot below this one. It leaves the tree when it is dropped.
    pub(super) fn add_child(&self, name: &'static str, role: Role, subject: Subject) -> Arc<ActorSlot> {
        let child = ActorSlot::in_tree(&self.host, self.node_metrics.clone(), name, role, subject);
        let mut children = self.children.lock();
        children.retain(|child| child.strong_count() > 0);
        children.push(Arc::downgrade(&child));
        child
    }

    /// See [`Role::longest_pause`].
    pub(super) fn longest_pause(&self) -> Duration {
        self.role.longest_pause(Arc::strong_count(&self.node_metrics))
    }

    /// Changes the state. Leaving `Restarting` counts as one restart.
    pub(super) fn enter(&self, state: ActorState) {
        let mut status = self.status.lock();
        let now = Instant::now();
        if status.state == ActorState::Restarting {
            status.restarts += 1;
            self.metrics.restarts.inc();
        }

        status.state = state;
        status.since = now;
        status.last_run = now;
    }

    /// Records that its thread still runs the actor.
    pub(super) fn beat(&self) {
        self.status.lock().last_run = Instant::now();
    }

    /// Records that the actor has made no progress for so long.
    pub(super) fn record_stall(&self, span: Duration) {
        let now = Instant::now();
        self.status
            .lock()
            .stalled
            .get_or_insert(now.checked_sub(span).unwrap_or(now));
    }

    /// Records a failure; `fatal` is the error if it ends the actor. Returns whether the failure differs from the open one.
    pub(super) fn record_failure(&self, error: &str, fatal: Option<&WorkError>) -> bool {
        self.metrics.failures.inc();
        let mut status = self.status.lock();
        let open_failure = status.failure.take();
        let former_error = status.last_error.replace((self.host.clock.now_ms(), error.to_owned()));
        if fatal.is_none() {
            // The step has returned, so the actor does not hang.
            status.stalled = None;
        }

        let restarts_before = open_failure.as_ref().map_or(0, |failure| failure.restarts);
        status.failure = Some(OpenFailure {
            since: open_failure.as_ref().map_or_else(Instant::now, |failure| failure.since),
            is_blocked: matches!(fatal, Some(WorkError::Blocked(_))),
            restarts: if fatal.is_some() { restarts_before + 1 } else { 0 },
        });
        open_failure.is_none() || former_error.is_none_or(|(_, former_error)| former_error != error)
    }

    /// Ends the open failure, because the work is finished.
    pub(super) fn record_success(&self) {
        let mut status = self.status.lock();
        status.failure = None;
        status.stalled = None;
    }

    /// Ends the open failure, because unfinished work has achieved something.
    pub(super) fn record_progress(&self) {
        let mut status = self.status.lock();
        status.stalled = None;
        status.failure.take_if(|failure| !failure.is_blocked);
    }

    /// Whether the actor has failed, and not succeeded since.
    pub(crate) fn is_failing(&self) -> bool {
        self.status.lock().failure.is_some()
    }

    /// For how long the actor has been fenced.
    pub(crate) fn fenced_for(&self) -> Option<Duration> {
        let status = self.status.lock();
        (status.state == ActorState::Fenced).then(|| status.since.elapsed())
    }

    /// Why the actor is stalled, if it is. A fenced actor no longer runs, so its silence says nothing about its thread.
    fn stall(&self, status: &SlotState) -> Option<Stall> {
        let lasted = |since: Instant| readable::seconds(since.elapsed().as_secs());
        if status.state != ActorState::Fenced && status.last_run.elapsed() > SILENCE_MAX {
            return Some(Stall {
                since: status.last_run,
                reason: format!("its thread has been stuck for {}", lasted(status.last_run)),
                needs_new_process: true,
            });
        }

        let since = status.stalled?;
        Some(Stall {
            since,
            reason: format!("it has made no progress for {}", lasted(since)),
            needs_new_process: self.role == Role::Vital,
        })
    }

    /// What keeps the actor from working, with its name, and since when.
    pub(crate) fn problem(&self) -> Option<(Instant, String)> {
        let status = self.status.lock();
        let failure = status.failure.as_ref().zip(status.last_error.as_ref());
        let failure = failure.map(|(failure, (_, error))| (failure.since, error.clone()));
        let stall = self.stall(&status).map(|stall| (stall.since, stall.reason));

        let (since, text) = failure.into_iter().chain(stall).min_by_key(|(since, _)| *since)?;
        Some((since, format!("{}: {text}", self.name)))
    }

    /// The auxiliary actors at and below this slot that hang or fail again and again, with the last error of each.
    pub(crate) fn failing_auxiliaries(&self) -> BTreeMap<String, String> {
        let of_node = self
            .children()
            .into_iter()
            .filter(|child| matches!(child.subject, Subject::Node));
        let mut all: BTreeMap<_, _> = of_node.flat_map(|child| child.failing_auxiliaries()).collect();

        let status = self.status.lock();
        let restarts = status.failure.as_ref().map_or(0, |failure| failure.restarts);
        if self.role == Role::Auxiliary
            && (restarts >= FAILURES_MAX || status.stalled.is_some())
            && let Some((_, error)) = &status.last_error
        {
            all.insert(self.name.to_owned(), redact::text(error));
        }
        all
    }

    fn children(&self) -> Vec<Arc<ActorSlot>> {
        self.children.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Fails if an actor at or below this slot is stalled in a way that a new process would end. A store that does not
    /// answer is no such reason.
    pub fn check_live(&self) -> Result<(), String> {
        let stall = self.stall(&self.status.lock());
        if let Some(stall) = stall
            && stall.needs_new_process
        {
            return Err(format!("the actor \"{}\" is stalled: {}", self.name, stall.reason));
        }
        self.children().iter().try_for_each(|child| child.check_live())
    }

    /// The actors at and below this slot, each before its children; with `only`, those of no other deployment.
    pub fn views(&self, only: Option<&DeploymentName>) -> Vec<ActorView> {
        let mut views = Vec::new();
        self.add_views(0, only, &mut views);
        views
    }

    fn add_views(&self, depth: u32, only: Option<&DeploymentName>, views: &mut Vec<ActorView>) {
        let (deployment, replica_set) = match &self.subject {
            Subject::Node => (None, None),
            Subject::Deployment(name) => (Some(name.clone()), None),
            Subject::Set(id) => (Some(id.deployment().clone()), Some(id.clone())),
        };
        if only.zip(deployment.as_ref()).is_some_and(|(only, own)| only != own) {
            return;
        }

        let status = self.status.lock();
        let (state, error) = match (self.stall(&status), status.state) {
            (Some(stall), _) => (ActorState::Stalled, Some((self.host.clock.now_ms(), stall.reason))),
            (None, state @ (ActorState::Restarting | ActorState::Fenced)) => (state, status.last_error.clone()),
            (None, _) if status.failure.is_some() => (ActorState::Failing, status.last_error.clone()),
            (None, state) => (state, status.last_error.clone()),
        };
        views.push(ActorView {
            name: self.name.to_owned(),
            depth,
            deployment,
            replica_set,
            state,
            restarts: status.restarts,
            last_error_at: error.as_ref().map(|(ms, _)| rfc3339(*ms)),
            last_error: error.map(|(_, text)| redact::text(&text)),
        });
        drop(status);

        for child in self.children() {
            child.add_views(depth + 1, only, views);
        }
    }
}
