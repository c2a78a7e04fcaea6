//! The genuine mongorestore, from conda-forge.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::conda::{self, Package};
use crate::mongod::{cache_folder, clear};

/// The version that it reports.
pub const VERSION: &str = "100.13.0";

pub(crate) const PACKAGE: Package = (
    "mongo-tools-100.13.0-ha770c72_0",
    "7657ddc595d8c85ae9c393c8672b394da3a9b1cb3a5a991e754a40da300c06d4",
);

/// The installed mongorestore, if there is one.
pub fn installed() -> Result<Option<PathBuf>> {
    let program = cache_folder()?.join("tools").join(VERSION).join("bin/mongorestore");
    Ok(program.is_file().then_some(program))
}

/// Returns the installed mongorestore, and installs it into the cache first if necessary.
pub fn install() -> Result<PathBuf> {
    let tools = cache_folder()?.join("tools");
    fs::create_dir_all(&tools).with_context(|| format!("cannot make {}", tools.display()))?;
    let lock = File::create(tools.join(".lock"))?;
    lock.lock().context("cannot lock the cache of tools")?;
    if let Some(there) = installed()? {
        return Ok(there);
    }
    let home = tools.join(VERSION);
    eprintln!("installing mongorestore {VERSION} into {}", home.display());
    let draft = tools.join(format!(".draft-{VERSION}"));
    // An interrupted attempt may have left files there.
    clear(&draft)?;
    fs::create_dir_all(&draft)?;
    conda::unpack([&PACKAGE], &["mongorestore"], &draft).context("cannot get mongorestore")?;
    fs::rename(&draft, &home).with_context(|| format!("cannot rename to {}", home.display()))?;
    installed()?.context("the installed mongorestore vanished")
}
