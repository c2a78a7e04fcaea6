//! The Sync actor: builds a head from the sync slices, and verifies that it is complete.
//!
//! Each phase ends with a command, and begins from the control state and the stores. After a crash the phase that was
//! running starts again.
//!
//! | phase | work |
//! |---|---|
//! | `Transferring` | sorts the slices that have arrived into runs |
//! | `Building` | merges the runs into a head |
//! | `ApplyingOplog` | applies the oplog up to the end of the scan, the *stop optime* |
//! | `FetchingMissing` | has the agent read *missing* and *doubtful* documents, and applies the oplog up to those reads |
//! | `Validating` | fetches again if there are more such documents, and then audits the head |
//!
//! A document is missing if the oplog changes it but the scan never saw it. It is doubtful if changes were replayed on a
//! version that may have had them already, which can reorder its fields.
//!
//! A recovery image is published only after `Building` and at the very end. The work of the last three phases is in memory, so
//! after a restart the recorded phase is ahead of the head. Each of their functions therefore checks `fetch_state` first, and
//! falls back to the one before it: `validate` to `fetch_missing`, and that to `apply_oplog`.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use headwater_cluster::{Command, ReplicaSet};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_head::{Head, MissingDocument, Sample};
use headwater_model::{CollectionUuid, Incarnation, Namespace, Optime, Parallelism, Phase, limits};
use headwater_protocol::agent::FetchRequest;
use headwater_store::objects::log_failed_cleanup;
use tokio::time::Instant;

use crate::replica_set::fetches::{FetchedDocuments, Fetches};
use crate::replica_set::{ReplicaSetContext, Stores};
use crate::tasks::head_store::HeadStore;
use crate::tasks::initial_sync_merge::InitialSyncMerge;
use crate::tasks::oplog_apply::apply_slice;
use crate::tasks::resync_losses;

/// Collections that the validation reads at once, so that thousands of small ones do not each wait for the store.
const VALIDATE_COLLECTIONS_AT_ONCE: usize = 6;
/// How often an initial sync reads doubtful documents again. One or two reads settle them, unless the source has no snapshot reads and
/// changes a document during every read; that must not keep the backup from starting.
const DOUBTFUL_ROUNDS_MAX: u32 = 5;

/// The actor that builds a head from an initial sync.
pub struct SyncActor {
    set: Arc<ReplicaSetContext>,
    /// When this task took over the initial sync.
    began: Instant,
    incarnation: Incarnation,
    stores: Stores,
    /// The sorted runs so far, until the head is built.
    merge: Option<InitialSyncMerge>,
    /// `None` until the head is built.
    head_store: Option<HeadStore>,
    /// `None` until this actor has applied the oplog up to the stop optime, and has requested documents.
    fetch_state: Option<FetchState>,
    fetches: Fetches,
    /// How often doubtful documents were requested.
    doubtful_rounds: u32,
}

/// The state of one round of requests for missing and doubtful documents. Each round begins with a new one.
struct FetchState {
    /// The latest position at which the agent has read one of them.
    observed: Optime,
    /// Whether all requests are answered, and their documents are in the head. Only then may it be validated.
    are_all_answered: bool,
}

impl FetchState {
    const NOTHING_YET: FetchState = FetchState {
        observed: Optime::ZERO,
        are_all_answered: false,
    };
}

impl SyncActor {
    /// Begins with the phase that the control state names.
    pub async fn open(set: Arc<ReplicaSetContext>) -> Result<Self, WorkError> {
        let (_, record) = set.record()?;
        let stores = set.stores(record.incarnation).await?;
        let head_store = match (&record.recovery_image, record.phase) {
            (Some(image), phase) if phase > Phase::Building && image.incarnation == record.incarnation => {
                Some(HeadStore::open(set.clone(), image).await?)
            }
            _ => None,
        };

        if record.phase < Phase::Complete {
            // Logged after a restart too, because the phase was announced in the log of the former process.
            tracing::info!("initial sync: {} (resumed)", record.phase.text());
        }
        Ok(SyncActor {
            began: Instant::now(),
            incarnation: record.incarnation,
            set,
            stores,
            merge: None,
            head_store,
            fetch_state: None,
            fetches: Fetches::default(),
            doubtful_rounds: 0,
        })
    }

