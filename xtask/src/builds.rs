//! Builds the `headwater` binary of an older commit once and caches it, for tests in which one release continues the work of
//! another.
//!
//! `$HEADWATER_CACHE/builds/<commit>/headwater` is the binary. Compiled dependencies of all commits are shared in
//! `builds/target/`, so that a second commit compiles only the crates of this workspace.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::{cache_folder, clear};

/// A release of Headwater.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The commit that counts as this release.
    pub commit: &'static str,
    /// The format of what it stores.
    pub format: u32,
    /// The release of MongoDB that it is run with: one that it supports.
    pub mongodb: &'static str,
}

/// 0.1.0, 0.2.0, 0.3.0, 0.4.0 and 0.5.0.
pub const RELEASES: [Release; 5] = [
    Release {
        commit: "1ebb938c63ff3b3887251348d9d4bf8a193681a9",
        format: 1,
        mongodb: "6.0",
    },
    Release {
        commit: "69b28caf03a67f35798638bc968a1accef7589a7",
        format: 2,
        mongodb: "8.0",
    },
    Release {
        commit: "0aeb9d7f7c40cfd3cbdddc79fe4c365da5fcdf41",
        format: 3,
        mongodb: "8.0",
    },
    Release {
        commit: "a457edbb498d831185fd4e2208d854cf072dc4d3",
        format: 4,
        mongodb: "8.0",
    },
    Release {
        commit: "9e57c5ca27b714e1c7bcd726c3d6ba31ac610973",
        format: 5,
        mongodb: "8.0",
    },
];

/// The last release.
pub const LATEST: Release = RELEASES[RELEASES.len() - 1];

/// Returns the binary of a commit (anything that `git rev-parse` understands), and builds it first if necessary. That takes
/// many minutes for the first commit. Blocks; several processes may call it at once.
pub fn headwater_at(commit: &str) -> Result<PathBuf> {
    // The profile of tests compiles in a fraction of the time that the release profile takes.
    cached(commit, "dev", "headwater")
}

/// The same with the release profile, for benchmarks.
pub fn optimised_headwater_at(commit: &str) -> Result<PathBuf> {
    cached(commit, "release", "headwater-release")
}

fn cached(commit: &str, profile: &str, file_name: &str) -> Result<PathBuf> {
    let commit = full_name(commit)?;
    let builds = cache_folder()?.join("builds");
    let home = builds.join(&commit);
    let binary = home.join(file_name);
    if binary.is_file() {
        return Ok(binary);
    }
    fs::create_dir_all(&home).with_context(|| format!("cannot make {}", home.display()))?;
    let lock = File::create(builds.join(".lock"))?;
    lock.lock().context("cannot lock the cache of builds")?;
    if binary.is_file() {
        return Ok(binary);
    }
    eprintln!("building headwater of {commit} into {}", home.display());
    let sources = home.join("sources");
    check_out(&commit, &sources)?;
    let target = builds.join("target");
    build(&sources, &target, profile)?;
    let directory = if profile == "dev" { "debug" } else { profile };
    // The binary is copied first and renamed then, so that a binary in the cache is always complete.
    let draft = home.join(".draft");
    fs::copy(target.join(directory).join("headwater"), &draft).context("cargo did not build headwater")?;
    fs::rename(&draft, &binary).with_context(|| format!("cannot rename to {}", binary.display()))?;
    clear(&sources)?;
    Ok(binary)
}

/// The full hash of a commit, which names its folder in the cache.
pub fn full_name(commit: &str) -> Result<String> {
    let wanted = format!("{commit}^{{commit}}");
    let output = git().args(["rev-parse", "--verify", &wanted]).output();
    let output = output.context("cannot run git: is it installed?")?;
    ensure!(
        output.status.success(),
        "git knows no commit {commit} here: in a shallow clone, `git fetch --unshallow` brings it. {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn check_out(commit: &str, sources: &Path) -> Result<()> {
    clear(sources)?;
    fs::create_dir_all(sources)?;
    let archive = sources.with_extension("tar");
    run(git()
        .args(["archive", "--format=tar", "--output"])
        .arg(&archive)
        .arg(commit))?;
    // The files get the present time. If they were older than cargo's last build, cargo would not compile them again.
    run(Command::new("tar")
        .args(["--touch", "-xf"])
        .arg(&archive)
        .arg("-C")
        .arg(sources))?;
    Ok(fs::remove_file(archive)?)
}

fn build(sources: &Path, target: &Path, profile: &str) -> Result<()> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--locked", "--package", "headwater", "--bin", "headwater"])
        .args(["--profile", profile, "--target-dir"])
        .arg(target)
        // The gate's wrappers are for today's code.
        .env_remove("RUSTC_WRAPPER")
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .current_dir(sources);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_set_by_cargo) {
            cargo.env_remove(name);
        }
    }
    run(&mut cargo)
}

/// Whether cargo sets this variable for programs that it runs:
/// <https://doc.rust-lang.org/cargo/reference/environment-variables.html>. If such a program calls cargo and passes them on,
/// cargo takes some for changes and compiles dependencies again.
pub fn is_set_by_cargo(variable: &str) -> bool {
    let exact = [
        "CARGO_MANIFEST_DIR",
        "CARGO_MANIFEST_PATH",
        "CARGO_MANIFEST_LINKS",
        "CARGO_PRIMARY_PACKAGE",
    ];
    exact.contains(&variable) || variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_BIN_")
}

fn git() -> Command {
    let mut git = Command::new("git");
    // Git runs in the root of the workspace: in a folder below, `git archive` would pack that folder only.
    git.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    git
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let status = command.status();
    let status = status.with_context(|| format!("cannot run {program}: is it installed?"))?;
    ensure!(status.success(), "{program} failed; what it printed says why");
    Ok(())
}
