//! Keeps a head in the store: flushes and compacts it while the oplog is applied, and writes its images.
//!
//! A *flush* writes the memtable as a new layer, and a *compaction* merges layers. Both have three steps: the head hands out a
//! job, a background task runs it without the head, and the head takes the result (`finish_flush`, `finish_compaction`). Results
//! take effect only within the methods of [`HeadStore`]. One flush and several compactions may run at a time.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use headwater_cluster::{Command, Coverage, ImageRef, ReplicaSet};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::WorkError;
use headwater_head::loss::{Known, Survey};
use headwater_head::{
    Collection, CompactionJob, CompactionResult, FlushJob, FlushResult, Head, HeadError, Image, MissingDocument, Repair,
};
use headwater_host::memory_pool::PoolShare;
use headwater_host::{Task, TaskEnded};
use headwater_model::{Feature, Incarnation, Optime, Phase, limits};
use headwater_store::blocks::Blocks;
use headwater_store::layout::images;
use tokio::sync::OwnedMutexGuard;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::blocks::{blocks, manifest, reference};
use crate::replica_set::head_requests::WrittenImage;
use crate::replica_set::live_status::AgentReport;

/// Compactions of one head that run at once. While one takes hours, the second merges the layers that pile up above it, and the
/// third those above the second.
const COMPACTIONS_AT_ONCE: usize = 3;
/// Small collections that are compacted at once, so that they do not each wait for a bucket.
const COLLECTIONS_AT_ONCE: usize = 16;

/// How far a capped collection of a source before 5.0 may exceed its limits before an image trims it.
const CAPPED_SLACK_PERCENT: u64 = 50;

/// How often collections get their turns to erase, by the expiry time. Each look goes through all of them.
const ERASURE_TURNS_EVERY_MS: u64 = 600_000;

/// A head with its background work, which ends with it. Work that panics or hangs fails the head.
pub struct HeadStore {
    set: Arc<ReplicaSetContext>,
    pub(super) incarnation: Incarnation,
    /// Keeps other tasks from taking over a head of this replica set.
    _head_lock: OwnedMutexGuard<()>,
    /// The head. Code that applies entries must call [`HeadStore::flush_if_needed`] regularly, which keeps `memtable_bytes`
    /// within its budget.
    pub head: Head,
    /// This head's part of the memory that all memtables of the daemon share.
    memtable_share: PoolShare,
    flush: Option<Running<FlushResult>>,
    /// The running compactions, oldest first.
    compactions: Vec<Compaction>,
    compactions_begun: u64,
    /// See [`HeadStore::take_missing`].
    missing: Vec<MissingDocument>,
    /// The store's count of written bytes at the last snapshot, or when this head was opened.
    written_at_last_snapshot: u64,
    /// The name of the last image that was written for a snapshot, published or not, and the same count at that time.
    last_snapshot_attempt: Option<(String, u64)>,
    /// The position of the last image that was written of this head, published or not.
    pub last_image_at: Option<Optime>,
    /// When turns to erase were last given.
    erasure_turns_ms: Option<i64>,
}

type Running<T> = Task<Result<T, HeadError>>;

/// A batch of compactions that runs.
struct Compaction {
    /// How many had begun before it.
    number: u64,
    /// What it merges, so that later compactions are planned around it.
    jobs: Vec<CompactionJob>,
    /// `None` once its result was taken.
    task: Option<Running<Vec<CompactionResult>>>,
}

/// The result of background work that has ended; `None` while it runs.
fn take_if_ended<T>(task: &mut Option<Running<T>>) -> Option<Result<T, WorkError>> {
    let result = task.as_mut()?.now_or_never()?;
    *task = None;
    Some(flatten_errors(result))
}

/// Waits for the result of background work; `None` if none runs.
async fn wait_for<T>(task: &mut Option<Running<T>>) -> Option<Result<T, WorkError>> {
    let result = task.as_mut()?.await;
    *task = None;
    Some(flatten_errors(result))
}

fn flatten_errors<T>(result: Result<Result<T, HeadError>, TaskEnded>) -> Result<T, WorkError> {
    Ok(result??)
}

impl HeadStore {
    /// Takes over a head, once no other task of the replica set has one.
    pub async fn new(set: Arc<ReplicaSetContext>, incarnation: Incarnation, head: Head) -> Self {
        let head_lock = set.head.clone().lock_owned().await;
        let written_at_last_snapshot = set.repository.blocks().stats().stored_bytes_written;
        HeadStore {
            memtable_share: set.ctx.memtables.join(),
            set,
            incarnation,
            _head_lock: head_lock,
            head,
            flush: None,
            compactions: Vec::new(),
            compactions_begun: 0,
            missing: Vec::new(),
            written_at_last_snapshot,
            last_snapshot_attempt: None,
            last_image_at: None,
            erasure_turns_ms: None,
        }
    }

