//! Deletes what a purged deployment has left in a store.

use futures::stream::{self, StreamExt, TryStreamExt};
use headwater_cluster::trash::Remains;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_store::layout;
use headwater_store::objects::{Objects, Part, StoreError};
use headwater_store::sealed::record;

/// How many objects one step deletes. It takes a few seconds on a bucket, so the caller's other work does not wait long.
const DELETED_PER_STEP: usize = 512;
/// Deletions in flight: few enough to leave the store's connections to the backups.
const DELETED_AT_ONCE: usize = 8;

/// Deletes the objects of a deployment that the control state no longer knows.
pub struct Eraser {
    /// The directory of the deployment.
    pub directory: DeploymentName,
    remains: Remains,
    listed: Vec<String>,
    /// Whether only the manifests and segments of the oplogs are left. They go last, since the listing of a bucket needs them to
    /// find where the slices begin.
    is_last_round: bool,
}

impl Eraser {
    /// Makes no request yet.
    pub fn new(directory: DeploymentName, remains: Remains) -> Eraser {
        Eraser {
            directory,
            remains,
            listed: Vec::new(),
            is_last_round: false,
        }
    }

    /// Deletes some objects, and returns whether all are gone. It lists until it finds none, since the last owner may have
    /// written some more.
    pub async fn step(&mut self, objects: &dyn Objects) -> Result<bool, StoreError> {
        if self.listed.is_empty() {
            self.listed = self.next_round(objects).await?;
        }
        if self.listed.is_empty() {
            if let Some(key) = self.remains.key {
                record::remove(objects, &self.directory, key).await?;
            }
            return Ok(true);
        }

        let rest = self.listed.len().saturating_sub(DELETED_PER_STEP);
        let deletions: Vec<_> = self.listed[rest..].iter().map(|key| objects.delete(key)).collect();
        stream::iter(deletions)
            .buffered(DELETED_AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.listed.truncate(rest);
        Ok(false)
    }

    async fn next_round(&mut self, objects: &dyn Objects) -> Result<Vec<String>, StoreError> {
        let mut keys = Vec::new();
        for set in &self.remains.sets {
            let set =
                ReplicaSetId::new(self.directory.clone(), set).map_err(|error| StoreError::refused(set, error))?;
            let prefix = layout::prefix(&set);
            match objects.list_part(&prefix, Part::Live).await {
                // This listing passes every delete marker, and may never end. It could find only stray slices.
                Err(error @ StoreError::Unavailable { .. })
                    if self.is_last_round && objects.bills_requests(&prefix) =>
                {
                    tracing::warn!(%set, %error, "the erased directory cannot be listed once more, so a stray oplog slice may stay");
                }
                listed => keys.extend(listed?.into_iter().map(|object| object.key)),
            }
        }

        let goes_last = |key: &String| layout::oplog::is_manifest(key) || layout::oplog::is_segment(key);
        self.is_last_round = keys.iter().all(goes_last);
        keys.retain(|key| self.is_last_round || !goes_last(key));
        Ok(keys)
    }
}
