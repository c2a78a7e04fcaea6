//! Restores that are streamed to the client that asked for them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::command::RestoreProgress;
use headwater_cluster::restores::end_time;
use headwater_cluster::{Command, Restore, RestoreState as State};
use headwater_daemon_context::submit::submit;
use headwater_host::spawn::caught;
use headwater_host::stall::{Stalled, unless_stalled};
use headwater_point_in_time::skipping::Skipped;
use headwater_protocol::admin::Destination;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::plan::plan_of_restore;
use headwater_restore::dump;
use headwater_restore::reconcile::{Written, reconcile};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::dbpath;
use super::open::source_of;
use super::request::selection;
use crate::pipe::{ArchiveStream, ArchiveWriter, ReaderClosed, pipe};
use crate::stored::{StoredRequest, stored_lists, stored_request};

/// How often the progress of a reader is reported to the control state.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long to retry the report of the end while there is no quorum. The reader waits a minute for it.
const REPORT_END_FOR: Duration = Duration::from_secs(50);
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Streams the archive of a restore. If it cannot be completed, the stream ends with an error.
pub async fn archive(set: &Arc<ReplicaSetContext>, id: u64, restore: &Restore) -> Result<ArchiveStream, RequestError> {
    let stored = stored_request(id, restore)?;
    if !stored.request.to.is_streamed() {
        return Err(RequestError::new(
            RequestErrorKind::Conflict,
            format!("restore {id} goes to a server, not to an archive"),
        ));
    }
    selection(&stored.request)?;
    if !stored.whole {
        // A restore that is impossible is rejected before the stream begins.
        plan_of_restore(set, &stored.request.at, Some(restore)).await?;
    }

    let (writer, stream) = pipe(set.ctx.host.parallelism().queue_length());
    let task = stream_and_record(set.clone(), id, restore.clone(), stored, writer);
    // Detached, since it records the end of the restore after the reader has gone.
    set.ctx.host.spawn(task).detach();
    Ok(stream)
}

/// Writes the archive, records its outcome in the control state, and removes its temporary data.
async fn stream_and_record(
    set: Arc<ReplicaSetContext>,
    id: u64,
    restore: Restore,
    stored: StoredRequest,
    writer: ArchiveWriter,
) {
    let skipped = Skipped::default();
    let written = caught(fail_if_stalled(write_archive(
        &set, id, &restore, &stored, &skipped, &writer,
    )))
    .await;
    // The text of a panic may quote a document, and the control state is not encrypted.
    let written = written.unwrap_or_else(|_| {
        Err(RequestError::internal(
            "the restore failed; the daemon's log has the cause",
        ))
    });
    let (outcome, to_interrupt) = match written {
        Ok(lists) => (writer.finish().await.map(|()| lists).map_err(reader_closed), None),
        Err(error) => (Err(error), Some(writer)),
    };

    let lost = skipped.lines();
    for line in &lost {
        tracing::warn!(restore = id, "{line}");
    }

    let (state, step, message) = match &outcome {
        Ok(_) => (State::Finished, "finished", None),
        Err(error) => (State::Failed, "documents", Some(error.message.clone())),
    };
    let (left_out, remarks) = outcome.clone().unwrap_or_default();
    let (left_out, remarks) = stored_lists(set.ctx.control.state().level, &[lost, left_out].concat(), &remarks);
    let ended_ms = end_time(&set.ctx.control.state(), set.ctx.host.clock.now_ms());
    let recording = record_end(&set, id, |progress| {
        progress.ended_ms = ended_ms;
        progress.state = state;
        progress.step = step.to_owned();
        progress.error.clone_from(&message);
        progress.remarks.clone_from(&remarks);
        progress.left_out.clone_from(&left_out);
    });
    if let Err(error) = recording.await {
        tracing::warn!(restore = id, error = %error.message, "the end of an archive could not be recorded");
    }

    // Only after the end is recorded: a reader whose stream is interrupted asks at once for the reason.
    if let (Some(writer), Err(error)) = (to_interrupt, outcome) {
        tracing::trace!(target: "mark", "restore: an archive was interrupted");
        writer.fail(error).await;
    }
    headwater_backup::replica_set::scratch::remove_scratch(&set.ctx, id).await;
}

/// Fails work that hangs, so that its reader gets an error and the restore releases its image.
fn fail_if_stalled<T>(
    work: impl Future<Output = Result<T, RequestError>>,
) -> impl Future<Output = Result<T, RequestError>> {
    let hung = |stalled: Stalled| RequestError::internal(format!("the restore hung: {stalled}; start it again"));
    unless_stalled(work).map(move |ended| ended.map_err(hung)?)
}

