//! A process lives and cannot work. The work goes to one that can, or somebody is told.

use anyhow::{Context, Result, ensure};
use headwater_tests::firewall::Firewall;
use headwater_tests::notified::Services;
use headwater_tests::s3::{self, S3};
use headwater_tests::sharded::Cluster;
use headwater_tests::verification::until_complete;
use headwater_tests::{TestEnvironment, ThreeDaemons, bank, until};
use serde_json::Value;

use super::quiet_source;

/// The address of a service, and the firewall through which it leads.
async fn behind_firewall(url: &str) -> Result<(String, Firewall)> {
    let port = reqwest::Url::parse(url)?.port().context("the address has no port")?;
    let firewall = Firewall::before(port).await?;
    Ok((
        url.replace(&format!(":{port}/"), &format!(":{}/", firewall.port())),
        firewall,
    ))
}

/// Waits until the webhook has got this event of an alert, and returns the alert's text.
async fn until_told(services: &Services, event: &str, id: &str) -> Result<String> {
    let find = || async {
        let mut alerts = services.taken("hook").into_iter();
        let alert = alerts.find(|alert| alert["event"] == event && alert["id"] == id);
        Ok(alert.map(|alert| alert["text"].to_string()))
    };
    until(&format!("the {event} of {id}"), find).await
}

/// Waits until `cluster status` shows that a process lacks something, and returns its text.
async fn until_lacked(trio: &ThreeDaemons, need: &str) -> Result<String> {
    let is_shown = |view: &Value| {
        view["unable"]
            .as_array()?
            .iter()
            .find(|one| one["need"] == need)
            .map(drop)
    };
    trio.until(&format!("a process without {need}"), &["cluster", "status"], is_shown)
        .await?;
    Ok(trio.commands().run(["cluster", "status"]).await?.stdout)
}

async fn back_up(trio: &mut ThreeDaemons, uri: &str, agents: usize) -> Result<()> {
    trio.commands()
        .json(&["deployment", "add", "default", "--uri", uri])
        .await?;
    for number in 0..agents {
        trio.start_agent(number)?;
    }
    trio.until_complete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_loses_its_gateway_gives_up_its_replica_set_and_the_lead() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, bucket, services) = tokio::try_join!(quiet_source(&env), S3::start(), Services::start())?;
    let to_bucket = Firewall::before(bucket.port()).await?;
    let (hook, to_hook) = behind_firewall(&services.url("hook")).await?;
    let headwater = env
        .headwater()?
        .with_store(&s3::uri(to_bucket.port(), "prod"))
        .with_env("HEADWATER_ALERTS_WEBHOOK", &hook)
        .with_env("HEADWATER_ALERTS_NODE_DOWN", "30s");
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    back_up(&mut trio, &source.uri(), 1).await?;

    // The first daemon usually leads, and gets the first replica set.
    let owner = trio.owner().await?;
    let node = trio.node_at(owner).await?;
    to_bucket.block(trio.daemon(owner)?);
    to_hook.block(trio.daemon(owner)?);
    let written = source.mark("without the bucket").await?;
    trio.until_moved_from(owner).await?;
    trio.until_applied(written).await?;

    let shown = until_lacked(&trio, "the store").await?;
    ensure!(
        shown.contains(&format!("node {node} has lacked the store for ")),
        "{shown}"
    );
    let told = until_told(&services, "begin", &format!("node_unable:node {node}:the store")).await?;
    ensure!(told.contains("cannot take over"), "{told}");
    let is_replaced = |view: &Value| view["leader"].as_u64().filter(|leader| *leader != node);
    trio.until("another leader", &["cluster", "status"], is_replaced)
        .await?;
    trio.comes_back(&env, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_daemon_delivers_the_alert_that_the_leader_cannot() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let services = Services::start().await?;
    let (hook, to_hook) = behind_firewall(&services.url("hook")).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?.with_env("HEADWATER_ALERTS_WEBHOOK", &hook), 3).await?;
    let leader = trio.leader().await?;
    to_hook.block(trio.daemon(leader)?);

    // No server is needed, since no agent is running.
    let source = format!("mongodb://127.0.0.1:{}/", to_hook.port());
    trio.commands()
        .json(&["deployment", "add", "shop", "--uri", &source])
        .await?;
    trio.commands().json(&["deployment", "stop", "shop"]).await?;
    until_told(&services, "begin", "stopped:shop").await?;

    let is_delivered = |alerts: &Value| {
        let stopped = alerts.as_array()?.iter().find(|alert| alert["id"] == "stopped:shop")?;
        stopped["untold"].is_null().then_some(())
    };
    trio.until("the delivery to be recorded", &["alerts", "list"], is_delivered)
        .await?;
    until_lacked(&trio, "channel webhook").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_loses_its_source_gives_up_its_lease() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("source not reachable");
    let source = quiet_source(&env).await?;
    let to_source = Firewall::before(source.member(0).port()).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?, 1).await?;
    back_up(&mut trio, &to_source.uri(), 2).await?;

    let active = trio.streaming_agent().await?;
    to_source.block(trio.agent(active)?);
    trio.until_applied(source.mark("without the first agent").await?)
        .await?;
    let shown = until_lacked(&trio, "the source of default").await?;
    ensure!(shown.matches("has lacked").count() == 1, "{shown}");

    // The lease stays where it is once both are able.
    to_source.open();
    let are_all_able = |view: &Value| view.get("unable").is_none().then_some(());
    trio.until("the agent to be able", &["cluster", "status"], are_all_able)
        .await?;
    ensure!(trio.streaming_agent().await? != active);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the simulation covers it in the gate"]
