//! Options of restores, and of the snapshots that they start from.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bson::{Document, doc};
use headwater_tests::log_watch::LogWatch;
use headwater_tests::verification::{restore_into, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use serde_json::Value;

use crate::setup::fail_point::FailPoint;
use crate::setup::shop::succeeds;

async fn backed_up(env: &TestEnvironment) -> Result<(ReplicaSet, Headwater)> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let shop: mongodb::Collection<Document> = source.client().database("shop").collection("orders");
    shop.insert_many((0..10).map(|id| doc! { "_id": id })).await?;
    let mut headwater = env.headwater()?.with_snapshot_interval("1m");
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    until_stored(&headwater, source.mark("begun").await?).await?;
    Ok((source, headwater))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moment_ago_can_be_restored_though_the_source_is_idle() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (_source, headwater) = backed_up(&env).await?;
    // The backup is less than a second old. After this, the second before now lies wholly after its last entry.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let folder = env.new_folder("dump")?.join("out");
    let to = folder.to_str().context("a path that is no text")?;
    let ended = headwater
        .run(["restore", "default", "--at", "-1s", "--to-dir", to])
        .await?;
    ensure!(ended.code == 0, "{}", ended.stderr);
    ensure!(
        folder.join("shop").join("orders.bson").is_file(),
        "nothing was restored"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_that_cannot_be_restored_is_answered_in_times() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (_source, headwater) = backed_up(&env).await?;
    for time in ["2001-02-03T04:05:06Z", "2099-02-03T04:05:06Z"] {
        let ended = headwater
            .run(["restore", "default", "--at", time, "--to-dir", "nowhere"])
            .await?;
        ensure!(ended.code == 8, "{}", ended.stderr);
        ensure!(!ended.stderr.contains("4294967295"), "{}", ended.stderr);
        ensure!(ended.stderr.contains(time), "{}", ended.stderr);
        ensure!(
            ended.stderr.contains("restorable point in time is 20"),
            "{}",
            ended.stderr
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_of_a_connection_string_is_shown_anywhere() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, mut headwater) = backed_up(&env).await?;
    let address = source.uri();
    let hosts = address
        .trim_start_matches("mongodb://")
        .split('/')
        .next()
        .unwrap_or_default();
    let secret = format!("mongodb://{hosts}/?replicaSet=rs0&authMechanismProperties=AWS_SESSION_TOKEN:verysecret");
    headwater
        .json(&["deployment", "add", "second", "--uri", &secret])
        .await?;
    let mut shown = Vec::new();
    for arguments in [
        &["deployment", "list"][..],
        &["deployment", "show", "second"],
        &["status"],
    ] {
        shown.push(headwater.json(arguments).await?.to_string());
    }
    let planned = headwater
        .run([
            "restore",
            "default",
            "--at",
            "latest",
            "--to-uri",
            &secret,
            "--drop",
            "--dry-run",
            "--output",
            "json",
        ])
        .await?;
    ensure!(planned.code == 0, "{}", planned.stderr);
    shown.push(planned.stdout);
    let failed = headwater
        .run(["restore", "default", "--at", "latest", "--to-uri", &secret, "--yes"])
        .await?;
    shown.push(failed.stderr);
    headwater.daemon()?.stop().await?;
    shown.push(std::fs::read_to_string(headwater.log("daemon"))?);
    for text in shown {
        ensure!(!text.contains("verysecret"), "{text}");
    }
    Ok(())
}

/// A deployment without an interval of its own uses that of the settings file.
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_taken_at_the_interval_of_the_settings() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up(&env).await?;
    let shown = headwater.json(&["deployment", "show", "default"]).await?;
    ensure!(
        shown.pointer("/snapshot_interval_seconds").and_then(Value::as_u64) == Some(60),
        "{shown}"
    );
    source.mark("later").await?;
    let by_schedule = |snapshots: &Value| {
        let found = snapshots
            .as_array()?
            .iter()
            .any(|s| s["reason"] == "schedule" && s["complete"] == true);
        found.then_some(())
    };
    headwater
        .until("a snapshot by schedule", &["snapshot", "list", "default"], by_schedule)
        .await
}

/// By default, `createIndexes` waits for every member with data, however long it is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_a_member_down_gets_its_indexes_too() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up(&env).await?;
    let index = doc! { "key": { "n": 1 }, "name": "n_1" };
    source
        .client()
        .database("shop")
        .run_command(doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    let indexed = source.mark("indexed").await?;
    until_stored(&headwater, indexed).await?;
    let mut target = env.replica_set(ReplicaSetSpec::three().not_replayable()).await?;
    let down = (target.primary().await? + 1) % 3;
    target.member_mut(down).stop().await?;
    let (uri, instant) = (target.uri(), indexed.to_string());
    let restored = restore_into(&headwater, &uri, &instant);
    tokio::time::timeout(Duration::from_secs(120), restored)
        .await
        .context("the restore waits for the member that is down")??;
    let shop: mongodb::Collection<Document> = target.client().database("shop").collection("orders");
    let indexes = shop.list_index_names().await?;
    ensure!(indexes.contains(&"n_1".to_owned()), "{indexes:?}");
    ensure!(shop.count_documents(doc! {}).await? == 10, "documents are missing");
    Ok(())
}

/// The restore shows why it waits, does not block others, and can be cancelled.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_its_target_shows_why_it_waits_blocks_no_other_and_can_be_cancelled() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up(&env).await?;
    let now = source.mark("now").await?;
    until_stored(&headwater, now).await?;
    let instant = now.to_string();
    let single = || ReplicaSetSpec::single().not_replayable();
    let (mut gone, other) = (env.replica_set(single()).await?, env.replica_set(single()).await?);
    let uri = gone.uri();
    let arguments = ["restore", "default", "--at", &instant, "--to-uri", &uri, "--yes"];
    let client = gone.client().clone();
    let inserts = FailPoint::block(&client, "insert", "shop.orders").await?;
    let meanwhile = async {
        inserts.until_hit().await?;
        gone.member_mut(0).kill()?;
        let held_up = |shown: &Value| {
            let why = shown["error"].as_str()?;
            (shown["state"] == "running" && why.contains("does not answer")).then(|| why.to_owned())
        };
        headwater
            .until("the reason why it is held up", &["restores", "show", "1"], held_up)
            .await?;
        restore_into(&headwater, &other.uri(), &instant).await?;
        let cancelled = headwater.json(&["restores", "cancel", "1"]).await?;
        ensure!(cancelled["state"] == "cancelled", "{cancelled}");
        Ok(())
    };
    let (followed, ()) = tokio::try_join!(headwater.run(arguments), meanwhile)?;
    ensure!(followed.code == 1, "{}", followed.stderr);
    ensure!(followed.stderr.contains("held up: the target"), "{}", followed.stderr);
    ensure!(
        followed.stderr.contains("restore 1 was cancelled"),
        "{}",
        followed.stderr
    );
    let again = headwater.run(["restores", "cancel", "2"]).await?;
    ensure!(again.code != 0, "a restore that has ended cannot be cancelled");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_that_are_held_up_do_not_pass_the_turn_between_them_while_another_waits() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let target = || env.replica_set(ReplicaSetSpec::single().not_replayable());
    let ((source, headwater), first, second, sound) = tokio::try_join!(backed_up(&env), target(), target(), target())?;
    let now = source.mark("now").await?;
    until_stored(&headwater, now).await?;
    for lost in [&first, &second] {
        FailPoint::block(lost.client(), "insert", "shop.orders").await?;
    }

    let restore = async |target: &ReplicaSet| restore_into(&headwater, &target.uri(), &now.to_string()).await;
    let interruptions_before_the_third = async {
        succeeds(&headwater, "restores show 2").await?;
        let watch = async {
            succeeds(&headwater, "restores show 3").await?;
            LogWatch::from_now(&headwater.log("daemon"))
        };
        let ((), mut log) = tokio::try_join!(restore(&sound), watch)?;
        anyhow::Ok(log.seen()?.matches("restore was interrupted").count())
    };
    let interruptions = tokio::select! {
        ended = restore(&first) => bail!("a restore has ended without its target: {ended:?}"),
        ended = restore(&second) => bail!("a restore has ended without its target: {ended:?}"),
        counted = interruptions_before_the_third => counted?,
    };

    // Each of the two has one turn before the third, and the next may have ended since.
    ensure!(interruptions <= 3, "{interruptions} turns went to the others");
    Ok(())
}
