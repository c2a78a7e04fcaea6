//! Writes a large file from start to end, so that the disk works while the rest arrives.
//!
//! A write blocks its thread, which is that of the command. It only copies into the page cache, and `tokio::fs` would copy the
//! bytes once more to hand them to another thread.

use std::fs::File;
use std::io::{self, Write};

use rustix::fs::{Advice, fadvise};

/// The disk gets work after so many bytes. Linux would wait until a tenth of the memory is dirty, and leave all of that to the sync.
const WRITEBACK_BYTES: usize = 16 << 20;

/// An archive, or a file of a dump directory.
pub struct DumpFile {
    file: File,
    bytes_since_writeback: usize,
}

impl DumpFile {
    /// Takes a file that is open for writing.
    pub fn new(file: File) -> DumpFile {
        DumpFile {
            file,
            bytes_since_writeback: 0,
        }
    }

    /// Appends bytes, without a buffer.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;

        self.bytes_since_writeback += bytes.len();
        if self.bytes_since_writeback >= WRITEBACK_BYTES {
            self.bytes_since_writeback = 0;
            // This only starts the writes, and frees the pages that are written. The sync reports errors.
            _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
        Ok(())
    }

    /// Makes the file durable, on another thread.
    pub async fn sync(&self) -> io::Result<()> {
        // A duplicate shares the open file, so it reports the errors of earlier writes.
        tokio::fs::File::from_std(self.file.try_clone()?).sync_all().await
    }
}
