//! The durable key-value disk, on top of sled: one tree, one batch per write, and a flush that syncs.
//!
//! Five properties of sled 0.34, each observed in its system calls or after a kill, determine this file:
//! - its `flush` writes and asks the kernel to begin writing back, but never calls fsync. So the flush here is sled's
//!   *and then* `fdatasync` on the file `db` through a handle of its own;
//! - a page larger than a quarter of a segment moves to a file of its own in `blobs/`, which is never synced. A page
//!   contains up to 17 values, so the segment size is chosen such that 17 of the largest values stay well below that;
//! - a batch is atomic within one tree only. So there is one tree, whose users have different key prefixes;
//! - on opening it drops damaged data without an error. So there is a count and a checksum of everything ([`write_checksum`]),
//!   and a database that does not contain exactly what was written is not opened;
//! - it frees the buffer of a full segment only after every thread that wrote to it has passed on its garbage, which an idle
//!   thread of a pool never does. So each write and flush ends with [`release_garbage`].

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use headwater_model::limits;
use parking_lot::Mutex;

use super::write_checksum::{self, Flushed, WriteChecksum};
use crate::kv::{self, Pair};
use crate::{Blocking, Kv, KvError, Op, blocking};

const SEGMENT_BYTES: usize = 8 << 20;
const PAGE_MAX_ITEMS: usize = 17;
const CACHE_BYTES: u64 = 16 << 20;
/// How long opening waits for a former user to release the lock, and the pause between two attempts.
const RELEASE_PATIENCE: Duration = Duration::from_secs(5);
const RELEASE_PAUSE: Duration = Duration::from_millis(20);

const _: () = assert!(
    (PAGE_MAX_ITEMS + 8) * (limits::KV_VALUE_MAX_BYTES + limits::KV_KEY_MAX_BYTES) < SEGMENT_BYTES / 4,
    "a full page must stay in the file that we make durable"
);

/// A sled database in a directory of its own. Clones are the same database; the directory is locked while any clone is alive.
#[derive(Clone)]
pub struct SledKv {
    tree: sled::Tree,
    // Keeps the database open, and so the directory locked, until the last clone is dropped.
    _db: sled::Db,
    file: Arc<File>,
    written: Arc<Mutex<WriteChecksum>>,
    flushed: Arc<Mutex<Flushed>>,
    blocking: Arc<dyn Blocking>,
}

impl SledKv {
    /// Opens or creates the database in the directory `path`, and reads all of it. Blocks; flushes will run on `blocking`.
    pub fn open(path: &Path, blocking: Arc<dyn Blocking>) -> Result<SledKv, KvError> {
        // Some damage makes sled panic.
        catch_unwind(AssertUnwindSafe(|| open(path, blocking))).unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(damaged(path, message.unwrap_or("it cannot be read")))
        })
    }
}

/// Removes incomplete snapshots of sled's page table, which remain after a full disk or a power failure. Sled takes the
/// newest such file for valid and reports the database as damaged, although the previous snapshot still exists.
fn remove_half_written(path: &Path) -> bool {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.path());
    let is_incomplete = |path: &std::path::PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with("snap.") && name.ends_with(".generating"))
    };

    let removed = names
        .filter(is_incomplete)
        .filter(|path| std::fs::remove_file(path).is_ok())
        .count();
    if removed > 0 {
        tracing::warn!(folder = %path.display(), "removed an incomplete file; nothing is lost");
    }
    removed > 0
}

