//! Starts and protects a cluster, and reads what a restore gives.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use bson::{Document, Timestamp, doc};
use headwater_tests::bank::observe::{NO_LATER_CHECKPOINTS, position};
use headwater_tests::bank::restored::{Restored, instant};
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, Router, TestEnvironment, until};
use serde_json::Value;

/// The documents by `_id`, and the names of the indexes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    pub documents: BTreeMap<i64, Document>,
    /// Without that of `_id`, so that an empty collection equals an absent one.
    pub indexes: BTreeSet<String>,
}

/// Collections by name.
pub type Data = BTreeMap<String, Contents>;

impl Contents {
    pub fn of(all: &[Document], indexes: impl IntoIterator<Item = String>) -> Result<Contents> {
        let by_id = all
            .iter()
            .map(|document| Ok((document.get_i64("_id")?, document.clone())));
        let documents: BTreeMap<_, _> = by_id.collect::<Result<_>>()?;
        ensure!(documents.len() == all.len(), "a document is there twice");
        let indexes = indexes.into_iter().filter(|name| name != "_id_").collect();
        Ok(Contents { documents, indexes })
    }
}

/// Servers on which a resharding takes seconds, and orphans stay.
pub fn servers(version: &str) -> ReplicaSetSpec {
    let spec = ReplicaSetSpec::single().release(version);
    let spec = spec.parameter("reshardingMinimumOperationDurationMillis", 0);
    // The move of a chunk would give up behind a transaction that stays open.
    let spec = spec.parameter("migrationLockAcquisitionMaxWaitMS", 60_000);
    // So would a resharding, after five seconds.
    let spec = spec.parameter("reshardingCriticalSectionTimeoutMillis", 60_000);
    match version {
        "6.0" | "7.0" => spec,
        _ => spec.parameter("reshardingDelayBeforeRemainingOperationTimeQueryMillis", 0),
    }
}

/// Protects a cluster as `shop`, and waits for its only scheduled checkpoint.
pub async fn protected(env: &TestEnvironment, cluster: &Cluster) -> Result<Headwater> {
    // These tests drop all that a cluster has, and restore the empty points in time too. After a loss, those would be rejected.
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_LOSS_SHARE", "0%");
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let uri = cluster.uri();
    let add = ["deployment", "add", "shop", "--uri", &uri, NO_LATER_CHECKPOINTS];
    headwater.json(&add).await?;
    let is_sealed = |list: &Value| {
        let mut all = list.as_array()?.iter();
        all.any(|one| one["reason"] == "schedule" && one["complete"] == true)
            .then_some(())
    };
    let list = ["snapshot", "list", "shop"];
    headwater.until("the first checkpoint", &list, is_sealed).await?;
    Ok(headwater)
}

/// The ranges that the timeline offers for the whole cluster.
pub async fn whole_cluster(headwater: &Headwater) -> Result<Vec<(Timestamp, Timestamp)>> {
    let timeline = headwater.json(&["timeline", "shop"]).await?;
    let ends = |range: &Value| position(&range["from"]).zip(position(&range["to"]));
    let ranges = timeline["whole_cluster"].as_array().context("no ranges")?;
    ranges.iter().map(ends).collect::<Option<_>>().context("a range")
}

/// Waits until the initial sync of a replica set is complete.
pub async fn until_synced(headwater: &Headwater, name: &str) -> Result<()> {
    let is_complete = |shown: &Value| {
        let mut sets = shown["replica_sets"].as_array()?.iter();
        sets.any(|set| set["name"] == format!("shop/{name}") && set["phase"] == "complete")
            .then_some(())
    };
    headwater
        .until("the new shard", &["deployment", "show", "shop"], is_complete)
        .await
}

/// Waits until the present instant can be restored, and returns it.
pub async fn stored(headwater: &Headwater, router: &mut Router) -> Result<String> {
    let now = router.level().await?;
    until("the present instant to be offered", || async {
        Ok(whole_cluster(headwater).await?.pop().filter(|(_, to)| *to >= now))
    })
    .await?;
    Ok(instant(now))
}

/// Shards a collection by `k`, with the documents 0 to 39 on sh0 and 40 to 99 on sh1.
pub async fn spread(router: &mut Router, ns: &str) -> Result<()> {
    router.shard_collection(ns, "k").await?;
    router.split(ns, 40).await?;
    router.move_chunk(ns, 40, "sh1").await?;
    fill(router, ns, 0..100).await
}

pub async fn fill(router: &mut Router, ns: &str, ids: std::ops::Range<i64>) -> Result<()> {
    let (db, collection) = ns.split_once('.').context("a namespace")?;
    let documents: Vec<Document> = ids.map(|id| doc! { "_id": id, "k": id }).collect();
    let insert = doc! { "insert": collection, "documents": documents };
    router.run(db, insert).await.map(drop)
}

