//! Lets a stream begin only after the one that it replaces has ended.
//!
//! A stream that ends still sends the oplog entries that it holds. If its successor opened meanwhile, it would continue from the
//! position before those, and the service would reject its first slice.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::orders::StreamKey;

/// A lock for each stream that runs or waits.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<StreamKey, Arc<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Runs a stream once no other one with its key runs.
    pub fn in_turn<F: Future>(&self, key: StreamKey, stream: F) -> impl Future<Output = F::Output> + use<F> {
        let mut turns = self.0.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        let turn = turns.entry(key).or_default().clone();

        // The future of a stream is large, and the block would have room for it twice.
        let stream = Box::pin(stream);
        async move {
            let _held = turn.lock().await;
            stream.await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures::FutureExt;
    use headwater_model::DeploymentName;

    use super::*;

    #[test]
    fn a_stream_waits_only_for_the_one_that_it_replaces() {
        let key = |name| (DeploymentName::new(name).unwrap(), None);
        let turns = Turns::default();
        let mut ending = Box::pin(turns.in_turn(key("a"), pending::<()>()));
        assert_eq!(ending.as_mut().now_or_never(), None);

        let mut successor = pin!(turns.in_turn(key("a"), ready(1)));
        assert_eq!(successor.as_mut().now_or_never(), None);
        assert_eq!(turns.in_turn(key("b"), ready(2)).now_or_never(), Some(2));

        drop(ending);
        assert_eq!(successor.now_or_never(), Some(1));
    }
}
