//! `cargo xtask demo`: builds and runs the demo, the first command for newcomers.

use std::time::Instant;

use anyhow::Result;
use xtask::mongod;

use crate::chores::{build, built, side_by_side};

/// Compiles the demo while MongoDB is downloaded, runs it, and prints how long each step took.
#[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
pub fn run() -> Result<()> {
    let began = Instant::now();
    // The files of incremental compilation only pay off in a second build, which a newcomer does not wait for.
    let compile = build("dev", &["headwater", "demo"]).with("CARGO_INCREMENTAL", "0");
    side_by_side(
        || compile.run(),
        || mongod::install(&mongod::default_release()).map(drop),
    )?;
    let compiled = began.elapsed();
    built("dev", "demo", &[]).run()?;
    let ran = began.elapsed() - compiled;
    eprintln!(
        "── compiling and downloading {} s, running {} s",
        compiled.as_secs(),
        ran.as_secs()
    );
    Ok(())
}
