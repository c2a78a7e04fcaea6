//! The Backup HTTP Service: the agent's ingest, the user's API, the console, probes and metrics.
//!
//! It has no state and decides nothing: it checks the key, reads the body within a limit, calls [`Api`], and turns the result
//! into HTTP. Begin with the tables of endpoints in `api`.
//!
//! * `api`: the endpoints and their handlers, by subject; `endpoint`: what an endpoint is, and how its handler is called.
//! * `access`: checks whether the caller may make a request; `permissions`: the permissions of each role; `audit`: the audit log.
//! * `probes`, `console`: what needs no key.
//! * `body`: bodies with a limit and a deadline; `secrets`: rejects a secret in the wrong field.
//! * `error`: every answer other than 2xx is a `RequestError` in JSON, whatever went wrong.
//! * `internal`: the endpoint for other daemons; `body_budget`: limits the memory for calls whose sender is not verified yet.
//! * `archive`: streams archives so that an incomplete one is never taken for complete.
//! * `server`: listens for connections; `accept`: accepts them, with TLS if it is configured.
//! * `connections`: keeps room for new connections.

mod accept;
mod access;
mod api;
mod archive;
mod audit;
mod body;
mod body_budget;
mod connections;
mod console;
#[cfg(test)]
mod docs;
mod endpoint;
mod error;
mod internal;
mod panic_middleware;
mod permissions;
mod probes;
mod request_id;
mod secrets;
mod server;

use std::sync::Arc;

use actix_web::http::Method;
use actix_web::{HttpRequest, Resource, middleware, web};
use headwater_api::Api;

pub use internal::PeerEndpoint;
pub use server::{Listen, serve};

use body::FrameBudget;
use body_budget::BodyBudget;
use error::ApiError;
use permissions::Permission;
use request_id::RequestIds;

/// Creates a function that adds all routes, and the state that they share, to an application. Call this once in a process, and
/// use the function for the application of every worker.
pub fn wiring(api: Arc<Api>, peers: PeerEndpoint) -> impl Fn(&mut web::ServiceConfig) + Clone + Send + 'static {
    let api = web::Data::from(api);
    let peers = web::Data::new(peers);
    let frames = web::Data::new(FrameBudget::new(api.access.host().parallelism()));
    let callers = web::Data::<BodyBudget>::default();
    let request_ids = web::Data::<RequestIds>::default();

    move |cfg| {
        cfg.app_data(api.clone())
            // The application lives as long as its worker.
            .app_data(api.cluster.watch_this_thread())
            .app_data(peers.clone())
            .app_data(frames.clone())
            .app_data(callers.clone())
            .app_data(request_ids.clone())
            .configure(configure);
    }
}

/// Adds every route.
fn configure(cfg: &mut web::ServiceConfig) {
    let scope = web::scope("")
        .wrap(middleware::from_fn(panic_middleware::catch_panics))
        .wrap(middleware::from_fn(request_id::number))
        .configure(internal::routes)
        .configure(routes)
        .default_service(web::to(no_such_endpoint));
    cfg.service(scope);
}

/// Adds the routes of all endpoints, one resource for each path.
fn routes(cfg: &mut web::ServiceConfig) {
    let mut endpoints = api::endpoints();
    // actix-web compares a request with one path after the other, so the most frequent come first: all of them are
    // calls of agents.
    endpoints.sort_by_key(|endpoint| {
        let is_frequent = matches!(endpoint.action, "oplog" | "poll" | "polls");
        (!is_frequent, endpoint.permission != Some(Permission::Ingest))
    });

    while let Some(first) = endpoints.first() {
        let path = first.path;
        let same_path: Vec<_> = endpoints.extract_if(.., |endpoint| endpoint.path == path).collect();
        let methods = same_path.iter().map(|endpoint| endpoint.method.clone()).collect();
        let mut resource = resource(path, methods);
        for endpoint in &same_path {
            resource = resource.route(endpoint.route());
        }
        cfg.service(resource);
    }
}

