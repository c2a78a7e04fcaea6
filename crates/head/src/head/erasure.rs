//! Gives collections their turns to erase; see [`headwater_model::erasure`]. The next compaction of such a collection is full.

use headwater_model::erasure::ErasurePeriod;

use super::Head;
use crate::collection::{Collection, stack_is_settled};

/// Up to which times the turns were given, and taken. Both are `None` until turns begin to count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turns {
    given_until_ms: Option<i64>,
    /// It lags while a collection awaits its compaction.
    taken_until_ms: Option<i64>,
}

impl Turns {
    pub(super) fn done_until(ms: Option<i64>) -> Turns {
        Turns {
            given_until_ms: ms,
            taken_until_ms: ms,
        }
    }
}

impl Head {
    fn awaits_erasure(&self) -> bool {
        self.collections.values().any(Collection::awaits_erasure)
    }

    /// See [`crate::Image::erased_until_ms`].
    pub(super) fn erased_until_ms(&self) -> Option<i64> {
        if self.awaits_erasure() {
            self.erasure.taken_until_ms
        } else {
            self.erasure.given_until_ms
        }
    }

    /// Gives the turns that have come since the last call, once all earlier ones were taken. The first call only begins to count,
    /// so an upgrade rewrites nothing at once.
    pub fn give_erasure_turns(&mut self, period: ErasurePeriod, now_ms: i64) {
        if self.awaits_erasure() {
            return;
        }

        let since_ms = self.erasure.given_until_ms.unwrap_or(now_ms);
        self.erasure = Turns {
            given_until_ms: Some(now_ms),
            taken_until_ms: Some(since_ms),
        };
        for collection in self.collections.values_mut() {
            let has_changes = !stack_is_settled(&collection.layers);
            collection.has_erasure_turn =
                has_changes && period.has_turn(&collection.uuid().to_string(), since_ms, now_ms);
        }
    }

    /// The raw bytes of the collections whose turns wait; `None` if there are none.
    pub fn bytes_awaiting_erasure(&self) -> Option<u64> {
        let waiting = self
            .collections
            .values()
            .filter(|collection| collection.awaits_erasure());
        let layers = waiting.flat_map(|collection| &collection.layers);
        layers.map(|layer| layer.root.bytes).reduce(u64::saturating_add)
    }

    /// Takes back the turns that wait. The next call of [`Head::give_erasure_turns`] gives them again.
    pub fn postpone_erasure(&mut self) {
        self.erasure = Turns::done_until(self.erased_until_ms());
        for collection in self.collections.values_mut() {
            collection.has_erasure_turn = false;
        }
    }
}
