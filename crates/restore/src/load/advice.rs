//! What to do when a target turns a client away, by the cause. Pure.

use headwater_point::naming::BUCKETS;

use super::target::code;

/// For a login that the target rejects.
pub(super) const WRONG_LOGIN: &str = "check the user name, the password and authSource in the target's address";
/// For the commands that change settings of the server.
pub(super) const SETTINGS: &str = "grant the user the role clusterManager on admin, or leave the settings out";
/// For users and roles.
pub(super) const ACCOUNTS: &str = "grant the user the role restore on admin, or leave the accounts out";
/// Atlas lists neither `restore` nor `dbOwner`.
const EVERYWHERE: &str =
    "the roles restore and readWriteAnyDatabase on admin (on Atlas: readWriteAnyDatabase and dbAdminAnyDatabase)";

/// For rights on the collections of a database.
pub(super) fn database(db: &str) -> String {
    match db {
        "" | "admin" | "config" => format!("grant the user {EVERYWHERE}"),
        db => format!("grant the user the role dbOwner on {db}, or {EVERYWHERE}"),
    }
}

/// For rights on the buckets of time series, which no built-in role of one database has.
pub(super) fn buckets(db: &str) -> String {
    format!(
        "grant the user a role of admin with find, insert, listIndexes, createIndex and dropCollection on the \
         resource {{ db: \"{db}\", system_buckets: \"\" }}, or {EVERYWHERE}"
    )
}

/// For a command that the server rejects as unauthorized, with `message`.
pub(super) fn unauthorized(message: &str, has_login: bool) -> String {
    let db = message
        .split("not authorized on ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next());
    let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
    if !has_login {
        "it requires authentication: add a user to its connection string".to_owned()
    } else if mentions(&["directShardOperations", "sharded cluster improperly"]) {
        "grant the user the role directShardOperations on admin".to_owned()
    } else if mentions(&["{ setDefaultRWConcern", "{ setClusterParameter", "{ setQuerySettings"]) {
        SETTINGS.to_owned()
    } else if mentions(&["{ usersInfo", "{ rolesInfo", "{ _mergeAuthzCollections"]) {
        ACCOUNTS.to_owned()
    } else if mentions(&[BUCKETS]) {
        buckets(db.unwrap_or_default())
    } else {
        database(db.unwrap_or_default())
    }
}

/// The message of any other error, with advice if its code tells the cause.
pub(super) fn refused(error_code: i32, message: &str) -> String {
    let advice = match error_code {
        code::WRITES_BLOCKED => "run setUserWriteBlockMode with global: false at the target",
        code::OUT_OF_DISK => "add space to the target's disk",
        code::OTHER_CASE => "restore under the name that the target has, with --ns-rename",
        _ => return message.to_owned(),
    };
    format!("{message}; {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_follows_from_the_rejected_command() {
        for (command, expected) in [
            ("shop to execute command { insert: \"orders\" }", "dbOwner on shop"),
            (
                "shop to execute command { insert: \"system.buckets.ts\" }",
                "db: \"shop\", system_buckets",
            ),
            ("admin to execute command { setClusterParameter: {} }", "clusterManager"),
            ("admin to execute command { _mergeAuthzCollections: 1 }", "role restore"),
            ("admin to execute command { applyOps: [] }", EVERYWHERE),
        ] {
            let message = format!("not authorized on {command}");
            assert!(unauthorized(&message, true).contains(expected), "{command}");
            assert!(unauthorized(&message, false).contains("add a user"));
        }
    }
}
