//! Exit codes of the program. Scripts rely on them, so a number never changes its meaning.

use std::process::ExitCode;

/// How the program ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// The command could not be carried out.
    Failed = 1,
    /// The command line is wrong.
    Usage = 2,
    /// No such deployment, snapshot or restore.
    NotFound = 4,
    /// The target or the present state does not allow it.
    Conflict = 5,
    /// The API key is missing, wrong, or lacks the permission.
    Auth = 6,
    /// No service answers.
    Unreachable = 7,
    /// The requested point in time cannot be restored.
    NotRestorable = 8,
    /// The restored data differ from the backup.
    Verification = 9,
    /// A verification found damage.
    Damaged = 10,
    /// An alert is open.
    Alert = 11,
    /// The target rejected some parts or cannot hold them, or the backup has lost them; everything else was restored.
    /// Or an undo has left conflicts, or damage of its incident.
    Incomplete = 12,
    /// The service is busy or full; the same command may succeed later.
    Retry = 75,
    /// The user interrupted it.
    Interrupted = 130,
}

impl Exit {
    /// All exit codes, in order.
    pub const ALL: [Exit; 14] = [
        Exit::Ok,
        Exit::Failed,
        Exit::Usage,
        Exit::NotFound,
        Exit::Conflict,
        Exit::Auth,
        Exit::Unreachable,
        Exit::NotRestorable,
        Exit::Verification,
        Exit::Damaged,
        Exit::Alert,
        Exit::Incomplete,
        Exit::Retry,
        Exit::Interrupted,
    ];

    /// The number.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Exit::Ok => "ok",
            Exit::Failed => "failed",
            Exit::Usage => "usage",
            Exit::NotFound => "not_found",
            Exit::Conflict => "conflict",
            Exit::Auth => "auth",
            Exit::Unreachable => "unreachable",
            Exit::NotRestorable => "not_restorable",
            Exit::Verification => "verification",
            Exit::Damaged => "damaged",
            Exit::Alert => "alert",
            Exit::Incomplete => "incomplete",
            Exit::Retry => "retry",
            Exit::Interrupted => "interrupted",
        }
    }

    /// The meaning and the fix, for `headwater explain exit`.
    pub fn explanation(self) -> (&'static str, &'static str) {
        match self {
            Exit::Ok => ("The command succeeded.", "No action is needed."),
            Exit::Failed => (
                "The command failed; the error message gives the cause.",
                "Follow the help line of the error. If it has none, check the daemon's log.",
            ),
            Exit::Usage => (
                "The command line, a setting or an input file is invalid, or the command requires confirmation and has no \
                 terminal.",
                "See `headwater COMMAND --help`; pass --yes to confirm from a script.",
            ),
            Exit::NotFound => (
                "Something that the command names does not exist, such as a deployment, snapshot, restore, hold, key or node. \
                 Or the store contains no backup.",
                "See `headwater deployment list`, `headwater snapshot list NAME` or `headwater restores list`.",
            ),
            Exit::Conflict => (
                "The target or the present state does not allow the command. A MongoDB server rejects the login or a write, the \
                 target of a restore is unreachable or unsuitable, a file or collection already exists, other work is in the \
                 way, or a daemon is too old for an option.",
                "The error names the cause. For a server, check the address, the password and the roles in --to-uri; otherwise \
                 see `headwater status`.",
            ),
            Exit::Auth => (
                "Headwater's API key or cluster key is missing, is invalid, or lacks permission. A wrong MongoDB password has \
                 code 5.",
                "Pass --key-file or set HEADWATER_KEY_FILE. The admin key is admin.key in the daemon's directory.",
            ),
            Exit::Unreachable => (
                "No daemon is reachable at the given addresses, or its answer was lost. After a lost answer, the command may \
                 have taken effect.",
                "Start the daemon, or pass its address with --service or HEADWATER_SERVICE.",
            ),
            Exit::NotRestorable => (
                "The requested point in time is not in a restorable range, or a loss has left nothing to restore there.",
                "See `headwater timeline NAME` and choose a point in time within a range.",
            ),
            Exit::Verification => (
                "The restored data does not match the backup; do not use the target.",
                "Make sure that nothing else writes to the target, and restore again.",
            ),
            Exit::Damaged => (
                "A verification or a recovery found damaged, missing or inconsistent backup data.",
                "See `headwater verify status NAME` for what is affected; take a new snapshot, or resync if the head \
                 is damaged.",
            ),
            Exit::Alert => (
                "`headwater status --check` or `headwater doctor` found that something needs attention.",
                "See `headwater status` for the cause, and `headwater alerts list` for when it began.",
            ),
            Exit::Incomplete => (
                "The restore is partial: the target rejected an index, view or option, --skip-damaged skipped lost \
                 documents, or shards share an _id. Everything else was restored. For an undo: the listed conflicts \
                 or other damage of the incident remain, or rows are undecided. For a snapshot: it lacks collections \
                 that were not copied yet. \
                 For build-indexes: some indexes were not built. \
                 For `deployment add`: the source is a standalone server or an unsupported product.",
                "The output lists what is missing and why. For a restore, `headwater restores show ID` lists it again.",
            ),
            Exit::Retry => (
                "The service is busy, starting, without a majority or out of space. Or the store is unreachable, or the live \
                 database of undo, rewind or diff is. An undo or a rewind may have written some documents.",
                "Check any address that the error names, and run the same command again later.",
            ),
            Exit::Interrupted => (
                "The command was interrupted, or its confirmation was declined. A daemon continues a restore to a server; an \
                 undo stops, and a partial dump or data directory is discarded.",
                "For a restore to a server, `headwater restores wait ID` follows it again. Otherwise, repeat the command.",
            ),
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_are_those_documented() {
        let table: Vec<(u8, &str)> = Exit::ALL.iter().map(|exit| (exit.code(), exit.name())).collect();
        let documented = [
            (0, "ok"),
            (1, "failed"),
            (2, "usage"),
            (4, "not_found"),
            (5, "conflict"),
            (6, "auth"),
            (7, "unreachable"),
            (8, "not_restorable"),
            (9, "verification"),
            (10, "damaged"),
            (11, "alert"),
            (12, "incomplete"),
            (75, "retry"),
            (130, "interrupted"),
        ];
        assert_eq!(table, documented);
    }
}
