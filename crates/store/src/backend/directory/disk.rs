//! The blocking half of the directory backend.
//!
//! Write order: bytes into a temporary file → fsync of the file → link or rename to its final name → fsync of the
//! directory → `Ok`. So the name never shows part of an object, and an acknowledged write survives a power failure. Of
//! several links to one name the file system lets one succeed.
//!
//! If an fsync fails, the kernel may have dropped the changes that it could not write; another fsync would return `Ok` and
//! prove nothing. So after such a failure this store accepts no more writes until the process is restarted. A new object
//! whose name is in doubt can be read all the same, so it is listed in [`IN_DOUBT`] and written again at the next start.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::leftovers::Scratch;
use crate::backend::read_only::read_only_error;
use crate::objects::{ObjectMeta, Put, StoreError, check_key, check_range};

/// The file with the keys of objects whose fsync failed, one on each line. It needs no fsync of its own: only a reboot loses it,
/// and after a reboot every object that can be read is durable.
const IN_DOUBT: &str = ".in-doubt";

/// Writes all bytes to a new file.
type WriteAll = fn(&mut File, &[u8]) -> io::Result<()>;

/// The files of a directory store.
pub struct Disk {
    root: PathBuf,
    /// `None` if opened to read.
    scratch: Option<Scratch>,
    temporary_files: AtomicU64,
    /// The error of the first fsync that failed.
    sync_failed: OnceLock<String>,
    /// Directories whose own directory entries are known to be durable.
    durable: Mutex<BTreeSet<PathBuf>>,
}

fn write_error(key: &str, error: &io::Error) -> StoreError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => StoreError::Full(key.to_owned()),
        ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            StoreError::refused(key, "a key cannot be a directory of another key")
        }
        _ => StoreError::unavailable(key, error),
    }
}

/// FAT and exFAT answer a link with EPERM, SMB and FUSE also with EOPNOTSUPP. It is not a lack of permission: the
/// temporary file could be written before.
fn link_error(key: &str, error: &io::Error) -> StoreError {
    match error.raw_os_error() {
        Some(EPERM | EOPNOTSUPP) => StoreError::refused(
            key,
            format!(
                "the file system does not support hard links ({error}), which keep two daemons from writing one \
                 object: use another one"
            ),
        ),
        _ => write_error(key, error),
    }
}

/// The error for a failed read, after it was repeated if the medium was at fault.
pub fn read_error(key: &str, error: &io::Error) -> StoreError {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            StoreError::NotFound(key.to_owned())
        }
        ErrorKind::UnexpectedEof => StoreError::damaged(key, "it is shorter than expected"),
        // EIO has no `ErrorKind` of its own. On reading it means that the medium has lost the bytes.
        _ if is_medium_error(error) => StoreError::damaged(key, error),
        _ => StoreError::unavailable(key, error),
    }
}

/// Whether it is an I/O error of the medium. Network file systems that are mounted with `soft` also return it when
/// their server is away.
pub fn is_medium_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

const EPERM: i32 = 1;
const EIO: i32 = 5;
const EOPNOTSUPP: i32 = 95;

impl Disk {
    /// Opens the directory, or creates it.
    pub fn open(root: &Path) -> Result<Disk, StoreError> {
        let failed = |error: io::Error| write_error(&root.display().to_string(), &error);
        fs::create_dir_all(root).map_err(failed)?;
        let root = root.canonicalize().map_err(failed)?;
        if let Some(parent) = root.parent() {
            match File::open(parent).and_then(|directory| directory.sync_all()) {
                // autofs and some FUSE file systems cannot sync directories, and a parent directory with mode 0711 can be
                // entered but not opened.
                Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {}
                synced => synced.map_err(failed)?,
            }
        }

        let scratch = Scratch::open(&root).map_err(failed)?;
        let disk = Disk::new(root, Some(scratch));
        disk.rewrite_objects_in_doubt()?;
        Ok(disk)
    }

    /// Writes the objects again that [`IN_DOUBT`] lists.
    fn rewrite_objects_in_doubt(&self) -> Result<(), StoreError> {
        let listed = match self.get(IN_DOUBT) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            listed => listed.map_err(|error| read_error(IN_DOUBT, &error))?,
        };

