//! `cargo xtask demo`: builds and runs the demo, the first command for newcomers.

use std::time::Instant;

use anyhow::Result;
use xtask::mongod;

use crate::chores::{Step, build, built, side_by_side};

/// Compiles the demo while MongoDB is downloaded, runs it, and prints how long each step took.
#[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
pub fn run() -> Result<()> {
    let began = Instant::now();
    prepare()?;
    let compiled = began.elapsed();
    play()?;
    let ran = began.elapsed() - compiled;
    eprintln!(
        "── compiling and downloading {} s, running {} s",
        compiled.as_secs(),
        ran.as_secs()
    );
    Ok(())
}

/// Compiles the demo while MongoDB is downloaded.
pub fn prepare() -> Result<()> {
    let compile = compiling_alike(build("dev", &["headwater", "demo"]));
    side_by_side(
        || compile.run(),
        || mongod::install(&mongod::default_release()).map(drop),
    )
}

/// Runs the demo that is built already.
pub fn play() -> Result<()> {
    built("dev", "demo", &[]).run()
}

/// Gives a step of cargo the settings of the demo's build. The files of incremental compilation only pay off after an edit, which a
/// newcomer has not made.
pub fn compiling_alike(step: Step<'_>) -> Step<'_> {
    step.with("CARGO_INCREMENTAL", "0")
}
