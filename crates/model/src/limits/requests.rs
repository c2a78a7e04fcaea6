//! How long work may wait in order to save requests to the store. At Amazon, one write or listing a minute costs $0.22 a month.

/// The most that `store.oplogInterval` may ask for. Slices then cost no more than the markers do.
pub const OPLOG_INTERVAL_MAX_MS: u64 = 60_000;
/// How long a periodic no-op of the source waits for later ones. Six of them, which is a minute, then share a slice.
pub const NOOP_WAIT_MS: u64 = 55_000;
/// How much the lag may exceed the time for which entries wait: the entry before them can be 20 seconds older, and the
/// slice must still be stored.
pub const LAG_BEYOND_WAIT_SECONDS: u64 = 35;
/// Upkeep that has little to do waits for so many of its intervals on a store that bills requests. A recovery image, its
/// catalog and its removal take about twelve writes and listings.
pub const QUIET_INTERVALS: u32 = 15;
/// A recovery image waits only while a new owner would replay fewer slices than a busy source sends in half a minute…
pub const QUIET_SLICES: u64 = 60;
/// …and fewer bytes of entries than one full slice has.
pub const QUIET_BYTES: usize = super::OPLOG_SLICE_TARGET_BYTES;
