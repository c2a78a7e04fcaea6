//! Keeps an actor alive: builds it from durable state, runs it, and after an error or a panic builds it again.
//!
//! `actix::Supervisor` is not used, because it does not survive a panic and would keep the old struct. The loop runs in the
//! actor's own task, so a restart needs no message to the supervisor, which could be lost.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use actix::{AsyncContext, Context};
use futures::FutureExt;
use headwater_daemon_context::work::WorkError;
use headwater_host::spawn::panic_text;
use headwater_host::{ExitReason, Lane, Task};
use headwater_model::limits;
use headwater_protocol::actors::ActorState;
use tokio::time::Instant;
use tracing::Instrument;

use super::policy::{Failures, Verdict};
use super::watcher::Watcher;
use super::{ActorRef, ActorSlot, Runner, Subject, Supervised};

/// A running actor. Dropping this ends the actor and those below it at their next await, which their work must tolerate.
#[must_use = "the actor ends when this is dropped"]
pub struct Child {
    pub(crate) slot: Arc<ActorSlot>,
    _task: Task<()>,
}

impl ActorSlot {
    /// Starts an actor below this slot.
    pub(crate) fn supervise<A: Supervised>(
        &self,
        lane: Lane,
        subject: Subject,
        address: &ActorRef<A>,
        args: A::Args,
    ) -> Child {
        self.add_child(A::NAME, A::ROLE, subject).occupy(lane, address, args)
    }

    /// Starts an actor that serves the whole node and gets no messages. On the control lane it must be quick.
    pub(crate) fn supervise_timer<A: Supervised>(&self, lane: Lane, args: A::Args) -> Child {
        self.supervise::<A>(lane, Subject::Node, &ActorRef::new(&self.host), args)
    }

    /// Starts the actor of this slot.
    pub(crate) fn occupy<A: Supervised>(self: Arc<Self>, lane: Lane, address: &ActorRef<A>, args: A::Args) -> Child {
        let span = match &self.subject {
            Subject::Node => tracing::info_span!(parent: None, "task", name = A::NAME),
            Subject::Deployment(name) => tracing::info_span!(parent: None, "task", deployment = %name, name = A::NAME),
            Subject::Set(id) => tracing::info_span!(parent: None, "task", set = %id, name = A::NAME),
        };

        let slot = self.clone();
        let address = address.clone();
        let task = self
            .host
            .spawn_local(lane, move || keep_alive(slot, address, args).instrument(span));
        Child {
            slot: self,
            _task: task,
        }
    }
}

async fn keep_alive<A: Supervised>(slot: Arc<ActorSlot>, address: ActorRef<A>, args: A::Args) {
    let mut failures = Failures::new(A::ROLE);
    loop {
        let mut life = Box::pin(run(&slot, &address, args.clone()));
        let polled = poll_fn(|cx| {
            slot.host.lanes.before_poll(A::NAME);
            life.as_mut().poll(cx)
        });
        let ended = AssertUnwindSafe(polled).catch_unwind().await;
        drop(life);

        let error = ended.unwrap_or_else(|panic| WorkError::Retry(format!("panicked: {}", panic_text(&*panic))));
        let verdict = failures.decide(&error, !slot.is_failing(), Instant::now());
        slot.record_failure(&error.to_string(), Some(&error));

        match verdict {
            Verdict::Rebuild(pause) => {
                if failures.is_worth_logging() {
                    tracing::warn!("{} failed and is retried: {error}", A::NAME);
                }
                slot.enter(ActorState::Restarting);
                tokio::time::sleep(pause).await;
                slot.enter(ActorState::Starting);
            }
            Verdict::Leave => return slot.enter(ActorState::Fenced),
            Verdict::EndProcess => {
                let text = format!(
                    "the actor \"{}\" keeps failing, so this daemon exits for another to take over: {error}",
                    A::NAME
                );
                return slot.host.exit.exit(ExitReason::Defect(text));
            }
        }
    }
}

/// One life of an actor. Messages that arrive while it is built wait in its mailbox.
#[expect(clippy::disallowed_methods, reason = "this is the way that the others must take")]
async fn run<A: Supervised>(slot: &Arc<ActorSlot>, address: &ActorRef<A>, args: A::Args) -> WorkError {
    let mut ctx = Context::new();
    ctx.set_mailbox_capacity(limits::MAILBOX_CAPACITY);
    address.connect(ctx.address());

    let runner = match Watcher::new(None).watch(slot, A::build(args.clone(), slot)).await {
        Ok(actor) => Runner::new(actor, args, slot, &mut ctx),
        Err(error) => return error,
    };

    let mut running = ctx.into_future(runner);
    if let Err(panic) = AssertUnwindSafe(&mut running).catch_unwind().await {
        // An actor handles the rest of its mailbox when it is dropped. A second panic during the first would end the process.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(running)));
        resume_unwind(panic);
    }

    let error = slot.step_error.lock().take();
    error.unwrap_or_else(|| WorkError::Retry("ended".to_owned()))
}
