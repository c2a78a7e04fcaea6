//! Holds, and the collections that are emptied on purpose.

use headwater_protocol::retention::{ExpectedPurges, HoldRequest, HoldsView};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, delete, get, post};
use crate::permissions::Permission::{Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/deployments/{name}/holds", View, "hold list", "Lists the holds, and the collections that are emptied on purpose.", holds),
        post("/api/v1/deployments/{name}/holds", Operate, "hold add", "Keeps everything that can be restored up to a point in time, until the hold is released.", place_hold),
        delete("/api/v1/deployments/{name}/holds/{number}", Operate, "hold release", "Releases a hold, so that the retention policy applies again.", release_hold),
        post("/api/v1/deployments/{name}/purges", Operate, "hold expect", "Sets which collections are emptied on purpose, so that it raises no alert.", expect_purges),
    ]
}

async fn holds(request: Authorized) -> Answer<HoldsView> {
    Ok(request.api.holds.holds(&request.deployment()?).await?)
}

async fn place_hold(request: Authorized, hold: HoldRequest) -> Answer<HoldsView> {
    Ok(request.api.holds.place_hold(&request.deployment()?, hold).await?)
}

async fn release_hold(request: Authorized) -> Answer<HoldsView> {
    let number = request.number("number", "hold")?;
    Ok(request
        .api
        .holds
        .release_hold(&request.deployment()?, number, &request.caller.name)
        .await?)
}

async fn expect_purges(request: Authorized, purges: ExpectedPurges) -> Answer<HoldsView> {
    let deployment = request.deployment()?;
    Ok(request.api.holds.expect_purges(&deployment, purges.patterns).await?)
}
