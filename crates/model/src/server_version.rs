//! The versions of MongoDB: their one parser, which of them this release supports as sources, and how far each was tested.
//! `docs/reference/versions.md` has the same table for users, with what was run.

use Support::{FromSourceCode, Tested, Unknown};

/// The version of a server, or its feature compatibility version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerVersion {
    /// 6 of 6.0.5
    pub major: u32,
    /// 0 of 6.0.5
    pub minor: u32,
    /// 5 of 6.0.5. A feature compatibility version has none.
    pub patch: Option<u32>,
}

impl ServerVersion {
    /// Reads a version such as `6.0.5`, `8.0.4-rc1` or `9.0`. A suffix is ignored.
    pub fn parse(text: &str) -> Option<ServerVersion> {
        let without_suffix = text.split(['-', '+']).next()?;
        let mut numbers = without_suffix.split('.').map(|number| number.parse().ok());
        Some(ServerVersion {
            major: numbers.next()??,
            minor: numbers.next()??,
            patch: numbers.next().flatten(),
        })
    }
}

/// How it is known that a series of MongoDB is supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// Backups and restores of its servers were tested.
    Tested,
    /// The source code of its servers was read; none of them was run.
    FromSourceCode,
    /// It is not known: the series is older or newer than all others, or was never a release for everybody.
    Unknown,
}

impl Support {
    /// The mark that commands, the API and `docs/reference/versions.md` show.
    pub fn text(self) -> &'static str {
        match self {
            Tested => "tested",
            FromSourceCode => "known from its source",
            Unknown => "unknown",
        }
    }
}

/// The series that are known, oldest first: the first two numbers of their versions, the support of replica sets, and that
/// of sharded clusters.
const SERIES: [((u32, u32), Support, Support); 9] = [
    ((4, 4), Tested, FromSourceCode),
    ((5, 0), Tested, FromSourceCode),
    ((6, 0), Tested, Tested),
    ((7, 0), Tested, Tested),
    ((8, 0), Tested, Tested),
    ((8, 1), FromSourceCode, FromSourceCode),
    ((8, 2), FromSourceCode, FromSourceCode),
    ((8, 3), Tested, Tested),
    ((9, 0), FromSourceCode, FromSourceCode),
];

/// How far a version such as `8.0.23` or `9.0` is supported. Text that is no version gives `None`: after a recovery from
/// the store, the version is not known until an agent reports it.
pub fn support(version: &str, is_sharded: bool) -> Option<Support> {
    let series = series(version)?;
    Some(match SERIES.iter().find(|(known, ..)| *known == series) {
        Some((_, _, of_clusters)) if is_sharded => *of_clusters,
        Some((_, of_sets, _)) => *of_sets,
        None => Unknown,
    })
}

/// The first two numbers of a version such as `8.0.23` or `9.0`.
pub fn series(version: &str) -> Option<(u32, u32)> {
    ServerVersion::parse(version).map(|version| (version.major, version.minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_two_or_three_numbers_and_any_suffix() {
        let numbers = |text| ServerVersion::parse(text).map(|version| (version.major, version.minor, version.patch));
        for text in ["8.0.14", "8.0.14-rc1", "8.0.14+ent", "8.0.14-5.1"] {
            assert_eq!(numbers(text), Some((8, 0, Some(14))), "{text}");
        }
        for text in ["9.0", "9.0-rc0", "9.0-1"] {
            assert_eq!(numbers(text), Some((9, 0, None)), "{text}");
        }
        for text in ["", "6", "6.x.5", "v6.0.5", "unknown"] {
            assert_eq!(numbers(text), None, "{text}");
        }
    }

    #[test]
    fn a_version_has_the_mark_of_its_series() {
        for (version, wanted) in [
            ("6.0.5", Tested),
            ("8.0.23", Tested),
            ("8.0.4-rc1", Tested),
            ("8.2.1", FromSourceCode),
            ("9.0", FromSourceCode),
            ("9.0-rc0", FromSourceCode),
            ("4.2.6", Unknown),
            ("7.3.1", Unknown),
            ("9.1.0", Unknown),
            ("80.0.1", Unknown),
        ] {
            assert_eq!(support(version, false), Some(wanted), "{version}");
        }
        assert_eq!(support("5.0.4", true), Some(FromSourceCode));
        assert_eq!(support("unknown", false), None);
    }

    #[test]
    fn the_page_for_users_has_the_same_series() {
        let page = include_str!("../../../docs/reference/versions.md");
        let rows = page.lines().filter_map(|line| {
            let mut cells = line.trim_matches('|').split('|').map(str::trim);
            Some((series(cells.next()?)?, cells.next()?, cells.next()?))
        });
        let wanted = SERIES.map(|(series, of_sets, of_clusters)| (series, of_sets.text(), of_clusters.text()));
        assert_eq!(rows.collect::<Vec<_>>(), wanted);
    }
}
