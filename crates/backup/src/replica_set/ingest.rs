//! Requests of the agent for a replica set: data are checked, made durable, and only then acknowledged.
//!
//! An agent's *stream* consists of these requests:
//!
//! ```text
//! open_stream   first, and whenever the agent must start over: says what is stored already
//! sync_begin    lists the collections, and fixes where the oplog begins     Starting -> Transferring
//! sync_slice    scanned documents
//! sync_end      the scan is complete                                        Transferring -> Building
//! oplog_slice   oplog entries, during the scan and ever after
//! poll          the agent's regular report, which is answered with orders
//! documents     the answer to an order to fetch documents
//! ```
//!
//! Any request may arrive twice. The store is written before the phase changes, so after a crash it may be one step ahead of the
//! control state.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use headwater_block::slice::LeafSlice;
use headwater_cluster::{Command, ReplicaSet, State};
use headwater_daemon_context::submit::submit;
use headwater_model::{Feature, Incarnation, Namespace, NamespaceFilter, Optime, Phase};
use headwater_protocol::admin::ClocksView;
use headwater_protocol::agent::{
    Accepted, CollectionMeta, OpenReply, OpenRequest, OplogAck, PollReply, PollRequest, StreamProblem, SyncBeginHeader,
    SyncBegun, SyncEnd, SyncOrder, TailOrder,
};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::{DocumentsHeader, SyncSliceHeader, documents};
use tokio::time::Instant;

use crate::replica_set::fetches::FetchedDocuments;
use crate::replica_set::live_status::AgentReport;
use crate::replica_set::sightings::Sightings;
use crate::replica_set::{ReplicaSetContext, Stores};

/// A frame up to this size, packed and unpacked, is validated without a blocking thread: an idle source's no-op fits.
const SMALL_FRAME_BYTES: usize = 1024;

