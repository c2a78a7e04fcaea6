//! Damages files that a node has stored in its own folder.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::Headwater;

/// `None` if the file is gone. A running daemon renames and deletes files between their listing and their use.
pub fn unless_gone<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// All files in the store of this node whose path contains `part`, largest first.
pub fn objects(headwater: &Headwater, part: &str) -> Result<Vec<PathBuf>> {
    fn walk(folder: &Path, found: &mut Vec<(u64, PathBuf)>) -> io::Result<()> {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let Some(metadata) = unless_gone(entry.metadata())? else {
                continue;
            };
            if metadata.is_dir() {
                unless_gone(walk(&entry.path(), found))?;
            } else {
                found.push((metadata.len(), entry.path()));
            }
        }
        Ok(())
    }
    let mut found = Vec::new();
    walk(&headwater.node_folder().join("store"), &mut found)?;
    found.sort();
    let paths = found.into_iter().rev().map(|(_, path)| path);
    Ok(paths.filter(|path| path.to_string_lossy().contains(part)).collect())
}

/// Flips a bit of one byte. `at` gets the length of the file and returns the position.
pub fn flip(file: &Path, at: impl Fn(usize) -> usize) -> Result<()> {
    let mut bytes = std::fs::read(file)?;
    let at = at(bytes.len());
    *bytes.get_mut(at).context("no such byte")? ^= 0x10;
    Ok(std::fs::write(file, bytes)?)
}

/// What a daemon logs when it finds a pack of the deployment `default` damaged or missing.
pub const PACK_IS_DAMAGED: &str = "damage: rs/default/rs0/blocks/";
/// What it logs when it has replaced such a pack.
pub const PACK_IS_REPAIRED: &str = "damage, repaired: rs/default/rs0/blocks/";
