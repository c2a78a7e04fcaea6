//! Files and directories that only their owner can read.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

const OTHERS: u32 = 0o077;

/// From now on, files and directories that this process creates are readable by its own user only.
pub fn keep_private() {
    umask(Mode::from_raw_mode(OTHERS));
}

/// Warns if other users can read or change a directory, such as one that an earlier release created.
pub fn warn_if_not_private(directory: &Path) {
    let Ok(found) = std::fs::metadata(directory) else {
        return;
    };
    if found.permissions().mode() & OTHERS != 0 {
        tracing::warn!(
            "other users of this machine can read {0}, which has backups and keys: run chmod -R go-rwx {0}",
            directory.display()
        );
    }
}
