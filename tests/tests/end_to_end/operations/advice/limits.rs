//! Pastes the advice for a sync or a comparison that gives up at one of its limits.

use anyhow::{Context, Result};
use bson::{Document, doc};
use headwater_model::limits::{COMPARED_ANSWER_MAX_BYTES, COMPARED_RANGE_MAX_DOCUMENTS};
use headwater_tests::divergence::alone;
use serde_json::Value;

use super::rare_states::with_orders;
use super::states::{until_printed, until_written};
use crate::setup::case::{Case, run};
use crate::versions::double::{Double, text};

const COMPARE: &str = "verify source default --full";

/// Protects a source that cannot show an earlier state, and that changes a document before each read of its collection.
async fn with_a_write_before_each_read() -> Result<Case> {
    let case = with_orders("5.0").await?;
    case.run("admin", doc! { "setFeatureCompatibilityVersion": "4.4" })
        .await?;
    let uri = case.source.uri();

    let proxy = Double::before(case.source, None).await?;
    proxy.on_command(move |command| {
        if command.contains_key("find") && text(command, "$db") == "shop" {
            let update = doc! { "update": "orders", "writeConcern": { "w": "majority" }, "updates": [
                { "q": { "_id": 0 }, "u": { "$set": { "flag": true } } },
                { "q": { "_id": 0 }, "u": { "$unset": { "flag": true } } },
            ] };
            // The write fails while the server restarts, and so does the read.
            _ = std::thread::scope(|scope| scope.spawn(|| run_on_own_runtime(&uri, update)).join());
        }
    });

    let case = Case {
        source: proxy.behind,
        ..case
    };
    case.protect_at(&proxy.uri).await?;
    Ok(case)
}

/// The proxy holds its lock during a hook, so its other connections may block every thread of the test's runtime.
#[tokio::main(flavor = "current_thread")]
async fn run_on_own_runtime(uri: &str, command: Document) -> Result<()> {
    let client = mongodb::Client::with_uri_str(uri).await?;
    run(&client, "shop", command).await.map(drop)
}

/// Inserts orders that the oplog lacks. `id` is an expression that makes an `_id` from the number `$n`.
async fn insert_unlogged(case: &mut Case, count: usize, id: Document) -> Result<()> {
    let count = i32::try_from(count)?;
    let insert = doc! { "aggregate": "orders", "cursor": {}, "pipeline": [
        { "$limit": 1 },
        { "$project": { "n": { "$range": [0, count] } } },
        { "$unwind": "$n" },
        { "$project": { "_id": id } },
        { "$merge": { "into": "orders", "whenMatched": "fail" } },
    ] };
    alone(&mut case.source, 0, async |db| {
        run(db.client(), "shop", insert).await.map(drop)
    })
    .await?;

    case.source.primary().await?;
    case.stored().await.map(drop)
}

/// Pastes the resync that a comparison advises for this reason, and requires that no difference remains.
async fn resync_after(case: &Case, reason: &str) -> Result<()> {
    let printed = until_printed(&case.headwater, COMPARE, reason).await?;
    case.headwater.paste(&printed, "deployment resync", &[]).await?;

    let is_done = |set: &Value| set["incarnation"] == 2 && set["phase"] == "complete";
    case.until_status("the resync", is_done).await?;
    case.headwater
        .printed(&format!("{COMPARE} --dry-run"), 0)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB 5.0, and inserts half a million documents"]
async fn advice_on_a_source_that_changes_during_every_read_works() -> Result<()> {
    let mut case = with_a_write_before_each_read().await?;
    let log = until_written(&case.headwater.log("daemon"), "` finds them").await?;
    let (_, warning) = log.split_once("changed too often").context("no warning")?;
    case.headwater.paste(warning, "verify source", &[]).await?;

    insert_unlogged(&mut case, COMPARED_RANGE_MAX_DOCUMENTS, doc! { "$add": ["$n", 10] }).await?;
    resync_after(&case, "has far more documents there").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "inserts 128 MiB of ids"]
async fn advice_on_too_large_an_answer_of_the_agent_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    case.protect().await?;

    let padding = "x".repeat(64 * 1024);
    let count = COMPARED_ANSWER_MAX_BYTES / padding.len();
    insert_unlogged(&mut case, count, doc! { "$concat": [{ "$toString": "$n" }, padding] }).await?;
    resync_after(&case, "copies the source again").await
}
