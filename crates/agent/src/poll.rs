//! The poll: reports the state of the stream and answers requests for single documents.
//!
//! The service never calls an agent, so its requests come in the reply to a poll:
//!
//! | field of the reply | asks to | the answer goes |
//! |---|---|---|
//! | `fetch` | read documents by their ids | in frames, at once |
//! | `compare` | read for a check (`comparison.rs`) | in frames, and in a later poll |
//! | `balancer` | control the balancer of a sharded cluster | in the next poll |
//! | `noop` | write a no-op entry for a checkpoint | in the next poll |
//! | `sessions` | tell whether the source has these sessions | in the next poll |
//! | `look` | *probe* for the newest confirmed write (`position.rs`) | in the next poll |

use std::collections::BTreeMap;
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};
use futures::FutureExt;
use headwater_model::{Namespace, limits};
use headwater_protocol::agent::{FetchRequest, NoopEntry, NoopOrder, PollRequest, ProbeResult, StreamProblem};
use tokio::time::Instant;

use crate::comparison::Comparisons;
use crate::context::{StreamContext, StreamError};
use crate::repeats::repeated;
use crate::scan::{begin, listing};
use crate::slicer::{ClosedSlice, Slicer};
use crate::source::oplog::ReadConcern;
use crate::source::{Member, SourceError};
use crate::{balancer, capacity, documents, position};

/// A report without an answer is replaced by a new one after this time, because the service takes it for the present state.
const STALE_AFTER: Duration = Duration::from_secs(10);

/// Polls until the service asks to open the stream again. Comparisons run beside the poll, so that a slow read delays
/// neither reports nor checkpoints.
pub async fn run(ctx: &StreamContext) -> Result<!, StreamError> {
    let comparisons = Comparisons::default();
    tokio::select! {
        biased;
        ended = poll(ctx, &comparisons) => ended,
        never = comparisons.carry_out(ctx) => Ok(never),
    }
}

async fn poll(ctx: &StreamContext, comparisons: &Comparisons) -> Result<!, StreamError> {
    let mut probe = ProbeResult::default();
    let mut was_idle_during_pause = false;
    let mut sessions = BTreeMap::new();
    loop {
        let has_answered = position::record(ctx).await;
        let request = report(ctx, comparisons, probe, std::mem::take(&mut sessions));
        let silence = (!has_answered).then(|| StreamProblem::Unreachable {
            detail: "its primary does not answer".to_owned(),
        });
        ctx.watch.record(silence.as_ref().or(request.fault.as_ref()));
        let asked_at = Instant::now();

        // A batch delays its reports, so only that of an idle and healthy stream goes into one.
        let is_batched = std::mem::take(&mut was_idle_during_pause)
            && request.fault.is_none()
            && capacity::batches_polls(ctx.service.streams(), ctx.settings.poll_every);
        let reply = if is_batched {
            ctx.service.poll_in_batch(&ctx.set, request).left_future()
        } else {
            ctx.service.poll(&ctx.set, request).right_future()
        };
        let Ok(reply) = tokio::time::timeout(STALE_AFTER, reply).await else {
            continue;
        };
        let reply = reply?;
        if reply.reopen {
            // The deployment may have a new connection string; the next orders bring it.
            tokio::time::sleep(ctx.settings.orders_every).await;
            return Err(StreamError::Reopen("the service asks for it".to_owned()));
        }

        let has_urgent_comparison = reply.compare.as_ref().is_some_and(|order| !order.is_routine());
        let wants_reads =
            !reply.fetch.is_empty() || has_urgent_comparison || reply.look.is_some() || !reply.sessions.is_empty();
        if wants_reads || reply.balancer.is_some() || reply.noop.is_some() {
            ctx.status.hurry();
        }
        ctx.status.allow(reply.batching);

        let is_idle = ctx.status.demand.borrow().is_idle();
        let pause = if is_idle {
            capacity::idle_poll_pause(ctx.service.streams(), ctx.settings.poll_every, ctx.host.clock.now_ms())
        } else {
            ctx.settings.poll_every
        };

        comparisons.follow(reply.compare);
        for request in reply.fetch {
            answer_fetch(ctx, request).await?;
        }

        if let Some(order) = reply.balancer
            && asked_at.elapsed() < balancer::ORDER_VALID_FOR
            && let Some(report) = balancer::carry_out(&ctx.set, &ctx.source, &order).await
        {
            ctx.status.change(|state| state.balancer = Some(report));
            // A checkpoint waits for this report, so poll again at once.
            continue;
        }

        if let Some(order) = reply.noop
            && let Some(entry) = write_noop(ctx, &order).await
        {
            let is_late_enough = entry.at >= order.at_least;
            ctx.status.change(|state| state.written_noop = Some(entry));
            if is_late_enough {
                // The heads wait for this report, so poll again at once.
                continue;
            }
        }

        for id in reply.sessions {
            let found = has_session(ctx, &id).await;
            sessions.insert(id, found.ok());
        }
        if let Some(order) = reply.look {
            probe = position::probe(ctx, order).await;
            ctx.status
                .want_until(probe.confirmed.unwrap_or_else(|| ctx.status.floor()));
        }
        if reply.look.is_some() || !sessions.is_empty() {
            // A user waits for this report, so poll again at once.
            continue;
        }

        // A comparison waits for its report, so that ends the pause.
        let has_paused_fully = tokio::time::timeout(pause, comparisons.ended()).await.is_err();
        was_idle_during_pause = is_idle && has_paused_fully;
    }
}

