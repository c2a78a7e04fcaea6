//! The fence of a repository: one record `fence/<epoch>` per epoch that opened the repository for writing.
//!
//! A daemon that opens the repository under a higher epoch writes its record first. A writer looks for records of
//! higher epochs before it changes what others rely on, and stops permanently if it finds one.
//!
//! A process may be paused for hours between this check and its write, so a late write must do no harm. Packs and
//! images carry the epoch of their writer in their names, so nothing of a successor is overwritten. Nothing refers to
//! them until a command that carries the epoch is committed, and the control state rejects a command with a stale
//! epoch. What a writer deletes must be of its own epoch or an older one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_model::Epoch;

use crate::json_record;
use crate::layout::fences;
use crate::objects::{Objects, StoreError, log_failed_cleanup};

const KIND: &str = "fence";

/// A writer's record at the fence.
pub struct Fence {
    objects: Arc<dyn Objects>,
    directory: String,
    epoch: Epoch,
    /// Whether the store was too full for the record. Every check tries again, and so every write of a pack does.
    is_deferred: AtomicBool,
}

impl Fence {
    /// Fences all writers with an epoch below `epoch`. [`StoreError::Fenced`] if there is a record of a higher one
    /// already.
    pub async fn claim(objects: Arc<dyn Objects>, prefix: &str, epoch: Epoch) -> Result<Arc<Fence>, StoreError> {
        let fence = Fence::new(objects, prefix, epoch);
        fence.write().await?;
        fence.remove_lower().await
    }

    /// Like [`Fence::claim`], but in a full store the record follows once there is space: only its owner can groom a replica
    /// set. Meanwhile the control state alone stops a former owner, which suffices unless an initial sync runs.
    pub async fn claim_or_defer(
        objects: Arc<dyn Objects>,
        prefix: &str,
        epoch: Epoch,
    ) -> Result<Arc<Fence>, StoreError> {
        let fence = Fence::new(objects, prefix, epoch);
        match fence.write().await {
            Err(StoreError::Full(_)) => {
                fence.is_deferred.store(true, Ordering::SeqCst);
                Ok(Arc::new(fence))
            }
            Err(error) => Err(error),
            Ok(()) => fence.remove_lower().await,
        }
    }

    fn new(objects: Arc<dyn Objects>, prefix: &str, epoch: Epoch) -> Fence {
        Fence {
            objects,
            directory: fences::directory(prefix),
            epoch,
            is_deferred: AtomicBool::new(false),
        }
    }

    async fn remove_lower(self) -> Result<Arc<Fence>, StoreError> {
        // If two writers claim at the same time, at least one of them sees the record of the other.
        let lower = self.check().await?;
        let removal = async {
            for epoch in lower {
                self.objects.delete(&self.key(epoch)).await?;
            }
            Ok(())
        };
        log_failed_cleanup("the fence of a former owner", removal.await);
        Ok(Arc::new(self))
    }

    /// The highest epoch that has claimed the fence of `prefix`.
    pub async fn highest(objects: &dyn Objects, prefix: &str) -> Result<Epoch, StoreError> {
        let directory = fences::directory(prefix);
        let listed = objects.list(&directory).await?;
        let epochs = listed
            .iter()
            .filter_map(|object| fences::parse(&directory, &object.key));
        Ok(epochs.max().unwrap_or(Epoch(0)))
    }

    /// Writes this writer's record, unless there is one of a higher epoch.
    pub async fn write(&self) -> Result<(), StoreError> {
        self.lower_epochs().await?;
        self.put_record().await
    }

    async fn put_record(&self) -> Result<(), StoreError> {
        let record = json_record::seal(KIND, &self.epoch.0)?;
        self.objects.put_new(&self.key(self.epoch.0), record).await.map(drop)
    }

    /// Whether the record is still there. Only a successor removes it, which is [`StoreError::Fenced`]; so `false` means that
    /// another program deletes objects.
    pub async fn is_there(&self) -> Result<bool, StoreError> {
        if self.is_deferred.load(Ordering::SeqCst) {
            return self.check().await.map(|_| true);
        }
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
        if self.is_deferred.load(Ordering::SeqCst) {
            match self.put_record().await {
                Ok(()) => self.is_deferred.store(false, Ordering::SeqCst),
                Err(StoreError::Full(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.lower_epochs().await
    }

    async fn lower_epochs(&self) -> Result<Vec<u64>, StoreError> {
        let mut lower = Vec::new();
        for object in self.objects.list(&self.directory).await? {
            let Some(Epoch(found)) = fences::parse(&self.directory, &object.key) else {
                continue;
            };
            if found > self.epoch.0 {
                return Err(StoreError::Fenced {
                    key: self.directory.clone(),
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
        fences::key(&self.directory, Epoch(epoch))
    }
}
