//! The actix actor that runs every actor of the tree, one step at a time. A step is a future beside the mailbox, which so stays
//! responsive.
//!
//! ```text
//! waiting (`state` is Some)  -- timer, Wake or tell -->  in a step (`state` is None)  -- Ok -->  waiting
//! ```
//!
//! A step that returns an error stops the runner, and leaves the error in the slot. `supervise.rs` decides about a restart.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, fut};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::limits;
use headwater_protocol::actors::ActorState;
use tokio::time::Instant;

use super::watcher::Watcher;
use super::{ActorSlot, Role};

/// The pause after `NextStep::Soon`, with which an actor waits for its background work.
const SOON: Duration = Duration::from_millis(500);

/// An actor in the tree: its state, its [`Work::step`], and how it is built. Its requests are handlers of its [`Runner`].
pub(crate) trait Supervised: Work + Sized {
    /// The name in logs, status and metrics.
    const NAME: &'static str;
    const ROLE: Role;
    /// The pause before the first step.
    const FIRST_STEP_AFTER: Duration = Duration::ZERO;

    /// What it is built from: handles, and nothing that a former actor has left behind.
    type Args: Clone + Send + Unpin + 'static;
    /// What its handlers can reach at any time. The actor itself is out of their reach during a step, which may take minutes.
    type Shared: Default + Unpin;

    fn build(args: Self::Args, slot: &Arc<ActorSlot>) -> impl Future<Output = Result<Self, WorkError>>;

    /// Starts streams and timers beside the steps.
    fn started(&self, _: &mut Self::Shared, _: &mut Context<Runner<Self>>) {}
}

/// A hint: something has happened that may give the receiver work.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Wake;

type Change<A> = Box<dyn FnOnce(&mut A)>;

/// One life of an actor, with its mailbox.
pub(crate) struct Runner<A: Supervised> {
    pub args: A::Args,
    pub shared: A::Shared,
    /// `None` while a step runs, since the step owns the actor.
    state: Option<(A, Watcher)>,
    /// What [`Runner::tell`] was given during the running step.
    changes: Vec<Change<A>>,
    /// Whether a hint arrived during the running step, so that the next one must follow at once.
    is_woken: bool,
    /// The timer that begins the next step.
    timer: Option<SpawnHandle>,
    slot: Arc<ActorSlot>,
}

impl<A: Supervised> Actor for Runner<A> {
    type Context = Context<Self>;
}

impl<A: Supervised> Handler<Wake> for Runner<A> {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl<A: Supervised> Runner<A> {
    /// Takes an actor that was built from `args`, and schedules its first step.
    pub(super) fn new(actor: A, args: A::Args, slot: &Arc<ActorSlot>, ctx: &mut Context<Self>) -> Self {
        let mut shared = A::Shared::default();
        let watcher = Watcher::new(actor.gauge());
        actor.started(&mut shared, ctx);

        let mut runner = Runner {
            args,
            shared,
            state: Some((actor, watcher)),
            changes: Vec::new(),
            is_woken: false,
            timer: None,
            slot: slot.clone(),
        };
        runner.wake_after(A::FIRST_STEP_AFTER, ctx);
        runner
    }

    /// Begins a step, or another one after the present one.
    pub fn wake(&mut self, ctx: &mut Context<Self>) {
        self.is_woken = self.state.is_none();
        let Some((mut actor, mut watcher)) = self.state.take() else {
            return;
        };
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }

        let slot = self.slot.clone();
        let step = async move {
            // Without this, an actor that always has work would keep its mailbox and its thread to itself.
            tokio::task::yield_now().await;
            slot.enter(ActorState::Working);
            let began = Instant::now();
            let outcome = watcher.watch(&slot, actor.step()).await;
            slot.metrics.steps.observe(began.elapsed().as_secs_f64());
            (actor, watcher, outcome)
        };

        ctx.spawn(
            fut::wrap_future(step).map(|(actor, watcher, outcome), runner: &mut Self, ctx| match outcome {
                Ok(next) => {
                    let pause = runner.finish_step(actor, watcher, next);
                    runner.wake_after(pause, ctx);
                }
                Err(error) => {
                    *runner.slot.step_error.lock() = Some(error);
                    ctx.stop();
                }
            }),
        );
    }

    fn wake_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        if pause.is_zero() {
            self.wake(ctx)
        } else {
            self.timer = Some(ctx.run_later(pause, Self::wake))
        }
    }

    /// Changes the state as soon as no step runs, and begins the next one. If too many changes wait, this one is dropped.
    pub fn tell(&mut self, ctx: &mut Context<Self>, change: impl FnOnce(&mut A) + 'static) {
        match &mut self.state {
            Some((actor, _)) => change(actor),
            None if self.changes.len() < limits::MAILBOX_CAPACITY => self.changes.push(Box::new(change)),
            None => {}
        }
        self.wake(ctx);
    }

    /// Whether a change waits for the end of a step.
    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Takes the state back, and returns the pause before the next step.
    fn finish_step(&mut self, mut actor: A, mut watcher: Watcher, next: NextStep) -> Duration {
        match &next {
            // Unfinished work ends an earlier failure only if the watcher sees progress.
            NextStep::Again | NextStep::Soon => _ = watcher.probe(&self.slot),
            NextStep::After(_) | NextStep::Idle => self.slot.record_success(),
            NextStep::Retry(_, error) => {
                let is_new = self.slot.record_failure(error, None);
                if is_new {
                    tracing::warn!("{error}");
                }
            }
        }

        self.slot.enter(if next == NextStep::Soon {
            ActorState::Working
        } else {
            ActorState::Idle
        });

        self.changes.drain(..).for_each(|change| change(&mut actor));
        self.state = Some((actor, watcher));

        match next {
            _ if self.is_woken => Duration::ZERO,
            NextStep::Again => Duration::ZERO,
            NextStep::Soon => SOON,
            NextStep::After(pause) | NextStep::Retry(pause, _) => pause.min(self.slot.longest_pause()),
            NextStep::Idle => self.slot.longest_pause(),
        }
    }
}
