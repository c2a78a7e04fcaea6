//! Runs a request within its limits, and streams its answer as lines of JSON.
//!
//! The work has a thread of its own, since a user's query can compute for long. A task beside it keeps the time limit and sends
//! the lines, so neither waits for the query.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use headwater_backup::replica_set::scratch::{remove_scratch, scratch};
use headwater_host::shares::Shares;
use headwater_host::spawn::spawn_isolated;
use headwater_model::{limits, readable, redact};
use headwater_past::Lines;
use headwater_past::meter::Meter;
use headwater_protocol::admin::Behind;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{PastLine, ReadOptions};
use headwater_restorer::Subject;
use headwater_restorer::pipe::{ArchiveStream, ArchiveWriter, ReaderClosed, pipe};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::reading::Reading;
use crate::recent::Recent;

/// Small documents that wait for the thread that sends them: about one chunk of usual ones, and 4 MiB at most.
const WAITING_LINES: usize = 256;
/// Chunks that wait for a slow reader. They are few, since each can hold a document of 16 MiB.
const WAITING: usize = 2;
/// Lines are sent together once they have this many bytes, to save system calls.
const CHUNK_BYTES: usize = 64 << 10;
/// How often progress is sent. Only a write shows that the reader has gone, so this also bounds the work done in vain.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the time limit the last lines wait, so that a slow reader still learns why its answer ends.
const LAST_LINES_WITHIN: Duration = Duration::from_secs(60);

/// What the requests on one daemon have in common.
pub struct PastReads {
    places: Shares,
    recent: Arc<Recent>,
}

impl Default for PastReads {
    fn default() -> Self {
        PastReads {
            places: Shares::new(limits::PAST_READS_OF_ALL_MAX, limits::PAST_READS_MAX),
            recent: Arc::default(),
        }
    }
}

/// Starts `work` on a thread, which holds one of the daemon's places until it ends. The answer begins with
/// what the subject lacks of the present, if it is behind.
pub async fn answer<F>(
    reads: &PastReads,
    (subject, behind): (Subject, Option<Behind>),
    options: &ReadOptions,
    work: impl FnOnce(Arc<Reading>, Lines) -> F,
) -> Result<ArchiveStream, RequestError>
where
    F: Future<Output = Result<(), RequestError>> + Send + 'static,
{
    let seconds = options.max_seconds.unwrap_or(limits::PAST_DEFAULT_SECONDS);
    if !(1..=limits::PAST_MAX_SECONDS).contains(&seconds) {
        let most = readable::seconds(limits::PAST_MAX_SECONDS);
        return Err(RequestError::invalid(format!(
            "--max-time must be between a second and {most}"
        )));
    }
    let deployment = subject.anchor().id.deployment();
    let place = reads.places.try_take(deployment.as_str()).ok_or_else(|| {
        let message = format!(
            "this daemon is already serving too many point-in-time requests: it allows {} for one deployment, and {} \
             in all",
            limits::PAST_READS_MAX,
            limits::PAST_READS_OF_ALL_MAX
        );
        RequestError::new(RequestErrorKind::Unavailable, message)
    })?;
    let ctx = subject.anchor().ctx.clone();
    // Restores are numbered from 1, so the highest bit keeps this folder apart from theirs.
    let folder = ctx.host.entropy.number() | (1 << 63);
    let scratch = scratch(subject.anchor(), folder).await?;
    let meter = Meter::new(options.max_read_bytes.unwrap_or(limits::PAST_READ_DEFAULT_BYTES));
    let reading = Arc::new(Reading::new(subject, scratch, meter.clone(), reads.recent.clone()));
    let (sender, lines) = mpsc::channel(WAITING_LINES);
    if let Some(behind) = behind {
        // The channel is new, so it has room.
        _ = sender.try_send(PastLine::Remark(behind.to_string()));
    }
    let work = Box::pin(work(reading.clone(), Lines(sender)));
    let task = spawn_isolated(&*ctx.host.spawn, async move {
        let _place = place;
        metered(work, &reading.meter)
            .await
            .map_err(|error| reading.with_cause(error))
    });
    let (writer, stream) = pipe(WAITING);
    // Detached, since it removes the scratch files after the reader has gone.
    ctx.host
        .clone()
        .spawn(async move {
            let (abort, task) = (task.abort_handle(), task.shared());
            let stop = || {
                abort.abort();
                meter.interrupt.raise();
            };
            let allowed = Duration::from_secs(seconds);
            let working = async {
                let Ok(ended) = timeout(allowed, task.clone()).await else {
                    stop();
                    return Ok(Err(exceeded("took", &readable::seconds(seconds), "--max-time")));
                };
                Ok(ended.map_err(RequestError::internal).flatten())
            };
            let answering = async {
                let (outcome, mut rest) = futures::future::try_join(working, forward(lines, &meter, &writer)).await?;
                let kind = outcome.as_ref().copied().map_err(|refusal| refusal.kind);
                let last = match outcome {
                    Ok(()) => PastLine::End(meter.read()),
                    Err(refusal) => PastLine::Error(RequestError {
                        message: redact::text(&refusal.message),
                        ..refusal
                    }),
                };
                append(&mut rest, &last);
                writer.finish_with(rest.into(), kind).await
            };
            if timeout(allowed + LAST_LINES_WITHIN, answering).await != Ok(Ok(())) {
                tracing::info!("a request about the past is stopped, because its reader has gone");
            }
            stop();
            // The work uses its scratch files until it has ended.
            _ = task.await;
            remove_scratch(&ctx, folder).await;
        })
        .detach();
    Ok(stream)
}

/// Runs `work` until it has read too much or is interrupted.
async fn metered(
    mut work: impl Future<Output = Result<(), RequestError>> + Unpin,
    meter: &Meter,
) -> Result<(), RequestError> {
    tokio::select! {
        biased;
        most = meter.exceeded() => Err(exceeded("read", &readable::bytes(most), "--max-read")),
        outcome = poll_fn(|cx| meter.interrupt.scope(|| work.poll_unpin(cx))) => outcome,
    }
}

fn exceeded(verb: &str, limit: &str, option: &str) -> RequestError {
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
        if chunk.len() >= CHUNK_BYTES
            || matches!(line, PastLine::Progress(_) | PastLine::Rewind(_) | PastLine::Batch(_))
        {
            writer.write(std::mem::take(&mut chunk).into()).await?;
        }
    }
}

fn append(chunk: &mut Vec<u8>, line: &PastLine) {
    // This cannot fail: a line has only strings and integers, and a vector takes every write.
    _ = serde_json::to_writer(&mut *chunk, line);
    chunk.push(b'\n');
    if let PastLine::Batch(batch) = line {
        chunk.extend_from_slice(&batch.documents);
    }
}
