//! The file in a node's directory by which one start tells the next one what went wrong, and who was notified.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use headwater_client::failure::{Outcome, file_error};
use headwater_cluster::alerts::Alert;
use serde::{Deserialize, Serialize};

use crate::keys;

/// What the file has. It exists only until a start is complete, and the channels know that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The starts in a row that have not reached their end, including one that is under way.
    pub unfinished_starts: u32,
    /// The alert, until every channel knows of its end.
    pub alert: Option<Alert>,
}

/// The file. Only the first process in a directory uses it.
pub struct RecordFile {
    path: PathBuf,
    /// The directory, for its lock.
    directory: Option<File>,
}

impl RecordFile {
    pub fn in_directory(dir: &Path) -> RecordFile {
        // The start reports a directory that cannot be created.
        let directory = std::fs::create_dir_all(dir).and_then(|()| File::open(dir));
        RecordFile {
            path: dir.join("start.json"),
            directory: directory.ok(),
        }
    }

    /// Locks the directory for as long as this lives. False if another process has the lock.
    pub fn claim(&self) -> bool {
        let locked = self.directory.as_ref().map(File::try_lock);
        !matches!(locked, Some(Err(TryLockError::WouldBlock)))
    }

    /// A file that cannot be read counts as none, which costs one more notification at most.
    pub fn read(&self) -> Record {
        let bytes = std::fs::read(&self.path).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub fn write(&self, record: &Record) -> Outcome {
        if *record == Record::default() {
            return std::fs::remove_file(&self.path).map_err(|error| file_error("remove", &self.path, &error));
        }
        let text = serde_json::to_string(record).map_err(|error| file_error("write", &self.path, &error.into()))?;
        keys::write_private(&self.path, &text)
    }
}
