//! Disk space that a daemon holds, and releases when another program has filled its disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use headwater_model::limits::disk::{BALLAST_BYTES, BALLAST_RELEASED_BELOW, BALLAST_TAKEN_FROM};
use rustix::fs::{FallocateFlags, fallocate};

use super::disk_space;

const FILE: &str = "ballast";
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Takes or releases the ballast in a directory, as its free space demands. Blocks.
pub fn adjust_ballast(directory: &Path) {
    let Some((free, _)) = disk_space(directory) else { return };
    let path = directory.join(FILE);

    if free < BALLAST_RELEASED_BELOW && fs::remove_file(&path).is_ok() {
        tracing::warn!(directory = %directory.display(), "the disk is full, so the daemon has released its spare space");
    }
    if free >= BALLAST_TAKEN_FROM
        && let Err(error) = take(&path)
    {
        tracing::debug!(%error, "the file system sets no space aside");
    }
}

fn take(path: &Path) -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path)?;
    if file.metadata()?.blocks() * BLOCK_BYTES < BALLAST_BYTES {
        // The file stays empty, so that it adds nothing to a copy of the directory.
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, BALLAST_BYTES)?;
    }
    Ok(())
}
