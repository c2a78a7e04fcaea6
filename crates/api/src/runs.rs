//! Records each run of undo and rewind in the audit log: an entry before its first write, and its counts at the end.

use std::sync::{Arc, OnceLock};

use headwater_model::{DeploymentName, limits};
use headwater_past::runs::Run;
use headwater_protocol::error::RequestError;

use crate::access::Access;
use crate::audit::{Action, AuditOutcome, AuditTicket};
use crate::past::Past;

/// Who asks for a run, and the log that records it.
pub struct Author {
    /// The audit log.
    pub access: Arc<Access>,
    /// The request that asks for the run.
    pub request: Action,
    /// Gets the outcome of the run, for the entry of the request that began it.
    pub outcome: Arc<OnceLock<String>>,
}

/// A run whose entry has no outcome yet. Dropping it records one, so a run that ends with its connection has one too.
pub(crate) struct Running<V> {
    /// The counts so far.
    pub view: V,
    is_finished: bool,
    summary: fn(&V) -> String,
    ticket: AuditTicket,
    outcome: Arc<OnceLock<String>>,
    access: Arc<Access>,
}

impl Author {
    /// Records a run. If this fails, it must not write.
    pub(crate) async fn begin_run<V>(
        self,
        name: &DeploymentName,
        what: &str,
        run: Run,
        view: V,
        summary: fn(&V) -> String,
    ) -> Result<Running<V>, RequestError> {
        let action = Action {
            what: format!("{what} run {}", run.id),
            path: run.path(),
            deployment: Some(name.clone()),
            ..self.request
        };
        let ticket = self.access.begin_audit(action).await?;
        Ok(Running {
            view,
            is_finished: false,
            summary,
            ticket,
            outcome: self.outcome,
            access: self.access,
        })
    }
}

impl Past {
    /// The recorded runs of a deployment, each with its age in seconds if it may still be writing.
    pub(crate) fn runs(&self, name: &DeploymentName) -> Vec<(Run, Option<u64>)> {
        let state = self.ctx.control.state();
        let now = self.ctx.now_ms();
        let entries = state
            .audit
            .values()
            .filter(|entry| entry.deployment.as_ref() == Some(name));

        let runs = entries.filter_map(|entry| {
            let mut run = Run::of_path(&entry.path)?;
            let age = now.abs_diff(entry.at_ms) / 1000;
            run.is_complete = entry.outcome.as_deref().is_some_and(is_finished_without_conflicts);
            let has_died = run.node == Some(self.ctx.node.0) && entry.at_ms < self.started_ms;
            let may_write = entry.outcome.is_none() && age < limits::PAST_MAX_SECONDS && !has_died;
            Some((run, may_write.then_some(age)))
        });
        runs.collect()
    }
}

/// Reads the outcome of a run in the audit log. Only that of an undo counts conflicts.
fn is_finished_without_conflicts(outcome: &str) -> bool {
    let conflicts = outcome.split_once(", conflicts ");
    outcome.starts_with("finished") && conflicts.is_none_or(|(_, count)| count.starts_with("0,"))
}

impl<V> Running<V> {
    /// Records that the run has done all that it could. It has failed if the server rejected writes.
    pub async fn finish(mut self, has_failed: bool) {
        let outcome = self.outcome(if has_failed { "failed" } else { "finished" });
        self.access.end_audit(self.ticket, outcome).await;
        self.is_finished = true;
    }

    fn outcome(&self, end: &str) -> AuditOutcome {
        AuditOutcome {
            outcome: self
                .outcome
                .get_or_init(|| format!("{end}: {}", (self.summary)(&self.view)))
                .clone(),
            ..AuditOutcome::default()
        }
    }
}

impl<V> Drop for Running<V> {
    fn drop(&mut self) {
        if !self.is_finished {
            let access = self.access.clone();
            let ticket = self.ticket;
            let outcome = self.outcome("stopped");
            self.access
                .host()
                .spawn(async move { access.end_audit(ticket, outcome).await })
                .detach();
        }
    }
}
