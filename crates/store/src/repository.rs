//! All stores of one replica set, under `rs/<deployment>/<set>/`.
//!
//! This crate knows a deployment by its directory, which usually is its name. Slices carry the name that their agent knew, so
//! only the name of their replica set is compared here; ingest has checked the deployment.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_host::Host;
use headwater_model::{Epoch, Incarnation, ReplicaSetId};

use crate::fence::Fence;
use crate::images::ImageStore;
use crate::layout::prefix;
use crate::objects::{Objects, StoreError};
use crate::oplog_store::OplogStore;
use crate::pack::{PackSettings, PackStore};
use crate::sync_store::SyncStore;

/// The stores of one replica set. Cheap to clone.
#[derive(Clone)]
pub struct Repository {
    objects: Arc<dyn Objects>,
    replica_set: ReplicaSetId,
    prefix: String,
    blocks: Arc<PackStore>,
    /// `None` if opened for reading.
    fence: Option<Arc<Fence>>,
}

impl Repository {
    /// Opens the repository for writing under `epoch`; from then on writers with a lower epoch are fenced.
    pub async fn open(
        objects: Arc<dyn Objects>,
        host: &Host,
        replica_set: &ReplicaSetId,
        epoch: Epoch,
    ) -> Result<Repository, StoreError> {
        let fence = Fence::claim(objects.clone(), &prefix(replica_set), epoch).await?;
        Self::open_fenced(
            objects,
            host,
            replica_set,
            fence,
            &BTreeSet::new(),
            PackSettings::default(),
        )
        .await
    }

    /// Like [`Repository::open`], with a fence that is claimed already. Blocks in `condemned` packs count as absent.
    pub async fn open_fenced(
        objects: Arc<dyn Objects>,
        host: &Host,
        replica_set: &ReplicaSetId,
        fence: Arc<Fence>,
        condemned: &BTreeSet<String>,
        settings: PackSettings,
    ) -> Result<Repository, StoreError> {
        let prefix = prefix(replica_set);
        let blocks = PackStore::open_fenced(objects.clone(), host, &prefix, fence.clone(), condemned, settings).await?;
        Ok(Self::with(objects, replica_set, blocks, Some(fence)))
    }

    /// Opens the repository for reading only, regardless of the epoch that is writing. This makes no request; see
    /// [`PackStore::open_lazily`].
    pub fn open_to_read(objects: Arc<dyn Objects>, host: &Host, replica_set: &ReplicaSetId) -> Repository {
        let blocks = PackStore::open_lazily(objects.clone(), host, &prefix(replica_set), PackSettings::default());
        Self::with(objects, replica_set, blocks, None)
    }

    fn with(
        objects: Arc<dyn Objects>,
        replica_set: &ReplicaSetId,
        blocks: Arc<PackStore>,
        fence: Option<Arc<Fence>>,
    ) -> Repository {
        Repository {
            objects,
            replica_set: replica_set.clone(),
            prefix: prefix(replica_set),
            blocks,
            fence,
        }
    }

    /// The replica set that is stored here.
    pub fn replica_set(&self) -> &ReplicaSetId {
        &self.replica_set
    }

    /// The backing store.
    pub fn objects(&self) -> &dyn Objects {
        self.objects.as_ref()
    }

    /// The fence; `None` if opened for reading.
    pub fn fence(&self) -> Option<&Fence> {
        self.fence.as_deref()
    }

    /// The blocks.
    pub fn blocks(&self) -> &Arc<PackStore> {
        &self.blocks
    }

    /// The image manifests of one incarnation.
    pub fn images(&self, incarnation: Incarnation) -> ImageStore {
        let fence = self.fence.clone();
        ImageStore::new(
            self.objects.clone(),
            &self.prefix,
            &self.replica_set,
            incarnation,
            fence,
        )
    }

    /// Opens the oplog of one incarnation.
    pub async fn oplog(&self, incarnation: Incarnation) -> Result<OplogStore, StoreError> {
        OplogStore::open(self.objects.clone(), &self.prefix, &self.replica_set, incarnation).await
    }

    /// The oplog of one incarnation without reading it, to remove it as a whole.
    pub fn oplog_without_scan(&self, incarnation: Incarnation) -> OplogStore {
        OplogStore::open_without_scan(self.objects.clone(), &self.prefix, &self.replica_set, incarnation)
    }

    /// Opens the sync store of one incarnation.
    pub async fn sync(&self, incarnation: Incarnation) -> Result<SyncStore, StoreError> {
        let store = SyncStore::open(self.objects.clone(), &self.prefix, &self.replica_set, incarnation).await?;
        Ok(store.fenced(self.fence.clone()))
    }

    /// The sync store of one incarnation without reading it, to remove it as a whole.
    pub fn sync_without_scan(&self, incarnation: Incarnation) -> SyncStore {
        SyncStore::open_without_scan(self.objects.clone(), &self.prefix, &self.replica_set, incarnation)
            .fenced(self.fence.clone())
    }
}
