//! Times in milliseconds, which are finer than the seconds of an oplog position. Pure.

use headwater_model::Ts;

/// Changes further apart belong to different bursts. One statement on a busy server can stall for a few seconds.
pub(crate) const PAUSE: Millis = 5000;

/// A time or a duration in milliseconds.
pub(crate) type Millis = i64;

/// The time at which the second of a position begins.
pub(crate) fn millis(at: Ts) -> Millis {
    Millis::from(at.seconds()) * 1000
}