async fn a_leader_that_loses_the_second_copy_hands_over() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, bucket) = tokio::try_join!(quiet_source(&env), S3::start())?;
    let to_copy = Firewall::before(bucket.port()).await?;
    let settings = env.path().join("daemon.yaml");
    let vault = s3::uri(to_copy.port(), "vault");
    std::fs::write(
        &settings,
        format!("store:\n  copies:\n    - {{name: vault, uri: '{vault}', interval: 1s}}\n"),
    )?;
    let headwater = env
        .headwater()?
        .with_env("HEADWATER_CONFIG", &settings.display().to_string());
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    back_up(&mut trio, &source.uri(), 1).await?;
    let copied = |status: &Value| status.pointer("/copies/0/replica_sets/0/restorable_to/t")?.as_u64();
    trio.until("the first snapshot in the copy", &["status"], copied)
        .await?;

    let leader = trio.leader().await?;
    to_copy.block(trio.daemon(leader)?);
    let written = source.mark("without the copy").await?;
    let has_advanced = |status: &Value| copied(status).filter(|to| *to > u64::from(written.seconds()));
    trio.until("the copy to advance", &["status"], has_advanced).await?;
    ensure!(trio.leader().await? != leader);
    until_lacked(&trio, "copy vault").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the simulation covers it in the gate"]
async fn an_owner_that_loses_the_target_of_a_follower_gives_up_its_replica_set() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let standby = headwater_tests::ReplicaSetSpec::single().not_replayable();
    let (source, target) = tokio::try_join!(quiet_source(&env), env.replica_set(standby))?;
    let orders = source.client().database("shop").collection("orders");
    orders.insert_one(bson::doc! { "_id": 1 }).await?;
    let to_target = Firewall::before(target.member(0).port()).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?, 3).await?;
    back_up(&mut trio, &source.uri(), 1).await?;

    let uri = to_target.uri();
    let follow = [
        "restore", "default", "--at", "latest", "--follow", "--every", "1s", "--to-uri", &uri, "--yes",
    ];
    trio.commands().json(&follow).await?;
    let arrived = target.client().database("shop").collection::<bson::Document>("orders");
    let has = async |id: i32| Ok(arrived.find_one(bson::doc! { "_id": id }).await?);
    until("the first load", || has(1)).await?;

    let owner = trio.owner().await?;
    to_target.block(trio.daemon(owner)?);
    orders.insert_one(bson::doc! { "_id": 2 }).await?;
    until("the follower to advance", || has(2)).await?;
    ensure!(trio.owner().await? != owner);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_restarts_without_its_master_key_says_so_and_posts_no_heartbeat() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, services) = tokio::try_join!(quiet_source(&env), Services::start())?;
    let key = env.path().join("master.key").display().to_string();
    let mut headwater = env.headwater()?;
    let new_key = ["key", "new", "--to", &key];
    headwater.json(&new_key).await?;
    headwater = headwater
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &key)
        .with_env("HEADWATER_ALERTS_WEBHOOK", &services.url("hook"));
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let uri = source.uri();
    headwater
        .json(&["deployment", "add", "default", "--uri", &uri, "--encrypt"])
        .await?;
    until_complete(&headwater).await?;

    headwater.daemon()?.stop().await?;
    let saved = env.path().join("saved.key");
    std::fs::rename(&key, &saved)?;
    headwater.json(&new_key).await?;
    headwater = headwater.with_env("HEADWATER_ALERTS_HEARTBEAT", &services.url("heartbeat"));
    headwater.start_daemon().await?;

    let told = until_told(&services, "begin", "behind:default/rs0").await?;
    ensure!(told.contains("master key"), "{told}");
    let status = headwater.run(["status", "--check"]).await?;
    ensure!(status.code == 11 && status.stdout.contains("master key"), "{status:?}");
    ensure!(services.taken("heartbeat").is_empty());

    std::fs::rename(&saved, &key)?;
    until_told(&services, "end", "behind:default/rs0").await?;
    until("the heartbeat", || async { Ok(services.taken("heartbeat").pop()) })
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_is_down_has_one_alert_and_leaves_the_others_protected() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("source not reachable");
    let mut cluster = Cluster::start(&env, 1).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater
        .json(&["deployment", "add", "shop", "--uri", &cluster.uri()])
        .await?;
    bank::observe::until_complete(&headwater, 2).await?;

    headwater.agent()?.kill()?;
    cluster.shard_mut(0).member_mut(0).kill()?;
    headwater.start_agent().await?;
    let is_unreachable = |status: &Value| {
        let is_down = |set: &&Value| set["name"] == "shop/sh0" && set["state"] == "source_unreachable";
        status["replica_sets"].as_array()?.iter().find(is_down)?;
        Some(status.clone())
    };
    let status = headwater
        .until("the shard to be missed", &["status"], is_unreachable)
        .await?;

    let sets = status["replica_sets"].as_array().context("there are no replica sets")?;
    let config_servers = sets.iter().find(|set| set["name"] != "shop/sh0");
    ensure!(
        config_servers.is_some_and(|set| set["state"] == "protected"),
        "{status}"
    );
    let alerts = status["open_alerts"].as_array().context("there are no alerts")?;
    let unreachable = Vec::from_iter(alerts.iter().filter(|alert| alert["state"] == "source_unreachable"));
    ensure!(unreachable.len() == 1, "{unreachable:?}");
    ensure!(!status.to_string().contains("private endpoint"), "{status}");
    Ok(())
}
