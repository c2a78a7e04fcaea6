//! `cargo xtask test`: runs every test, after installing everything that the tests need.

use anyhow::Result;
use xtask::{azure_double, builds, mongod, s3_double, tools};

use crate::chores::{cargo, has};

/// Installs mongods, builds the program, and runs the tests of all crates, of the documentation and of the console.
///
/// `matrix` adds every known version of mongod for the tests that are meant for all of them, the tests that need the genuine
/// mongorestore, the emulator of Azure or the binary of release 0.1.0, and the long variants of others.
pub fn run(matrix: bool) -> Result<()> {
    let versions: Vec<&str> = if matrix {
        mongod::RELEASES.iter().map(|release| release.version).collect()
    } else {
        mongod::DEFAULT_VERSIONS.to_vec()
    };
    for version in &versions {
        mongod::install(version)?;
    }
    s3_double::install()?;
    if matrix {
        tools::install()?;
        azure_double::install()?;
        builds::headwater_at(builds::RELEASE_0_1_0)?;
    }
    // The same packages are selected as for the tests, so that dependencies are compiled only once.
    cargo(&["build", "--workspace", "--bins", "--tests"]).run()?;
    // Many tests wait for servers, so one more than there are cores keeps the cores busy.
    let threads = (std::thread::available_parallelism()?.get() + 1).to_string();
    let tests = if has("nextest") {
        let profile = if matrix {
            "matrix"
        } else if std::env::var_os("CI").is_some() {
            "ci"
        } else {
            "default"
        };
        cargo(&[
            "nextest",
            "run",
            "--workspace",
            "--profile",
            profile,
            "--test-threads",
            &threads,
            "--run-ignored",
            if matrix { "all" } else { "default" },
        ])
    } else {
        cargo(&["test", "--workspace", "--lib", "--bins", "--tests"])
    };
    let tests = tests.with("HEADWATER_MONGOD_VERSIONS", versions.join(","));
    let tests = if matrix {
        tests.with("HEADWATER_LONG", "1")
    } else {
        tests
    };
    tests.run()?;
    crate::api::schemas().run()?;
    cargo(&["test", "--workspace", "--doc"]).run()?;
    // Last, so that a warning about skipped tests stays on the screen.
    crate::console::test(matrix)
}