    /// Takes documents that the agent has fetched; see [`Fetches::answer`].
    pub fn take_fetched(&mut self, fetched: FetchedDocuments) -> bool {
        let is_taken = self.fetches.answer(fetched);
        self.set.live_status.set_fetches(self.fetches.next_requests());
        is_taken
    }

    /// During the transfer, builds what can be built from the slices that have arrived.
    async fn build_ahead(&mut self, record: &ReplicaSet) -> Result<NextStep, WorkError> {
        // The end of the scan may be durable although its answer never reached the agent, which then does not send it again.
        if let Some(end) = self.stores.sync.ended().await? {
            tracing::trace!(target: "mark", "sync: its stored end was not recorded");
            let moved = self.set.end_transfer(record, end.stop).await;
            // Retried even if the command is stale: the supervisor ends this actor once it sees why.
            moved.map_err(|error| WorkError::Retry(error.message))?;
            return Ok(NextStep::Again);
        }

        if let Some(merge) = self.open_merge().await? {
            merge.start_runs().await?;
            if merge.is_busy() {
                return Ok(NextStep::Soon);
            }
        }
        Ok(NextStep::Idle)
    }

    /// The merge, which is opened on first use; `None` if the store has no initial sync.
    async fn open_merge(&mut self) -> Result<Option<&mut InitialSyncMerge>, WorkError> {
        if self.merge.is_none() {
            self.merge = InitialSyncMerge::open(&self.set, &self.stores.sync).await?;
        }
        Ok(self.merge.as_mut())
    }

    /// Builds the head at the start of the scan from the sync slices.
    async fn build_head(&mut self, record: &ReplicaSet) -> Result<(), WorkError> {
        let set = self.set.clone();
        self.stores.sync.reload().await?;
        let Some(merge) = self.open_merge().await? else {
            return Err(WorkError::Blocked(
                "the sync slices are gone; resync this replica set".into(),
            ));
        };

        let head = merge.finish(&set).await?;
        self.merge = None;
        // An earlier attempt may have left a head, whose lock `HeadStore::new` would wait for forever.
        self.head_store = None;
        self.head_store = Some(HeadStore::new(set, self.incarnation, head).await);
        self.publish(record, Phase::ApplyingOplog).await
    }

    /// Publishes the head as a recovery image, then advances the phase. In the other order, a crash in between would
    /// leave a phase without its head.
    async fn publish(&mut self, record: &ReplicaSet, phase: Phase) -> Result<(), WorkError> {
        let head_store = self.head_store.as_mut().ok_or_else(no_head_error)?;
        head_store.publish_recovery_image(record).await?;
        self.enter_phase(record, phase).await
    }

    /// Applies the stored oplog up to `until`; returns whether it got there.
    async fn apply_until(&mut self, until: Optime) -> Result<bool, WorkError> {
        let head_store = self.head_store.as_mut().ok_or_else(no_head_error)?;
        let mut reader = self.stores.oplog.read(head_store.head.applied());
        while head_store.head.applied() < until {
            let Some(slice) = reader.next().await? else {
                // A former owner may have stored slices that this process has not listed yet.
                if self.stores.oplog.adopt_next().await? {
                    continue;
                }
                return Ok(false);
            };
            apply_slice(head_store, &slice, until.ts)?;
            head_store.flush_if_needed().await?;
            self.set
                .live_status
                .set_applied(self.incarnation, head_store.head.applied());
        }
        Ok(true)
    }

    /// Applies the oplog up to the stop optime, compacts every collection to one layer, and requests the documents that
    /// were changed but never scanned, or whose fields may be out of order.
    async fn apply_oplog(&mut self, record: &ReplicaSet) -> Result<NextStep, WorkError> {
        let stop = record
            .sync_stop
            .ok_or_else(|| WorkError::Blocked("the stop optime is not known; resync".into()))?;
        let head_store = self.head_store.as_mut().ok_or_else(no_head_error)?;
        // Tell the head that its scanned documents may already contain the changes up to `stop`.
        head_store.head.scanned_until(stop);
        if !self.apply_until(stop).await? {
            return Ok(NextStep::Soon);
        }

        self.require_dropped().await?;
        self.compact_and_request_documents().await?;
        self.enter_phase(record, Phase::FetchingMissing).await?;
        Ok(NextStep::Again)
    }

