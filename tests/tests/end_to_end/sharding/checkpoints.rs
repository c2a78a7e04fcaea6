//! Checkpoints of sharded clusters: their effect on the balancer, and open transactions at the source.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::bank::observe::{NO_LATER_CHECKPOINTS, ask, outcome, until_complete};
use headwater_tests::bank::{self, Bank, NS, Plan, add};
use headwater_tests::sharded::CONFIG;
use headwater_tests::until::{PATIENCE, until};
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, Router, TestEnvironment, Transaction};
use tokio::time::Instant;

async fn protected(env: &TestEnvironment, cluster: &Cluster, more: &[&str]) -> Result<Headwater> {
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let uri = cluster.uri();
    let add = ["deployment", "add", "shop", "--uri", &uri, NO_LATER_CHECKPOINTS];
    headwater.json(&[&add, more].concat()).await?;
    until_complete(&headwater, 3).await?;
    // The first scheduled checkpoint is due at once. If it began later, it would wait for what a test leaves open.
    let is_sealed = |list: &serde_json::Value| {
        let mut all = list.as_array()?.iter();
        all.any(|one| one["reason"] == "schedule" && one["complete"] == true)
            .then_some(())
    };
    headwater
        .until("the first checkpoint", &["snapshot", "list", "shop"], is_sealed)
        .await?;
    Ok(headwater)
}

/// The settings of the balancer.
async fn settings(router: &mut Router) -> Result<Document> {
    let find = doc! {
        "find": "settings", "filter": { "_id": "balancer" }, "singleBatch": true, "readConcern": { "level": "majority" },
    };
    let reply = router.on(CONFIG, "config", find).await?;
    let rows = reply.get_document("cursor")?.get_array("firstBatch")?;
    let row = rows.first().and_then(|row| row.as_document());
    row.cloned().context("the balancer was never touched")
}

async fn until_mode(router: &mut Router, mode: &str) -> Result<()> {
    let end = Instant::now() + PATIENCE;
    while settings(router).await?.get_str("mode")? != mode {
        ensure!(
            Instant::now() < end,
            "the balancer never came to be {mode}: {}",
            settings(router).await?
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Takes a checkpoint, which must succeed, and returns the output of `snapshot show`.
async fn sealed(headwater: &Headwater) -> Result<serde_json::Value> {
    let (id, _) = ask(headwater).await?;
    let ended = outcome(headwater, &id).await?;
    ended.map_err(anyhow::Error::msg)?;
    headwater.json(&["snapshot", "show", "shop", &id]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balancer_that_is_stopped_for_a_checkpoint_comes_back_as_it_was_also_after_kills() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let mut router = cluster.router().await?;
    Bank { shards: 2, each: 3 }.open(&mut router).await?;
    router.admin(doc! { "balancerStart": 1 }).await?;
    ensure!(settings(&mut router).await?.get_str("mode")? == "full");
    let mut headwater = protected(&env, &cluster, &["--stop-balancer"]).await?;
    let shown = headwater.json(&["deployment", "show", "shop"]).await?;
    ensure!(shown["stop_balancer"] == true, "{shown}");
    ensure!(sealed(&headwater).await?["possibly_inconsistent"].is_null());
    until_mode(&mut router, "full").await?;

    // An open transaction delays the next checkpoint, while everything is killed.
    let mut transfer = Transaction::default();
    transfer.run(&mut router, NS, &add(2, -30)).await?;
    transfer.run(&mut router, NS, &add(3, 30)).await?;
    let commit = transfer.prepare(&mut router).await?;
    let (id, _) = ask(&headwater).await?;
    until_mode(&mut router, "off").await?;
    let kept = headwater.json(&["snapshot", "keep", "shop", &id]).await?;
    ensure!(kept["keep"] == true && kept["complete"] == false, "{kept}");
    headwater.agent()?.kill()?;
    headwater.daemon()?.kill()?;
    ensure!(settings(&mut router).await?.get_str("mode")? == "off");
    for shard in ["sh0", "sh1"] {
        transfer.commit_prepared(&mut router, shard, commit).await?;
    }
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let ended = until("the end of the checkpoint", || async {
        Ok(outcome(&headwater, &id).await.ok())
    });
    eprintln!("{:?}", ended.await?);
    until_mode(&mut router, "full").await?;

    // One mode that commands cannot set, and one in which the balancer is off already.
    for mode in ["autoSplitOnly", "off"] {
        let set = doc! { "$set": { "mode": mode, "stopped": mode == "off" } };
        let update = doc! {
            "update": "settings", "updates": [{ "q": { "_id": "balancer" }, "u": set }], "writeConcern": { "w": "majority" },
            // Only earlier versions write the first mode, but it outlasts an upgrade.
            "bypassDocumentValidation": true,
        };
        router.on(CONFIG, "config", update).await?;
        ensure!(sealed(&headwater).await?["possibly_inconsistent"].is_null());
        until_mode(&mut router, mode).await?;
    }
    let changed = headwater
        .json(&["schedule", "set", "shop", "--stop-balancer", "no"])
        .await?;
    ensure!(changed["stop_balancer"] == false, "{changed}");
    router.admin(doc! { "balancerStart": 1 }).await?;
    let before = settings(&mut router).await?;
    sealed(&headwater).await?;
    ensure!(settings(&mut router).await? == before);
    Ok(())
}

/// `cargo xtask bank` runs longer, with more shards.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_is_restored_of_a_busy_cluster_is_exact_while_daemons_agents_and_shards_are_killed() -> Result<()> {
    let plan = Plan {
        lasts: Duration::from_secs(30),
        shards: 2,
        kills: true,
        every: Duration::from_secs(10),
        points_in_time: 6,
        seed: 11,
    };
    println!("{}", bank::run(plan).await?.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_during_a_resharding_does_not_wait_and_is_whole() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let spec = ReplicaSetSpec::single().parameter("reshardingMinimumOperationDurationMillis", 3_600_000);
    let cluster = Cluster::start_with(&env, 2, spec).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    router.shard_collection("d.h", "k").await?;
    for k in 0..40 {
        router.insert("d.h", doc! { "_id": k, "k": k, "q": 7 * k }).await?;
    }
    let headwater = protected(&env, &cluster, &[]).await?;
    let mut other = cluster.router().await?;
    let resharding = other.admin(doc! { "reshardCollection": "d.h", "key": { "q": 1 }, "numInitialChunks": 2 });
    let checkpoint = async {
        until("the resharding to begin", || async {
            let mut router = cluster.router().await?;
            Ok((!router.reshardings().await?.is_empty()).then_some(()))
        })
        .await?;
        sealed(&headwater).await
    };
    let view = tokio::select! {
        ended = resharding => anyhow::bail!("the resharding has ended: {ended:?}"),
        view = checkpoint => view?,
    };
    ensure!(view["possibly_inconsistent"].is_null(), "{view}");
    let at = format!("snapshot:{}", view["id"].as_str().context("an id")?);
    let counted = headwater
        .json(&["query", "shop", "d.h", "--at", &at, "--count"])
        .await?;
    ensure!(counted["count"] == 40, "{counted}");
    Ok(())
}
