//! What the caller learns: while the writer runs, and at its end.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde::Serialize;

use crate::error::{Error, Result};
use crate::seed::Seed;

/// Connects a running writer with another thread.
#[derive(Debug, Default)]
pub struct Watch {
    bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Watch {
    /// The bytes of the documents that were written.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Makes the writer end soon.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Counts written documents by their bytes.
    pub fn advance(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.is_cancelled.load(Relaxed) {
            Err(Error::Cancelled)
        } else {
            Ok(())
        }
    }
}

/// One directory.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Written {
    /// Where it is.
    pub path: PathBuf,
    /// The replica set whose members start on it.
    pub replica_set: Option<Seed>,
    /// The releases of MongoDB that start on it.
    pub servers: &'static [&'static str],
    /// The versions of ICU that its collations name. A server with another one does not start.
    pub collation_versions: BTreeSet<String>,
    /// The documents, without those that servers keep for themselves.
    pub documents: u64,
    /// Their bytes of BSON.
    pub bytes: u64,
    /// The bytes of all tables.
    pub file_bytes: u64,
    /// The indexes that it lacks.
    pub unwritten_indexes: Vec<UnwrittenIndex>,
}

/// An index that a directory lacks.
#[derive(Clone, Debug, Serialize)]
pub struct UnwrittenIndex {
    /// Its collection.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether it is unique: it rejects no duplicate until it is built.
    pub unique: bool,
    /// Why it was not written.
    pub reason: String,
    /// Who builds it.
    pub built_by: Builder,
}

/// Who builds an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Builder {
    /// The server, before it accepts connections. It does so for `_id` only.
    Start,
    /// The members of the replica set, in the background.
    Members,
    /// The user, with the file [`crate::PENDING_INDEXES`].
    Command,
    /// It cannot be built for these documents.
    Nobody,
}
