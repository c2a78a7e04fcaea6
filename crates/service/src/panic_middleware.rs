//! Answers with status 500 if a handler panics, and keeps the connection and the worker alive.

use std::panic::AssertUnwindSafe;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::Next;
use futures::FutureExt;

use crate::error::ApiError;

/// Catches a panic of the handler. The whole state of the request is dropped, so no later request sees it half changed.
pub(crate) async fn catch_panics<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, actix_web::Error> {
    match AssertUnwindSafe(next.call(request)).catch_unwind().await {
        Ok(answer) => answer,
        Err(_) => Err(ApiError::panicked().into()),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::{App, middleware, test, web};
    use headwater_protocol::error::{RequestError, RequestErrorKind};

    use super::*;

    async fn bad() -> String {
        assert!(std::hint::black_box(false), "secret detail");
        String::new()
    }

    #[actix_web::test]
    async fn a_panic_becomes_a_refusal_without_details() {
        let scope = web::scope("")
            .wrap(middleware::from_fn(catch_panics))
            .route("/bad", web::get().to(bad));
        let app = test::init_service(App::new().service(scope)).await;
        let request = test::TestRequest::get().uri("/bad").to_request();
        let error = test::try_call_service(&app, request).await.err().unwrap();
        let response = error.error_response();
        assert_eq!(response.status().as_u16(), 500);
        let body = actix_web::body::to_bytes(response.into_body()).await.ok().unwrap();
        let refusal: RequestError = serde_json::from_slice(&body).unwrap();
        assert_eq!(refusal.kind, RequestErrorKind::Internal);
        assert!(!refusal.message.contains("secret"));
    }
}