    /// Parts of a collection may be missing if the scan saw it as dropped. So the head must not have it at the stop
    /// optime either.
    async fn require_dropped(&self) -> Result<(), WorkError> {
        let head = &self.head_store.as_ref().ok_or_else(no_head_error)?.head;
        let dropped = self.stores.sync.ended().await?.map(|end| end.dropped);
        let name_in_head = |uuid: &CollectionUuid| head.collection(*uuid).map(|collection| collection.namespace());
        match undropped_collection_error(&dropped.unwrap_or_default(), name_in_head) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Compacts the head, and requests its missing and its doubtful documents. Returns whether there are any.
    async fn compact_and_request_documents(&mut self) -> Result<bool, WorkError> {
        let head_store = self.head_store.as_mut().ok_or_else(no_head_error)?;
        let missing = head_store.compact_all().await?;
        let mut doubtful = head_store.head.take_doubtful();

        // Doubtful documents are best read as of the head's own position, since such a copy needs no replay. That is not
        // possible while a transaction is open: the copy may contain a prepared transaction whose commit entry comes later.
        let position = head_store.head.applied();
        let can_read_at_position = head_store.head.source_reads_the_past() && head_store.head.replay_from() == position;
        let at = can_read_at_position.then_some(position);

        let gives_up = !doubtful.is_empty() && self.doubtful_rounds == DOUBTFUL_ROUNDS_MAX;
        if gives_up || head_store.head.has_unlisted_doubts() {
            tracing::warn!(
                "initial sync: some documents changed too often to be read again, and may have their fields in another order \
                 than at the source; `headwater verify source {} --full` finds them",
                self.set.id.deployment()
            );
        }
        if gives_up {
            doubtful.clear();
        }

        if !missing.is_empty() {
            tracing::info!(
                documents = missing.len(),
                "asking the source for documents the scan missed"
            );
            self.request(&missing, None);
        }
        if !doubtful.is_empty() {
            tracing::info!(
                documents = doubtful.len(),
                "reading documents again whose fields may be out of order"
            );
            self.doubtful_rounds += 1;
            self.request(&doubtful, at);
        }

        self.fetch_state = Some(FetchState::NOTHING_YET);
        Ok(!missing.is_empty() || !doubtful.is_empty())
    }

    /// Queues requests for the agent to read these documents: as of `at`, or else as they are now.
    fn request(&mut self, documents: &[MissingDocument], at: Option<Optime>) {
        let mut by_collection: BTreeMap<CollectionUuid, Vec<String>> = BTreeMap::new();
        for document in documents {
            // A key that cannot be decoded gives no `_id` to ask for.
            if let Some(id) = &document.id {
                by_collection
                    .entry(document.collection)
                    .or_default()
                    .push(hex::encode(id));
            }
        }

        for (collection, ids) in by_collection {
            for ids in batches(ids) {
                let request = self.set.live_status.next_request();
                self.fetches.request(FetchRequest {
                    request,
                    collection,
                    ids,
                    at,
                });
            }
        }
        self.set.live_status.set_fetches(self.fetches.next_requests());
    }

    /// Records the phase in the control state. For `Complete`, it also deletes the sync slices.
    async fn enter_phase(&self, record: &ReplicaSet, phase: Phase) -> Result<(), WorkError> {
        let command = Command::SetPhase {
            set: self.set.id.clone(),
            incarnation: self.incarnation,
            epoch: record.epoch,
            phase,
        };

        let set = self.set.clone();
        let sync = self.stores.sync.clone();
        let began = self.began;
        // Detached, since this actor is stopped as soon as the phase is complete, often before the command is answered.
        let task = async move {
            submit(&set.ctx.control, command).await?;
            let (_, record) = set.record()?;
            if phase == Phase::Complete
                && let Some(image) = &record.recovery_image
            {
                tracing::info!(
                    documents = image.documents,
                    bytes = image.logical_bytes,
                    seconds = began.elapsed().as_secs(),
                    "initial sync: complete"
                );
                // Never earlier: until the recovery image is published, the slices are the only copy.
                log_failed_cleanup("the slices of the initial sync", sync.remove_all().await);
            } else {
                tracing::info!("initial sync: {}", phase.text());
            }
            Ok::<(), WorkError>(())
        };
        self.set.ctx.host.spawn_watched(task).detach().await?
    }

    /// Waits for the requested documents, puts them into the head, and applies the oplog up to the optime of the last read.
    async fn fetch_missing(&mut self, record: &ReplicaSet) -> Result<NextStep, WorkError> {
        let Some(fetch_state) = self.fetch_state.as_mut() else {
            // After a restart the head is the recovery image from before the oplog was applied, so apply it again. This leads
            // back to this phase from any later one, and nothing is validated before the missing documents were fetched.
            return self.apply_oplog(record).await;
        };

        let head_store = self.head_store.as_mut().ok_or_else(no_head_error)?;
        if !fetch_state.are_all_answered {
            let (arrived, is_all) = self.fetches.take_arrived();
            for fetched in arrived {
                fetch_state.observed = fetch_state.observed.max(fetched.observed);
                for document in fetched.documents {
                    head_store
                        .head
                        .put_document(fetched.collection, document, fetched.observed)
                        .await?;
                    head_store.flush_if_needed().await?;
                }
            }
            if !is_all {
                return Ok(NextStep::Soon);
            }
            fetch_state.are_all_answered = true;
        }

        let observed = fetch_state.observed;
        if !self.apply_until(observed).await? {
            return Ok(NextStep::Soon);
        }
        self.enter_phase(record, Phase::Validating).await?;
        Ok(NextStep::Again)
    }

    /// Verifies the stored head; only then may the first snapshot exist.
    async fn validate(&mut self, record: &ReplicaSet) -> Result<NextStep, WorkError> {
        // The phase alone says nothing about this head, because the command that sets it may arrive late or twice.
        let observed = match &self.fetch_state {
            Some(fetch_state) if fetch_state.are_all_answered => fetch_state.observed,
            _ => return self.fetch_missing(record).await,
        };

        // An earlier attempt may have recorded a later position.
        let stop = record.sync_stop.unwrap_or(Optime::ZERO);
        let consistent_from = observed.max(stop).max(record.consistent_from.unwrap_or(Optime::ZERO));
        if !self.apply_until(consistent_from).await? {
            return Ok(NextStep::Soon);
        }
        if self.compact_and_request_documents().await? {
            // A change after the fetch found no document, or was replayed on a fetched one that may contain it.
            self.enter_phase(record, Phase::FetchingMissing).await?;
            return Ok(NextStep::Again);
        }

        let head = &self.head_store.as_ref().ok_or_else(no_head_error)?.head;
        validate_head(head, self.set.ctx.host.parallelism()).await?;
        // No follower may see the new incarnation before the hold of a loss exists.
        Box::pin(resync_losses::compare(&self.set, record, head)).await?;

        let command = Command::SetConsistentFrom {
            set: self.set.id.clone(),
            incarnation: self.incarnation,
            epoch: record.epoch,
            from: consistent_from,
        };
        submit(&self.set.ctx.control, command).await?;
        let (_, record) = self.set.record()?;
        self.publish(&record, Phase::Complete).await?;
        Ok(NextStep::Idle)
    }
}

/// The error for a collection that the scan saw as dropped, and that the head still has.
fn undropped_collection_error<'a>(
    dropped: &[CollectionUuid],
    name_in_head: impl Fn(&CollectionUuid) -> Option<&'a Namespace>,
) -> Option<WorkError> {
    let mut names = dropped.iter().filter_map(name_in_head);
    let namespace = names.find(|namespace| namespace.is_backed_up())?;
    Some(WorkError::Blocked(format!(
        "the scan found {namespace} dropped, but the source's oplog still has it at the end of the scan: a rollback brought it \
         back, and documents of it are missing. Resync this deployment"
    )))
}

