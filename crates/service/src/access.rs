//! Checks whether the caller may make a request: by the API key, the permission that the endpoint needs, and the deployments that
//! the key is for.

use std::net::IpAddr;
use std::str::FromStr;

use actix_web::http::header;
use actix_web::{HttpRequest, web};
use headwater_api::Api;
use headwater_api::access::Principal;
use headwater_cluster::audit::is_read;
use headwater_model::DeploymentName;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::connections::{self, Owner};
use crate::error::ApiError;
use crate::permissions::Permission;
use crate::{app_data, audit, secrets};

/// The longest key that is hashed; keys that this service makes have 76 bytes.
const KEY_MAX_BYTES: usize = 512;

/// Whether a daemon serves an action from its own state when it has no majority: it changes no backup.
pub(crate) fn needs_no_majority(permission: Permission, action: &str) -> bool {
    matches!(permission, Permission::View | Permission::Audit)
        || is_read(action)
        || action == "namespaces"
        || action.starts_with("restore ")
}

/// A request whose caller may make it. Only [`authorize`] creates one, and handlers of endpoints that need a key reach the engine
/// through it.
#[derive(Clone)]
pub(crate) struct Authorized {
    pub(crate) http: HttpRequest,
    pub(crate) api: web::Data<Api>,
    /// The key's name, role and deployments.
    pub(crate) caller: Principal,
}

impl Authorized {
    /// Rejects a request for a deployment that the key is not for. Needed where the path does not name the deployment.
    pub(crate) fn require(&self, deployment: &DeploymentName) -> Result<(), ApiError> {
        if self.caller.covers(deployment) {
            Ok(())
        } else {
            Err(ApiError::other_scope(deployment.as_str()))
        }
    }

    /// A parameter of the path; empty if the path has no such parameter.
    pub(crate) fn parameter(&self, name: &str) -> &str {
        self.http.match_info().get(name).unwrap_or_default()
    }

    /// The deployment that the path names.
    pub(crate) fn deployment(&self) -> Result<DeploymentName, ApiError> {
        Ok(DeploymentName::new(self.parameter("name"))?)
    }

    /// A number in the path. One that cannot be read names nothing that exists: the answer has status 404.
    pub(crate) fn number<N: FromStr>(&self, parameter: &str, kind: &str) -> Result<N, ApiError> {
        let text = self.parameter(parameter);
        text.parse().map_err(|_| {
            let message = format!("there is no {kind} {text:?}; a {kind} is named by its number");
            RequestError::new(RequestErrorKind::NotFound, message).into()
        })
    }
}

/// Checks a request to an endpoint that needs `permission`. `action` is for the log of refused requests.
pub(crate) fn authorize(http: HttpRequest, permission: Permission, action: &str) -> Result<Authorized, ApiError> {
    let header = http.headers().get(header::AUTHORIZATION);
    let key = bearer(header.map(header::HeaderValue::as_bytes))?;
    let api = app_data::<Api>(&http)?;
    let caller = api.access.bearer(key);

    // A daemon without a majority never becomes ready, but it still serves restores and reads to a known key.
    let serves_alone = needs_no_majority(permission, action) && caller.is_some() && api.cluster.lacks_majority();
    if !serves_alone {
        api.cluster.ready()?;
    }

    let Some(caller) = caller else {
        api.access.log_rejected_key(key, peer(&http), action);
        return Err(ApiError::unknown_key());
    };
    connections::record_use(&http, Owner::Key(caller.id.clone()));
    secrets::reject_in_url(&http)?;

    let named = http.match_info().get("name").or(http.match_info().get("deployment"));
    if let Err(error) = check_permission(&caller, permission, named) {
        audit::log_denied(&caller, action, &http, &error);
        return Err(error);
    }

    let api = api.clone();
    Ok(Authorized { http, api, caller })
}

/// The address at the other end of the connection. Forwarding headers are ignored, since any caller can write them.
pub(crate) fn peer(http: &HttpRequest) -> Option<IpAddr> {
    http.peer_addr().map(|address| address.ip().to_canonical())
}

/// Checks that a key has the permission, and that it is for the deployment that the path names.
fn check_permission(caller: &Principal, permission: Permission, named: Option<&str>) -> Result<(), ApiError> {
    if !permission.is_granted_to(caller.role) {
        return Err(ApiError::other_role(caller.role, permission.text()));
    }

    let covered = |named| caller.scope.is_empty() || DeploymentName::new(named).is_ok_and(|name| caller.covers(&name));
    match named {
        Some(named) if !covered(named) => Err(ApiError::other_scope(named)),
        _ => Ok(()),
    }
}

