//! Genuine MongoDB servers, one build of each release. Tests use them; they are never shipped.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::conda::Bundle;

/// The releases that can be installed, each with its groups of packages. conda-forge has no 4.4.
pub const RELEASES: [(&str, &[&str]); 5] = [
    ("8.3", &["mongodb-8.3", "runtime", "tls-3"]),
    ("8.0", &["mongodb-8.0", "runtime", "tls-3"]),
    ("7.0", &["mongodb-7.0", "runtime", "tls-3", "unbundled"]),
    ("6.0", &["mongodb-6.0", "runtime", "tls-3", "unbundled"]),
    ("5.0", &["mongodb-5.0", "runtime"]),
];

/// The release that users are most likely to run.
pub const DEFAULT_RELEASE: &str = "8.0";

/// The release for everything that names none: `HEADWATER_MONGODB`, else [`DEFAULT_RELEASE`].
pub fn default_release() -> String {
    let named = std::env::var("HEADWATER_MONGODB").ok();
    named
        .filter(|release| !release.is_empty())
        .unwrap_or_else(|| DEFAULT_RELEASE.to_owned())
}

/// The version of the build of a release, as `buildInfo.version` reports it.
pub fn version(release: &str) -> Result<&'static str> {
    bundle(release)?.version()
}

/// Returns the directory with `mongod` and `mongos` of a release such as `8.0`, and installs them first if necessary.
/// For the default release, `HEADWATER_MONGOD_DIR` can name that directory, as on a platform for which none is pinned.
pub fn install(release: &str) -> Result<PathBuf> {
    match std::env::var_os("HEADWATER_MONGOD_DIR") {
        Some(directory) if !directory.is_empty() && release == default_release() => Ok(directory.into()),
        _ => bundle(release)?.install(),
    }
}

fn bundle(release: &str) -> Result<Bundle> {
    let (_, groups) = RELEASES.iter().find(|(known, _)| *known == release).with_context(|| {
        let known = RELEASES.map(|(known, _)| known).join(", ");
        format!("MongoDB {release} cannot be installed; choose one of {known}")
    })?;
    Ok(Bundle {
        groups,
        programs: &["mongod", "mongos"],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_for_users_names_the_builds_that_are_installed() {
        let page = include_str!("../../docs/reference/versions.md");
        let numbers = page
            .split(|c: char| c != '.' && !c.is_ascii_digit())
            .map(|word| word.trim_end_matches('.'));
        let named: Vec<&str> = numbers.filter(|number| number.split('.').count() == 3).rev().collect();
        assert_eq!(named, RELEASES.map(|(release, _)| version(release).unwrap()));
    }
}
