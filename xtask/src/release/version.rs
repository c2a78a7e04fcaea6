//! The version of a release, and the places in the sources that have it. Pure.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, bail};

/// The files that state the version, each with the texts that precede it there. Other mentions, such as "before 0.6.0", stay.
const PLACES: [(&str, &[&str]); 10] = [
    (MANIFEST, &["\nversion = \""]),
    (LOCK_FILE, &["\nversion = \""]),
    ("docs/openapi.json", &["\"version\": \""]),
    ("docs/guides/install.md", &["headwater:"]),
    ("docs/guides/kubernetes.md", &["headwater:", "headwater-drill:"]),
    ("packaging/compose/compose.yaml", &["headwater:"]),
    ("packaging/compose/one-server/compose.yaml", &["headwater:"]),
    (
        "packaging/helm/headwater/Chart.yaml",
        &["\nversion: ", "\nappVersion: "],
    ),
    ("packaging/kubernetes/agents.yaml", &["headwater:"]),
    ("packaging/kubernetes/daemons.yaml", &["headwater:"]),
];
/// The manifest of the workspace.
pub const MANIFEST: &str = "Cargo.toml";
const LOCK_FILE: &str = "Cargo.lock";

/// A version such as 0.6.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    major: u32,
    minor: u32,
    patch: u32,
}

impl Version {
    /// The version of the workspace that has this manifest.
    pub fn of_manifest(manifest: &str) -> Result<Version> {
        let quoted = manifest.lines().find_map(|line| line.strip_prefix("version = "));
        quoted.context("Cargo.toml has no version")?.trim_matches('"').parse()
    }

    /// Whether it is this version, or a later one with the same feature level.
    pub fn continues(self, earlier: Version) -> bool {
        self.major == earlier.major && self.minor == earlier.minor && self.patch >= earlier.patch
    }

    /// The name of its tag.
    pub fn tag(self) -> String {
        format!("v{self}")
    }
}

impl FromStr for Version {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Version> {
        let numbers = text.strip_prefix('v').unwrap_or(text).split('.');
        let numbers: Result<Vec<u32>, _> = numbers.map(str::parse).collect();
        match numbers.as_deref() {
            Ok(&[major, minor, patch]) => Ok(Version { major, minor, patch }),
            _ => bail!("{text:?} is no version; write three numbers, such as 0.6.1"),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// The files that state the version.
pub fn files() -> [&'static str; PLACES.len()] {
    PLACES.map(|(path, _)| path)
}

/// The text of a file with another version.
pub fn replaced(path: &str, text: &str, from: Version, to: Version) -> String {
    let prefixes = PLACES.iter().filter(|(place, _)| *place == path);
    let prefixes: Vec<&str> = prefixes.flat_map(|(_, prefixes)| *prefixes).copied().collect();

    let replace = |paragraph: &str| {
        // A dependency may happen to have our version.
        let is_dependency = path == LOCK_FILE && paragraph.contains("\nsource = ");
        let mut paragraph = paragraph.to_owned();
        for prefix in prefixes.iter().filter(|_| !is_dependency) {
            paragraph = paragraph.replace(&format!("{prefix}{from}"), &format!("{prefix}{to}"));
        }
        paragraph
    };
    text.split_inclusive("\n\n").map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::Repository;

    #[test]
    fn only_three_numbers_are_a_version() {
        assert_eq!("v0.6.1".parse::<Version>().unwrap().tag(), "v0.6.1");
        for wrong in ["", "0.6", "0.6.1.2", "0.6.x", "0.6.1-rc1", "--force"] {
            assert!(wrong.parse::<Version>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn every_listed_file_states_the_version_and_the_packaging_has_no_other_mention() {
        let repository = Repository::own();
        let own = Version::of_manifest(&repository.read(MANIFEST).unwrap()).unwrap();
        let next = Version { patch: 99, ..own };

        for path in files() {
            let text = replaced(path, &repository.read(path).unwrap(), own, next);
            assert!(text.contains(&next.to_string()), "{path}");
            assert!(
                !path.starts_with("packaging/") || !text.contains(&own.to_string()),
                "{path}"
            );
        }
    }

    #[test]
    fn a_dependency_keeps_its_version() {
        let lock = |own: &str| {
            format!(
                "[[package]]\nname = \"ghash\"\nversion = \"0.6.0\"\nsource = \"registry\"\n\n\
                 [[package]]\nname = \"headwater\"\nversion = \"{own}\"\n"
            )
        };
        let text = replaced(
            LOCK_FILE,
            &lock("0.6.0"),
            "0.6.0".parse().unwrap(),
            "0.6.1".parse().unwrap(),
        );
        assert_eq!(text, lock("0.6.1"));
    }
}
