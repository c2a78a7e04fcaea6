//! Answers other than 2xx. Each has a `RequestError` in JSON; clients never get any other form of error.

use std::fmt;

use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpResponse, ResponseError};
use headwater_model::{InvalidName, KeyRole, redact};
use headwater_protocol::error::{RequestError, RequestErrorKind};

/// An error and the HTTP status of its answer, which can be more specific than that of its kind.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    error: RequestError,
    /// For status 405: the methods that the path has.
    methods: Vec<Method>,
}

impl ApiError {
    fn new(status: StatusCode, kind: RequestErrorKind, message: impl Into<String>) -> Self {
        ApiError {
            status,
            error: RequestError::new(kind, message),
            methods: Vec::new(),
        }
    }

    pub(crate) fn no_such_endpoint(path: &str) -> Self {
        let message = format!("there is no endpoint {path}; see the API reference");
        RequestError::new(RequestErrorKind::NotFound, message).into()
    }

    pub(crate) fn method(asked: &Method, methods: &[Method]) -> Self {
        let takes = methods.iter().map(Method::as_str).collect::<Vec<_>>().join(" and ");
        let message = format!("this endpoint takes {takes}, not {asked}");
        ApiError {
            methods: methods.to_vec(),
            ..ApiError::new(StatusCode::METHOD_NOT_ALLOWED, RequestErrorKind::Invalid, message)
        }
    }

    pub(crate) fn no_key() -> Self {
        let message = "an API key is required; send it as Authorization: Bearer KEY";
        RequestError::new(RequestErrorKind::Unauthorized, message).into()
    }

    pub(crate) fn unknown_key() -> Self {
        let message = "this API key is unknown or revoked, or has expired; use a key that this cluster issued";
        RequestError::new(RequestErrorKind::Unauthorized, message).into()
    }

    pub(crate) fn other_role(role: KeyRole, lacks: &str) -> Self {
        let message = format!("permission denied: this key is not allowed to {lacks}: its role is {role}");
        RequestError::new(RequestErrorKind::Forbidden, message).into()
    }

    pub(crate) fn other_scope(deployment: &str) -> Self {
        let message = format!("permission denied: this key is for other deployments, not for {deployment}");
        RequestError::new(RequestErrorKind::Forbidden, message).into()
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        let message = format!("the body is over the limit of {limit} bytes for this endpoint");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, RequestErrorKind::Invalid, message)
    }

    pub(crate) fn too_slow() -> Self {
        let message = "the body did not arrive in time; send it again";
        ApiError::new(StatusCode::REQUEST_TIMEOUT, RequestErrorKind::Unavailable, message)
    }

    pub(crate) fn unreadable_body(error: &dyn fmt::Display) -> Self {
        RequestError::invalid(format!("the body could not be read: {error}")).into()
    }

    pub(crate) fn malformed(error: &dyn fmt::Display) -> Self {
        let message = format!("the body is not valid JSON for this endpoint: {error}");
        RequestError::new(RequestErrorKind::Invalid, message).into()
    }

    pub(crate) fn still_starting() -> Self {
        RequestError::new(RequestErrorKind::Unavailable, "this node is still starting").into()
    }

    pub(crate) fn panicked() -> Self {
        let message = "this request hit a bug in Headwater; nothing was acknowledged, and the log has the details";
        RequestError::new(RequestErrorKind::Internal, message).into()
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        let status = StatusCode::from_u16(error.kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        ApiError {
            status,
            error,
            methods: Vec::new(),
        }
    }
}

impl From<InvalidName> for ApiError {
    fn from(error: InvalidName) -> Self {
        RequestError::new(RequestErrorKind::Invalid, error.to_string()).into()
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error.message)
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        self.status
    }

    fn error_response(&self) -> HttpResponse {
        if self.status == StatusCode::INTERNAL_SERVER_ERROR {
            // The cause may be damage in the store, so only the message says whether it is a bug.
            tracing::error!("request failed: {}", self.error.message);
        }

        let mut response = HttpResponse::build(self.status);
        match self.status {
            StatusCode::UNAUTHORIZED => response.insert_header((header::WWW_AUTHENTICATE, "Bearer")),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE => {
                response.insert_header((header::RETRY_AFTER, "1"))
            }
            StatusCode::METHOD_NOT_ALLOWED => {
                let takes = self.methods.iter().map(Method::as_str).collect::<Vec<_>>().join(", ");
                response.insert_header((header::ALLOW, takes))
            }
            _ => &mut response,
        };

        response.json(RequestError {
            message: redact::text(&self.error.message),
            ..self.error.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header_of(response: &HttpResponse, name: header::HeaderName) -> String {
        response
            .headers()
            .get(name)
            .map(|v| v.to_str().unwrap().to_owned())
            .unwrap_or_default()
    }

    #[test]
    fn every_kind_of_refusal_travels_under_its_status() {
        for (kind, status) in [
            (RequestErrorKind::Unauthorized, 401),
            (RequestErrorKind::Forbidden, 403),
            (RequestErrorKind::NotFound, 404),
            (RequestErrorKind::Invalid, 400),
            (RequestErrorKind::Gap, 409),
            (RequestErrorKind::Stale, 409),
            (RequestErrorKind::Conflict, 409),
            (RequestErrorKind::NotRestorable, 422),
            (RequestErrorKind::Unavailable, 503),
            (RequestErrorKind::StoreFull, 507),
            (RequestErrorKind::Internal, 500),
        ] {
            let response = ApiError::from(RequestError::new(kind, "text")).error_response();
            assert_eq!(response.status().as_u16(), status);
            assert_eq!(header_of(&response, header::CONTENT_TYPE), "application/json");
        }
    }

    #[test]
    fn a_refusal_says_when_to_retry_or_that_a_key_is_needed() {
        let full = ApiError::from(RequestError::new(RequestErrorKind::StoreFull, "full")).error_response();
        assert_eq!(header_of(&full, header::RETRY_AFTER), "1");
        assert_eq!(
            header_of(&ApiError::no_key().error_response(), header::WWW_AUTHENTICATE),
            "Bearer"
        );
    }
}