impl ReplicaSetContext {
    /// Answers `open`: what the agent shall send, and from which position on.
    pub async fn open_stream(&self, request: OpenRequest) -> Result<OpenReply, RequestError> {
        let (state, record) = self.record()?;
        if let Some(lease) = self.other_agent(&state, &request.agent) {
            let message = format!("agent {lease} streams {}; this one is on standby", self.id.deployment());
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let filter = state.filter_of(self.id.deployment()).cloned();
        if filter.is_some() && !request.can_filter {
            let message = format!(
                "{} has a filter, which needs an agent of Headwater 0.3.0 or newer; upgrade this one",
                self.id.deployment()
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        if self
            .begin_again_if_replaced(&record, request.source_id.as_deref())
            .await?
        {
            let message = "the source was replaced, so a new incarnation has begun: open the stream again";
            return Err(RequestError::new(RequestErrorKind::Stale, message));
        }

        self.live_status.set_shard(request.shard);

        let stores = self.stores(record.incarnation).await?;
        let begun = stores.sync.begun().await?;
        let includes =
            |filter: &NamespaceFilter, meta: &CollectionMeta| filter.includes(&Namespace::new(&meta.db, &meta.name));
        // The collections that the initial sync scans, by the filter with which it began; `None` if it has not begun.
        let begun = begun.map(|(header, mut collections)| {
            collections.retain(|meta| includes(&header.filter, meta));
            collections
        });
        if let Some(filter) = &filter
            && record.phase <= Phase::Transferring
            && begun.iter().flatten().any(|scanned| !includes(filter, scanned))
        {
            self.start_incarnation(record.incarnation).await?;
            let message = "the initial sync begins again without the collections that are excluded now";
            return Err(RequestError::new(RequestErrorKind::Stale, message));
        }

        if record.phase == Phase::Starting && begun.is_some() {
            // The process that stored the start of the sync ended before it could change the phase, and no agent sends
            // that again.
            self.set_phase(&record, Phase::Transferring).await?;
        }

        let sync = match (record.phase, begun) {
            (Phase::Starting | Phase::Transferring, Some(metas)) => Some(SyncOrder {
                begun: Some(SyncBegun {
                    collections: metas.iter().map(|meta| meta.uuid).collect(),
                    parts: stores.sync.progress().await?,
                    ended: stores.sync.ended().await?.is_some(),
                }),
            }),
            (Phase::Starting | Phase::Transferring, None) => Some(SyncOrder { begun: None }),
            _ => None,
        };

        // An agent may have begun the oplog and died before it began the sync. The next agent then begins at another
        // position, so the stored tip does not count.
        let has_sync_begun = sync.as_ref().is_none_or(|order| order.begun.is_some());
        let tail = if has_sync_begun {
            stores.oplog.tip().await?
        } else {
            None
        };
        let tail = tail.map(|tail| TailOrder {
            slice_age_ms: self.ctx.tuning.oplog_interval_ms.or(tail.slice_age_ms),
            ..tail
        });
        Ok(OpenReply {
            incarnation: record.incarnation,
            sync,
            tail,
            level: self.ctx.control.state().level.0,
            filter,
        })
    }

    /// Takes `sync/begin`.
    pub async fn sync_begin(&self, bytes: Bytes) -> Result<Accepted, RequestError> {
        let frame = self.open_frame(FrameKind::SyncBegin, bytes).await?;
        let header: SyncBeginHeader = frame.header().map_err(RequestError::invalid)?;
        let (record, stores) = self.require_current(header.incarnation).await?;
        self.require_same_set(&header.replica_set)?;
        if !matches!(record.phase, Phase::Starting | Phase::Transferring) {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                "the transfer of this initial sync has ended: open the stream again",
            ));
        }

        if let Err(error) = stores.oplog.begin(header.tail_after).await {
            if stores.oplog.origin().is_none_or(|origin| origin == header.tail_after) {
                return Err(error.into());
            }
            // The oplog was begun at another position: by an agent that died before it began the sync, or by another
            // agent just now. In the first case no agent can ever continue that oplog, so a new incarnation must begin.
            if stores.sync.begun().await?.is_none() {
                tracing::trace!(target: "mark", "sync: only its oplog was begun");
                self.start_incarnation(record.incarnation).await?;
            }
            let message = format!("the initial sync was begun elsewhere: open the stream again ({error})");
            return Err(RequestError::new(RequestErrorKind::Stale, message));
        }

        stores.sync.begin(frame).await?;
        if let Some((_, collections)) = stores.sync.begun().await? {
            let names = collections.iter().map(|meta| Namespace::new(&meta.db, &meta.name));
            self.live_status.set_collections(names.collect());
        }
        self.set_phase(&record, Phase::Transferring).await?;
        Ok(Accepted {})
    }

    /// Takes a sync slice.
    pub async fn sync_slice(&self, bytes: Bytes) -> Result<Accepted, RequestError> {
        let (stores, frame) = if FrameKind::SyncLeaves.begins(&bytes) {
            self.store_leaves(bytes).await?
        } else {
            let frame = self.open_frame(FrameKind::SyncSlice, bytes).await?;
            let header: SyncSliceHeader = frame.header().map_err(RequestError::invalid)?;
            (self.stores_for_sync_slice(&header).await?, frame)
        };
        stores.sync.put(frame).await?;
        Ok(Accepted {})
    }

    /// Verifies the leaves of a slice, makes them durable as blocks, and returns their list. Nothing but that list refers to
    /// them until the head is built, which is why no groom begins during an initial sync.
    async fn store_leaves(&self, bytes: Bytes) -> Result<(Stores, Frame), RequestError> {
        if !self.ctx.control.state().has(Feature::LeafSlices) {
            let message = "not every daemon can read a slice of leaves: open the stream again";
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let slice = LeafSlice::open(bytes).map_err(RequestError::invalid)?;
        let stores = self.stores_for_sync_slice(&slice.header).await?;
        let portions = slice.portions().map_err(RequestError::invalid)?;
        let verifying = portions.into_iter().map(|portion| {
            let naming = self.repository.blocks().naming();
            self.ctx.host.compute(move || portion.verify(|raw| naming.id(raw)))
        });
        let listed = try_join_all(verifying).await.map_err(RequestError::invalid)?;
        let verified = slice.conclude(listed).map_err(RequestError::invalid)?;

        self.repository.blocks().put_packed(verified.blocks).await?;
        Ok((stores, verified.list))
    }

    /// The stores, provided that this slice is expected now.
    async fn stores_for_sync_slice(&self, header: &SyncSliceHeader) -> Result<Stores, RequestError> {
        self.require_same_set(&header.replica_set)?;
        let (record, stores) = self.require_current(header.incarnation).await?;
        if record.phase != Phase::Transferring {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                "no sync slices are expected now: open the stream again",
            ));
        }
        Ok(stores)
    }

    /// Takes the end of the scan: from here on the Sync actor works.
    pub async fn sync_end(&self, end: SyncEnd) -> Result<Accepted, RequestError> {
        let (record, stores) = self.require_current(end.incarnation).await?;
        if record.phase > Phase::Transferring {
            tracing::trace!(target: "mark", "sync: its end arrived again");
            return Ok(Accepted {});
        }

        let stop = stores.sync.end(end).await?.stop;
        self.end_transfer(&record, stop).await?;
        Ok(Accepted {})
    }

