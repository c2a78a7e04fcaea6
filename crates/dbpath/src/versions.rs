//! The feature compatibility versions for which directories are written.

use crate::error::{Error, Result};

/// Each supported feature compatibility version, with the releases of MongoDB that start on such a directory. A row is added only
/// when the tests in `tests/tests/end_to_end/dbpath/` pass for it.
const TESTED: [(&str, &[&str]); 3] = [("7.0", &["7.0", "8.0"]), ("8.0", &["8.0", "8.3"]), ("8.3", &["8.3"])];

/// The releases of MongoDB that start on a directory with this feature compatibility version.
pub fn servers_for(compatibility: &str) -> Result<&'static [&'static str]> {
    let row = TESTED.iter().find(|(tested, _)| *tested == compatibility);
    row.map(|(_, servers)| *servers).ok_or_else(|| Error::Version {
        found: compatibility.to_owned(),
        tested: TESTED.map(|(tested, _)| tested).join(", "),
    })
}
