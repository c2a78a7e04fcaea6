//! `cargo xtask demo`: builds and runs the demo, the first command for newcomers.

use std::time::Instant;

use anyhow::{Context, Result};
use xtask::mongod;

use crate::chores::{built, cargo};

/// The compiler's name for this platform. Dependencies of other platforms are not fetched.
fn host() -> Result<String> {
    let version = std::process::Command::new("rustc").arg("-vV").output()?;
    let version = String::from_utf8(version.stdout)?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("rustc does not name its host")?.to_owned())
}

/// Fetches dependencies, compiles and runs the demo, and prints how long each step took.
#[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
pub fn run() -> Result<()> {
    let mut times = Vec::new();
    let mut timed = |what: &str, step: &dyn Fn() -> Result<()>| -> Result<()> {
        let began = Instant::now();
        step()?;
        times.push(format!("{what} {} s", began.elapsed().as_secs()));
        Ok(())
    };
    timed("fetching", &|| {
        mongod::install(&mongod::default_release())?;
        cargo(&["fetch", "--locked", "--target", &host()?]).run()
    })?;
    // A test is built as well, so that dependencies have the same features as for the tests and are compiled only once.
    timed("compiling", &|| {
        cargo(&[
            "build",
            "--workspace",
            "--bin",
            "headwater",
            "--bin",
            "demo",
            "--test",
            "tidy",
        ])
        .run()
    })?;
    timed("running", &|| built("debug", "demo", &[]).run())?;
    eprintln!("── {}", times.join(", "));
    Ok(())
}
