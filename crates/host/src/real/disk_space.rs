//! Free space of a file system.

use std::path::Path;

/// Available and total bytes of the file system of a path; `None` if the system does not report them.
pub fn disk_space(path: &Path) -> Option<(u64, u64)> {
    let found = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Some((bytes(found.f_bavail), bytes(found.f_blocks)))
}
