//! What the parts of a stream share: the source, the service, the state that is reported, and the errors that end a stream.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use headwater_host::Host;
use headwater_host::stall::Stalled;
use headwater_model::{Incarnation, NamespaceFilter, Optime, ReplicaSetId, Ts};
use headwater_protocol::agent::{BalancerReport, Batching, NoopEntry, ScanProgress, StreamProblem};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::ability::SourceWatch;
use crate::access::Access;
use crate::budget::Budget;
use crate::repeats::repeated;
use crate::scan::plan::DocumentCount;
use crate::scan::stalls::Stalls;
use crate::service_client::Service;
use crate::settings::AgentSettings;
use crate::source::{Source, SourceError};
use crate::tail::peer_wait::PeerWait;

/// A stream counts as idle only this long after the service last waited for it, since the next range of a comparison may take
/// a moment, and so may an entry on its way to the tail.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// What all parts of one stream share.
pub struct StreamContext {
    /// Clock, random numbers and tasks.
    pub host: Host,
    /// The operator's settings.
    pub settings: Arc<AgentSettings>,
    /// The service.
    pub service: Service,
    /// The replica set.
    pub source: Source,
    /// Its name.
    pub set: ReplicaSetId,
    /// The incarnation that the service asks for.
    pub incarnation: Incarnation,
    /// `buildInfo.version`.
    pub server_version: String,
    /// The `replicaSetId` with which the stream was opened.
    pub source_id: Option<String>,
    /// Whether every daemon can read sync slices that consist of leaves.
    pub sends_leaves: bool,
    /// Whether large collections are read in natural order. Agents before feature level 3 cannot continue such a scan.
    pub sends_stretches: bool,
    /// Whether a slice may be sent before its predecessor is acknowledged. Older daemons would not check that both are of one attempt.
    pub overlaps_uploads: bool,
    /// Whether no-ops may wait for later ones. A sharded cluster is restorable only as far as its idlest member, and daemons
    /// before feature level 3 do not tell the agent when a user waits.
    pub may_hold_noops: bool,
    /// Whether all daemons keep the definitions of search indexes. Older ones would take them for damage.
    pub sends_search_catalog: bool,
    /// What the poll reports.
    pub status: Status,
    /// Whether this agent can stream the source.
    pub watch: SourceWatch,
    /// What all streams of the agent share.
    pub budget: Arc<Budget>,
    /// What is left out; `None` if the deployment never had a filter.
    pub filter: Option<NamespaceFilter>,
    /// What the login may read.
    pub access: Access,
}

/// Why a stream ended.
#[derive(Clone, Debug)]
pub enum StreamError {
    /// The service must be asked again how far the backup is.
    Reopen(String),
    /// A problem to report to the service, and through it to the user.
    Fault(StreamProblem),
}

impl StreamError {
    /// A problem that only the user can fix.
    pub(crate) fn refused(detail: impl Into<String>, cure: &str) -> Self {
        let detail = detail.into();
        let cure = cure.to_owned();
        StreamError::Fault(StreamProblem::Refused { detail, cure })
    }

    /// The error for a scan, tail or poll that hangs. Each is watched separately, since the others keep the stream's task awake.
    pub(crate) fn hung(stalled: Stalled) -> Self {
        StreamError::Reopen(format!("a part of it hung: {stalled}"))
    }

    /// The result of a tail that was told to end.
    pub(crate) fn ended() -> Self {
        StreamError::Reopen("it was ended".to_owned())
    }
}

impl From<SourceError> for StreamError {
    fn from(error: SourceError) -> Self {
        StreamError::Fault(error.to_problem())
    }
}

impl From<RequestError> for StreamError {
    fn from(error: RequestError) -> Self {
        if error.kind == RequestErrorKind::Invalid {
            repeated!(
                error,
                (),
                "the service rejected a request of this agent as invalid: {}",
                error.message
            );
        }
        StreamError::Reopen(format!("{:?}: {}", error.kind, error.message))
    }
}

/// The state that the poll reports. The tail and the scan update it.
#[derive(Debug, Default)]
pub struct Status {
    state: Mutex<StreamState>,
    /// What keeps the initial sync from making progress.
    pub(crate) stalls: Stalls,
    /// How long the tail has waited for a peer.
    pub(crate) peer_wait: PeerWait,
    /// How soon the service needs oplog entries.
    pub(crate) demand: watch::Sender<Demand>,
    /// The oplog slices that were read, and that the service has not acknowledged yet.
    pub(crate) unacknowledged: AtomicUsize,
    /// Whether the stream ends, so that the tail only sends what it has read.
    pub(crate) is_ending: watch::Sender<bool>,
}

