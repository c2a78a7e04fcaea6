//! `cargo xtask release`: sets the version and tags a commit whose sources have passed the matrix. It pushes nothing.
//!
//! The pushed tag starts `.github/workflows/release.yml`, which checks the same records again, since anybody can push a tag by hand.

mod changelog;
mod evidence;
#[cfg(test)]
mod tests;
mod version;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use crate::matrix;
use crate::repository::Repository;
use version::MANIFEST;
pub use version::Version;

/// The options of `cargo xtask release`.
#[derive(clap::Args)]
pub struct Options {
    /// The version, such as 0.6.1 [default: that of the workspace]
    version: Option<Version>,
    /// Checks everything and shows the plan, but changes nothing.
    #[arg(long)]
    dry_run: bool,
}

/// What a release commits before it tags.
struct Plan {
    version: Version,
    /// The new texts of the files that change, by their paths.
    files: BTreeMap<&'static str, String>,
}

/// Makes a release of this checkout.
pub fn run(options: Options) -> Result<()> {
    let repository = Repository::own();
    let plan = plan(&repository, &matrix::names(), options.version)?;
    let tag = plan.version.tag();

    println!("Every part of the matrix has passed. The release commits these files, and tags {tag}:");
    for path in plan.files.keys() {
        println!("  {path}");
    }
    if options.dry_run {
        return Ok(());
    }

    carry_out(&repository, &plan)?;
    println!("To publish it: git push --atomic origin HEAD {tag}");
    Ok(())
}

/// Checks the tagged commit, and prints its section of the changelog with links below `files_url`.
pub fn print_notes(tag: &str, files_url: &str) -> Result<()> {
    println!("{}", notes(&Repository::own(), &matrix::names(), tag, files_url)?);
    Ok(())
}

fn plan(repository: &Repository, parts: &[&str], wanted: Option<Version>) -> Result<Plan> {
    let changes = repository.git(&["status", "--porcelain"])?;
    ensure!(changes.is_empty(), "commit or remove these changes first:\n{changes}");

    let present = Version::of_manifest(&repository.read(MANIFEST)?)?;
    let version = wanted.unwrap_or(present);
    ensure!(
        version.continues(present),
        "the sources are those of {present}, so only the last number of the version can rise. The others belong to the feature \
         level: see \"Make a release\" in docs/internals/development.md"
    );
    let tag = version.tag();
    let is_new = repository.git(&["tag", "--list", &tag])?.is_empty();
    ensure!(is_new, "the tag {tag} exists; name a later version");
    evidence::require(repository, parts)?;

    let changelog = changelog::released(&repository.read(changelog::FILE)?, version)?;
    let mut files = BTreeMap::from([(changelog::FILE, changelog)]);
    if version != present {
        for path in version::files() {
            files.insert(path, version::replaced(path, &repository.read(path)?, present, version));
        }
    }
    Ok(Plan { version, files })
}

fn carry_out(repository: &Repository, plan: &Plan) -> Result<()> {
    // Without an identity, the commit would fail after the files have changed.
    repository.git(&["var", "GIT_COMMITTER_IDENT"])?;
    for (path, text) in &plan.files {
        std::fs::write(repository.root.join(path), text)?;
    }

    let subject = format!("Release {}", plan.version);
    let reason = "Every part of the matrix has passed for these sources.";
    repository.git(&["commit", "--all", "--message", &subject, "--message", reason])?;
    repository.git(&["tag", "--annotate", "--message", &subject, &plan.version.tag()])?;
    Ok(())
}

fn notes(repository: &Repository, parts: &[&str], tag: &str, files_url: &str) -> Result<String> {
    let version = Version::of_manifest(&repository.read(MANIFEST)?)?;
    ensure!(
        tag == version.tag(),
        "the tag is {tag}, but the sources are those of {version}; tag with `cargo xtask release`"
    );
    evidence::require(repository, parts)?;

    let changelog = repository.read(changelog::FILE)?;
    let section = changelog::section(&changelog, version)?;
    Ok(changelog::with_absolute_links(section, files_url))
}
