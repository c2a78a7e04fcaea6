//! Data that released versions of Headwater stored, in `tests/fixtures/format-N/`. Every later version must be able to open
//! them.
//!
//! A fixture is a folder with all files of its daemons (`NAME.tar.zst`), and a description of its contents (`NAME.json`,
//! [`Facts`]). `cargo xtask fixtures` creates them: it runs the scenarios in [`make`] with the `headwater` of the release and
//! real mongods. The tests of `releases` open them with the present program.

pub mod answers;
pub mod archive;
pub mod make;
pub mod open;
pub mod site;
pub mod sums;
pub mod target;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xtask::builds::RELEASES;

pub use site::{Site, Start};
pub use sums::Sum;

/// The description of a fixture.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Facts {
    /// The commit whose `headwater` wrote it.
    pub commit: String,
    /// The version of its source servers.
    pub mongod: String,
    /// How to start its daemons.
    pub starts: Vec<Start>,
    /// What can be restored from it.
    pub known: Vec<Known>,
    /// The same for deployments in the trash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trashed: Vec<Known>,
    /// Commands with their output. Fields that change even between two runs of the release itself are left out.
    pub answers: BTreeMap<String, Value>,
}

/// The contents of a deployment at one instant, read from its source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Known {
    /// The deployment.
    pub name: String,
    /// The instant, in the form that `restore --at` accepts.
    pub at: String,
    /// Collections and views by `db.collection`.
    pub collections: BTreeMap<String, Sum>,
}

/// One fixture.
#[derive(Clone, Debug)]
pub struct Fixture {
    /// The name of its files, without their extensions.
    pub name: String,
    /// The format that its release writes.
    pub format: u32,
    archive: PathBuf,
    facts: PathBuf,
}

impl Fixture {
    /// A fixture of a format, which may not exist yet.
    pub fn named(format: u32, name: &str) -> Fixture {
        let folder = folder(format);
        Fixture {
            name: name.to_owned(),
            format,
            archive: folder.join(format!("{name}.tar.zst")),
            facts: folder.join(format!("{name}.json")),
        }
    }

    /// The fixtures of this name, one of each release that has it.
    pub fn of_every_release(name: &str) -> impl Iterator<Item = Fixture> {
        Fixture::all().filter(move |fixture| fixture.name == name)
    }

    /// All fixtures of all releases.
    pub fn all() -> impl Iterator<Item = Fixture> {
        let of_format = |format| make::names(format).map(move |name| Fixture::named(format, name));
        RELEASES.iter().map(|release| release.format).flat_map(of_format)
    }

    /// Reads its description.
    pub fn facts(&self) -> Result<Facts> {
        let text = std::fs::read_to_string(&self.facts);
        let text = text.with_context(|| format!("cannot read {}", self.facts.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} cannot be read", self.facts.display()))
    }

    /// Unpacks its files into a folder.
    pub fn unpack(&self, folder: &Path) -> Result<()> {
        archive::unpack(&self.archive, folder)
    }

    /// Replaces its files by those in a folder.
    pub fn pack(&self, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(self::folder(self.format))?;
        archive::pack(folder, &self.archive)
    }

    /// Replaces its description.
    pub fn describe(&self, facts: &Facts) -> Result<()> {
        let text = serde_json::to_string_pretty(facts)? + "\n";
        Ok(std::fs::write(&self.facts, text)?)
    }
}

fn folder(format: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/format-{format}"))
}
