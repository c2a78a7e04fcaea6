//! Installs programs from conda-forge.
//!
//! Every package is pinned by build and hash in `packages.txt`, libraries included: the installer would otherwise choose the
//! newest ones, and the same server would run with others every month. Only the channel's name is given, so a mirror in the
//! installer's own settings is used.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::cache::{cached, clear, python_package, run};

const CHANNEL: &str = "conda-forge";
/// All three take the same arguments.
const INSTALLERS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// The version of py-rattler, conda's own library, for machines without an installer.
const RATTLER: &str = "0.30.0";

/// A line of `packages.txt`.
struct Package {
    name: &'static str,
    version: &'static str,
    build: &'static str,
    sha256: &'static str,
}

/// Programs that are installed together.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// Groups of `packages.txt`. The first package of the first group has the programs, and names the bundle.
    pub groups: &'static [&'static str],
    /// The programs that are kept.
    pub programs: &'static [&'static str],
}

impl Bundle {
    /// The version of the package that has the programs.
    pub fn version(&self) -> Result<&'static str> {
        Ok(self.packages()?[0].version)
    }

    /// Returns the directory of the programs, and installs them first if necessary.
    pub fn install(&self) -> Result<PathBuf> {
        let packages = self.packages()?;
        let home = cached(packages[0].name, packages[0].version, |draft| {
            ensure!(
                cfg!(all(target_os = "linux", target_arch = "x86_64")),
                "the test servers are pinned for Linux on x86-64 only"
            );
            let work = draft.join("conda");
            let prefix = work.join("prefix");
            create(&packages, &prefix, &work.join("downloads"))?;
            require_pinned(&packages, &prefix)?;
            self.keep_programs_and_libraries(&prefix, draft)?;
            clear(&work)
        })?;
        Ok(home.join("bin"))
    }

    fn packages(&self) -> Result<Vec<Package>> {
        let mut packages = Vec::new();
        for group in self.groups {
            let title = format!("[{group}]");
            let lines = include_str!("conda/packages.txt")
                .lines()
                .skip_while(|line| *line != title);
            let before = packages.len();
            for line in lines.skip(1).take_while(|line| !line.is_empty()) {
                let [name, version, build, sha256] = line.split(' ').collect::<Vec<_>>()[..] else {
                    bail!("a line of packages.txt must have four words: {line}");
                };
                packages.push(Package {
                    name,
                    version,
                    build,
                    sha256,
                });
            }
            ensure!(packages.len() > before, "packages.txt has no group {title}");
        }
        Ok(packages)
    }

    /// The programs look for their libraries in `../lib`, so they run wherever `home` is moved.
    fn keep_programs_and_libraries(&self, prefix: &Path, home: &Path) -> Result<()> {
        fs::create_dir_all(home.join("bin"))?;
        fs::create_dir_all(home.join("lib"))?;
        for program in self.programs {
            fs::rename(prefix.join("bin").join(program), home.join("bin").join(program))
                .with_context(|| format!("the packages hold no {program}"))?;
        }
        for entry in fs::read_dir(prefix.join("lib")).into_iter().flatten() {
            let entry = entry?;
            let is_directory_of_program = self.programs.iter().any(|program| entry.file_name() == *program);
            if is_directory_of_program || entry.file_name().to_string_lossy().contains(".so") {
                fs::rename(entry.path(), home.join("lib").join(entry.file_name()))?;
            }
        }
        Ok(())
    }
}

/// Installs exactly these packages into a new prefix.
fn create(packages: &[Package], prefix: &Path, downloads: &Path) -> Result<()> {
    let mut command = match INSTALLERS.into_iter().find(|name| is_installed(name)) {
        Some(installer) => {
            let mut command = Command::new(installer);
            command.args([
                "create",
                "--yes",
                "--no-deps",
                "--override-channels",
                "--channel",
                CHANNEL,
            ]);
            // Downloads would otherwise stay in the user's home.
            command.arg("--prefix").arg(prefix).env("CONDA_PKGS_DIRS", downloads);
            command
        }
        None => {
            let mut command = Command::new("python3");
            command
                .args(["-c", include_str!("conda/install.py"), CHANNEL])
                .args([prefix, downloads]);
            command.env("PYTHONPATH", python_package("py-rattler", RATTLER)?);
            command
        }
    };
    for Package {
        name,
        version,
        build,
        sha256,
    } in packages
    {
        command.arg(format!("{name}[version='=={version}',build={build},sha256={sha256}]"));
    }
    run(
        &mut command,
        "check that this machine reaches conda-forge or its mirror",
    )
}

/// Not every installer honours a hash in a request. Each checks a file against the hash that it then records, so that record
/// must equal the pin.
fn require_pinned(packages: &[Package], prefix: &Path) -> Result<()> {
    for Package {
        name,
        version,
        build,
        sha256,
    } in packages
    {
        let record = fs::read(prefix.join(format!("conda-meta/{name}-{version}-{build}.json")));
        let record: Value = serde_json::from_slice(&record.with_context(|| format!("{name} was not installed"))?)?;
        let found = &record["sha256"];
        ensure!(
            found == sha256,
            "{name} {version} has the SHA-256 {found}, but {sha256} is pinned"
        );
    }
    Ok(())
}

fn is_installed(program: &str) -> bool {
    let mut command = Command::new(program);
    command.arg("--version").stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_with_another_hash_is_rejected() {
        let prefix = tempfile::tempdir().unwrap();
        fs::create_dir(prefix.path().join("conda-meta")).unwrap();
        fs::write(prefix.path().join("conda-meta/a-1-b.json"), r#"{"sha256": "01"}"#).unwrap();
        let check = |name, sha256| {
            require_pinned(
                &[Package {
                    name,
                    version: "1",
                    build: "b",
                    sha256,
                }],
                prefix.path(),
            )
        };
        check("a", "01").unwrap();
        assert!(check("a", "02").unwrap_err().to_string().contains("02 is pinned"));
        assert!(check("c", "01").unwrap_err().to_string().contains("not installed"));
    }
}
