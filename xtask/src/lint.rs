//! `cargo xtask lint` and `cargo xtask deny`: the checks that run no test.

use anyhow::Result;

use crate::chores::{cargo, plugin, program};

/// Checks format, workflows, lints, types and documentation; the quick ones first.
pub fn run() -> Result<()> {
    cargo(&["fmt", "--all", "--check"]).run()?;
    // Its optional checkers are not pinned, so they would make the result depend on the machine.
    program(xtask::tools::program("actionlint")?, &["-shellcheck=", "-pyflakes="]).run()?;
    crate::console::check()?;
    // Every command selects the workspace: with another choice of packages, cargo would compile dependencies again.
    cargo(&[
        "clippy",
        "--workspace",
        "--all-targets",
        "--quiet",
        "--",
        "--deny",
        "warnings",
    ])
    .run()?;
    cargo(&["doc", "--workspace", "--no-deps", "--document-private-items", "--quiet"])
        // This variable replaces the flags of `.cargo/config.toml`, so they are repeated. Links to private items work, since
        // those are documented as well.
        .with(
            "RUSTDOCFLAGS",
            "--cfg tokio_unstable --deny warnings --allow rustdoc::private_intra_doc_links",
        )
        .run()
}

/// Runs these checks of `cargo deny`, or all.
pub fn deny(checks: &[String]) -> Result<()> {
    let arguments: Vec<&str> = ["check"].into_iter().chain(checks.iter().map(String::as_str)).collect();
    plugin("deny", &arguments)?.run()
}
