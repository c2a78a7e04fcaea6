//! Keeps servers off a directory until it is complete.
//!
//! A server takes a directory without metadata for a new one, and starts empty. So the first file is a `storage.bson` that
//! names an unknown storage engine, on which no server starts. The true one replaces it when every other file is durable.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use bson::rawdoc;
use parking_lot::Mutex;
use rayon::prelude::*;

use crate::error::{Error, Result};
use crate::subdirectories::Subdirectories;

const STORAGE: &str = "storage.bson";
const NEXT_STORAGE: &str = "storage.bson.new";

fn marker() -> Vec<u8> {
    rawdoc! { "storage": { "engine": "unfinished restore" } }.into_bytes()
}

/// A directory that is being written. If it is dropped without [`Claim::commit`], only the marker stays.
#[derive(Debug)]
pub struct Claim {
    path: PathBuf,
    files: Mutex<Vec<String>>,
    /// Each after its parent.
    subdirectories: Mutex<Vec<PathBuf>>,
    /// Its lock keeps a second restore out.
    _marker: File,
}

impl Claim {
    /// Checks that a path is missing, is an empty directory, or has only the marker of a restore that failed.
    pub fn check(path: &Path) -> Result<()> {
        let entries = match fs::read_dir(path) {
            Err(e) if e.kind() == ErrorKind::NotFound && !path.is_symlink() => return Ok(()),
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(occupied(path, "is not a directory; choose another path"));
            }
            entries => entries?,
        };
        let is_marked = fs::read(path.join(STORAGE)).is_ok_and(|found| found == marker());
        for entry in entries {
            let why = match (entry?.file_name().to_str(), is_marked) {
                // The root of a file system has the first, and a server that has rejected the marker leaves the last.
                (Some("lost+found"), _) | (Some(STORAGE | "mongod.lock"), true) => continue,
                (_, true) => "contains the files of an unfinished restore; if it is no longer running, delete them",
                (_, false) => "is not empty; choose a new or empty directory",
            };
            return Err(occupied(path, why));
        }
        Ok(())
    }

    /// Creates the directory if it is missing, and marks it as unfinished.
    pub fn take(path: &Path) -> Result<Claim> {
        Claim::check(path)?;
        let path: PathBuf = std::path::absolute(path)?.components().collect();
        if let Some(parent) = path.parent().filter(|_| !path.exists()) {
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
            return Err(occupied(
                &path,
                "is being written by another restore; wait for that one",
            ));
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
        files.clear();
        self.subdirectories.get_mut().clear();
        Ok(sync(&self.path)?)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        for name in self.files.get_mut() {
            // The marker protects what cannot be removed.
            _ = fs::remove_file(self.path.join(name));
        }
        for path in self.subdirectories.get_mut().iter().rev() {
            _ = fs::remove_dir(path);
        }
    }
}

fn occupied(path: &Path, why: &'static str) -> Error {
    let path = path.to_owned();
    Error::Occupied { path, why }
}

fn mark(directory: &Path) -> io::Result<()> {
    let mut file = create(directory, STORAGE)?;
    file.write_all(&marker())?;
    file.sync_all()?;
    sync(directory)
}

/// Creates a private file. It never replaces one.
fn create(directory: &Path, name: &str) -> io::Result<File> {
    let path = directory.join(name);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    inherit_owner(&file, directory).map(|()| file)
}

/// Creates a directory and its missing parents, and adds them to `created`.
fn create_directories(path: &Path, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_directories(parent, created)?;
    match fs::create_dir(path) {
        // The restore of another member may be creating it too.
        Err(e) if e.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        made => {
            made?;
            created.push(path.to_owned());
        }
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
    use super::*;

    #[test]
    fn a_failed_restore_leaves_its_marker_and_can_be_repeated() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new/data/");
        let rejection = || Claim::take(&path).unwrap_err().to_string();
        let first = Claim::take(&path).unwrap();
        assert!(rejection().contains("another restore"));
        first.create("shop/index/table").unwrap();
        assert!(rejection().contains("unfinished restore"));
        fs::write(path.join("theirs"), "kept").unwrap();
        assert!(first.create("theirs").is_err());
        drop(first);
        assert_eq!(fs::read(path.join("theirs")).unwrap(), b"kept");
        fs::remove_file(path.join("theirs")).unwrap();
        assert_eq!(fs::read(path.join(STORAGE)).unwrap(), marker());

        let second = Claim::take(&path).unwrap();
        second.create("table").unwrap();
        second.commit(Subdirectories::default()).unwrap();
        assert!(path.join("table").exists() && rejection().contains("not empty"));
        assert!(Claim::check(&path.join("table")).is_err());
    }

    #[test]
    fn everything_belongs_to_the_owner_of_the_directory_that_existed() {
        let parent = tempfile::tempdir().unwrap();
        // Only root can give it away. Anybody else stays its owner.
        _ = std::os::unix::fs::chown(parent.path(), Some(4321), Some(4321));
        let claim = Claim::take(&parent.path().join("new/sh0")).unwrap();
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
