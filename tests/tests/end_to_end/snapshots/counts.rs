//! Counts follow mass changes.

use anyhow::{Context, Result, ensure};
use bson::doc;

use crate::setup::case::{Case, fill, json};

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_plans_count_right_after_mass_changes() -> Result<()> {
    let mut case = Case::new().await?;
    fill(case.source.client(), "orders", 0..60_000).await?;
    case.protect().await?;
    let mut internal = None;
    // A deletion of nearly all, and then an insert that more than replaces them.
    for (delete, insert, expected) in [(59_990, 0, 10), (0, 70_000, 70_010)] {
        let first = case.headwater.json(&["snapshot", "list"]).await?;
        let internal = *internal.get_or_insert(first[0]["documents"].as_u64().context("no count")? - 60_000);
        case.run(
            "shop",
            doc! { "delete": "orders", "deletes": [{ "q": { "_id": { "$lt": delete } }, "limit": 0 }] },
        )
        .await?;
        if insert > 0 {
            fill(case.source.client(), "orders", 100_000..100_000 + insert).await?;
        }
        case.stored().await?;
        let snapshot = case.headwater.json(&["snapshot", "take", "--wait"]).await?;
        ensure!(snapshot["documents"] == expected + internal, "{snapshot:#}");
        let plan = json(
            &case
                .restore(&["--to-archive", "-", "--dry-run", "--output", "json"])
                .await?,
        )?;
        ensure!(plan["namespaces"][0]["documents"] == expected, "{plan:#}");
        // The count must outlast the head in memory.
        case.headwater.daemon()?.stop().await?;
        case.headwater.start_daemon().await?;
    }
    Ok(())
}
