//! Builds, checks and tests the console, by the scripts in `console/package.json`.

use anyhow::Result;
use clap::Subcommand;
use xtask::mongod;

use crate::chores::{Step, build, program, target, workspace};

/// What `cargo xtask console` can do.
#[derive(Clone, Copy, Subcommand)]
pub enum Chore {
    /// Writes the bundle, which is committed and embedded into the program.
    Build,
    /// Checks format, lints and types, and that the bundle is current.
    Check,
    /// Builds bundle and program, and runs the tests in Chromium.
    Test,
}

/// Runs one of these commands.
pub fn run(chore: Chore) -> Result<()> {
    match chore {
        Chore::Build => script("build")?.run(),
        Chore::Check => check(),
        Chore::Test => build_program().and_then(|()| test(false)),
    }
}

/// Checks format, lints and types, and that the committed bundle is that of the sources.
pub fn check() -> Result<()> {
    script("check")?.run()
}

/// Runs the tests in a browser; with `long`, on 100 000 collections. The program must be built.
pub fn test(long: bool) -> Result<()> {
    let tests = with_servers(script("test")?)?;
    if long { tests.with("HEADWATER_LONG", "1") } else { tests }.run()
}

/// Writes screenshots of every page into `target/screenshots`, and those of the README into `docs/images`.
pub fn screenshots() -> Result<()> {
    build_program()?;
    with_servers(script("screenshots")?)?.run()
}

fn build_program() -> Result<()> {
    script("build")?.run()?;
    if std::env::var_os("HEADWATER_BIN").is_some() {
        return Ok(());
    }
    build("dev", &["headwater"]).run()
}

/// A script of npm. Its packages are installed first, unless they are newer than the lock file.
fn script(name: &str) -> Result<Step<'_>> {
    let modified = |file: &str| workspace().join("console").join(file).metadata().ok()?.modified().ok();
    if modified("node_modules/.package-lock.json") < modified("package-lock.json") {
        program("npm", &["--prefix", "console", "ci"]).run()?;
    }
    Ok(program("npm", &["--prefix", "console", "run", name]))
}

fn with_servers(step: Step<'_>) -> Result<Step<'_>> {
    let mongod = mongod::install(&mongod::default_release())?.join("mongod");
    let built = || target().join("debug/headwater").into_os_string();
    let headwater = std::env::var_os("HEADWATER_BIN").unwrap_or_else(built);
    Ok(step
        .with("HEADWATER_BIN", headwater.to_string_lossy())
        .with("HEADWATER_TEST_MONGOD", mongod.to_string_lossy()))
}
