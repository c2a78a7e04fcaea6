//! The error of a request, whether from a user, an agent or another daemon. The API names it `RequestError`.

use serde::{Deserialize, Serialize};

use crate::agent::TailOrder;

/// The reason for every answer whose status is not 2xx.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Refusal")]
pub struct RequestError {
    /// The kind of error, for programs.
    pub kind: RequestErrorKind,
    /// What happened, why, and what to do, for people.
    pub message: String,
    /// For `gap`: where the oplog must continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub tail: Option<TailOrder>,
    /// For `unavailable`: the daemon is reading much oplog for this request and goes on with that, so repeat it at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub still_planning: bool,
}

/// The kinds of errors, with the HTTP status of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "RefusalKind", rename_all = "snake_case")]
pub enum RequestErrorKind {
    /// 401: there is no API key, or it is unknown.
    Unauthorized,
    /// 403: the API key does not have the right, or is for other deployments.
    Forbidden,
    /// 404: what the request names does not exist.
    NotFound,
    /// 400: the request is malformed or over a limit.
    Invalid,
    /// 409, for agents only: the oplog slice does not follow the last one that is stored.
    Gap,
    /// 409, for agents only: another incarnation is current.
    Stale,
    /// 409: not possible in the present state.
    Conflict,
    /// 422: that point in time cannot be restored.
    NotRestorable,
    /// 503: the service is busy, starting, or without a majority of its nodes. Try again after the seconds in `Retry-After`.
    Unavailable,
    /// 507: the store is full. Try again when it has space.
    StoreFull,
    /// 500: a bug in the service; its log has the details.
    Internal,
    /// The work began with an image that it can no longer use, and may succeed with another. The daemon repeats such work
    /// itself, so the API has no name for this kind.
    #[serde(rename = "unavailable", skip_deserializing)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    ImageExpired,
}

impl RequestErrorKind {
    /// The HTTP status.
    pub fn status(self) -> u16 {
        match self {
            RequestErrorKind::Unauthorized => 401,
            RequestErrorKind::Forbidden => 403,
            RequestErrorKind::NotFound => 404,
            RequestErrorKind::Invalid => 400,
            RequestErrorKind::Gap | RequestErrorKind::Stale | RequestErrorKind::Conflict => 409,
            RequestErrorKind::NotRestorable => 422,
            RequestErrorKind::Unavailable | RequestErrorKind::ImageExpired => 503,
            RequestErrorKind::StoreFull => 507,
            RequestErrorKind::Internal => 500,
        }
    }
}

impl RequestError {
    /// Creates an error.
    pub fn new(kind: RequestErrorKind, message: impl Into<String>) -> Self {
        RequestError {
            kind,
            message: message.into(),
            tail: None,
            still_planning: false,
        }
    }

    /// The request is malformed, for this reason.
    pub fn invalid(reason: impl std::fmt::Display) -> Self {
        RequestError::new(RequestErrorKind::Invalid, reason.to_string())
    }

    /// The same error, once it is known that an expired image caused it.
    pub fn after_expiry(self) -> Self {
        RequestError {
            kind: RequestErrorKind::ImageExpired,
            ..self
        }
    }

    /// The service has a bug, which showed as this error.
    pub fn internal(error: impl std::fmt::Display) -> Self {
        RequestError::new(RequestErrorKind::Internal, error.to_string())
    }
}
