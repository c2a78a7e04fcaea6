//! Updates whose replay moves fields if the scan has read their result already.

use std::cell::Cell;

use anyhow::Result;
use bson::{Document, doc};
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};

use super::begin_with;
use super::proxy::Gates;

async fn update(source: &ReplicaSet, id: i32, change: Document) -> Result<()> {
    let orders = source.client().database("shop").collection::<Document>("orders");
    orders.update_one(doc! { "_id": id }, change).await?;
    Ok(())
}

async fn apply_ops(source: &ReplicaSet, id: i32, change: Document) -> Result<()> {
    let operation = doc! { "op": "u", "ns": "shop.orders", "o2": { "_id": id }, "o": change };
    admin(source, doc! { "applyOps": [operation] }).await.map(drop)
}

async fn admin(source: &ReplicaSet, command: Document) -> Result<Document> {
    Ok(source.client().database("admin").run_command(command).await?)
}

/// Begins an initial sync, and runs `changes` after the position at which the replay begins and before the scan.
async fn sync_around(
    env: &TestEnvironment,
    source: &ReplicaSet,
    changes: impl Future<Output = Result<()>>,
) -> Result<Headwater> {
    let orders = source.client().database("shop").collection::<Document>("orders");
    orders
        .insert_many((0..4).map(|id| doc! { "_id": id, "old": 0 }))
        .await?;
    let mut headwater = env.headwater()?;
    let gates = Gates {
        holds_scan: true,
        scan_may_end: true,
        documents_may_arrive: true,
        ..Gates::default()
    };
    let (proxy, _) = begin_with(&mut headwater, source, gates).await?;
    changes.await?;
    source.mark("a majority has the changes").await?;
    proxy.open(|gates| gates.holds_scan = false);
    Ok(headwater)
}

/// 6.0 is the last release that logs the operators of a user's `applyOps`.
#[tokio::test(flavor = "multi_thread")]
async fn fields_that_deltas_and_apply_ops_add_during_the_scan_keep_their_order() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().release("6.0").not_replayable())
        .await?;
    let headwater = sync_around(&env, &source, async {
        update(&source, 0, doc! { "$set": { "a": 1 } }).await?;
        apply_ops(&source, 0, doc! { "$set": { "b": 1 } }).await?;
        apply_ops(&source, 1, doc! { "$unset": { "old": 1 } }).await?;
        apply_ops(&source, 1, doc! { "$set": { "old": 1 } }).await?;
        apply_ops(&source, 1, doc! { "$set": { "b": 1 } }).await?;
        update(&source, 2, doc! { "$set": { "a": 1 } }).await?;
        apply_ops(&source, 2, doc! { "$v": 2, "diff": { "u": { "b": 1 } } }).await
    })
    .await?;
    // One document gets new fields of both kinds during every read of it.
    let is_complete = Cell::new(false);
    let busy = async {
        for n in (0..).take_while(|_| !is_complete.get()) {
            update(&source, 3, doc! { "$set": { format!("a{n}"): 1 } }).await?;
            apply_ops(&source, 3, doc! { "$set": { format!("b{n}"): 1 } }).await?;
        }
        anyhow::Ok(())
    };
    let complete = async {
        until_complete(&headwater).await?;
        is_complete.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(busy, complete)?;
    comes_back(&env, &headwater, &source).await.map(drop)
}

/// With the feature compatibility of 4.4, every update is logged as `$set` and `$unset`.
#[tokio::test(flavor = "multi_thread")]
async fn a_field_that_is_removed_and_set_again_during_the_scan_keeps_its_place_without_deltas() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().release("5.0").not_replayable())
        .await?;
    admin(&source, doc! { "setFeatureCompatibilityVersion": "4.4" }).await?;
    let headwater = sync_around(&env, &source, async {
        update(&source, 0, doc! { "$unset": { "old": 1 } }).await?;
        update(&source, 0, doc! { "$set": { "old": 1 } }).await?;
        update(&source, 0, doc! { "$set": { "b": 1 } }).await
    })
    .await?;
    until_complete(&headwater).await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}
