//! Runs a real browser, to get a page as it is after its script has run.

use std::path::Path;

use anyhow::{Context, Result, ensure};

const PROGRAM: &str = "chromium";
/// How long the page's script may run, in milliseconds of the browser's own clock.
const SCRIPT_RUNS_MS: u32 = 3_000;

/// The page at `url` as HTML.
pub async fn page(url: &str, profile: &Path) -> Result<String> {
    let output = tokio::process::Command::new(PROGRAM)
        .args([
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
        ])
        // These switches keep the browser from calling its maker's servers.
        .args([
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ])
        .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
        .arg(format!("--user-data-dir={}", profile.display()))
        .arg(format!("--virtual-time-budget={SCRIPT_RUNS_MS}"))
        .args(["--dump-dom", url])
        .env("HOME", profile)
        .kill_on_drop(true)
        .output()
        .await
        .context("cannot start chromium: install it")?;
    ensure!(
        output.status.success(),
        "the browser failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
