//! The privileges of the login, and how to grant those that it lacks.

use std::collections::BTreeSet;

use bson::{Document, doc};
use headwater_mongo::provider::Provider;
use headwater_protocol::agent::StreamProblem;

use super::error::SourceError;
use super::member::{Member, major_minor};

/// The built-in roles with which everything is backed up.
const ROLES: [&str; 2] = ["backup", "clusterMonitor"];
/// The role for reading a shard without a mongos. Shards of MongoDB 8.0 and later reject that without it, as soon as
/// their cluster has a second shard; before 8.0 it may not exist.
const SHARD_ROLE: &str = "directShardOperations";
const SHARD_ROLE_SINCE: (u32, u32) = (8, 0);

/// The privileges of the login, each as text, since servers list them in any order. `None` without a login.
pub async fn of_login(node: &Member) -> Result<Option<BTreeSet<String>>, SourceError> {
    let status = node
        .command("admin", doc! { "connectionStatus": 1, "showPrivileges": true })
        .await?;
    let list = |name: &str| status.get_document("authInfo").ok()?.get_array(name).ok();
    let has_user = list("authenticatedUsers").is_some_and(|users| !users.is_empty());
    let privileges = list("authenticatedUserPrivileges").into_iter().flatten();
    Ok(has_user.then(|| privileges.map(ToString::to_string).collect()))
}

/// The problem to report for a missing privilege. Details that the server does not reveal are left out of its text.
pub async fn missing(what: &str, node: &Member) -> StreamProblem {
    let status = node.command("admin", doc! { "connectionStatus": 1 }).await;
    let hello = node.hello().await.ok();
    let provider = hello.as_ref().and_then(|hello| hello.provider);
    // Config servers can become a shard at any time.
    let is_shard = matches!(node.shard().await, Ok(Some(_))) || hello.is_some_and(|hello| hello.config_server);
    let version = node.version().await.unwrap_or_default();
    problem(what, &status.unwrap_or_default(), is_shard, &version, provider)
}

/// The roles that the source must grant.
fn roles(is_shard: bool, server_version: &str) -> Vec<&'static str> {
    let needs_more = is_shard && major_minor(server_version) >= SHARD_ROLE_SINCE;
    ROLES.into_iter().chain(needs_more.then_some(SHARD_ROLE)).collect()
}

/// `status` is the reply to `connectionStatus`.
fn problem(what: &str, status: &Document, is_shard: bool, version: &str, provider: Option<Provider>) -> StreamProblem {
    let roles = &roles(is_shard, version);
    let users = status
        .get_document("authInfo")
        .and_then(|info| info.get_array("authenticatedUsers"));
    let user = users.ok().and_then(|users| users.first()?.as_document());
    let user = user.and_then(|user| Some((user.get_str("user").ok()?, user.get_str("db").ok()?)));

    let detail = match user {
        Some((name, db)) => format!("user {name:?} of database {db:?} lacks permission to {what}"),
        None => format!("without authentication the agent lacks permission to {what}"),
    };
    StreamProblem::Refused {
        detail,
        cure: provider.map_or_else(|| cure(user, roles), |provider| hosted_cure(provider, is_shard, roles)),
    }
}

/// A provider rejects or takes back what `createUser` and `grantRolesToUser` do, and offers only some roles.
fn hosted_cure(provider: Provider, is_shard: bool, roles: &[&str]) -> String {
    let name = provider.name();
    let grant = provider.grant(match provider {
        Provider::Atlas => "the roles backup and clusterMonitor",
        _ if is_shard => {
            return format!("a sharded cluster needs the role backup, which {name} lacks: use its own backups");
        }
        Provider::DigitalOcean | Provider::Ionos => "the roles readAnyDatabase and clusterMonitor",
    });

    if !roles.contains(&SHARD_ROLE) {
        return grant;
    }
    format!(
        "from MongoDB 8.0 on, a cluster of {name} with several shards cannot be backed up, since {name} lacks the role \
         {SHARD_ROLE}: use its own backups. With one shard, {grant}"
    )
}

/// The command to paste into mongosh.
fn cure(user: Option<(&str, &str)>, roles: &[&str]) -> String {
    let roles: Vec<String> = roles
        .iter()
        .map(|role| format!(r#"{{ role: "{role}", db: "admin" }}"#))
        .collect();
    let roles = format!("[{}]", roles.join(", "));
    match user {
        Some((name, db)) => format!("db.getSiblingDB({db:?}).grantRolesToUser({name:?}, {roles})"),
        None => format!(
            "db.getSiblingDB(\"admin\").createUser({{ user: \"headwater\", pwd: passwordPrompt(), roles: {roles} }}) \
             and put the user into the deployment's connection string"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cure_is_a_line_to_paste_with_the_roles_that_this_source_needs() {
        let status = doc! { "authInfo": { "authenticatedUsers": [{ "user": "ann", "db": "admin" }] } };
        for (is_shard, version, third) in [
            (false, "8.0.4", ""),
            (true, "6.0.5", ""),
            (true, "7.0.30", ""),
            (true, "8.0.4", r#", { role: "directShardOperations", db: "admin" }"#),
            (true, "9.0.0", r#", { role: "directShardOperations", db: "admin" }"#),
        ] {
            let refused = problem(
                "list the collections of database shop",
                &status,
                is_shard,
                version,
                None,
            );
            let grant = format!(
                r#"db.getSiblingDB("admin").grantRolesToUser("ann", [{{ role: "backup", db: "admin" }}, {{ role: "clusterMonitor", db: "admin" }}{third}])"#
            );
            let expected = StreamProblem::Refused {
                detail: r#"user "ann" of database "admin" lacks permission to list the collections of database shop"#
                    .to_owned(),
                cure: grant,
            };
            assert_eq!(refused, expected, "{version}");
        }
        assert!(cure(None, &ROLES).contains("createUser"));
    }

    #[test]
    fn a_hosted_source_is_advised_only_what_its_provider_offers() {
        for (provider, is_shard, expected) in [
            (Provider::Atlas, false, "backup and clusterMonitor in Atlas"),
            (Provider::Ionos, false, "readAnyDatabase and clusterMonitor in IONOS"),
            (Provider::Ionos, true, "the role backup, which IONOS lacks"),
            (Provider::Atlas, true, "with several shards cannot be backed up"),
        ] {
            let said = problem("read the oplog", &doc! {}, is_shard, "8.0.4", Some(provider)).to_string();
            assert!(said.contains(expected) && !said.contains("createUser"), "{said}");
            assert_eq!(said.contains("shard"), is_shard, "{said}");
        }
    }
}
