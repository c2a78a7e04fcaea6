//! Sources that were restored or replaced behind their connection string.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::replica_set::{Role, copy_data, wait_for_role};
use headwater_tests::slow_link::SlowLink;
use headwater_tests::verification::position;
use headwater_tests::{Cluster, Headwater, TestEnvironment, until};
use mongodb::Client;

use super::{redirected, replace_files, until_alert, until_protected};
use crate::setup::case::{Case, fill, reconfigure, run, says, server};
use crate::setup::shop::{ask, dumped, succeeds, text};

/// The newest point in time, once it has every confirmed write.
pub async fn latest(env: &TestEnvironment, headwater: &Headwater) -> Result<String> {
    let line = format!(
        "restore default --at latest --dry-run --to-dir {}/out",
        text(env.path())?
    );
    until("the present to be restorable", || async {
        let plan = succeeds(headwater, &line).await?;
        let (t, i) = position(&plan["at"]).context("a plan has a position")?;
        Ok(plan["behind"].is_null().then(|| format!("{t},{i}")))
    })
    .await
}

/// Requires that a point in time has the orders with these ids.
async fn has_orders(
    env: &TestEnvironment,
    headwater: &Headwater,
    at: &str,
    ids: impl Iterator<Item = i32>,
) -> Result<()> {
    let (ended, found) = dumped(env, headwater, &["--at", at]).await?;
    let wanted = ids.map(|id| (("orders".to_owned(), id), doc! { "_id": id, "n": id }));
    ensure!(
        ended.code == 0 && found == wanted.collect(),
        "{at} has {:?}: {ended:?}",
        found.keys()
    );
    Ok(())
}

/// Writes with a client that may still have connections to a server that was killed.
async fn fill_again(client: &Client, ids: std::ops::Range<i32>) -> Result<()> {
    let is_writable = || async { Ok(run(client, "shop", doc! { "find": "orders" }).await.ok()) };
    until("the old client to accept the primary", is_writable).await?;
    fill(client, "orders", ids).await
}

