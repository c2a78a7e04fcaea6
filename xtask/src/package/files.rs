//! Files and programs, with errors that name them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs a program, and returns what it prints.
pub fn output(command: &mut Command) -> Result<String> {
    let ended = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(
        ended.status.success(),
        "{command:?} failed:\n{}",
        String::from_utf8_lossy(&ended.stderr)
    );
    Ok(String::from_utf8(ended.stdout)?.trim_end().to_owned())
}

/// Fails before any long work if a program is not installed.
pub fn require(programs: &[&str], cure: &str) -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for program in programs {
        let is_there = std::env::split_paths(&path).any(|folder| folder.join(program).is_file());
        ensure!(is_there, "{program} is not installed: {cure}");
    }
    Ok(())
}

/// Writes a file, and creates its folder.
pub fn write(file: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(file.parent().context("a file has a folder")?)?;
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// Copies a file or a folder, and follows links.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file has a folder")?)?;
    output(Command::new("cp").args(["-RLT", "--preserve=mode"]).args([from, to])).map(drop)
}

/// Removes a folder if it exists.
pub fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    Ok(())
}

/// Gives everything in a folder the usual permissions, whatever the umask is.
pub fn normalize(folder: &Path) -> Result<()> {
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX,g-s"]).arg(folder)).map(drop)
}

/// The entries of a folder by their names.
pub fn list(folder: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        entries.insert(entry.file_name().to_string_lossy().into_owned(), entry.path());
    }
    Ok(entries)
}

/// The checksum of a file, in hexadecimal digits.
pub fn sha256(file: &Path) -> Result<String> {
    let line = output(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
    Ok(line.trim_end_matches([' ', '-']).to_owned())
}
