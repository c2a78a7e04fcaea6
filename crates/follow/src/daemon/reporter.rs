//! Writes the state of a follower to the control state.

use std::sync::Arc;
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::followers::{FollowCommand, Following, Milestone, Standing};
use headwater_cluster::restores::{RestoreProgress, stored_warnings};
use headwater_cluster::{Command, Restore, RestoreState};
use headwater_daemon_context::submit::submit;
use headwater_protocol::error::RequestError;
use headwater_restore_jobs::{read_back, stored_request};
use parking_lot::Mutex;

use crate::{Promoted, Watcher};

/// How often a long step reports what it does.
const REPORT_EVERY: Duration = Duration::from_secs(2);
const DIFFERS: &str =
    "the target differs from the backup, so it was not promoted. The next promotion reloads those collections";

/// A progress, and where the target stands if that is known.
type Report = (RestoreProgress, Option<Standing>);

pub(super) struct Reporter {
    set: Arc<ReplicaSetContext>,
    id: u64,
    progress: Mutex<RestoreProgress>,
    /// The last report, with the record that it led to. An idle follower thus submits nothing.
    sent: Mutex<Option<(Report, Restore)>>,
}

impl Reporter {
    pub fn new(set: Arc<ReplicaSetContext>, id: u64, restore: &Restore) -> Reporter {
        Reporter {
            set,
            id,
            progress: Mutex::new(restore.progress()),
            sent: Mutex::default(),
        }
    }

    pub fn set_error(&self, error: Option<String>) {
        self.progress.lock().error = error;
    }

    /// Only a step that loads has remarks, so they stay until the next such step.
    pub fn set_lists(&self, left_out: &[String], remarks: &[String]) {
        let (left_out, remarks) = stored_warnings(left_out, remarks);
        let mut progress = self.progress.lock();
        progress.left_out = left_out;
        if !remarks.is_empty() {
            progress.remarks = remarks;
        }
    }

    /// Submits the progress, unless neither it nor the restore's record has changed since the last report. After a
    /// submission, this node's control state has every command that was committed before.
    pub async fn report(&self, standing: Option<Standing>) -> Result<(), RequestError> {
        let report = (self.progress.lock().clone(), standing);
        let with_current_record = || {
            Some((
                report.clone(),
                self.set.ctx.control.state().restores.get(&self.id)?.clone(),
            ))
        };

        let is_unchanged = *self.sent.lock() == with_current_record();
        if !is_unchanged {
            self.submit(report.0.clone(), standing).await?;
            *self.sent.lock() = with_current_record();
        }
        Ok(())
    }

    /// Reports regularly while some work runs.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            outcome = work => outcome,
            never = self.report_regularly() => never,
        }
    }

    async fn report_regularly(&self) -> ! {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            // A lost report does no harm, since the next one follows soon.
            _ = self.report(None).await;
        }
    }

    pub async fn fail(&self, error: String) -> Result<(), RequestError> {
        self.set_error(Some(error));
        self.submit(self.ended(RestoreState::Failed), None).await
    }

    /// Records the result of a successful promotion while the mark still exists. Without the mark, no later owner could find it out.
    pub async fn record_result(
        &self,
        restore: &Restore,
        promoted: &Promoted,
        standing: Standing,
    ) -> Result<(), RequestError> {
        self.record_verdict(restore, promoted).await?;

        {
            let mut progress = self.progress.lock();
            (progress.left_out, progress.remarks) = stored_warnings(&promoted.left_out, &promoted.remarks);
        }
        let milestone = Some(Milestone::Completed);
        self.report(Some(Standing { milestone, ..standing })).await
    }

    async fn record_verdict(&self, restore: &Restore, promoted: &Promoted) -> Result<(), RequestError> {
        if let Some(report) = &promoted.verification {
            let epoch = Some(self.set.record()?.1.epoch);
            let stored = stored_request(self.id, restore)?;
            read_back::record(
                &self.set.ctx,
                self.id,
                epoch,
                stored,
                &promoted.left_out,
                report.clone(),
            )
            .await?;
        }
        Ok(())
    }

    /// Records the end of a promotion. The verdict comes first, so that whoever sees the end also sees the report.
    pub async fn finish(
        &self,
        restore: &Restore,
        following: &Following,
        promoted: &Promoted,
    ) -> Result<(), RequestError> {
        if let Some((reason, mark)) = promoted.withdrawal.as_ref().zip(following.mark) {
            self.doing("withdrawing the promotion");
            self.set_error(Some(format!("the target was not promoted: {reason}")));
            let standing = Standing {
                mark,
                at: Some(promoted.at),
                to: None,
                milestone: Some(Milestone::Withdrawn),
            };
            return self.submit(self.ended(RestoreState::Failed), Some(standing)).await;
        }
        if !promoted.is_promoted {
            self.record_verdict(restore, promoted).await?;
            self.doing("verifying");
            return self.fail(DIFFERS.to_owned()).await;
        }

        self.doing("finished");
        self.set_error(None);
        let mut progress = self.ended(RestoreState::Finished);
        (progress.left_out, progress.remarks) = stored_warnings(&promoted.left_out, &promoted.remarks);
        let standing = following.mark.map(|mark| Standing {
            mark,
            at: Some(promoted.at),
            to: None,
            milestone: Some(Milestone::Completed),
        });
        self.submit(progress, standing).await
    }

    fn ended(&self, state: RestoreState) -> RestoreProgress {
        RestoreProgress {
            state,
            ended_ms: Some(self.set.ctx.now_ms()),
            ..self.progress.lock().clone()
        }
    }

    async fn submit(&self, progress: RestoreProgress, standing: Option<Standing>) -> Result<(), RequestError> {
        let id = self.id;
        let epoch = self.set.record()?.1.epoch;
        let command = match standing {
            Some(standing) => Command::Follow(FollowCommand::Report {
                id,
                epoch,
                standing,
                progress: Box::new(progress),
            }),
            None => Command::UpdateRestore { id, epoch, progress },
        };
        submit(&self.set.ctx.control, command).await.map(drop)
    }
}

impl Watcher for Reporter {
    fn doing(&self, activity: &str) {
        activity.clone_into(&mut self.progress.lock().step);
    }

    fn held_up(&self, reason: Option<&str>) {
        self.set_error(reason.map(str::to_owned));
    }

    fn loaded(&self, documents: u64, bytes: u64) {
        let mut progress = self.progress.lock();
        // More documents than before have arrived, so the obstacle is gone.
        if documents > progress.done_documents {
            progress.error = None;
        }
        progress.done_documents = documents;
        progress.done_bytes = bytes;
    }
}
