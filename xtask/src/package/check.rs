//! `cargo xtask check-package`: runs the scripts of `packaging/check`.

use anyhow::{Result, ensure};

use super::dist;
use super::files::require;
use crate::chores::harness;

/// The checks, and the programs that each needs.
pub const CHECKS: [(&str, &[&str]); 7] = [
    ("tar", &[]),
    ("lint", &["lintian", "promtool", "jq", "curl"]),
    ("image", &["umoci", "jq"]),
    ("deb", &["debootstrap"]),
    ("rpm", &["debootstrap"]),
    ("boot", &["debootstrap", "qemu-system-x86_64", "mke2fs"]),
    ("git", &["git"]),
];

/// Runs these checks; all, if none is named.
pub fn run(names: &[String]) -> Result<()> {
    let chosen = CHECKS
        .iter()
        .filter(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name));
    for (name, programs) in chosen.clone() {
        ensure!(
            *name == "git" || dist().exists(),
            "there are no packages: run `cargo xtask package` first"
        );
        require(programs, "docs/internals/development.md says where to get it")?;
    }
    for (name, _) in chosen {
        let script = format!("packaging/check/{name}.sh");
        harness("dev", "installed", &[&script])?
            .with("DIST", dist().to_string_lossy())
            .run()?;
    }
    Ok(())
}
