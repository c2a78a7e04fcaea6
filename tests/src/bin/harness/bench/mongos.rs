//! The time of a restore from two shards into three, against a pipe into mongorestore whose collections are sharded beforehand.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::bank::observe::until_complete;
use headwater_tests::corpus::{self, CorpusSpec, DATABASE};
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, TestEnvironment, until};
use mongodb::Client;

use super::CACHE_MIB;
use super::report::{now, row, spread, timed, title};

const ROUNDS: usize = 3;

/// The large collections, with their shard keys.
fn keys() -> [(String, Document); 3] {
    let keys = [
        ("customers", doc! { "email": 1 }),
        ("orders", doc! { "customer": 1 }),
        ("events", doc! { "_id": "hashed" }),
    ];
    keys.map(|(collection, key)| (format!("{DATABASE}.{collection}"), key))
}

async fn shard_collections(cluster: &Client) -> Result<()> {
    for (name, key) in keys() {
        let command = doc! { "shardCollection": name, "key": key };
        cluster.database("admin").run_command(command).await?;
    }
    Ok(())
}

/// The commands that give new collections the ranges that the present ones have.
async fn moves(cluster: &Client) -> Result<Vec<Document>> {
    let config = |name: &str| cluster.database("config").collection::<Document>(name);
    let mut moves = Vec::new();
    for (name, _) in keys().into_iter().filter(|(_, key)| !key.contains_key("_id")) {
        let row = config("collections")
            .find_one(doc! { "_id": &name })
            .await?
            .context("it is not sharded")?;
        let chunks: Vec<Document> = config("chunks")
            .find(doc! { "uuid": row.get("uuid") })
            .await?
            .try_collect()
            .await?;
        moves.extend(chunks.iter().map(|chunk| {
            doc! { "moveRange": &name, "min": chunk.get("min"), "max": chunk.get("max"), "toShard": chunk.get("shard") }
        }));
    }
    Ok(moves)
}

/// Returns the seconds of the pipe.
fn pipe(headwater: &Headwater, at: &str, uri: &str) -> Result<f64> {
    let began = now();
    let mut mongorestore = Command::new(xtask::tools::program("mongorestore")?);
    mongorestore
        .args(["--archive", "--quiet", "--uri", uri])
        .stdin(Stdio::piped());
    let mut loading = mongorestore.spawn()?;

    let mut dump = headwater.command(["restore", "shop", "--at", at, "--to-archive", "-"]);
    dump.stdout(loading.stdin.take().context("a pipe")?)
        .stderr(Stdio::null());
    let is_dumped = dump.status()?.success();
    // mongorestore waits until this end of the pipe is closed too.
    drop(dump);
    ensure!(loading.wait()?.success() && is_dumped, "the pipe failed");
    Ok(began.elapsed().as_secs_f64())
}

pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let spec = ReplicaSetSpec::single().cache_mib(CACHE_MIB);
    let source = Cluster::start_with(&env, 2, spec.clone()).await?;
    shard_collections(&Client::with_uri_str(source.uri()).await?).await?;
    let made = corpus::fill(&source.uri(), CorpusSpec { seed: 1, scale }).await?;
    title(
        "Company, from two shards into three",
        made.collections,
        made.documents,
        made.bytes,
    );

    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "shop").await?;
    until_complete(&headwater, 3).await?;
    let snapshot = until("a snapshot of the cluster", || async {
        Ok(headwater.json(&["snapshot", "take", "shop", "--wait"]).await.ok())
    });
    let at = format!("snapshot:{}", snapshot.await?["id"].as_str().context("an id")?);
    headwater.json(&["deployment", "stop", "shop"]).await?;
    drop(source);

    let target = Cluster::start_with(&env, 3, spec).await?;
    let client = Client::with_uri_str(target.uri()).await?;
    let mut own = Vec::new();
    let mut piped = Vec::new();
    for _ in 0..ROUNDS {
        let (_, seconds) = timed(
            &headwater,
            &format!("restore shop --at {at} --to-uri {} --yes", target.uri()),
        )
        .await?;
        own.push(seconds);
        let moves = moves(&client).await?;
        client.database(DATABASE).drop().await?;

        shard_collections(&client).await?;
        for command in moves {
            client.database("admin").run_command(command).await?;
        }
        piped.push(pipe(&headwater, &at, &target.uri())?);
        client.database(DATABASE).drop().await?;
    }

    let ratios = own.iter().zip(&piped).map(|(own, piped)| own / piped).collect();
    row("restore through a mongos, with the sharding", spread(own, "s"));
    row("pipe into mongorestore, without the sharding", spread(piped, "s"));
    row("**restore through a mongos**, against the pipe", spread(ratios, "×"));
    Ok(())
}
