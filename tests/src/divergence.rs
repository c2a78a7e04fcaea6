//! A source that differs from its oplog in a hundred places, all of which a comparison must find and repair under load.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{DateTime, Document, doc};
use headwater_model::Ts;
use mongodb::Database;
use serde_json::Value;

use crate::verification::{compare, position};
use crate::{Cluster, Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec};

/// The number of documents and definitions that [`diverge`] changes.
pub const DIFFERENCES: u64 = 100;
/// The database; the workload uses others.
pub const DB: &str = "compared";

/// Runs `verify source NAME --full` with further flags; returns its exit code and its result.
pub async fn verify(headwater: &Headwater, name: &str, flags: &[&str]) -> Result<(i32, Value)> {
    let arguments = [&["verify", "source", name, "--full", "--output", "json"], flags].concat();
    let ended = headwater.run(arguments).await?;
    let view = serde_json::from_str(&ended.stdout).with_context(|| format!("{}\n{}", ended.stdout, ended.stderr))?;
    Ok((ended.code, view))
}

/// Compares everything, which must find nothing and leave nothing out.
pub async fn finds_nothing(headwater: &Headwater, name: &str) -> Result<Value> {
    let (code, view) = verify(headwater, name, &[]).await?;
    let is_silent = view["findings"].as_array().is_some_and(Vec::is_empty);
    ensure!(code == 0 && view["state"] == "sound" && is_silent, "{view:#}");
    Ok(view)
}

/// Creates collections of every kind that is read in its own way, each with more than one range.
pub async fn fill(source: &ReplicaSet) -> Result<()> {
    let db = source.client().database(DB);
    let mut clustered = doc! { "create": "clustered" };
    if source.release() >= "6" {
        clustered.insert("clusteredIndex", doc! { "key": { "_id": 1 }, "unique": true });
    }
    let mut series = doc! { "create": "sizes" };
    if source.release() >= "5" {
        series.insert("timeseries", doc! { "timeField": "at", "metaField": "of" });
    }
    for command in [
        doc! { "create": "log", "capped": true, "size": 20_000_000 },
        doc! { "create": "names", "collation": { "locale": "en", "strength": 2 } },
        doc! { "create": "empty" },
        doc! { "create": "dropped" },
        doc! { "create": "renamed" },
        doc! { "create": "large", "viewOn": "orders", "pipeline": [{ "$match": { "size": { "$gt": 5 } } }] },
        clustered,
        series,
    ] {
        db.run_command(command).await?;
    }
    let text = "x".repeat(10_000);
    for name in ["orders", "log", "names", "clustered"] {
        let numbers = (0..1000).map(|id| doc! { "_id": id, "size": id % 10, "hits": 0, "text": &text });
        let texts = ["a", "B", "c"].map(|id| doc! { "_id": id });
        db.collection(name).insert_many(numbers.chain(texts)).await?;
    }
    let sizes = (0..400).map(|of| doc! { "at": DateTime::from_millis(1_700_000_000_000), "of": of, "text": &text });
    db.collection("sizes").insert_many(sizes).await?;
    Ok(())
}

/// Runs a member without its replica set, so that no oplog entry is written for what `change` does.
pub async fn alone(
    set: &mut ReplicaSet,
    member: usize,
    change: impl AsyncFnOnce(Database) -> Result<()>,
) -> Result<()> {
    let member = set.member_mut(member);
    member.stop().await?;
    let spec = member.spec().clone();
    member.spec_mut().replica_set = None;
    member.spec_mut().arguments.retain(|argument| argument != "--shardsvr");
    member.start_again().await?;
    change(member.client().database(DB)).await?;
    member.stop().await?;
    *member.spec_mut() = spec;
    member.start_again().await?;
    set.reconnect().await
}

/// Changes 93 documents and 7 definitions.
pub async fn diverge(db: Database) -> Result<()> {
    let collection = |name: &str| db.collection::<Document>(name);
    let change = || doc! { "$set": { "size": 77 } };
    for name in ["orders", "names", "clustered"] {
        for id in (0..1000).step_by(100) {
            collection(name).update_one(doc! { "_id": id }, change()).await?;
            collection(name).delete_one(doc! { "_id": id + 1 }).await?;
            collection(name).insert_one(doc! { "_id": f64::from(id) + 2.5 }).await?;
        }
    }
    collection("log").update_one(doc! { "_id": 950 }, change()).await?;
    collection("empty").insert_one(doc! { "_id": "new" }).await?;
    for command in [
        doc! { "create": "added" },
        doc! { "drop": "dropped" },
        doc! { "createIndexes": "log", "indexes": [{ "key": { "size": 1 }, "name": "size_1" }] },
        doc! { "collMod": "empty", "validator": { "size": { "$ne": 1 } } },
        doc! { "collMod": "large", "viewOn": "orders", "pipeline": [] },
        doc! { "create": "small", "viewOn": "orders", "pipeline": [{ "$limit": 1 }] },
    ] {
        db.run_command(command).await?;
    }
    collection("added").insert_one(doc! { "_id": 1 }).await?;
    let rename = doc! { "renameCollection": format!("{DB}.renamed"), "to": format!("{DB}.other") };
    db.client().database("admin").run_command(rename).await?;
    Ok(())
}