fn open(path: &Path, blocking: Arc<dyn Blocking>) -> Result<SledKv, KvError> {
    let cannot_open = |reason: String| KvError::Open {
        path: path.display().to_string(),
        reason,
    };
    let not_writable = |reason: String| cannot_open(format!("{reason}; make sure that the directory is writable"));
    let open_error = |error: sled::Error| match error {
        sled::Error::Corruption { .. } => damaged(path, "a checksum does not match"),
        sled::Error::Io(error) if is_locked(&error) => {
            cannot_open("another process uses it; is a daemon already running with this directory?".to_owned())
        }
        sled::Error::Io(error) if is_without_locks(&error) => cannot_open(format!(
            "its file system does not support locks ({error}); put the directory on a local disk"
        )),
        other => not_writable(other.to_string()),
    };

    let config = sled::Config::new()
        .path(path)
        .segment_size(SEGMENT_BYTES)
        .cache_capacity(CACHE_BYTES)
        // Without sled's periodic flush, which would only hide a missing explicit one.
        .flush_every_ms(None);
    let db = match open_once_released(&config) {
        Err(sled::Error::Corruption { .. }) if remove_half_written(path) => open_once_released(&config),
        opened => opened,
    };
    let db = db.map_err(open_error)?;

    let is_new = !path.join(write_checksum::FILE).exists();
    let file = OpenOptions::new().read(true).write(true).open(path.join("db"));
    let file = file.map_err(|error| not_writable(error.to_string()))?;
    let tree = db.open_tree(b"headwater").map_err(open_error)?;

    let written = verified_checksum(&tree).map_err(open_error)?;
    if is_new && written != Some(WriteChecksum::default()) {
        return Err(damaged(path, "the record of durable writes is missing"));
    }
    let flushed = Flushed::open(path).map_err(|error| not_writable(error.to_string()))?;
    let flushed = flushed.ok_or_else(|| damaged(path, "the record of durable writes cannot be read"))?;
    let written = written.ok_or_else(|| damaged(path, "its contents differ from what was written"))?;
    if written.batches < flushed.batches() {
        let durable = flushed.batches();
        let lost = flushed.batches() - written.batches;
        let reason = format!("the last {lost} of {durable} durable batches are missing");
        return Err(damaged(path, &reason));
    }

    sync_directories(path).map_err(|error| not_writable(error.to_string()))?;
    Ok(SledKv {
        tree,
        _db: db,
        file: Arc::new(file),
        written: Arc::new(Mutex::new(written)),
        flushed: Arc::new(Mutex::new(flushed)),
        blocking,
    })
}

/// Counts and sums the stored pairs; `None` if they are not what was written.
fn verified_checksum(tree: &sled::Tree) -> sled::Result<Option<WriteChecksum>> {
    let mut found = WriteChecksum::default();
    let mut recorded = Some(WriteChecksum::default());
    for pair in tree.iter() {
        let (key, value) = pair?;
        if &key[..] == write_checksum::KEY {
            recorded = WriteChecksum::read(&value)
        } else {
            found.add(&key, &value)
        }
    }
    Ok(recorded.filter(|recorded| recorded.sum == found.sum))
}

fn damaged(path: &Path, reason: &str) -> KvError {
    KvError::Damaged {
        path: path.display().to_string(),
        reason: reason.to_owned(),
    }
}

/// Opens the database, and waits while it is still locked: its former user releases the lock only when the last of its
/// threads has dropped it, which may be a moment after it was closed.
#[allow(
    clippy::disallowed_methods,
    reason = "opening blocks, and waits for another process or thread"
)]
fn open_once_released(config: &sled::Config) -> sled::Result<sled::Db> {
    let mut waited = Duration::ZERO;
    loop {
        match config.open() {
            Err(sled::Error::Io(error)) if waited < RELEASE_PATIENCE && is_locked(&error) => {}
            opened => return opened,
        }
        std::thread::sleep(RELEASE_PAUSE);
        waited += RELEASE_PAUSE;
    }
}

/// The beginning of sled's error message if it does not get the lock. The system's error follows in the form `{:?}`.
const NO_LOCK: &str = "could not acquire lock";

/// Whether another process or thread has the lock.
fn is_locked(error: &io::Error) -> bool {
    let message = error.to_string();
    message.contains(NO_LOCK) && message.contains("WouldBlock")
}

/// Whether the lock was rejected for any other reason: NFS without a lock daemon, SMB.
fn is_without_locks(error: &io::Error) -> bool {
    error.to_string().contains(NO_LOCK) && !is_locked(error)
}

/// Makes the directory entries of the files durable: without this, a crash right after the first flush could lose the
/// whole directory.
fn sync_directories(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync_parent(Path::new(".")),
        Some(parent) => sync_parent(parent),
        None => Ok(()),
    }
}

/// Syncs the parent of the database's directory where that is possible: autofs and some FUSE file systems cannot sync
/// directories, and a directory with mode 0711 can be entered but not opened. Refusing to start there would be worse.
fn sync_parent(parent: &Path) -> io::Result<()> {
    match File::open(parent).and_then(|parent| parent.sync_all()) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput
            ) =>
        {
            tracing::debug!(folder = %parent.display(), %error, "a directory cannot be synced");
            Ok(())
        }
        synced => synced,
    }
}

