//! Writes and removes objects. A small object is one document. A large one refers to a *blob*, which is a series of chunks.
//! The collection `pending` has an entry for each blob that no object refers to.
//!
//! Order for an object with chunks: entry in `pending` → chunks → a transaction that adds the object and removes the
//! entry. Each step is acknowledged by a majority before the next. Reversed, a crash would leave an object without its
//! bytes, or chunks that are never found again.
//!
//! ```text
//! being written         in use         being deleted                     gone
//! pending: {_id}   ->   no entry   ->  pending: {_id, dropped: true}  -> no entry, no chunks
//! ```
//!
//! The blob of an abandoned write skips the second state. Only an entry without `dropped` lets a blob get into use, so a cleanup
//! and a slow writer cannot both succeed.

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
const ATTEMPTS: usize = 40;
const PAUSE: Duration = Duration::from_millis(250);

/// Why a transaction was not committed.
enum TransactionError {
    /// A document that it expected has changed.
    Conflict,
    Driver(Error),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        TransactionError::Driver(error)
    }
}

fn inline_document(key: &str, bytes: &[u8]) -> RawDocumentBuf {
    rawdoc! { "_id": key, "size": bytes.len() as i64, "data": binary(bytes) }
}

fn chunked_document(key: &str, size: usize, blob: BlobId) -> RawDocumentBuf {
    rawdoc! { "_id": key, "size": size as i64, "chunks": binary(&blob.0) }
}

impl MongodbObjects {
    pub(super) async fn write_new(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        for _ in 0..ATTEMPTS {
            let written = match bytes.len() {
                0..=INLINE_BYTES => self.insert_inline(key, bytes).await?,
                _ => self.insert_blob(key, bytes).await?,
            };
            // An existing key counts only once a majority has it; until then its insert may be rolled back.
            if written == Put::Created || self.exists(key).await? {
                return Ok(written);
            }
        }
        Err(contention_error(key))
    }

    async fn insert_inline(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        match self.objects.insert_one(inline_document(key, bytes)).await {
            Ok(_) => Ok(Put::Created),
            Err(error) if failure::is_taken(&error) => Ok(Put::Exists),
            Err(error) => Err(failure::store_error(key, &error)),
        }
    }

    async fn insert_blob(&self, key: &str, bytes: &Bytes) -> Result<Put, StoreError> {
        if self.exists(key).await? {
            return Ok(Put::Exists);
        }

        let blob = self.write_chunks(key, bytes).await?;
        let object = chunked_document(key, bytes.len(), blob);

        let mut last_error = contention_error(key);
        for _ in 0..ATTEMPTS {
            let mut session = self.session(key).await?;
            let inserted = async {
                session.start_transaction().await?;
                self.objects.insert_one(&object).session(&mut session).await?;
                self.remove_from_pending(blob, &mut session).await?;
                commit(&mut session).await
            };

            match inserted.await {
                Ok(()) => return Ok(Put::Created),
                Err(TransactionError::Driver(error)) if failure::is_taken(&error) => {
                    // An earlier attempt may have inserted it, and its answer was lost.
                    if self.current_blob(key).await? == Some(blob) {
                        return Ok(Put::Created);
                    }
                    self.drop_chunks(key, blob).await?;
                    return Ok(Put::Exists);
                }
                Err(error) => last_error = self.pause_if_transient(key, error).await?,
            }
        }
        Err(last_error)
    }

    pub(super) async fn replace(&self, key: &str, bytes: &Bytes) -> Result<(), StoreError> {
        if bytes.len() <= INLINE_BYTES {
            // An object with chunks does not match this filter, so the upsert fails with a duplicate key.
            let if_inline = doc! { "_id": key, "chunks": { "$exists": false } };
            let replaced = self
                .objects
                .replace_one(if_inline, inline_document(key, bytes))
                .upsert(true)
                .await;
            match replaced {
                Ok(_) => return Ok(()),
                Err(error) if failure::is_taken(&error) => {}
                Err(error) => return Err(failure::store_error(key, &error)),
            }
            return self.exchange(key, Some(inline_document(key, bytes)), None).await;
        }

        let blob = self.write_chunks(key, bytes).await?;
        self.exchange(key, Some(chunked_document(key, bytes.len(), blob)), Some(blob))
            .await
    }

