//! Tells the time that a request waits for the store from the time that it waits for its caller.
//!
//! A reader that reads ahead does not poll its requests while it does something else, which may take minutes. The store has then
//! long answered, and woken the request.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Watches the wakes of one request.
#[derive(Debug, Default)]
pub struct Wakes {
    caller: AtomicWaker,
    neglect: Mutex<Neglect>,
}

#[derive(Debug, Default)]
struct Neglect {
    /// When the request was woken, if it has not been polled since.
    since: Option<Instant>,
    earlier: Duration,
}

impl Wakes {
    /// Awaits a request.
    pub async fn watch<F: Future>(self: Arc<Self>, mut request: Pin<&mut F>) -> F::Output {
        let waker = Waker::from(self.clone());
        poll_fn(|context| {
            self.caller.register(context.waker());
            {
                let mut neglect = self.neglect.lock();
                let waited = neglect.since.take().map(|since| since.elapsed());
                neglect.earlier += waited.unwrap_or_default();
            }
            request.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }

    /// How long the request has waited for its caller in all.
    pub fn neglected_for(&self) -> Duration {
        let neglect = self.neglect.lock();
        neglect.earlier + neglect.since.map(|since| since.elapsed()).unwrap_or_default()
    }
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.neglect.lock().since.get_or_insert_with(Instant::now);
        self.caller.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::time::sleep;

    use super::*;
    use crate::health::{Kind, StoreHealth};

    #[tokio::test(start_paused = true)]
    async fn a_request_that_nobody_polls_is_silence_only_if_the_store_has_not_answered() {
        for (answer_after_s, is_silent) in [(1, false), (1000, true)] {
            let health = StoreHealth::default();
            let request = async {
                sleep(Duration::from_secs(answer_after_s)).await;
                Ok(())
            };
            let mut read_ahead = Box::pin(health.observe("rs/shop/rs0/oplog/1", Kind::Read, 0, request));
            assert!(poll!(&mut read_ahead).is_pending());

            sleep(Duration::from_secs(100)).await;
            assert_eq!(health.problem().is_some(), is_silent);
            drop(read_ahead);
            assert_eq!(health.problem().is_some(), is_silent);
        }
    }
}