    /// Opens the head from an image.
    pub async fn open(set: Arc<ReplicaSetContext>, image: &ImageRef) -> Result<Self, WorkError> {
        let bytes = manifest(&set, image.incarnation, &image.name).await?;
        let decoded = Image::decode(&bytes)?;
        let head = Head::open(blocks(&set), decoded).await?;
        Ok(HeadStore::new(set, image.incarnation, head).await)
    }

    /// Collects finished background work and starts what is due. Cheap if there is nothing to do.
    ///
    /// If the memtable is over twice its budget, this waits for the running flush, and so slows the applying down.
    pub async fn flush_if_needed(&mut self) -> Result<(), WorkError> {
        self.memtable_share.record(self.head.memtable_bytes());
        let allowance = self.memtable_share.allowance().max(limits::memory::MEMTABLE_MIN_BYTES);
        let budget = self.set.ctx.tuning.memtable_bytes.min(allowance);

        let flushed = if self.head.memtable_bytes() > 2 * budget {
            wait_for(&mut self.flush).await
        } else {
            take_if_ended(&mut self.flush)
        };
        if let Some(done) = flushed {
            self.head.finish_flush(done?);
        }

        let tasks = self.compactions.iter_mut().map(|compaction| &mut compaction.task);
        let results: Vec<_> = tasks.filter_map(take_if_ended).collect();
        self.compactions.retain(|compaction| compaction.task.is_some());
        for done in results {
            self.finish_compaction(done?);
        }

        if self.flush.is_none()
            && self.head.memtable_bytes() > budget
            && let Some(job) = self.head.begin_flush()
        {
            self.flush = Some(self.start_flush(job));
        }

        if self.compactions.len() < COMPACTIONS_AT_ONCE && self.flush.is_none() {
            let running = self.compactions.iter().flat_map(|compaction| &compaction.jobs);
            if let Some(jobs) = CompactionJob::batches(self.head.plan_compaction_beside(running)).next() {
                self.start_compaction(jobs);
            }
        }
        self.set.live_status.set_memtable_bytes(self.head.memtable_bytes());
        Ok(())
    }

    /// Lets the next compactions erase deleted data, in the collections whose turn has come. Cheap if it is called often.
    pub fn give_erasure_turns(&mut self) {
        let ctx = &self.set.ctx;
        let now_ms = ctx.expiry_time_ms();
        if self
            .erasure_turns_ms
            .is_some_and(|last_ms| last_ms.abs_diff(now_ms) < ERASURE_TURNS_EVERY_MS)
        {
            return;
        }
        self.erasure_turns_ms = Some(now_ms);

        let state = ctx.control.state();
        if let Some(deployment) = state.deployments.get(self.set.id.deployment()) {
            self.head
                .give_erasure_turns(ctx.erasure_period(deployment.schedule.retention), now_ms);
        }
        let Some(raw_bytes) = self.head.bytes_awaiting_erasure() else {
            return;
        };

        // At worst every block is written again, compressed as well as the others are.
        let packs = self.set.repository.blocks().stats();
        let bytes = raw_bytes / (packs.raw_bytes / packs.stored_bytes.max(1)).max(1);
        if ctx.lacks_space_for(bytes) {
            tracing::warn!(set = %self.set.id, bytes, "deleted data stays, since the store lacks the space for a rewrite");
            self.head.postpone_erasure();
        }
    }

    /// Whether a flush or a compaction runs.
    pub fn is_busy(&self) -> bool {
        self.flush.is_some() || !self.compactions.is_empty()
    }

    /// How many compactions have begun.
    pub fn compactions_begun(&self) -> u64 {
        self.compactions_begun
    }

    /// Whether the first `count` compactions have all ended, so that an image includes what they wrote.
    pub fn has_ended_compactions(&self, count: u64) -> bool {
        self.compactions.first().is_none_or(|oldest| oldest.number >= count)
    }

    fn start_flush(&self, job: FlushJob) -> Running<FlushResult> {
        tracing::debug!("flush begins");
        let blocks = blocks(&self.set);
        self.set.ctx.host.spawn_watched(async move {
            let done = job.run(blocks).await;
            tracing::debug!("flush ended");
            done
        })
    }

