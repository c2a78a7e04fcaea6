//! Limits how long the tail waits for an unreachable member (a *peer*) that may have oplog entries which its own server has lost.
//!
//! The deadline outlasts errors and streams, or an unsteady source would prolong the wait for ever.

use std::sync::Arc;
use std::time::Duration;

use headwater_model::Optime;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long entries do not count as lost while a peer that may have them cannot be asked. It covers a restart of that peer. A
/// firewall may hide it for good, and nothing is backed up meanwhile.
const PEERS_ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// The entry that only such a peer may have, and since when. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerWait(Arc<Mutex<Option<(Optime, Instant)>>>);

impl PeerWait {
    /// Begins or continues the wait for an entry. Returns whether time is left.
    pub fn keep_waiting(&self, entry: Optime, now: Instant) -> bool {
        let mut wait = self.0.lock();
        let since = match *wait {
            Some((awaited, since)) if awaited == entry => since,
            _ => now,
        };
        *wait = Some((entry, since));
        now < since + PEERS_ANSWER_WITHIN
    }

    pub fn end(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::*;

    #[test]
    fn the_wait_begins_again_only_after_its_end_or_for_another_entry() {
        let entry = |seconds| Optime::new(Ts::new(seconds, 1), 1);
        let began = Instant::now();
        let wait = PeerWait::default();
        let of_next_stream = wait.clone();
        assert!(wait.keep_waiting(entry(1), began));
        assert!(!of_next_stream.keep_waiting(entry(1), began + PEERS_ANSWER_WITHIN));
        assert!(wait.keep_waiting(entry(2), began + PEERS_ANSWER_WITHIN));

        wait.end();
        assert!(wait.keep_waiting(entry(2), began + 2 * PEERS_ANSWER_WITHIN));
    }
}
