//! The replica sets that this node owns, with the addresses of their actors. Whoever needs one first opens it: a request, or the
//! supervisor of its deployment. So a request gets the reason if that fails, and never waits for a busy actor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::fetches::FetchedDocuments;
use headwater_backup::replica_set::head_requests::HeadOwner;
use headwater_backup::tasks::groom::GroomActor;
use headwater_backup::tasks::initial_sync::SyncActor;
use headwater_backup::tasks::oplog_apply::OplogApplyActor;
use headwater_backup::tasks::snapshot::SnapshotActor;
use headwater_cluster::ReplicaSet;
use headwater_daemon_context::context::NodeContext;
use headwater_host::Lane;
use headwater_model::{Epoch, ReplicaSetId};
use headwater_protocol::agent::Accepted;
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareReport};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore_jobs::runner::RestoreActor;
use headwater_store::objects::StoreError;
use headwater_verify::CheckActor;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::deployment::check::{SourceDocuments, SourceReport};
use crate::deployment::sync::DocumentsFetched;
use crate::node::membership::Member;
use crate::tree::{ActorRef, ActorSlot, Wake};

/// How long the answer to a poll waits for the next order of a comparison, which usually takes a tenth of that. Without the
/// wait, each range would cost a pause between two polls.
const NEXT_ORDER_WITHIN: Duration = Duration::from_millis(250);
/// How long an actor may take to accept documents before the agent must send them again: well within the agent's own deadline.
const TAKEN_WITHIN: Duration = Duration::from_secs(10);

/// A replica set that this node owns, under one epoch.
pub struct Owned {
    /// Its stores and its live status.
    pub set: Arc<ReplicaSetContext>,
    pub(super) epoch: Epoch,
    /// All actors of the replica set share this thread, so that an actor that was stopped never runs beside its successor.
    pub(super) lane: Lane,
    pub(super) sync: ActorRef<SyncActor>,
    pub(super) oplog_apply: ActorRef<OplogApplyActor>,
    pub(super) snapshot: ActorRef<SnapshotActor>,
    pub(super) groom: ActorRef<GroomActor>,
    pub(super) restore: ActorRef<RestoreActor>,
    pub(super) check: ActorRef<CheckActor>,
    /// The slots of the running actors, from which their problems are read.
    pub(super) slots: Mutex<Vec<Weak<ActorSlot>>>,
}

impl Owned {
    pub(super) fn head(&self) -> Arc<dyn HeadOwner> {
        Arc::new(self.oplog_apply.clone())
    }

    pub(super) fn control_changed(&self) {
        self.sync.hint(Wake);
        self.oplog_apply.hint(Wake);
        self.snapshot.hint(Wake);
        self.groom.hint(Wake);
        self.restore.hint(Wake);
        self.check.hint(Wake);
    }

    /// Wakes the actor that owns the head, because a new slice is stored. Slices themselves pass through no mailbox.
    pub fn slice_stored(&self) {
        self.sync.hint(Wake);
        self.oplog_apply.hint(Wake);
    }

    /// Hands documents to the actor that asked for them. An answer to no open request is dropped.
    pub async fn documents_fetched(&self, fetched: FetchedDocuments) -> Result<Accepted, RequestError> {
        let request = fetched.request;
        let is_taken = if self.is_compare_order_open(request) {
            self.check
                .ask(TAKEN_WITHIN, |reply| SourceDocuments(fetched, reply))
                .await
        } else if self.is_fetch_open(request) {
            self.sync
                .ask(TAKEN_WITHIN, |reply| DocumentsFetched(fetched, reply))
                .await
        } else {
            Some(true)
        };

        let message = "the head is still applying the previous batch of documents: retry in a moment";
        match is_taken {
            Some(true) => Ok(Accepted {}),
            _ => Err(RequestError::new(RequestErrorKind::Unavailable, message)),
        }
    }

    /// Hands the agent's report to the comparison that waits for it, and returns the order that is open then.
    pub async fn source_reported(&self, report: CompareReport) -> Option<CompareOrder> {
        let mut orders = self.set.live_status.compare_order.subscribe();
        let number = report.number;
        let is_last = report.outcome != CompareOutcome::Reading;

        if self.is_compare_order_open(number) {
            self.check.hint(SourceReport(report));
            if is_last {
                let next = orders.wait_for(|order| order.as_ref().is_some_and(|order| order.number != number));
                let _ = tokio::time::timeout(NEXT_ORDER_WITHIN, next).await;
            }
        }
        self.compare_order()
    }

    fn is_compare_order_open(&self, number: u64) -> bool {
        self.compare_order().is_some_and(|order| order.number == number)
    }

    fn is_fetch_open(&self, request: u64) -> bool {
        self.set
            .live_status
            .fetches()
            .iter()
            .any(|open| open.request == request)
    }

    fn compare_order(&self) -> Option<CompareOrder> {
        self.set.live_status.compare_order.borrow().clone()
    }

    /// The problems of all its actors as one text, and for how long there has been one.
    pub fn problem(&self) -> Option<(Duration, String)> {
        let mut problems: Vec<_> = self
            .slots
            .lock()
            .iter()
            .filter_map(|slot| slot.upgrade()?.problem())
            .collect();
        if let Some((since, text)) = self.set.live_status.missing() {
            problems.push((since, format!("oplog: {text}")));
        }

        let since = problems.iter().map(|(since, _)| *since).min()?;
        let texts: BTreeSet<String> = problems.into_iter().map(|(_, text)| text).collect();
        Some((since.elapsed(), Vec::from_iter(texts).join("; ")))
    }
}

