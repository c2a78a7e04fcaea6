//! What a pack store reports about itself.

/// Figures of a pack store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackStats {
    /// Readable packs.
    pub packs: u64,
    /// Durable blocks.
    pub blocks: u64,
    /// Raw bytes of the durable blocks.
    pub raw_bytes: u64,
    /// Stored bytes of the durable blocks.
    pub stored_bytes: u64,
    /// Blocks put since the store was opened, also those that it had already.
    pub blocks_put: u64,
    /// Blocks made durable since the store was opened.
    pub blocks_written: u64,
    /// Stored bytes of the blocks made durable since the store was opened.
    pub stored_bytes_written: u64,
    /// Blocks read from the store since it was opened.
    pub blocks_read: u64,
    /// Blocks put but not durable yet.
    pub pending_blocks: u64,
    /// Memory the index takes, in bytes.
    pub index_memory: u64,
}
