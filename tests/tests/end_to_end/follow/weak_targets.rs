//! A target that is small, overloaded or failing slows a follower down, and costs it nothing else.

use anyhow::{Result, ensure};
use bson::doc;

use super::setup::{Pair, index, insert, raise_orders, uuid_of};
use crate::setup::case::{Case, fill, run, server};
use crate::setup::fail_point::FailPoint;

#[tokio::test(flavor = "multi_thread")]
async fn no_error_of_the_target_stops_a_follower_or_costs_a_collection() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write([doc! { "create": "ring", "capped": true, "size": 8192 }])
        .await?;
    pair.follow("").await?;
    let target = pair.target.client().clone();
    let before = [uuid_of(&target, "orders").await?, uuid_of(&target, "ring").await?];

    let overload_of_a_later_release = doc! { "errorCode": 599, "errorLabels": ["SystemOverloadedError"] };
    for (number, (name, mut error, shown)) in (1000..).zip([
        ("orders", doc! { "errorCode": 433 }, "overloaded"),
        ("orders", overload_of_a_later_release, "overloaded"),
        ("orders", doc! { "errorCode": 77777 }, "77777"),
        ("ring", doc! { "errorCode": 46841 }, "ClientMarkedKilled"),
    ]) {
        error.extend(doc! { "failCommands": ["insert"], "namespace": format!("shop.{name}") });
        let fail_point = FailPoint::set(&target, error).await?;
        pair.write([insert(name, doc! { "_id": number })]).await?;
        fail_point.until_hits(4).await?;
        pair.until(shown, |follower| follower["held_up_by"].to_string().contains(shown))
            .await?;

        fail_point.clear().await?;
        pair.require_caught_up().await?;
    }

    let too_large = doc! { "failCommands": ["update"], "namespace": "shop.orders", "errorCode": 388 };
    let five_times = doc! { "configureFailPoint": "failCommand", "mode": { "times": 5 }, "data": too_large };
    run(&target, "admin", five_times).await?;
    pair.write([raise_orders(1)]).await?;
    pair.require_caught_up().await?;

    let after = [uuid_of(&target, "orders").await?, uuid_of(&target, "ring").await?];
    ensure!(before == after, "a collection was loaded again");
    Ok(())
}

/// Test servers have MongoDB's smallest cache.
async fn takes_what_a_plain_restore_does(source: &str, target: &str) -> Result<()> {
    let case = Case::on(source).await?;
    for first in (0..400_000).step_by(50_000) {
        fill(case.source.client(), "visits", first..first + 50_000).await?;
    }
    case.run(
        "shop",
        index("articles", doc! { "key": { "numbers": 1 }, "name": "numbers" }),
    )
    .await?;
    let (target, ()) = tokio::try_join!(case.env.replica_set(server(target)), case.protect())?;
    let mut pair = Pair {
        target,
        restore: 0,
        case,
    };
    pair.follow("").await?;
    let articles = uuid_of(pair.target.client(), "articles").await?;

    let article = |id: i32| doc! { "_id": id, "numbers": Vec::from_iter((0..400).map(|n| n * 1000 + id)) };
    pair.write([doc! { "insert": "articles", "documents": Vec::from_iter((0..1000).map(article)) }])
        .await?;
    pair.require_caught_up().await?;
    ensure!(
        uuid_of(pair.target.client(), "articles").await? == articles,
        "it was loaded again"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate has simulated targets that abort large transactions"]
async fn the_smallest_cache_of_6_0_takes_small_documents_and_many_keys() -> Result<()> {
    takes_what_a_plain_restore_does("6.0", "6.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate has simulated targets that abort large transactions"]
async fn the_smallest_cache_of_8_3_takes_small_documents_and_many_keys() -> Result<()> {
    takes_what_a_plain_restore_does("8.0", "8.3").await
}
