//! Logs requests whose key does not work. Anybody can send those, so they stay out of the control state, and their lines have a
//! limit.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use headwater_protocol::access::{is_complete_key, key_id};

use crate::access::{Access, hash};

/// A sender gets one line in this time.
const QUIET: Duration = Duration::from_secs(60);
/// The senders that are told apart: more than a large fleet has agents. All further ones count as one sender.
const SENDERS_MAX: usize = 256;

/// The id of a key, and the address that it came from.
type Sender = (Option<String>, Option<IpAddr>);

#[derive(Clone, Copy, Default)]
struct Lines {
    /// The running time before which the sender gets no line.
    quiet_until: Duration,
    /// The requests since its last line.
    requests: u64,
}

/// The senders that were logged lately.
#[derive(Default)]
pub(crate) struct RejectedKeys {
    senders: BTreeMap<Sender, Lines>,
    others: Lines,
}

impl RejectedKeys {
    /// Counts a request. If it gets a line, returns how many requests that line stands for.
    fn count(&mut self, sender: Sender, now: Duration) -> Option<u64> {
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&sender) {
            self.senders.retain(|_, lines| now < lines.quiet_until);
        }

        let has_room = self.senders.len() < SENDERS_MAX || self.senders.contains_key(&sender);
        let lines = if has_room {
            self.senders.entry(sender).or_default()
        } else {
            &mut self.others
        };

        lines.requests += 1;
        (now >= lines.quiet_until).then(|| {
            lines.quiet_until = now + QUIET;
            std::mem::take(&mut lines.requests)
        })
    }
}

impl Access {
    /// Logs a request with a key that [`Access::bearer`] does not accept.
    pub fn log_rejected_key(&self, key: &str, peer: Option<IpAddr>, what: &str) {
        // Of any other text no part is logged, since it may be somebody's password.
        let id = if is_complete_key(key) { key_id(key) } else { None };
        let state = self.ctx.control.state();
        let hash = hash(key);

        let expired = id.and_then(|id| state.keys.get(id)).filter(|known| known.hash == hash);
        let reason = match (expired, state.revoked_keys.get(&hash)) {
            (Some(expired), _) => format!("the key {} has expired", expired.name),
            (None, Some(revoked)) => format!("the key {} was revoked", revoked.name),
            (None, None) => "the key is unknown".to_owned(),
        };
        self.log_rejection(id, peer, what, &reason);
    }

    /// Logs a request of somebody who is not known, unless that sender had a line a moment ago.
    pub(crate) fn log_rejection(&self, key_id: Option<&str>, peer: Option<IpAddr>, what: &str, reason: &str) {
        let sender = (key_id.map(str::to_owned), peer);
        let now = self.ctx.host.clock.running_time();
        if let Some(count) = self.rejected_keys.lock().count(sender, now) {
            let peer = peer.map(tracing::field::display);
            tracing::warn!(target: "audit", key = key_id, peer, what, count, "rejected: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sender(number: usize) -> Sender {
        (Some(format!("{number:08x}")), Some([10, 0, 0, 1].into()))
    }

    #[test]
    fn a_sender_gets_one_line_a_minute_which_counts_its_requests() {
        let mut rejected = RejectedKeys::default();
        let lines = (0..=120).filter_map(|second| rejected.count(sender(1), Duration::from_secs(second)));
        assert_eq!(Vec::from_iter(lines), [1, 60, 60]);
        assert_eq!(rejected.count(sender(2), Duration::from_secs(120)), Some(1));
    }

    #[test]
    fn a_flood_of_senders_fills_neither_the_log_nor_the_memory() {
        let mut rejected = RejectedKeys::default();
        let lines = (0..10 * SENDERS_MAX).filter_map(|number| rejected.count(sender(number), Duration::ZERO));
        assert_eq!(lines.count(), SENDERS_MAX + 1);
        assert_eq!(rejected.senders.len(), SENDERS_MAX);
        assert_eq!(rejected.count(sender(usize::MAX), QUIET), Some(1));
    }
}
