//! A clock that is ahead, for one process.

use anyhow::Result;
use headwater_tests::TestEnvironment;

use super::shop::text;

/// Compiles a library for `LD_PRELOAD` that puts the clock ahead by so many seconds, and returns its path.
pub fn library(env: &TestEnvironment, seconds: u32) -> Result<String> {
    let library = env.new_folder("clock")?.join("clock_ahead.so");
    let code = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/setup/clock_ahead.c");
    xtask::preload::compile(code.as_ref(), &[&format!("AHEAD={seconds}")], &library)?;
    Ok(text(&library)?.to_owned())
}
