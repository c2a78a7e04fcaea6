//! `cargo xtask fixtures`: lets a released `headwater` write its files, with which tests check that later versions can open
//! them.

use anyhow::{Context, Result};
use xtask::builds::{self, RELEASES};

use crate::chores;

/// Creates all fixtures, or the named ones. With `ask_again`, only the expected answers beside them are written again.
pub fn make(format: u32, ask_again: bool, names: &[String]) -> Result<()> {
    let release = RELEASES.iter().find(|release| release.format == format);
    let release = release.with_context(|| format!("no release writes format {format}"))?;
    let (released, format) = (builds::headwater_at(release.commit)?, format.to_string());
    let arguments: Vec<&str> = [release.commit, &format]
        .into_iter()
        .chain(ask_again.then_some("--ask-again"))
        .chain(names.iter().map(String::as_str))
        .collect();
    chores::harness("dev", "fixtures", &arguments)?
        .with("HEADWATER_BIN", released.display().to_string())
        .with("HEADWATER_MONGODB", release.mongodb)
        .run()
}
