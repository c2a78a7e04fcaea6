//! `cargo xtask lint` and `cargo xtask deny`: the checks that run no test.

use anyhow::Result;
use clap::ValueEnum;

use crate::chores::{cargo, plugin, program};

/// A check of `cargo xtask lint`; the quick ones first.
#[derive(Clone, Copy, ValueEnum)]
pub enum Check {
    /// The format of Rust code.
    Format,
    /// The workflows of GitHub.
    Workflows,
    /// Format, lints and types of the console, and that its bundle is current.
    Console,
    /// Clippy on all Rust code, with warnings as errors.
    Clippy,
    /// The documentation of Rust code, with warnings as errors.
    Rustdoc,
}

/// Runs these checks, or all.
pub fn run(checks: &[Check]) -> Result<()> {
    let checks = if checks.is_empty() {
        Check::value_variants()
    } else {
        checks
    };
    checks.iter().try_for_each(|check| check.run())
}

impl Check {
    fn run(self) -> Result<()> {
        // Every command selects the workspace: with another choice of packages, cargo would compile dependencies again.
        match self {
            Check::Format => cargo(&["fmt", "--all", "--check"]).run(),
            // Its optional checkers are not pinned, so they would make the result depend on the machine.
            Check::Workflows => program(xtask::tools::program("actionlint")?, &["-shellcheck=", "-pyflakes="]).run(),
            Check::Console => crate::console::check(),
            Check::Clippy => cargo(&[
                "clippy",
                "--workspace",
                "--all-targets",
                "--quiet",
                "--",
                "--deny",
                "warnings",
            ])
            .run(),
            Check::Rustdoc => cargo(&[
                "doc",
                "--workspace",
                "--no-deps",
                "--document-private-items",
                "--quiet",
                "--keep-going",
            ])
            // This variable replaces the flags of `.cargo/config.toml`, so they are repeated. Links to private items work,
            // since those are documented as well.
            .with(
                "RUSTDOCFLAGS",
                "--cfg tokio_unstable --deny warnings --allow rustdoc::private_intra_doc_links",
            )
            .run(),
        }
    }
}

/// Runs these checks of `cargo deny`, or all.
pub fn deny(checks: &[String]) -> Result<()> {
    let arguments: Vec<&str> = ["check"].into_iter().chain(checks.iter().map(String::as_str)).collect();
    plugin("deny", &arguments)?.run()
}