/// Splits ids into requests that the agent can send as one command each.
fn batches(ids: Vec<String>) -> Vec<Vec<String>> {
    let mut batches: Vec<Vec<String>> = Vec::new();
    let mut bytes = 0;
    for id in ids {
        bytes += id.len();
        match batches.last_mut() {
            Some(batch) if batch.len() < limits::FETCH_BATCH && bytes <= limits::FETCH_BATCH_BYTES => batch.push(id),
            _ => {
                bytes = id.len();
                batches.push(vec![id]);
            }
        }
    }
    batches
}

/// Validates a head: reads every node above the leaves, requires every leaf to exist, and compares the counts from the
/// leaves up to the catalog. Of the leaves it reads about [`limits::VALIDATE_READ_BYTES`], which is everything in a
/// small replica set. Reading all leaves would cost as much as the sync, and later checks do it; each block is named by
/// the hash of its content, and its pack was synced to disk.
async fn validate_head(head: &Head, parallelism: Parallelism) -> Result<(), WorkError> {
    let bytes: u64 = head.collections().map(|collection| collection.bytes()).sum();
    let one_in = bytes.div_ceil(limits::VALIDATE_READ_BYTES.get() as u64).max(1);
    if one_in > 1 {
        limits::VALIDATE_READ_BYTES.note_crossing();
    }

    let whole_collections = head.collections().filter(|collection| !collection.is_partial());
    let audits = stream::iter(whole_collections.zip(0..)).map(|(collection, offset)| async move {
        let sample = Sample {
            one_in,
            offset,
            batches_ahead: parallelism.batches_validated(),
        };
        (collection, head.audit(collection.uuid(), sample).await)
    });
    let mut audits = audits.buffered(VALIDATE_COLLECTIONS_AT_ONCE);

    while let Some((collection, audited)) = audits.next().await {
        let audited = audited?;
        if audited.records != collection.documents() {
            let namespace = collection.namespace();
            let found = audited.records;
            let counted = collection.documents();
            return Err(WorkError::Blocked(format!(
                "{namespace} holds {found} documents where its catalog counts {counted}: resync this deployment"
            )));
        }
    }
    Ok(())
}

