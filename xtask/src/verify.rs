//! `cargo xtask verify`: checks everything that must hold before a change is shared.

use anyhow::Result;

use crate::chores::{cargo, has};

/// Checks formatting, lints, house rules, tests, documentation, licences and advisories; the quick ones first.
pub fn run() -> Result<()> {
    cargo(&["fmt", "--all", "--check"]).run()?;
    // Like every command below, this one selects the workspace: with another choice of packages, cargo would compile
    // dependencies again.
    cargo(&["test", "--workspace", "--test", "tidy"]).run()?;
    crate::console::check()?;
    cargo(&["clippy", "--workspace", "--all-targets", "--", "--deny", "warnings"]).run()?;
    cargo(&["doc", "--workspace", "--no-deps", "--document-private-items"])
        // This variable replaces the flags of `.cargo/config.toml`, so they are repeated. Links to private items work, since
        // those are documented as well.
        .with(
            "RUSTDOCFLAGS",
            "--cfg tokio_unstable --deny warnings --allow rustdoc::private_intra_doc_links",
        )
        .run()?;
    crate::test::run(false)?;
    if has("deny") {
        cargo(&["deny", "check"]).run()
    } else {
        eprintln!("skipped: `cargo deny check`, since cargo-deny is not installed");
        Ok(())
    }
}
