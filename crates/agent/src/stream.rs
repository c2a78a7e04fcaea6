//! The stream of one deployment: connect, check the source, ask the service how far the backup is, then tail, scan and
//! poll until an error ends that. Then it starts again from the beginning. Everything can be aborted and resumed at any
//! time.
//!
//! One round is `Stream::open_stream`, and it ends in one of three ways:
//!
//! - It has begun an initial sync. The next round starts at once, and is told by the service what to scan and where to tail.
//! - [`StreamError::Reopen`]: something has changed or was interrupted. The next round starts after a pause.
//! - [`StreamError::Fault`]: a *problem*, which users should see. It is reported first: in polls if the stream was ever open, and
//!   otherwise with the agent's requests for orders.
//!
//! However a round or the whole stream ends, its [`Tail`] then sends the entries that it holds.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::stall::unless_stalled;
use headwater_host::{Backoff, Host};
use headwater_model::{Feature, Incarnation, Level, ReplicaSetId};
use headwater_mongo::lookalikes;
use headwater_protocol::agent::{OpenReply, OpenRequest, PollRequest, ProbeResult, StreamProblem};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::ability::SourceWatch;
use crate::access::{self, Access, Demand};
use crate::budget::Budget;
use crate::context::{Status, StreamContext, StreamError};
use crate::finder::SourceFinder;
use crate::orders::{AgentReports, StreamOrder};
use crate::repeats::{self, repeated};
use crate::scan::stalls::Stalls;
use crate::service_client::Service;
use crate::settings::AgentSettings;
use crate::source::oplog::ReadConcern;
use crate::source::{Connect, Hello, Member, Source, outsider};
use crate::tail::Tail;
use crate::tail::peer_wait::PeerWait;
use crate::{poll, scan, sharding};

/// How long a problem is only reported before the source is tried again.
const FAULT_PAUSE: Duration = Duration::from_secs(3);
/// A stream is rejected for a moment when its lease or its order changes. A rejection that lasts this long is a problem.
const REJECTED_FOR: Duration = Duration::from_secs(5);
/// After a stream has run for so long, its next failure gets the shortest pause again.
const STEADY_AFTER: Duration = Duration::from_secs(10);
/// After so many short rounds in a row, a new one is part of a lasting failure. A change of a deployment causes one or two.
const KEEPS_FAILING_AFTER: u32 = 3;

/// What all streams of an agent work with.
#[derive(Clone)]
pub(crate) struct Shared {
    pub host: Host,
    pub settings: Arc<AgentSettings>,
    pub service: Service,
    pub connect: Arc<dyn Connect>,
    pub reports: AgentReports,
    pub budget: Arc<Budget>,
}

/// Streams one deployment until `end` resolves. From then on it reports nothing, and returns within a few seconds.
pub(crate) async fn run(shared: Shared, order: StreamOrder, end: impl Future) {
    let Shared {
        host,
        settings,
        service,
        connect,
        reports,
        budget,
    } = shared;
    let mut stream = Stream {
        finder: SourceFinder::new(connect, settings.source_timeout, reports.clone(), order.clone()),
        watch: reports.watch_of(&order),
        host,
        settings,
        service,
        reports,
        budget,
        order,
        opened_as: None,
        rejected_since: None,
        keeps_failing: false,
        stalls: Stalls::default(),
        peer_wait: PeerWait::default(),
    };

    let mut tail = None;
    tokio::select! {
        biased;
        _ = end => {}
        never = repeat_rounds(&mut stream, &mut tail) => never,
    }
    end_tail(&mut tail).await;
}

async fn end_tail(tail: &mut Option<Tail>) {
    if let Some(tail) = tail {
        tail.end().await;
    }
    *tail = None;
}