/// Waits until everything that a replica set has now can be restored, and returns that position.
pub async fn caught_up(headwater: &Headwater, source: &ReplicaSet) -> Result<Ts> {
    source.primary().await?;
    let (end, name) = (source.mark("compared").await?, format!("default/{}", source.name()));
    let has_it = |status: &Value| {
        let set = status["replica_sets"]
            .as_array()?
            .iter()
            .find(|set| set["name"] == name)?;
        (position(&set["restorable"]["to"])? >= (end.seconds().into(), end.ordinal().into())).then_some(())
    };
    headwater.until("the source's last entry", &["status"], has_it).await?;
    Ok(end)
}

/// Keeps updating documents that differ, so that their copies are out of date when they arrive.
async fn update_differing(db: Database) -> Result<()> {
    for id in (0..1000).step_by(100).cycle() {
        let orders = db.collection::<Document>("orders");
        orders
            .update_one(doc! { "_id": id }, doc! { "$inc": { "hits": 1 } })
            .await?;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    Ok(())
}

/// Repairs all differences under this load, and compares a restore with the source. Returns the findings.
pub async fn repair(
    env: &TestEnvironment,
    headwater: &Headwater,
    source: &ReplicaSet,
    load: WorkloadSpec,
) -> Result<String> {
    let name = format!("default/{}", source.name());
    let workload = Workload::start(source, load.rate(100)).await?;
    let (code, view) = tokio::select! {
        ended = verify(headwater, &name, &[]) => ended?,
        Err(error) = update_differing(source.client().database(DB)) => return Err(error),
    };
    ensure!(code == 0, "{view:#}");
    let count = |view: &Value| view["mended"].as_u64().unwrap_or(0);
    let mut repaired = count(&view);
    if source.release() < "5" {
        // Such a server cannot show a document as it was, so one that changes at each look waits for the next comparison.
        repaired += count(&verify(headwater, &name, &[]).await?.1);
    }
    ensure!(repaired == DIFFERENCES, "{repaired} were repaired: {view:#}");
    workload.stop().await?;
    let end = caught_up(headwater, source).await?.to_string();
    let target = env
        .replica_set(ReplicaSetSpec::single().release(source.release()).not_replayable())
        .await?;
    headwater
        .json(&["restore", &name, "--at", &end, "--to-uri", &target.uri(), "--yes"])
        .await?;
    compare(source.client(), target.client(), "the end").await?;
    Ok(view["findings"].to_string())
}

/// Fills a replica set of one member, backs up the deployment at `uri` that it belongs to, and lets it diverge.
pub async fn diverged(env: &TestEnvironment, source: &mut ReplicaSet, uri: &str) -> Result<Headwater> {
    env.expect_error("damage: source/");
    env.expect_error("changes matched no document");
    fill(source).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(uri, "default").await?;
    caught_up(&headwater, source).await?;
    let view = finds_nothing(&headwater, &format!("default/{}", source.name())).await?;
    ensure!(view["documents"].as_u64() > Some(4400), "{view:#}");
    alone(source, 0, diverge).await?;
    caught_up(&headwater, source).await?;
    Ok(headwater)
}

/// The whole drill on a shard of a cluster, after which the cluster still gets checkpoints.
pub async fn on_a_shard(version: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::start_with(&env, 2, ReplicaSetSpec::single().release(version)).await?;
    let mut router = cluster.router().await?;
    router.create_database(DB, "sh0").await?;
    let orders = format!("{DB}.orders");
    router.shard_collection(&orders, "_id").await?;
    router.refresh("sh0", &orders).await?;
    let uri = cluster.uri();
    let headwater = diverged(&env, cluster.shard_mut(0), &uri).await?;
    cluster.router().await?.refresh("sh0", &orders).await?;
    let load = WorkloadSpec {
        transactions: false,
        ..WorkloadSpec::seeded(3).without_ddl()
    };
    repair(&env, &headwater, cluster.shard(0), load).await?;
    headwater.json(&["snapshot", "take", "default"]).await?;
    for member in cluster.shards().chain([cluster.config()]) {
        finds_nothing(&headwater, &format!("default/{}", member.name())).await?;
    }
    Ok(())
}
