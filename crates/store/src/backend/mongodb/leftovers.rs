//! Removing chunks that no object refers to: those of unfinished writes, and those of replaced or removed objects if
//! the process ended before it deleted them.

use bson::{RawDocumentBuf, doc};
use futures::TryStreamExt;

use super::{BlobId, MongodbObjects, failure};
use crate::objects::StoreError;

/// Chunks younger than this are kept, since their write may still be running. An older write that is still running
/// fails at its end and is retried.
const AGE_MS: u64 = 3_600_000;

impl MongodbObjects {
    /// Removes the chunks that no object refers to.
    pub(super) async fn remove_leftovers(&self) -> Result<(), StoreError> {
        let now = u64::try_from(self.host.clock.now_ms()).unwrap_or(0);
        self.remove_leftovers_made_before(now.saturating_sub(AGE_MS)).await
    }

    async fn remove_leftovers_made_before(&self, before_ms: u64) -> Result<(), StoreError> {
        const KEY: &str = "unfinished writes";
        let failed = |error: mongodb::error::Error| failure::store_error(KEY, &error);
        let entries = self.pending.find(doc! {}).await.map_err(failed)?;
        let entries: Vec<RawDocumentBuf> = entries.try_collect().await.map_err(failed)?;

        for entry in entries {
            let Some(blob) = entry
                .get_binary("_id")
                .ok()
                .and_then(|id| id.bytes.try_into().ok().map(BlobId))
            else {
                continue;
            };
            let dropped = entry.get_bool("dropped").unwrap_or(false);
            if dropped || blob.created_ms() < before_ms {
                self.drop_chunks(KEY, blob).await?;
            }
        }
        Ok(())
    }
}
