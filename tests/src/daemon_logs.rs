//! Finds errors and panics in the logs that daemons and agents wrote during a test.

use std::fs;
use std::path::Path;

use anyhow::Result;

/// A value of `HEADWATER_LOG`: the daemon's default, and every step of its tasks.
pub const VERBOSE_LOG: &str = "info,openraft=warn,openraft::replication=off,openraft::core::raft_core=off,\
                               openraft::core::heartbeat=off,openraft::engine=off,openraft::proposer=off,\
                               openraft::raft::api::management=off,actix_server=warn,headwater_actors=debug";

/// The logs of other programs.
const FOREIGN: [&str; 3] = ["mongod.log", "mongos.log", "minio.log"];

/// An agent reports the state of its source in these words, and tries again. Whether it meets a source that is down, starting or
/// changing its password is a matter of timing; a test fails anyway if the backup does not continue.
const ALWAYS_EXPECTED: [&str; 2] = ["source not reachable", "source refuses"];

/// The lines of all logs below `folder` that report a panic, or an error with none of the expected texts.
pub fn unexpected(folder: &Path, expected: &[&str]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            found.extend(unexpected(&entry.path(), expected)?);
        } else if name.ends_with(".log") && !FOREIGN.contains(&name.as_str()) {
            let log = fs::read(entry.path())?;
            let log = String::from_utf8_lossy(&log);
            let lines = log.lines().filter(|line| is_unexpected(line, expected));
            found.extend(lines.map(|line| format!("{name}: {line}")));
        }
    }
    Ok(found)
}

fn is_unexpected(line: &str, expected: &[&str]) -> bool {
    let is_error = line.split_whitespace().nth(1) == Some("ERROR") || line.contains(r#""level":"ERROR""#);
    line.contains("panicked") || is_error && !expected.iter().chain(&ALWAYS_EXPECTED).any(|text| line.contains(text))
}
