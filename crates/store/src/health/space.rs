//! Whether a store is full. The outcome of each write shows it, so no extra request is needed.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::layout::StoreSelector;
use crate::objects::StoreError;

/// After this long without another rejection, the store counts as having space again. Refused slices are sent again
/// within seconds, so a store that is still full rejects more often.
const OVER_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Refused {
    /// The first rejection since writes last succeeded.
    since: Instant,
    last: Instant,
    /// The size of the smallest rejected write.
    bytes: usize,
}

/// Whether a store has space, as its writes have shown.
#[derive(Debug, Default)]
pub struct Space(Mutex<BTreeMap<StoreSelector, Refused>>);

impl Space {
    /// For how long the store has been full; `None` while it has space.
    pub fn full_for(&self) -> Option<Duration> {
        let refused = self.0.lock();
        let lasting = refused.values().filter(|refused| refused.last.elapsed() < OVER_AFTER);
        lasting.map(|refused| refused.since.elapsed()).max()
    }

    /// Records the outcome of a write of so many bytes.
    pub fn record<T>(&self, key: &str, bytes: usize, outcome: &Result<T, StoreError>) {
        let now = Instant::now();
        let store = StoreSelector::of(key);
        let mut refused = self.0.lock();
        match (outcome, refused.get_mut(&store)) {
            (Err(StoreError::Full(_)), Some(known)) if now - known.last < OVER_AFTER => {
                known.last = now;
                known.bytes = known.bytes.min(bytes);
            }
            (Err(StoreError::Full(_)), _) => {
                refused.insert(
                    store,
                    Refused {
                        since: now,
                        last: now,
                        bytes,
                    },
                );
            }
            // A smaller object may still fit where a slice does not, so its success proves nothing.
            (Ok(_), Some(known)) if bytes >= known.bytes => drop(refused.remove(&store)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPLOG: &str = "rs/shop/rs0/oplog/1";

    fn full<T>() -> Result<T, StoreError> {
        Err(StoreError::Full("a".to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_is_full_until_a_write_of_that_size_succeeds_or_none_is_refused_any_more() {
        let space = Space::default();
        assert_eq!(space.full_for(), None);
        space.record::<()>(OPLOG, 5000, &full());
        tokio::time::advance(Duration::from_secs(20)).await;
        space.record::<()>(OPLOG, 4000, &full());
        space.record(OPLOG, 100, &Ok(()));
        space.record("rs/shop/rs0/blocks/1", 5000, &Ok(()));
        assert_eq!(space.full_for(), Some(Duration::from_secs(20)));
        space.record(OPLOG, 4000, &Ok(()));
        assert_eq!(space.full_for(), None);

        space.record::<()>(OPLOG, 4000, &full());
        tokio::time::advance(OVER_AFTER).await;
        assert_eq!(space.full_for(), None);
        space.record::<()>(OPLOG, 4000, &full());
        assert_eq!(space.full_for(), Some(Duration::ZERO), "it is another time");
    }
}
