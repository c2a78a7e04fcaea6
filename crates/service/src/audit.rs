//! The audit log. An entry is written before the action is carried out, and its outcome is added afterwards. Both are in the
//! control state; the log of this process has them, too (target `audit`).

use actix_web::HttpMessage;
use headwater_api::access::Principal;
use headwater_api::audit::{AuditOutcome, AuditTicket};
use headwater_model::DeploymentName;

use crate::access::Authorized;
use crate::error::ApiError;

/// What a handler adds to the audit entry because the path does not say it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    pub(crate) deployment: Option<DeploymentName>,
    /// The restore that was started.
    pub(crate) restore: Option<u64>,
    /// What the action was about, such as `key alice, viewer`.
    pub(crate) about: Option<String>,
}

impl Authorized {
    /// Adds details to the audit entry of this request.
    pub(crate) fn add_to_audit(&self, details: Details) {
        self.http.extensions_mut().insert(details);
    }
}

/// An entry that has no outcome yet.
pub(crate) struct Entry {
    request: Authorized,
    action: &'static str,
    deployment: Option<DeploymentName>,
    begun: AuditTicket,
}

/// Writes the entry for an action that is about to be carried out. If this fails, the action must not be carried out.
pub(crate) async fn begin(request: Authorized, action: &'static str) -> Result<Entry, ApiError> {
    let deployment = request.deployment().ok();
    let path = request.http.path();
    let begun = request
        .api
        .access
        .begin_audit(&request.caller, action, path, deployment.clone())
        .await?;
    Ok(Entry {
        request,
        action,
        deployment,
        begun,
    })
}

impl Entry {
    /// Adds the outcome. `fault` is the error that the caller got, if any.
    pub(crate) async fn end(self, fault: Option<&ApiError>) {
        let http = &self.request.http;
        let details = http.extensions().get::<Details>().cloned().unwrap_or_default();
        let outcome = match fault {
            Some(fault) => format!("refused: {fault}"),
            None => success(details.about.as_deref(), details.restore),
        };
        let deployment = details.deployment.or(self.deployment);
        let caller = &self.request.caller;
        let shown = deployment.as_ref().map(tracing::field::display);
        tracing::event!(
            target: "audit",
            tracing::Level::INFO,
            "who" = caller.name.as_str(),
            key = caller.id.as_str(),
            what = self.action,
            path = http.path(),
            deployment = shown,
            outcome
        );
        let became = AuditOutcome {
            deployment,
            restore: details.restore,
            outcome,
        };
        self.request.api.access.end_audit(self.begun, became).await;
    }
}

/// Logs a request that was refused because of its key. The control state gets no entry: with any valid key, a caller could
/// otherwise push all other entries out of it, since it keeps the newest thousand.
pub(crate) fn log_denied(caller: &Principal, action: &str, path: &str, fault: &ApiError) {
    tracing::event!(
        target: "audit",
        tracing::Level::WARN,
        "who" = caller.name.as_str(),
        key = caller.id.as_str(),
        what = action,
        path,
        "denied: {fault}"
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
