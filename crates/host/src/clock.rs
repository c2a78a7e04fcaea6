//! The wall clock.

use std::time::Duration;

/// The wall clock. It may stop or jump in either direction, so correctness must not depend on it: it is for schedules
/// and for display.
pub trait WallClock: Send + Sync {
    /// Milliseconds since 1970, UTC.
    fn now_ms(&self) -> i64;

    /// The time that has really passed since some moment, however the clock was set. Unlike the timers, it includes the days
    /// that a simulation skips.
    fn running_time(&self) -> Duration;
}
