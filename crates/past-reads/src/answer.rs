//! Runs a request within its limits, and streams its answer as lines of JSON.
//!
//! The work has a thread of its own, since a user's query can compute for long. A task beside it keeps the time limit and sends
//! the lines, so neither waits for the query.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join;
use headwater_backup::replica_set::scratch::{remove_scratch, scratch};
use headwater_host::shares::Shares;
use headwater_host::spawn::{Task, spawn_isolated};
use headwater_model::{limits, readable, redact};
use headwater_past::Lines;
use headwater_past::meter::Meter;
use headwater_protocol::admin::Behind;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{PastLine, ReadOptions};
use headwater_restorable::Subject;
use headwater_restore_jobs::pipe::{ArchiveStream, ArchiveWriter, ReaderClosed, pipe};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::reading::Reading;
use crate::recent::Recent;

/// Small documents that wait for the thread that sends them: about one chunk of usual ones, and 4 MiB at most.
const WAITING_LINES: usize = 256;
/// Chunks that wait for a slow reader. They are few, since each can hold a document of 16 MiB.
const WAITING_CHUNKS: usize = 2;
/// Lines are sent together once they have this many bytes, to save system calls.
const CHUNK_BYTES: usize = 64 << 10;
/// How often progress is sent. Only a write shows that the reader has gone, so this also bounds the work done in vain.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the time limit the last lines wait, so that a slow reader still learns why its answer ends.
const LAST_LINES_WITHIN: Duration = Duration::from_secs(60);

/// What the requests on one daemon have in common.
pub struct PastReads {
    permits: Shares,
    recent: Arc<Recent>,
}

impl Default for PastReads {
    fn default() -> Self {
        PastReads {
            permits: Shares::new(limits::PAST_READS_OF_ALL_MAX, limits::PAST_READS_MAX),
            recent: Arc::default(),
        }
    }
}

/// Starts `work` on a thread of its own, and returns the stream of its lines. The thread holds one of the daemon's permits until
/// it ends. If the backup is `behind` its source, the first line says so.
pub async fn answer<F>(
    reads: &PastReads,
    subject: Subject,
    behind: Option<Behind>,
    options: &ReadOptions,
    work: impl FnOnce(Arc<Reading>, Lines) -> F,
) -> Result<ArchiveStream, RequestError>
where
    F: Future<Output = Result<(), RequestError>> + Send + 'static,
{
    let seconds = time_limit_s(options)?;
    let deployment = subject.anchor().id.deployment();
    let permit = reads
        .permits
        .try_take(deployment.as_str())
        .ok_or_else(too_many_requests)?;

    let ctx = subject.anchor().ctx.clone();
    // Restores name their scratch directories by their numbers, which begin at 1. The highest bit avoids those.
    let scratch_id = ctx.host.entropy.number() | (1 << 63);
    let scratch = scratch(subject.anchor(), scratch_id).await?;
    let meter = Meter::new(options.max_read_bytes.unwrap_or(limits::PAST_READ_DEFAULT_BYTES));
    let reading = Arc::new(Reading::new(subject, scratch, meter.clone(), reads.recent.clone()));

    let (sender, lines) = mpsc::channel(WAITING_LINES);
    if let Some(behind) = behind {
        // The channel is new, so it has room.
        _ = sender.try_send(PastLine::Remark(behind.to_string()));
    }

    let work = Box::pin(work(reading.clone(), Lines(sender)));
    let worker = spawn_isolated(&*ctx.host.spawn, async move {
        let _permit = permit;
        let outcome = run_within_read_limit(work, &reading.meter).await;
        outcome.map_err(|error| reading.with_cause(error))
    });

    let (writer, stream) = pipe(WAITING_CHUNKS);
    let host = ctx.host.clone();
    let sending = async move {
        supervise(worker, seconds, lines, &meter, writer).await;
        remove_scratch(&ctx, scratch_id).await;
    };
    // The task is detached, since it removes the scratch files after the reader has gone.
    host.spawn(sending).detach();
    Ok(stream)
}

fn time_limit_s(options: &ReadOptions) -> Result<u64, RequestError> {
    let seconds = options.max_seconds.unwrap_or(limits::PAST_DEFAULT_SECONDS);
    if !(1..=limits::PAST_MAX_SECONDS).contains(&seconds) {
        let longest = readable::seconds(limits::PAST_MAX_SECONDS);
        return Err(RequestError::invalid(format!(
            "--max-time must be between a second and {longest}"
        )));
    }
    Ok(seconds)
}

