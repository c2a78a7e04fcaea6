//! One replica set on a node: what its ingest and its actors share.

mod balancer;
pub mod batching;
pub mod blocks;
pub mod catch_up;
mod checkpoint_noops;
pub mod comparison;
pub mod fetches;
pub mod head_requests;
pub mod health;
pub mod holds;
pub mod ingest;
pub mod live_status;
pub mod lost_blocks;
mod probes;
pub mod progress;
pub mod scratch;
pub mod second_copies;
pub mod sessions;
pub mod sightings;
mod source;
mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use headwater_cluster::{ImageRef, ReplicaSet, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption::{Location, Purpose};
use headwater_daemon_context::history;
use headwater_daemon_context::work::{Gauge, Progress};
use headwater_model::{Epoch, Incarnation, Phase, ReplicaSetId};
use headwater_oplog::touched;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::fence::Fence;
use headwater_store::layout;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::oplog_store::OplogStore;
use headwater_store::pack::PackSettings;
use headwater_store::repository::Repository;
use headwater_store::sync_store::SyncStore;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::replica_set::live_status::LiveStatus;
use crate::replica_set::probes::Probes;
use crate::replica_set::second_copies::SecondCopies;
use crate::replica_set::sessions::Searches;

/// The stores of one incarnation.
#[derive(Clone)]
pub struct Stores {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The oplog slices, as the agent sent them.
    pub oplog: Arc<OplogStore>,
    /// The slices of the initial sync, as the agent sent them.
    pub sync: Arc<SyncStore>,
}

/// One replica set on this node.
///
/// A value lives for one epoch, and nothing that was begun under one epoch goes on under the next. If the cluster names
/// this node as the owner but the store rejects its epoch, the node ends itself.
pub struct ReplicaSetContext {
    /// Its name.
    pub id: ReplicaSetId,
    /// The parts of the node that every replica set needs.
    pub ctx: NodeContext,
    /// Blocks and images, and access to the stores of every incarnation.
    pub repository: Repository,
    /// Where readers turn if the repository is damaged.
    pub copies: Arc<SecondCopies>,
    /// The live status, in memory only.
    pub live_status: LiveStatus,
    /// The questions about the position of the source.
    probes: Probes,
    /// The questions about sessions at the source.
    searches: Searches,
    /// Keeps the groom from deleting images that are not published yet. Locked for reading from the writing of an image's
    /// manifest until the control state names the image; locked for writing while unreferenced images are removed.
    pub images: Arc<tokio::sync::RwLock<()>>,
    /// Locked by the task that has the head. While it is locked, blocks that only the head refers to are in use,
    /// although no image names them.
    pub head: Arc<Mutex<()>>,
    /// When this process wrote which image.
    written_images: parking_lot::Mutex<BTreeMap<(Incarnation, String), Instant>>,
    /// The incarnations that have no image, and never get one again.
    pub(crate) without_images: parking_lot::Mutex<BTreeSet<Incarnation>>,
    /// The epoch under which this node owns the replica set; `None` if it only reads.
    epoch: Option<Epoch>,
    /// The stores of the newest incarnation that was opened.
    stores: Mutex<Option<Stores>>,
    /// See [`ReplicaSetContext::cursors`].
    own_cursors: MemoryObjects,
    /// When this node became the owner.
    pub opened: Instant,
}

/// A command whose outcome is not known is applied within this time or never.
const COMMANDS_ARRIVE_WITHIN: Duration = Duration::from_secs(60);

impl ReplicaSetContext {
    /// Opens the repository for writing under `epoch`. The store rejects writers with a lower epoch from then on.
    pub fn open(ctx: NodeContext, id: ReplicaSetId, epoch: Epoch) -> BoxFuture<'static, Result<Arc<Self>, StoreError>> {
        Box::pin(async move {
            history::require_writable(&ctx).await?;

            let state = ctx.control.state();
            let condemned = state.grooms.get(&id).map(|grooming| grooming.condemned.clone());
            let condemned = condemned.unwrap_or_default();
            let location = Location::of(&state, &id)?;
            let objects = location.objects_in(&ctx, &ctx.objects, Purpose::Write).await?;
            let settings = PackSettings {
                cache_bytes: ctx.tuning.block_cache_bytes,
                ..PackSettings::default()
            };

            let prefix = layout::prefix(&location.id);
            let fence = match state.replica_sets.get(&id).map(|record| record.phase) {
                Some(Phase::Complete) => Fence::claim_or_defer(objects.clone(), &prefix, epoch).await?,
                _ => Fence::claim(objects.clone(), &prefix, epoch).await?,
            };
            let repository =
                Repository::open_fenced(objects, &ctx.host, &location.id, fence, &condemned, settings).await?;
            repository.blocks().cache_within(&ctx.block_caches);

            // Blocks that are known to be lost must not count as stored, or they would never be written again.
            let integrity = state.integrity_of(&id);
            for (object, damage) in integrity.into_iter().flat_map(|known| &known.damage) {
                if damage.kind.is_of_blocks() {
                    repository.blocks().load_lost_blocks(object).await?;
                }
            }
            Ok(Arc::new(ReplicaSetContext::new(ctx, id, repository, Some(epoch))))
        })
    }

    /// Opens the repository for reading, as it is now, whichever node owns it.
    pub async fn open_to_read(ctx: NodeContext, id: ReplicaSetId) -> Result<Arc<ReplicaSetContext>, StoreError> {
        let location = Location::of(&ctx.control.state(), &id)?;
        let repository = location.reader_in(&ctx, &ctx.objects, None).await?;
        Ok(Arc::new(ReplicaSetContext::new(ctx, id, repository, None)))
    }

    fn new(ctx: NodeContext, id: ReplicaSetId, repository: Repository, epoch: Option<Epoch>) -> ReplicaSetContext {
        ReplicaSetContext {
            copies: SecondCopies::new(ctx.clone(), id.clone(), epoch.is_some()),
            id,
            ctx,
            repository,
            live_status: epoch.map_or_else(LiveStatus::default, LiveStatus::of),
            probes: epoch.map_or_else(Probes::default, Probes::of),
            searches: Searches::default(),
            images: Arc::default(),
            head: Arc::default(),
            written_images: parking_lot::Mutex::default(),
            without_images: parking_lot::Mutex::default(),
            epoch,
            stores: Mutex::new(None),
            own_cursors: MemoryObjects::new(),
            opened: Instant::now(),
        }
    }

    /// The control state, and the record of this replica set in it. Refused once this node no longer owns the replica
    /// set under the epoch with which this value was opened.
    pub fn record(&self) -> Result<(Arc<State>, ReplicaSet), RequestError> {
        let state = self.ctx.control.state();
        let record = self.record_in(&state)?.clone();
        Ok((state, record))
    }

    /// Like [`Self::record`], without the copy of the record.
    pub fn state(&self) -> Result<Arc<State>, RequestError> {
        let state = self.ctx.control.state();
        self.record_in(&state)?;
        Ok(state)
    }

    /// The record in a state, for frequent callers that need no copy.
    pub fn record_in<'a>(&self, state: &'a State) -> Result<&'a ReplicaSet, RequestError> {
        let record = state.replica_sets.get(&self.id);
        let record =
            record.ok_or_else(|| RequestError::new(RequestErrorKind::NotFound, format!("{} is not known", self.id)))?;
        match self.epoch {
            Some(epoch) if epoch != record.epoch || record.node != self.ctx.node => {
                let message = format!(
                    "{} was assigned to node {} at epoch {}",
                    self.id, record.node, record.epoch
                );
                Err(RequestError::new(RequestErrorKind::Unavailable, message))
            }
            _ => Ok(record),
        }
    }

    /// Where the cursors of restores are kept. A reader keeps its own in memory: those in the store belong to the owner.
    pub fn cursors(&self) -> &dyn Objects {
        match self.epoch {
            Some(_) => self.repository.objects(),
            None => &self.own_cursors,
        }
    }

    /// A gauge that takes blocks made durable for achievements, and blocks read for activity.
    pub fn block_gauge(&self) -> Gauge {
        let blocks = self.repository.blocks().clone();
        Box::new(move || {
            let stats = blocks.stats();
            Progress {
                achieved: stats.blocks_written,
                activity: Some(stats.blocks_read + stats.packs),
            }
        })
    }

    /// A number that changes while the head of an initial sync is built, brought up to date or validated.
    pub fn sync_activity(&self, incarnation: Incarnation) -> u64 {
        let stats = self.repository.blocks().stats();
        let applied = self.live_status.applied(incarnation).unwrap_or_default();
        stats.blocks_put + stats.blocks_read + u64::from(applied.ts.seconds())
    }

    /// Records that an image is about to be written.
    pub fn image_started(&self, incarnation: Incarnation, name: &str) {
        let mut written = self.written_images.lock();
        written.insert((incarnation, name.to_owned()), Instant::now());
    }

    /// Forgets an image after the control state has answered the command that publishes it: no such command is on its
    /// way any more.
    pub fn image_published(&self, image: &ImageRef) {
        let mut written = self.written_images.lock();
        written.remove(&(image.incarnation, image.name.clone()));
    }

    /// Images that were written in the last minute. The command that publishes them may still be applied although its
    /// sender stopped waiting, so garbage collection must spare them.
    pub fn recent_images(&self) -> BTreeSet<(Incarnation, String)> {
        let mut written = self.written_images.lock();
        written.retain(|_, when| when.elapsed() < COMMANDS_ARRIVE_WITHIN);
        written.keys().cloned().collect()
    }

    async fn open_oplog(&self, incarnation: Incarnation) -> Result<Arc<OplogStore>, StoreError> {
        let oplog = self.repository.oplog(incarnation).await?;
        Ok(self.copies.oplog_with_fallback(oplog, incarnation))
    }

    /// The oplog of an incarnation for a reader, also if its end is damaged.
    pub async fn oplog_to_read(&self, incarnation: Incarnation) -> Result<Arc<OplogStore>, StoreError> {
        match self.stores(incarnation).await {
            Err(StoreError::Damaged { .. }) => self.open_oplog(incarnation).await,
            stores => Ok(stores?.oplog),
        }
    }

    /// The stores of an incarnation; those of the current one are opened once. It fails if the oplog cannot be continued.
    pub fn stores(&self, incarnation: Incarnation) -> BoxFuture<'_, Result<Stores, StoreError>> {
        Box::pin(async move {
            let mut cached = self.stores.lock().await;
            if let Some(stores) = cached.as_ref().filter(|stores| stores.incarnation == incarnation) {
                return Ok(stores.clone());
            }

            let oplog = self.open_oplog(incarnation).await?;
            // If the end of the oplog is damaged, the owner tries to heal it from a second copy.
            if let Some((_, tip)) = oplog.range()
                && self.epoch.is_some()
                && oplog.broken_end().is_some()
                && let Some(key) = oplog.heal(tip, touched::keys).await?
            {
                tracing::error!("damage, repaired: the store had lost {key}; repaired from a second copy");
            }
            oplog.require_intact_end()?;

            let opened = Stores {
                incarnation,
                oplog,
                sync: Arc::new(self.repository.sync(incarnation).await?),
            };
            let is_newer = cached.as_ref().is_none_or(|stores| stores.incarnation < incarnation);
            if is_newer {
                *cached = Some(opened.clone());
            }
            Ok(opened)
        })
    }
}
