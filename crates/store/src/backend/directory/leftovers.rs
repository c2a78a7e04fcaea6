//! Temporary files: each process writes into a folder of its own below `.tmp`, which it keeps locked. The folders of
//! processes that have ended are no longer locked, and are removed. If the folder is deleted by another program, it is
//! created again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The folder for temporary files of this process.
pub struct Scratch {
    root: PathBuf,
    /// Device and inode of the root.
    identity: (u64, u64),
    /// `None` while the file system has no space for it.
    own: Mutex<Option<Own>>,
}

struct Own {
    folder: PathBuf,
    /// Locked as long as the folder is in use.
    _lock: File,
}

impl Scratch {
    /// Removes the folders of processes that have ended, and creates one for this process.
    pub fn open(root: &Path) -> io::Result<Scratch> {
        let all = root.join(".tmp");
        fs::create_dir_all(&all)?;
        for entry in fs::read_dir(&all)? {
            let folder = entry?.path();
            // A folder without a lock file is just being created by another process. NFS locks only files that are open
            // for writing.
            if let Ok(lock) = File::options().read(true).write(true).open(folder.join("lock"))
                && lock.try_lock().is_ok()
                && let Err(error) = remove(&folder)
            {
                // NFS keeps a file that is removed while it is open, here the lock file, in the folder until it is
                // closed.
                tracing::debug!(
                    %error, folder = %folder.display(),
                    "cannot remove temporary files of an ended process now; the next start tries again"
                );
            }
        }
        let own = match make_own(&all) {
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
            return Ok(own.folder.join(format!("{number:x}")));
        }
        self.renew()?;
        self.path(number)
    }

    /// Creates a new folder if the present one is gone. Fails if the root is not the same directory any more, such as
    /// the empty mount point of a file system that is gone: files written there would not be in the store.
    pub fn renew(&self) -> io::Result<()> {
        let mut own = self.own.lock();
        if own.as_ref().is_some_and(|own| own.folder.join("lock").exists()) {
            return Ok(());
        }
        if identity(&self.root)? != self.identity {
            return Err(io::Error::other(
                "the store's directory is not the one that was opened at the start",
            ));
        }
        let all = self.root.join(".tmp");
        match fs::create_dir(&all) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        *own = Some(make_own(&all)?);
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // If this fails, the next process that opens the store removes the folder.
        let _ = self.own.lock().as_ref().map(|own| remove(&own.folder));
    }
}

fn identity(root: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::metadata(root)?;
    Ok((metadata.dev(), metadata.ino()))
}

fn make_own(all: &Path) -> io::Result<Own> {
    let process = std::process::id();
    for number in 0_u64.. {
        let folder = all.join(format!("{process}-{number}"));
        match fs::create_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            made => made?,
        }
        let held = folder.join("lock");
        // A process that opens the store between creating and locking this file takes the folder for a leftover and
        // removes it.
        let locked = File::create_new(&held).and_then(|lock| lock.lock().map(|()| lock));
        match locked {
            Ok(lock) if held.exists() => return Ok(Own { folder, _lock: lock }),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return remove(&folder).and(Err(error)),
            _ => {}
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