/// The replica sets that are open on this node.
pub struct Ownership {
    pub(crate) member: Arc<Member>,
    open: Mutex<BTreeMap<ReplicaSetId, Arc<Owned>>>,
    /// Since when each attempt to open a replica set under an epoch has failed.
    failing_since: Mutex<BTreeMap<ReplicaSetId, (Epoch, Instant)>>,
    /// How many were opened: they are dealt to the threads in turn.
    times_opened: AtomicUsize,
}

impl Ownership {
    pub(crate) fn new(member: Arc<Member>) -> Ownership {
        Ownership {
            member,
            open: Mutex::default(),
            failing_since: Mutex::default(),
            times_opened: AtomicUsize::new(0),
        }
    }

    /// Owns nothing, and so reads every replica set from the store.
    pub fn of_nothing(ctx: NodeContext) -> Ownership {
        Ownership::new(Arc::new(Member::new(ctx)))
    }

    /// Whether this process owns the replica set.
    pub fn owns(&self, record: &ReplicaSet) -> bool {
        self.member.owns(record)
    }

    /// The replica set, opened. Fails if another node owns it.
    pub async fn owned(&self, id: &ReplicaSetId) -> Result<Arc<Owned>, RequestError> {
        let state = self.member.ctx.control.state();
        let Some(record) = state.replica_sets.get(id) else {
            let message = format!("replica set {id} is not known here");
            return Err(RequestError::new(RequestErrorKind::NotFound, message));
        };
        if !self.owns(record) {
            let message = format!("{id} is owned by node {} now, or it is being taken over", record.node);
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        Ok(self.get_or_open(id, record.epoch).await?)
    }

    /// Like [`Ownership::owned`], but without the addresses of the actors.
    pub async fn set(&self, id: &ReplicaSetId) -> Result<Arc<ReplicaSetContext>, RequestError> {
        Ok(self.owned(id).await?.set.clone())
    }

    /// A replica set to read from: the opened one if this node owns it, otherwise its stores as they are now.
    pub async fn to_read(&self, id: &ReplicaSetId) -> Result<Arc<ReplicaSetContext>, RequestError> {
        match self.set(id).await {
            Err(error) if error.kind == RequestErrorKind::Unavailable => {
                Ok(ReplicaSetContext::open_to_read(self.member.ctx.clone(), id.clone()).await?)
            }
            answer => answer,
        }
    }

    pub(super) fn get_if_open(&self, id: &ReplicaSetId, epoch: Epoch) -> Option<Arc<Owned>> {
        self.open.lock().get(id).filter(|owned| owned.epoch == epoch).cloned()
    }

    pub(super) async fn get_or_open(&self, id: &ReplicaSetId, epoch: Epoch) -> Result<Arc<Owned>, StoreError> {
        if let Some(found) = self.get_if_open(id, epoch) {
            return Ok(found);
        }

        let ctx = &self.member.ctx;
        let set = ReplicaSetContext::open(ctx.clone(), id.clone(), epoch).await;
        self.record_attempt(id, epoch, set.is_ok());
        let set = set?;

        let mut open = self.open.lock();
        // Another task may have opened it meanwhile. Then one of the two is dropped before it was used.
        if let Some(found) = open.get(id).filter(|found| found.epoch >= epoch) {
            return Ok(found.clone());
        }

        let owned = Arc::new(Owned {
            set,
            epoch,
            lane: Lane::Data(self.times_opened.fetch_add(1, Ordering::Relaxed)),
            sync: ActorRef::new(&ctx.host),
            oplog_apply: ActorRef::new(&ctx.host),
            snapshot: ActorRef::new(&ctx.host),
            groom: ActorRef::new(&ctx.host),
            restore: ActorRef::new(&ctx.host),
            check: ActorRef::new(&ctx.host),
            slots: Mutex::default(),
        });
        open.insert(id.clone(), owned.clone());
        tracing::info!(set = %id, %epoch, "this node owns the replica set");
        Ok(owned)
    }

    fn record_attempt(&self, id: &ReplicaSetId, epoch: Epoch, has_opened: bool) {
        let mut failing = self.failing_since.lock();
        let known = failing.remove(id).filter(|(failed_under, _)| *failed_under == epoch);
        if !has_opened {
            failing.insert(id.clone(), known.unwrap_or((epoch, Instant::now())));
        }
    }

    /// For how long this node has failed to open a replica set under this epoch, if it has.
    pub fn unopened_for(&self, id: &ReplicaSetId, epoch: Epoch) -> Option<Duration> {
        let failing = self.failing_since.lock();
        let (failed_under, since) = failing.get(id)?;
        (*failed_under == epoch).then(|| since.elapsed())
    }

    pub(crate) fn times_opened(&self) -> usize {
        self.times_opened.load(Ordering::Relaxed)
    }

    /// Closes the replica sets that this process no longer owns.
    pub(crate) fn close_lost(&self) {
        let mut open = self.open.lock();
        // The state is read under the lock, so that it is at least as new as the one by which any of them was opened.
        let state = self.member.ctx.control.state();
        open.retain(|id, owned| {
            let record = state.replica_sets.get(id);
            let is_kept = record.is_some_and(|record| record.epoch == owned.epoch && self.owns(record));
            if !is_kept {
                tracing::info!(set = %id, epoch = %owned.epoch, "this node no longer owns the replica set");
            }
            is_kept
        });

        let is_current =
            |id: &ReplicaSetId, epoch| state.replica_sets.get(id).is_some_and(|record| record.epoch == epoch);
        self.failing_since
            .lock()
            .retain(|id, (epoch, _)| is_current(id, *epoch));
    }
}
