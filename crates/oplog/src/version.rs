//! The version of the source, on which the meaning of a few entries depends.

use std::fmt;
use std::str::FromStr;

use headwater_model::server_version::ServerVersion;

/// A server version, as in `buildInfo.version`. Anything after the three numbers is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceVersion {
    /// 6 of 6.0.5
    pub major: u32,
    /// 0 of 6.0.5
    pub minor: u32,
    /// 5 of 6.0.5
    pub patch: u32,
}

/// The text is not a server version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a server version such as 6.0.5")]
pub struct InvalidVersion(pub String);

impl FromStr for SourceVersion {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        match ServerVersion::parse(text) {
            Some(ServerVersion {
                major,
                minor,
                patch: Some(patch),
            }) => Ok(SourceVersion { major, minor, patch }),
            _ => Err(InvalidVersion(text.to_owned())),
        }
    }
}

impl fmt::Display for SourceVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl SourceVersion {
    /// Whether a replica set that was created with this release logs what full capped collections lose. After an
    /// upgrade, the compatibility decides: [`crate::source::Source::logs_capped_overflow`].
    pub fn logs_capped_overflow(self) -> bool {
        self.major >= 5
    }

    /// Whether the server rounds the size of a capped collection up to a multiple of 256 bytes. A `collMod` logs the size as given.
    pub(crate) fn rounds_capped_size(self) -> bool {
        (self.major, self.minor) < (6, 2)
    }

    /// Whether updates in a user's `applyOps` are upserts by default. Servers from 8.1 on reject that (SERVER-88158)
    /// and log no update of a document that does not exist. So a head that has all documents may learn of 8.1 late, by
    /// the feature compatibility version; an initial sync knows the release from its beginning.
    pub(crate) fn lets_apply_ops_upsert(self) -> bool {
        (self.major, self.minor) < (8, 1)
    }

    /// Whether a `collMod` without `recordPreImages` turns that option off. This is so on 5.0.4 and 6.0.5, but not on
    /// 4.4.2 and 6.0.27; in which release between the last two it changed is not known. Patch 0 means that the patch
    /// release is not known: then the option stays until an update shows that it is off.
    pub(crate) fn coll_mod_resets_pre_images(self) -> bool {
        let is_early_6_0 = (self.major, self.minor) == (6, 0) && (1..27).contains(&self.patch);
        self.major == 5 || is_early_6_0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_with_and_without_a_suffix() {
        for text in ["6.0.5", "6.0.5-rc1", "6.0.5+ent"] {
            assert_eq!(
                text.parse(),
                Ok(SourceVersion {
                    major: 6,
                    minor: 0,
                    patch: 5
                }),
                "{text}"
            );
        }
        for wrong in ["", "6", "6.0", "6.x.5", "v6.0.5"] {
            assert!(wrong.parse::<SourceVersion>().is_err(), "{wrong}");
        }
    }
}
