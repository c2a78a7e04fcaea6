//! API keys and the audit log.

use headwater_model::KeyName;
use headwater_protocol::access::{AuditView, CallerView, CreateKey, CreatedKey, KeyView, Revocation};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, delete, get, post};
use crate::permissions::Permission::{Administer, Operate, Restore, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/access/caller", View, "access caller", "Shows the key that makes the request, and what it may do.", caller),
        get("/api/v1/access/keys", Administer, "access list", "Lists the API keys, without their secrets.", list),
        post("/api/v1/access/keys", Administer, "access create", "Creates an API key. Only this answer contains its secret.", create),
        delete("/api/v1/access/keys/{key}", Administer, "access revoke", "Revokes the API key with this name, and lists the restores that it leaves running.", revoke),
        get("/api/v1/access/log", Administer, "access log", "Shows the audit log, the newest entry first.", log),
    ]
}

async fn caller(request: Authorized) -> Answer<CallerView> {
    let key = request.caller;
    Ok(CallerView {
        name: key.name,
        role: key.role,
        deployments: key.scope.into_iter().collect(),
        may_operate: Operate.is_granted_to(key.role),
        may_restore: Restore.is_granted_to(key.role),
        may_administer: Administer.is_granted_to(key.role),
    })
}

async fn list(request: Authorized) -> Answer<Vec<KeyView>> {
    Ok(request.api.access.keys())
}

async fn create(request: Authorized, key: CreateKey) -> Answer<CreatedKey> {
    request.audit_about(format!("key {}, {}", key.name, key.role));
    Ok(request.api.access.create_key(key, &request.caller).await?)
}

async fn revoke(request: Authorized) -> Answer<Revocation> {
    let name = KeyName::new(request.parameter("key"))?;
    request.api.access.revoke_key(&name).await?;
    Ok(Revocation::of(&name, &request.api.restores.restores().await?))
}

async fn log(request: Authorized) -> Answer<Vec<AuditView>> {
    Ok(request.api.access.audit_entries())
}
