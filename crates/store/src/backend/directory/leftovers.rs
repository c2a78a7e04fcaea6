//! Temporary files: each process writes into a directory of its own below `.tmp`, which it keeps locked. The directories of
//! processes that have ended are no longer locked, and are removed. If the directory is deleted by another program, it is
//! created again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The directory for temporary files of this process.
pub struct Scratch {
    root: PathBuf,
    /// Device and inode of the root.
    identity: (u64, u64),
    /// `None` while the file system has no space for it.
    own: Mutex<Option<LockedDirectory>>,
}

struct LockedDirectory {
    directory: PathBuf,
    /// Locked as long as the directory is in use.
    _lock: File,
}

impl Scratch {
    /// Removes the directories of processes that have ended, and creates one for this process.
    pub fn open(root: &Path) -> io::Result<Scratch> {
        let parent = root.join(".tmp");
        fs::create_dir_all(&parent)?;

        for entry in fs::read_dir(&parent)? {
            let directory = entry?.path();
            // A directory without a lock file is just being created by another process. NFS locks only files that are open
            // for writing.
            if let Ok(lock) = File::options().read(true).write(true).open(directory.join("lock"))
                && lock.try_lock().is_ok()
                && let Err(error) = remove(&directory)
            {
                // NFS keeps a file that is removed while it is open, here the lock file, in the directory until it is
                // closed.
                tracing::debug!(
                    %error, folder = %directory.display(),
                    "cannot remove temporary files of an ended process now; the next start tries again"
                );
            }
        }

        let own = match create_locked_directory(&parent) {
            // A daemon must start on a full store, since only a daemon can groom it.
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => None,
            made => Some(made?),
        };
        Ok(Scratch {
            own: Mutex::new(own),
            identity: identity(root)?,
            root: root.to_owned(),
        })
    }

    /// The path of a temporary file.
    pub fn path(&self, number: u64) -> io::Result<PathBuf> {
        if let Some(own) = &*self.own.lock() {
            return Ok(own.directory.join(format!("{number:x}")));
        }
        self.renew()?;
        self.path(number)
    }

    /// Creates a new directory if the present one is gone. Fails if the root is not the same directory any more, such as
    /// the empty mount point of a file system that is gone: files written there would not be in the store.
    pub fn renew(&self) -> io::Result<()> {
        let mut own = self.own.lock();
        if own.as_ref().is_some_and(|own| own.directory.join("lock").exists()) {
            return Ok(());
        }
        if identity(&self.root)? != self.identity {
            return Err(io::Error::other(
                "the store's directory is not the one that was opened at the start",
            ));
        }

        let parent = self.root.join(".tmp");
        match fs::create_dir(&parent) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        *own = Some(create_locked_directory(&parent)?);
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // If this fails, the next process that opens the store removes the directory.
        let _ = self.own.lock().as_ref().map(|own| remove(&own.directory));
    }
}

fn identity(root: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::metadata(root)?;
    Ok((metadata.dev(), metadata.ino()))
}

fn create_locked_directory(parent: &Path) -> io::Result<LockedDirectory> {
    let process = std::process::id();
    for number in 0_u64.. {
        let directory = parent.join(format!("{process}-{number}"));
        match fs::create_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            made => made?,
        }

        let lock_path = directory.join("lock");
        // A process that opens the store between creating and locking this file takes the directory for a leftover and
        // removes it.
        let locked = File::create_new(&lock_path).and_then(|lock| lock.lock().map(|()| lock));
        match locked {
            Ok(lock) if lock_path.exists() => return Ok(LockedDirectory { directory, _lock: lock }),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return remove(&directory).and(Err(error)),
            _ => {}
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
