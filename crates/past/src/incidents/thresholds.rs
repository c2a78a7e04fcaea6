//! The thresholds that several steps of the search for incidents share. Those of a single rule stand in the file of that rule.
//!
//! They are estimates of how applications, scripts and people behave. `tests/applications` shows the effect of changing one.

use crate::time::Millis;

// Counts, from small to large.

/// One request of an application makes up to this many changes of a kind.
pub(super) const CHANGES_PER_REQUEST: u64 = 2;
/// A mass change has at least this many documents.
pub(crate) const MASS_CHANGE: u64 = 10;
/// Fewer marks, commands or spurts than this are too few to show a pattern.
pub(super) const SAMPLE_MIN: usize = 10;
/// A change of this many documents is large, whatever the size of its collection.
pub(super) const LARGE_CHANGE: u64 = 100;

// Durations, from short to long. `activity::PAUSE` lies between `MARGIN` and `BATCH_PAUSE`.

/// The changes of a statement or a bulk write are at most this far apart. A client that waits for each reply is slower.
pub(super) const BULK_GAP: Millis = 5;
/// The next write of the same request follows within this time.
pub(super) const REQUEST_GAP: Millis = 50;
/// The changes of one statement are at most this far apart, even if the server stalls briefly or they differ in kind.
pub(crate) const STATEMENT_GAP: Millis = 250;
/// The window of an incident reaches this far beyond its first and its last change.
pub(super) const MARGIN: Millis = 1000;
/// A script pauses for up to this long between its batches. It is less than a minute, so that the runs of a job stay separate.
pub(super) const BATCH_PAUSE: Millis = 30_000;
/// The gap between changes that is assumed for a kind without a usual rate.
pub(super) const DEFAULT_GAP: Millis = 60_000;
/// A TTL index deletes a document within this time: the server starts a pass once a minute, which can take as long again.
pub(super) const TTL_DELAY: Millis = 120_000;

// Ratios.

/// A burst is a time whose changes fit this multiple of the usual rate better than they fit the usual rate.
pub(super) const BURST_FACTOR: f64 = 5.0;

/// Whether `part` is at least nine tenths of `whole`. The last tenth allows for ordinary writes amid those of an action.
pub(super) fn is_nearly_all(part: u64, whole: u64) -> bool {
    10 * part >= 9 * whole
}