/// Restores `cfg` and `sh0` into the directories of a cluster's servers, and starts those and a new mongos.
pub async fn restore_onto(env: &TestEnvironment, headwater: &Headwater, cluster: &mut Cluster, at: &str) -> Result<()> {
    let (config, shard) = (
        cluster.config().member(0).address(),
        cluster.shard(0).member(0).address(),
    );
    let root = env.new_folder("restored")?;
    let members = format!("--cluster-member cfg={config} --cluster-member sh0={shard}");
    ask(
        headwater,
        &format!("restore default --at {at} --to-dbpath {} {members}", text(&root)?),
    )
    .await?;
    cluster.shard_mut(0).member_mut(0).kill()?;
    replace_files(cluster.config_mut().member_mut(0), &root.join("cfg")).await?;
    replace_files(cluster.shard_mut(0).member_mut(0), &root.join("sh0")).await?;
    wait_for_role(cluster.shard(0).member(0), Role::Primary).await?;
    cluster.start_mongos(env).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_set_that_is_restored_in_place_begins_a_new_incarnation() -> Result<()> {
    let mut case = Case::new().await?;
    case.env.expect_error("the source was restored or rolled back");
    let application = case.source.client().clone();
    fill(&application, "orders", 0..10).await?;
    fill(&application, "archive", 0..10).await?;
    case.protect().await?;
    let address = case.source.member(0).address();
    let restore = async |case: &mut Case, at: &str| {
        let files = case.path("data")?;
        let options = ["--to-dbpath", &files, "--replica-set", "rs0", "--member", &address];
        let without = ["--ns-exclude", "shop.archive"];
        says(&case.restore_at(at, &[&options[..], &without].concat()).await?, 0, &[])?;
        replace_files(case.source.member_mut(0), files.as_ref()).await
    };

    // The set is in its first term, and the restored one begins at the last stored entry.
    case.stored().await?;
    case.source.member_mut(0).kill()?;
    let first = case
        .until_status("the source to be lost", |set| {
            !set["problem"].is_null() || set["lag_seconds"].as_u64() > Some(5)
        })
        .await?;
    let (t, i) = position(&first["tip"]).context("no tip")?;
    let first = format!("{t},{i}");
    restore(&mut case, &first).await?;
    fill_again(&application, 10..20).await?;
    until_alert(&case.headwater, "was restored or replaced").await?;
    // The alert comes with the hold, which is placed before the incarnation begins.
    case.until_status("a second incarnation", |set| set["incarnation"] != 1)
        .await?;
    assert_eq!(until_protected(&case.headwater, 1).await?, [2]);

    // Neither an election nor a reconfiguration begins an incarnation.
    case.source.member_mut(0).stop().await?;
    let files = case.env.new_folder("files")?.join("data");
    copy_data(&case.source.member(0).data(), &files)?;
    case.source.member_mut(0).start_again().await?;
    fill_again(&application, 20..30).await?;
    reconfigure(&application, |_| {}).await?;
    let second = latest(&case.env, &case.headwater).await?;
    assert_eq!(until_protected(&case.headwater, 1).await?, [2]);

    // Another tool puts earlier files back, with the same id.
    replace_files(case.source.member_mut(0), &files).await?;
    until_alert(&case.headwater, "the source was restored or rolled back").await?;
    case.until_status("a third incarnation", |set| set["incarnation"] != 2)
        .await?;
    assert_eq!(until_protected(&case.headwater, 1).await?, [3]);

    // The application has seen the terms of the later lives by now.
    restore(&mut case, &first).await?;
    fill_again(&application, 30..40).await?;
    case.until_status("a fourth incarnation", |set| set["incarnation"] == 4)
        .await?;
    until_protected(&case.headwater, 1).await?;
    let (env, headwater) = (&case.env, &case.headwater);
    has_orders(env, headwater, &latest(env, headwater).await?, (0..10).chain(30..40)).await?;
    has_orders(env, headwater, &second, 0..30).await?;
    assert_eq!(dumped(env, headwater, &["--at", &first]).await?.1.len(), 20);
    assert_eq!(
        ask(headwater, "hold list default").await?[0]["holds"]
            .as_array()
            .map(Vec::len),
        Some(3)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_restored_in_place_stays_protected_with_its_new_shards() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::start_with(&env, 1, server(&xtask::mongod::default_release())).await?;
    // The address of the mongos outlasts its restart.
    let link = SlowLink::to(cluster.mongos_port()?).await?;
    let application = Client::with_uri_str(link.uri()).await?;
    run(
        &application,
        "admin",
        doc! { "shardCollection": "shop.orders", "key": { "_id": 1 } },
    )
    .await?;
    fill(&application, "orders", 0..10).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    ask(&headwater, &format!("deployment add default --uri {}", link.uri())).await?;
    until_protected(&headwater, 2).await?;
    let early = latest(&env, &headwater).await?;
    fill(&application, "orders", 10..20).await?;
    let late = latest(&env, &headwater).await?;

    restore_onto(&env, &headwater, &mut cluster, &early).await?;
    let _link = redirected(link, cluster.mongos_port()?).await?;
    fill_again(&application, 20..30).await?;
    cluster.add_shard(&env).await?;
    run(
        &application,
        "admin",
        doc! { "moveRange": "shop.orders", "min": { "_id": 25 }, "toShard": "sh1" },
    )
    .await?;
    fill(&application, "orders", 30..40).await?;
    assert_eq!(until_protected(&headwater, 3).await?, [2, 2, 1]);
    until_alert(&headwater, "was restored or replaced").await?;

    has_orders(
        &env,
        &headwater,
        &latest(&env, &headwater).await?,
        (0..10).chain(20..40),
    )
    .await?;
    has_orders(&env, &headwater, &late, 0..20).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_or_a_report_that_is_rejected_shows_in_the_status() -> Result<()> {
    let case = Case::new().await?;
    case.env.expect_error("the config servers belong to no cluster yet");
    let mut renamed = server(case.source.release());
    renamed.name = "rs1".to_owned();
    let cluster = Cluster::apart(&case.env, 0, server(case.source.release()));
    let (renamed, cluster) = tokio::try_join!(case.env.replica_set(renamed), cluster)?;
    let mut link = SlowLink::to(case.source.member(0).port()).await?;
    case.protect_at(&link.uri()).await?;
    for (set, reason) in [
        (&renamed, "now calls itself rs1"),
        (cluster.config(), "is now a sharded cluster"),
    ] {
        link = redirected(link, set.member(0).port()).await?;
        let is_shown =
            |set: &serde_json::Value| set["state"] != "protected" && set["troubles"].to_string().contains(reason);
        case.until_status(reason, is_shown).await?;
    }
    until_alert(&case.headwater, "is now a sharded cluster").await?;
    let _link = redirected(link, case.source.member(0).port()).await?;
    assert_eq!(until_protected(&case.headwater, 1).await?, [1]);
    Ok(())
}
