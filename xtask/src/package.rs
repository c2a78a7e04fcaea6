//! `cargo xtask package`: makes the packages from the files in `packaging/`, with the tools of Debian.

pub mod check;
mod components;
mod deb;
mod files;
mod image;
mod tree;

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::chores::{cargo, target, workspace};
use files::{copy, output, require, sha256, write};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Users of a package cannot build what it lacks.
const FEATURES: &str = "aws";

/// The options of `cargo xtask package`.
#[derive(clap::Args)]
pub struct Options {
    /// Packages this program instead of building one. The bill of materials assumes that it has the feature `aws`.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Compresses quickly rather than well.
    #[arg(long)]
    fast: bool,
}

/// What all formats are made from.
struct Build {
    /// The folder for the results.
    dist: PathBuf,
    /// The folder for everything in between.
    scratch: PathBuf,
    /// The installed files, with `etc` and `usr`.
    tree: PathBuf,
    /// The time of the last commit in seconds. Every file gets it, so that one program always gives the same packages.
    epoch: String,
    /// The architecture as Debian and OCI name it.
    architecture: String,
    fast: bool,
}

fn dist() -> PathBuf {
    target().join("packages")
}

fn source(name: &str) -> PathBuf {
    workspace().join("packaging").join(name)
}

/// Makes all packages, and prints their sizes.
pub fn run(options: Options) -> Result<()> {
    require(
        &["dpkg-shlibdeps", "rpmbuild", "strip"],
        "apt-get install binutils ca-certificates dpkg-dev rpm",
    )?;
    let binary = match options.binary {
        Some(binary) => binary,
        None => build_program()?,
    };
    let scratch = target().join("packages.scratch");
    let last_commit = |_| {
        output(
            Command::new("git")
                .args(["log", "-1", "--format=%ct"])
                .current_dir(workspace()),
        )
    };
    let build = Build {
        dist: scratch.join("results"),
        tree: scratch.join("tree"),
        scratch,
        epoch: std::env::var("SOURCE_DATE_EPOCH").or_else(last_commit)?,
        architecture: output(Command::new("dpkg").arg("--print-architecture"))?,
        fast: options.fast,
    };
    files::remove(&build.scratch)?;
    fs::create_dir_all(&build.dist)?;
    tree::make(&build, &binary)?;
    copy(&build.program(), &build.result(""))?;
    archive(&build)?;
    deb::make(&build)?;
    rpm(&build)?;
    image::make(&build)?;
    let mut sums = String::new();
    for (name, file) in files::list(&build.dist)? {
        sums += &format!("{}  {name}\n", sha256(&file)?);
        println!("{:6.1} MB  {name}", file.metadata()?.len() as f64 / 1e6);
    }
    write(&build.dist.join("SHA256SUMS"), &sums)?;
    files::remove(&dist())?;
    fs::rename(&build.dist, dist())?;
    println!("The packages are in {}.", dist().canonicalize()?.display());
    files::remove(&build.scratch)
}

/// Builds the program that the packages ship, and returns its path.
pub fn build_program() -> Result<PathBuf> {
    cargo(&[
        "build",
        "--locked",
        "--profile",
        "dist",
        "--bin",
        "headwater",
        "--features",
        FEATURES,
    ])
    .run()?;
    Ok(target().join("dist/headwater"))
}

impl Build {
    fn program(&self) -> PathBuf {
        self.tree.join("usr/bin/headwater")
    }

    fn result(&self, suffix: &str) -> PathBuf {
        self.dist.join(format!("headwater-{VERSION}-linux-{ARCH}{suffix}"))
    }

    fn date(&self, format: &str) -> Result<String> {
        output(Command::new("date").args(["--utc", format, &format!("--date=@{}", self.epoch)]))
    }

    /// A `tar` in `folder` whose result depends on nothing but the content of the files.
    fn tar(&self, archive: &Path, folder: &Path, owner: u32) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--numeric-owner", &format!("--mtime=@{}", self.epoch)]);
        tar.args([format!("--owner={owner}"), format!("--group={owner}")]);
        tar.arg("--file").arg(archive).arg("--directory").arg(folder);
        tar
    }

    /// Replaces a file by one with `.gz`.
    fn gzip(&self, file: &Path) -> Result<()> {
        output(
            Command::new("gzip")
                .arg(if self.fast { "-1n" } else { "-9n" })
                .arg(file),
        )
        .map(drop)
    }
}

/// The `.tar.gz`, which is laid out to be unpacked into `/usr/local`.
fn archive(build: &Build) -> Result<()> {
    let name = format!("headwater-{VERSION}");
    let folder = build.scratch.join(&name);
    copy(&build.tree.join("usr"), &folder)?;
    copy(&build.tree.join("etc/headwater"), &folder.join("share/headwater/etc"))?;
    for (_, unit) in files::list(&folder.join("lib/systemd/system"))? {
        write(
            &unit,
            &fs::read_to_string(&unit)?.replace("=/usr/bin/", "=/usr/local/bin/"),
        )?;
    }
    let file = build.result(".tar");
    output(build.tar(&file, &build.scratch, 0).args(["--create", &name]))?;
    build.gzip(&file)
}

fn rpm(build: &Build) -> Result<()> {
    let definitions = [
        format!("release_version {VERSION}"),
        format!("tree {}", build.tree.display()),
        format!("_topdir {}/rpm", build.scratch.display()),
        format!("_dbpath {}/rpmdb", build.scratch.display()),
        format!("_rpmdir {}", build.dist.display()),
        format!("_rpmfilename headwater-{VERSION}-1.{ARCH}.rpm"),
        format!("_binary_payload {}", if build.fast { "w1.zstdio" } else { "w6.xzdio" }),
        "_buildhost localhost".to_owned(),
        "use_source_date_epoch_as_buildtime 1".to_owned(),
        "clamp_mtime_to_source_date_epoch 1".to_owned(),
    ];
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args(definitions.iter().flat_map(|definition| ["--define", definition]));
    output(
        rpmbuild
            .arg("-bb")
            .arg(source("rpm/headwater.spec"))
            .env("SOURCE_DATE_EPOCH", &build.epoch),
    )
    .map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shipped_program_optimises_every_crate() {
        let manifest = include_str!("../../Cargo.toml");
        let (others, shipped) = manifest.split_once("[profile.dist.package]").unwrap();

        for name in others.lines().filter_map(|line| line.strip_suffix(".opt-level = 0")) {
            assert!(shipped.contains(&format!("\n{name}.opt-level = 3")), "{name}");
        }
    }
}
