//! Keeps servers off a directory until it is complete.
//!
//! A server takes a directory without metadata for a new one, and starts empty. So the first file is a `storage.bson` that
//! names an unknown storage engine, on which no server starts. The true one replaces it when every other file is durable.
//! That first file is the *marker*.

use std::fs::{self, DirEntry, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use bson::rawdoc;
use parking_lot::Mutex;
use rayon::prelude::*;

use crate::catalog::{PENDING_INDEXES, SEARCH_INDEXES};
use crate::error::{Error, Result};
use crate::subdirectories::Subdirectories;

const STORAGE: &str = "storage.bson";
const NEXT_STORAGE: &str = "storage.bson.new";
/// Says what was restored. Servers ignore it.
const STAMP: &str = "headwater-restore.json";

fn marker() -> Vec<u8> {
    rawdoc! { "storage": { "engine": "unfinished restore" } }.into_bytes()
}

/// Whether a restore has marked a directory as unfinished.
fn is_marked(directory: &Path) -> bool {
    let Ok(content) = fs::read(directory.join(STORAGE)) else {
        return false;
    };
    if !content.is_empty() {
        return content == marker();
    }

    // A restore that was killed right after it created the marker leaves it empty, and leaves no other file.
    let Ok(mut entries) = fs::read_dir(directory) else {
        return false;
    };
    entries.all(|entry| entry.is_ok_and(|entry| is_ignorable(&entry)))
}

/// Whether an entry is no data of a restore: the marker, the `lost+found` of a file system's root, or the lock file that a server
/// leaves when it rejects the marker.
fn is_ignorable(entry: &DirEntry) -> bool {
    matches!(entry.file_name().to_str(), Some("lost+found" | STORAGE | "mongod.lock"))
}

/// What an unfinished restore has written, each directory after its contents. `None` if there is anything else, such as the
/// files of a server.
fn leftovers(directory: &Path, is_root: bool) -> io::Result<Option<Vec<PathBuf>>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type()?;
        let is_table = name.ends_with(".wt") && !name.starts_with("WiredTiger");
        let is_own = matches!(
            &*name,
            "WiredTiger" | "WiredTiger.backup" | NEXT_STORAGE | STAMP | PENDING_INDEXES | SEARCH_INDEXES
        );
        let is_from_restore = kind.is_file() && (is_table || is_own || name.starts_with(".tmp"));

        if is_root && is_ignorable(&entry) {
            continue;
        } else if kind.is_dir() {
            let Some(inner) = leftovers(&entry.path(), false)? else {
                return Ok(None);
            };
            found.extend(inner);
        } else if !is_from_restore {
            return Ok(None);
        }
        found.push(entry.path());
    }
    Ok(Some(found))
}

/// What becomes of the files of an unfinished restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// The new restore is rejected.
    Reject,
    /// They are erased, unless that restore still runs.
    Erase,
}

/// A directory on which a server can start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Whether a server has opened it.
    pub is_opened: bool,
    /// What its restore has recorded with [`Claim::stamp`].
    pub stamp: Option<String>,
}

impl Finished {
    /// `None` if the path is no complete data directory.
    pub fn at(path: &Path) -> Option<Finished> {
        let has = |name: &str| path.join(name).is_file();
        if !has("WiredTiger") || !has(STORAGE) || is_marked(path) {
            return None;
        }
        Some(Finished {
            is_opened: has("WiredTiger.turtle"),
            stamp: fs::read_to_string(path.join(STAMP)).ok(),
        })
    }
}

/// A directory that is being written. If it is dropped without [`Claim::commit`], only the marker stays.
#[derive(Debug)]
pub struct Claim {
    path: PathBuf,
    /// The files that were created, relative to `path`. A commit syncs them, and a drop deletes them.
    files: Mutex<Vec<String>>,
    /// The directories that were created, each after its parent.
    subdirectories: Mutex<Vec<PathBuf>>,
    /// Its lock keeps a second restore out.
    _marker: File,
}

impl Claim {
    /// Checks that a path is missing, is an empty directory, or has only what a failed restore may leave. Returns those files.
    pub fn check(path: &Path, unfinished: Unfinished) -> Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(path) {
            Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => return Ok(Vec::new()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(occupied_error(path, "is not a directory; choose another path"));
            }
            entries => entries?,
        };

