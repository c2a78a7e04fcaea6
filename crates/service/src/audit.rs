//! The audit log. An entry is written before the action is carried out, and its outcome is added afterwards. Both are in the
//! control state; the log of this process has them, too (target `audit`).

use std::sync::{Arc, OnceLock};

use actix_web::{HttpMessage, HttpRequest};
use headwater_api::access::Principal;
use headwater_api::audit::describe::Describe;
use headwater_api::audit::{Action, AuditOutcome, AuditTicket};
use headwater_api::runs::Author;
use headwater_cluster::audit::REFUSED;
use headwater_host::DetachedTask;
use headwater_model::DeploymentName;
use headwater_model::audit::AuditDetails;
use headwater_protocol::error::RequestErrorKind;
use tokio::sync::oneshot;

use crate::access::{Authorized, needs_no_majority, peer};
use crate::error::ApiError;
use crate::permissions::Permission;

/// Why the requests to an endpoint have no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exemption {
    /// They change nothing, and reveal no document.
    ShowsState,
    /// They are plans and lists of a restore, which change nothing, and reveal no document.
    ShowsNames,
    /// They are the stream of an agent, which the backup itself records.
    Upload,
    /// They need no key, so there is nobody to name.
    Public,
}

/// What is known of an audited request so far. The request carries it, so that its handler can add to it.
#[derive(Clone, Debug, Default)]
struct Known {
    deployment: Option<DeploymentName>,
    details: AuditDetails,
    /// The restore that was started.
    restore: Option<u64>,
    /// The outcome of the undo or rewind that the request has begun.
    run: Arc<OnceLock<String>>,
}

impl Authorized {
    fn known(&self) -> Known {
        self.http.extensions().get().cloned().unwrap_or_default()
    }

    fn learn(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known();
        change(&mut known);
        self.http.extensions_mut().insert(known);
    }

    /// Adds to the details of this request's entry.
    pub(crate) fn add_to_audit(&self, details: AuditDetails) {
        self.learn(|known| known.details = std::mem::take(&mut known.details).refined(details));
    }

    /// Adds something that describes itself to the entry, and its deployment.
    pub(crate) fn describe_in_audit(&self, subject: &dyn Describe) {
        if let Some(name) = subject.deployment() {
            self.name_deployment_in_audit(name);
        }
        let details = self.api.access.describe(subject, self.deployment().ok().as_ref());
        self.add_to_audit(details);
    }

    /// Names the deployment in the entry, where the path does not.
    pub(crate) fn name_deployment_in_audit(&self, name: &DeploymentName) {
        self.learn(|known| known.deployment = Some(name.clone()));
    }

    /// Lets the end of a restore become the outcome of the entry.
    pub(crate) fn await_restore_in_audit(&self, id: u64) {
        self.learn(|known| known.restore = Some(id));
    }

    /// The subject that the entry has so far.
    pub(crate) fn audit_subject(&self) -> String {
        self.known().details.subject.unwrap_or_default()
    }

    /// The author of an undo or a rewind, through which the run puts its outcome into the entry.
    pub(crate) fn author(&self) -> Author {
        Author {
            access: self.api.access.clone(),
            request: self.action(""),
            outcome: self.known().run,
        }
    }

    fn action(&self, what: &str) -> Action {
        let known = self.known();
        Action {
            caller: self.caller.clone(),
            peer: peer(&self.http),
            what: what.to_owned(),
            path: self.http.path().to_owned(),
            deployment: known.deployment.or(self.deployment().ok()),
            details: known.details,
        }
    }
}

/// An entry that has no outcome yet.
pub(crate) struct Entry {
    request: Authorized,
    action: &'static str,
    /// `None` if only the log of this process has the entry.
    ticket: Option<AuditTicket>,
}

