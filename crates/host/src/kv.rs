//! A small durable key-value store: ordered keys, atomic batches, and an explicit flush. It has a node's local state, and is
//! called its *disk*, since *store* means where the backups are.

use std::ops::Range;

use futures::future::BoxFuture;
use headwater_model::limits;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// One step of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key.
    Put {
        /// At most [`limits::KV_KEY_MAX_BYTES`].
        key: Vec<u8>,
        /// At most [`limits::KV_VALUE_MAX_BYTES`].
        value: Vec<u8>,
    },
    /// Removes a key; it is no error if there is none.
    Delete {
        /// The key.
        key: Vec<u8>,
    },
}

impl Op {
    /// Sets a key.
    pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Op {
        Op::Put {
            key: key.into(),
            value: value.into(),
        }
    }

    /// Removes a key.
    pub fn delete(key: impl Into<Vec<u8>>) -> Op {
        Op::Delete { key: key.into() }
    }
}

/// An error of a disk.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// Nothing was written. Split the value.
    #[error("a {what} of {bytes} bytes exceeds the limit of {max}; nothing was written")]
    TooLarge {
        /// `key` or `value`.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The disk could not be opened.
    #[error("cannot open {path}: {reason}")]
    Open {
        /// The directory.
        path: String,
        /// The system's error message.
        reason: String,
    },
    /// Durable data are missing or were changed.
    #[error("the local state in {path} is damaged: {reason}; move the directory away, and rejoin with an empty one")]
    Damaged {
        /// The directory.
        path: String,
        /// What is missing.
        reason: String,
    },
    /// The disk failed. It is unknown which unflushed batches are durable: end the process and open the disk again.
    #[error("the disk failed at {during}: {reason}; writes since the last flush may be lost")]
    Failed {
        /// `read`, `write` or `flush`.
        during: &'static str,
        /// The system's error message.
        reason: String,
    },
}

/// A durable ordered map of byte strings.
///
/// - `write` is atomic, and visible to every read that begins after it returned; it is *not* durable.
/// - `flush` is a barrier: once it returned `Ok`, every batch whose `write` had returned before `flush` was called
///   survives a crash of the process and a power failure.
/// - After a crash the surviving batches are an exact prefix of the written ones.
/// - Damage is never silent: a disk that lacks durable data is not opened, or a read fails.
/// - After `Failed` from `write` or `flush` the state of the disk is unknown, and a retry proves nothing.
///
/// Reads and writes work on memory and may block for a moment; `flush` does not block an async thread.
pub trait Kv: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// The first `limit` pairs with `range.start <= key < range.end`, in order of keys.
    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError>;

    /// The last pair with `range.start <= key < range.end`.
    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError>;

    /// Applies all steps in order, or none.
    fn write(&self, batch: Vec<Op>) -> Result<(), KvError>;

    /// Makes everything written so far durable.
    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>>;
}

/// Rejects a batch with a key or value beyond the limits. Every implementation of [`Kv::write`] calls it.
pub fn check(batch: &[Op]) -> Result<(), KvError> {
    let fits = |what, bytes, max| {
        if bytes <= max {
            Ok(())
        } else {
            Err(KvError::TooLarge { what, bytes, max })
        }
    };
    batch.iter().try_for_each(|op| match op {
        Op::Put { key, value } => {
            fits("key", key.len(), limits::KV_KEY_MAX_BYTES)?;
            fits("value", value.len(), limits::KV_VALUE_MAX_BYTES)
        }
        Op::Delete { key } => fits("key", key.len(), limits::KV_KEY_MAX_BYTES),
    })
}
