//! Writes a large file from start to end, so that the disk works while the rest arrives.
//!
//! Copying into the page cache takes as long as receiving and checking the bytes, so other threads do it, each at its own offset.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use headwater_host::{Computing, Host};
use rustix::fs::{Advice, fadvise};

/// The disk gets work after so many bytes. Linux would wait until a tenth of the memory is dirty, and leave all of that to the sync.
const WRITEBACK_BYTES: u64 = 16 << 20;

/// An archive, or a file of a dump directory.
pub struct DumpFile {
    file: Arc<File>,
    host: Host,
    /// The length of the file once all writes have ended.
    length: u64,
    /// The writes whose outcome is not known yet, oldest first, each with its offset.
    writes: VecDeque<(u64, Computing<io::Result<()>>)>,
}

impl DumpFile {
    /// Continues a file at its end. It must be open for writing, and not for appending.
    pub fn new(file: File, host: &Host) -> io::Result<DumpFile> {
        Ok(DumpFile {
            length: file.metadata()?.len(),
            file: Arc::new(file),
            host: host.clone(),
            writes: VecDeque::new(),
        })
    }

    /// Begins to append bytes. A later call may return the error.
    pub async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let in_flight = self.host.parallelism().file_write_bytes() as u64;
        self.written_up_to(self.length.saturating_sub(in_flight)).await?;

        let file = self.file.clone();
        let offset = self.length;
        self.length += bytes.len() as u64;
        let starts_writeback = offset / WRITEBACK_BYTES < self.length / WRITEBACK_BYTES;
        let write = self.host.compute(move || {
            file.write_all_at(&bytes, offset)?;
            if starts_writeback {
                // This only starts the writes, and frees the pages that are written. The sync reports errors.
                _ = fadvise(&file, 0, None, Advice::DontNeed);
            }
            Ok(())
        });
        self.writes.push_back((offset, write));
        Ok(())
    }

    /// Waits for the writes that begin before an offset.
    async fn written_up_to(&mut self, end: u64) -> io::Result<()> {
        while let Some((_, write)) = self.writes.pop_front_if(|(offset, _)| *offset < end) {
            write.await?;
        }
        Ok(())
    }

    /// Waits until the file has all bytes.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.written_up_to(self.length).await
    }

    /// Makes all bytes durable.
    pub async fn sync(&mut self) -> io::Result<()> {
        self.flush().await?;
        let file = self.file.clone();
        self.host.blocking(move || file.sync_all()).await
    }
}