        for key in String::from_utf8_lossy(&listed).lines() {
            // One that cannot be read is gone or damaged, and nobody takes it for stored.
            if let Some(bytes) = check_key(key).ok().and_then(|()| self.get(key).ok()) {
                self.put(key, &bytes)?;
            }
        }
        self.delete(IN_DOUBT)
    }

    fn record_doubt(&self, key: &str) {
        let list = File::options().create(true).append(true).open(self.root.join(IN_DOUBT));
        if let Err(error) = list.and_then(|mut list| list.write_all(format!("{key}\n").as_bytes())) {
            tracing::warn!(%error, key, "the object may not be durable, and the store cannot record that");
        }
    }

    /// Opens the directory without a change. One that does not exist is an empty store.
    pub fn open_to_read(root: &Path) -> Result<Disk, StoreError> {
        let shown = root.display().to_string();
        match fs::read_dir(root) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(StoreError::refused(&shown, error)),
            _ => Ok(Disk::new(root.to_owned(), None)),
        }
    }

    fn new(root: PathBuf, scratch: Option<Scratch>) -> Disk {
        Disk {
            scratch,
            temporary_files: AtomicU64::new(0),
            sync_failed: OnceLock::new(),
            durable: Mutex::new(BTreeSet::from([root.clone()])),
            root,
        }
    }

    /// See [`crate::objects::Objects::put_new`].
    pub fn put_new(&self, key: &str, bytes: &[u8], write: WriteAll) -> Result<Put, StoreError> {
        let target = self.root.join(key);
        let directory = self.open_directory(key, &self.ensure_directory(key, &target)?)?;

        let put = if self.is_object(key, &target)? {
            Put::Exists
        } else {
            let temporary = self.write_temporary(key, bytes, write)?;
            let linked = fs::hard_link(&temporary, &target);
            let _ = fs::remove_file(&temporary);
            match linked {
                Ok(()) => Put::Created,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Put::Exists,
                Err(error) => return Err(link_error(key, &error)),
            }
        };

        // An existing object must be durable too before its existence is reported: its writer may not have synced the
        // directory yet.
        self.sync_opened(key, &directory)
            .inspect_err(|_| self.record_doubt(key))?;
        Ok(put)
    }

    /// See [`crate::objects::Objects::put`].
    pub fn put(&self, key: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let target = self.root.join(key);
        let directory = self.open_directory(key, &self.ensure_directory(key, &target)?)?;
        let temporary = self.write_temporary(key, bytes, File::write_all)?;
        if let Err(error) = fs::rename(&temporary, &target) {
            let _ = fs::remove_file(&temporary);
            return Err(write_error(key, &error));
        }
        self.sync_opened(key, &directory)
    }

    /// See [`crate::objects::Objects::delete`].
    pub fn delete(&self, key: &str) -> Result<(), StoreError> {
        let target = self.root.join(key);
        match fs::remove_file(&target) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
            Err(error) => return Err(write_error(key, &error)),
        }
        target
            .parent()
            .map_or(Ok(()), |directory| self.sync_directory(key, directory))
    }

    /// See [`crate::objects::Objects::get`].
    pub fn get(&self, key: &str) -> io::Result<Bytes> {
        fs::read(self.root.join(key)).map(Bytes::from)
    }

    /// See [`crate::objects::Objects::get_range`]. The inner error is for a range that is not within the object.
    pub fn get_range(&self, key: &str, range: &Range<u64>) -> io::Result<Result<Bytes, StoreError>> {
        let mut file = File::open(self.root.join(key))?;
        if let Err(outside) = check_range(key, range, file.metadata()?.len()) {
            return Ok(Err(outside));
        }

        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.seek(SeekFrom::Start(range.start))?;
        file.read_exact(&mut bytes)?;
        Ok(Ok(bytes.into()))
    }

    /// See [`crate::objects::Objects::size`].
    pub fn size(&self, key: &str) -> io::Result<u64> {
        let metadata = fs::metadata(self.root.join(key))?;
        if metadata.is_file() {
            Ok(metadata.len())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// All objects whose key begins with `prefix`, sorted by key.
    pub fn list(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        let failed = |error: io::Error| match read_error(prefix, &error) {
            StoreError::Damaged { key, detail } => StoreError::Unavailable { key, detail },
            other => other,
        };

        let parent = prefix.rfind('/').map_or("", |slash| &prefix[..slash]);
        let mut directories = vec![parent.to_owned()];
        let mut objects = Vec::new();
        while let Some(directory) = directories.pop() {
            let entries = match fs::read_dir(self.root.join(&directory)) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                entries => entries.map_err(failed)?,
            };

            for entry in entries {
                let entry = entry.map_err(failed)?;
                let Some(name) = entry.file_name().to_str().map(str::to_owned) else {
                    continue;
                };
                let key = if directory.is_empty() {
                    name
                } else {
                    format!("{directory}/{name}")
                };

                // Names that begin with a dot are no objects. Of the others, visit only those that can lead to the
                // prefix.
                let may_match = key.starts_with(prefix) || prefix.starts_with(&format!("{key}/"));
                if check_key(&key).is_err() || !may_match {
                    continue;
                }
                if entry.file_type().map_err(failed)?.is_dir() {
                    directories.push(key);
                    continue;
                }
                match entry.metadata() {
                    Ok(metadata) => objects.push(ObjectMeta {
                        key,
                        size: metadata.len(),
                    }),
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(failed(error)),
                }
            }
        }

        objects.retain(|object| object.key.starts_with(prefix));
        objects.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(objects)
    }

    fn is_object(&self, key: &str, target: &Path) -> Result<bool, StoreError> {
        match fs::metadata(target) {
            Ok(metadata) if metadata.is_file() => Ok(true),
            Ok(_) => Err(write_error(key, &ErrorKind::IsADirectory.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(write_error(key, &error)),
        }
    }

    fn write_temporary(&self, key: &str, bytes: &[u8], write: WriteAll) -> Result<PathBuf, StoreError> {
        let scratch = self.scratch.as_ref().ok_or_else(|| read_only_error(key))?;
        let written = match self.write_scratch(scratch, bytes, write) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                tracing::warn!("another program removed the store's directory for temporary files; creating it again");
                scratch.renew().and_then(|()| self.write_scratch(scratch, bytes, write))
            }
            written => written,
        };
        written.or_else(|error| {
            self.require_no_failed_sync(key)?;
            Err(write_error(key, &error))
        })
    }

    fn write_scratch(&self, scratch: &Scratch, bytes: &[u8], write: WriteAll) -> io::Result<PathBuf> {
        let path = scratch.path(self.temporary_files.fetch_add(1, Ordering::Relaxed))?;
        let written = File::create_new(&path).and_then(|mut file| {
            write(&mut file, bytes)?;
            // A file system that allocates late reports here that it is full, which is transient.
            file.sync_all().inspect_err(|error| {
                if !matches!(write_error("", error), StoreError::Full(_)) {
                    self.record_failed_sync(error);
                }
            })
        });
        if written.is_err() {
            let _ = fs::remove_file(&path);
        }
        written.map(|()| path)
    }

    /// The directory of an object; it is created if needed, and its own directory entry is made durable.
    fn ensure_directory(&self, key: &str, target: &Path) -> Result<PathBuf, StoreError> {
        let directory = target.parent().unwrap_or(&self.root).to_owned();
        self.make_durable(key, &directory)?;
        Ok(directory)
    }

    fn make_durable(&self, key: &str, directory: &Path) -> Result<(), StoreError> {
        if self.durable.lock().contains(directory) {
            return Ok(());
        }

        let parent = directory.parent().unwrap_or(&self.root);
        self.make_durable(key, parent)?;
        match fs::create_dir(directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            made => made.map_err(|error| write_error(key, &error))?,
        }

        self.sync_directory(key, parent)?;
        self.durable.lock().insert(directory.to_owned());
        Ok(())
    }

    fn sync_directory(&self, key: &str, directory: &Path) -> Result<(), StoreError> {
        self.sync_opened(key, &self.open_directory(key, directory)?)
    }

    /// Opens a directory before anything in it is changed. If that fails, for want of file descriptors or permissions,
    /// nothing is lost; after a change it would be too late, since the change could not be made durable.
    fn open_directory(&self, key: &str, directory: &Path) -> Result<File, StoreError> {
        self.require_no_failed_sync(key)?;
        File::open(directory).map_err(|error| write_error(key, &error))
    }

    fn sync_opened(&self, key: &str, directory: &File) -> Result<(), StoreError> {
        if let Err(error) = directory.sync_all() {
            self.record_failed_sync(&error);
        }
        // The kernel reports a failed writeback once, so another write may have got the error for this one.
        self.require_no_failed_sync(key)
    }

    fn record_failed_sync(&self, error: &io::Error) {
        tracing::error!(%error, "an fsync in the store failed; no more writes until restart");
        self.sync_failed.get_or_init(|| error.to_string());
    }

    fn require_no_failed_sync(&self, key: &str) -> Result<(), StoreError> {
        self.sync_failed.get().map_or(Ok(()), |detail| {
            Err(StoreError::NotDurable {
                key: key.to_owned(),
                detail: detail.clone(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_hard_links_is_named() {
        for (number, named) in [(EPERM, true), (EOPNOTSUPP, true), (EIO, false)] {
            let error = link_error("cluster", &io::Error::from_raw_os_error(number));
            assert_eq!(
                error.to_string().contains("does not support hard links"),
                named,
                "{error}"
            );
        }
    }
}
