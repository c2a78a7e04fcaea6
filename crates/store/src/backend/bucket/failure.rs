//! What the errors of a bucket mean.

use object_store::Error;

use super::client::{innermost, is_certificate_error};
use super::retries::is_quota_error;
use crate::objects::StoreError;

/// The most characters of a service's error message that are passed on.
const MESSAGE_MAX_CHARS: usize = 400;

/// Whether the service forbids a change. Google and S3 answer 403, Azure and R2 409; Azure's deletions carry that as text.
pub fn is_rejection(error: &Error) -> bool {
    let message = error.to_string();
    let is_forbidden = matches!(error, Error::PermissionDenied { .. } | Error::AlreadyExists { .. })
        || ["(code: 403)", "(code: 409)", "Immutable"]
            .iter()
            .any(|sign| message.contains(sign));
    is_forbidden && !is_quota_error(&message)
}

/// The error for an object that exists, and that the service will neither delete nor replace.
pub fn rejection(key: &str, error: &Error) -> StoreError {
    let reason = short_reason(&error.to_string());
    StoreError::Immutable {
        key: key.to_owned(),
        detail: if reason.contains("AccessDenied") {
            format!("permission denied for the store's credentials: {reason}")
        } else {
            reason
        },
    }
}

/// The meaning of an error of the library.
pub fn failure(key: &str, error: &Error) -> StoreError {
    let message = error.to_string();
    let denied = || {
        let detail = format!(
            "permission denied for the store's credentials: {}",
            short_reason(&message)
        );
        StoreError::unavailable(key, detail)
    };

    match error {
        Error::NotFound { .. } if message.contains("NoSuchBucket") || message.contains("ContainerNotFound") => {
            StoreError::unavailable(key, "the bucket does not exist: create it, or correct the store's URI")
        }
        Error::NotFound { .. } => StoreError::NotFound(key.to_owned()),
        _ if message.contains("InvalidObjectState") || message.contains("BlobArchived") => {
            StoreError::Archived(key.to_owned())
        }
        _ if is_quota_error(&message) => StoreError::Full(key.to_owned()),
        _ if message.contains("RequestTimeTooSkewed") => {
            StoreError::unavailable(key, "this machine's clock is off by more than 15 minutes: set it")
        }
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => denied(),
        // The library gives the error of a listing no kind.
        _ if message.contains("403 Forbidden") || message.contains("401 Unauthorized") => denied(),
        _ if is_certificate_error(error) => {
            let advice = "add caFile=PATH with the CA certificate to the store's URI, and use the host name in it";
            StoreError::unavailable(key, format!("{}: {advice}", innermost(error)))
        }
        _ => match innermost(error).to_string() {
            cause if message.contains(&cause) => StoreError::unavailable(key, short_reason(&message)),
            cause => StoreError::unavailable(key, format!("{}: {}", short_reason(&message), short_reason(&cause))),
        },
    }
}

/// The code and message in a service's XML error, or else the beginning of the whole text.
pub fn short_reason(message: &str) -> String {
    let between = |name: &str| {
        let (_, rest) = message.split_once(&format!("<{name}>"))?;
        rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
    };

    let reason = match (between("Code"), between("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ => message.to_owned(),
    };
    reason
        .chars()
        .filter(|c| !c.is_control())
        .take(MESSAGE_MAX_CHARS)
        .collect()
}
