//! What to do when a target turns a client away, by the cause. Pure.

use headwater_mongo::provider::{Provider, SHARED_TIER_ERROR};
use headwater_point_in_time::naming::BUCKETS;

use super::target::code;

/// For a login that the target rejects.
pub(super) const WRONG_LOGIN: &str = "check the user name, the password and authSource in the target's address";
const EVERYWHERE: &str = "the roles restore and readWriteAnyDatabase on admin";
/// Providers offer neither `restore` nor `dbOwner`.
const EVERYWHERE_IF_HOSTED: &str = "the roles readWriteAnyDatabase and dbAdminAnyDatabase";

/// For the commands that change settings of the server.
pub(super) fn settings(provider: Option<Provider>) -> String {
    match provider.map(Provider::name) {
        Some(name) => format!("{name} manages the settings of its servers: omit --with-settings, and set them there"),
        None => "grant the user the role clusterManager on admin, or leave the settings out".to_owned(),
    }
}

/// For the commands that shard a collection and move its chunks.
pub(super) fn sharding(provider: Option<Provider>) -> String {
    match provider {
        Some(provider) => provider.grant("a role that may shard collections and move chunks"),
        None => "grant the user the role clusterManager on admin".to_owned(),
    }
}

/// For users and roles.
pub(super) fn accounts(provider: Option<Provider>) -> String {
    match provider.map(Provider::name) {
        Some(name) => {
            format!("{name} manages users and roles: omit --with-users and --all-users, and create them there")
        }
        None => "grant the user the role restore on admin, or leave the accounts out".to_owned(),
    }
}

/// For a time series or an encrypted collection that must be dropped first, since the user may not rename it.
pub(super) fn guarded_rename(provider: Option<Provider>) -> String {
    match provider.map(Provider::name) {
        Some(name) => format!("{name} has no role that may rename such a collection"),
        None => "to prevent that, grant the user the role restore on admin".to_owned(),
    }
}

/// For rights on the collections of a database.
pub(super) fn database(db: &str, provider: Option<Provider>) -> String {
    match (provider, db) {
        (Some(provider), _) => provider.grant(EVERYWHERE_IF_HOSTED),
        (None, "" | "admin" | "config") => format!("grant the user {EVERYWHERE}"),
        (None, db) => format!("grant the user the role dbOwner on {db}, or {EVERYWHERE}"),
    }
}

/// For rights on the buckets of time series, which no built-in role of one database has.
pub(super) fn buckets(db: &str, provider: Option<Provider>) -> String {
    if let Some(provider) = provider {
        return provider.grant(EVERYWHERE_IF_HOSTED);
    }
    format!(
        "grant the user a role of admin with find, insert, listIndexes, createIndex and dropCollection on the \
         resource {{ db: \"{db}\", system_buckets: \"\" }}, or {EVERYWHERE}"
    )
}

/// For a command that the server rejects as unauthorized, with `message`.
pub(super) fn unauthorized(message: &str, has_login: bool, provider: Option<Provider>) -> String {
    let db = message
        .split("not authorized on ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next());
    let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
    if !has_login {
        "it requires authentication: add a user to its connection string".to_owned()
    } else if mentions(&["directShardOperations", "sharded cluster improperly"]) {
        match provider.map(Provider::name) {
            Some(name) => {
                format!("{name} allows no writes to its shards: pass the address of the cluster to --to-uri")
            }
            None => "grant the user the role directShardOperations on admin".to_owned(),
        }
    } else if mentions(&["{ setDefaultRWConcern", "{ setClusterParameter", "{ setQuerySettings"]) {
        settings(provider)
    } else if mentions(&["{ shardCollection", "{ moveRange"]) {
        sharding(provider)
    } else if mentions(&["{ usersInfo", "{ rolesInfo", "{ _mergeAuthzCollections"]) {
        accounts(provider)
    } else if mentions(&[BUCKETS]) {
        buckets(db.unwrap_or_default(), provider)
    } else {
        database(db.unwrap_or_default(), provider)
    }
}

/// The message of any other error, with advice if its code tells the cause.
pub(super) fn refused(error_code: i32, message: &str) -> String {
    let advice = match error_code {
        code::WRITES_BLOCKED => "run setUserWriteBlockMode with global: false at the target",
        code::OUT_OF_DISK => "add space to the target's disk",
        code::OTHER_CASE => "drop the target's database whose name differs only in case, or restore under that name",
        SHARED_TIER_ERROR => {
            "free and Flex clusters of Atlas limit space, collections and commands; check those limits and the user's roles"
        }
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
            assert!(unauthorized(&message, true, None).contains(expected), "{command}");
            assert!(unauthorized(&message, false, None).contains("add a user"));

            let hosted = unauthorized(&message, true, Some(Provider::Atlas));
            let absent_roles = ["restore", "dbOwner", "clusterManager"];
            assert!(
                hosted.contains("Atlas") && !absent_roles.iter().any(|role| hosted.contains(role)),
                "{hosted}"
            );
        }
    }
}
