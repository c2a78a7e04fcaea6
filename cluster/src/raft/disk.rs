//! Where Raft's records are on the key-value disk, and what happens when the disk fails.
//!
//! | key | value |
//! |---|---|
//! | `raft/identity` | the node to which the disk belongs |
//! | `raft/vote` | the last vote |
//! | `raft/committed` | the last entry that was known to be committed |
//! | `raft/purged` | the last entry that was removed from the front of the log |
//! | `raft/log/` + index, 8 bytes, big-endian | one entry |
//! | `raft/image` | the header of the control image: its log entry, and its pieces |
//! | `raft/piece/` + generation + piece, 8 bytes each | a piece of it |
//!
//! Every value is framed with version and checksum. All keys are in one tree, so that batches across them are atomic.

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use headwater_host::{ExitReason, Host, Kv, KvError, Op, Pair};
use serde::{Deserialize, Serialize};

use super::activity::Activity;
use super::records::EntryRecord;
use crate::codec::format_1::raft_shapes as shapes;
use crate::codec::{self, CodecError, Shape, Stored};
use crate::records::nodes::NodeId;

pub(crate) const IDENTITY: &[u8] = b"raft/identity";
pub(crate) const VOTE: &[u8] = b"raft/vote";
pub(crate) const COMMITTED: &[u8] = b"raft/committed";
pub(crate) const PURGED: &[u8] = b"raft/purged";
pub(crate) const IMAGE: &[u8] = b"raft/image";
const LOG: &[u8] = b"raft/log/";
/// The first key after those of the log, since `0` follows `/`.
const LOG_END: &[u8] = b"raft/log0";
const PIECE: &[u8] = b"raft/piece/";
/// Entries read from the disk at once.
const READ_ENTRIES: usize = 64;

/// An error of the disk, or stored data that are wrong.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("{0}; this node must not continue with this disk: rejoin it with an empty directory")]
    Wrong(String),
}

impl DiskError {
    /// Why the process ends. Only proven damage is called so, since its fix discards the node's directory.
    fn exit_text(&self) -> String {
        match self {
            DiskError::Kv(KvError::Damaged { .. })
            | DiskError::Codec(CodecError::Checksum { .. } | CodecError::Decode { .. })
            | DiskError::Wrong(_) => format!("the Raft log is damaged: {self}"),
            DiskError::Kv(KvError::Failed { .. }) => {
                format!("cannot use the Raft log: {self}; check the disk and its free space, then restart the daemon")
            }
            DiskError::Kv(_) | DiskError::Codec(_) => format!("cannot use the Raft log: {self}"),
        }
    }
}

/// Whether a gap between log entries is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GapPolicy {
    Forbidden,
    Allowed,
}

#[derive(Serialize, Deserialize)]
struct Identity {
    node: u64,
}

impl Stored for Identity {
    const WHAT: &'static str = "identity";
    const SHAPE: &'static Shape = &shapes::RAFT_IDENTITY;
}

/// Access to Raft's part of the disk. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Disk {
    kv: Arc<dyn Kv>,
    host: Host,
    pub activity: Arc<Activity>,
}

impl Disk {
    pub(crate) fn new(host: &Host, kv: Arc<dyn Kv>, activity: Arc<Activity>) -> Self {
        Disk {
            kv,
            host: host.clone(),
            activity,
        }
    }

    /// Ensures that the disk belongs to `node`; an empty one is given to it. Returns whether the disk was empty.
    pub(crate) async fn identify(&self, node: NodeId) -> Result<bool, DiskError> {
        match self.get::<Identity>(IDENTITY)? {
            Some(found) if found.node == node.0 => Ok(false),
            Some(found) => Err(DiskError::Wrong(format!(
                "the local state belongs to node {}, not to node {node}",
                found.node
            ))),
            None if self.kv.last(b"raft/"..b"raft0")?.is_some() => Err(DiskError::Wrong(
                "the disk holds a Raft log, but no node number".to_owned(),
            )),
            None => {
                self.write(vec![put(IDENTITY, &Identity { node: node.0 })?])?;
                self.flush().await?;
                Ok(true)
            }
        }
    }

    pub(crate) fn get<T: Stored>(&self, key: &[u8]) -> Result<Option<T>, DiskError> {
        let Some(framed) = self.kv.get(key)? else {
            return Ok(None);
        };
        Ok(Some(codec::decode(codec::unframe(T::WHAT, key, &framed)?)?))
    }

    pub(crate) fn get_bytes(&self, what: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let Some(framed) = self.kv.get(key)? else {
            return Ok(None);
        };
        Ok(Some(codec::unframe(what, key, &framed)?.to_vec()))
    }

    pub(crate) fn write(&self, batch: Vec<Op>) -> Result<(), DiskError> {
        Ok(self.kv.write(batch)?)
    }

