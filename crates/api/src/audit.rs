//! The audit log: an entry before each action of a user, and its outcome afterwards.

pub mod describe;
pub(crate) mod rejected_keys;

use std::net::IpAddr;

use headwater_cluster::Command;
use headwater_cluster::audit::{AuditEntry, AuditGap, AuditRecord};
use headwater_cluster::times::rfc3339;
use headwater_daemon_context::audit_log::{self, ReadRecord};
use headwater_daemon_context::submit::submit;
use headwater_host::Host;
use headwater_model::audit::AuditDetails;
use headwater_model::{DeploymentName, Feature, redact};
use headwater_protocol::access::{AuditPage, AuditQuery, AuditView};
use headwater_protocol::error::RequestError;
use headwater_store::layout;

use crate::access::{Access, Principal};
use describe::{Describe, Present};

/// An action that is about to be carried out.
#[derive(Clone, Debug)]
pub struct Action {
    /// Who asks for it.
    pub caller: Principal,
    /// The address that the request came from.
    pub peer: Option<IpAddr>,
    /// Its name on the command line.
    pub what: String,
    /// The path of the request.
    pub path: String,
    /// The deployment that it is about.
    pub deployment: Option<DeploymentName>,
    /// Which data it is about.
    pub details: AuditDetails,
}

impl Action {
    /// Writes it to the log of this process.
    pub fn log(&self, outcome: &str) {
        let details = self.details.clone().bounded().to_string();
        tracing::event!(
            target: "audit",
            tracing::Level::INFO,
            "who" = self.caller.name.as_str(),
            key = self.caller.id.as_str(),
            peer = self.peer.map(tracing::field::display),
            what = self.what,
            path = self.path,
            deployment = self.deployment.as_ref().map(tracing::field::display),
            details = (!details.is_empty()).then_some(details),
            outcome
        );
    }
}

/// An action that is recorded and not yet done.
#[derive(Clone, Copy, Debug)]
pub struct AuditTicket(u64);

/// The result of an action.
#[derive(Clone, Debug, Default)]
pub struct AuditOutcome {
    /// The deployment that it changed, if that was not known before.
    pub deployment: Option<DeploymentName>,
    /// The restore that it created.
    pub restore: Option<u64>,
    /// The outcome, for users.
    pub outcome: String,
    /// All its details; empty to keep those of its beginning.
    pub details: AuditDetails,
}

impl Access {
    /// The environment of this daemon.
    pub fn host(&self) -> &Host {
        &self.ctx.host
    }

    /// The details of a request about a deployment, with the settings that it would replace.
    pub fn describe(&self, request: &dyn Describe, deployment: Option<&DeploymentName>) -> AuditDetails {
        let state = self.ctx.control.state();
        request.describe(Present::of(&state, deployment))
    }

    /// Details as the control state takes them. It has none while a daemon is too old for them.
    fn storable(&self, details: AuditDetails) -> Option<Box<AuditDetails>> {
        let is_stored = !details.is_empty() && self.ctx.control.state().has(Feature::StoredAudit);
        is_stored.then(|| Box::new(details.bounded()))
    }

    /// Records an action. If this fails, the action must not be carried out.
    pub async fn begin_audit(&self, action: Action) -> Result<AuditTicket, RequestError> {
        let token = self.ctx.host.entropy.number();
        let stores_peer = self.ctx.control.state().has(Feature::StoredAudit);
        let peer = if stores_peer { action.peer } else { None };
        let entry = AuditEntry {
            token,
            at_ms: self.ctx.now_ms(),
            caller: action.caller.name.to_string(),
            key: action.caller.id,
            what: action.what,
            path: action.path,
            deployment: action.deployment,
            restore: None,
            outcome: None,
            peer: peer.map(|peer| peer.to_string()),
            details: self.storable(action.details),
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
            details: self.storable(result.details),
        };
        if let Err(error) = submit(&self.ctx.control, command).await {
            tracing::warn!(target: "audit", "an outcome could not be recorded: {}", error.message);
        }
    }

    /// The recent entries, which the control state has, newest first.
    pub fn audit_entries(&self) -> Vec<AuditView> {
        let state = self.ctx.control.state();
        let entries = state.audit.iter().rev();
        entries
            .map(|(number, entry)| entry_view(*number, entry.clone()))
            .collect()
    }

    /// A page of the whole log, which the store has.
    pub async fn audit_page(&self, query: AuditQuery) -> Result<AuditPage, RequestError> {
        let since = query.since.map(|text| text.parse::<jiff::Timestamp>()).transpose();
        let since = since.map_err(|_| RequestError::invalid("since must be a time such as 2027-01-31T00:00:00Z"))?;
        let not_a_page = || RequestError::invalid("after must be the `next` of the previous page");
        let after = query.after.map(|key| layout::parse_audit(&key).ok_or_else(not_a_page));

        let since_ms = since.map_or(i64::MIN, |time| time.as_millisecond());
        let page = audit_log::read(&self.ctx, since_ms, after.transpose()?).await?;
        Ok(AuditPage {
            entries: page.records.into_iter().map(record_view).collect(),
            faults: page.faults.iter().map(ToString::to_string).collect(),
            next: page.continues_after.map(layout::audit),
        })
    }
}

fn record_view(ReadRecord { record, unreadable }: ReadRecord) -> AuditView {
    let token = record.token();
    let view = match record {
        AuditRecord::Entry { number, entry } => entry_view(number, *entry),
        AuditRecord::Gap(gap) => entry_view(0, gap_entry(token, gap)),
    };
    AuditView { unreadable, ..view }
}

/// A gap has the form of an entry, so that no reader of the entries can overlook it.
fn gap_entry(token: u64, gap: AuditGap) -> AuditEntry {
    let outcome = format!(
        "{} entries or outcomes from {} to {} were lost, since the store did not take them",
        gap.entries,
        rfc3339(gap.first_ms),
        rfc3339(gap.last_ms)
    );
    AuditEntry {
        token,
        at_ms: gap.last_ms,
        caller: String::new(),
        key: String::new(),
        what: "gap".to_owned(),
        path: String::new(),
        deployment: None,
        restore: None,
        outcome: Some(outcome),
        peer: None,
        details: None,
    }
}

fn entry_view(number: u64, entry: AuditEntry) -> AuditView {
    AuditView {
        number,
        id: format!("{:016x}", entry.token),
        at: rfc3339(entry.at_ms),
        caller: entry.caller,
        key: entry.key,
        what: entry.what,
        path: entry.path,
        deployment: entry.deployment,
        restore: entry.restore,
        outcome: entry.outcome,
        peer: entry.peer,
        details: *entry.details.unwrap_or_default(),
        unreadable: None,
    }
}