/// Opens the stream again and again. The tail of the present round is in `tail`, where it outlasts this future.
async fn repeat_rounds(stream: &mut Stream, tail: &mut Option<Tail>) -> ! {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        let started = tokio::time::Instant::now();
        let ended = stream.open_stream(tail).await;
        let was_steady = started.elapsed() > STEADY_AFTER;
        end_tail(tail).await;

        let Err(error) = ended else { continue };
        if was_steady {
            backoff.reset();
        }
        stream.keeps_failing = backoff.failures() >= KEEPS_FAILING_AFTER;

        let deployment = &stream.order.deployment;
        match error {
            StreamError::Reopen(reason) => {
                repeated!(info, (stream.order.key(), kind_of(&reason)), %deployment, "opening the stream again: {reason}")
            }
            StreamError::Fault(problem) => {
                repeated!(error, (stream.order.key(), discriminant(&problem)), %deployment, "{problem}");
                stream.watch.record(Some(&problem));
                stream.record_rejection(None);
                stream.report(problem).await;
            }
        }
        tokio::time::sleep(backoff.after_failure(stream.host.entropy.number())).await;
    }
}

/// A reason without its positions, times and other numbers, which differ between attempts.
fn kind_of(reason: &str) -> String {
    reason.replace(|letter: char| letter.is_ascii_hexdigit(), "")
}

/// The name of the replica set that a server belongs to. A problem if the server holds no data.
pub(crate) async fn set_of<'a>(node: &Member, hello: &'a Hello, uri: &str) -> Result<&'a String, StreamError> {
    let Some(set) = &hello.set else {
        return Err(outsider::diagnose(node, hello, uri).await);
    };
    if !hello.primary && !hello.secondary {
        return Err(StreamError::refused(
            "the member answers but holds no data: it is an arbiter, starting or removed",
            "specify other members in the deployment's connection string, or wait until it is a secondary",
        ));
    }
    if hello.lacks_indexes {
        return Err(StreamError::refused(
            "the member has buildIndexes: false, so a backup of it would lack the indexes of its replica set",
            "specify another member, or the whole replica set, in the deployment's connection string",
        ));
    }
    Ok(set)
}

struct Stream {
    host: Host,
    settings: Arc<AgentSettings>,
    service: Service,
    finder: SourceFinder,
    watch: SourceWatch,
    reports: AgentReports,
    budget: Arc<Budget>,
    order: StreamOrder,
    /// The replica set and incarnation for which problems are reported, once the stream was opened.
    opened_as: Option<(ReplicaSetId, Incarnation)>,
    /// Since when the service rejects every attempt to open the stream.
    rejected_since: Option<tokio::time::Instant>,
    /// Whether the last few rounds have all failed soon.
    keeps_failing: bool,
    /// This and `peer_wait` belong to the scan and the tail. They are kept here so that they outlast a round.
    stalls: Stalls,
    peer_wait: PeerWait,
}

impl Stream {
    /// Ends without an error only when it has begun an initial sync, whose orders the next stream gets.
    async fn open_stream(&mut self, tail: &mut Option<Tail>) -> Result<(), StreamError> {
        let (source, node, hello) = self.finder.find().await?;

        // What is wrong with a server that rejects this command shows in the following ones.
        let build = node
            .command("admin", bson::doc! { "buildInfo": 1 })
            .await
            .unwrap_or_default();
        if let Some(reason) = lookalikes::by_hosts(&hello.members).or_else(|| lookalikes::by_build(&build)) {
            return Err(StreamError::refused(reason, lookalikes::FIX));
        }

        if self.order.member.is_none() && (hello.router || hello.config_server) {
            let Err(error) = self.inspect_cluster(&source).await;
            return Err(error);
        }
        self.reports.clear_cluster(&self.order);

        let set = self.stored_name(set_of(&node, &hello, &self.order.uri).await?)?;
        access::require_oplog(&node).await?;
        let heard_at = tokio::time::Instant::now();
        let (request, reply) = self.open(&set, &node).await?;
        let previous = self.opened_as.replace((set.clone(), reply.incarnation));
        if previous != self.opened_as || reply.sync.is_none() {
            self.stalls.clear();
        }
        self.reports.set_problem(&self.order, None);

        let level = Level(reply.level);
        let demand = Demand {
            filter: reply.filter.clone().unwrap_or_default(),
            may_leave_out: level.has(Feature::UnreadableAccounts) && self.order.member.is_none(),
        };
        let access = Access::of(&node, demand).await?;
        // A login that lacks a privilege may continue an existing tail, but not begin a backup.
        if let (Some(lack), None) = (&access.lack, &reply.tail) {
            return Err(StreamError::Fault(lack.clone()));
        }

        let ctx = StreamContext {
            host: self.host.clone(),
            settings: self.settings.clone(),
            service: self.service.clone(),
            source,
            set,
            incarnation: reply.incarnation,
            server_version: request.server_version,
            source_id: request.source_id,
            sends_leaves: level.has(Feature::LeafSlices),
            sends_stretches: level.has(Feature::ScanStretches),
            overlaps_uploads: level.has(Feature::OverlappingUploads),
            may_hold_noops: level.has(Feature::HeldNoops) && self.order.member.is_none(),
            sends_search_catalog: level.has(Feature::SearchIndexes),
            status: Status::opened(
                self.stalls.clone(),
                self.peer_wait.clone(),
                request.oplog_last,
                heard_at,
            ),
            watch: self.watch.clone(),
            budget: self.budget.clone(),
            filter: reply.filter.clone(),
            access,
        };
        run_parts(Arc::new(ctx), reply, tail).await
    }

