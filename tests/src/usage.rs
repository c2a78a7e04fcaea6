//! The processor time, memory and space that a measured step takes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::ReplicaSet;

/// The seconds that a process has spent in user and kernel mode.
pub fn processor_seconds(process: impl std::fmt::Display) -> Result<f64> {
    seconds_in_stat(process, 14)
}

/// The same for all children of this process that have ended.
pub fn children_seconds() -> Result<f64> {
    seconds_in_stat("self", 16)
}

/// The sum of a field of proc_pid_stat(5) and the next, which count hundredths of a second.
fn seconds_in_stat(process: impl std::fmt::Display, field: usize) -> Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, after_name) = stat.rsplit_once(')').context("no name of the process")?;
    let ticks = after_name
        .split_whitespace()
        .skip(field - 3)
        .take(2)
        .map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / 100.0)
}

/// The same for the server of a replica set with one member.
pub fn server_seconds(set: &ReplicaSet) -> Result<f64> {
    processor_seconds(set.member(0).process().context("the server does not run")?.id())
}

/// A figure of a process's memory, in KiB: `VmRSS` is the present one, `VmHWM` the peak.
pub fn memory_kib(process: u32, figure: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let value = |line: &str| line.strip_prefix(figure)?.split_whitespace().nth(1)?.parse().ok();
    status.lines().find_map(value).with_context(|| format!("no {figure}"))
}

/// The median of measured values, which are sorted afterwards; 0 if there are none.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    if values.is_empty() {
        return 0.0;
    }

    let lower_middle = values[(values.len() - 1) / 2];
    let upper_middle = values[values.len() / 2];
    lower_middle.midpoint(upper_middle)
}

/// The bytes of all files below a folder. Files that disappear meanwhile count as empty.
pub fn stored_bytes(folder: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => stored_bytes(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

/// Keeps the greatest size of a folder in `peak`, until the future is dropped.
pub async fn watch_peak(folder: &Path, peak: &mut u64) -> ! {
    loop {
        *peak = stored_bytes(folder).max(*peak);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
