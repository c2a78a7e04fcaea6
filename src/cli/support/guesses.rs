//! Tips for the commands and options that people guess, mostly those of mongodump, mongorestore and pbm.
//!
//! clap suggests a similar spelling, which for these words has another meaning: `--to-dbpath` for `--db`.

use clap::Command;

/// The command that a guess follows, the guesses, and their tip.
#[rustfmt::skip]
const COMMANDS: &[(&str, &[&str], &str)] = &[
    ("headwater", &["backup"], "backups are continuous: `headwater quickstart --uri URI` starts one, and `headwater snapshot take` adds a snapshot"),
    ("headwater", &["dump", "mongodump", "export"], DUMP),
    ("headwater", &["mongorestore", "oplog-replay", "replay"], "`headwater restore --at TIME --to-uri URI` restores a point in time"),
    ("headwater", &["import"], "Headwater cannot import dumps; load them with mongorestore"),
    ("headwater", &["list", "ls", "backups", "snapshots"], "`headwater timeline` lists what can be restored, and `headwater snapshot list` only the snapshots"),
    ("headwater", &["describe-backup"], "use `headwater snapshot show ID`"),
    ("headwater", &["describe-restore"], "use `headwater restores show ID`"),
    ("headwater", &["delete-backup", "delete", "cleanup"], "`headwater snapshot delete` deletes snapshots, and `headwater schedule set` lets them expire"),
    ("headwater", &["cancel-backup", "stop"], "`headwater deployment stop NAME` stops a backup"),
    ("headwater", &["pitr", "delete-pitr"], "the oplog is always stored; `headwater schedule set NAME --window 48h` sets for how long"),
    ("headwater", &["config", "profile"], "`headwater explain settings` prints a settings file, and `headwater schedule set` changes the retention"),
    ("headwater", &["logs", "log", "diagnostic"], "daemons log to standard error; `headwater support bundle` collects their recent lines"),
    ("headwater", &["init", "start", "add"], "`headwater quickstart --uri URI` starts a backup, and `headwater deployment add` adds one to a running daemon"),
    ("headwater", &["version"], "use `headwater --version`"),
    ("snapshot", &["create", "add", "new"], "use `headwater snapshot take`"),
    ("snapshot", &["remove", "rm"], "use `headwater snapshot delete`"),
    ("snapshot", &["restore"], "use `headwater restore --at snapshot:ID --to-uri URI`"),
    ("deployment", &["create", "new"], "use `headwater deployment add`"),
    ("deployment", &["delete", "rm"], "use `headwater deployment remove`"),
    ("deployment", &["start", "resume"], "use `headwater deployment restart`"),
];

const DUMP: &str = "`headwater restore --at latest --to-dir DIR` writes a dump from the backup";

const COLLECTIONS: &[&str] = &[
    "--db",
    "-d",
    "--database",
    "--collection",
    "-c",
    "--nsInclude",
    "--ns",
    "--ns-include",
];
const TIME: &[&str] = &["--time", "--timestamp", "--point-in-time", "--at"];
const SERVER: &[&str] = &["--uri", "--mongodb-uri", "--host", "--port"];
const LOGIN: &[&str] = &[
    "--username",
    "--user",
    "-u",
    "--password",
    "-p",
    "--authenticationDatabase",
];
const COMPRESSION: &[&str] = &["--gzip", "--compression", "--compression-level"];

