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
use headwater_point::naming::{Selection, choose};
use headwater_point::source::{PointInTimeCollection, Row, Rows, Source, SourceError, views};

use super::server::collection_of;
use crate::load::{Cursor, LoadError, Observer, Settings, Step, Target, load};

/// The collections of a stream. The key of a row is where it ends in the file.
pub struct Spool {
    file: File,
    compatibility: String,
    /// Each with the places of its batches.
    collections: Vec<(PointInTimeCollection, Vec<Range<u64>>)>,
}

impl Spool {
    /// Reads a whole stream into an empty file. This blocks.
    pub fn fill(mut file: File, pieces: &mut dyn Iterator<Item = Bytes>, watch: &Watch) -> Result<Spool, Error> {
        let (mut reader, mut compatibility, mut end) = (Reader::new(pieces), String::new(), 0);
        let mut collections = Vec::new();
        loop {
            match reader.frame()? {
                Frame::Directory(directory) => compatibility = directory.compatibility,
                Frame::Collection(definition) => collections.push((collection_of(definition)?, Vec::new())),
                Frame::Documents(batch) => {
                    let (collection, places) = collections.last_mut().ok_or(Error::Stream("names no collection"))?;
                    let bytes = batch.bytes.len() as u64;
                    file.write_all(&batch.bytes)?;
                    places.push(end..end + bytes);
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

    /// Loads everything into an empty server, and returns what that has rejected. `progress` hears the step and the bytes.
    pub async fn load(&self, target: &Target, progress: &(dyn Fn(&str, u64) + Sync)) -> Result<Vec<String>, LoadError> {
        let chosen = choose(self.collections(), views(self).await?.views, &Selection::default()).map_err(unreadable)?;
        let settings = Settings {
            allow_older_target: true,
            ..Settings::new(&self.compatibility)
        };
        Ok(
            load(self, &chosen, target, &settings, Cursor::default(), &Shown(progress))
                .await?
                .left_out,
        )
    }
}

fn unreadable(error: impl ToString) -> SourceError {
    SourceError::Backup(error.to_string())
}

/// The observer of a load that is never resumed.
struct Shown<'a>(&'a (dyn Fn(&str, u64) + Sync));

#[async_trait]
impl Observer for Shown<'_> {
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

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let (_, places) = self
            .collections
            .iter()
            .find(|(one, _)| one.uuid == uuid)
            .ok_or(SourceError::Unknown(uuid))?;
        let at = after
            .and_then(|key| key.first_chunk().copied())
            .map_or(0, u64::from_be_bytes);
        Ok(Box::new(SpooledRows {
            file: &self.file,
            places: places.iter(),
            at,
        }))
    }
}

struct SpooledRows<'a> {
    file: &'a File,
    places: std::slice::Iter<'a, Range<u64>>,
    at: u64,
}

#[async_trait]
impl Rows for SpooledRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let Some(place) = self.places.find(|place| place.end > self.at) else {
            return Ok(Vec::new());
        };
        self.at = self.at.max(place.start);
        let mut bytes = vec![0; (place.end - self.at) as usize];
        self.file.read_exact_at(&mut bytes, self.at).map_err(unreadable)?;
        let (mut bytes, mut rows) = (Bytes::from(bytes), Vec::new());
        while !bytes.is_empty() {
            let doc = bytes.split_to(split_document(&bytes).map_err(unreadable)?.0.len());
            self.at += doc.len() as u64;
            rows.push(Row {
                key: self.at.to_be_bytes().to_vec().into(),
                doc,
            });
        }
        Ok(rows)
    }
}
