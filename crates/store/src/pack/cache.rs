//! Raw blocks in memory; the least recently used one is removed first.

use bytes::Bytes;
use headwater_host::memory_pool::{MemoryPool, PoolShare};
use headwater_model::BlockId;
use lru::LruCache;

/// The approximate memory for a cached block besides its bytes: its entry in the map and in the list.
const OVERHEAD: usize = 160;

/// A cache bounded by bytes.
pub struct BlockCache {
    limit: usize,
    bytes: usize,
    share: PoolShare,
    blocks: LruCache<BlockId, Bytes>,
}

impl BlockCache {
    /// An empty cache that never holds more than `limit` bytes.
    pub fn new(limit: usize) -> Self {
        BlockCache {
            limit,
            bytes: 0,
            share: MemoryPool::new(limit).join(),
            blocks: LruCache::unbounded(),
        }
    }

    /// From now on the cache also keeps to its part of a pool.
    pub fn join(&mut self, pool: &MemoryPool) {
        self.share = pool.join();
    }

    /// Returns a cached block, which then counts as used.
    pub fn get(&mut self, id: &BlockId) -> Option<Bytes> {
        self.blocks.get(id).cloned()
    }

    /// Caches a block, unless it alone would take more than an eighth of the cache.
    pub fn insert(&mut self, id: BlockId, bytes: Bytes) {
        let cost = bytes.len() + OVERHEAD;
        if cost > self.limit / 8 || self.blocks.contains(&id) {
            return;
        }
        self.bytes += cost;
        self.blocks.put(id, bytes);

        let limit = self.limit.min(self.share.allowance());
        while self.bytes > limit
            && let Some((_, oldest)) = self.blocks.pop_lru()
        {
            self.bytes -= oldest.len() + OVERHEAD;
        }
        self.share.record(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u8) -> BlockId {
        BlockId([n; 32])
    }

    #[test]
    fn the_block_used_longest_ago_goes_first_and_the_bound_holds() {
        let mut cache = BlockCache::new(8 * 1000);
        for n in 0..8 {
            cache.insert(id(n), vec![n; 1000 - OVERHEAD].into());
        }
        assert!(cache.get(&id(0)).is_some());
        cache.insert(id(8), vec![8; 1000 - OVERHEAD].into());
        assert!(cache.get(&id(0)).is_some());
        assert!(cache.get(&id(1)).is_none());
        assert_eq!(cache.bytes, 8000);
    }

    #[test]
    fn one_large_block_does_not_push_out_the_others() {
        let mut cache = BlockCache::new(8 * 1000);
        cache.insert(id(1), vec![1; 10].into());
        cache.insert(id(2), vec![2; 1001].into());
        assert!(cache.get(&id(1)).is_some());
        assert!(cache.get(&id(2)).is_none());
    }

    #[test]
    fn busy_caches_together_keep_to_their_pool() {
        let pool = MemoryPool::new(20_000);
        let mut caches: Vec<_> = (0..10).map(|_| BlockCache::new(8000)).collect();
        caches.iter_mut().for_each(|cache| cache.join(&pool));
        for n in 0..20 {
            for cache in &mut caches {
                cache.insert(id(n), vec![n; 1000 - OVERHEAD].into());
            }
        }
        assert_eq!(caches.iter().map(|cache| cache.bytes).sum::<usize>(), 20_000);
    }
}
