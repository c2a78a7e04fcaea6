//! How agent and daemon divide the memory that they may use.

use super::MIB;

/// Without a limit, an agent plans with its machine's memory divided by this, since a database often runs there too.
pub const AGENT_PART_OF_MACHINE: usize = 4;
/// The least that an agent can plan with: one scan, one wide tail, and the program.
pub const AGENT_MIN_BYTES: usize = 256 * MIB;
/// An agent runs one scan for so much memory. A scan takes about 80 MiB, so all take a quarter.
pub const BYTES_PER_SCAN: usize = 320 * MIB;
/// An agent runs one wide tail for so much memory: an oplog tail with batches and slices of full size, which takes up to 48 MiB.
pub const BYTES_PER_WIDE_TAIL: usize = 256 * MIB;
/// An agent runs one read of a comparison for so much memory. Each holds a reply of up to 16 MiB.
pub const BYTES_PER_COMPARISON: usize = 256 * MIB;
/// The size of the batches and slices of a tail that is not wide. Such a tail holds about eight of them, so 50 take 200 MiB.
pub const NARROW_TAIL_BYTES: usize = MIB / 2;

/// The block caches of a daemon share its memory divided by this, and the memtables get as much. Either may take twice that for a
/// while, which leaves half for indexes, frames and restores.
pub const DAEMON_POOL_PART: usize = 8;
/// No memtable is flushed for lack of memory below this size, since tiny layers cost more merges than they save.
pub const MEMTABLE_MIN_BYTES: usize = 4 * MIB;