/// Writes the archive; returns the definitions that it leaves out, and the remarks for the user.
async fn write_archive(
    set: &Arc<ReplicaSetContext>,
    id: u64,
    restore: &Restore,
    stored: &StoredRequest,
    skipped: &Skipped,
    out: &ArchiveWriter,
) -> Result<(Vec<String>, Vec<String>), RequestError> {
    let (left_out, remarks) = if let Destination::Dbpath(topology) = &stored.request.to {
        let (sender, frames) = mpsc::channel(1);
        // The sender needs its own check for stalls: the pause frames make the archive as a whole look busy.
        let sending = fail_if_stalled(dbpath::send(set, id, restore, stored, topology, skipped, sender));
        let forwarding = forward(set, id, dbpath::with_pauses(frames).map(Ok), out);
        let (lists, ()) = futures::future::try_join(sending, forwarding).await?;
        lists
    } else {
        let opened = source_of(set, id, restore, skipped).boxed().await?;
        let chosen = Arc::new(opened.chosen.clone());
        let written = Arc::new(Mutex::new(Written::default()));
        let chunks = dump::archive(opened.source.clone(), chosen.clone(), &opened.version, written.clone());
        forward(set, id, chunks.map_err(RequestError::internal), out).await?;

        let left_out = reconcile(&chosen, &written.lock(), Vec::new());
        (
            left_out,
            [opened.conclude_rules().await?, chosen.remarks.clone()].concat(),
        )
    };
    Ok((left_out, [skipped.warnings(), remarks].concat()))
}

/// Passes chunks to the reader, and reports the progress.
async fn forward(
    set: &ReplicaSetContext,
    id: u64,
    chunks: impl Stream<Item = Result<Bytes, RequestError>>,
    out: &ArchiveWriter,
) -> Result<(), RequestError> {
    let mut chunks = std::pin::pin!(chunks);
    let mut sent_bytes = 0;
    let mut last_report = Instant::now();
    while let Some(chunk) = chunks.try_next().await? {
        sent_bytes += chunk.len() as u64;
        out.write(chunk).await.map_err(reader_closed)?;
        if last_report.elapsed() >= REPORT_INTERVAL {
            // A failure does no harm, since the next report says the same and more.
            _ = update_progress(set, id, |progress| progress.done_bytes = sent_bytes).await;
            last_report = Instant::now();
        }
    }
    Ok(())
}

fn reader_closed(_: ReaderClosed) -> RequestError {
    RequestError::new(RequestErrorKind::Conflict, "the reader disconnected before the end")
}

/// Records the end of the restore, and retries for [`REPORT_END_FOR`].
async fn record_end(set: &ReplicaSetContext, id: u64, end: impl Fn(&mut RestoreProgress)) -> Result<(), RequestError> {
    let since = Instant::now();
    loop {
        match update_progress(set, id, &end).await {
            Err(error) if error.kind != RequestErrorKind::NotFound && since.elapsed() < REPORT_END_FOR => {}
            reported => return reported,
        }
        tokio::time::sleep(REPORT_RETRY_DELAY).await;
    }
}

/// Changes the recorded progress, unless the restore has ended or is gone.
async fn update_progress(
    set: &ReplicaSetContext,
    id: u64,
    change: impl Fn(&mut RestoreProgress),
) -> Result<(), RequestError> {
    // With the epoch of the present owner: the replica set may have moved to another node since the archive was begun.
    let control = set.ctx.control.state();
    let Some(record) = control.replica_sets.get(&set.id) else {
        return Ok(());
    };
    let Some(restore) = control
        .restores
        .get(&id)
        .filter(|restore| restore.state == State::Running)
    else {
        return Ok(());
    };

    let mut progress = restore.progress();
    change(&mut progress);
    let command = Command::UpdateRestore {
        id,
        epoch: record.epoch,
        progress,
    };
    submit(&set.ctx.control, command).await.map(drop)
}

#[cfg(test)]
mod tests {
    use headwater_host::stall::PATIENCE;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_archive_waits_for_a_slow_reader_and_fails_when_it_hangs() {
        let (writer, mut stream) = pipe(1);
        let writing = fail_if_stalled(async move {
            for _ in 0..3 {
                writer.write(Bytes::new()).await.unwrap();
            }
            std::future::pending::<Result<(), RequestError>>().await
        });
        let reading = async {
            for _ in 0..3 {
                tokio::time::sleep(10 * PATIENCE).await;
                assert!(matches!(stream.next().await, Some(Ok(_))));
            }
        };

        let (written, ()) = tokio::join!(writing, reading);
        assert!(written.unwrap_err().message.contains("the restore hung"));
    }
}