    /// The name under which the service stores the replica set.
    fn stored_name(&self, set: &String) -> Result<ReplicaSetId, StreamError> {
        if let Some(member) = self.order.member.as_ref().filter(|member| *member != set) {
            let detail =
                format!("the cluster lists these servers as replica set {member}, but their replica set is {set}");
            return Err(StreamError::refused(
                detail,
                "correct the shard's host in config.shards",
            ));
        }

        let stored = self.order.stored_as.get(set).unwrap_or(set);
        ReplicaSetId::new(self.order.deployment.clone(), stored)
            .map_err(|error| StreamError::refused(error.to_string(), "this replica set name is not supported"))
    }

    async fn open(&mut self, set: &ReplicaSetId, node: &Member) -> Result<(OpenRequest, OpenReply), StreamError> {
        let compatibility = access::if_allowed(scan::versions::compatibility(node, None).await)?;
        let request = OpenRequest {
            agent: self.settings.agent_id.clone(),
            server_version: node.version().await?,
            fcv: compatibility.map(|found| found.version).unwrap_or_default(),
            oplog_first: node.oldest().await?,
            oplog_last: node.newest(ReadConcern::Majority).await?,
            members: node.hello().await?.members,
            shard: node.shard().await?,
            can_filter: true,
            source_id: node.set_id().await?,
        };
        if let (Some(shard), None) = (&request.shard, &self.order.member) {
            repeated!(warn, set,
                %set, shard,
                "this replica set is a shard; backed up by itself, it cannot be restored consistently with the other \
                 shards: add its cluster by a connection string to the config servers or to a mongos"
            );
        }

        let reply = self.service.open(set, &request).await;
        self.record_rejection(reply.as_ref().err());
        let reply = reply?;
        if !self.keeps_failing || repeats::count(set).is_some() {
            tracing::info!(
                %set, incarnation = %reply.incarnation, server = node.address(), sync = reply.sync.is_some(),
                after = reply.tail.as_ref().map(|tail| tail.after.ts.to_string()), "stream opened"
            );
        }
        Ok((request, reply))
    }

    /// Reports a rejection that lasts, since no daemon remembers it. `None`, or any other error, withdraws that report.
    fn record_rejection(&mut self, error: Option<&RequestError>) {
        let is_rejection =
            |error: &&RequestError| matches!(error.kind, RequestErrorKind::Conflict | RequestErrorKind::Invalid);
        let Some(error) = error.filter(is_rejection) else {
            if self.rejected_since.take().is_some() {
                self.reports.set_problem(&self.order, None);
            }
            return;
        };

        let since = self.rejected_since.get_or_insert_with(tokio::time::Instant::now);
        if since.elapsed() >= REJECTED_FOR {
            let problem = StreamProblem::Refused {
                detail: "its stream cannot be opened".to_owned(),
                cure: error.message.clone(),
            };
            self.reports.set_problem(&self.order, Some(problem));
        }
    }

