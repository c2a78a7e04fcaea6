//! Checks of the deployment `default` that a test starts without waiting for them.

use anyhow::{Context, Result};
use headwater_tests::{Headwater, until};
use serde_json::Value;

const ROUTE: &str = "/api/v1/deployments/default/check";

/// Queues a check, and returns its number.
pub async fn start(headwater: &Headwater, request: Value) -> Result<u64> {
    let route = format!("POST {ROUTE}");
    let check = headwater.json_by_http(&route, "admin.key", Some(&request)).await?;
    check["number"].as_u64().with_context(|| format!("no number: {check}"))
}

/// Waits for the end of a check, and returns it.
pub async fn until_ended(headwater: &Headwater, number: u64) -> Result<Value> {
    let route = format!("GET {ROUTE}/{number}");
    until("the end of a check", || async {
        let check = headwater.json_by_http(&route, "admin.key", None).await?;
        Ok((check["state"] != "running").then_some(check))
    })
    .await
}
