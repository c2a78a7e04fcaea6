//! A source is unreachable for a while. The service reports that, loses nothing, and continues.

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_tests::log_watch::LogWatch;
use headwater_tests::shown::alert;
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{ReplicaSetSpec, TestEnvironment, filler_data, until};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate shows each state"]
async fn an_unreachable_source_is_reported_and_backed_up_again_when_it_is_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    let absent = "mongodb://127.0.0.1:1/?replicaSet=rs0&serverSelectionTimeoutMS=1000";
    headwater
        .json(&["deployment", "add", "absent", "--uri", absent])
        .await?;
    headwater.start_agent().await?;
    // The unreachable source does not delay the other one.
    until_complete(&headwater).await?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "not reachable"))
        .await?;
    ensure!(reported.contains("absent"), "{reported}");
    headwater.run(["deployment", "remove", "absent", "--yes"]).await?;

    source.member_mut(0).kill()?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "default"))
        .await?;
    eprintln!("{reported}");
    source.member_mut(0).start_again().await?;
    source.primary().await?;
    source
        .client()
        .database("later")
        .collection::<Document>("c")
        .insert_one(doc! { "_id": 1 })
        .await?;
    comes_back(&env, &headwater, &source).await?;
    let silent = |status: &Value| alert(status, "default").is_none().then_some(());
    headwater.until("no alert any more", &["status"], silent).await
}

/// A member is started as a standalone for maintenance, on its usual port. The driver then removes it from its list.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_member_that_was_no_member_for_a_moment_is_taken_up_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let set = source.member(0).spec().replica_set.clone();
    for name in [None, set] {
        source.member_mut(0).stop().await?;
        source.member_mut(0).spec_mut().replica_set = name;
        source.member_mut(0).start_again().await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    source.primary().await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn an_agent_logs_a_lasting_failure_once_a_minute_with_a_count() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    let wrong_login = source.uri().replace("mongodb://", "mongodb://nobody:wrong@");
    for (name, uri) in [("default", source.uri()), ("refused", wrong_login)] {
        headwater.json(&["deployment", "add", name, "--uri", &uri]).await?;
    }
    let mut log = LogWatch::from_now(&headwater.log("agent"))?;
    headwater.start_agent().await?;
    log.until_logged("source refuses").await?;
    log.until_logged("the scan is complete").await?;
    headwater.daemon()?.kill()?;

    // Both the source and the service fail every few seconds from now on.
    for failure in ["source refuses", "trying again"] {
        let lines = until(failure, || {
            let is_wanted = |line: &&str| line.contains(failure);
            let lines = log
                .seen()
                .map(|seen| Vec::from_iter(seen.lines().filter(is_wanted).map(str::to_owned)));
            async { lines.map(|lines| (lines.len() > 1).then_some(lines)) }
        })
        .await?;
        let count = lines[1]
            .split_once("count=")
            .and_then(|(_, rest)| rest.split(' ').next()?.parse::<u64>().ok());
        ensure!(!lines[0].contains("count=") && count > Some(2), "{lines:#?}");
    }
    Ok(())
}
