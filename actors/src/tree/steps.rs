//! Runs the work of an actor, one step at a time. A step is a future beside the mailbox, which so stays responsive.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, SpawnHandle, fut};
use headwater_model::limits;
use headwater_node::work::{Fault, NextStep, Work};
use headwater_protocol::actors::ActorState;
use tokio::time::Instant;

use super::watcher::Watcher;
use super::{Place, Role};

/// The pause while background work runs.
const SOON: Duration = Duration::from_millis(500);

/// An actor in the tree.
pub(crate) trait Supervised: Actor<Context = Context<Self>> {
    /// The name in logs, status and metrics.
    const NAME: &'static str;
    const ROLE: Role;
    /// The pause before the first step.
    const FIRST_STEP_AFTER: Duration = Duration::ZERO;

    /// What it is built from: handles, and nothing that a former actor has left behind.
    type Given: Clone + Send + 'static;
    type Work: Work;

    fn build(given: Self::Given, place: &Arc<Place>) -> impl Future<Output = Result<Self, Fault>>;

    fn steps(&mut self) -> &mut Steps<Self::Work>;

    /// Begins a step, or another one after the present one.
    fn wake(&mut self, ctx: &mut Context<Self>) {
        let steps = self.steps();
        steps.is_woken = steps.work.is_none();
        let Some((mut work, mut watcher)) = steps.work.take() else {
            return;
        };
        if let Some(timer) = steps.timer.take() {
            ctx.cancel_future(timer);
        }
        let place = steps.place.clone();
        let step = async move {
            // Without this, an actor that always has work would keep its mailbox and its thread to itself.
            tokio::task::yield_now().await;
            place.enter(ActorState::Working);
            let began = Instant::now();
            let outcome = watcher.watch(&place, work.step()).await;
            place.metrics.steps.observe(began.elapsed().as_secs_f64());
            (work, watcher, outcome)
        };
        ctx.spawn(
            fut::wrap_future(step).map(|(work, watcher, outcome), actor: &mut Self, ctx| match outcome {
                Ok(next) => {
                    let pause = actor.steps().ended(work, watcher, next);
                    actor.wake_after(pause, ctx);
                }
                Err(fault) => {
                    *actor.steps().place.fault.lock() = Some(fault);
                    ctx.stop();
                }
            }),
        );
    }

    fn wake_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        match pause.is_zero() {
            true => self.wake(ctx),
            false => self.steps().timer = Some(ctx.run_later(pause, Self::wake)),
        }
    }

    /// Changes the work as soon as no step runs, and begins the next one. If too many changes wait, this one is dropped.
    fn tell(&mut self, ctx: &mut Context<Self>, change: impl FnOnce(&mut Self::Work) + 'static) {
        let steps = self.steps();
        match &mut steps.work {
            Some((work, _)) => change(work),
            None if steps.changes.len() < limits::MAILBOX_CAPACITY => steps.changes.push(Box::new(change)),
            None => {}
        }
        self.wake(ctx);
    }
}

type Change<W> = Box<dyn FnOnce(&mut W)>;

/// The work of an actor, and when its next step is.
pub(crate) struct Steps<W> {
    /// `None` while a step has it.
    work: Option<(W, Watcher)>,
    changes: Vec<Change<W>>,
    is_woken: bool,
    timer: Option<SpawnHandle>,
    place: Arc<Place>,
}

impl<W: Work> Steps<W> {
    pub fn new(work: W, place: &Arc<Place>) -> Steps<W> {
        let watcher = Watcher(work.gauge().map(|gauge| (gauge(), gauge)));
        Steps {
            work: Some((work, watcher)),
            changes: Vec::new(),
            is_woken: false,
            timer: None,
            place: place.clone(),
        }
    }

    /// Whether a change waits for the end of a step.
    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Takes the work back, and returns the pause before the next step.
    fn ended(&mut self, mut work: W, mut watcher: Watcher, next: NextStep) -> Duration {
        match &next {
            NextStep::Again | NextStep::Soon => _ = watcher.look(&self.place),
            NextStep::After(_) | NextStep::Idle => self.place.succeeded(),
            NextStep::Retry(_, error) if self.place.failed(error, None) => tracing::warn!("{error}"),
            NextStep::Retry(..) => {}
        }
        self.place.enter(if next == NextStep::Soon {
            ActorState::Working
        } else {
            ActorState::Idle
        });
        self.changes.drain(..).for_each(|change| change(&mut work));
        self.work = Some((work, watcher));
        match next {
            _ if self.is_woken => Duration::ZERO,
            NextStep::Again => Duration::ZERO,
            NextStep::Soon => SOON,
            NextStep::After(pause) | NextStep::Retry(pause, _) => pause.min(self.place.longest_pause()),
            NextStep::Idle => self.place.longest_pause(),
        }
    }
}
