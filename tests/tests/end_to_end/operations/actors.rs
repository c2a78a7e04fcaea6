//! Operators see the supervision tree, and how it deals with a failure.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::verification::until_complete;
use headwater_tests::{ReplicaSetSpec, TestEnvironment};
use serde_json::Value;

fn actor(nodes: &Value, name: &str) -> Option<Value> {
    nodes[0]["actors"]
        .as_array()?
        .iter()
        .find(|actor| actor["name"] == name)
        .cloned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tree_shows_an_actor_that_fails_until_it_has_succeeded() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let orders = source.client().database("shop").collection("orders");
    orders.insert_one(doc! { "_id": 1 }).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let tree = headwater.run(["cluster", "actors", "default"]).await?.stdout;
    for line in [
        "1     node supervisor",
        "1       leader supervisor",
        "1         scheduler",
        "1         groom",
    ] {
        ensure!(
            tree.lines().any(|shown| shown.starts_with(line)),
            "{line:?} is not in\n{tree}"
        );
    }
    ensure!(headwater.run(["cluster", "actors", "other"]).await?.code == 4);

    // No pack can be written to a directory that is a file.
    let packs = headwater.node_folder().join("store/rs/default/rs0/blocks");
    let aside = packs.with_file_name("aside");
    std::fs::rename(&packs, &aside).context("there are no packs")?;
    std::fs::write(&packs, "")?;
    orders.insert_one(doc! { "_id": 2 }).await?;
    headwater.json(&["snapshot", "take", "default"]).await?;
    // The head fails at every start. The snapshot fails again only if its next request meets one of these short lives.
    for (name, restarts, cause) in [
        ("oplog apply", 2, "the store rejects"),
        ("snapshot", 1, "the head failed"),
    ] {
        let fails = |nodes: &Value| actor(nodes, name).filter(|actor| actor["restarts"].as_u64() >= Some(restarts));
        let failing = headwater.until("a restart", &["cluster", "actors"], fails).await?;
        ensure!(
            ["failing", "restarting"].map(Value::from).contains(&failing["state"]),
            "{failing}"
        );
        ensure!(failing["last_error"].to_string().contains(cause), "{failing}");
    }

    std::fs::remove_file(&packs)?;
    std::fs::rename(&aside, &packs)?;
    let is_well = |nodes: &Value| actor(nodes, "snapshot").filter(|actor| actor["state"] == "idle");
    headwater.until("a success", &["cluster", "actors"], is_well).await?;
    let snapshots = headwater.json(&["snapshot", "list", "default"]).await?;
    ensure!(snapshots[1]["complete"] == true, "{snapshots:#}");
    let metrics = headwater.get("/metrics").await?;
    let restarts = metrics
        .lines()
        .find_map(|line| line.strip_prefix("headwater_actor_restarts_total{actor=\"snapshot\"} "));
    ensure!(restarts.is_some_and(|count| count != "0"), "{metrics}");
    Ok(())
}
