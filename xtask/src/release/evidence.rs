//! Whether the records of the matrix prove the sources of the present commit.

use std::fmt;

use anyhow::{Result, bail};

use super::version::{self, MANIFEST, Version};
use crate::matrix::record::{RECORDS, Record};
use crate::repository::Repository;

/// Why a part proves nothing about these sources.
#[derive(Debug)]
enum Gap {
    NeverRun,
    Unreadable,
    Failed,
    Uncommitted,
    UnknownCommit(String),
    /// The first file that has changed since its run.
    Outdated(String),
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gap::NeverRun => write!(formatter, "it has no record"),
            Gap::Unreadable => write!(formatter, "its record is unreadable"),
            Gap::Failed => write!(formatter, "it has failed"),
            Gap::Uncommitted => write!(formatter, "it ran with uncommitted changes"),
            Gap::UnknownCommit(commit) => write!(formatter, "it ran at {commit}, which this clone lacks"),
            Gap::Outdated(path) => write!(formatter, "{path} has changed since it ran"),
        }
    }
}

/// Fails unless each of these parts has passed for the sources of `HEAD`.
pub fn require(repository: &Repository, parts: &[&str]) -> Result<()> {
    let mut lines = String::new();
    let mut to_run = Vec::new();
    for &part in parts {
        if let Some(gap) = gap(repository, part)? {
            lines += &format!("  {part}: {gap}\n");
            to_run.push(part);
        }
    }

    if to_run.is_empty() {
        return Ok(());
    }
    bail!(
        "the matrix has not passed for these sources:\n{lines}Run this, and commit {RECORDS}: cargo xtask test --matrix {}",
        to_run.join(" ")
    )
}

fn gap(repository: &Repository, part: &str) -> Result<Option<Gap>> {
    let Ok(text) = repository.git(&["show", &format!("HEAD:{}", Record::path(part))]) else {
        return Ok(Some(Gap::NeverRun));
    };
    let Some(record) = Record::parse(&text) else {
        return Ok(Some(Gap::Unreadable));
    };

    if !record.has_passed {
        return Ok(Some(Gap::Failed));
    }
    if record.has_changes {
        return Ok(Some(Gap::Uncommitted));
    }
    if repository.git(&["cat-file", "-e", &record.commit]).is_err() {
        return Ok(Some(Gap::UnknownCommit(record.commit)));
    }
    Ok(changed_source(repository, &record.commit)?.map(Gap::Outdated))
}

/// The first file that differs between a commit and `HEAD`, apart from the manual, the records and the version.
fn changed_source(repository: &Repository, commit: &str) -> Result<Option<String>> {
    let text = |commit: &str, path: &str| repository.git(&["show", &format!("{commit}:{path}")]);
    let then = Version::of_manifest(&text(commit, MANIFEST)?)?;
    let now = Version::of_manifest(&text("HEAD", MANIFEST)?)?;

    let differs_only_in_version = |path: &str| match (text(commit, path), text("HEAD", path)) {
        (Ok(old), Ok(new)) => version::files().contains(&path) && version::replaced(path, &old, then, now) == new,
        _ => false,
    };

    // With renames, a source that was moved into the manual would show only its new name.
    let changed = repository.git(&["diff", "--name-only", "--no-renames", "-z", commit, "HEAD"])?;
    let mut sources = changed.split_terminator('\0').filter(|path| is_source(path));
    Ok(sources.find(|path| !differs_only_in_version(path)).map(str::to_owned))
}

/// Whether a file is neither part of the manual nor a record.
fn is_source(path: &str) -> bool {
    let is_manual = path.starts_with("docs/") || (path.ends_with(".md") && !path.contains('/'));
    !is_manual && !path.starts_with(&format!("{RECORDS}/"))
}
