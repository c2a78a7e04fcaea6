//! Checks that an earlier build refuses a folder of the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest::{SHA256, digest};

use super::builds::Builds;
use crate::three_daemons::ThreeDaemons;

/// Digests of all files in a folder.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Whether a change of this file has no meaning: logs of processes; `snap.*`, in which sled records at each start where the
/// pages of its log are; and `.tmp`, in which every process that opens a store has a folder for unfinished files.
fn is_left_out(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".log") || name.starts_with("snap.") || name == ".tmp"
}

fn files(folder: &Path) -> Result<Files> {
    let mut found = Files::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let path = entry?.path();
            if is_left_out(&path) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else {
                found.insert(path.clone(), digest(&SHA256, &std::fs::read(&path)?).as_ref().to_vec());
            }
        }
    }
    Ok(found)
}

fn differences(before: &Files, after: &Files) -> Vec<PathBuf> {
    let names = before.keys().chain(after.keys());
    let changed = names.filter(|name| before.get(*name) != after.get(*name));
    let changed: BTreeSet<_> = changed.cloned().collect();
    changed.into_iter().collect()
}

/// The contents of a folder before an earlier build is started there.
#[derive(Debug)]
pub struct Untouched {
    folder: PathBuf,
    files: Files,
}

impl Untouched {
    /// Reads all files. No process may use the folder.
    pub fn of(folder: &Path) -> Result<Untouched> {
        Ok(Untouched {
            folder: folder.to_owned(),
            files: files(folder)?,
        })
    }

    /// Checks that the earlier build ended at once, reported that it is too old, and changed no file.
    pub fn after(self, started: Result<()>) -> Result<()> {
        let Err(refused) = started else {
            bail!("the earlier build runs on the folder of an upgraded daemon");
        };
        let message = format!("{refused:#}");
        ensure!(
            message.contains("upgrade it") || message.contains("or newer"),
            "the earlier build does not say that it is too old: {message}"
        );
        let changed = differences(&self.files, &files(&self.folder)?);
        ensure!(changed.is_empty(), "the earlier build changed {changed:?}");
        Ok(())
    }
}

/// Stops every daemon, and starts the earlier build with the folder of an upgraded one, which it must refuse. Then restarts
/// the cluster.
pub async fn old_build_is_refused(trio: &mut ThreeDaemons, binaries: &Builds, daemon: usize) -> Result<()> {
    for number in 0..trio.daemons() {
        trio.daemon(number)?.stop().await?;
    }
    let untouched = Untouched::of(trio.commands().folder())?;
    trio.upgrade_daemon(daemon, &binaries.old)?;
    untouched.after(trio.start_daemon(daemon).await)?;
    trio.upgrade_daemon(daemon, &binaries.new)?;
    for number in 0..trio.daemons() {
        trio.start_daemon(number)
            .await
            .context("after the earlier build was refused")?;
    }
    trio.until_whole().await
}
