//! Tests the test environment itself: its oracle and its comparison agree with a live server, and notice differences.

use anyhow::Result;
use bson::{Document, doc};
use headwater_tests::sharded::{Cluster, Shared};
use headwater_tests::{ReplicaSetSpec, Scope, TestEnvironment, Workload, WorkloadSpec, contents, replay};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate compares restores with this model"]
async fn replaying_to_the_end_gives_what_the_live_server_holds() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(7)).await?;
    workload.reach(4000).await?;
    let report = workload.stop().await?;
    let end = source.mark("end").await?;
    let live = contents::read(source.client(), Scope::Everything).await?;
    let model = replay::to(&env, &source, end).await?;
    let replayed = contents::read(model.client(), Scope::Everything).await?;
    eprintln!(
        "{report:#?} {} collections, {} documents",
        live.collections.len(),
        live.documents()
    );
    live.require_equal(&replayed)?;
    assert!(live.documents() > 500, "the workload left too little to compare");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_to_the_middle_stops_exactly_there() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let numbers = source.client().database("shop").collection::<Document>("numbers");
    numbers.insert_one(doc! { "_id": 1 }).await?;
    let middle = source.newest().await?;
    numbers.insert_one(doc! { "_id": 2 }).await?;
    let end = source.newest().await?;
    for (at, wanted) in [(middle, 1), (end, 2)] {
        let model = replay::to(&env, &source, at).await?;
        let found = contents::read(model.client(), Scope::Users).await?;
        assert_eq!(found.documents(), wanted);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_document_changed_behind_the_back_is_found() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let numbers = source.client().database("shop").collection::<Document>("numbers");
    numbers
        .insert_many((0..10).map(|number| doc! { "_id": number, "n": 1 }))
        .await?;
    let before = contents::read(source.client(), Scope::Users).await?;
    let hashes = contents::hashes(source.client(), Scope::Users).await?;
    numbers
        .update_one(doc! { "_id": 4 }, doc! { "$set": { "n": 1_i64 } })
        .await?;
    let after = contents::read(source.client(), Scope::Users).await?;
    assert_eq!(before.differences(&after).len(), 1);
    assert_ne!(hashes, contents::hashes(source.client(), Scope::Users).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_of_three_survives_the_loss_of_its_primary() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::three().not_replayable()).await?;
    let first = source.primary().await?;
    assert_ne!(source.step_down().await?, first);
    let second = source.primary().await?;
    source.member_mut(second).kill()?;
    let third = source.primary().await?;
    assert_ne!(third, second);
    source.member_mut(second).start_again().await?;
    source.mark("still there").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "unexpected in the logs:\ndaemon.log")]
async fn an_error_that_a_daemon_logs_fails_the_test() {
    let env = TestEnvironment::new().await.unwrap();
    let mut headwater = env.headwater().unwrap();
    headwater.start_daemon().await.unwrap();
    headwater.json(&["status"]).await.unwrap();
    // The daemon's own first line, so that this test follows the format of the log.
    let log = std::fs::read_to_string(headwater.log("daemon")).unwrap();
    let line = log.lines().find(|line| line.contains(" INFO ")).unwrap();
    headwater.daemon().unwrap().kill().unwrap();
    std::fs::write(headwater.log("daemon"), line.replace(" INFO ", "ERROR ")).unwrap();
}

/// DDL makes a shard forget its routing table for a moment, and a restart does so until someone asks.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_without_its_routing_table_takes_a_direct_insert() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Shared::new(Cluster::start_with(&env, 1, ReplicaSetSpec::single()).await?);
    cluster.router().await?.shard_collection("d.c", "_id").await?;
    let shard = cluster.restart_shard(0).await?;
    let mut router = cluster.router().await?;
    let documents = [doc! { "_id": 1 }];
    router.insert_on(&shard, "d.c", &documents).await?;
    let at = router.level().await?;
    assert_eq!(router.read_at("d.c", at).await?, documents);
    Ok(())
}
