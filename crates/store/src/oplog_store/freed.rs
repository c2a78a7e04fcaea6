//! Whether a slice was written under a name that was never used, or under one that had been freed.
//!
//! Merging or trimming slices frees their names. A writer that was paused meanwhile finds the name after its tip free,
//! although the chain has continued elsewhere: what it writes there never counts, and must not be acknowledged. The
//! sure way to find out is to list the manifests after every write. Where the store bills requests, a listing costs as
//! much as the write itself and twelve times as much as a request for one object, so the writer makes such a request
//! instead:
//!
//! *Does the oldest slice that this process knows of still exist?* All maintainers remove slices in their order. So if
//! the name after the tip was freed, the oldest slice was removed before it.
//!
//! (Only the oplog of an incarnation that is removed as a whole is deleted from its end, and then whatever is written
//! there is removed too.)
//!
//! The answer would be wrong only if another writer had been paused for as long with its tip just before that slice,
//! and had then stored it again. Therefore the manifests are still listed once every [`CHECK_INTERVAL`], and so always
//! by a writer that was paused for longer.

use std::time::Duration;

use headwater_model::Optime;
use tokio::time::Instant;

use super::{OplogStore, keys};
use crate::objects::StoreError;

/// At most 1440 listings a day, which cost less than a cent.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl OplogStore {
    /// Whether it is certain, after a write at the tip, that its name was not freed before. `oldest` is the oldest
    /// slice that was known before the write. `false` only means that the manifests have to be listed.
    pub(super) async fn no_name_was_freed(&self, oldest: Option<(Optime, u64)>) -> Result<bool, StoreError> {
        let manifests_listed = *self.manifests_listed.lock();
        let is_listing_due = manifests_listed.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        if !self.objects.bills_requests(&self.directory) || is_listing_due {
            return Ok(false);
        }

        let Some((previous, size)) = oldest else {
            return Ok(false);
        };
        match self.objects.size(&keys::slice(&self.directory, previous)).await {
            Ok(found) => Ok(found == size),
            Err(StoreError::NotFound(_)) => Ok(false),
            Err(other) => Err(other),
        }
    }

    /// Records that the manifests were listed just now.
    pub(super) fn record_listing(&self) {
        *self.manifests_listed.lock() = Some(Instant::now());
    }
}
