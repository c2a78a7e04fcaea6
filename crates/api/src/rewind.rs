//! Rewinds a collection at the source. The order: the backup has caught up → plan → snapshot complete → first write.

use std::sync::Arc;
use std::time::Duration;

use headwater_backup::base::archive::ArchiveStream;
use headwater_backup::restores::Names;
use headwater_backup::restores::past::answer::answer;
use headwater_backup::restores::past::reading::{Reading, Subject};
use headwater_model::{DeploymentName, Namespace, SnapshotId, Ts, limits};
use headwater_protocol::admin::At;
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_protocol::past::{PastLine, ReadOptions, RewindRequest};
use headwater_restore::naming::Namespaces;
use headwater_restore::past::rewind::{LiveCollection, Rewind};
use headwater_restore::past::{Lines, namespace};
use tokio::time::{Instant, sleep};

use crate::past::Past;

/// Pause between two looks at the backup: about the time that a write takes to reach it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Past {
    /// Plans a rewind, and carries it out unless it is a dry run.
    pub async fn rewind(
        self: &Arc<Self>,
        name: &DeploymentName,
        request: RewindRequest,
    ) -> Result<ArchiveStream, Refusal> {
        let collection = namespace(&request.namespace)?;
        if !request.only.iter().all(|operation| operation.is_of_document()) {
            return Err(Refusal::invalid("a rewind undoes only insert, update and delete"));
        }
        if request.options.replica_set.is_some() && Names::of(&self.ctx.control.state(), name).is_some() {
            return Err(Refusal::invalid(format!(
                "{name} is a sharded cluster, which is rewound as a whole; leave out the replica set"
            )));
        }
        let options = request.options.clone();
        let subject = self.subject(name, &options).await?;
        let (past, name) = (self.clone(), name.clone());
        answer(&self.past_reads, (subject, None), &options, |reading, out| async move {
            past.run_rewind(&name, collection, request, &reading, &out).await
        })
        .await
    }

    async fn run_rewind(
        &self,
        name: &DeploymentName,
        namespace: Namespace,
        request: RewindRequest,
        reading: &Reading,
        out: &Lines,
    ) -> Result<(), Refusal> {
        let live = LiveCollection::connect(&request.uri, reading.subject.is_cluster(), namespace.clone()).await?;
        let uuid = live.uuid().await?;
        let subject = self.caught_up(name, &request.options, live.last_write().await?).await?;
        let names = Namespaces::One(namespace.clone());
        let rewind = Rewind {
            namespace,
            wanted: reading.open_of(&subject, &request.to, &names, None).await?,
            keep_newer: match &request.keep_newer {
                Some(at) => Some(reading.open_of(&subject, at, &names, None).await?),
                None => None,
            },
            present: reading.open_of(&subject, &At::Latest, &names, None).await?,
            only: request.only,
        };
        for remark in rewind.check(uuid).await? {
            out.remark(remark).await?;
        }
        out.send(PastLine::From(rewind.present.at.into())).await?;
        out.send(PastLine::To(rewind.wanted.at.into())).await?;
        let mut view = rewind.plan().await?;
        out.send(PastLine::Rewind(view.clone())).await?;
        if request.dry_run || view.insert + view.replace + view.delete == 0 {
            return Ok(());
        }
        view.snapshot = Some(self.complete_snapshot(name).await?.to_string());
        out.send(PastLine::Rewind(view.clone())).await?;
        rewind.write(&live, view, out).await
    }

    /// The deployment, once its backup has reached a position. It is opened again for each look, because a daemon that
    /// does not own it sees the stores only as they were when it opened them.
    async fn caught_up(&self, name: &DeploymentName, options: &ReadOptions, position: Ts) -> Result<Subject, Refusal> {
        let deadline = Instant::now() + Duration::from_secs(limits::REWIND_CATCH_UP_SECONDS);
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
                return Err(Refusal::new(RefusalKind::Unavailable, message));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn complete_snapshot(&self, name: &DeploymentName) -> Result<SnapshotId, Refusal> {
        let mut snapshot = self.snapshots.take_snapshot(name, false).await?;
        while !snapshot.complete {
            sleep(POLL_INTERVAL).await;
            snapshot = self.snapshots.snapshot(name, &snapshot.id).await?;
        }
        Ok(snapshot.id)
    }
}
