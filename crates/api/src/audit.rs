//! The audit log: an entry before each action of a user, and its outcome afterwards.

use headwater_cluster::Command;
use headwater_cluster::audit::AuditEntry;
use headwater_cluster::times::rfc3339;
use headwater_host::Host;
use headwater_model::{DeploymentName, redact};
use headwater_node::submit::submit;
use headwater_protocol::access::AuditView;
use headwater_protocol::error::RequestError;

use crate::access::{Access, Principal};

/// An action that is recorded and not yet done.
#[derive(Clone, Copy, Debug)]
pub struct AuditTicket(u64);

/// The result of an action.
#[derive(Clone, Debug, Default)]
pub struct AuditOutcome {
    /// The deployment that it changed, if the path did not name it.
    pub deployment: Option<DeploymentName>,
    /// The restore that it created.
    pub restore: Option<u64>,
    /// The outcome, for users.
    pub outcome: String,
}

impl Access {
    /// The environment, for a task that records an outcome after its request has gone.
    pub fn host(&self) -> &Host {
        &self.ctx.host
    }

    /// Records that `caller` is about to do `what`. If this fails, the action must not be carried out.
    pub async fn begin_audit(
        &self,
        caller: &Principal,
        what: &str,
        path: &str,
        deployment: Option<DeploymentName>,
    ) -> Result<AuditTicket, RequestError> {
        let token = self.ctx.host.entropy.number();
        let entry = AuditEntry {
            token,
            at_ms: self.ctx.now_ms(),
            caller: caller.name.to_string(),
            key: caller.id.clone(),
            what: what.to_owned(),
            path: path.to_owned(),
            deployment,
            restore: None,
            outcome: None,
        };
        submit(&self.ctx.control, Command::BeginAudit { entry }).await?;
        Ok(AuditTicket(token))
    }

    /// Records the outcome of an action. If this fails, the entry stays without an outcome, and the log of this process has it.
    pub async fn end_audit(&self, ticket: AuditTicket, result: AuditOutcome) {
        let command = Command::EndAudit {
            token: ticket.0,
            deployment: result.deployment,
            restore: result.restore,
            outcome: redact::text(&result.outcome),
        };
        if let Err(error) = submit(&self.ctx.control, command).await {
            tracing::warn!(target: "audit", "an outcome could not be recorded: {}", error.message);
        }
    }

    /// The entries of the audit log, newest first.
    pub fn audit_entries(&self) -> Vec<AuditView> {
        let state = self.ctx.control.state();
        let view = |(number, entry): (&u64, &AuditEntry)| AuditView {
            number: *number,
            at: rfc3339(entry.at_ms),
            caller: entry.caller.clone(),
            key: entry.key.clone(),
            what: entry.what.clone(),
            path: entry.path.clone(),
            deployment: entry.deployment.clone(),
            restore: entry.restore,
            outcome: entry.outcome.clone(),
        };
        state.audit.iter().rev().map(view).collect()
    }
}
