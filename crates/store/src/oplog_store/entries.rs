//! The entries of the oplog between two positions. Slices begin and end anywhere, so every replay cuts them here.

use bson::RawDocument;
use bytes::Bytes;
use headwater_model::{Optime, Ts};
use headwater_protocol::slices::documents;

use super::{OplogReader, OplogSlice};
use crate::objects::StoreError;

/// Some consecutive entries of one slice, each as raw BSON.
#[derive(Clone, Debug, Default)]
pub struct SliceEntries(Bytes);

impl SliceEntries {
    /// The size of the entries that are left.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl Iterator for SliceEntries {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        // `OplogSlice::entries` has checked every length.
        let length = u32::from_le_bytes(*self.0.first_chunk()?);
        Some(self.0.split_to(length as usize))
    }
}

impl OplogSlice {
    /// Its entries after one position and up to another.
    pub fn entries(&self, after: Ts, until: Ts) -> Result<SliceEntries, StoreError> {
        let is_within = after < self.header.first.ts && self.header.last.ts <= until;
        let mut start = 0;
        let mut end = 0;
        for entry in documents(&self.payload) {
            let entry = entry.map_err(|error| self.damaged(error))?;
            if !is_within {
                let at = self.position(entry)?.ts;
                if at > until {
                    break;
                }
                if at <= after {
                    start += entry.len();
                }
            }
            end += entry.len();
        }
        Ok(SliceEntries(self.payload.slice(start..end)))
    }

    fn position(&self, entry: &[u8]) -> Result<Optime, StoreError> {
        let entry = RawDocument::from_bytes(entry).map_err(|error| self.damaged(error))?;
        let at = entry.get_timestamp("ts").map_err(|error| self.damaged(error))?;
        Ok(Optime::new(at.into(), entry.get_i64("t").unwrap_or(-1)))
    }

    fn damaged(&self, detail: impl ToString) -> StoreError {
        StoreError::damaged(&format!("slice after {}", self.header.previous), detail.to_string())
    }
}

/// Reads the entries after one position and up to another, slice by slice.
pub struct Entries {
    reader: OplogReader,
    after: Ts,
    until: Ts,
}

impl OplogReader {
    /// The entries after `after`, which must not lie before the reader, and up to `until`.
    pub fn entries(self, after: Ts, until: Ts) -> Entries {
        Entries {
            reader: self,
            after,
            until,
        }
    }
}

impl Entries {
    /// The entries of the next slice; `None` at the end, or at the tip of the oplog.
    pub async fn next(&mut self) -> Result<Option<SliceEntries>, StoreError> {
        if self.early_end().is_none() {
            return Ok(None);
        }
        let slice = self.reader.next().await?;
        slice.map(|slice| slice.entries(self.after, self.until)).transpose()
    }

    /// The last position that was read, if that lies before the end.
    pub fn early_end(&self) -> Option<Ts> {
        Some(self.reader.position().ts).filter(|at| *at < self.until)
    }
}
