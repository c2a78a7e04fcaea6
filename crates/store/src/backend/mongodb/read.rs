//! Reading. The module `mongodb` explains what a read waits for.

use std::ops::{Range, RangeInclusive};

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, RawDocumentBuf, doc};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};

use super::{BlobId, CHUNK_BYTES, MongodbObjects, ObjectBytes, ObjectHeader, failure};
use crate::objects::{ObjectMeta, StoreError, check_range};

/// How long the server waits until its newest entry is committed.
const COMMIT_WAIT_MS: i64 = 20_000;
/// How often a read starts again because its object was replaced meanwhile.
const ATTEMPTS: usize = 8;

/// Just less than fits into one response of a server, 16 MiB.
const CHUNKS_PER_READ: u32 = 60;
/// Two, so that the server reads one part while another is copied here.
const READS_AT_ONCE: usize = 2;

/// The data that a read must see.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadConcern {
    /// Data known to be committed.
    Committed,
    /// Everything that was acknowledged before the read.
    Everything,
}

pub(super) fn binary(bytes: &[u8]) -> Binary {
    Binary {
        subtype: BinarySubtype::Generic,
        bytes: bytes.to_vec(),
    }
}

impl MongodbObjects {
    /// Reads a part of an object, or all of it.
    pub(super) async fn read(&self, key: &str, part: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        // A range is tried with the cheaper read concern first. Only `Everything` proves that an object does not exist.
        let mut read_concern = match part {
            Some(_) => ReadConcern::Committed,
            None => ReadConcern::Everything,
        };
        for _ in 0..ATTEMPTS {
            let found = match self.find(key, read_concern).await? {
                None if read_concern == ReadConcern::Everything => return Err(StoreError::NotFound(key.to_owned())),
                None => {
                    read_concern = ReadConcern::Everything;
                    continue;
                }
                Some(found) => found,
            };

            let range = part.clone().unwrap_or(0..found.size);
            check_range(key, &range, found.size)?;
            match found.bytes {
                ObjectBytes::Inline(bytes) => return Ok(bytes.slice(range.start as usize..range.end as usize)),
                ObjectBytes::Chunked(blob) => {
                    if let Some(bytes) = self.read_blob(key, blob, range, found.size).await? {
                        return Ok(bytes);
                    }
                    self.require_replaced(key, blob).await?;
                    read_concern = ReadConcern::Everything;
                }
            }
        }
        Err(StoreError::unavailable(key, "it keeps being replaced"))
    }

    pub(super) async fn list_prefix(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        let mut range = doc! { "$gte": prefix };
        if !prefix.is_empty() {
            // Greater than every byte that a key may contain.
            range.insert("$lt", format!("{prefix}\u{7f}"));
        }

        let command = doc! {
            "find": "objects",
            "filter": { "_id": range },
            "projection": { "_id": 1, "size": 1 },
            "sort": { "_id": 1 },
            "hint": "listing",
            "batchSize": 10_000,
        };
        let listed = self.command(prefix, command, ReadConcern::Everything).await?;

        let meta = |document: RawDocumentBuf| {
            let key = document.get_str("_id").ok()?.to_owned();
            let size = document.get_i64("size").ok()? as u64;
            Some(ObjectMeta { key, size })
        };
        let listed: Option<Vec<_>> = listed.into_iter().map(meta).collect();
        listed.ok_or_else(|| StoreError::damaged(prefix, "the collection has a document that is not an object"))
    }

    /// The document of an object.
    async fn find(&self, key: &str, read_concern: ReadConcern) -> Result<Option<ObjectHeader>, StoreError> {
        let command = doc! { "find": "objects", "filter": { "_id": key }, "limit": 1, "singleBatch": true };
        let Some(document) = self.command(key, command, read_concern).await?.pop() else {
            return Ok(None);
        };

        let read = || {
            let size = document.get_i64("size").ok()? as u64;
            let bytes = match document.get_binary("chunks") {
                Ok(name) => ObjectBytes::Chunked(BlobId(name.bytes.try_into().ok()?)),
                Err(_) => ObjectBytes::Inline(Bytes::copy_from_slice(document.get_binary("data").ok()?.bytes)),
            };
            Some(ObjectHeader { size, bytes })
        };
        let found = read().ok_or_else(|| StoreError::damaged(key, "its document does not have the expected fields"))?;

        match &found.bytes {
            ObjectBytes::Inline(bytes) if bytes.len() as u64 != found.size => {
                Err(StoreError::damaged(key, "its recorded size differs from its length"))
            }
            _ => Ok(Some(found)),
        }
    }

    /// The present chunks of an object, for writers; `None` if it has none.
    pub(super) async fn current_blob(&self, key: &str) -> Result<Option<BlobId>, StoreError> {
        let found = self.find(key, ReadConcern::Everything).await?;
        Ok(found.and_then(|found| match found.bytes {
            ObjectBytes::Chunked(blob) => Some(blob),
            ObjectBytes::Inline(_) => None,
        }))
    }

