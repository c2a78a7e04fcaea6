//! Virtual time, and clocks that are wrong.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use headwater_host::WallClock;
use tokio::time::Instant;

use crate::entropy::BEGIN_SECONDS;

thread_local! {
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    static SKIPPED_MS: Cell<u64> = const { Cell::new(0) };
    static JUMPED_MS: Cell<i64> = const { Cell::new(0) };
    static LATEST_SHOWN_MS: Cell<i64> = const { Cell::new(0) };
}

/// Starts the virtual time of a world.
pub fn begin() {
    BEGAN.set(Some(Instant::now()));
    SKIPPED_MS.set(0);
    JUMPED_MS.set(0);
    LATEST_SHOWN_MS.set(0);
}

/// Lets time pass in which every process runs, and nothing happens.
pub fn skip(span: Duration) {
    SKIPPED_MS.set(SKIPPED_MS.get() + u64::try_from(span.as_millis()).unwrap_or(0));
}

/// Sets every clock of the world forward or back, as a wrong time server does. No time passes.
pub fn jump_all(by_ms: i64) {
    JUMPED_MS.set(JUMPED_MS.get() + by_ms);
}

/// The time that the time server tells all machines, in milliseconds since 1970.
pub fn served_ms() -> i64 {
    true_ms() + JUMPED_MS.get()
}

/// Ends the virtual time of a world, which exists only within its runtime.
pub fn end() {
    BEGAN.set(None);
}

/// Virtual milliseconds since the world began.
pub fn elapsed_ms() -> u64 {
    BEGAN.get().map_or(0, |began| {
        SKIPPED_MS.get() + u64::try_from(began.elapsed().as_millis()).unwrap_or(0)
    })
}

/// The latest time that any clock has shown, in milliseconds since 1970.
pub fn latest_shown_ms() -> i64 {
    LATEST_SHOWN_MS.get()
}

/// The correct time, in milliseconds since 1970.
pub fn true_ms() -> i64 {
    BEGIN_SECONDS * 1000 + i64::try_from(elapsed_ms()).unwrap_or(i64::MAX)
}

/// The clock of a machine, which drifts and can be set. Clones are the same clock.
#[derive(Clone, Debug, Default)]
pub struct Clock(Arc<ClockState>);

#[derive(Debug, Default)]
struct ClockState {
    offset_ms: AtomicI64,
    drift_ppm: AtomicI64,
}

impl Clock {
    /// A clock that gains `drift_ppm` microseconds a second and is `offset_ms` ahead.
    pub fn new(offset_ms: i64, drift_ppm: i64) -> Self {
        let clock = Clock::default();
        clock.0.offset_ms.store(offset_ms, Ordering::Relaxed);
        clock.0.drift_ppm.store(drift_ppm, Ordering::Relaxed);
        clock
    }

    /// Sets the clock forward, or back.
    pub fn jump(&self, by_ms: i64) {
        self.0.offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl WallClock for Clock {
    fn now_ms(&self) -> i64 {
        let elapsed = i64::try_from(elapsed_ms()).unwrap_or(i64::MAX);
        let drift = elapsed / 1000 * self.0.drift_ppm.load(Ordering::Relaxed) / 1000;
        let shown = served_ms() + drift + self.0.offset_ms.load(Ordering::Relaxed);
        LATEST_SHOWN_MS.set(LATEST_SHOWN_MS.get().max(shown));
        shown
    }

    fn running_time(&self) -> Duration {
        Duration::from_millis(elapsed_ms())
    }
}
