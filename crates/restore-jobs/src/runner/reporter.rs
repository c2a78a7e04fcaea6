//! Reports the progress of a restore to the control state.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::command::RestoreProgress;
use headwater_cluster::restores::{end_time, stored_warnings};
use headwater_cluster::{Command, Restore, RestoreState};
use headwater_daemon_context::submit::submit;
use headwater_model::Epoch;
use headwater_point_in_time::skipping::Skipped;
use headwater_protocol::error::RequestError;
use headwater_restore::load::{Cursor, Loaded, Observer, Step};
use headwater_restore::read_back::Findings;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::{cursors, read_back, stored_lists, stored_request};

/// How often progress is reported between changes of stage.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The reporter of one restore.
#[derive(Clone)]
pub(super) struct ProgressReporter {
    pub(super) set: Arc<ReplicaSetContext>,
    id: u64,
    /// What this attempt has left out for damage.
    pub(super) skipped: Skipped,
    /// What earlier attempts have left out: this one does not read those ranges again.
    skipped_before: Vec<String>,
    reported: Arc<Mutex<ReportedProgress>>,
    /// Locked while a report is submitted, so that an older report never arrives after a newer one.
    in_order: Arc<tokio::sync::Mutex<()>>,
}

struct ReportedProgress {
    progress: RestoreProgress,
    last_report: Option<Instant>,
    held_up_since: Option<Instant>,
    /// What was read back, as of the last cursor.
    findings: Findings,
}

impl ProgressReporter {
    pub(super) fn new(set: Arc<ReplicaSetContext>, id: u64, restore: &Restore) -> Self {
        ProgressReporter {
            set,
            id,
            skipped: Skipped::default(),
            skipped_before: restore.left_out.clone(),
            reported: Arc::new(Mutex::new(ReportedProgress {
                progress: restore.progress(),
                last_report: None,
                held_up_since: None,
                findings: Findings::default(),
            })),
            in_order: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReportedProgress> {
        self.reported.lock()
    }

    pub(super) fn set_total_bytes(&self, bytes: u64) {
        self.lock().progress.total_bytes = bytes;
    }

    pub(super) fn has_saved_cursor(&self) -> bool {
        !self.lock().progress.cursor_json.is_empty()
    }

    /// What all attempts have left out while they read.
    fn lost(&self) -> Vec<String> {
        let mut lines = self.skipped.lines();
        lines.retain(|line| !self.skipped_before.contains(line));
        [self.skipped_before.clone(), lines].concat()
    }

    /// The final progress of the restore.
    pub(super) fn final_progress(
        &self,
        state: RestoreState,
        error: Option<String>,
        loaded: &Loaded,
    ) -> RestoreProgress {
        let mut progress = self.lock().progress.clone();
        progress.state = state;
        progress.error = error;
        progress.ended_ms = end_time(&self.set.ctx.control.state(), self.set.ctx.host.clock.now_ms());

        let left_out = [self.lost(), loaded.left_out.clone()].concat();
        (progress.left_out, progress.remarks) =
            stored_lists(self.set.ctx.control.state().level, &left_out, &loaded.remarks);
        if state == RestoreState::Finished {
            progress.step = "finished".to_owned();
            progress.cursor_json.clear();
        }
        progress
    }

    /// Records the verdict of a restore that reads its target back. One that ends for another cause than a difference has none.
    pub(super) async fn record_verdict(
        &self,
        restore: &Restore,
        epoch: Epoch,
        end: &RestoreProgress,
    ) -> Result<(), RequestError> {
        let mut findings = self.lock().findings.clone();
        if end.state != RestoreState::Finished && findings.differing() == 0 {
            return Ok(());
        }

        let stored = stored_request(self.id, restore)?;
        if !stored.request.verify {
            return Ok(());
        }

        if end.state != RestoreState::Finished && stored.request.to.new_cluster().is_some() {
            let unread = "the members that the restore had not begun with";
            findings.unchecked.push(unread.to_owned());
        }
        if !stored.view.accounts.is_empty() || stored.request.with_settings {
            let unread = "the contents of accounts and settings, which a server takes by commands";
            findings.unchecked.push(unread.to_owned());
        }
        read_back::record(
            &self.set.ctx,
            self.id,
            Some(epoch),
            stored,
            &end.left_out,
            findings.report(),
        )
        .await
    }

    /// Reports why the restore is suspended.
    pub(super) async fn report_suspension(&self, reason: &str) -> Result<(), RequestError> {
        self.lock().progress.error = Some(reason.to_owned());
        self.submit().await
    }

    /// Records why the target cannot be written to at present; `None` when it can be again.
    pub(super) fn record_obstacle(&self, reason: Option<&str>) {
        {
            let mut reported = self.lock();
            if reported.progress.error.is_some() != reason.is_some() {
                // The next report is sent at once, since the user should see this change.
                reported.last_report = None;
            }
            reported.held_up_since = reason.map(|_| reported.held_up_since.unwrap_or_else(Instant::now));
        }
        self.report_if_due(|progress| progress.error = reason.map(str::to_owned));
    }

    /// Why the restore is held up, if it has been for at least `span`.
    pub(super) fn held_up_for(&self, span: Duration) -> Option<String> {
        let reported = self.lock();
        let is_long = reported.held_up_since.is_some_and(|since| since.elapsed() >= span);
        if is_long { reported.progress.error.clone() } else { None }
    }

    /// Changes the progress, and reports it unless that was just done.
    fn report_if_due(&self, change: impl FnOnce(&mut RestoreProgress)) {
        let due = {
            let mut reported = self.lock();
            change(&mut reported.progress);
            let now = Instant::now();
            let due = reported
                .last_report
                .is_none_or(|last_report| now - last_report >= REPORT_INTERVAL);
            if due {
                reported.last_report = Some(now);
            }
            due
        };

        // Without a majority, reports would pile up behind the one that waits.
        if due && self.in_order.try_lock().is_ok() {
            let this = self.clone();
            // A lost report does no harm, since the next one follows soon.
            self.set.ctx.host.spawn(async move { this.submit().await }).detach();
        }
    }

    async fn submit(&self) -> Result<(), RequestError> {
        let _in_order = self.in_order.lock().await;
        let (_, record) = self.set.record()?;
        let command = Command::UpdateRestore {
            id: self.id,
            epoch: record.epoch,
            progress: self.lock().progress.clone(),
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(())
    }
}

#[async_trait]
impl Observer for ProgressReporter {
    async fn persist(&self, cursor: &Cursor) -> Result<(), String> {
        // The cursor may have passed a lost range, which no later attempt would meet.
        let (lost, _) = stored_warnings(&self.lost(), &[]);
        if self.lock().progress.left_out != lost {
            self.lock().progress.left_out = lost;
            self.submit().await.map_err(|error| error.message)?;
        }

        let cursor_json = cursors::keep(&self.set, self.id, cursor).await?;
        self.lock().progress.cursor_json = cursor_json;
        self.lock().findings = cursor.findings();
        self.submit().await.map_err(|error| error.message)
    }

    fn progress(&self, step: Step, documents: u64, bytes: u64) {
        tracing::debug!("restore step={} documents={documents} bytes={bytes}", step.text());
        self.report_if_due(|progress| {
            // More documents than before have arrived, so the obstacle is gone.
            if documents > progress.done_documents {
                progress.error = None;
            }
            progress.step = step.text().to_owned();
            progress.done_documents = documents;
            progress.done_bytes = bytes;
        });
    }
}