/// The key in an `Authorization` header.
fn bearer(header: Option<&[u8]>) -> Result<&str, ApiError> {
    let text = header
        .and_then(|bytes| std::str::from_utf8(bytes).ok())
        .ok_or_else(ApiError::no_key)?;
    let (scheme, key) = text.split_once(' ').ok_or_else(ApiError::no_key)?;
    let key = key.trim();

    if !scheme.eq_ignore_ascii_case("bearer") || key.is_empty() {
        return Err(ApiError::no_key());
    }
    if key.len() > KEY_MAX_BYTES {
        Err(ApiError::unknown_key())
    } else {
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use actix_web::ResponseError;
    use actix_web::http::Method;
    use headwater_model::KeyRole;

    use super::*;

    fn status<T>(result: Result<T, ApiError>) -> u16 {
        result.err().map_or(200, |error| error.status_code().as_u16())
    }

    fn holder(role: KeyRole, scope: &[&str]) -> Principal {
        Principal {
            name: "n".parse().unwrap(),
            id: "ab".to_owned(),
            role,
            scope: scope.iter().map(|name| name.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn a_key_is_read_from_a_bearer_header_only() {
        assert_eq!(bearer(Some(b"Bearer abc")).unwrap(), "abc");
        assert_eq!(bearer(Some(b"bearer  abc ")).unwrap(), "abc");
        let long = format!("Bearer {}", "x".repeat(KEY_MAX_BYTES + 1));
        for wrong in [
            None,
            Some(&b"abc"[..]),
            Some(b"Bearer"),
            Some(b"Bearer  "),
            Some(b"Basic abc"),
            Some(b"Bearer \xff"),
        ] {
            assert_eq!(status(bearer(wrong)), 401, "{wrong:?}");
        }
        assert_eq!(status(bearer(Some(long.as_bytes()))), 401);
    }

    fn permission(method: &Method, path: &str) -> Permission {
        let endpoints = crate::api::endpoints();
        let found = endpoints.iter().find(|one| one.method == method && one.path == path);
        found.unwrap().permission.unwrap()
    }

    /// Repeats the most important permissions, so that no change of the table weakens them unnoticed.
    #[test]
    fn a_role_opens_what_is_its_and_says_what_it_lacks() {
        use KeyRole::{Admin, Agent, Auditor, Operator, Restorer, Viewer};
        let one = "/api/v1/deployments/{name}";
        let rows: [(&Method, &str, &[KeyRole]); 9] = [
            (&Method::GET, one, &[Viewer, Operator, Restorer, Admin, Auditor]),
            (&Method::GET, "/api/v1/access/stored-log", &[Admin, Auditor]),
            (&Method::DELETE, one, &[Operator, Admin]),
            (&Method::POST, "/api/v1/deployments/{name}/restores", &[Restorer, Admin]),
            (&Method::POST, "/api/v1/restores/{id}/cancel", &[Restorer, Admin]),
            (&Method::GET, "/api/v1/restores/{id}/archive", &[Restorer, Admin]),
            (&Method::POST, "/api/v1/cluster/nodes/{id}/drain", &[Admin]),
            (&Method::POST, "/api/v1/access/keys", &[Admin]),
            (&Method::POST, "/agent/v1/{deployment}/{set}/oplog", &[Agent]),
        ];
        for (method, pattern, roles) in rows {
            for role in KeyRole::ALL {
                let outcome = check_permission(&holder(role, &[]), permission(method, pattern), None);
                let wanted = if roles.contains(&role) { 200 } else { 403 };
                assert_eq!(status(outcome), wanted, "{role} {method} {pattern}");
            }
        }
        let refused = check_permission(&holder(Viewer, &[]), Permission::Restore, Some("shop"));
        let message = refused.err().map(|error| error.to_string()).unwrap_or_default();
        assert_eq!(
            message,
            "permission denied: this key is not allowed to restore: its role is viewer"
        );
    }

    #[test]
    fn a_key_opens_its_own_deployments_only() {
        for (scope, named, wanted) in [
            (&["shop"][..], "shop", 200),
            (&["shop"], "blog", 403),
            (&["shop", "blog"], "blog", 200),
            (&["shop"], "", 403),
            (&[], "blog", 200),
        ] {
            let outcome = check_permission(&holder(KeyRole::Agent, scope), Permission::Ingest, Some(named));
            assert_eq!(status(outcome), wanted, "{scope:?} {named}");
        }
    }
}
