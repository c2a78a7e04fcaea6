//! Every endpoint of the HTTP API, except the one for calls between daemons ([`crate::internal`]).
//!
//! Each module here is about one subject. Its table is the only definition of its endpoints: their routes, the check of
//! the caller's permission, the audit log and the documentation use it. To add an endpoint, write a handler (see
//! [`crate::endpoint`]) and add a line to the table above it.

mod agents;
mod alerts;
mod cluster;
mod deployments;
mod diagnosis;
mod holds;
mod keys;
mod maintenance;
mod past;
mod restores;
mod sign_in;
mod snapshots;
mod trash;

use crate::endpoint::Endpoint;
use crate::{console, probes};

/// The endpoints, in the order of the documentation.
pub(crate) fn endpoints() -> Vec<Endpoint> {
    let tables = [
        deployments::endpoints(),
        snapshots::endpoints(),
        holds::endpoints(),
        trash::endpoints(),
        maintenance::endpoints(),
        restores::endpoints(),
        past::endpoints(),
        alerts::endpoints(),
        cluster::endpoints(),
        diagnosis::endpoints(),
        keys::endpoints(),
        sign_in::endpoints(),
        agents::endpoints(),
        without_key(),
    ];
    tables.into_iter().flatten().collect()
}

#[rustfmt::skip]
fn without_key() -> Vec<Endpoint> {
    vec![
        Endpoint::without_key("/livez", "text/plain", "Answers with status 200 unless an actor or a thread of the daemon is stuck, and then with 503.", probes::livez),
        Endpoint::without_key("/readyz", "text/plain", "Answers with status 200 when the daemon can serve requests, otherwise with 503.", probes::readyz),
        Endpoint::without_key("/metrics", "text/plain", "Metrics in the text format of Prometheus.", probes::metrics),
        Endpoint::without_key("/api/v1/openapi.json", "application/json", "This API as an OpenAPI document.", console::openapi),
        Endpoint::without_key("/", "text/html", "The console, for browsers.", console::page),
    ]
}

#[cfg(test)]
mod tests {
    use actix_web::App;
    use actix_web::http::{Method, StatusCode};
    use actix_web::test::{TestRequest, call_service, init_service};

    use super::*;
    use crate::audit::Exemption;
    use crate::permissions::Permission::{Administer, Audit, Ingest, View};

    /// Only the permission to restore reveals documents, so its exemptions are listed by name.
    #[test]
    fn no_endpoint_claims_an_exemption_from_the_audit_log_that_does_not_fit_it() {
        for endpoint in endpoints() {
            let fits = match endpoint.exemption {
                None => true,
                Some(Exemption::ShowsState) => matches!(endpoint.permission, Some(View | Audit | Administer)),
                Some(Exemption::ShowsNames) => {
                    ["restore plan", "restore promotion plan", "namespaces"].contains(&endpoint.action)
                }
                Some(Exemption::Upload) => endpoint.permission == Some(Ingest),
                Some(Exemption::Public) => endpoint.permission.is_none() && endpoint.method == Method::GET,
            };
            assert!(fits, "{} {}", endpoint.method, endpoint.path);
        }
    }

    #[test]
    fn no_endpoint_is_defined_twice() {
        let mut seen = std::collections::BTreeSet::new();
        for endpoint in endpoints() {
            let is_new = seen.insert(format!("{} {}", endpoint.method, endpoint.path));
            assert!(is_new, "{} {}", endpoint.method, endpoint.path);
        }
    }

    #[actix_web::test]
    async fn every_endpoint_has_a_route_and_asks_for_a_key_unless_it_needs_none() {
        let app = init_service(App::new().configure(crate::configure)).await;
        let endpoints = endpoints();
        for path in endpoints.iter().map(|endpoint| endpoint.path) {
            for method in [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
                let defined = endpoints.iter().find(|one| one.path == path && one.method == method);
                let request = TestRequest::default()
                    .method(method.clone())
                    .uri(&path.replace(['{', '}'], "x"));
                let status = call_service(&app, request.to_request()).await.status();
                let is_expected = match defined.map(|endpoint| endpoint.permission) {
                    Some(Some(_)) => status == StatusCode::UNAUTHORIZED,
                    // Without an engine, some of these answer that the daemon is still starting.
                    Some(None) => matches!(status, StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE),
                    None => status == StatusCode::METHOD_NOT_ALLOWED,
                };
                assert!(is_expected, "{method} {path}: {status}");
            }
        }
    }
}
