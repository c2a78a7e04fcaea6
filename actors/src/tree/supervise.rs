//! Keeps an actor alive: builds it from durable state, runs it, and after a fault or a panic builds it again.
//!
//! `actix::Supervisor` is not used, because it does not survive a panic and would keep the old struct. The loop runs in the
//! child's own task, so a restart needs no message to the supervisor, which could be lost.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use actix::{AsyncContext, Context};
use futures::FutureExt;
use headwater_host::spawn::panic_text;
use headwater_host::{ExitReason, Lane, Task};
use headwater_model::limits;
use headwater_node::work::WorkError;
use headwater_protocol::actors::ActorState;
use tokio::time::Instant;
use tracing::Instrument;

use super::policy::{Failures, Verdict};
use super::watcher::Watcher;
use super::{ActorRef, ActorSlot, Runner, Subject, Supervised};

/// A running actor. Dropping this ends the actor and its children at their next await, which their work must tolerate.
#[must_use = "the actor ends when this is dropped"]
pub struct Child {
    pub(crate) slot: Arc<ActorSlot>,
    _task: Task<()>,
}

impl ActorSlot {
    /// Starts a child of the actor at this place.
    pub(crate) fn supervise<A: Supervised>(
        &self,
        lane: Lane,
        subject: Subject,
        link: &ActorRef<A>,
        args: A::Args,
    ) -> Child {
        self.add_child(A::NAME, A::ROLE, subject).occupy(lane, link, args)
    }

    /// Starts a child that serves the whole node and gets no messages. On the control lane it must be quick.
    pub(crate) fn supervise_timer<A: Supervised>(&self, lane: Lane, args: A::Args) -> Child {
        self.supervise::<A>(lane, Subject::Node, &ActorRef::new(&self.host), args)
    }

    /// Starts the actor of this place.
    pub(crate) fn occupy<A: Supervised>(self: Arc<Self>, lane: Lane, link: &ActorRef<A>, args: A::Args) -> Child {
        let span = match &self.subject {
            Subject::Node => tracing::info_span!(parent: None, "task", name = A::NAME),
            Subject::Deployment(name) => tracing::info_span!(parent: None, "task", deployment = %name, name = A::NAME),
            Subject::Set(id) => tracing::info_span!(parent: None, "task", set = %id, name = A::NAME),
        };
        let (slot, link) = (self.clone(), link.clone());
        let task = self
            .host
            .spawn_local(lane, move || keep_alive(slot, link, args).instrument(span));
        Child {
            slot: self,
            _task: task,
        }
    }
}

async fn keep_alive<A: Supervised>(slot: Arc<ActorSlot>, link: ActorRef<A>, args: A::Args) {
    let mut failures = Failures::new(A::ROLE);
    loop {
        let mut life = Box::pin(run(&slot, &link, args.clone()));
        let polled = poll_fn(|cx| {
            slot.host.lanes.before_poll(A::NAME);
            life.as_mut().poll(cx)
        });
        let ended = AssertUnwindSafe(polled).catch_unwind().await;
        drop(life);
        let fault = ended.unwrap_or_else(|panic| WorkError::Retry(format!("panicked: {}", panic_text(&*panic))));
        let verdict = failures.decide(&fault, !slot.is_failing(), Instant::now());
        slot.failed(&fault.to_string(), Some(&fault));
        match verdict {
            Verdict::Rebuild(pause) => {
                if failures.is_news() {
                    tracing::warn!("{} failed and is retried: {fault}", A::NAME);
                }
                slot.enter(ActorState::Restarting);
                tokio::time::sleep(pause).await;
                slot.enter(ActorState::Starting);
            }
            Verdict::Leave => return slot.enter(ActorState::Fenced),
            Verdict::EndProcess => {
                let text = format!(
                    "the actor \"{}\" keeps failing, so this daemon exits for another to take over: {fault}",
                    A::NAME
                );
                return slot.host.exit.exit(ExitReason::Defect(text));
            }
        }
    }
}

/// One life of an actor. Messages that arrive while it is built wait in its mailbox.
#[expect(clippy::disallowed_methods, reason = "this is the way that the others must take")]
async fn run<A: Supervised>(slot: &Arc<ActorSlot>, link: &ActorRef<A>, args: A::Args) -> WorkError {
    let mut ctx = Context::new();
    ctx.set_mailbox_capacity(limits::MAILBOX_CAPACITY);
    link.connect(ctx.address());
    let runner = match Watcher(None).watch(slot, A::build(args.clone(), slot)).await {
        Ok(actor) => Runner::new(actor, args, slot, &mut ctx),
        Err(fault) => return fault,
    };
    let mut running = ctx.into_future(runner);
    if let Err(panic) = AssertUnwindSafe(&mut running).catch_unwind().await {
        // An actor handles the rest of its mailbox when it is dropped. A second panic during the first would end the process.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(running)));
        resume_unwind(panic);
    }
    let fault = slot.fault.lock().take();
    fault.unwrap_or_else(|| WorkError::Retry("ended".to_owned()))
}
