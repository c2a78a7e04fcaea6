//! API keys and the audit log.

use headwater_model::KeyName;
use headwater_model::audit::AuditDetails;
use headwater_protocol::access::{
    AuditPage, AuditQuery, AuditView, CallerView, CreateKey, CreatedKey, KeyView, Revocation,
};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, Query, delete, get, post};
use crate::permissions::Permission::{Administer, Audit, Operate, Restore, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/access/caller", View, "access caller", "Shows the key that makes the request, and what it may do.", caller),
        get("/api/v1/access/keys", Audit, "access list", "Lists the API keys, without their secrets.", list),
        post("/api/v1/access/keys", Administer, "access create", "Creates an API key. Only this answer contains its secret.", create),
        delete("/api/v1/access/keys/{key}", Administer, "access revoke", "Revokes the API keys with this name, and lists the restores that they leave running.", revoke),
        get("/api/v1/access/log", Audit, "access log", "Shows the recent entries of the audit log, the newest first. It needs no store.", log),
        get("/api/v1/access/stored-log", Audit, "access stored log", "Reads a page of the whole audit log from the store, and verifies its hashes.", stored_log),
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
        may_audit: Audit.is_granted_to(key.role),
    })
}

async fn list(request: Authorized) -> Answer<Vec<KeyView>> {
    Ok(request.api.access.keys())
}

async fn create(request: Authorized, key: CreateKey) -> Answer<CreatedKey> {
    let created = request.api.access.create_key(key, &request.caller).await?;
    request.add_to_audit(AuditDetails::default().option("id", Some(&created.view.id)));
    Ok(created)
}

async fn revoke(request: Authorized) -> Answer<Revocation> {
    let name = KeyName::new(request.parameter("key"))?;
    request.api.access.revoke_key(&name).await?;
    Ok(Revocation::of(&name, &request.api.restores.restores().await?))
}

async fn log(request: Authorized) -> Answer<Vec<AuditView>> {
    Ok(request.api.access.audit_entries())
}

async fn stored_log(request: Authorized, query: Query<AuditQuery>) -> Answer<AuditPage> {
    Ok(request.api.access.audit_page(query.0).await?)
}