    /// Records in the control state that the end of the scan is durable.
    pub async fn end_transfer(&self, record: &ReplicaSet, stop: Optime) -> Result<(), RequestError> {
        let command = Command::SetSyncStop {
            set: self.id.clone(),
            incarnation: record.incarnation,
            stop,
        };
        submit(&self.ctx.control, command).await?;
        self.set_phase(record, Phase::Building).await
    }

    /// Takes an oplog slice.
    pub async fn oplog_slice(&self, bytes: Bytes) -> Result<OplogAck, RequestError> {
        let frame = self.open_frame(FrameKind::OplogSlice, bytes).await?;
        let header: headwater_protocol::slices::OplogSliceHeader = frame.header().map_err(RequestError::invalid)?;
        self.require_same_set(&header.replica_set)?;
        let (_, stores) = self.require_current(header.incarnation).await?;

        tracing::debug!(set = %self.id, last = %header.last.ts, "oplog slice arrived");
        let tip = stores.oplog.append(frame).await?;
        tracing::debug!(set = %self.id, last = %header.last.ts, "oplog slice stored");
        Ok(OplogAck {
            tip: tip.after,
            tip_slice: tip.previous_slice,
        })
    }

    /// Checks and opens a frame of documents that the agent has fetched.
    pub async fn documents(&self, bytes: Bytes) -> Result<FetchedDocuments, RequestError> {
        let frame = self.open_frame(FrameKind::Documents, bytes).await?;
        let header: DocumentsHeader = frame.header().map_err(RequestError::invalid)?;
        self.require_same_set(&header.replica_set)?;
        self.require_current(header.incarnation).await?;

        let payload = frame.payload().map_err(RequestError::invalid)?;
        let found = documents(&payload)
            .map(|document| document.map(|document| payload.slice_ref(document)))
            .collect::<Result<Vec<_>, _>>()
            .map_err(RequestError::invalid)?;
        Ok(FetchedDocuments {
            request: header.request,
            more: header.more,
            collection: header.collection,
            documents: found,
            observed: header.observed,
        })
    }

    /// Takes a report of the agent, and answers with orders.
    pub async fn poll(&self, request: PollRequest, arrived: Instant) -> Result<PollReply, RequestError> {
        let state = self.ctx.control.state();
        let record = self.record_in(&state)?;
        let active = state
            .deployments
            .get(self.id.deployment())
            .is_some_and(|deployment| deployment.active);
        let has_lost_lease = self.other_agent(&state, &request.agent).is_some();

        // An agent without the lease may have slept while another one streamed: that it lost its place in the oplog
        // does not matter.
        if let Some(StreamProblem::OplogLost { detail }) = &request.fault
            && request.incarnation == record.incarnation
            && !has_lost_lease
        {
            let reason = format!(
                "the backup cannot continue from its last stored oplog entry, so a new initial sync began: {detail}"
            );
            self.begin_again(record, &reason).await?;
        }
        if request.incarnation == record.incarnation && !has_lost_lease {
            self.begin_again_if_replaced(record, request.source_id.as_deref())
                .await?;
        }

        // An agent that only reports a fault has no stream, and so no filter.
        let has_stream = request.source_last.is_some();
        let has_other_filter = has_stream && request.filter.as_ref() != state.filter_of(self.id.deployment());
        let is_stale = request.incarnation != self.record_in(&self.ctx.control.state())?.incarnation;
        let reopen = has_lost_lease || has_other_filter || !active || is_stale;
        if has_lost_lease {
            return Ok(PollReply {
                reopen,
                ..PollReply::default()
            });
        }

        // `exchange` takes the agent's answers to earlier orders, and returns the next ones.
        let look = if reopen { None } else { self.probes.exchange(&request) };
        let sessions = self.searches.exchange(&request);
        let clocks = self.clock_offsets(&request);

        // `deployment add` returns once the report shows, and its warning about a second backup needs the id of the source.
        if !reopen {
            self.record_source(state.level, record, request.members, request.source_id)
                .await;
        }
        self.live_status.record_agent_report(AgentReport {
            agent: request.agent,
            received: Some(arrived),
            source_heard: arrived.checked_sub(Duration::from_millis(request.source_silent_ms)),
            fault_since: Some(Instant::now()),
            source_last: request.source_last,
            source_newest: request.source_newest,
            gap_since: None,
            sightings: Sightings::default(),
            clocks,
            source_time_ms: (request.clock_ms.zip(request.source_ahead_ms))
                .map(|(agent_ms, ahead_ms)| agent_ms + ahead_ms),
            scan: request.scan,
            fault: request.fault,
            shard: self.live_status.last_report().shard,
            only_secondary: request.only_secondary,
            unreadable: has_stream.then_some(request.unreadable),
        });
        if reopen {
            return Ok(PollReply {
                reopen,
                ..PollReply::default()
            });
        }

        if let Some(entry) = request.written_noop {
            self.record_noop(entry).await?;
        }
        if let Some(report) = request.balancer {
            self.record_balancer_outcome(report).await?;
        }

        let balancer = self.balancer_order()?;
        let noop = self.wanted_noop().await?;
        Ok(PollReply {
            compare: self.live_status.compare_order.borrow().clone(),
            look,
            sessions,
            reopen,
            fetch: self.live_status.fetches(),
            balancer,
            noop,
            batching: self.batching(&state, record),
        })
    }

