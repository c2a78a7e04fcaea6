//! Genuine clients of MongoDB, for the tests of `headwater open`. Each is installed into the cache when it is first used.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::mongod::{cache_folder, clear, run};
use crate::{conda, tools};

const MONGOSH: &str = "2.12.0";
const PYMONGO: &str = "4.20.3";

/// A command that runs `mongodump` or `mongoexport`, from conda-forge.
pub fn database_tool(name: &str) -> Result<Command> {
    let home = cached("tools", tools::VERSION, |draft| {
        conda::unpack([&tools::PACKAGE], &["mongodump", "mongoexport"], draft)
    })?;
    Ok(Command::new(home.join("bin").join(name)))
}

/// A command that runs mongosh, from npm, with its files in `home` and without telemetry or the search for updates.
pub fn mongosh(home: &Path) -> Result<Command> {
    let installed = cached("mongosh", MONGOSH, |draft| {
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--silent",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--prefix",
        ]);
        run(
            npm.arg(draft).arg(format!("mongosh@{MONGOSH}")),
            "are node and npm there?",
        )
    })?;
    let folder = home.join(".mongodb/mongosh");
    fs::create_dir_all(&folder)?;
    fs::write(
        folder.join("config"),
        r#"{"enableTelemetry": false, "updateURL": "", "snippetIndexSourceURLs": ""}"#,
    )?;
    let mut command = Command::new("node");
    command
        .arg(installed.join("node_modules/mongosh/bin/mongosh.js"))
        .env("HOME", home);
    command.env("MONGOSH_FORCE_DISABLE_TELEMETRY_FOR_TESTING", "1");
    Ok(command)
}

/// A command that runs a script of Python with pymongo, from PyPI.
pub fn pymongo(script: &str) -> Result<Command> {
    let home = cached("pymongo", PYMONGO, |draft| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--only-binary=:all:", "--target"]);
        run(
            pip.arg(draft).arg(format!("pymongo=={PYMONGO}")),
            "are python3 and pip there?",
        )
    })?;
    let mut command = Command::new("python3");
    command.args(["-c", script]).env("PYTHONPATH", home);
    Ok(command)
}

/// The folder of a client. If it is missing, `install` fills a draft of it.
fn cached(name: &str, version: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let folder = cache_folder()?.join("clients").join(name);
    fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    let lock = File::create(folder.join(".lock"))?;
    lock.lock().context("cannot lock the cache of clients")?;
    let (home, draft) = (folder.join(version), folder.join(".draft"));
    if !home.is_dir() {
        eprintln!("installing {name} {version} into {}", home.display());
        clear(&draft)?;
        fs::create_dir_all(&draft)?;
        install(&draft)?;
        fs::rename(&draft, &home).with_context(|| format!("cannot rename to {}", home.display()))?;
    }
    Ok(home)
}