impl Kv for SledKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let value = self.tree.get(key).map_err(|error| failed("read", error))?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn range(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, KvError> {
        if range.start >= range.end {
            return Ok(Vec::new());
        }
        let pairs = self.tree.range(range).filter(is_user_data).take(limit);
        pairs
            .map(|pair| pair.map(to_pair).map_err(|error| failed("read", error)))
            .collect()
    }

    fn last(&self, range: Range<&[u8]>) -> Result<Option<Pair>, KvError> {
        if range.start >= range.end {
            return Ok(None);
        }
        let last = self.tree.range(range).rfind(is_user_data);
        last.map(|pair| pair.map(to_pair).map_err(|error| failed("read", error)))
            .transpose()
    }

    fn write(&self, batch: Vec<Op>) -> Result<(), KvError> {
        kv::check(&batch)?;
        let mut written = self.written.lock();
        let mut next = *written;
        next.batches += 1;

        // Only the last operation on each key counts.
        let mut values: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
        for op in batch {
            let (key, value) = match op {
                Op::Put { key, value } => (key, Some(value)),
                Op::Delete { key } => (key, None),
            };
            values.insert(key, value);
        }

        let mut sled_batch = sled::Batch::default();
        for (key, value) in values {
            if let Some(before) = self.tree.get(&key).map_err(|error| failed("write", error))? {
                next.remove(&key, &before);
            }
            match value {
                Some(value) => {
                    next.add(&key, &value);
                    sled_batch.insert(key, value);
                }
                None => sled_batch.remove(key),
            }
        }

        sled_batch.insert(write_checksum::KEY, next.bytes());
        self.tree
            .apply_batch(sled_batch)
            .map_err(|error| failed("write", error))?;
        *written = next;
        release_garbage();
        Ok(())
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let kv = self.clone();
        let blocking = self.blocking.clone();
        let wanted = self.written.lock().batches;
        async move { blocking::run(blocking.as_ref(), move || kv.flush_up_to(wanted)).await }.boxed()
    }
}

impl SledKv {
    fn flush_up_to(&self, wanted: u64) -> Result<(), KvError> {
        // One flush at a time, so that the number in the file never decreases. The flush before often covers a caller
        // that waited here.
        let mut flushed = self.flushed.lock();
        if flushed.batches() >= wanted {
            return Ok(());
        }

        let batches = self.written.lock().batches;
        self.tree.flush().map_err(|error| failed("flush", error))?;
        release_garbage();
        self.file.sync_data().map_err(|error| failed("flush", error))?;
        flushed.record(batches).map_err(|error| failed("flush", error))
    }
}

/// Passes on what sled has discarded on this thread, and frees some of what no thread uses any more.
fn release_garbage() {
    sled::crossbeam_pin().flush();
}

/// Whether a pair belongs to the users of the disk, and is not the checksum.
fn is_user_data(pair: &sled::Result<(sled::IVec, sled::IVec)>) -> bool {
    pair.as_ref().map_or(true, |(key, _)| &key[..] != write_checksum::KEY)
}

fn to_pair((key, value): (sled::IVec, sled::IVec)) -> Pair {
    (key.to_vec(), value.to_vec())
}

fn failed(during: &'static str, error: impl std::fmt::Display) -> KvError {
    KvError::Failed {
        during,
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error with the text that sled uses.
    fn refused(reason: io::Error) -> io::Error {
        io::Error::other(format!("could not acquire lock on \"db\": {reason:?}"))
    }

    #[test]
    fn a_lock_that_is_held_is_distinguished_from_one_that_is_not_supported() {
        const EAGAIN: i32 = 11;
        const ENOLCK: i32 = 37;
        let held = refused(io::Error::from_raw_os_error(EAGAIN));
        let none = refused(io::Error::from_raw_os_error(ENOLCK));
        assert!(is_locked(&held) && !is_without_locks(&held), "{held}");
        assert!(!is_locked(&none) && is_without_locks(&none), "{none}");
        assert!(!is_without_locks(&io::Error::other("the disk is full")));
    }

    #[test]
    fn a_directory_above_that_cannot_be_synced_is_no_obstacle() {
        let proc = Path::new("/proc");
        assert!(File::open(proc).unwrap().sync_all().is_err(), "it syncs no folders");
        sync_parent(proc).unwrap();
        assert!(sync_parent(Path::new("/proc/no-such-folder")).is_err());
    }
}
