//! What depends on the number of an agent's streams: how often they poll and send no-ops, and how many files they need.
//!
//! An idle MongoDB writes a periodic no-op to its oplog. Sending each at once would cost the store a write for every stream, so
//! an agent with many streams *holds* a few and sends them together.

use std::time::Duration;

use headwater_model::limits;

use crate::settings::AgentSettings;

/// Connections of an agent to a replica set of three members: two monitors for each member, the tail, the poll, and four
/// for an initial sync.
const FILES_PER_STREAM: u64 = 12;
/// The other files of an agent: `SERVICE_CALLS_AT_ONCE` for each of four kinds of call, for the idle connections to each
/// of two other daemons, and as a reserve.
const AGENT_OWN_FILES: u64 = 448;
/// The most no-ops of an idle source that wait for the next one. The lag then reaches about half of the shortest `alerts.oplogLag`.
const HELD_NOOPS_MAX: usize = 2;

/// The polls of many idle streams begin together at these ticks of the clock, so that threads wake less often.
/// A tick has 50 polls of 1000 streams, which is within [`limits::SERVICE_CALLS_AT_ONCE`] even without batches.
const TICK_MS: u64 = 100;
/// How long a batch waits for more reports. Its answer should arrive within the tick, or the streams would miss their next one.
pub const BATCH_OPEN_FOR: Duration = Duration::from_millis(TICK_MS / 2);
/// How much later than its period a no-op may arrive, and still join those that wait for it.
const NOOP_LATE_BY: Duration = Duration::from_secs(1);

/// How long a stream waits after a poll that brought no work. Each poll costs the agent, the service and the source.
pub fn idle_poll_pause(streams: usize, usual: Duration, now_ms: i64) -> Duration {
    let shared_ms = streams as u64 * 1000 / limits::IDLE_POLLS_PER_SECOND;
    let longest_ms = shared_ms.min(limits::IDLE_POLL_PAUSE_MAX_MS);
    // The pause is shortened so that it ends at a tick.
    let past_tick_ms = (now_ms.unsigned_abs() + longest_ms) % TICK_MS;
    usual.max(Duration::from_millis(longest_ms.saturating_sub(past_tick_ms)))
}

/// Whether idle streams send their reports in batches: only if they are so many that they poll together.
pub fn batches_polls(streams: usize, usual: Duration) -> bool {
    idle_poll_pause(streams, usual, 0) > usual
}

/// How long the no-op of an idle source waits for those that follow it; `None` if the streams are too few for that.
pub fn noop_wait(streams: usize, settings: &AgentSettings) -> Option<Duration> {
    let held = (streams / settings.streams_per_held_noop).min(HELD_NOOPS_MAX);
    (held > 0).then(|| settings.noops_every * held as u32 + NOOP_LATE_BY)
}

/// A warning with its fix, if so many streams may need more open files than `limit`.
pub fn lack_of_files(streams: usize, limit: u64) -> Option<String> {
    let needed = AGENT_OWN_FILES + streams as u64 * FILES_PER_STREAM;
    if needed <= limit {
        return None;
    }
    Some(format!(
        "this agent may open only {limit} files, but may need {needed} for its {streams} replica sets: {}",
        limits::OPEN_FILES_CURE
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_streams_poll_less_often() {
        let pause = |streams| idle_poll_pause(streams, Duration::from_millis(500), 0).as_millis();
        assert_eq!([0, 125, 250, 500, 4096].map(pause), [500, 500, 1000, 2000, 2000]);
    }

    #[test]
    fn only_many_streams_poll_together() {
        let next = |streams, now| now + idle_poll_pause(streams, Duration::from_millis(500), now).as_millis() as i64;
        assert_eq!([7, 99, 101].map(|now| next(1000, now)), [2000, 2000, 2100]);
        assert_eq!([7, 99, 101].map(|now| next(1, now)), [507, 599, 601]);
        let batches = |streams| batches_polls(streams, Duration::from_millis(500));
        assert_eq!([1, 149, 150].map(batches), [false, false, true]);
    }

    #[test]
    fn only_many_streams_hold_noops() {
        let settings = AgentSettings::new(Vec::new(), "key", "agent");
        let wait = |streams| noop_wait(streams, &settings).map(|wait| wait.as_secs());
        assert_eq!([399, 400, 800, 4096].map(wait), [None, Some(11), Some(21), Some(21)]);
    }

    #[test]
    fn a_low_limit_of_files_is_named_with_the_need_and_the_cure() {
        assert_eq!(lack_of_files(48, 1024), None);
        let warning = lack_of_files(1000, 4096).unwrap();
        assert!(
            warning.contains("need 12448") && warning.contains("LimitNOFILE"),
            "{warning}"
        );
    }
}
