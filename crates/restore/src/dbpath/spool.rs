//! The stream of a directory in a temporary file, to load it through a server that no daemon can reach.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_dbpath::stream::{Frame, Reader};
use headwater_dbpath::{Error, Watch};
use headwater_model::CollectionUuid;
use headwater_oplog::raw::split_document;
use headwater_point_in_time::naming::{Selection, choose};
use headwater_point_in_time::source::{PointInTimeCollection, Row, Rows, Source, SourceError, views};

use super::server::collection_of;
use crate::load::{Cursor, LoadError, Observer, Settings, Step, Target, load};

/// The collections of a stream. The key of a row is where it ends in the file.
pub struct Spool {
    file: File,
    compatibility: String,
    /// Each collection with the byte ranges of its batches in the file.
    collections: Vec<(PointInTimeCollection, Vec<Range<u64>>)>,
}

impl Spool {
    /// Reads a whole stream into an empty file. This blocks.
    pub fn fill(mut file: File, pieces: &mut dyn Iterator<Item = Bytes>, watch: &Watch) -> Result<Spool, Error> {
        let mut reader = Reader::new(pieces);
        let mut compatibility = String::new();
        let mut end = 0;
        let mut collections = Vec::new();

        loop {
            match reader.frame()? {
                Frame::Directory(directory) => compatibility = directory.compatibility,
                Frame::Collection(definition) => collections.push((collection_of(definition)?, Vec::new())),
                Frame::Documents(batch) => {
                    let (collection, ranges) = collections.last_mut().ok_or(Error::Stream("names no collection"))?;
                    let bytes = batch.bytes.len() as u64;
                    file.write_all(&batch.bytes)?;
                    ranges.push(end..end + bytes);
                    end += bytes;
                    collection.documents += u64::from(batch.documents);
                    collection.bytes += bytes;
                    watch.advance(bytes);
                }
                Frame::End => {
                    return Ok(Spool {
                        file,
                        compatibility,
                        collections,
                    });
                }
            }
        }
    }

    /// Loads everything into an empty server, and returns what that has rejected. `progress` gets the step and the bytes.
    pub async fn load(&self, target: &Target, progress: &(dyn Fn(&str, u64) + Sync)) -> Result<Vec<String>, LoadError> {
        let chosen = choose(self.collections(), views(self).await?.views, &Selection::default()).map_err(unreadable)?;
        let settings = Settings {
            allow_older_target: true,
            ..Settings::new(&self.compatibility)
        };

        let observer = ProgressObserver(progress);
        let loaded = load(self, &chosen, target, &settings, Cursor::default(), &observer).await?;
        Ok(loaded.left_out)
    }
}

fn unreadable(error: impl ToString) -> SourceError {
    SourceError::Backup(error.to_string())
}

/// The observer of a load that is never resumed.
struct ProgressObserver<'a>(&'a (dyn Fn(&str, u64) + Sync));

#[async_trait]
impl Observer for ProgressObserver<'_> {
    async fn persist(&self, _: &Cursor) -> Result<(), String> {
        Ok(())
    }

    fn progress(&self, step: Step, _: u64, bytes: u64) {
        self.0(step.text(), bytes);
    }
}

#[async_trait]
impl Source for Spool {
    fn collections(&self) -> Vec<PointInTimeCollection> {
        self.collections
            .iter()
            .map(|(collection, _)| collection.clone())
            .collect()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        let mut all = self.collections.iter().map(|(collection, _)| collection);
        let collection = all.find(|collection| collection.uuid == uuid);
        Ok(Some(collection.ok_or(SourceError::Unknown(uuid))?.documents))
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let (_, ranges) = self
            .collections
            .iter()
            .find(|(collection, _)| collection.uuid == uuid)
            .ok_or(SourceError::Unknown(uuid))?;
        let offset = after
            .and_then(|key| key.first_chunk().copied())
            .map_or(0, u64::from_be_bytes);
        Ok(Box::new(SpooledRows {
            file: &self.file,
            ranges: ranges.iter(),
            offset,
        }))
    }
}

struct SpooledRows<'a> {
    file: &'a File,
    ranges: std::slice::Iter<'a, Range<u64>>,
    offset: u64,
}

#[async_trait]
impl Rows for SpooledRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let Some(range) = self.ranges.find(|range| range.end > self.offset) else {
            return Ok(Vec::new());
        };

        self.offset = self.offset.max(range.start);
        let mut bytes = vec![0; (range.end - self.offset) as usize];
        self.file.read_exact_at(&mut bytes, self.offset).map_err(unreadable)?;

        let mut bytes = Bytes::from(bytes);
        let mut rows = Vec::new();
        while !bytes.is_empty() {
            let doc = bytes.split_to(split_document(&bytes).map_err(unreadable)?.0.len());
            self.offset += doc.len() as u64;
            rows.push(Row {
                key: self.offset.to_be_bytes().to_vec().into(),
                doc,
            });
        }
        Ok(rows)
    }
}