    /// How far the clocks of the agent and the source are ahead of this node's; `None` if the agent does not report its own.
    fn clock_offsets(&self, request: &PollRequest) -> Option<ClocksView> {
        let now_ms = self.ctx.host.clock.now_ms();
        let agent_ms = request.clock_ms?;
        Some(ClocksView {
            agent_ahead_seconds: (agent_ms - now_ms) / 1000,
            source_ahead_seconds: request
                .source_ahead_ms
                .map(|ahead_ms| (agent_ms + ahead_ms - now_ms) / 1000),
        })
    }

    /// The agent that has the lease, if it is another one.
    fn other_agent(&self, state: &State, agent: &str) -> Option<String> {
        let lease = state.leases.get(self.id.deployment())?;
        (lease.agent != agent).then(|| lease.agent.clone())
    }

    /// Begins a new incarnation. The snapshots of the old one stay.
    pub async fn start_incarnation(&self, expected: Incarnation) -> Result<(), RequestError> {
        let command = Command::StartIncarnation {
            set: self.id.clone(),
            expected,
        };
        submit(&self.ctx.control, command).await.map(|_| ())
    }

    async fn set_phase(&self, record: &ReplicaSet, phase: Phase) -> Result<(), RequestError> {
        let command = Command::SetPhase {
            set: self.id.clone(),
            incarnation: record.incarnation,
            epoch: record.epoch,
            phase,
        };
        submit(&self.ctx.control, command).await?;
        tracing::info!(set = %self.id, "initial sync: {}", phase.text());
        Ok(())
    }

    fn require_same_set(&self, named: &headwater_model::ReplicaSetId) -> Result<(), RequestError> {
        if *named == self.id {
            return Ok(());
        }
        let message = format!("the frame is for {named}, not for {}", self.id);
        Err(RequestError::new(RequestErrorKind::Invalid, message))
    }

    /// The record and the stores, provided that the caller works in the current incarnation.
    async fn require_current(&self, incarnation: Incarnation) -> Result<(ReplicaSet, Stores), RequestError> {
        let (state, record) = self.record()?;
        if !state
            .deployments
            .get(self.id.deployment())
            .is_some_and(|deployment| deployment.active)
        {
            return Err(RequestError::new(RequestErrorKind::Stale, "this deployment is stopped"));
        }
        if record.incarnation != incarnation {
            let message = format!(
                "incarnation {incarnation} has ended, {} is current: open the stream again",
                record.incarnation
            );
            return Err(RequestError::new(RequestErrorKind::Stale, message));
        }

        let stores = self.stores(incarnation).await?;
        Ok((record, stores))
    }

    /// Opens a frame and validates every document in it. Malformed or malicious bytes get no further than this.
    async fn open_frame(&self, kind: FrameKind, bytes: Bytes) -> Result<Frame, RequestError> {
        let validate = |frame: Frame| {
            let payload = frame.payload().map_err(RequestError::invalid)?;
            for document in documents(&payload) {
                let document = document.map_err(RequestError::invalid)?;
                headwater_oplog::validate::document(document).map_err(RequestError::invalid)?;
            }
            Ok(frame)
        };

        if bytes.len() <= SMALL_FRAME_BYTES
            && let Ok(frame) = Frame::open(kind, bytes.clone())
            && frame.raw_len() <= SMALL_FRAME_BYTES
        {
            return validate(frame);
        }
        let open = move || validate(Frame::open(kind, bytes).map_err(RequestError::invalid)?);
        self.ctx.host.blocking(open).await
    }

    /// The newest stored entry of an incarnation.
    pub async fn tip(&self, incarnation: Incarnation) -> Result<Option<Optime>, RequestError> {
        let stores = self.stores(incarnation).await?;
        Ok(stores.oplog.tip().await?.map(|tip| tip.after))
    }
}

#[cfg(test)]
pub mod tests;
