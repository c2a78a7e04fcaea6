//! The room for further packs that a store borrows from its process while a bucket is slow to take them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_host::Host;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What one store has borrowed.
pub struct SparePacks {
    of_process: Arc<Semaphore>,
    borrowed: Arc<AtomicUsize>,
}

/// The room for one pack, until it is dropped.
pub struct Borrowed {
    _permit: OwnedSemaphorePermit,
    count: Arc<AtomicUsize>,
}

impl SparePacks {
    pub fn new(host: &Host) -> SparePacks {
        SparePacks {
            of_process: host.resources.spare_packs.clone(),
            borrowed: Arc::default(),
        }
    }

    pub fn borrowed(&self) -> usize {
        self.borrowed.load(Ordering::Relaxed)
    }

    pub fn try_borrow(&self) -> Option<Borrowed> {
        let permit = self.of_process.clone().try_acquire_owned().ok()?;
        self.borrowed.fetch_add(1, Ordering::Relaxed);
        Some(Borrowed {
            _permit: permit,
            count: self.borrowed.clone(),
        })
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}
