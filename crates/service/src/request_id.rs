//! Gives every request a number, so that the log lines that belong together can be found.

use std::sync::atomic::{AtomicU64, Ordering};

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web;
use tracing::Instrument;

/// The number of the next request to this process.
#[derive(Debug, Default)]
pub(crate) struct RequestIds(AtomicU64);

/// Adds the number to the log lines of a request, and to a header of its answer.
pub(crate) async fn number<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, actix_web::Error> {
    let ids = request.app_data::<web::Data<RequestIds>>();
    let id = ids.map_or(0, |ids| ids.0.fetch_add(1, Ordering::Relaxed) + 1);
    let span = tracing::info_span!("request", id);

    let mut answer = next.call(request).instrument(span).await?;
    let headers = answer.headers_mut();
    headers.insert(HeaderName::from_static("x-request-id"), HeaderValue::from(id));
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use actix_web::{App, middleware, test};

    use super::*;

    #[actix_web::test]
    async fn every_answer_names_its_request() {
        let scope = web::scope("")
            .wrap(middleware::from_fn(number))
            .route("/a", web::get().to(|| async { "a" }));
        let ids = web::Data::<RequestIds>::default();
        let app = test::init_service(App::new().app_data(ids).service(scope)).await;
        for expected in ["1", "2"] {
            let request = test::TestRequest::get().uri("/a").to_request();
            let answer = test::call_service(&app, request).await;
            assert_eq!(answer.headers().get("x-request-id").unwrap(), expected);
        }
    }
}
