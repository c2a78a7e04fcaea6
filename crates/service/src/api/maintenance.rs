//! Grooms and checks of what is stored.

use headwater_protocol::integrity::{CheckQuery, CheckRequest, CheckStatus, CheckView, VerificationRequest};
use headwater_protocol::retention::{GroomRequest, GroomView};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, Query, get, post};
use crate::permissions::Permission::{Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/deployments/{name}/groom", View, "groom status", "Shows the garbage collection of each replica set.", grooms),
        post("/api/v1/deployments/{name}/groom", Operate, "groom run", "Requests a garbage collection.", run_groom),
        get("/api/v1/deployments/{name}/check", View, "check status", "Shows the checks of a replica set, and known damage.", check_status),
        post("/api/v1/deployments/{name}/check", Operate, "check start", "Starts a check of what is stored.", start_check),
        get("/api/v1/deployments/{name}/check/{number}", View, "check show", "Shows a check.", check),
        post("/api/v1/deployments/{name}/proof", Operate, "proof run", "Starts a replay check: one point in time is rebuilt in two ways and compared.", start_verification),
    ]
}

async fn grooms(request: Authorized) -> Answer<Vec<GroomView>> {
    Ok(request.api.schedules.grooms(&request.deployment()?).await?)
}

async fn run_groom(request: Authorized, groom: GroomRequest) -> Answer<Vec<GroomView>> {
    Ok(request.api.schedules.run_groom(&request.deployment()?, groom).await?)
}

async fn check_status(request: Authorized, query: Query<CheckQuery>) -> Answer<CheckStatus> {
    let set = query.0.replica_set;
    let name = request.deployment()?;
    Ok(request.api.verification.check_status(&name, set.as_deref()).await?)
}

async fn start_check(request: Authorized, check: CheckRequest) -> Answer<CheckView> {
    let name = request.deployment()?;
    Ok(request.api.verification.start_check(&name, &check).await?)
}

async fn check(request: Authorized, query: Query<CheckQuery>) -> Answer<CheckView> {
    let number = request.number("number", "check")?;
    let set = query.0.replica_set;
    let name = request.deployment()?;
    Ok(request.api.verification.check(&name, set.as_deref(), number).await?)
}

async fn start_verification(request: Authorized, verification: VerificationRequest) -> Answer<CheckView> {
    Ok(request
        .api
        .verification
        .start_verification(&request.deployment()?, &verification)
        .await?)
}