fn too_many_requests() -> RequestError {
    let message = format!(
        "this daemon is already serving too many point-in-time requests: it allows {} for one deployment, and {} \
         in all",
        limits::PAST_READS_MAX,
        limits::PAST_READS_OF_ALL_MAX
    );
    RequestError::new(RequestErrorKind::Unavailable, message)
}

/// Sends the lines of the worker, and stops it after `seconds` or when the reader has gone. Returns only once the worker has
/// ended, since it uses its scratch files until then.
async fn supervise(
    worker: Task<Result<(), RequestError>>,
    seconds: u64,
    lines: mpsc::Receiver<PastLine>,
    meter: &Meter,
    writer: ArchiveWriter,
) {
    let time_limit = Duration::from_secs(seconds);
    let abort = worker.abort_handle();
    let worker = worker.shared();
    // An abort takes effect only at the next await. The interrupt also ends a long computation.
    let stop_worker = || {
        abort.abort();
        meter.interrupt.raise();
    };

    let working = async {
        match timeout(time_limit, worker.clone()).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(ended)) => Err(RequestError::internal(ended)),
            Err(_) => {
                stop_worker();
                Err(limit_error("took", &readable::seconds(seconds), "--max-time"))
            }
        }
    };
    let sent = timeout(
        time_limit + LAST_LINES_WITHIN,
        send_answer(working, lines, meter, writer),
    )
    .await;
    if sent != Ok(Ok(())) {
        tracing::info!("a request about the past is stopped, because its reader has gone");
    }

    stop_worker();
    _ = worker.await;
}

/// Sends the lines while the work runs, and then a last line with its outcome.
async fn send_answer(
    working: impl Future<Output = Result<(), RequestError>>,
    lines: mpsc::Receiver<PastLine>,
    meter: &Meter,
    writer: ArchiveWriter,
) -> Result<(), ReaderClosed> {
    // Only a reader that has gone ends the join early. After an error of the work, the lines before it are still sent.
    let (outcome, mut last_chunk) = try_join(working.map(Ok), forward(lines, meter, &writer)).await?;

    let status = outcome.as_ref().copied().map_err(|error| error.kind);
    let last_line = match outcome {
        Ok(()) => PastLine::End(meter.read()),
        Err(error) => PastLine::Error(RequestError {
            message: redact::text(&error.message),
            ..error
        }),
    };
    append(&mut last_chunk, &last_line);
    writer.finish_with(last_chunk.into(), status).await
}

/// Runs `work` until it has read too much or is interrupted.
async fn run_within_read_limit(
    mut work: impl Future<Output = Result<(), RequestError>> + Unpin,
    meter: &Meter,
) -> Result<(), RequestError> {
    tokio::select! {
        biased;
        limit = meter.exceeded() => Err(limit_error("read", &readable::bytes(limit), "--max-read")),
        // Computations find the interrupt through this scope, which must be entered at every poll.
        outcome = poll_fn(|cx| meter.interrupt.scope(|| work.poll_unpin(cx))) => outcome,
    }
}

fn limit_error(verb: &str, limit: &str, option: &str) -> RequestError {
    RequestError::invalid(format!(
        "the request {verb} more than {limit}; narrow it, or raise {option}"
    ))
}

/// Sends lines until the work has ended or is interrupted; returns those that are not sent yet.
async fn forward(
    mut lines: mpsc::Receiver<PastLine>,
    meter: &Meter,
    writer: &ArchiveWriter,
) -> Result<Vec<u8>, ReaderClosed> {
    let mut chunk = Vec::new();
    let mut ticks = interval(PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        // An interrupted worker may keep its sender for a while, and the answer must not wait for that.
        if meter.interrupt.is_raised() {
            lines.close();
        }
        let line = tokio::select! {
            biased;
            _ = ticks.tick() => Some(PastLine::Progress(meter.read())),
            line = lines.recv() => line,
        };
        let Some(line) = line else { return Ok(chunk) };

        append(&mut chunk, &line);
        let is_urgent = matches!(line, PastLine::Progress(_) | PastLine::Rewind(_) | PastLine::Batch(_));
        if is_urgent || chunk.len() >= CHUNK_BYTES {
            writer.write(std::mem::take(&mut chunk).into()).await?;
        }
    }
}

/// Encodes a line. The documents of a batch follow their line as raw bytes.
fn append(chunk: &mut Vec<u8>, line: &PastLine) {
    // This cannot fail: a line has only strings and integers, and a vector takes every write.
    _ = serde_json::to_writer(&mut *chunk, line);
    chunk.push(b'\n');
    if let PastLine::Batch(batch) = line {
        chunk.extend_from_slice(&batch.documents);
    }
}
