//! The address of an actor, which stays valid when the actor is rebuilt.
//!
//! Every message goes through `try_send` of one shared `Addr`. `do_send` ignores the capacity of the mailbox, and `send` and
//! each clone of an `Addr` may exceed it. A request therefore carries the channel for its answer.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::SendError;
use actix::{Actor, Addr, Context, Handler, Message};
use headwater_host::{Host, Lanes};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Runner, Supervised};

/// The pause before a request is offered again to an actor that does not run or has a full mailbox: half the shortest back-off.
const OFFER_EVERY: Duration = Duration::from_millis(50);

/// The address of an actor. Cheap to clone.
pub(crate) struct ActorRef<A: Supervised> {
    address: Arc<Mutex<Option<Addr<Runner<A>>>>>,
    lanes: Arc<dyn Lanes>,
}

impl<A: Supervised> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        ActorRef {
            address: self.address.clone(),
            lanes: self.lanes.clone(),
        }
    }
}

impl<A: Supervised> ActorRef<A> {
    /// The address of an actor that does not run yet.
    pub fn new(host: &Host) -> Self {
        ActorRef {
            address: Arc::default(),
            lanes: host.lanes.clone(),
        }
    }

    pub(super) fn connect(&self, address: Addr<Runner<A>>) {
        *self.address.lock() = Some(address);
    }

    fn offer<M: Message<Result = ()> + Send + 'static>(&self, message: M) -> Result<(), M>
    where
        Runner<A>: Handler<M> + Actor<Context = Context<Runner<A>>>,
    {
        match &*self.address.lock() {
            Some(_) if self.lanes.loses_message() => Ok(()),
            Some(address) => address.try_send(message).map_err(SendError::into_inner),
            None => Err(message),
        }
    }

    /// Sends a message that may be lost. An actor looks for work when it starts and on a slow timer, so a loss only delays it.
    pub fn hint<M: Message<Result = ()> + Send + 'static>(&self, message: M)
    where
        Runner<A>: Handler<M> + Actor<Context = Context<Runner<A>>>,
    {
        let _ = self.offer(message);
    }

    /// Waits until the actor runs and its mailbox has room. The caller needs a deadline.
    pub async fn deliver<M: Message<Result = ()> + Send + 'static>(&self, mut message: M)
    where
        Runner<A>: Handler<M> + Actor<Context = Context<Runner<A>>>,
    {
        while let Err(returned) = self.offer(message) {
            message = returned;
            tokio::time::sleep(OFFER_EVERY).await;
        }
    }

    /// Sends a request. `None`: no answer came in time, or the actor failed before it answered.
    pub async fn ask<M, T>(&self, within: Duration, request: impl FnOnce(oneshot::Sender<T>) -> M) -> Option<T>
    where
        M: Message<Result = ()> + Send + 'static,
        Runner<A>: Handler<M> + Actor<Context = Context<Runner<A>>>,
    {
        let (answer, answered) = oneshot::channel();
        let asked = async {
            self.deliver(request(answer)).await;
            answered.await.ok()
        };
        tokio::time::timeout(within, asked).await.ok().flatten()
    }
}
