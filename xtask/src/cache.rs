//! The directory outside the tree that keeps installed programs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

/// The cache for everything that is fetched once: `$HEADWATER_CACHE`, else `~/.cache/headwater`.
pub fn cache_folder() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os("HEADWATER_CACHE").filter(|value| !value.is_empty()) {
        return Ok(std::path::absolute(folder)?);
    }
    let home = std::env::var_os("HOME").context("HOME is not set: set HEADWATER_CACHE to a directory for downloads")?;
    Ok(PathBuf::from(home).join(".cache/headwater"))
}

/// Returns the directory `NAME/VERSION` of the cache. If it is missing, `install` fills a draft that is then renamed, so a
/// directory is complete or absent. Blocks; several processes may call it at once.
pub(crate) fn cached(name: &str, version: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let parent = cache_folder()?.join("programs").join(name);
    let (home, draft) = (parent.join(version), parent.join(".draft"));
    if home.is_dir() {
        return Ok(home);
    }
    fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let lock = File::create(parent.join(".lock"))?;
    lock.lock()
        .with_context(|| format!("cannot lock {}", parent.display()))?;
    if !home.is_dir() {
        eprintln!("installing {name} {version} into {}", home.display());
        // An interrupted attempt may have left files there.
        clear(&draft)?;
        fs::create_dir_all(&draft)?;
        install(&draft).with_context(|| format!("cannot install {name} {version}"))?;
        fs::rename(&draft, &home).with_context(|| format!("cannot rename to {}", home.display()))?;
    }
    Ok(home)
}

/// Installs one requirement from PyPI without touching the system's Python. Returns the directory for `PYTHONPATH`.
pub(crate) fn python_package(name: &str, version: &str) -> Result<PathBuf> {
    cached(name, version, |draft| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--only-binary=:all:", "--target"]);
        run(
            pip.arg(draft).arg(format!("{name}=={version}")),
            "it needs Python 3.10 or newer with pip, and PyPI",
        )
    })
}

/// Installs a package from npm. Returns its directory.
pub(crate) fn node_package(name: &str, version: &str) -> Result<PathBuf> {
    let home = cached(name, version, |draft| {
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--silent",
            "--no-audit",
            "--no-fund",
            "--omit=dev",
            "--ignore-scripts",
        ]);
        run(
            npm.arg("--prefix").arg(draft).arg(format!("{name}@{version}")),
            "it needs Node 26 or newer, and the registry of npm",
        )
    })?;
    Ok(home.join("node_modules").join(name))
}

/// Removes a directory if it exists.
pub(crate) fn clear(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot clear {}", folder.display()))
        }
        _ => Ok(()),
    }
}

/// Runs a command, and shows its output only if it fails.
pub(crate) fn run(command: &mut Command, hint: &str) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {program}: {hint}"))?;
    if !output.status.success() {
        bail!(
            "{program} failed: {hint}\n{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}
