//! Writing.
//!
//! Order for an object with chunks: entry in `pending` → chunks → a transaction that adds the object and removes the
//! entry. Each step is acknowledged by a majority before the next. Reversed, a crash would leave an object without its
//! bytes, or chunks that are never found again.

use std::time::Duration;

use bson::{RawDocumentBuf, doc, rawdoc};
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use mongodb::error::{Error, UNKNOWN_TRANSACTION_COMMIT_RESULT};
use mongodb::{ClientSession, Collection};

use super::read::binary;
use super::{BlobId, CHUNK_BYTES, INLINE_BYTES, MongodbObjects, failure};
use crate::objects::{Put, StoreError};

/// The number of chunks in one insert command.
const CHUNKS_PER_INSERT: usize = 16;
/// The number of insert commands that run at once.
const INSERTS_AT_ONCE: usize = 4;
/// How often an operation is tried that fails because of other writers or an election.
const TRIES: usize = 40;
const PAUSE: Duration = Duration::from_millis(250);

/// Why a transaction was not committed.
enum TransactionError {
    /// A document that it expected has changed.
    Lost,
    Driver(Error),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        TransactionError::Driver(error)
    }
}

fn inline(key: &str, bytes: &[u8]) -> RawDocumentBuf {
    rawdoc! { "_id": key, "size": bytes.len() as i64, "data": binary(bytes) }
}

fn named(key: &str, size: usize, apart: BlobId) -> RawDocumentBuf {
    rawdoc! { "_id": key, "size": size as i64, "chunks": binary(&apart.0) }
}

impl MongodbObjects {
    pub(super) async fn write_new(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        for _ in 0..TRIES {
            let written = match bytes.len() {
                0..=INLINE_BYTES => self.insert_inline(key, bytes).await?,
                _ => self.insert_blob(key, bytes).await?,
            };
            // An existing key counts only once a majority has it; until then its insert may be rolled back.
            if written == Put::Created || self.is_there(key).await? {
                return Ok(written);
            }
        }
        Err(contended(key))
    }

    async fn insert_inline(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        match self.objects.insert_one(inline(key, bytes)).await {
            Ok(_) => Ok(Put::Created),
            Err(error) if failure::is_taken(&error) => Ok(Put::Exists),
            Err(error) => Err(failure::of(key, &error)),
        }
    }

    async fn insert_blob(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        if self.is_there(key).await? {
            return Ok(Put::Exists);
        }
        let apart = self.write_chunks(key, bytes).await?;
        let object = named(key, bytes.len(), apart);
        let mut cause = contended(key);
        for _ in 0..TRIES {
            let mut session = self.session(key).await?;
            let inserted = async {
                session.start_transaction().await?;
                self.objects.insert_one(&object).session(&mut session).await?;
                self.take_entry(apart, &mut session).await?;
                commit(&mut session).await
            };
            match inserted.await {
                Ok(()) => return Ok(Put::Created),
                Err(TransactionError::Driver(error)) if failure::is_taken(&error) => {
                    // An earlier attempt may have inserted it, and its answer was lost.
                    if self.current_blob(key).await? == Some(apart) {
                        return Ok(Put::Created);
                    }
                    self.drop_chunks(key, apart).await?;
                    return Ok(Put::Exists);
                }
                Err(error) => cause = self.pause_after(key, error).await?,
            }
        }
        Err(cause)
    }

    pub(super) async fn replace(&self, key: &str, bytes: &Bytes) -> Result<(), StoreError> {
        if bytes.len() <= INLINE_BYTES {
            // An object with chunks does not match this filter, so the upsert fails with a duplicate key.
            let alike = doc! { "_id": key, "chunks": { "$exists": false } };
            let replaced = self.objects.replace_one(alike, inline(key, bytes)).upsert(true).await;
            match replaced {
                Ok(_) => return Ok(()),
                Err(error) if failure::is_taken(&error) => {}
                Err(error) => return Err(failure::of(key, &error)),
            }
            return self.exchange(key, Some(inline(key, bytes)), None).await;
        }
        let apart = self.write_chunks(key, bytes).await?;
        self.exchange(key, Some(named(key, bytes.len(), apart)), Some(apart))
            .await
    }

    pub(super) async fn remove(&self, key: &str) -> Result<(), StoreError> {
        let alike = doc! { "_id": key, "chunks": { "$exists": false } };
        let deleted = self.objects.delete_one(alike).await;
        if deleted.map_err(|e| failure::of(key, &e))?.deleted_count > 0 || !self.is_there(key).await? {
            return Ok(());
        }
        self.exchange(key, None, None).await
    }