    /// Whether the key exists, with all acknowledged writes taken into account.
    pub(super) async fn exists(&self, key: &str) -> Result<bool, StoreError> {
        let command = doc! {
            "find": "objects",
            "filter": { "_id": key },
            "projection": { "_id": 1 },
            "limit": 1,
            "singleBatch": true,
        };
        Ok(!self.command(key, command, ReadConcern::Everything).await?.is_empty())
    }

    /// Reads bytes from chunks; `None` if a chunk is missing.
    async fn read_blob(
        &self,
        key: &str,
        blob: BlobId,
        range: Range<u64>,
        size: u64,
    ) -> Result<Option<Bytes>, StoreError> {
        if range.is_empty() {
            return Ok(Some(Bytes::new()));
        }

        let chunk_bytes = CHUNK_BYTES as u64;
        let first = (range.start / chunk_bytes) as u32;
        let last = ((range.end - 1) / chunk_bytes) as u32;
        let batches = (first..=last).step_by(CHUNKS_PER_READ as usize).map(|first_of_batch| {
            let last_of_batch = last.min(first_of_batch + CHUNKS_PER_READ - 1);
            async move {
                Ok::<_, StoreError>((
                    first_of_batch,
                    last_of_batch,
                    self.chunks(key, blob, first_of_batch..=last_of_batch).await?,
                ))
            }
        });
        let mut batches = stream::iter(batches).buffered(READS_AT_ONCE);

        let mut bytes = BytesMut::with_capacity((range.end - range.start) as usize);
        while let Some((first_of_batch, last_of_batch, found)) = batches.try_next().await? {
            if found.len() as u64 != u64::from(last_of_batch - first_of_batch) + 1 {
                return Ok(None);
            }
            for (number, document) in (first_of_batch..).zip(&found) {
                let chunk_start = u64::from(number) * chunk_bytes;
                let expected_len = chunk_bytes.min(size - chunk_start);
                let data = document.get_binary("d").map_or(&[][..], |d| d.bytes);
                let id = document.get_binary("_id").map_or(&[][..], |id| id.bytes);
                if data.len() as u64 != expected_len || id != blob.chunk(number) {
                    let detail = format!("its chunk {number} was changed");
                    return Err(StoreError::damaged(key, detail));
                }

                let from = range.start.saturating_sub(chunk_start) as usize;
                let to = expected_len.min(range.end - chunk_start) as usize;
                bytes.extend_from_slice(&data[from..to]);
            }
        }
        Ok(Some(bytes.freeze()))
    }

    async fn chunks(
        &self,
        key: &str,
        blob: BlobId,
        numbers: RangeInclusive<u32>,
    ) -> Result<Vec<RawDocumentBuf>, StoreError> {
        let ids = doc! { "$gte": binary(&blob.chunk(*numbers.start())), "$lte": binary(&blob.chunk(*numbers.end())) };
        let command = doc! {
            "find": "chunks",
            "filter": { "_id": ids },
            "sort": { "_id": 1 },
            "batchSize": i64::from(CHUNKS_PER_READ),
        };
        self.command(key, command, ReadConcern::Committed).await
    }

    /// After a chunk was missing: fails unless the object has been replaced or removed meanwhile.
    async fn require_replaced(&self, key: &str, blob: BlobId) -> Result<(), StoreError> {
        match self.current_blob(key).await? {
            Some(current) if current == blob => Err(StoreError::damaged(key, "some of its chunks are missing")),
            _ => Ok(()),
        }
    }

    /// Runs a `find` command on the primary, and retries while there is no primary.
    async fn command(
        &self,
        key: &str,
        command: Document,
        read_concern: ReadConcern,
    ) -> Result<Vec<RawDocumentBuf>, StoreError> {
        let found = failure::retry(|| self.command_once(command.clone(), read_concern)).await;
        found.map_err(|error| failure::store_error(key, &error))
    }

    async fn command_once(
        &self,
        mut command: Document,
        read_concern: ReadConcern,
    ) -> mongodb::error::Result<Vec<RawDocumentBuf>> {
        let mut concern = doc! { "level": "majority" };
        if read_concern == ReadConcern::Everything {
            let hello = self.database.run_command(doc! { "hello": 1 }).await?;
            if let Some(newest) = newest(&hello) {
                concern.insert("afterClusterTime", newest);
            }
        }
        command.insert("readConcern", concern);
        command.insert("maxTimeMS", COMMIT_WAIT_MS);

        let cursor = self.database.run_cursor_command(command).await?;
        cursor.with_type::<RawDocumentBuf>().try_collect().await
    }
}

/// The optime of the primary's newest entry.
fn newest(hello: &Document) -> Option<Bson> {
    let optime = hello.get_document("lastWrite").ok()?.get_document("opTime").ok()?;
    optime.get("ts").cloned()
}
