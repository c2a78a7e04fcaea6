//! Sources share the memory of their agent.

use anyhow::Result;
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{ReplicaSetSpec, TestEnvironment, filler_data};
use serde_json::Value;

use crate::setup::case::fill;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "backs up one source several times"]
async fn sources_that_share_one_scan_and_one_wide_tail_lose_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?.with_agent_flags(&["--memory", "256MiB"]);
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    fill(source.client(), "before", 0..1000).await?;

    // The first one takes the wide tail.
    headwater
        .json(&["deployment", "add", "first", "--uri", &source.uri()])
        .await?;
    until_complete(&headwater).await?;
    for name in ["default", "third"] {
        headwater
            .json(&["deployment", "add", name, "--uri", &source.uri()])
            .await?;
    }
    let are_protected = |status: &Value| {
        let mut deployments = status["deployments"].as_array()?.iter();
        deployments.all(|one| one["state"] == "protected").then_some(())
    };
    headwater
        .until("all to be protected", &["status"], are_protected)
        .await?;

    // Narrow batches grow with the small entries, and shrink with the large ones.
    fill(source.client(), "orders", 0..2000).await?;
    let update =
        bson::doc! { "update": "orders", "updates": [{ "q": {}, "u": { "$inc": { "n": 1 } }, "multi": true }] };
    source.client().database("shop").run_command(update).await?;
    filler_data::fill(source.client(), 40, 300_000).await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}
