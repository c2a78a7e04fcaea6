//! An instant needs the members that the cluster had then, and no others.

use anyhow::{Context, Result, ensure};
use bson::{Timestamp, doc};
use headwater_tests::bank::restored::instant;
use headwater_tests::until::until_with_backoff;
use headwater_tests::wire::first_batch;
use headwater_tests::{Cluster, Headwater, ReplicaSet, Router, TestEnvironment, until};

use super::setup::{
    compatibilities, counts, fill, new_cluster, protected, restored, servers, spread, stored, until_synced,
    whole_cluster,
};

/// Waits until the timeline offers the present second of the cluster, to its end. Returns the present instant.
async fn offered(headwater: &Headwater, members: &[&ReplicaSet]) -> Result<Timestamp> {
    let now = members[0].mark("now").await?;
    until_with_backoff("the timeline to offer the present", || async {
        for member in members {
            member.mark("later").await?;
        }
        let ranges = whole_cluster(headwater).await?;
        Ok(ranges
            .last()
            .filter(|(_, to)| to.time > now.seconds() + 1)
            .map(|(_, to)| Timestamp {
                time: to.time - 1,
                increment: 0,
            }))
    })
    .await
}

/// Adds a replica set as the shard `extra`, and creates a database on it once its backup is complete.
async fn add(env: &TestEnvironment, headwater: &Headwater, router: &mut Router, name: &str) -> Result<ReplicaSet> {
    let mut spec = servers("8.0").not_replayable();
    spec.name = name.to_owned();
    spec.mongod.arguments.push("--shardsvr".to_owned());
    let set = env.replica_set(spec).await?;
    let address = format!("{name}/{}", set.member(0).address());
    router.admin(doc! { "addShard": address, "name": "extra" }).await?;
    until_synced(headwater, name).await?;
    router.create_database(name, "extra").await?;
    fill(router, &format!("{name}.c"), 0..5).await?;
    Ok(set)
}

#[tokio::test(flavor = "multi_thread")]
async fn instants_stay_restorable_while_shards_come_and_go() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 1, servers("8.0")).await?;
    let (config, sh0) = (cluster.config(), cluster.shard(0));
    let mut router = cluster.router().await?;
    fill(&mut router, "d.c", 0..9).await?;
    let headwater = protected(&env, &cluster).await?;
    let alone = offered(&headwater, &[config, sh0]).await?;

    let first = add(&env, &headwater, &mut router, "first").await?;
    let with_first = offered(&headwater, &[config, sh0, &first]).await?;
    router.run("first", doc! { "dropDatabase": 1 }).await?;
    until("the shard to be removed", || async {
        let removal = cluster
            .router()
            .await?
            .run("admin", doc! { "removeShard": "extra" })
            .await?;
        Ok((removal.get_str("state")? == "completed").then_some(()))
    })
    .await?;
    let without = offered(&headwater, &[config, sh0]).await?;
    // The name of the shard passes to another replica set.
    let second = add(&env, &headwater, &mut router, "second").await?;
    let with_second = offered(&headwater, &[config, sh0, &second]).await?;

    let ranges = whole_cluster(&headwater).await?;
    for (at, wanted) in [
        (alone, &[("d.c", 9)][..]),
        (with_first, &[("d.c", 9), ("first.c", 5)]),
        (without, &[("d.c", 9)]),
        (with_second, &[("d.c", 9), ("second.c", 5)]),
    ] {
        ensure!(
            ranges.iter().any(|(from, to)| *from <= at && at <= *to),
            "{at} is not in {ranges:?}"
        );
        for written in [instant(at), jiff::Timestamp::from_second(at.time.into())?.to_string()] {
            let (_, data) = restored(&env, &headwater, "shop", &written).await?;
            ensure!(counts(&data) == wanted, "{written}: {data:?}");
        }
    }
    for at in ranges.iter().flat_map(|(from, to)| [from, to]) {
        restored(&env, &headwater, "shop", &instant(*at)).await?;
    }
    let (_, latest) = restored(&env, &headwater, "shop", "latest").await?;
    ensure!(counts(&latest) == [("d.c", 9), ("second.c", 5)], "{latest:?}");
    let store = format!("file:{}/store", headwater.node_folder().display());
    let count = ["query", "shop", "d.c", "--count", "--store", &store];
    let (_, newest) = ranges.last().context("no range")?;
    until(
        "the store alone to reach beyond the end of the removed shard",
        || async {
            let said = headwater.run(count).await?.stderr;
            let (_, until) = said.split_once("changes up to").unwrap_or_default();
            let (_, position) = until.split_once('(').unwrap_or_default();
            let seconds = position
                .split(',')
                .next()
                .and_then(|seconds| seconds.parse::<u32>().ok());
            Ok(seconds.filter(|seconds| *seconds >= newest.time))
        },
    )
    .await?;
    let clock = jiff::Timestamp::from_second(alone.time.into())?.to_string();
    let counted = headwater
        .json(&["query", "shop", "d.c", "--at", &clock, "--count"])
        .await?;
    ensure!(counted["count"] == 9, "{counted}");
    let early = [
        "changes",
        "shop",
        "--since",
        &instant(alone),
        "--until",
        &instant(without),
    ];
    let early = headwater.run(early).await?;
    ensure!(
        early.stdout.contains("first.*") && !format!("{early:?}").contains("shop/second"),
        "{early:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs three versions of MongoDB"]
async fn a_new_cluster_of_a_newer_version_has_the_compatibility_of_its_source() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, servers("7.0")).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    spread(&mut router, "d.c").await?;
    let headwater = protected(&env, &cluster).await?;
    stored(&headwater, &mut router).await?;
    headwater.json(&["deployment", "stop", "shop"]).await?;
    drop(cluster);

    let too_new = new_cluster(&env, &headwater, "8.3", "latest").await;
    let cause = "cannot have the feature compatibility version 7.0";
    ensure!(
        too_new.as_ref().is_err_and(|e| e.to_string().contains(cause)),
        "{too_new:?}"
    );
    let new = new_cluster(&env, &headwater, "8.0", "latest").await?;
    ensure!(compatibilities(&new).await?.iter().eq(["7.0"]));
    let upgrade = doc! { "setFeatureCompatibilityVersion": "8.0", "confirm": true };
    new.router().await?.admin(upgrade).await?;
    ensure!(compatibilities(&new).await?.iter().eq(["8.0"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs four versions of MongoDB"]
async fn a_restored_primary_shard_without_chunks_knows_that_its_collection_is_sharded() -> Result<()> {
    for version in ["8.3", "6.0", "7.0", "8.0"] {
        let env = TestEnvironment::new().await?;
        let cluster = Cluster::start_with(&env, 2, servers(version)).await?;
        let mut router = cluster.router().await?;
        router.create_database("d", "sh0").await?;
        router.shard_collection("d.c", "k").await?;
        router.move_chunk("d.c", 0, "sh1").await?;
        let headwater = protected(&env, &cluster).await?;
        let at = stored(&headwater, &mut router).await?;
        headwater.json(&["deployment", "stop", "shop"]).await?;
        drop(cluster);

        let new = new_cluster(&env, &headwater, version, &at).await.context(version)?;
        if version != "6.0" {
            let checked = new
                .router()
                .await?
                .run("admin", doc! { "checkMetadataConsistency": 1 })
                .await?;
            ensure!(first_batch(&checked)?.is_empty(), "{version}: {checked}");
        }
    }
    Ok(())
}
