//! How much work a process runs at once. Every number that follows the size of the machine is derived here.
//!
//! A process uses one core for each [`BYTES_PER_CORE`] of its memory, so the buffers that grow with the cores fit its limit. Buffers
//! that only bridge the latency of a store follow the memory alone, and are filled only while that store makes work wait.

use crate::limits::{self, MIB};

/// The memory that a process needs for each core that it uses. The writer of data directories comes closest, with the largest documents.
pub const BYTES_PER_CORE: usize = 256 * MIB;

/// The cores that a process uses, and its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parallelism {
    cores: usize,
    memory_bytes: usize,
}

impl Default for Parallelism {
    /// A small machine.
    fn default() -> Self {
        Parallelism::new(2, 2048 * MIB)
    }
}

impl Parallelism {
    /// The parallelism of a process that may use so many cores and so much memory. Little memory still leaves it two cores, since the
    /// least memory that the manual asks for includes their buffers.
    pub fn new(cores: usize, memory_bytes: usize) -> Parallelism {
        let affordable = (memory_bytes / BYTES_PER_CORE).max(2);
        Parallelism {
            cores: cores.clamp(1, affordable),
            memory_bytes,
        }
    }

    /// The threads that compress, decompress or verify blocks at once.
    pub fn cores(self) -> usize {
        self.cores
    }

    /// The memory that the process plans with.
    pub fn memory_bytes(self) -> usize {
        self.memory_bytes
    }

    /// How many buffers of this size fit into a sixteenth of the memory. A process has at most five such kinds of buffers.
    fn buffers_of(self, bytes: usize) -> usize {
        self.memory_bytes / 16 / bytes
    }

    /// The length of a queue between two threads, in items of about a mebibyte. It covers a pause of either while all cores work.
    pub fn queue_length(self) -> usize {
        (2 * self.cores).clamp(4, 64)
    }

    /// Threads for actors that work on data. With a single one, every replica set would wait for the busiest.
    pub fn data_lanes(self) -> usize {
        self.cores.max(2)
    }

    /// Threads that serve HTTP. One receives and stores as many slices as two or three cores verify.
    pub fn http_workers(self) -> usize {
        (self.cores / 2).clamp(2, 8)
    }

    /// Cuts of one scan that an agent compresses at once. One cursor does not feed more than sixteen cores.
    pub fn compressions_per_scan(self) -> usize {
        (2 * self.cores).clamp(4, 16)
    }

    /// Slices that all scans of an agent upload besides one each. So many carry 160 MB/s over connections of 5 MB/s.
    pub fn spare_uploads(self) -> usize {
        self.buffers_of(limits::SYNC_SLICE_TARGET_BYTES).min(32)
    }

    /// How often all scans of an agent together may widen their sorting windows by this size.
    pub fn spare_windows(self, window_bytes: usize) -> usize {
        self.buffers_of(window_bytes.max(1)).min(32)
    }

    /// Sync slices that a daemon verifies and stores at once: at most all that one agent uploads. Each takes twice its size.
    pub fn slices_stored(self) -> usize {
        self.buffers_of(limits::SYNC_SLICE_TARGET_BYTES).clamp(12, 36)
    }

    /// Packs that a process uploads to buckets besides the few of each replica set. A core fills them as fast as five slow
    /// connections carry them.
    pub fn spare_packs(self) -> usize {
        self.buffers_of(limits::PACK_TARGET_BYTES).min(5 * self.cores).min(64)
    }

    /// Runs of an initial sync that are built at once, and collections whose runs are joined. Each may hold four slices.
    pub fn runs_built(self) -> usize {
        (self.cores / 2).max(2)
    }

    /// Ranges of keys in which interleaved runs are merged at once. Each takes a core, and at most 32 MiB. Two more work while others
    /// wait for the store.
    pub fn ranges_merged(self) -> usize {
        self.cores + 2
    }

    /// Batches of leaves that the validation of a collection has begun besides the one that it waits for.
    pub fn batches_validated(self) -> usize {
        self.cores.clamp(8, 32)
    }

