//! The section of a release in the changelog. Pure.

use anyhow::{Context, Result, ensure};

use super::version::Version;

/// The changelog's file.
pub const FILE: &str = "CHANGELOG.md";
const UNRELEASED: &str = " (unreleased)";

/// The changelog in which the first section, which must be unreleased, has become that of this version.
pub fn released(changelog: &str, version: Version) -> Result<String> {
    let first = changelog.lines().find(|line| line.starts_with("## "));
    let heading = first
        .filter(|heading| heading.ends_with(UNRELEASED))
        .with_context(|| format!("{FILE} must begin with a section `## {version}{UNRELEASED}`"))?;

    let changelog = changelog.replacen(heading, &format!("## {version}"), 1);
    section(&changelog, version)?;
    Ok(changelog)
}

/// The section of a version, without its heading.
pub fn section(changelog: &str, version: Version) -> Result<&str> {
    let (_, rest) = changelog
        .split_once(&format!("\n## {version}\n"))
        .with_context(|| format!("{FILE} has no section `## {version}`"))?;
    let section = rest.split_once("\n## ").map_or(rest, |(own, _)| own).trim();
    ensure!(!section.is_empty(), "the section of {version} in {FILE} is empty");
    Ok(section)
}

/// The text with this address before each link into the repository, so that it can be shown elsewhere.
pub fn with_absolute_links(text: &str, files_url: &str) -> String {
    let mut pieces = text.split("](");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        result += "](";
        if !piece.starts_with("https://") && !piece.starts_with("http://") {
            result += files_url.trim_end_matches('/');
            result += "/";
        }
        result += piece;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGELOG: &str = "# Changelog\n\n## 0.6.0 (unreleased)\n\n### Fixed\n\n- New.\n\n## 0.5.0\n\n- Old.\n";

    #[test]
    fn a_release_takes_the_unreleased_section_once() {
        let version = "0.6.1".parse().unwrap();
        assert!(section(CHANGELOG, version).is_err());

        let changelog = released(CHANGELOG, version).unwrap();
        assert_eq!(section(&changelog, version).unwrap(), "### Fixed\n\n- New.");
        assert!(released(&changelog, version).is_err());
        assert!(released("# Changelog\n\n## 0.6.1 (unreleased)\n\n## 0.5.0\n\n- Old.\n", version).is_err());
    }

    #[test]
    fn only_links_into_the_repository_get_its_address() {
        let text = with_absolute_links(
            "[a](docs/a.md#b) and [c](https://c.example)",
            "https://files.example/v1/",
        );
        assert_eq!(
            text,
            "[a](https://files.example/v1/docs/a.md#b) and [c](https://c.example)"
        );
    }
}
