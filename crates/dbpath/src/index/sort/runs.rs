//! Sorted runs in a file, which has no name and so disappears with the process.
//!
//! A merge reads a buffer of each run. No later entry can precede the least of the buffers' last keys, so everything up to that key
//! goes into the next stretch. That takes one bisection for each run, and leaves the comparisons of entries to other threads.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{Entry, LENGTHS, STRETCH_BYTES, Stretch};
use crate::error::Result;
use crate::report::Watch;

/// The bytes that are written at once.
const WRITE_BYTES: usize = 64 << 10;
/// The least buffer of a run. With the most runs, the buffers make a stretch of 4 MiB.
const BUFFER_MIN_BYTES: usize = 16 << 10;

/// Sorted runs, one after the other.
pub struct Runs {
    file: BufWriter<File>,
    /// Where each run lies in the file.
    pub ranges: Vec<Range<u64>>,
}

impl Runs {
    pub fn create(directory: &Path) -> io::Result<Runs> {
        Ok(Runs {
            file: BufWriter::with_capacity(WRITE_BYTES, tempfile::tempfile_in(directory)?),
            ranges: Vec::new(),
        })
    }

    pub(super) fn push(&mut self, entry: Entry<'_>) -> Result<()> {
        Ok(self.file.write_all(&entry.0[..entry.size()])?)
    }

    pub fn end_run(&mut self) -> Result<()> {
        self.file.flush()?;
        let start = self.ranges.last().map_or(0, |last| last.end);
        self.ranges.push(start..self.file.stream_position()?);
        Ok(())
    }

    /// Gives the entries of these runs, in ascending stretches.
    pub fn merge(&self, runs: &[Range<u64>], watch: &Watch, mut take: impl FnMut(Stretch) -> Result<()>) -> Result<()> {
        let buffer_bytes = (STRETCH_BYTES / runs.len().max(1)).max(BUFFER_MIN_BYTES);
        let mut readers = Vec::from_iter(runs.iter().cloned().map(RunReader::new));
        let mut pieces = Vec::new();

        while !readers.is_empty() {
            watch.check()?;
            for reader in &mut readers {
                reader.fill(self.file.get_ref(), buffer_bytes)?;
            }

            let unfinished = readers.iter().filter(|reader| !reader.unread.is_empty());
            let bound = unfinished.filter_map(RunReader::last_key).min().map(<[u8]>::to_vec);
            for reader in &mut readers {
                reader.take_up_to(bound.as_deref(), &mut pieces);
            }
            readers.retain(|reader| !reader.has_ended());

            if pieces.len() >= STRETCH_BYTES || readers.is_empty() {
                take(Stretch::Pieces(std::mem::take(&mut pieces)))?;
            }
        }
        Ok(())
    }
}

/// Reads one run.
struct RunReader {
    /// The part of the run in the file that has not been read into `buffer`.
    unread: Range<u64>,
    buffer: Vec<u8>,
    /// Where each whole entry of `buffer` begins.
    starts: Vec<usize>,
    /// Where the last of them ends.
    end: usize,
}

impl RunReader {
    fn new(unread: Range<u64>) -> RunReader {
        RunReader {
            unread,
            buffer: Vec::new(),
            starts: Vec::new(),
            end: 0,
        }
    }

    fn key_at(&self, start: usize) -> &[u8] {
        Entry(&self.buffer[start..]).key()
    }

    fn last_key(&self) -> Option<&[u8]> {
        Some(self.key_at(*self.starts.last()?))
    }

    fn has_ended(&self) -> bool {
        self.starts.is_empty() && self.unread.is_empty()
    }

    /// Reads so many bytes at a time, until the whole entries have at least half as many, or the run ends.
    fn fill(&mut self, file: &File, bytes: usize) -> io::Result<()> {
        while self.end < bytes / 2 && !self.unread.is_empty() {
            let kept = self.buffer.len();
            let more = (self.unread.end - self.unread.start).min(bytes as u64);
            self.buffer.resize(kept + more as usize, 0);
            file.read_exact_at(&mut self.buffer[kept..], self.unread.start)?;
            self.unread.start += more;

            while let rest = &self.buffer[self.end..]
                && rest.len() >= LENGTHS
                && rest.len() >= Entry(rest).size()
            {
                self.starts.push(self.end);
                self.end += Entry(rest).size();
            }
        }
        Ok(())
    }

    /// Moves the whole entries up to a key, or all of them, to `pieces`.
    fn take_up_to(&mut self, bound: Option<&[u8]>, pieces: &mut Vec<u8>) {
        let is_due = |start: &usize| bound.is_none_or(|bound| self.key_at(*start) <= bound);
        let count = self.starts.partition_point(is_due);
        if count == 0 {
            return;
        }

        let bytes = self.starts.get(count).copied().unwrap_or(self.end);
        pieces.extend_from_slice(&self.buffer[..bytes]);
        self.buffer.drain(..bytes);
        self.starts.drain(..count);
        self.starts.iter_mut().for_each(|start| *start -= bytes);
        self.end -= bytes;
    }
}
