//! Objects in a database of a MongoDB replica set.
//!
//! | collection | a document is | `_id` |
//! |---|---|---|
//! | `objects` | one object: `{size, data}`, or `{size, chunks}` if its bytes are in chunks | the key |
//! | `chunks` | [`CHUNK_BYTES`] of an object: `{d}` | 16 bytes of `chunks`, then the number of the chunk, big-endian |
//! | `pending` | chunks that no object refers to yet, or any more: `{dropped?}` | the 16 bytes of `chunks` |
//!
//! The promises of [`Objects`] hold because every write is acknowledged by a majority and journaled (`w: majority, j:
//! true`), and because the key is the unique index. Chunks become part of an object, or stop being part of it, in a
//! transaction that removes their entry from `pending` or adds it. Chunks whose entry stays are removed later
//! (`leftovers`). A transaction that comes after that finds no entry and fails, so no object ever refers to removed
//! chunks.
//!
//! Reads see majority-committed data only. A new primary may not know for a moment how far the majority is. So a
//! listing, and a read that finds nothing, wait until the primary's newest entry is committed. A primary that was
//! deposed without noticing can answer a read with old data, but never acknowledge a write, so such a read does no
//! harm.
//!
//! A pack is one object here, as in every other store, and its blocks are no documents of their own: so a pack takes
//! one bulk insert and one transaction, however many blocks it has.

mod connect;
mod failure;
mod leftovers;
mod read;
mod renewed;
#[cfg(test)]
mod scripted;
mod write;

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bson::RawDocumentBuf;
use bytes::Bytes;
use headwater_host::Host;
use mongodb::{Client, Collection, Database};

pub use connect::{BackingSet, connect};

use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError, check_key, check_prefix, size_by_listing};

/// The length of a chunk. A block is read with one or two of them; a pack is written with dozens.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Objects up to this length are stored in one document.
const INLINE_BYTES: usize = CHUNK_BYTES;
/// How long an operation may take in all, an election of the backing set included.
const PATIENCE: Duration = Duration::from_secs(40);

/// A store in a MongoDB replica set. Cheap to clone.
#[derive(Clone)]
pub struct MongodbObjects {
    client: Client,
    database: Database,
    objects: Collection<RawDocumentBuf>,
    chunks: Collection<RawDocumentBuf>,
    pending: Collection<RawDocumentBuf>,
    host: Host,
}

/// The id of an object's chunks: six bytes of milliseconds since 1970, so that new ones are next to each other in the
/// index, and ten random bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct BlobId([u8; 16]);

impl BlobId {
    fn new(host: &Host) -> BlobId {
        let mut name = [0; 16];
        host.entropy.fill(&mut name);
        name[..6].copy_from_slice(&host.clock.now_ms().to_be_bytes()[2..]);
        BlobId(name)
    }

    fn created_ms(self) -> u64 {
        self.0[..6].iter().fold(0, |ms, byte| ms << 8 | u64::from(*byte))
    }

    fn chunk(self, number: u32) -> Vec<u8> {
        [&self.0[..], &number.to_be_bytes()].concat()
    }
}

/// Where an object's bytes are.
struct ObjectHeader {
    size: u64,
    bytes: ObjectBytes,
}

enum ObjectBytes {
    Inline(Bytes),
    Chunked(BlobId),
}

impl MongodbObjects {
    fn new(client: Client, database: &str, host: Host) -> MongodbObjects {
        let database = client.database(database);
        MongodbObjects {
            objects: database.collection("objects"),
            chunks: database.collection("chunks"),
            pending: database.collection("pending"),
            client,
            database,
            host,
        }
    }

    /// Limits the time of an operation: a server that stopped responding must not block callers permanently.
    async fn with_deadline<T>(
        &self,
        key: &str,
        operation: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let ended = tokio::time::timeout(PATIENCE, operation).await;
        ended.unwrap_or_else(|_| {
            let detail = format!("the store's replica set did not answer for {} s", PATIENCE.as_secs());
            Err(StoreError::unavailable(key, detail))
        })
    }
}

#[async_trait]
impl Objects for MongodbObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        check_key(key)?;
        self.with_deadline(key, self.write_new(key, &bytes)).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        check_key(key)?;
        self.with_deadline(key, self.replace(key, &bytes)).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        check_key(key)?;
        self.with_deadline(key, self.read(key, None)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        check_key(key)?;
        self.with_deadline(key, self.read(key, Some(range))).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        check_prefix(prefix)?;
        let listed = self.with_deadline(prefix, self.list_prefix(prefix)).await?;
        Ok(part.of(listed))
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        check_key(key)?;
        self.with_deadline(key, self.remove(key)).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
        self.put_new(key, bytes).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        size_by_listing(self, key).await
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    async fn make_durable(&self, _key: &str) -> Result<(), StoreError> {
        Ok(())
    }

    fn bills_requests(&self, _key: &str) -> bool {
        false
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_separate_bytes_has_their_time_and_orders_the_chunks() {
        let name = BlobId([0, 0, 0, 0, 1, 2, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9]);
        assert_eq!(name.created_ms(), 258);
        assert!(name.chunk(255) < name.chunk(256));
        assert_eq!(name.chunk(1).len(), 20);
    }
}
