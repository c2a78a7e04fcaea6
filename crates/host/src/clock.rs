//! The wall clock.

/// The wall clock. It may stop or jump in either direction, so correctness must not depend on it: it is for schedules
/// and for display.
pub trait WallClock: Send + Sync {
    /// Milliseconds since 1970, UTC.
    fn now_ms(&self) -> i64;
}
