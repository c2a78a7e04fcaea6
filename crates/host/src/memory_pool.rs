//! Memory that buffers share. Nobody waits for it: each buffer learns how large it may be, and shrinks by itself.

use std::sync::Arc;

use parking_lot::Mutex;

/// The pool. Cheap to clone.
#[derive(Clone)]
pub struct MemoryPool {
    bytes: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Usage {
    bytes: usize,
    buffers: usize,
}

/// The part of one buffer, until it is dropped.
pub struct PoolShare {
    pool: MemoryPool,
    bytes: usize,
}

impl MemoryPool {
    /// A pool of so many bytes.
    pub fn new(bytes: usize) -> MemoryPool {
        MemoryPool {
            bytes,
            usage: Arc::default(),
        }
    }

    /// Adds an empty buffer.
    pub fn join(&self) -> PoolShare {
        self.usage.lock().buffers += 1;
        PoolShare {
            pool: self.clone(),
            bytes: 0,
        }
    }
}

impl PoolShare {
    /// Records the size of the buffer.
    pub fn record(&mut self, bytes: usize) {
        let mut usage = self.pool.usage.lock();
        usage.bytes = usage.bytes - self.bytes + bytes;
        self.bytes = bytes;
    }

    /// How large the buffer may be: what the others leave, and at least an equal part. A buffer shrinks only when it is
    /// used, so all together can take about twice the pool.
    pub fn allowance(&self) -> usize {
        let usage = self.pool.usage.lock();
        let left = self.pool.bytes.saturating_sub(usage.bytes - self.bytes);
        left.max(self.pool.bytes / usage.buffers)
    }
}

impl Drop for PoolShare {
    fn drop(&mut self) {
        self.record(0);
        self.pool.usage.lock().buffers -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_gets_what_is_unused_and_gives_it_back_when_another_grows() {
        let pool = MemoryPool::new(100);
        let mut first = pool.join();
        let mut second = pool.join();
        first.record(100);
        assert_eq!([first.allowance(), second.allowance()], [100, 50]);

        second.record(30);
        assert_eq!(first.allowance(), 70);

        drop(first);
        assert_eq!(second.allowance(), 100);
    }
}
