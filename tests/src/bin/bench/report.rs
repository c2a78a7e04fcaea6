//! Watches a backup, and prints what was measured.

use std::time::Instant;

use anyhow::Result;
use headwater_model::Ts;
use headwater_tests::{Headwater, until, usage};
use serde_json::Value;

/// The present time.
#[expect(clippy::disallowed_methods, reason = "this program measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Prints a row of the table.
pub fn row(what: &str, figure: String) {
    println!("| {what} | {figure} |");
}

/// Bytes as gigabytes.
pub fn gb(bytes: u64) -> f64 {
    bytes as f64 / 1e9
}

/// Prints the peak memory of daemon and agent.
pub fn memory(headwater: &mut Headwater, of: &str) -> Result<()> {
    for (role, id) in [("daemon", headwater.daemon()?.id()), ("agent", headwater.agent()?.id())] {
        let peak = usage::memory_kib(id, "VmHWM")?;
        row(&format!("memory of the {role}, {of}"), format!("{peak} kB"));
    }
    Ok(())
}

/// A position of the status.
pub fn ts(value: &Value) -> Option<Ts> {
    Some(Ts::new(
        u32::try_from(value.get("t")?.as_u64()?).ok()?,
        u32::try_from(value.get("i")?.as_u64()?).ok()?,
    ))
}

/// Waits until the status of the replica set shows something. Asking through the command line would slow down what is measured.
pub async fn until_status<T>(headwater: &Headwater, wanted: impl Fn(&Value) -> Option<T>) -> Result<T> {
    until("the backup", || async {
        let status = headwater.status_by_http().await?;
        Ok(wanted(&status["replica_sets"][0]))
    })
    .await
}
