//! What one step of a follower may hold in memory, and send at once.

use super::{MIB, Threshold};

/// A step ends early once its changes take this much. As much again may be left of earlier steps.
pub const CHANGES_BYTES: Threshold = Threshold::new("CHANGES_BYTES", 32 * MIB, 8 << 10);
/// The shards divide that into at most so many shares, so that the only busy one of many does not force tiny steps.
pub const SHARES_MAX: usize = 8;
/// The changes of this many steps are flushed together, since a lookup visits a table for each.
pub const STEPS_IN_MEMORY: u32 = 64;
/// A step compares its end with those of this many unfinished ones, which are all open meanwhile. After more, it compares digests.
pub const ABANDONED_MAX: usize = 4;
/// The documents that a step reads from its target with one command, and then writes. The round trip no longer matters then.
pub const BATCH_DOCUMENTS: usize = 1000;
/// The documents of a clustered collection that a writer requests at once. Each may have 16 MiB.
pub const SINGLE_READS: usize = 8;
/// The transactions that run at once, as many as the writers of a restore.
pub const WRITERS: usize = 4;
/// A check of the claim that took longer than this is repeated. Another daemon needs longer to replace a frozen one.
pub const CHECK_FRESH_MS: u64 = 1000;
/// After so many slow checks, it is the target that is slow.
pub const CHECK_ATTEMPTS: u32 = 3;