    pub(super) async fn remove(&self, key: &str) -> Result<(), StoreError> {
        let if_inline = doc! { "_id": key, "chunks": { "$exists": false } };
        let deleted = self
            .objects
            .delete_one(if_inline)
            .await
            .map_err(|error| failure::store_error(key, &error))?;
        if deleted.deleted_count > 0 || !self.exists(key).await? {
            return Ok(());
        }

        // The object has chunks, so removing it takes a transaction.
        self.exchange(key, None, None).await
    }

    /// Replaces the object of a key by `new`, or removes it. The chunks of the old object are added to `pending`, and
    /// those of the new one are removed from it.
    async fn exchange(&self, key: &str, new: Option<RawDocumentBuf>, blob: Option<BlobId>) -> Result<(), StoreError> {
        let mut last_error = contention_error(key);
        for _ in 0..ATTEMPTS {
            let old = self.current_blob(key).await?;
            if blob.is_some() && old == blob {
                // An earlier attempt took effect, and its answer was lost.
                return Ok(());
            }

            let mut session = self.session(key).await?;
            match self.try_exchange(key, old, new.as_ref(), blob, &mut session).await {
                Ok(()) => {
                    if let Some(old) = old {
                        // The object is written. Chunks that cannot be deleted now are removed at the next start.
                        let _ = self.drop_chunks(key, old).await;
                    }
                    return Ok(());
                }
                // Another process replaced or removed the object since it was read.
                Err(TransactionError::Conflict) => {}
                Err(TransactionError::Driver(error)) if failure::is_taken(&error) => {}
                Err(error) => last_error = self.pause_if_transient(key, error).await?,
            }
        }
        Err(last_error)
    }

    /// The transaction of [`Self::exchange`]. It expects that the object still has `old_blob`.
    async fn try_exchange(
        &self,
        key: &str,
        old_blob: Option<BlobId>,
        new: Option<&RawDocumentBuf>,
        new_blob: Option<BlobId>,
        session: &mut ClientSession,
    ) -> Result<(), TransactionError> {
        let if_unchanged = match old_blob {
            Some(old_blob) => doc! { "_id": key, "chunks": binary(&old_blob.0) },
            None => doc! { "_id": key, "chunks": { "$exists": false } },
        };

        session.start_transaction().await?;
        if let Some(new) = new {
            let replace = self.objects.replace_one(if_unchanged, new).upsert(old_blob.is_none());
            let replaced = replace.session(&mut *session).await?;
            if replaced.matched_count == 0 && replaced.upserted_id.is_none() {
                return Err(TransactionError::Conflict);
            }
        } else {
            self.objects.delete_one(if_unchanged).session(&mut *session).await?;
        }

        if let Some(old_blob) = old_blob {
            let dropped = rawdoc! { "_id": binary(&old_blob.0), "dropped": true };
            self.pending.insert_one(dropped).session(&mut *session).await?;
        }
        if let Some(new_blob) = new_blob {
            self.remove_from_pending(new_blob, session).await?;
        }
        commit(session).await
    }

    /// After a transient error, pauses and returns `Ok` with the error to report if no retry succeeds. Any other error is `Err`.
    async fn pause_if_transient(&self, key: &str, error: TransactionError) -> Result<StoreError, StoreError> {
        match error {
            TransactionError::Driver(error) if failure::is_transient(&error) => {
                tokio::time::sleep(PAUSE).await;
                Ok(failure::store_error(key, &error))
            }
            TransactionError::Driver(error) => Err(failure::store_error(key, &error)),
            TransactionError::Conflict => Err(StoreError::unavailable(
                key,
                "the write took too long and was stopped; try again",
            )),
        }
    }

