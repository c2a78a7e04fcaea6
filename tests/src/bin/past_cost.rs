//! Measures the commands that read the past: `cargo xtask past-cost [DOCUMENTS]` runs this in release.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSetSpec, TestEnvironment, filler_data};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::time::Instant;

#[tokio::main]
async fn main() -> Result<()> {
    let count: i32 = std::env::args().nth(1).context("a number of documents")?.parse()?;
    let env = TestEnvironment::new().await?;
    let spec = ReplicaSetSpec::single("6.0.5")
        .not_replayable()
        .oplog_mib(4096)
        .cache_mib(1024);
    let source = env.replica_set(spec).await?;
    let (uri, orders) = (
        source.uri(),
        source.client().database("shop").collection::<Document>("orders"),
    );
    let mut random = StdRng::seed_from_u64(1);
    for first in (0..count).step_by(10_000) {
        let order = |n| doc! { "_id": n, "customer": n % 100, "data": filler_data::noise(&mut random, 300) };
        orders
            .insert_many((first..count.min(first + 10_000)).map(order))
            .await?;
    }
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&uri, "default").await?;
    let headwater = &headwater;
    until_complete(headwater).await?;
    let mark = async || {
        let at = source.mark("mark").await?;
        until_stored(headwater, at).await.map(|()| at)
    };
    println!("| what | time | read |\n|---|---|---|");
    measure(headwater, "scan", "query shop.orders --filter {customer:7} --count").await?;

    let update = doc! { "$inc": { "version": 1 } };
    for (what, filter) in [
        ("adjacent", doc! { "_id": { "$lt": count / 100 } }),
        ("scattered", doc! { "customer": 7 }),
    ] {
        let from = mark().await?;
        orders.update_many(filter, update.clone()).await?;
        let diff = format!("diff --from {from} --to {}", mark().await?);
        measure(headwater, &format!("diff, 1 % changed, {what}"), &diff).await?;
    }

    let before = mark().await?;
    let deleted = orders
        .delete_many(doc! { "_id": { "$lt": 50_000 } })
        .await?
        .deleted_count;
    mark().await?;
    let rewind = format!("rewind default --ns shop.orders --to {before} --yes --to-uri {uri}");
    measure(headwater, &format!("rewind of {deleted} deletions"), &rewind).await?;
    ensure!(
        orders.count_documents(doc! {}).await? == u64::try_from(count)?,
        "the rewind is incomplete"
    );

    let since = mark().await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    orders.update_many(doc! {}, update).await?;
    let at = mark().await?;
    for (what, line) in [
        (
            "first lookup by _id",
            format!("query shop.orders --at {at} --filter {{_id:7}}"),
        ),
        (
            "second lookup by _id",
            format!("query shop.orders --at {at} --filter {{_id:{}}}", count / 2),
        ),
        ("changes", format!("changes --since {since}")),
        (
            "changes --filter",
            format!("changes --since {since} --filter {{customer:7}}"),
        ),
        (
            "versions of a document",
            format!("history shop.orders --since {since} --id 7"),
        ),
    ] {
        measure(headwater, &format!("{what}, after {count} updates"), &line).await?;
    }
    let restore = format!("restore default --at {before} --ns-rename shop.*=copy.* --yes --to-uri {uri}");
    measure(headwater, "restore of the collection", &restore).await
}

async fn measure(headwater: &Headwater, what: &str, line: &str) -> Result<()> {
    let began = Instant::now();
    let answer: Value = headwater.json(&line.split(' ').collect::<Vec<_>>()).await?;
    let read = answer["bytes_read"]
        .as_f64()
        .map(|bytes| format!("{:.1} MB", bytes / 1e6));
    println!(
        "| {what} | {:.2} s | {} |",
        began.elapsed().as_secs_f64(),
        read.unwrap_or_default()
    );
    Ok(())
}