    fn start_compaction(&mut self, jobs: Vec<CompactionJob>) {
        tracing::debug!("compaction begins");
        let blocks = blocks(&self.set);
        let to_run = jobs.clone();
        let is_erasing = jobs.iter().any(CompactionJob::is_erasing);
        let packs = self.set.repository.blocks().clone();
        let task = self.set.ctx.host.spawn_watched(async move {
            let done = stream::iter(to_run)
                .map(move |job| job.run(blocks.clone()))
                .buffered(COLLECTIONS_AT_ONCE)
                .try_collect()
                .await?;
            if is_erasing {
                // The blocks of the next image die soon. If they shared a pack with these, the next sweep would copy that.
                packs.flush().await?;
            }
            tracing::debug!("compaction ended");
            Ok(done)
        });

        self.compactions.push(Compaction {
            number: self.compactions_begun,
            jobs,
            task: Some(task),
        });
        self.compactions_begun += 1;
    }

    fn finish_compaction(&mut self, results: Vec<CompactionResult>) {
        self.missing
            .extend(results.into_iter().flat_map(|done| self.head.finish_compaction(done)));
    }

    async fn wait_for_flush(&mut self) -> Result<(), WorkError> {
        if let Some(done) = wait_for(&mut self.flush).await {
            self.head.finish_flush(done?);
        }
        Ok(())
    }

    /// Waits for the running flush and compactions.
    async fn wait_for_background_work(&mut self) -> Result<(), WorkError> {
        self.wait_for_flush().await?;
        while let Some(oldest) = self.compactions.first_mut() {
            let done = wait_for(&mut oldest.task).await;
            self.compactions.remove(0);
            self.finish_compaction(done.transpose()?.unwrap_or_default());
        }
        Ok(())
    }

    /// The documents that compactions found changed but never scanned, since the last call.
    pub fn take_missing(&mut self) -> Vec<MissingDocument> {
        std::mem::take(&mut self.missing)
    }

    /// Lets a repair take effect. Collections that had lost blocks are compacted if that is cheap: unchanged documents then give
    /// the same blocks again, which makes earlier images whole too.
    pub async fn apply_repair(&mut self, repair: &Repair) -> Result<(), WorkError> {
        self.wait_for_background_work().await?;
        let healed = self.head.remove_replaced(repair).await?;
        self.head.apply_repair(repair)?;
        if healed.is_empty() {
            return Ok(());
        }

        self.flush().await?;
        for job in self.head.plan_compaction() {
            if healed.contains(&job.collection()) {
                self.start_compaction(vec![job]);
                self.wait_for_background_work().await?;
            }
        }
        Ok(())
    }

    /// Flushes the memtable, and waits until no background work is left.
    async fn flush(&mut self) -> Result<(), WorkError> {
        self.wait_for_background_work().await?;
        self.flush = self.head.begin_flush().map(|job| self.start_flush(job));
        self.wait_for_background_work().await
    }

    /// Compacts every collection to one layer; returns the documents that were changed but never scanned.
    pub async fn compact_all(&mut self) -> Result<Vec<MissingDocument>, WorkError> {
        self.flush().await?;
        for jobs in CompactionJob::batches(self.head.force_compaction()) {
            self.start_compaction(jobs);
            self.wait_for_background_work().await?;
        }
        Ok(self.take_missing())
    }

    /// Writes an image of the head as it is: first the blocks, then the manifest. Nothing uses it until a command
    /// publishes it. If the manifest came first, a crash could leave an image with blocks missing.
    ///
    /// It does not wait for compactions, which may take hours, but refers to the layers that they read.
    pub async fn image(&mut self, consistent_from: Option<Optime>) -> Result<WrittenImage, WorkError> {
        self.wait_for_flush().await?;
        self.head.trim_capped(CAPPED_SLACK_PERCENT).await?;

        tracing::debug!("image begins");
        let (state, record) = self.set.record()?;
        let epoch = record.epoch;
        if state.has(Feature::ImageCounts) {
            self.head.count_for_images().await?;
        }
        if let Some(at) = consistent_from {
            self.head.set_consistent_from(at);
        }

        self.last_image_at = Some(self.head.applied());
        let job = self.head.begin_image(&self.set.id, self.incarnation)?;
        let (image, flushed) = job.run(blocks(&self.set)).await?;
        self.head.finish_flush(flushed);
        self.set.repository.blocks().flush().await?;

        // Taken before the check for lost blocks: a check that finds damage meanwhile waits for this lock, and then
        // sees this image.
        let groom_guard = self.set.images.clone().read_owned().await;
        self.require_intact(&image).await?;

        let name = images::name(image.applied.ts, epoch, self.set.ctx.host.entropy.number());
        let manifest = image.encode()?;
        self.set.image_started(self.incarnation, &name);
        let images = self.set.repository.images(self.incarnation);
        images.put(&name, &manifest).await?;
        // The write may have taken long, so the time for which a groom spares this image begins again.
        self.set.image_started(self.incarnation, &name);
        tracing::debug!(name, "image ended");

        let written = self.set.repository.blocks().stats().stored_bytes_written - self.written_at_last_snapshot;
        let mut image_ref = reference(name, &image);
        if state.has(Feature::SnapshotCoverage) {
            image_ref.coverage = coverage(&self.head, &self.set.live_status.last_report());
        }
        Ok(WrittenImage {
            image: image_ref,
            // Compactions rewrite a busy collection many times, but the image keeps only the last result.
            stored_bytes: written.min(image.totals.bytes),
            groom_guard,
        })
    }

