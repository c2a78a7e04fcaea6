//! Limits the memory for messages and documents: of each holder, and of all together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use headwater_model::{limits, readable};

use crate::error::{Code, Error, Result};

/// The bytes in use.
#[derive(Clone, Default)]
pub struct MemoryTracker(Arc<AtomicUsize>);

/// Bytes that count as used until this is dropped.
pub struct Reservation {
    memory: MemoryTracker,
    bytes: usize,
}

impl MemoryTracker {
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let mut reservation = Reservation {
            memory: self.clone(),
            bytes: 0,
        };
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// The same bytes, counted as long as any part of them is in use.
    pub fn track(&self, bytes: Bytes) -> Result<Bytes> {
        Ok(Bytes::from_owner(TrackedBytes {
            _reservation: self.reserve(bytes.len())?,
            bytes,
        }))
    }
}

impl Reservation {
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        self.grow(bytes.saturating_sub(self.bytes))
    }

    pub fn grow(&mut self, more: usize) -> Result<()> {
        // The bytes count even after an error, until the reservation is dropped.
        self.bytes += more;
        let total = self.memory.0.fetch_add(more, Ordering::Relaxed) + more;

        if self.bytes > limits::PAST_MEMORY_MAX_BYTES {
            let advice = "add a limit, or filter and project before it";
            return Err(limit_error("a stage needs", limits::PAST_MEMORY_MAX_BYTES, advice));
        }
        if total > limits::OPEN_MEMORY_MAX_BYTES {
            return Err(limit_error(
                "all queries need",
                limits::OPEN_MEMORY_MAX_BYTES,
                "close other cursors",
            ));
        }
        Ok(())
    }
}

fn limit_error(holder: &str, limit: usize, advice: &str) -> Error {
    let limit = readable::bytes(limit as u64);
    Code::ExceededMemoryLimit.because(format!("{holder} more than {limit} of memory: {advice}"))
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct TrackedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