    /// Reads again and again which members the cluster has. They are streamed once the service orders it.
    async fn inspect_cluster(&self, source: &Source) -> Result<!, StreamError> {
        loop {
            let report = sharding::read_topology(source, &self.order.deployment).await?;
            self.reports.set_problem(&self.order, None);
            self.reports.set_cluster(report);
            self.watch.record(None);
            tokio::time::sleep(sharding::CHECK_INTERVAL).await;
        }
    }

    /// Reports a problem to the service until the service asks for something else, or it is time to try the source again.
    async fn report(&mut self, problem: StreamProblem) {
        let Some((set, incarnation)) = self.opened_as.clone() else {
            self.reports.set_problem(&self.order, Some(problem));
            return tokio::time::sleep(FAULT_PAUSE).await;
        };

        let request = PollRequest {
            agent: self.settings.agent_id.clone(),
            incarnation,
            source_last: None,
            source_newest: None,
            source_silent_ms: 0,
            clock_ms: None,
            source_ahead_ms: None,
            scan: None,
            fault: Some(problem),
            written_noop: None,
            balancer: None,
            compared: None,
            looked: Some(ProbeResult::default()),
            members: Vec::new(),
            only_secondary: None,
            unreadable: Default::default(),
            filter: None,
            sessions: None,
            source_id: None,
        };

        let until = tokio::time::Instant::now() + FAULT_PAUSE;
        while tokio::time::Instant::now() < until {
            match self.service.poll(&set, request.clone()).await {
                Ok(reply) if !reply.reopen => {}
                _ => return,
            }
            tokio::time::sleep(self.settings.poll_every).await;
        }
    }
}

/// Runs all parts of the stream that the service asked for at the same time, until one of them ends.
async fn run_parts(ctx: Arc<StreamContext>, reply: OpenReply, tail: &mut Option<Tail>) -> Result<(), StreamError> {
    // A login that lacks a privilege only tails.
    let sync = if ctx.access.lack.is_none() {
        reply.sync.as_ref()
    } else {
        None
    };
    let must_begin = sync.is_some_and(|sync| sync.begun.is_none());
    let unfinished_scan = sync.and_then(|sync| sync.begun.as_ref()).filter(|begun| !begun.ended);
    let initial_sync = async {
        let ended = if must_begin {
            unless_stalled(scan::begin::begin(&ctx))
                .await
                .map_err(StreamError::hung)?
        } else if let Some(begun) = unfinished_scan {
            unless_stalled(scan::run(&ctx, begun))
                .await
                .map_err(StreamError::hung)?
        } else {
            Ok(())
        };
        match &ended {
            Ok(()) => ctx.status.stalls.clear(),
            Err(StreamError::Fault(problem)) => ctx.status.stalls.record(None, problem.clone()),
            Err(StreamError::Reopen(_)) => {}
        }

        // Beginning a sync ends the stream, as does an error. After a complete scan, the other parts go on.
        if must_begin || ended.is_err() {
            ended
        } else {
            std::future::pending().await
        }
    };

    let tailing = async {
        match reply.tail.clone() {
            Some(order) => tail.insert(Tail::new(ctx.clone(), order)).until_error().await,
            None => std::future::pending().await,
        }
    };

    let polling = async {
        loop {
            match unless_stalled(poll::run(&ctx)).await.map_err(StreamError::hung)? {
                // The source may be gone for good, and at the end of the stream the tail gets only a few seconds to send what it has read.
                Err(StreamError::Fault(StreamProblem::Unreachable { .. }))
                    if ctx.status.unacknowledged.load(std::sync::atomic::Ordering::Relaxed) > 0 =>
                {
                    tokio::time::sleep(ctx.settings.poll_every).await;
                }
                end => return end,
            }
        }
    };

    tokio::select! {
        end = initial_sync => end,
        end = ctx.access.wait_until_outdated(&ctx.source) => Err(end),
        end = tailing => Err(end),
        end = polling => end.map(|never| never),
    }
}