async fn has_session(ctx: &StreamContext, id: &str) -> Result<bool, SourceError> {
    let (member, _) = ctx.source.primary_or_only_member().await?;
    member.has_session(id).await
}

/// The present state of the stream, with the answers to the service's last questions.
fn report(
    ctx: &StreamContext,
    comparisons: &Comparisons,
    probe: ProbeResult,
    sessions: BTreeMap<String, Option<bool>>,
) -> PollRequest {
    let state = ctx.status.snapshot();
    PollRequest {
        agent: ctx.settings.agent_id.clone(),
        incarnation: ctx.incarnation,
        source_last: state.source_last.max(state.heard_committed),
        source_newest: state.source_newest,
        source_silent_ms: state.source_heard.map_or(0, |heard| heard.elapsed().as_millis() as u64),
        clock_ms: Some(ctx.host.clock.now_ms()),
        source_ahead_ms: state.source_ahead_ms,
        scan: state.net_scan_progress(),
        fault: state
            .fault
            .or_else(|| ctx.access.lack.clone())
            .or_else(|| ctx.status.stalls.problem_to_report()),
        written_noop: state.written_noop,
        balancer: state.balancer,
        compared: comparisons.report(),
        looked: Some(probe),
        members: state.members,
        only_secondary: state.only_secondary,
        filter: ctx.filter.clone(),
        unreadable: ctx.access.unreadable.clone(),
        sessions: Some(sessions),
        source_id: ctx.source_id.clone(),
    }
}

/// Writes a no-op entry for a checkpoint, unless the last one is late enough. `None`: nothing new to report.
async fn write_noop(ctx: &StreamContext, order: &NoopOrder) -> Option<NoopEntry> {
    let known = ctx.status.snapshot().written_noop;
    let is_done = |entry: NoopEntry| {
        let same = entry.checkpoint == order.checkpoint && entry.attempt == order.attempt;
        same && entry.at >= order.at_least
    };
    if known.is_some_and(is_done) {
        return None;
    }

    match position::write_noop(ctx, order.checkpoint.as_str()).await {
        Ok(at) => Some(NoopEntry {
            checkpoint: order.checkpoint.clone(),
            attempt: order.attempt,
            at,
        }),
        Err(error) => {
            repeated!(warn, &ctx.set, set = %ctx.set, %error, "cannot write the no-op entry of a checkpoint; trying again");
            None
        }
    }
}

