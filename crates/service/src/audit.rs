//! The audit log. An entry is written before the action is carried out, and its outcome is added afterwards. Both are in the
//! control state; the log of this process has them, too (target `audit`).

use std::sync::{Arc, OnceLock};

use actix_web::HttpMessage;
use headwater_api::access::Principal;
use headwater_api::audit::{AuditOutcome, AuditTicket};
use headwater_cluster::audit::REFUSED;
use headwater_host::DetachedTask;
use headwater_model::DeploymentName;
use headwater_protocol::error::RequestErrorKind;
use tokio::sync::oneshot;

use crate::access::{Authorized, needs_no_majority};
use crate::error::ApiError;
use crate::permissions::Permission;

/// What a handler adds to the audit entry because the path does not say it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    pub(crate) deployment: Option<DeploymentName>,
    /// The restore that was started.
    pub(crate) restore: Option<u64>,
    /// What the action was about, such as `key alice, viewer`.
    pub(crate) about: Option<String>,
    /// The outcome of the undo or rewind that the request has begun.
    pub(crate) run: Arc<OnceLock<String>>,
}

impl Authorized {
    /// Adds details to the audit entry of this request.
    pub(crate) fn add_to_audit(&self, details: Details) {
        self.http.extensions_mut().insert(details);
    }

    /// Adds only what the action is about.
    pub(crate) fn audit_about(&self, about: String) {
        self.add_to_audit(Details {
            about: Some(about),
            ..Details::default()
        });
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
    let caller = &request.caller;
    let path = request.http.path();
    let deployment = request.deployment().ok();

    let ticket = if needs_no_majority(permission, action) && api.cluster.lacks_majority() {
        log(
            caller,
            action,
            path,
            deployment.as_ref(),
            "begun without a majority, so only this log has it",
        );
        None
    } else {
        Some(api.access.begin_audit(caller, action, path, deployment).await?)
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
        let details = self.details();
        let outcome = match error {
            Some(error) => format!("{REFUSED}{error}"),
            None => success(details.about.as_deref(), details.restore),
        };
        self.record(async { outcome }).await;
    }

    /// Leaves the outcome open until the stream of the answer ends.
    pub(crate) fn streaming(self) -> Streaming {
        let Details { about, run, .. } = self.details();
        let host = self.request.api.access.host().clone();

        let (sender, ended) = oneshot::channel::<Result<(), RequestErrorKind>>();
        let outcome = async move {
            let ended = ended.await;
            let about = about.unwrap_or_default();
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

    fn details(&self) -> Details {
        self.request.http.extensions().get().cloned().unwrap_or_default()
    }

    /// Records the outcome once it is known. The future does not hold the request, so any thread can run it.
    fn record(self, outcome: impl Future<Output = String>) -> impl Future<Output = ()> {
        let Details {
            deployment, restore, ..
        } = self.details();
        let Entry {
            request,
            action,
            ticket,
        } = self;

        let deployment = deployment.or(request.deployment().ok());
        let access = request.api.access.clone();
        let caller = request.caller;
        let path = request.http.path().to_owned();

        async move {
            let outcome = outcome.await;
            log(&caller, action, &path, deployment.as_ref(), &outcome);
            if let Some(ticket) = ticket {
                let outcome = AuditOutcome {
                    deployment,
                    restore,
                    outcome,
                };
                access.end_audit(ticket, outcome).await;
            }
        }
    }
}

fn log(caller: &Principal, action: &str, path: &str, deployment: Option<&DeploymentName>, outcome: &str) {
    tracing::event!(
        target: "audit",
        tracing::Level::INFO,
        "who" = caller.name.as_str(),
        key = caller.id.as_str(),
        what = action,
        path,
        deployment = deployment.map(tracing::field::display),
        outcome
    );
}

/// Logs a request that was refused because of its key. The control state gets no entry: with any valid key, a caller could
/// otherwise push all other entries out of it, since it keeps the newest thousand.
pub(crate) fn log_denied(caller: &Principal, action: &str, path: &str, error: &ApiError) {
    tracing::event!(
        target: "audit",
        tracing::Level::WARN,
        "who" = caller.name.as_str(),
        key = caller.id.as_str(),
        what = action,
        path,
        "denied: {error}"
    );
}

fn success(about: Option<&str>, restore: Option<u64>) -> String {
    match (about, restore) {
        (Some(about), _) => format!("done: {about}"),
        (None, Some(restore)) => format!("restore {restore} begun"),
        (None, None) => "done".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_says_what_it_was_about() {
        assert_eq!(success(None, None), "done");
        assert_eq!(success(Some("key alice"), None), "done: key alice");
        assert_eq!(success(None, Some(7)), "restore 7 begun");
    }
}