        if !is_marked(path) {
            for entry in entries {
                if entry?.file_name() != "lost+found" {
                    return Err(occupied_error(path, "is not empty; choose a new or empty directory"));
                }
            }
            return Ok(Vec::new());
        }

        let reason = match leftovers(path, true)? {
            Some(files) if files.is_empty() || unfinished == Unfinished::Erase => return Ok(files),
            Some(_) => {
                "contains the files of an unfinished restore; if it is no longer running, delete them or pass --if-empty"
            }
            None => "contains an unfinished restore, and files that no restore has written; move those away",
        };
        Err(occupied_error(path, reason))
    }

    /// Creates the directory if it is missing, and marks it as unfinished.
    pub fn take(path: &Path, unfinished: Unfinished) -> Result<Claim> {
        Claim::check(path, unfinished)?;
        let path: PathBuf = std::path::absolute(path)?.components().collect();

        if let Some(parent) = path.parent()
            && !path.exists()
        {
            // The directory appears together with its marker, since a server would start on an empty one.
            create_directories(parent, &mut Vec::new())?;
            let mut new = tempfile::Builder::new()
                .prefix(".headwater-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(parent)?;
            inherit_owner(&File::open(new.path())?, parent)?;
            mark(new.path())?;
            fs::rename(new.path(), &path)?;
            new.disable_cleanup(true);
            sync(parent)?;
        } else if !path.join(STORAGE).exists() {
            mark(&path)?;
        }

        let marker = OpenOptions::new().write(true).open(path.join(STORAGE))?;
        // A file system without locks is no obstacle: no file is created twice.
        if let Err(TryLockError::WouldBlock) = marker.try_lock() {
            return Err(occupied_error(
                &path,
                "is being written by another restore; wait for that one",
            ));
        }

        // Checked again under the lock: the other restore may have finished meanwhile.
        for leftover in Claim::check(&path, unfinished)? {
            if leftover.is_dir() {
                fs::remove_dir(leftover)?;
            } else {
                fs::remove_file(leftover)?;
            }
        }
        if marker.metadata()?.len() == 0 {
            write_marker(&marker, &path)?;
        }

        Ok(Claim {
            path,
            files: Mutex::default(),
            subdirectories: Mutex::default(),
            _marker: marker,
        })
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn create(&self, name: &str) -> io::Result<File> {
        if let Some((directory, _)) = name.rsplit_once('/') {
            create_directories(&self.path.join(directory), &mut self.subdirectories.lock())?;
        }
        let file = create(&self.path, name)?;
        self.files.lock().push(name.to_owned());
        Ok(file)
    }

    /// Records what is restored, for [`Finished::at`].
    pub fn stamp(&self, text: &str) -> Result<()> {
        Ok(self.create(STAMP)?.write_all(text.as_bytes())?)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        self.files.lock().retain(|file| file != name);
        fs::remove_file(self.path.join(name))
    }

    /// Makes every file durable, and lets servers start.
    pub fn commit(mut self, written: Subdirectories) -> Result<()> {
        let options = rawdoc! {
            "directoryPerDB": written.per_database, "directoryForIndexes": written.for_indexes, "groupCollections": false,
        };
        let storage = rawdoc! { "storage": { "engine": "wiredTiger", "options": options } };
        self.create(NEXT_STORAGE)?.write_all(storage.as_bytes())?;

        let files = self.files.get_mut();
        files.par_iter().try_for_each(|name| sync(&self.path.join(name)))?;
        self.subdirectories
            .get_mut()
            .par_iter()
            .try_for_each(|path| sync(path))?;
        sync(&self.path)?;

        fs::rename(self.path.join(NEXT_STORAGE), self.path.join(STORAGE))?;
        // With empty lists, `drop` deletes nothing.
        files.clear();
        self.subdirectories.get_mut().clear();
        Ok(sync(&self.path)?)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        for name in self.files.get_mut() {
            // If a file cannot be removed, the marker still keeps servers from starting on it.
            _ = fs::remove_file(self.path.join(name));
        }
        for path in self.subdirectories.get_mut().iter().rev() {
            _ = fs::remove_dir(path);
        }
    }
}

fn occupied_error(path: &Path, why: &'static str) -> Error {
    let path = path.to_owned();
    Error::Occupied { path, why }
}

fn mark(directory: &Path) -> io::Result<()> {
    write_marker(&create(directory, STORAGE)?, directory)
}

fn write_marker(mut file: &File, directory: &Path) -> io::Result<()> {
    file.write_all(&marker())?;
    file.sync_all()?;
    sync(directory)
}

/// Creates a private file. It never replaces one.
fn create(directory: &Path, name: &str) -> io::Result<File> {
    let path = directory.join(name);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    inherit_owner(&file, directory)?;
    Ok(file)
}

/// Creates a directory and its missing parents, and adds them to `created`.
fn create_directories(path: &Path, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    if path.is_dir() {
        return Ok(());
    }

    create_directories(parent, created)?;
    match fs::create_dir(path) {
        // The restore of another member may be creating it too.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(error) => return Err(error),
        Ok(()) => created.push(path.to_owned()),
    }
    inherit_owner(&File::open(path)?, parent)
}

/// Root gives what it creates to the owner of the directory, as whom the server runs.
fn inherit_owner(file: &File, directory: &Path) -> io::Result<()> {
    let owner = fs::metadata(directory)?;
    if owner.uid() != 0 && file.metadata()?.uid() == 0 {
        fchown(file, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::Unfinished::{Erase, Reject};
    use super::*;

    #[test]
    fn a_failed_restore_leaves_its_marker_and_can_be_repeated() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new/data/");
        let rejection = || Claim::take(&path, Reject).unwrap_err().to_string();
        let first = Claim::take(&path, Reject).unwrap();
        assert!(rejection().contains("another restore"));
        first.create("shop/index/table.wt").unwrap();
        assert!(rejection().contains("unfinished restore"));
        fs::write(path.join("theirs"), "kept").unwrap();
        assert!(first.create("theirs").is_err());
        drop(first);
        assert_eq!(fs::read(path.join("theirs")).unwrap(), b"kept");
        fs::remove_file(path.join("theirs")).unwrap();
        assert_eq!(fs::read(path.join(STORAGE)).unwrap(), marker());

        let second = Claim::take(&path, Reject).unwrap();
        second.create("table").unwrap();
        second.commit(Subdirectories::default()).unwrap();
        assert!(path.join("table").exists() && rejection().contains("not empty"));
        assert!(Claim::check(&path.join("table"), Reject).is_err());
    }

    #[test]
    fn only_the_files_of_a_restore_that_has_died_are_erased() {
        let volume = tempfile::tempdir().unwrap();
        let (path, take) = (volume.path(), || Claim::take(volume.path(), Erase));
        fs::create_dir_all(path.join("lost+found/found")).unwrap();
        fs::write(path.join(STORAGE), "").unwrap();
        let running = take().unwrap();
        running.create("shop/1.wt").unwrap();
        assert!(take().unwrap_err().to_string().contains("another restore"));
        // A process that is killed removes nothing.
        running.files.lock().clear();
        drop(running);
        for foreign in ["WiredTiger.turtle", "WiredTiger.wt", "shop/notes.txt"] {
            fs::write(path.join(foreign), "kept").unwrap();
            assert!(take().unwrap_err().to_string().contains("no restore has written"));
            assert!(path.join("shop/1.wt").exists() && Finished::at(path).is_none());
            fs::remove_file(path.join(foreign)).unwrap();
        }
        let again = take().unwrap();
        assert!(!path.join("shop").exists() && path.join("lost+found/found").exists());
        again.create("WiredTiger").unwrap();
        again.stamp("this").unwrap();
        again.commit(Subdirectories::default()).unwrap();
        assert_eq!(Finished::at(path).unwrap().stamp.as_deref(), Some("this"));
        assert!(take().unwrap_err().to_string().contains("not empty"));
    }

    #[test]
    fn everything_belongs_to_the_owner_of_the_directory_that_existed() {
        let parent = tempfile::tempdir().unwrap();
        // Only root can give it away. Anybody else stays its owner.
        _ = std::os::unix::fs::chown(parent.path(), Some(4321), Some(4321));
        let claim = Claim::take(&parent.path().join("new/sh0"), Reject).unwrap();
        claim.create("shop/index/table").unwrap();
        let (owner, table) = (
            |path: &Path| fs::metadata(path).unwrap().uid(),
            claim.path().join("shop/index/table"),
        );
        for path in table.ancestors().take_while(|path| *path != parent.path()) {
            assert_eq!(owner(path), owner(parent.path()), "{path:?}");
        }
    }
}
