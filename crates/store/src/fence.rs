//! The fence of a repository: one record `fence/<epoch>` per epoch that opened the repository for writing.
//!
//! A daemon that opens the repository under a higher epoch writes its record first. A writer looks for records of
//! higher epochs before it changes what others rely on, and stops permanently if it finds one.
//!
//! A process may be paused for hours between this check and its write, so a late write must do no harm. Packs and
//! images carry the epoch of their writer in their names, so nothing of a successor is overwritten. Nothing refers to
//! them until a command that carries the epoch is committed, and the control state refuses a command with a stale
//! epoch. What a writer deletes must be of its own epoch or an older one.

use std::sync::Arc;

use headwater_model::Epoch;

use crate::json_record;
use crate::objects::{Objects, StoreError, tidied};

const KIND: &str = "fence";

/// A writer's record at the fence.
pub struct Fence {
    objects: Arc<dyn Objects>,
    folder: String,
    epoch: Epoch,
}

impl Fence {
    /// Fences all writers with an epoch below `epoch`. [`StoreError::Fenced`] if there is a record of a higher one
    /// already.
    pub async fn claim(objects: Arc<dyn Objects>, prefix: &str, epoch: Epoch) -> Result<Arc<Fence>, StoreError> {
        let fence = Fence {
            objects,
            folder: format!("{prefix}fence/"),
            epoch,
        };
        fence.write().await?;
        // If two writers claim at the same time, at least one of them sees the record of the other.
        for lower in fence.check().await? {
            tidied(
                "the fence of a former owner",
                fence.objects.delete(&fence.key(lower)).await,
            );
        }
        Ok(Arc::new(fence))
    }

    /// The highest epoch that has claimed the fence of `prefix`.
    pub async fn highest(objects: &dyn Objects, prefix: &str) -> Result<Epoch, StoreError> {
        let folder = format!("{prefix}fence/");
        let listed = objects.list(&folder).await?;
        let epochs = listed
            .iter()
            .filter_map(|object| u64::from_str_radix(object.key.strip_prefix(&folder)?, 16).ok());
        Ok(Epoch(epochs.max().unwrap_or(0)))
    }

    /// Writes this writer's record, unless there is one of a higher epoch.
    pub async fn write(&self) -> Result<(), StoreError> {
        self.check().await?;
        let record = json_record::seal(KIND, &self.epoch.0)?;
        self.objects.put_new(&self.key(self.epoch.0), record).await.map(drop)
    }

    /// Whether the record is still there. Only a successor removes it, which is [`StoreError::Fenced`]; so `false` means that
    /// another program deletes objects.
    pub async fn is_there(&self) -> Result<bool, StoreError> {
        match self.objects.size(&self.key(self.epoch.0)).await {
            Err(StoreError::NotFound(_)) => self.check().await.map(|_| false),
            found => found.map(|_| true),
        }
    }

    /// The epoch of this writer.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Fails if there is a record of a higher epoch; returns the lower epochs that left records.
    pub async fn check(&self) -> Result<Vec<u64>, StoreError> {
        let mut lower = Vec::new();
        for object in self.objects.list(&self.folder).await? {
            let name = object.key.strip_prefix(&self.folder).unwrap_or_default();
            let Ok(found) = u64::from_str_radix(name, 16) else {
                continue;
            };
            if found > self.epoch.0 {
                return Err(StoreError::Fenced {
                    key: self.folder.clone(),
                    ours: self.epoch.0,
                    current: found,
                });
            }
            if found < self.epoch.0 {
                lower.push(found);
            }
        }
        Ok(lower)
    }

    fn key(&self, epoch: u64) -> String {
        format!("{}{epoch:016x}", self.folder)
    }
}