    /// Writes an image, and publishes it as the recovery image.
    pub async fn publish_recovery_image(&mut self, record: &ReplicaSet) -> Result<(), WorkError> {
        let written = self.image(record.consistent_from).await?;
        let command = Command::PublishRecoveryImage {
            set: self.set.id.clone(),
            epoch: record.epoch,
            image: written.image.clone(),
        };
        submit(&self.set.ctx.control, command).await?;
        self.set.image_published(&written.image);
        drop(written.groom_guard);
        Ok(())
    }

    /// Writes an image for a snapshot. It accounts for all blocks since the last one, most of which recovery images wrote.
    pub async fn snapshot_image(&mut self, consistent_from: Option<Optime>) -> Result<WrittenImage, WorkError> {
        // Only the control state shows whether the last attempt became a snapshot: the leader publishes checkpoints.
        if let Some((name, count)) = &self.last_snapshot_attempt {
            let state = self.set.state()?;
            let mut published = state
                .snapshots_of(&self.set.id)
                .filter_map(|(_, snapshot)| snapshot.image.as_ref());
            if published.any(|image| image.name == *name) {
                self.written_at_last_snapshot = *count;
            }
        }

        let written = self.image(consistent_from).await?;
        let count = self.set.repository.blocks().stats().stored_bytes_written;
        self.last_snapshot_attempt = Some((written.image.name.clone(), count));
        Ok(written)
    }

    /// Rejects an image that needs lost blocks. Blocks that were damaged before any image needed them are rebuilt when
    /// the head starts again from its last image. If that image itself is damaged, the new one is accepted: it is
    /// recorded as damaged, too.
    async fn require_intact(&self, image: &Image) -> Result<(), WorkError> {
        let lost = self.set.repository.blocks().lost();
        let (state, record) = self.set.record()?;
        if lost.is_empty() || state.damage_of_head(&self.set.id).is_some() {
            return Ok(());
        }

        let known = |id| if lost.contains(&id) { Known::Lost } else { Known::Whole };
        tracing::trace!(target: "mark", "integrity: an image was checked for lost blocks");
        if Survey::new(blocks(&self.set), known).image(image).await?.is_nothing() {
            return Ok(());
        }

        let message = if record.phase == Phase::Building {
            "blocks of the initial sync are lost; if this error persists, resync this deployment"
        } else {
            "blocks that only the head needed are lost; it is rebuilt from its last image"
        };
        Err(WorkError::Retry(message.to_owned()))
    }
}

/// What an image of the head lacks. Accounts and settings that the agent may not read do not make it incomplete.
fn coverage(head: &Head, report: &AgentReport) -> Coverage {
    let uncopied = || head.uncopied(head.filter()).map(Collection::namespace);
    Coverage {
        lacks_accounts: uncopied()
            .chain(report.unreadable.iter().flatten())
            .any(|name| name.holds_accounts()),
        ..Coverage::new(head.filter(), uncopied().filter(|name| report.is_expected(name)))
    }
}

#[cfg(test)]
impl HeadStore {
    /// Keeps the oldest running compaction from ending until the result is dropped.
    pub(super) fn hold_compaction(&mut self) -> tokio::sync::oneshot::Sender<()> {
        let task = self.compactions[0].task.take();
        let (hold, released) = tokio::sync::oneshot::channel();
        self.compactions[0].task = Some(self.set.ctx.host.spawn_watched(async move {
            let _ = released.await;
            task.unwrap().await.unwrap()
        }));
        hold
    }
}
