//! Checks the state of a deployment in every place that shows it.

use anyhow::{Context, Result, ensure};
use headwater_model::BackupState;
use serde_json::Value;

use crate::{Headwater, browser};

/// Waits until `headwater status` shows the deployment in this state, and requires the same of every other place: the table,
/// the exit code of `--check`, the web page, the metrics, and the list of alerts. Returns the reason that is shown.
pub async fn everywhere(headwater: &Headwater, name: &str, state: BackupState) -> Result<String> {
    let of = |status: &Value| {
        let all = status["deployments"].as_array()?;
        all.iter().find(|deployment| deployment["name"] == name).cloned()
    };
    let reached = |status: &Value| of(status).filter(|deployment| deployment["state"] == state.name());
    let what = format!("{name} to be {state}");
    let known = headwater.until(&what, &["status"], reached).await?;

    let table = headwater.run(["status", "--check"]).await?;
    ensure!(table.stdout.contains(&state.to_string()), "{}", table.stdout);
    let wanted = if state.is_well() { 0 } else { 11 };
    ensure!(
        table.code == wanted,
        "--check ended with {}: {}",
        table.code,
        table.stdout
    );

    let metrics = headwater.get("/metrics").await?;
    let line = format!(
        "headwater_deployment_state{{deployment=\"{name}\",state=\"{}\"}} 1",
        state.name()
    );
    ensure!(metrics.contains(&line), "{line} is missing in\n{metrics}");

    let alerts = headwater.json(&["alerts", "list"]).await?;
    let alerts = alerts.as_array().context("no list")?;
    let is_ours = |alert: &&Value| {
        alert["subject"]
            .as_str()
            .is_some_and(|subject| subject.starts_with(name))
    };
    let open = alerts
        .iter()
        .filter(is_ours)
        .find(|alert| alert["ended"].is_null() && alert["state"] == state.name());
    ensure!(
        open.is_some() != state.is_well(),
        "{state}, and the alerts are {alerts:?}"
    );

    let url = format!("{}/#key={}", headwater.service(), headwater.admin_key()?);
    let page = browser::page(&url, &headwater.folder().join("browser")).await?;
    let badge = format!(">{state}");
    ensure!(page.contains(&badge), "the page does not show {badge}: {page}");
    let reason = known["troubles"][0]["reason"].as_str().unwrap_or_default();
    Ok(reason.to_owned())
}

/// The first alert of a status that contains `text`.
pub fn alert(status: &Value, text: &str) -> Option<String> {
    let alerts = status.get("alerts")?.as_array()?;
    let found = alerts
        .iter()
        .filter_map(Value::as_str)
        .find(|alert| alert.contains(text))?;
    Some(found.to_owned())
}