fn no_head_error() -> WorkError {
    WorkError::Retry("the head is not open; it is opened from the last recovery image".into())
}

impl Work for SyncActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let (_, record) = self.set.record()?;
        if record.incarnation != self.incarnation {
            // The phase is not that of these stores. The supervisor is about to replace this actor.
            return Ok(NextStep::Idle);
        }

        match record.phase {
            Phase::Building => {
                self.build_head(&record).await?;
                Ok(NextStep::Again)
            }
            Phase::ApplyingOplog => self.apply_oplog(&record).await,
            Phase::FetchingMissing => self.fetch_missing(&record).await,
            Phase::Validating => self.validate(&record).await,
            Phase::Transferring => self.build_ahead(&record).await,
            Phase::Starting | Phase::Complete => Ok(NextStep::Idle),
        }
    }

    fn gauge(&self) -> Option<Gauge> {
        let blocks = self.set.block_gauge();
        // Without `activity`, the supervisor never takes this actor for hung. Blocks are no measure of it: after a restart the
        // same runs are built again, for which no block is read or written.
        Some(Box::new(move || Progress {
            activity: None,
            ..blocks()
        }))
    }
}

impl Drop for SyncActor {
    fn drop(&mut self) {
        self.set.live_status.set_fetches(Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collection_reported_as_dropped_that_exists_blocks_the_initial_sync() {
        let gone = CollectionUuid([1; 16]);
        let back = CollectionUuid([2; 16]);
        for (name, blocks) in [("shop.orders", true), ("shop.system.drop.1i2.orders", false)] {
            let namespace = Namespace::parse(name).unwrap();
            let there = |uuid: &CollectionUuid| (*uuid == back).then_some(&namespace);
            assert!(undropped_collection_error(&[gone], there).is_none());
            let fault = undropped_collection_error(&[gone, back], there).map(|fault| fault.to_string());
            assert_eq!(fault.is_some_and(|fault| fault.contains(name)), blocks, "{name}");
        }
    }

    #[test]
    fn ids_are_asked_for_in_batches_bounded_by_number_and_bytes() {
        let sizes = |ids: Vec<String>| batches(ids).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(vec![]), Vec::<usize>::new());
        assert_eq!(sizes(vec!["ab".into(); 2500]), [1000, 1000, 500]);
        let half = "a".repeat(limits::FETCH_BATCH_BYTES / 2);
        assert_eq!(sizes(vec![half; 5]), [2, 2, 1]);
        let huge = "a".repeat(2 * limits::FETCH_BATCH_BYTES);
        assert_eq!(sizes(vec![huge.clone(), "ab".into(), huge]), [1, 1, 1]);
    }
}