/// The collections of users in a dump.
pub fn dumped(folder: &std::path::Path) -> Result<Data> {
    let restored = Restored::in_folder(folder)?;
    let of_users = restored.names().filter(|(_, ns)| !ns.starts_with("config."));
    let read = |(shard, ns): (&str, &str)| {
        let dumped = restored.collection(shard, ns)?;
        Ok((ns.to_owned(), Contents::of(&dumped.documents, dumped.indexes)?))
    };
    of_users.map(read).collect()
}

/// Restores to a directory, and returns the instant with what it has.
pub async fn restored(env: &TestEnvironment, headwater: &Headwater, what: &str, at: &str) -> Result<(Timestamp, Data)> {
    let folder = env.new_folder("dump")?;
    let path = folder.display().to_string();
    let done = headwater
        .json(&["restore", what, "--at", at, "--to-dir", &path])
        .await?;
    let data = dumped(&folder)?;
    std::fs::remove_dir_all(folder)?;
    Ok((position(&done["plan"]["at"]).with_context(|| done.to_string())?, data))
}

/// The number of documents by collection.
pub fn counts(data: &Data) -> Vec<(&str, usize)> {
    data.iter()
        .map(|(name, one)| (name.as_str(), one.documents.len()))
        .collect()
}

/// What a mongos or a replica set shows of these collections.
pub async fn shown(uri: &str, names: &[&str]) -> Result<Data> {
    let client = mongodb::Client::with_uri_str(uri).await?;
    let data = shown_by(&client, names).await;
    client.shutdown().await;
    data
}

pub async fn shown_by(client: &mongodb::Client, names: &[&str]) -> Result<Data> {
    use futures::TryStreamExt;
    let mut data = Data::new();
    for name in names {
        let (db, collection) = name.split_once('.').context("a namespace")?;
        let db = client.database(db);
        if db.list_collection_names().await?.iter().any(|one| one == collection) {
            let collection = db.collection::<Document>(collection);
            let documents: Vec<Document> = collection.find(doc! {}).await?.try_collect().await?;
            let contents = Contents::of(&documents, collection.list_index_names().await?)?;
            data.insert((*name).to_owned(), contents);
        }
    }
    Ok(data)
}

/// Restores an instant as a new cluster, and starts a mongos for it.
pub async fn new_cluster(env: &TestEnvironment, headwater: &Headwater, version: &str, at: &str) -> Result<Cluster> {
    let plan = headwater
        .json(&["restore", "shop", "--at", at, "--to-archive", "-", "--dry-run"])
        .await?;
    let shards = plan["members"].as_array().with_context(|| plan.to_string())?.len() - 1;
    let mut new = Cluster::apart(env, shards, servers(version)).await?;
    let members = [new.config()].into_iter().chain(new.shards());
    let targets: Vec<String> = members
        .map(|set| format!("--to-cluster={}={}", set.name(), set.uri()))
        .collect();
    let mut arguments = vec!["restore", "shop", "--at", at, "--yes"];
    arguments.extend(targets.iter().map(String::as_str));
    headwater.json(&arguments).await?;
    // A read through a mongos would correct the shards that it reaches.
    require_current_routing(&new).await?;
    new.start_mongos(env).await?;
    Ok(new)
}

/// Fails if a shard has cached that a sharded collection is unsharded.
async fn require_current_routing(cluster: &Cluster) -> Result<()> {
    let rows = cluster
        .config()
        .client()
        .database("config")
        .collection::<Document>("collections");
    // `getShardVersion` shows no metadata of a collection that was only moved.
    let sharded = doc! { "_id": { "$ne": "config.system.sessions" }, "unsplittable": { "$ne": true } };
    for name in rows.distinct("_id", sharded).await? {
        for shard in cluster.shards() {
            let ask = doc! { "getShardVersion": &name, "fullMetadata": true };
            let cached = shard.client().database("admin").run_command(ask).await?;
            let is_unknown = cached.get_str("global").is_ok_and(|version| version == "UNKNOWN");
            ensure!(
                is_unknown || !cached.get_document("metadata")?.is_empty(),
                "{} takes {name} for unsharded",
                shard.name()
            );
        }
    }
    Ok(())
}

/// The feature compatibility versions of all members.
pub async fn compatibilities(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for set in [cluster.config()].into_iter().chain(cluster.shards()) {
        let get = doc! { "getParameter": 1, "featureCompatibilityVersion": 1 };
        let reply = set.client().database("admin").run_command(get).await?;
        all.insert(
            reply
                .get_document("featureCompatibilityVersion")?
                .get_str("version")?
                .to_owned(),
        );
    }
    Ok(all)
}
