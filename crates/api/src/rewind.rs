//! Rewinds a collection at the source. The order: the server is the source → the backup has caught up → plan → snapshot
//! complete → run recorded → first write.

use std::sync::Arc;
use std::time::Duration;

use headwater_model::{DeploymentName, Namespace, SnapshotId, Ts};
use headwater_past::live::LiveDatabase;
use headwater_past::rewind::Rewind;
use headwater_past::runs::{Footprint, Run};
use headwater_past::writer::Session;
use headwater_past::{Lines, namespace, rewind};
use headwater_past_reads::answer::answer;
use headwater_past_reads::reading::Reading;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{PastLine, ReadOptions, RewindRequest, RewindView};
use headwater_restorable::Subject;
use headwater_restore_jobs::pipe::ArchiveStream;
use tokio::time::{Instant, sleep};

use crate::past::Past;
use crate::runs::Author;

/// How long a rewind waits for the backup to reach the last write at the source. A sound backup needs under a second,
/// or 20 seconds for the next entry of an idle member of a sharded cluster.
const REWIND_CATCH_UP_SECONDS: u64 = 60;

/// Pause between two looks at the backup: about the time that a write takes to reach it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Past {
    /// Plans a rewind, and carries it out unless it is a dry run.
    pub async fn rewind(
        self: &Arc<Self>,
        name: &DeploymentName,
        request: RewindRequest,
        author: Author,
    ) -> Result<ArchiveStream, RequestError> {
        let collection = namespace(&request.namespace)?;
        if !request.only.iter().all(|operation| operation.is_of_document()) {
            return Err(RequestError::invalid("a rewind undoes only insert, update and delete"));
        }

        let options = request.options.clone();
        let subject = self.subject_to_write(name, &options).await?;
        let past = self.clone();
        let name = name.clone();
        answer(&self.past_reads, subject, None, &options, |reading, out| async move {
            past.run_rewind(&name, collection, request, author, &reading, &out)
                .await
        })
        .await
    }

    async fn run_rewind(
        &self,
        name: &DeploymentName,
        namespace: Namespace,
        request: RewindRequest,
        author: Author,
        reading: &Reading,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let live = LiveDatabase::connect(name, &request.uri, reading.subject.is_cluster(), "readWrite").await?;
        let server = self
            .identity
            .require_source(name, &live, request.allow_other_server, out)
            .await?;
        let is_source = server.source_of.is_some();
        let uuid = live.uuid(&namespace).await?;

        // If the server is only a copy of the source, its writes never reach the backup, so there is nothing to wait for.
        let last_write = if is_source {
            live.last_write(&namespace).await?
        } else {
            Ts::ZERO
        };
        let reading = reading.of(self.wait_for_backup(name, &request.options, last_write).await?);

        let names = Namespaces::One(namespace.clone());
        let planned = reading.despite_grooms(|| async {
            let rewind = Rewind {
                namespace: namespace.clone(),
                wanted: reading.open(&request.to, &names).await?,
                keep_newer: match &request.keep_newer {
                    Some(at) => Some(reading.open(at, &names).await?),
                    None => None,
                },
                present: reading.open(&At::Latest, &names).await?,
                only: request.only.clone(),
            };
            Ok((
                rewind.wanted.at,
                rewind.present.at,
                rewind.check(uuid).await?,
                rewind.plan(&reading.scratch).await?,
            ))
        });
        // The rewind takes back the changes between `since`, the wanted point in time, and `until`, the present.
        let (since, until, remarks, (mut view, writes)) = Box::pin(planned).await?;
        view.server = Some(server);

        for remark in remarks.iter().chain(&writes.remarks) {
            out.warn(remark.clone()).await?;
        }
        out.send(PastLine::From(until.into())).await?;
        out.send(PastLine::To(since.into())).await?;
        out.send(PastLine::Rewind(view.clone())).await?;
        if request.dry_run || view.insert + view.replace + view.delete == 0 {
            return Ok(());
        }

        if is_source {
            view.snapshot = Some(self.take_snapshot_and_wait(name).await?.to_string());
        }

        let mut session = Session::start(&live).await?;
        view.run = Some(session.run.to_string());
        let run = Run {
            id: session.run,
            since,
            until,
            planned: until,
            reverts: Vec::new(),
            footprint: Footprint::of_rewind(&namespace, view.kept == 0),
            node: Some(self.ctx.node.0),
            is_complete: false,
        };
        let summary = |view: &RewindView| {
            format!(
                "written {}, skipped {}, rejected {}",
                view.written, view.skipped, view.refused
            )
        };

        let mut running = author.begin_run(name, "rewind", run, view, summary).await?;
        rewind::write(&writes, &mut session, &mut running.view, out).await?;
        let has_failed = running.view.refused > 0;
        running.finish(has_failed).await;
        Ok(())
    }

    /// The deployment, once its backup has reached a position. It is opened again for each look, because a daemon that
    /// does not own it sees the stores only as they were when it opened them.
    async fn wait_for_backup(
        &self,
        name: &DeploymentName,
        options: &ReadOptions,
        position: Ts,
    ) -> Result<Subject, RequestError> {
        let deadline = Instant::now() + Duration::from_secs(REWIND_CATCH_UP_SECONDS);
        loop {
            let subject = self.subject(name, options).await?;
            let stored = subject.latest().await?;
            if stored >= position {
                return Ok(subject);
            }
            if Instant::now() > deadline {
                let message = format!(
                    "the backup ends at {stored}, before the last write at the source ({position}), so the differences are \
                     not known; see `headwater status`"
                );
                return Err(RequestError::new(RequestErrorKind::Unavailable, message));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn take_snapshot_and_wait(&self, name: &DeploymentName) -> Result<SnapshotId, RequestError> {
        let mut snapshot = self.snapshots.take_snapshot(name, false).await?;
        while !snapshot.complete {
            sleep(POLL_INTERVAL).await;
            snapshot = self.snapshots.snapshot(name, &snapshot.id).await?;
        }
        Ok(snapshot.id)
    }
}