    /// Ranges of one collection that a restore decodes at once.
    pub fn ranges_decoded(self) -> usize {
        (2 * self.cores).max(4)
    }

    /// The leaves that all restores of a process read ahead, by their size before compression. Two cores need about half of the least
    /// value behind connections of 5 MB/s.
    pub fn read_ahead_bytes(self) -> usize {
        let wanted = self.cores.max(8) * limits::READ_AHEAD_BYTES as usize;
        wanted.min(self.memory_bytes / 8)
    }

    /// Members of a cluster that a restore opens at once. Each may hold a memtable, and reads 16 MiB of oplog ahead.
    pub fn members_opened(self) -> usize {
        (self.memory_bytes / BYTES_PER_CORE).clamp(2, 32)
    }

    /// Shards that a restore loads at once. Each holds up to 200 MiB of batches, and its target takes ten times our processor time.
    pub fn shards_loaded(self) -> usize {
        (self.memory_bytes / (1024 * MIB)).min(8 * self.cores).clamp(2, 32)
    }

    /// Collections that the writer of a data directory has open: it receives one, and writes the indexes of the others. Each takes up
    /// to four times [`limits::DBPATH_SORT_BYTES`].
    pub fn collections_written(self) -> usize {
        (self.cores / 4).max(1)
    }

    /// The bytes of one file of a dump that are being written.
    pub fn file_write_bytes(self) -> usize {
        self.cores.min(16) * MIB
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: usize = 1024 * MIB;

    fn machines() -> impl Iterator<Item = Parallelism> {
        let memories = [GIB, 2 * GIB, 3 * GIB, 8 * GIB, 64 * GIB, 1024 * GIB];
        let of_memory = |memory| [1, 2, 3, 4, 16, 64, 512].map(|cores| Parallelism::new(cores, memory));
        memories.into_iter().flat_map(of_memory)
    }

    #[test]
    fn a_container_with_little_memory_uses_few_of_the_cores_that_it_sees() {
        let cores = [0, 256 * MIB, GIB, 4 * GIB, 64 * GIB].map(|memory| Parallelism::new(64, memory).cores());
        assert_eq!(cores, [2, 2, 4, 16, 64]);
        assert_eq!([0, 1].map(|cores| Parallelism::new(cores, GIB).cores()), [1, 1]);
    }

    #[test]
    fn the_writer_of_data_directories_fits_its_memory_with_the_largest_keys_and_documents() {
        for machine in machines() {
            let batch = limits::DBPATH_BATCH_KEYS_BYTES.usual() + 2 * limits::DOCUMENT_MAX_BYTES;
            let writes = machine.cores().min(8) * limits::DOCUMENT_MAX_BYTES;
            let sorts = machine.collections_written() * 4 * limits::DBPATH_SORT_BYTES.usual();
            let worst = (machine.queue_length() + 2) * batch + writes + sorts;
            assert!(worst <= machine.memory_bytes(), "{machine:?}: {worst}");
        }
    }

    #[test]
    fn an_initial_sync_leaves_half_of_the_memory_to_the_rest_of_a_daemon() {
        for machine in machines() {
            let slices = machine.slices_stored() * 2 * limits::SYNC_SLICE_TARGET_BYTES;
            let runs = machine.runs_built() * limits::BUILD_RUN_SLICES as usize * limits::SYNC_SLICE_MAX_BYTES;
            let merges = machine.ranges_merged() * 32 * MIB;
            let packs = machine.spare_packs() * limits::PACK_TARGET_BYTES;

            // The ranges are merged after the last slice has arrived.
            let worst = (slices + runs).max(merges) + packs;
            assert!(worst <= machine.memory_bytes() / 2, "{machine:?}: {worst}");
        }
    }

    #[test]
    fn shards_are_loaded_side_by_side_as_far_as_the_daemon_allows() {
        let machines = [(2, 512 * MIB), (2, 8 * GIB), (2, 64 * GIB), (16, 64 * GIB)];
        let shards = machines.map(|(cores, memory)| Parallelism::new(cores, memory).shards_loaded());
        assert_eq!(shards, [2, 8, 16, 32]);
    }
}
