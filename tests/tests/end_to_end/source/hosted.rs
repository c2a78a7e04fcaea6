//! Sources and targets with the roles and limits of hosted services. Each double is a genuine server that is set up as the
//! service's manual describes it.

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{DateTime, Document, doc};
use headwater_tests::sharded::Cluster;
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::until_complete;
use headwater_tests::{ReplicaSet, TestEnvironment};
use mongodb::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::setup::case::{Case, count, fill, login, reconfigure, run, says};
use crate::setup::shop::ask;

const LACKS_ACCOUNTS: &str = "users and roles: the backup lacks them";
const READER: [&str; 2] = ["readAnyDatabase", "clusterMonitor"];
const BACKUP: [&str; 2] = ["backup", "clusterMonitor"];
/// How long `deployment add` waits for the report of an agent.
pub(super) const ADD_WAITS: Duration = Duration::from_secs(14);

/// Adds a deployment, which must print the agent's report. Only if the command gave up waiting may the report come later.
async fn add_reports(case: &Case, name: &str, uri: &str, code: i32, report: &str) -> Result<()> {
    let began = Instant::now();
    let ended = case.headwater.run(["deployment", "add", name, "--uri", uri]).await?;
    let has_report = ended.stdout.contains(report) || ended.stderr.contains(report);
    if has_report || ended.code != 0 || began.elapsed() < ADD_WAITS {
        return says(&ended, code, &[report]);
    }

    let found = |shown: &Value| shown.to_string().contains(report).then_some(());
    case.headwater.until(report, &["deployment", "show", name], found).await
}

/// Creates a user, and returns its connection string.
async fn create_user(set: &ReplicaSet, root: &Client, name: &str, roles: &[&str]) -> Result<String> {
    run(root, "admin", doc! { "createUser": name, "pwd": "x", "roles": roles }).await?;
    Ok(login(set.member(0), "admin", name))
}

async fn set_roles(root: &Client, name: &str, roles: &[&str]) -> Result<Document> {
    run(root, "admin", doc! { "updateUser": name, "roles": roles }).await
}

async fn fill_shop(client: &Client) -> Result<Document> {
    fill(client, "orders", 0..10).await?;
    run(
        client,
        "shop",
        doc! { "create": "weather", "timeseries": { "timeField": "t" } },
    )
    .await?;
    run(
        client,
        "shop",
        doc! { "insert": "weather", "documents": [{ "t": DateTime::now() }] },
    )
    .await
}

async fn until_alert(case: &Case, is_open: bool) -> Result<()> {
    let found =
        |status: &Value| (status["open_alerts"].to_string().contains("accounts_unreadable") == is_open).then_some(());
    case.headwater
        .until("the alert of the accounts", &["status"], found)
        .await
}

