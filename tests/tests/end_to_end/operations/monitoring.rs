//! Rules and dashboard use metrics that a daemon really has.

use anyhow::{Context, Result, ensure};
use headwater_tests::{TestEnvironment, until};
use xtask::monitoring::{files, metrics};

use super::{back_up, with_master_keys, workspace};

#[test]
fn rules_and_dashboard_follow_the_list_of_metrics() -> Result<()> {
    for (file, text) in files(&workspace())? {
        ensure!(
            std::fs::read_to_string(&file)? == text,
            "{} is out of date: run `cargo xtask monitoring`",
            file.display()
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_has_the_listed_metrics_and_measures_steps_and_requests() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let copies = format!("[{{name: vault, uri: 'file:{}'}}]", env.new_folder("vault")?.display());
    let mut headwater = with_master_keys(&env)?.with_env("HEADWATER_STORE_COPIES", &copies);
    let source = back_up(&env, &mut headwater).await?;
    let target = env.mongod(crate::setup::case::server(source.release()).mongod).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let of_drill = [
        "--at",
        "latest",
        "--to-uri",
        &target.uri(),
        "--verify",
        "--drill",
        "--yes",
    ];
    headwater
        .json(&[&["restore", "default"], &of_drill[..]].concat())
        .await?;
    // Instants exist only after what they are about, such as a replay check. follow/operating.rs has a follower.
    for metric in metrics(&workspace())?
        .iter()
        .filter(|metric| !metric.name.contains("_timestamp_") && !metric.name.starts_with("headwater_follower_"))
    {
        let line = format!("# TYPE {} ", metric.name);
        until(&line, || async { Ok(headwater.get("/metrics").await?.find(&line)) }).await?;
    }
    let page = headwater.get("/metrics").await?;
    let values = |start: String| -> Result<Vec<f64>> {
        let lines = page.lines().filter(|line| line.starts_with(&start));
        lines
            .map(|line| Ok(line.rsplit_once(' ').context("no value")?.1.parse()?))
            .collect()
    };
    for (name, label) in [("store_request", "operation=\"put\""), ("task_step", "task=\"sync\"")] {
        let series = |suffix| values(format!("headwater_{name}_duration_seconds_{suffix}{{{label}"));
        let (buckets, count, sum) = (series("bucket")?, series("count")?[0], series("sum")?[0]);
        ensure!(
            buckets.is_sorted() && buckets.ends_with(&[count, count]) && count > 0.0 && sum > 0.0,
            "{page}"
        );
    }
    ensure!(
        values("headwater_store_request_failures_total".to_owned())?
            .iter()
            .sum::<f64>()
            == 0.0,
        "{page}"
    );
    Ok(())
}
