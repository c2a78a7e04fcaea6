//! The genuine programs beside MongoDB's servers. Each is installed into the cache when it is first used.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cache::{node_package, python_package};
use crate::conda::Bundle;

const MONGOSH: &str = "2.14.4";
const PYMONGO: &str = "4.21.0";
const PYMONGOCRYPT: &str = "1.21.4";

const BUNDLES: &[Bundle] = &[
    Bundle {
        groups: &["mongo-tools"],
        programs: &["mongodump", "mongoexport", "mongorestore"],
    },
    Bundle {
        groups: &["minio"],
        programs: &["minio"],
    },
    Bundle {
        groups: &["seaweedfs"],
        programs: &["weed"],
    },
    Bundle {
        groups: &["helm"],
        programs: &["helm"],
    },
    Bundle {
        groups: &["kubectl"],
        programs: &["kubectl"],
    },
    Bundle {
        groups: &["kubernetes"],
        programs: &["kube-apiserver", "kube-controller-manager"],
    },
    Bundle {
        groups: &["etcd"],
        programs: &["etcd"],
    },
    Bundle {
        groups: &["cargo-nextest"],
        programs: &["cargo-nextest"],
    },
    Bundle {
        groups: &["cargo-deny"],
        programs: &["cargo-deny"],
    },
    Bundle {
        groups: &["actionlint"],
        programs: &["actionlint"],
    },
    Bundle {
        groups: &["libfaketime"],
        programs: &["faketime"],
    },
];

/// The path of a program from conda-forge, such as `mongorestore` or `minio`.
pub fn program(name: &str) -> Result<PathBuf> {
    let Some(bundle) = BUNDLES.iter().find(|bundle| bundle.programs.contains(&name)) else {
        anyhow::bail!("no pinned package has {name}");
    };
    Ok(bundle.install()?.join(name))
}

/// The library that shifts the clock of a process with several threads, for `LD_PRELOAD`.
pub fn libfaketime() -> Result<PathBuf> {
    Ok(program("faketime")?.with_file_name("../lib/faketime/libfaketimeMT.so.1"))
}

/// A command that runs mongosh, from npm, with its files in `home` and without telemetry or the search for updates.
pub fn mongosh(home: &Path) -> Result<Command> {
    let installed = node_package("mongosh", MONGOSH)?;
    let folder = home.join(".mongodb/mongosh");
    fs::create_dir_all(&folder)?;
    fs::write(
        folder.join("config"),
        r#"{"enableTelemetry": false, "updateURL": "", "snippetIndexSourceURLs": ""}"#,
    )?;
    let mut command = Command::new("node");
    command.arg(installed.join("bin/mongosh.js")).env("HOME", home);
    command.env("MONGOSH_FORCE_DISABLE_TELEMETRY_FOR_TESTING", "1");
    Ok(command)
}

/// A command that runs a script of Python with pymongo, from PyPI.
pub fn pymongo(script: &str) -> Result<Command> {
    let mut command = Command::new("python3");
    command
        .args(["-c", script])
        .env("PYTHONPATH", python_package("pymongo", PYMONGO)?);
    Ok(command)
}

/// Like [`pymongo`], with MongoDB's library for encrypted fields.
pub fn encrypting_pymongo(script: &str) -> Result<Command> {
    let packages = [
        python_package("pymongo", PYMONGO)?,
        python_package("pymongocrypt", PYMONGOCRYPT)?,
    ];
    let mut command = pymongo(script)?;
    command.env("PYTHONPATH", std::env::join_paths(packages)?);
    Ok(command)
}

/// Python with the packages of a `requirements.txt` that pins each of them.
pub fn python_with(requirements: &str) -> Result<Command> {
    let pinned = requirements.lines().filter_map(|line| line.split_once("=="));
    let packages = pinned
        .map(|(name, version)| python_package(name, version))
        .collect::<Result<Vec<_>>>()?;

    let mut command = Command::new("python3");
    command.arg("-B").env("PYTHONPATH", std::env::join_paths(packages)?);
    Ok(command)
}