/// How soon the service needs oplog entries. The poll learns it, and the tail follows it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    /// When the service last waited for this stream.
    pub(crate) awaited: Option<Instant>,
    /// A user waits for the entries up to this position.
    pub(crate) wanted_until: Ts,
    /// What the last reply allows.
    pub(crate) batching: Batching,
}

impl Demand {
    /// Whether the service has not waited for this stream lately.
    pub(crate) fn is_idle(&self) -> bool {
        self.awaited.is_none_or(|at| at.elapsed() > IDLE_AFTER)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StreamState {
    /// The newest position that is known to be majority-committed at the source.
    pub(crate) source_last: Option<Optime>,
    /// What a majority has according to the secondary of a direct connection. That member may lag, so no read waits for this.
    pub(crate) heard_committed: Option<Optime>,
    /// The newest position at the source, committed or not.
    pub(crate) source_newest: Option<Optime>,
    pub(crate) members: Vec<String>,
    /// The address of the only member of a direct connection, if that is not the primary.
    pub(crate) only_secondary: Option<String>,
    /// When the source last answered.
    pub(crate) source_heard: Option<Instant>,
    /// How far the source's clock is ahead of this machine's, in milliseconds.
    pub(crate) source_ahead_ms: Option<i64>,
    pub(crate) scan: Option<ScanProgress>,
    /// The part of `scan` that was given up, and is read again.
    pub(crate) given_up: DocumentCount,
    pub(crate) fault: Option<StreamProblem>,
    pub(crate) written_noop: Option<NoopEntry>,
    pub(crate) balancer: Option<BalancerReport>,
}

impl StreamState {
    /// The progress of the scan, in which no document counts twice.
    pub(crate) fn net_scan_progress(&self) -> Option<ScanProgress> {
        self.scan.map(|scan| ScanProgress {
            documents: scan.documents.saturating_sub(self.given_up.documents),
            bytes: scan.bytes.saturating_sub(self.given_up.bytes),
            ..scan
        })
    }
}

impl Status {
    /// The status of a stream that was just opened. The source has reported the position `last` at `heard_at`.
    pub(crate) fn opened(stalls: Stalls, peer_wait: PeerWait, last: Optime, heard_at: Instant) -> Status {
        Status {
            state: Mutex::new(StreamState {
                source_last: Some(last),
                source_heard: Some(heard_at),
                ..StreamState::default()
            }),
            stalls,
            peer_wait,
            demand: watch::Sender::default(),
            unacknowledged: AtomicUsize::default(),
            is_ending: watch::Sender::default(),
        }
    }

    /// Returns once the stream ends.
    pub(crate) async fn until_ending(&self) {
        // The sender is part of `self`, so it is never dropped meanwhile.
        let _ = self.is_ending.subscribe().wait_for(|is_ending| *is_ending).await;
    }

    /// Records that the service waits for this stream.
    pub(crate) fn hurry(&self) {
        self.demand.send_modify(|demand| demand.awaited = Some(Instant::now()));
    }

    /// Records that a user waits for the entries up to this position.
    pub(crate) fn want_until(&self, at: Ts) {
        self.demand.send_modify(|demand| demand.wanted_until = at);
    }

    /// Records how long the service lets entries wait.
    pub(crate) fn allow(&self, batching: Batching) {
        self.demand
            .send_if_modified(|demand| std::mem::replace(&mut demand.batching, batching) != batching);
    }

    pub(crate) fn change<T>(&self, with: impl FnOnce(&mut StreamState) -> T) -> T {
        with(&mut self.state.lock())
    }

    /// Records that the source has reached this position.
    pub fn set_source_position(&self, at: Optime) {
        self.change(|state| state.source_last = state.source_last.max(Some(at)));
    }

    /// Sets a problem that the stream tries to overcome by itself; `None` when it is over.
    pub fn set_problem(&self, problem: Option<StreamProblem>) {
        self.change(|state| state.fault = problem);
    }

    /// Changes the progress of the scan.
    pub fn scan(&self, with: impl FnOnce(&mut ScanProgress)) {
        self.change(|state| with(state.scan.get_or_insert_default()));
    }

    /// The newest position that is known to be majority-committed at the source.
    pub fn floor(&self) -> Ts {
        self.change(|state| state.source_last.map_or(Ts::ZERO, |last| last.ts))
    }

    /// A copy of the whole state.
    pub(crate) fn snapshot(&self) -> StreamState {
        self.change(|state| state.clone())
    }
}