    /// Replaces the object of a key by `new`, or removes it. The chunks of the old object are added to `pending`, and
    /// those of the new one are removed from it.
    async fn exchange(&self, key: &str, new: Option<RawDocumentBuf>, apart: Option<BlobId>) -> Result<(), StoreError> {
        let mut cause = contended(key);
        for _ in 0..TRIES {
            let old = self.current_blob(key).await?;
            if apart.is_some() && old == apart {
                // An earlier attempt took effect, and its answer was lost.
                return Ok(());
            }
            let present = match old {
                Some(old) => doc! { "_id": key, "chunks": binary(&old.0) },
                None => doc! { "_id": key, "chunks": { "$exists": false } },
            };
            let mut session = self.session(key).await?;
            let exchanged = async {
                session.start_transaction().await?;
                match &new {
                    Some(new) => {
                        let replace = self.objects.replace_one(present, new).upsert(old.is_none());
                        let replaced = replace.session(&mut session).await?;
                        if replaced.matched_count == 0 && replaced.upserted_id.is_none() {
                            return Err(TransactionError::Lost);
                        }
                    }
                    None => _ = self.objects.delete_one(present).session(&mut session).await?,
                }
                if let Some(old) = old {
                    let dropped = rawdoc! { "_id": binary(&old.0), "dropped": true };
                    self.pending.insert_one(dropped).session(&mut session).await?;
                }
                if let Some(apart) = apart {
                    self.take_entry(apart, &mut session).await?;
                }
                commit(&mut session).await
            };
            match exchanged.await {
                Ok(()) => {
                    if let Some(old) = old {
                        // The object is written. Chunks that cannot be deleted now are removed at the next start.
                        let _ = self.drop_chunks(key, old).await;
                    }
                    return Ok(());
                }
                // Another process replaced or removed the object since it was read.
                Err(TransactionError::Lost) => {}
                Err(TransactionError::Driver(error)) if failure::is_taken(&error) => {}
                Err(error) => cause = self.pause_after(key, error).await?,
            }
        }
        Err(cause)
    }

    /// Waits if a retry may succeed, and returns what to report if none does. Otherwise it fails.
    async fn pause_after(&self, key: &str, error: TransactionError) -> Result<StoreError, StoreError> {
        match error {
            TransactionError::Driver(error) if failure::is_passing(&error) => {
                tokio::time::sleep(PAUSE).await;
                Ok(failure::of(key, &error))
            }
            TransactionError::Driver(error) => Err(failure::of(key, &error)),
            TransactionError::Lost => Err(StoreError::unavailable(
                key,
                "the write took too long and was stopped; try again",
            )),
        }
    }

    async fn session(&self, key: &str) -> Result<ClientSession, StoreError> {
        self.client.start_session().await.map_err(|e| failure::of(key, &e))
    }

    /// Removes the entry of chunks from `pending`, within a transaction.
    async fn take_entry(&self, apart: BlobId, session: &mut ClientSession) -> Result<(), TransactionError> {
        let entry = doc! { "_id": binary(&apart.0), "dropped": { "$exists": false } };
        match self.pending.delete_one(entry).session(session).await?.deleted_count {
            1 => Ok(()),
            _ => Err(TransactionError::Lost),
        }
    }

    /// Writes the chunks of an object that does not exist yet.
    async fn write_chunks(&self, key: &str, bytes: &Bytes) -> Result<BlobId, StoreError> {
        let apart = BlobId::new(&self.host);
        let entry = rawdoc! { "_id": binary(&apart.0) };
        self.pending.insert_one(entry).await.map_err(|e| failure::of(key, &e))?;
        let (mut inserts, mut rest) = (Vec::new(), bytes.clone());
        while !rest.is_empty() {
            let number = (inserts.len() * CHUNKS_PER_INSERT) as u32;
            let batch = rest.split_to(rest.len().min(CHUNK_BYTES * CHUNKS_PER_INSERT));
            inserts.push(insert_chunks(self.chunks.clone(), apart, number, batch));
        }
        let inserted = stream::iter(inserts)
            .buffer_unordered(INSERTS_AT_ONCE)
            .try_collect::<()>();
        inserted.await.map_err(|e| failure::of(key, &e))?;
        Ok(apart)
    }

    /// Removes chunks that no object refers to, and then their entry. If there is no entry, an object refers to them
    /// since the caller looked, or they are gone already.
    pub(super) async fn drop_chunks(&self, key: &str, apart: BlobId) -> Result<(), StoreError> {
        let failed = |error: Error| failure::of(key, &error);
        let entry = doc! { "_id": binary(&apart.0) };
        let ids = doc! { "$gte": binary(&apart.chunk(0)), "$lte": binary(&apart.chunk(u32::MAX)) };
        // From here on no transaction can make them part of an object.
        let dropped = doc! { "$set": { "dropped": true } };
        let marked = self.pending.update_one(entry.clone(), dropped).await.map_err(failed)?;
        if marked.matched_count == 0 {
            return Ok(());
        }
        let delete = || self.chunks.delete_many(doc! { "_id": &ids });
        failure::retried(delete).await.map_err(failed)?;
        self.pending.delete_one(entry).await.map(drop).map_err(failed)
    }
}

/// Inserts chunks, the first with number `first`.
async fn insert_chunks(
    collection: Collection<RawDocumentBuf>,
    apart: BlobId,
    first: u32,
    bytes: Bytes,
) -> Result<(), Error> {
    let chunks = (first..).zip(bytes.chunks(CHUNK_BYTES));
    let chunks = chunks.map(|(number, bytes)| rawdoc! { "_id": binary(&apart.chunk(number)), "d": binary(bytes) });
    collection.insert_many(chunks).await.map(drop)
}

/// Commits, and repeats that while it is unknown whether the commit took effect.
async fn commit(session: &mut ClientSession) -> Result<(), TransactionError> {
    for _ in 0..TRIES {
        match session.commit_transaction().await {
            Err(error) if error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT) => tokio::time::sleep(PAUSE).await,
            committed => return Ok(committed?),
        }
    }
    Ok(session.commit_transaction().await?)
}

fn contended(key: &str) -> StoreError {
    StoreError::unavailable(key, "other processes keep writing and removing it")
}