/// Writes the entry for an action that is about to be carried out. If this fails, the action must not be carried out.
pub(crate) async fn begin(
    request: Authorized,
    permission: Permission,
    action: &'static str,
) -> Result<Entry, ApiError> {
    let api = &request.api;
    let ticket = if needs_no_majority(permission, action) && api.cluster.lacks_majority() {
        request
            .action(action)
            .log("begun without a majority, so only this log has it");
        None
    } else {
        Some(api.access.begin_audit(request.action(action)).await?)
    };

    Ok(Entry {
        request,
        action,
        ticket,
    })
}

/// The entry of a request whose answer is still being streamed. Dropping it records that the reader has gone.
pub(crate) struct Streaming {
    outcome: oneshot::Sender<Result<(), RequestErrorKind>>,
    /// Waits for the outcome, and records it.
    recorder: DetachedTask<()>,
}

impl Streaming {
    /// Adds the outcome.
    pub(crate) async fn end(self, outcome: Result<(), RequestErrorKind>) {
        // These fail only if the process is ending.
        _ = self.outcome.send(outcome);
        _ = self.recorder.await;
    }
}

impl Entry {
    /// Adds the outcome. `error` is the error that the caller got, if any.
    pub(crate) async fn end(self, error: Option<&ApiError>) {
        let known = self.request.known();
        let outcome = match error {
            Some(error) => format!("{REFUSED}{error}"),
            None => success(known.details.subject.as_deref(), known.restore),
        };
        self.record(async { outcome }).await;
    }

    /// Leaves the outcome open until the stream of the answer ends.
    pub(crate) fn streaming(self) -> Streaming {
        let about = self.request.audit_subject();
        let run = self.request.known().run;
        let host = self.request.api.access.host().clone();

        let (sender, ended) = oneshot::channel::<Result<(), RequestErrorKind>>();
        let outcome = async move {
            let ended = ended.await;
            match (run.get(), ended) {
                (Some(run), _) => format!("{run} ({about})"),
                (None, Ok(Ok(()))) => format!("done: {about}"),
                // The message may quote a document, and the control state is not encrypted.
                (None, Ok(Err(kind))) => format!("failed with status {}: {about}", kind.status()),
                (None, Err(_)) => format!("stopped by its reader: {about}"),
            }
        };

        Streaming {
            outcome: sender,
            recorder: host.spawn(self.record(outcome)).detach(),
        }
    }

    /// Records the outcome once it is known. The future does not hold the request, so any thread can run it.
    fn record(self, outcome: impl Future<Output = String>) -> impl Future<Output = ()> {
        let action = self.request.action(self.action);
        let restore = self.request.known().restore;
        let access = self.request.api.access.clone();
        let ticket = self.ticket;

        async move {
            let outcome = outcome.await;
            action.log(&outcome);
            if let Some(ticket) = ticket {
                let outcome = AuditOutcome {
                    deployment: action.deployment,
                    restore,
                    outcome,
                    details: action.details,
                };
                access.end_audit(ticket, outcome).await;
            }
        }
    }
}

/// Logs a request that was refused because of its key. The control state gets no entry: with any valid key, a caller could
/// otherwise fill the audit log.
pub(crate) fn log_denied(caller: &Principal, action: &str, http: &HttpRequest, error: &ApiError) {
    tracing::event!(
        target: "audit",
        tracing::Level::WARN,
        "who" = caller.name.as_str(),
        key = caller.id.as_str(),
        peer = peer(http).map(tracing::field::display),
        what = action,
        path = http.path(),
        "denied: {error}"
    );
}

fn success(subject: Option<&str>, restore: Option<u64>) -> String {
    match (subject, restore) {
        (Some(subject), Some(_)) => format!("{subject} begun"),
        (Some(subject), None) => format!("done: {subject}"),
        (None, _) => "done".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_says_what_it_was_about() {
        assert_eq!(success(None, None), "done");
        assert_eq!(success(Some("key alice"), None), "done: key alice");
        assert_eq!(success(Some("restore 7"), Some(7)), "restore 7 begun");
    }
}
