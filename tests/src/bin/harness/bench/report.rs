//! Watches a backup, and prints what was measured.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use headwater_model::Ts;
use headwater_tests::{Headwater, usage};
use serde_json::Value;

/// The longest wait for a step: several times what the largest takes on two cores.
pub const PATIENCE: Duration = Duration::from_secs(1800);

/// The present time.
#[expect(clippy::disallowed_methods, reason = "this program measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Prints a row of the table.
pub fn row(what: &str, figure: String) {
    println!("| {what} | {figure} |");
}

/// Begins the table of a data set.
pub fn title(name: &str, collections: u64, documents: u64, bytes: u64) {
    println!(
        "\n| {name} | {collections} collections, {documents} documents, {:.2} GB of BSON |\n|---|---|",
        gb(bytes)
    );
}

/// The median and the range of some figures.
pub fn spread(mut figures: Vec<f64>, unit: &str) -> String {
    let median = usage::median(&mut figures);
    format!(
        "{median:.2} {unit} ({:.2} to {:.2})",
        figures[0],
        figures[figures.len() - 1]
    )
}

/// The answer to a command whose arguments have no spaces, and its seconds.
pub async fn timed(headwater: &Headwater, line: &str) -> Result<(Value, f64)> {
    let began = now();
    let answer = headwater.json(&Vec::from_iter(line.split(' '))).await?;
    Ok((answer, began.elapsed().as_secs_f64()))
}

/// Bytes as gigabytes.
pub fn gb(bytes: u64) -> f64 {
    bytes as f64 / 1e9
}

/// Prints the peak memory of daemon and agent.
pub fn memory(headwater: &mut Headwater, of: &str) -> Result<()> {
    for (role, id) in [("daemon", headwater.daemon()?.id()), ("agent", headwater.agent()?.id())] {
        let peak = usage::memory_kib(id, "VmHWM")?;
        row(&format!("memory of the {role}, {of}"), format!("{} MiB", peak >> 10));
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
    let waiting = async {
        loop {
            if let Some(found) = wanted(&headwater.status_by_http().await?["replica_sets"][0]) {
                return Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting)
        .await
        .with_context(|| headwater.log_tail("daemon"))?
}

/// Waits for the end of the initial sync, and returns the first restorable point.
pub async fn until_restorable(headwater: &Headwater) -> Result<Ts> {
    until_status(headwater, |set| ts(&set["restorable"]["from"])).await
}
