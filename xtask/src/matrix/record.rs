//! The record of the matrix: for each part, the commit and the result of its last run, and the log of a failure.
//!
//! Each part has a file of its own, since the nightly jobs run on different machines.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::chores::{target, workspace};
use crate::repository::Repository;

/// The directory of the records, which are committed.
pub const RECORDS: &str = "tests/matrix";
const WITH_CHANGES: &str = " with changes";

/// The last run of a part.
#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    /// Its result.
    pub has_passed: bool,
    /// The full hash of the commit.
    pub commit: String,
    /// Whether anything but the records differed from that commit.
    pub has_changes: bool,
    /// How long it took.
    pub seconds: u64,
}

impl Record {
    /// The file of a part's record, from the top level of the repository.
    pub fn path(part: &str) -> String {
        format!("{RECORDS}/{part}.txt")
    }

    /// Reads the text of such a file.
    pub fn parse(text: &str) -> Option<Record> {
        let (result, rest) = text.trim_end().split_once(" at ")?;
        let (sources, seconds) = rest.strip_suffix(" s")?.split_once(" in ")?;
        let commit = sources.trim_end_matches(WITH_CHANGES);

        let is_hash = commit.len() >= 40 && commit.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_hash.then_some(Record {
            has_passed: result == "passed",
            commit: commit.to_owned(),
            has_changes: sources.ends_with(WITH_CHANGES),
            seconds: seconds.parse().ok()?,
        })
    }
}

impl fmt::Display for Record {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = if self.has_passed { "passed" } else { "failed" };
        let changes = if self.has_changes { WITH_CHANGES } else { "" };
        writeln!(formatter, "{result} at {}{changes} in {} s", self.commit, self.seconds)
    }
}

/// Runs a part in a process of its own. Returns whether it has passed.
#[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
pub fn run_and_record(part: &str) -> Result<bool> {
    let repository = Repository::own();
    let commit = repository.git(&["rev-parse", "HEAD"])?;
    let changes = repository.git(&["status", "--porcelain", "--", ".", &format!(":!{RECORDS}")])?;

    let logs = target().join("matrix");
    let log = logs.join(format!("{part}.log"));
    fs::create_dir_all(&logs)?;
    fs::create_dir_all(workspace().join(RECORDS))?;

    let began = Instant::now();
    let mut command = Command::new(std::env::args_os().next().context("this program has no name")?);
    command.args(["matrix-part", part]);
    let has_passed = run_logged(command, File::create(&log)?)?;
    if has_passed {
        fs::remove_file(&log)?;
    } else {
        eprintln!("── the log of {part} is {}", log.display());
    }

    let record = Record {
        has_passed,
        commit,
        has_changes: !changes.is_empty(),
        seconds: began.elapsed().as_secs(),
    };
    fs::write(workspace().join(Record::path(part)), record.to_string())?;
    Ok(has_passed)
}

/// A line for each part, with its last result.
pub fn summary(parts: &[&str]) -> String {
    let line = |part: &&str| {
        let record = Repository::own().read(&Record::path(part));
        let record = record.unwrap_or_else(|_| "never run\n".to_owned());
        format!("{part}: {record}")
    };
    parts.iter().map(line).collect()
}

/// Shows the output of a command, and also writes it to `log`. Returns whether the command has succeeded.
fn run_logged(mut command: Command, mut log: impl Write) -> Result<bool> {
    let (mut output, writer) = io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the pipe's writing end, so the output would never end.
    drop(command);

    let mut buffer = [0; 8192];
    loop {
        let length = output.read(&mut buffer)?;
        if length == 0 {
            return Ok(child.wait()?.success());
        }
        io::stderr().write_all(&buffer[..length])?;
        log.write_all(&buffer[..length])?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_both_streams_and_a_failure_is_no_pass() {
        for (code, has_passed) in [(0, true), (3, false)] {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("echo out; echo error >&2; exit {code}")]);

            let mut log = Vec::new();
            assert_eq!(run_logged(command, &mut log).unwrap(), has_passed);
            assert_eq!(log, b"out\nerror\n");
        }
    }
}
