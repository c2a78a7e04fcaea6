//! `cargo xtask upgrade`: upgrades real daemons from an earlier commit to the present sources.

use std::hash::{BuildHasher, RandomState};

use anyhow::{Context, Result};
use xtask::{builds, mongod};

use crate::chores::harness;

/// The cases: three daemons one after the other, a single one, and three of which one does not answer.
pub const CASES: [&str; 3] = ["rolling", "one", "silent"];

/// Builds what is needed, and runs all cases or only one.
pub fn run(commit: &str, only: Option<&str>, seed: Option<u64>) -> Result<()> {
    let (old, commit) = (builds::headwater_at(commit)?, builds::full_name(commit)?);
    let release = builds::RELEASES.iter().find(|release| release.commit == commit);
    let mongodb = release.map_or_else(mongod::default_release, |release| release.mongodb.to_owned());
    let old = old.to_str().context("the cache folder has a name that is no text")?;
    // The standard library seeds every such state at random, which saves another dependency.
    let seed = seed.unwrap_or_else(|| RandomState::new().hash_one(commit) % 100_000);
    for case in CASES.into_iter().filter(|case| only.is_none_or(|only| only == *case)) {
        harness("dev", "upgrade", &[old, case, &seed.to_string()])?
            .with("HEADWATER_MONGODB", &mongodb)
            .run()?;
    }
    Ok(())
}