    pub(crate) async fn flush(&self) -> Result<(), DiskError> {
        Ok(self.activity.flushing(self.kv.flush()).await?)
    }

    /// The entries of `range` that exist.
    pub(crate) fn entries(&self, range: impl RangeBounds<u64>, gaps: GapPolicy) -> Result<Vec<EntryRecord>, DiskError> {
        let mut entries: Vec<EntryRecord> = Vec::new();
        self.walk(range, gaps, |entry| entries.push(entry))?;
        Ok(entries)
    }

    /// Calls `visit` with every entry of `range` that exists. Fails at a gap between two of them if gaps are forbidden.
    pub(crate) fn walk(
        &self,
        range: impl RangeBounds<u64>,
        gaps: GapPolicy,
        mut visit: impl FnMut(EntryRecord),
    ) -> Result<(), DiskError> {
        let mut from = start_key(&range);
        let to = end_key(&range);
        let mut expected = None;

        loop {
            let pairs = self.kv.range(&from[..]..&to[..], READ_ENTRIES)?;
            let Some((last, _)) = pairs.last() else { return Ok(()) };
            // A zero byte makes the least key after the last one.
            from = [&last[..], &[0]].concat();

            for (key, framed) in pairs {
                let entry = decode_entry((key, framed))?;
                let index = entry.id.index;
                if gaps == GapPolicy::Forbidden && expected.is_some_and(|expected| expected != index) {
                    return Err(DiskError::Wrong(format!("log entries are missing before {index}")));
                }
                expected = Some(index + 1);
                visit(entry);
            }
        }
    }

    pub(crate) fn last_entry(&self) -> Result<Option<EntryRecord>, DiskError> {
        self.kv.last(LOG..LOG_END)?.map(decode_entry).transpose()
    }

    /// The keys of the entries of `range` that exist.
    pub(crate) fn entry_keys(&self, range: impl RangeBounds<u64>) -> Result<Vec<Vec<u8>>, DiskError> {
        self.keys(start_key(&range), end_key(&range))
    }

    /// The keys of all pieces of images.
    pub(crate) fn piece_keys(&self) -> Result<Vec<Vec<u8>>, DiskError> {
        self.keys(PIECE.to_vec(), b"raft/piece0".to_vec())
    }

    fn keys(&self, mut from: Vec<u8>, to: Vec<u8>) -> Result<Vec<Vec<u8>>, DiskError> {
        let mut keys = Vec::new();
        loop {
            let pairs = self.kv.range(&from[..]..&to[..], READ_ENTRIES)?;
            let Some((last, _)) = pairs.last() else { return Ok(keys) };
            from = [&last[..], &[0]].concat();
            keys.extend(pairs.into_iter().map(|(key, _)| key));
        }
    }

    /// Ends the process if `result` is an error, since the disk can no longer be trusted. In tests the process goes on,
    /// so openraft gets the error too.
    pub(crate) fn or_stop<T>(&self, result: Result<T, DiskError>) -> io::Result<T> {
        result.map_err(|error| {
            self.host.exit.exit(ExitReason::Storage(error.exit_text()));
            io::Error::other(error)
        })
    }
}

pub(crate) fn put<T: Stored>(key: &[u8], value: &T) -> Result<Op, DiskError> {
    Ok(Op::put(key, codec::frame(key, &codec::encode(value)?)))
}

pub(crate) fn log_key(index: u64) -> Vec<u8> {
    [LOG, &index.to_be_bytes()].concat()
}

pub(crate) fn piece_key(generation: u64, piece: u64) -> Vec<u8> {
    [PIECE, &generation.to_be_bytes(), &piece.to_be_bytes()].concat()
}

fn decode_entry((key, framed): Pair) -> Result<EntryRecord, DiskError> {
    let record: EntryRecord = codec::decode(codec::unframe(EntryRecord::WHAT, &key, &framed)?)?;
    if log_key(record.id.index) == key {
        Ok(record)
    } else {
        Err(DiskError::Wrong(format!(
            "log entry {} is stored under another index",
            record.id.index
        )))
    }
}

fn start_key(range: &impl RangeBounds<u64>) -> Vec<u8> {
    match range.start_bound() {
        Bound::Included(index) => log_key(*index),
        Bound::Excluded(index) => index.checked_add(1).map_or(LOG_END.to_vec(), log_key),
        Bound::Unbounded => LOG.to_vec(),
    }
}

fn end_key(range: &impl RangeBounds<u64>) -> Vec<u8> {
    match range.end_bound() {
        Bound::Included(index) => index.checked_add(1).map_or(LOG_END.to_vec(), log_key),
        Bound::Excluded(index) => log_key(*index),
        Bound::Unbounded => LOG_END.to_vec(),
    }
}
