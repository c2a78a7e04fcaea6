//! The record of the matrix: for each part, the commit and the result of its last run, and the log of a failure.
//!
//! Each part has a file of its own, since the nightly jobs run on different machines.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::chores::{target, workspace};

/// The directory of the records, which are committed.
const RECORDS: &str = "tests/matrix";

fn record_of(part: &str) -> PathBuf {
    workspace().join(RECORDS).join(format!("{part}.txt"))
}

/// Runs a part in a process of its own. Returns whether it has passed.
#[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
pub fn run_and_record(part: &str) -> Result<bool> {
    let sources = sources()?;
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

    let result = if has_passed { "passed" } else { "failed" };
    fs::write(
        record_of(part),
        format!("{result} at {sources} in {} s\n", began.elapsed().as_secs()),
    )?;
    Ok(has_passed)
}

/// A line for each part, with its last result.
pub fn summary(parts: &[&str]) -> String {
    let line = |part: &&str| {
        let record = fs::read_to_string(record_of(part)).unwrap_or_else(|_| "never run\n".to_owned());
        format!("{part}: {record}")
    };
    parts.iter().map(line).collect()
}

/// The commit, and whether anything but the records differs from it.
fn sources() -> Result<String> {
    let commit = git(&["rev-parse", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--", ".", &format!(":!{RECORDS}")])?;
    Ok(if changes.is_empty() {
        commit
    } else {
        format!("{commit} with changes")
    })
}

fn git(arguments: &[&str]) -> Result<String> {
    let output = Command::new("git").args(arguments).current_dir(workspace()).output();
    let output = output.context("cannot run git")?;
    ensure!(
        output.status.success(),
        "git: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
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