    async fn session(&self, key: &str) -> Result<ClientSession, StoreError> {
        self.client
            .start_session()
            .await
            .map_err(|error| failure::store_error(key, &error))
    }

    /// Removes the entry of chunks from `pending`, within a transaction.
    async fn remove_from_pending(&self, blob: BlobId, session: &mut ClientSession) -> Result<(), TransactionError> {
        let entry = doc! { "_id": binary(&blob.0), "dropped": { "$exists": false } };
        match self.pending.delete_one(entry).session(session).await?.deleted_count {
            1 => Ok(()),
            _ => Err(TransactionError::Conflict),
        }
    }

    /// Writes the chunks of an object that does not exist yet.
    async fn write_chunks(&self, key: &str, bytes: &Bytes) -> Result<BlobId, StoreError> {
        let blob = BlobId::new(&self.host);
        let entry = rawdoc! { "_id": binary(&blob.0) };
        self.pending
            .insert_one(entry)
            .await
            .map_err(|error| failure::store_error(key, &error))?;

        let mut inserts = Vec::new();
        let mut rest = bytes.clone();
        while !rest.is_empty() {
            let number = (inserts.len() * CHUNKS_PER_INSERT) as u32;
            let batch = rest.split_to(rest.len().min(CHUNK_BYTES * CHUNKS_PER_INSERT));
            inserts.push(insert_chunks(self.chunks.clone(), blob, number, batch));
        }

        let inserted = stream::iter(inserts)
            .buffer_unordered(INSERTS_AT_ONCE)
            .try_collect::<()>();
        inserted.await.map_err(|error| failure::store_error(key, &error))?;
        Ok(blob)
    }

    /// Removes chunks that no object refers to, and then their entry. If there is no entry, an object refers to them
    /// since the caller looked, or they are gone already.
    pub(super) async fn drop_chunks(&self, key: &str, blob: BlobId) -> Result<(), StoreError> {
        let failed = |error: Error| failure::store_error(key, &error);
        let entry = doc! { "_id": binary(&blob.0) };
        let ids = doc! { "$gte": binary(&blob.chunk(0)), "$lte": binary(&blob.chunk(u32::MAX)) };

        // From here on no transaction can make them part of an object.
        let dropped = doc! { "$set": { "dropped": true } };
        let marked = self.pending.update_one(entry.clone(), dropped).await.map_err(failed)?;
        if marked.matched_count == 0 {
            return Ok(());
        }

        let delete = || self.chunks.delete_many(doc! { "_id": &ids });
        failure::retry(delete).await.map_err(failed)?;
        self.pending.delete_one(entry).await.map(drop).map_err(failed)
    }
}

/// Inserts chunks, the first with number `first`.
async fn insert_chunks(
    collection: Collection<RawDocumentBuf>,
    blob: BlobId,
    first: u32,
    bytes: Bytes,
) -> Result<(), Error> {
    let chunks = (first..).zip(bytes.chunks(CHUNK_BYTES));
    let chunks = chunks.map(|(number, bytes)| rawdoc! { "_id": binary(&blob.chunk(number)), "d": binary(bytes) });
    collection.insert_many(chunks).await.map(drop)
}

/// Commits, and repeats that while it is unknown whether the commit took effect.
async fn commit(session: &mut ClientSession) -> Result<(), TransactionError> {
    for _ in 0..ATTEMPTS {
        match session.commit_transaction().await {
            Err(error) if error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT) => tokio::time::sleep(PAUSE).await,
            committed => return Ok(committed?),
        }
    }
    Ok(session.commit_transaction().await?)
}

fn contention_error(key: &str) -> StoreError {
    StoreError::unavailable(key, "other processes keep writing and removing it")
}
