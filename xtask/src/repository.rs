//! Asks git about a checkout.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::chores::workspace;

/// A checkout of the project.
pub struct Repository {
    /// The directory of its top level.
    pub root: PathBuf,
}

impl Repository {
    /// The checkout from which this program was built.
    pub fn own() -> Repository {
        Repository { root: workspace() }
    }

    /// Runs git, and returns its output without the final line break.
    pub fn git(&self, arguments: &[&str]) -> Result<String> {
        let output = Command::new("git").args(arguments).current_dir(&self.root).output();
        let output = output.context("cannot run git")?;
        ensure!(
            output.status.success(),
            "git: {}",
            String::from_utf8_lossy(&output.stderr).trim_end()
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    }

    /// The text of a file in the working tree.
    pub fn read(&self, path: &str) -> Result<String> {
        std::fs::read_to_string(self.root.join(path)).with_context(|| format!("cannot read {path}"))
    }
}