/// Reads the documents of one request and sends them, in as many frames as they need.
async fn answer_fetch(ctx: &StreamContext, mut request: FetchRequest) -> Result<(), StreamError> {
    // The head may be ahead of a lagging server. Documents that this server does not have yet must not count as missing.
    let (member, _) = ctx.source.caught_up_reader(ctx.status.floor(), None).await?;
    let before = member.newest(ReadConcern::Local).await?;
    let rest = match listing::database_of(&member, request.collection).await? {
        Some(db) => match send_at_position_or_now(ctx, &member, &db, &mut request).await {
            Ok(rest) => Some(rest),
            Err(FetchError::Gone) => None,
            Err(FetchError::Retry(error)) => return Err(error),
        },
        None => None,
    };

    if rest.is_none() {
        // The answer gets the present position, so that the head applies the oplog up to the drop.
        request.at = None;
        // A server shows a drop before a majority has committed it, so it may be rolled back.
        begin::confirm_no_rollback(&member, before).await?;
        tracing::info!(collection = %request.collection, "the service requested documents of a collection that no longer exists");
    }
    send_frame(ctx, &member, &request, rest.unwrap_or_default(), false).await
}

/// Why the documents of a request could not be read.
enum FetchError {
    /// Their collection was dropped.
    Gone,
    /// The request must be tried again.
    Retry(StreamError),
}

impl From<SourceError> for FetchError {
    fn from(error: SourceError) -> Self {
        // A rename ends the cursor too, but the documents still exist, so that case is retried.
        if error.is_dropped() {
            FetchError::Gone
        } else {
            FetchError::Retry(error.into())
        }
    }
}

/// Reads the present documents if the source no longer has the requested position, or has no snapshot reads of the collection.
async fn send_at_position_or_now(
    ctx: &StreamContext,
    member: &Member,
    db: &str,
    request: &mut FetchRequest,
) -> Result<ClosedSlice, FetchError> {
    if request.at.is_some() {
        if let Ok(rest) = send_full_frames(ctx, member, db, request).await {
            return Ok(rest);
        }
        request.at = None;
    }
    send_full_frames(ctx, member, db, request).await
}

/// Sends frames as they fill, and returns the rest for the last one, which may be empty.
async fn send_full_frames(
    ctx: &StreamContext,
    member: &Member,
    db: &str,
    request: &FetchRequest,
) -> Result<ClosedSlice, FetchError> {
    let malformed = |reason| FetchError::Retry(StreamError::Reopen(format!("a fetch request is malformed: {reason}")));
    let command = find(request).map_err(malformed)?;
    let mut batches = match member.stored_batches(db, command, &ctx.server_version).await {
        // For the servers' own collections, a lack of privileges is no error: the answer is empty.
        Err(error) if error.is_unauthorized() => {
            let listing = listing::list_databases(member, vec![db.to_owned()], &ctx.server_version).await?;
            return match listing.collections.get(&request.collection) {
                Some(found) if found.namespace.is_private_to_servers() || found.namespace == Namespace::versions() => {
                    Ok(ClosedSlice::default())
                }
                _ => Err(error.into()),
            };
        }
        opened => opened?,
    };

    let mut slicer = Slicer::new(ctx.settings.slice_bytes, limits::SYNC_SLICE_MAX_BYTES);
    while let Some(batch) = batches.next().await? {
        for document in batch.documents()? {
            let document = document?.as_bytes();
            for full in slicer
                .close_if_full(document.len())
                .into_iter()
                .chain(slicer.add(document))
            {
                send_frame(ctx, member, request, full, true)
                    .await
                    .map_err(FetchError::Retry)?;
            }
        }
    }
    Ok(slicer.close().unwrap_or_default())
}

/// Sends documents with the position at which they were read. `more` says that another frame follows.
async fn send_frame(
    ctx: &StreamContext,
    member: &Member,
    request: &FetchRequest,
    slice: ClosedSlice,
    more: bool,
) -> Result<(), StreamError> {
    let observed = match request.at {
        Some(at) => at,
        None => member.newest(ReadConcern::Majority).await?,
    };
    documents::send(ctx, request.request, request.collection, observed, slice, more).await
}

/// The command that reads the requested documents.
fn find(request: &FetchRequest) -> Result<RawDocumentBuf, String> {
    Ok(rawdoc! {
        "find": crate::source::uuid(request.collection),
        "filter": { "_id": { "$in": documents::ids(&request.ids)? } },
        // Ids are compared as the head does it, whatever collation the collection has.
        "collation": { "locale": "simple" },
        "readConcern": documents::read_concern(request.at.map(|at| at.ts)),
    })
}