/// A path that has these methods. A request with another method is refused with status 405.
fn resource(path: &str, methods: Vec<Method>) -> Resource {
    web::resource(path).default_service(web::to(move |http: HttpRequest| {
        let error = ApiError::method(http.method(), &methods);
        async { Err::<String, ApiError>(error) }
    }))
}

async fn no_such_endpoint(req: HttpRequest) -> Result<String, ApiError> {
    secrets::reject_in_url(&req)?;
    Err(ApiError::no_such_endpoint(req.path()))
}

/// A part of the state that [`wiring`] adds, such as the services that answer this request.
fn app_data<T: 'static>(req: &HttpRequest) -> Result<&web::Data<T>, ApiError> {
    req.app_data::<web::Data<T>>().ok_or_else(ApiError::still_starting)
}

#[cfg(test)]
mod tests {
    use actix_web::http::{StatusCode, header};
    use actix_web::{App, test};
    use headwater_protocol::error::{RequestError, RequestErrorKind};

    use super::*;

    async fn ask(method: Method, path: &str) -> (StatusCode, Option<String>, RequestError) {
        let app = test::init_service(App::new().configure(configure)).await;
        let request = test::TestRequest::default().method(method).uri(path).to_request();
        let response = test::call_service(&app, request).await;
        let status = response.status();
        let header_of = |name| {
            response
                .headers()
                .get(name)
                .map(|v: &header::HeaderValue| v.to_str().unwrap().to_owned())
        };
        let allow = header_of(header::ALLOW);
        assert_eq!(header_of(header::CONTENT_TYPE).as_deref(), Some("application/json"));
        (status, allow, test::read_body_json(response).await)
    }

    #[actix_web::test]
    async fn a_place_that_does_not_exist_is_refused_in_json() {
        for path in [
            "/nowhere",
            "/api/v1",
            "/api/v1/deployments/a/b/c",
            "/agent/v1/a/b/c",
            "/api/v2/status",
        ] {
            let (status, _, refusal) = ask(Method::GET, path).await;
            assert_eq!(
                (status, refusal.kind),
                (StatusCode::NOT_FOUND, RequestErrorKind::NotFound),
                "{path}"
            );
            assert!(refusal.message.contains(path), "{}", refusal.message);
        }
    }

    #[actix_web::test]
    async fn a_method_a_place_does_not_take_is_refused_with_those_it_takes() {
        for (method, path, takes) in [
            (Method::PUT, "/api/v1/deployments", "GET, POST"),
            (Method::POST, "/api/v1/deployments/a", "GET, DELETE"),
            (Method::GET, "/agent/v1/orders", "POST"),
            (Method::GET, "/agent/v1/a/b/oplog", "POST"),
            (Method::POST, "/livez", "GET"),
            (Method::DELETE, "/", "GET"),
        ] {
            let (status, allow, refusal) = ask(method, path).await;
            assert_eq!(
                (status, refusal.kind),
                (StatusCode::METHOD_NOT_ALLOWED, RequestErrorKind::Invalid),
                "{path}"
            );
            assert_eq!(allow.as_deref(), Some(takes), "{path}");
        }
    }

    #[actix_web::test]
    async fn no_place_of_either_api_answers_without_a_key() {
        let api = [
            "/api/v1/status",
            "/api/v1/restores",
            "/api/v1/restores/1/archive",
            "/api/v1/deployments/a/timeline",
        ];
        let agent = [
            "/agent/v1/orders",
            "/agent/v1/a/b/open",
            "/agent/v1/a/b/sync/slice",
            "/agent/v1/a/b/poll",
        ];
        let all = api
            .map(|p| (Method::GET, p))
            .into_iter()
            .chain(agent.map(|p| (Method::POST, p)));
        for (method, path) in all {
            let (status, _, refusal) = ask(method, path).await;
            assert_eq!(
                (status, refusal.kind),
                (StatusCode::UNAUTHORIZED, RequestErrorKind::Unauthorized),
                "{path}"
            );
        }
    }
}