/// The real agent names the accounts by `left_out` at the end of its scan, and by `unreadable` in its reports.
#[tokio::test(flavor = "multi_thread")]
async fn accounts_leave_and_enter_the_backup_with_the_role_that_reads_them() -> Result<()> {
    let case = Case::on("8.0").await?;
    let (source, root) = case.guarded_set().await?;
    fill_shop(&root).await?;
    run(
        &root,
        "admin",
        doc! { "insert": "system.version", "documents": [{ "_id": "ofTheProvider" }] },
    )
    .await?;
    let uri = create_user(&source, &root, "agent", &READER).await?;
    add_reports(&case, "default", &uri, 0, "users and roles are not backed up").await?;
    until_complete(&case.headwater).await?;

    // The oplog has this one user, who must not pass for all.
    create_user(&source, &root, "late", &[]).await?;
    let target = case.source.uri();
    let with_users = ["--to-uri", &target, "--drop", "--with-users"];
    says(&case.restore_at("latest", &with_users).await?, 12, &[LACKS_ACCOUNTS])?;
    ensure!(count(case.source.client(), "admin", "system.users").await? == 0);
    ensure!(count(case.source.client(), "shop", "orders").await? == 10);
    let directory = ["--to-dbpath", &case.path("data")?];
    says(&case.restore_at("latest", &directory).await?, 0, &[LACKS_ACCOUNTS])?;
    for line in ["snapshot take default --wait", "verify source default --full --dry-run"] {
        ask(&case.headwater, line).await?;
    }
    let status = ask(&case.headwater, "status").await?;
    ensure!(
        status["replica_sets"][0]["state"] == "protected" && status["open_alerts"] == json!([]),
        "{status}"
    );

    set_roles(&root, "agent", &BACKUP).await?;
    until_with_backoff("the accounts to be copied", || async {
        let ended = case
            .restore_at("latest", &["--to-archive", &case.path("archive")?, "--with-users"])
            .await?;
        Ok((ended.code == 0).then_some(()))
    })
    .await?;
    says(&case.restore_at("latest", &with_users).await?, 0, &[])?;
    ensure!(count(case.source.client(), "admin", "system.users").await? == 3);
    // What the agent has rebuilt and assumed must not count as damage, now that it reads the originals.
    for line in ["snapshot take default --wait", "verify source default --full --dry-run"] {
        ask(&case.headwater, line).await?;
    }

    set_roles(&root, "agent", &READER).await?;
    until_alert(&case, true).await?;
    run(&root, "admin", doc! { "dropUser": "late" }).await?;
    says(&case.restore_at("latest", &with_users).await?, 12, &[LACKS_ACCOUNTS])?;

    set_roles(&root, "agent", &BACKUP).await?;
    until_alert(&case, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_selected_collection_must_be_readable_and_its_oplog_is_stored_anyway() -> Result<()> {
    let mut case = Case::on("8.0").await?;
    let (source, root) = case.guarded_set().await?;
    fill(&root, "orders", 0..10).await?;
    run(&root, "hr", doc! { "insert": "people", "documents": [{}] }).await?;
    for (role, db, actions) in [
        ("lister", "", vec!["listCollections", "listIndexes"]),
        ("shopper", "shop", vec!["find"]),
    ] {
        let privilege = doc! { "resource": { "db": db, "collection": "" }, "actions": actions };
        run(
            &root,
            "admin",
            doc! { "createRole": role, "privileges": [privilege], "roles": [] },
        )
        .await?;
    }
    let uri = create_user(&source, &root, "agent", &["clusterMonitor", "lister", "shopper"]).await?;
    add_reports(
        &case,
        "default",
        &uri,
        0,
        "lacks permission to read collection hr.people",
    )
    .await?;
    ask(&case.headwater, "deployment update default --ns-include shop.*").await?;
    until_complete(&case.headwater).await?;

    case.headwater.agent()?.kill()?;
    set_roles(&root, "agent", &["clusterMonitor", "lister"]).await?;
    case.headwater.start_agent().await?;
    let names_it = |set: &Value| set["state"] == "source_refuses" && set["problem"].to_string().contains("shop.orders");
    case.until_status("the unreadable collection", names_it).await?;

    let written = run(&root, "shop", doc! { "insert": "orders", "documents": [{}] }).await?;
    let at = headwater_model::Ts::from(written.get_timestamp("operationTime")?);
    headwater_tests::verification::until_stored(&case.headwater, at).await?;
    says(
        &case
            .restore_at(&at.to_string(), &["--to-uri", &case.source.uri()])
            .await?,
        0,
        &["Restored 11 documents"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_atlas_can_be_followed_there() -> Result<()> {
    let case = Case::on("8.0").await?;
    fill_shop(case.source.client()).await?;
    create_user(&case.source, case.source.client(), "app", &[]).await?;
    case.run(
        "admin",
        doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": 1 } },
    )
    .await?;
    case.protect().await?;

    let (atlas, root) = case.guarded_set().await?;
    let tags = doc! { "nodeType": "ELECTABLE", "provider": "AWS", "region": "US_EAST_1" };
    reconfigure(&root, |members| {
        for member in members.iter_mut().filter_map(|member| member.as_document_mut()) {
            member.insert("tags", tags.clone());
        }
    })
    .await?;
    let uri = create_user(&atlas, &root, "ann", &[]).await?;
    add_reports(
        &case,
        "atlas",
        &uri,
        0,
        "the roles backup and clusterMonitor in Atlas itself",
    )
    .await?;

    let is_rejected = async |option: &str, advice: &str| -> Result<()> {
        let ended = case.restore(&["--to-uri", &uri, option]).await?;
        ensure!(
            ended.code != 0 && ended.stderr.contains(advice) && !ended.stderr.contains("grant the user"),
            "{ended:?}"
        );
        Ok(())
    };
    let advised = ["readWriteAnyDatabase", "dbAdminAnyDatabase"];
    is_rejected("--drop", &format!("{} in Atlas itself", advised.join(" and "))).await?;
    set_roles(&root, "ann", &advised).await?;
    is_rejected("--with-users", "omit --with-users").await?;
    is_rejected("--with-settings", "omit --with-settings").await?;
    says(&case.restore(&["--to-uri", &uri]).await?, 0, &[])?;
    says(
        &case.restore(&["--to-uri", &uri, "--drop"]).await?,
        0,
        &["Atlas has no role that may rename"],
    )?;

    // A Flex cluster shows its oplog, but neither `admin` nor the server's parameters.
    let flex = doc! { "failCommands": ["getParameter"], "errorCode": 8000, "appName": "headwater-agent" };
    run(
        &root,
        "admin",
        doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": flex },
    )
    .await?;
    ask(&case.headwater, "deployment remove atlas --yes").await?;
    let flex_uri = create_user(&atlas, &root, "bob", &READER).await?;
    add_reports(&case, "flex", &flex_uri, 12, "a free or Flex cluster of Atlas").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_the_agent_cannot_reach_is_named_as_a_member() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::start(&env, 1).await?;
    cluster.shard_mut(0).member_mut(0).kill()?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    ask(&headwater, &format!("deployment add shop --uri {}", cluster.uri())).await?;

    let advice = "as its member sh0. The agent must reach every shard";
    headwater
        .until(advice, &["status"], |status| {
            status.to_string().contains(advice).then_some(())
        })
        .await
}
