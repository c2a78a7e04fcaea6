//! Snapshots of the errors of common mistakes.

use super::assert_snapshot;
use crate::cli::{Cli, run};

/// Each fails before it contacts a server.
const MISTAKES: [&str; 16] = [
    "restore shop --at yesterday-ish --to-dir DIR/dump",
    "restore shop --at latest --to-dir DIR/dump --ns-include shop",
    "restore shop --at latest --to-dir DIR/dump --ns-rename a.*=b.c",
    "restore shop --at latest --to-archive DIR/key --service http://127.0.0.1:1 --key-file DIR/key",
    "deployment stop a/b",
    "schedule set shop --interval often",
    "status --output csv",
    "status --service ftp://backup1",
    "status --service http://127.0.0.1:1 --key-file DIR/missing",
    "status --service http://127.0.0.1:1 --key-file DIR/two-keys",
    "agent --scans 0",
    "daemon --dir DIR/node --listen nowhere",
    "daemon --dir DIR/node --store ftp://backups",
    "daemon --dir DIR/node --config DIR/misspelled.yaml",
    "daemon --dir DIR/node --config DIR/invalid.yaml",
    "explain exit 3",
];

#[test]
fn errors_of_commands_match_their_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    for (name, contents) in [
        ("key", "key\n"),
        ("two-keys", "one\ntwo\n"),
        ("misspelled.yaml", "net:\n  lisen: 127.0.0.1:7480\n"),
        ("invalid.yaml", "snapshots:\n  interval: 5s\n"),
    ] {
        std::fs::write(directory.path().join(name), contents).unwrap();
    }
    let path = directory.path().to_str().unwrap();
    let errors = MISTAKES.map(|mistake| {
        let line = format!("headwater {mistake}");
        let error = match Cli::read(line.split(' ').map(|word| word.replace("DIR", path))) {
            Ok(cli) => run(cli).unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        format!("$ {line}\n{}", error.trim_end().replace(path, "DIR"))
    });
    assert_snapshot("errors", &errors.join("\n\n"));
}