/// The argument that a command must have, the guesses, and their tip. The first row that fits counts.
#[rustfmt::skip]
const OPTIONS: &[(&str, &[&str], &str)] = &[
    ("keep-newer", COLLECTIONS, "name one collection with --ns-include DB.COLLECTION"),
    ("ns-include", COLLECTIONS, "select a database with --ns-include 'DB.*', or a collection with --ns-include DB.COLLECTION"),
    ("namespace", COLLECTIONS, "name the collection without an option, as DB.COLLECTION"),
    ("ns-exclude", &["--nsExclude", "--excludeCollection", "--excludeCollectionsWithPrefix"], "use --ns-exclude DB.COLLECTION, in which * matches any text"),
    ("ns-rename", &["--nsFrom", "--nsTo", "--ns-from", "--ns-to"], "use --ns-rename FROM=TO, such as 'shop.*=copy.*'"),
    ("at", TIME, "use --at TIME; a time without a zone is local time"),
    ("at", &["--oplogLimit"], "use --at T,I; unlike mongorestore, it includes the entry that you name"),
    ("at", &["--snapshot", "--base-snapshot", "--backup"], "use --at snapshot:ID"),
    ("since", TIME, "give a range with --since TIME and --until TIME"),
    ("since", &["--from", "--to", "--start", "--end"], "give a range with --since TIME and --until TIME"),
    ("from", &["--time", "--at", "--since", "--until"], "give the two points in time with --from TIME and --to TIME"),
    ("to-archive", &["--to", "--target"], "the target is --to-uri URI, --to-dir DIR, --to-archive FILE or --to-dbpath DIR; the time is --at TIME"),
    ("to-archive", &["--out", "-o", "--dir"], "--to-dir DIR writes a dump; only mongorestore reads one"),
    ("to-archive", &["--archive"], "--to-archive FILE writes an archive; only mongorestore reads one"),
    ("to-archive", COMPRESSION, "pipe the archive: --to-archive - | gzip > FILE"),
    ("to-archive", &["--wait", "-w"], "omit it: this command always waits for the restore"),
    ("to-dbpath", &["--dbpath", "--type"], "--to-dbpath DIR writes a data directory, from any backup"),
    ("to-uri", SERVER, "name the server with --to-uri mongodb://HOST:PORT"),
    ("to-uri", LOGIN, "use --to-uri 'mongodb://USER@HOST/?authSource=admin', which asks for the password"),
    ("uri", SERVER, "name the source with --uri mongodb://HOST:PORT"),
    ("uri", LOGIN, "use --uri 'mongodb://USER@HOST/?authSource=admin', which asks for the password"),
    ("with-users", &["--restoreDbUsersAndRoles", "--dumpDbUsersAndRoles", "--with-users-and-roles"], "use --with-users"),
    ("filter", &["--query", "-q"], "use --filter DOCUMENT"),
    ("dry-run", &["--dryRun"], "use --dry-run"),
    ("yes", &["--force", "-f"], "--yes skips the confirmation"),
];

/// Guesses and their tip, in a command that no row of [`OPTIONS`] fits.
#[rustfmt::skip]
const OPTIONS_ELSEWHERE: &[(&[&str], &str)] = &[
    (&["--oplog", "--oplogReplay"], "omit it: Headwater always stores the oplog, and replays it up to the point in time"),
    (COMPRESSION, "omit it: backups are always compressed"),
    (COLLECTIONS, "`headwater deployment update NAME --ns-include 'DB.*'` limits a backup, and `headwater restore` has the same option"),
    (SERVER, "--service URL names the backup server; `headwater deployment add NAME --uri URI` tells it about a database"),
    (&["--archive"], DUMP),
    (&["--out", "-o", "--format"], "--json prints JSON, and `headwater restore --at latest --to-dir DIR` writes a dump"),
    (&["--yes", "-y"], "write it after the name of the command, and only if that command asks for a confirmation"),
];

/// The tip for a subcommand or an option that a command does not have.
pub fn tip(command: &Command, guess: &str) -> Option<&'static str> {
    let has = |name: &str| {
        let mut arguments = command.get_arguments();
        arguments.any(|argument| argument.get_long().unwrap_or(argument.get_id().as_str()) == name)
    };

    let commands = COMMANDS.iter().filter(|(above, ..)| *above == command.get_name());
    let options = OPTIONS.iter().filter(|(needed, ..)| has(needed));
    commands
        .chain(options)
        .map(|(_, guesses, tip)| (*guesses, *tip))
        .chain(OPTIONS_ELSEWHERE.iter().copied())
        .find(|(guesses, _)| guesses.contains(&guess))
        .map(|(_, tip)| tip)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::conventions::every_command;

    #[test]
    fn every_tip_is_given_somewhere_and_names_only_options_that_work_there() {
        let commands = every_command();
        for (_, guesses, wanted) in OPTIONS {
            let mut advised = commands
                .iter()
                .filter(|(_, command)| tip(command, guesses[0]) == Some(*wanted))
                .peekable();
            assert!(advised.peek().is_some(), "{wanted}");

            for (path, command) in advised {
                for flag in wanted.split(' ').filter_map(|word| word.strip_prefix("--")) {
                    assert!(
                        command.get_arguments().any(|one| one.get_long() == Some(flag)),
                        "{path}: {wanted}"
                    );
                }
            }
        }
    }
}
