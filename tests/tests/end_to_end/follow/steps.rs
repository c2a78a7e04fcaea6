//! A step arrives at exactly its point in time, whatever has changed, and whatever interrupts it.

use anyhow::{Context, Result, ensure};
use bson::{Bson, DateTime, Document, doc};
use headwater_tests::verification::instant_of;
use headwater_tests::{Process, until};
use mongodb::Client;

use super::setup::{MARKS, Pair, contents_of, delete, index, insert, raise_orders, update, uuid_of};
use crate::setup::case::{count, fill, names, run, says};
use crate::setup::fail_point::FailPoint;

/// Everything with this date has expired. The source keeps it, since its TTL monitor is off.
const LONG_AGO: DateTime = DateTime::from_millis(1_600_000_000_000);

fn rename_member(id: i32, name: &str) -> Document {
    update("members", doc! { "_id": id }, doc! { "$set": { "name": name } })
}

fn collections_of_every_kind() -> Vec<Document> {
    let any_case = doc! { "locale": "en", "strength": 2 };
    vec![
        index(
            "sessions",
            doc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 60 },
        ),
        insert("sessions", doc! { "_id": 1, "at": LONG_AGO }),
        doc! { "create": "ring", "capped": true, "size": 8192, "max": 4 },
        doc! { "insert": "ring", "documents": [{ "_id": 9 }, { "_id": 3 }, { "_id": 7 }, { "_id": 5 }] },
        doc! { "create": "readings", "timeseries": { "timeField": "at", "metaField": "of" }, "expireAfterSeconds": 60 },
        doc! { "insert": "readings", "documents": [{ "at": LONG_AGO, "of": 1 }, { "at": LONG_AGO, "of": 2 }] },
        index(
            "members",
            doc! { "key": { "name": 1 }, "name": "name", "unique": true, "collation": any_case },
        ),
        doc! { "insert": "members", "documents": [{ "_id": 1, "name": "ada" }, { "_id": 2, "name": "bo" }] },
        index("orders", doc! { "key": { "n": 1 }, "name": "n" }),
    ]
}

fn changes_of_every_kind() -> Vec<Document> {
    vec![
        insert("sessions", doc! { "_id": 2, "at": LONG_AGO }),
        // The 9 leaves the ring, and returns unchanged at another place.
        insert("ring", doc! { "_id": 8 }),
        insert("ring", doc! { "_id": 9 }),
        insert("ring", doc! { "_id": 1 }),
        // One bucket grows, one goes, and one is new.
        doc! { "insert": "readings", "documents": [{ "at": LONG_AGO, "of": 1 }, { "at": LONG_AGO, "of": 3 }] },
        delete("readings", doc! { "of": 2 }),
        // Two unique values change places, and are equal only by their collation.
        rename_member(1, "nobody"),
        rename_member(2, "ADA"),
        rename_member(1, "BO"),
        raise_orders(1),
        delete("orders", doc! { "_id": 5 }),
        insert("orders", doc! { "_id": 5.0, "n": 1 }),
        // That was a duplicate, which the index would reject from now on.
        doc! { "collMod": "orders", "index": { "name": "n", "prepareUnique": true } },
        doc! { "create": "large", "viewOn": "orders", "pipeline": [{ "$match": { "n": { "$gt": 100 } } }] },
    ]
}

/// Switches the TTL monitor on until it has made a whole pass.
async fn let_documents_expire(server: &Client) -> Result<()> {
    let passes = async || -> Result<i64> {
        let status = run(server, "admin", doc! { "serverStatus": 1 }).await?;
        Ok(status.get_document("metrics")?.get_document("ttl")?.get_i64("passes")?)
    };
    let before = passes().await?;

    run(server, "admin", doc! { "setParameter": 1, "ttlMonitorSleepSecs": 1 }).await?;
    run(server, "admin", doc! { "setParameter": 1, "ttlMonitorEnabled": true }).await?;
    until("the TTL monitor", || async {
        Ok((passes().await? > before + 1).then_some(()))
    })
    .await?;
    run(server, "admin", doc! { "setParameter": 1, "ttlMonitorEnabled": false })
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_collection_follows_and_is_promoted_to_an_earlier_point() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write(collections_of_every_kind()).await?;
    pair.follow("").await?;
    pair.require_caught_up().await?;
    let members = uuid_of(pair.target.client(), "members").await?;

    pair.write(changes_of_every_kind()).await?;
    pair.catch_up().await?;
    let_documents_expire(pair.target.client()).await?;
    let earlier = pair.require_caught_up().await?;
    let wanted = pair.source_contents().await?;
    ensure!(
        uuid_of(pair.target.client(), "members").await? == members,
        "it was reloaded"
    );

    // The step back must remove the validator and the unique index before it writes what these reject.
    pair.write([
        insert("ring", doc! { "_id": 2 }),
        insert("later", doc! { "_id": 1 }),
        delete("sessions", doc! { "_id": 1 }),
        doc! { "dropIndexes": "sessions", "index": "ttl" },
        index("sessions", doc! { "key": { "at": 1 }, "name": "ttl", "unique": true }),
        doc! { "collMod": "sessions", "validator": { "_id": { "$gt": 1 } } },
        doc! { "drop": "large" },
    ])
    .await?;
    pair.require_caught_up().await?;

    says(&pair.promote(&format!("--at {earlier} --verify")).await?, 0, &[])?;
    pair.require_promoted(&wanted).await?;
    let promoted = pair.until_state("promoted").await?;
    ensure!(instant_of(&promoted["follower"]) == Some(earlier), "{promoted}");
    Ok(())
}

/// The sum of `n` in the orders and the refunds, as a reader of the guide gets it.
async fn sum_at_the_mark(target: &Client) -> Result<i32> {
    let marks = target.database(MARKS).collection::<Document>("default");
    let mark = marks.find_one(doc! { "_id": "mark" }).await?.context("no mark")?;
    let aggregate = doc! {
        "aggregate": "orders",
        "pipeline": [{ "$unionWith": "refunds" }, { "$group": { "_id": null, "n": { "$sum": "$n" } } }],
        "cursor": {},
        "readConcern": { "level": "snapshot", "atClusterTime": mark.get_timestamp("readAt")? },
    };

    let reply = run(target, "shop", aggregate).await?;
    let rows = reply.get_document("cursor")?.get_array("firstBatch")?;
    Ok(rows
        .first()
        .and_then(Bson::as_document)
        .context("no sum")?
        .get_i32("n")?)
}

#[tokio::test(flavor = "multi_thread")]
async fn half_a_step_is_hidden_at_the_mark_and_repeated_after_a_crash() -> Result<()> {
    let mut pair = Pair::new().await?;
    let source = pair.case.source.client().clone();
    let target = pair.target.client().clone();
    fill(&source, "refunds", 0..1).await?;
    pair.follow("").await?;
    let before = pair.catch_up().await?;
    let sum = sum_at_the_mark(&target).await?;

    let no_refunds = doc! { "failCommands": ["insert"], "namespace": "shop.refunds", "closeConnection": true };
    let fail_point = FailPoint::set(&target, no_refunds).await?;
    let mut session = source.start_session().await?;
    session.start_transaction().await?;
    for write in [raise_orders(1), insert("refunds", doc! { "_id": 1, "n": -200 })] {
        source.database("shop").run_command(write).session(&mut session).await?;
    }
    session.commit_transaction().await?;
    let after = pair.case.source.mark("committed").await?;

    let orders = target.database("shop").collection::<Document>("orders");
    until("half of the transaction", || async {
        Ok(orders.find_one(doc! { "n": 200 }).await?)
    })
    .await?;
    ensure!(count(&target, "shop", "refunds").await? == 1);
    ensure!(sum_at_the_mark(&target).await? == sum);
    let held_up = pair
        .until("a reason", |follower| follower["held_up_by"].is_string())
        .await?;
    let shown = instant_of(&held_up["follower"]).context("no point in time")?;
    ensure!((before..after).contains(&shown), "{held_up}");

    // A step from the mark straight to the present would find these orders unchanged.
    pair.write([raise_orders(-1)]).await?;
    pair.case.stored().await?;
    pair.case.headwater.daemon()?.kill()?;
    fail_point.clear().await?;
    pair.target.member_mut(0).kill()?;
    pair.case.headwater.start_daemon().await?;
    pair.target.member_mut(0).start_again().await?;

    pair.require_caught_up().await?;
    ensure!(sum_at_the_mark(&target).await? == sum - 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_is_repeated_after_a_crash_and_after_a_difference() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write(collections_of_every_kind()).await?;
    pair.follow("").await?;
    let at = pair.catch_up().await?;
    let options = format!("--at {at} --verify --store {}", pair.store().await?);
    pair.case.headwater.daemon()?.kill()?;

    run(pair.target.client(), "shop", raise_orders(1)).await?;
    says(&pair.promote(&options).await?, 9, &["shop.orders"])?;

    let no_expiry = doc! { "failCommands": ["collMod"], "closeConnection": true };
    let fail_point = FailPoint::set(pair.target.client(), no_expiry).await?;
    let line = format!("promote default --yes --to-uri {} {options}", pair.target.uri());
    let mut promotion = Process::start("promote", &mut pair.case.headwater.command(line.split(' ')))?;
    fail_point.until_hit().await?;
    promotion.kill()?;
    fail_point.clear().await?;

    says(&pair.promote(&options).await?, 0, &[])?;
    pair.require_promoted(&pair.source_contents().await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selection_with_renames_and_rules_equals_its_fresh_restore() -> Result<()> {
    const SECRET: &str = "f3a91c07d25e48b6a0c4e7192b8d6f35";
    let mut pair = Pair::new().await?;
    let secret = pair.case.path("secret")?;
    let rules = pair.case.path("rules.yaml")?;
    let rule = "{ns: shop.orders, filter: '{n: {$gte: 50, $lt: 150}}', mask: {buyer: hash}}";
    std::fs::write(&secret, SECRET)?;
    std::fs::write(
        &rules,
        format!("version: 2\nsecretFile: {secret}\nothers: empty\nrules: [{rule}]\n"),
    )?;

    let sell_to = |buyer: &str| update("orders", doc! {}, doc! { "$set": { "buyer": buyer } });
    pair.write([sell_to("first buyer"), doc! { "create": "logs" }]).await?;
    let selection = format!("--rules {rules} --ns-exclude shop.logs --ns-rename shop.*=staging.*");
    pair.follow(&selection).await?;

    // Orders enter and leave the filter.
    let new_collections = ["logs", "cards"].map(|name| insert(name, doc! { "of": "second buyer" }));
    pair.write(
        [raise_orders(30), sell_to("second buyer")]
            .into_iter()
            .chain(new_collections),
    )
    .await?;
    let at = pair.catch_up().await?;
    says(&pair.promote(&format!("--at {at} --verify")).await?, 0, &[])?;

    let fresh = pair.case.target().await?;
    let restore = format!("restore default --at {at} --yes --to-uri {} {selection}", fresh.uri());
    says(&pair.command(&restore).await?, 0, &[])?;
    ensure!(count(fresh.client(), "staging", "orders").await? == 100);
    pair.require_promoted(&contents_of(fresh.client()).await?).await?;

    let everything = doc! { "find": "oplog.rs", "batchSize": 100_000 };
    let oplog = run(pair.target.client(), "local", everything).await?.to_string();
    for hidden in ["first buyer", "second buyer", SECRET] {
        ensure!(!oplog.contains(hidden), "the target has seen {hidden}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn a_delayed_target_stays_behind_and_latest_needs_the_source() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("--delay 1h").await?;
    fill(pair.case.source.client(), "refunds", 0..5).await?;
    let wanted = pair.source_contents().await?;

    // Another restore does not wait for the follower.
    says(
        &pair.case.restore(&["--to-dir", &pair.case.path("dump")?]).await?,
        0,
        &[],
    )?;
    pair.until("some lag", |follower| follower["lag_seconds"].as_u64() > Some(10))
        .await?;
    ensure!(names(pair.target.client(), "shop").await? == ["orders"]);

    pair.follow("--delay 5s").await?;
    pair.require_caught_up().await?;
    let moved = pair.until_state("following").await?;
    ensure!(moved["follower"]["lag_seconds"].as_u64() >= Some(5), "{moved}");

    pair.case.source.member_mut(0).kill()?;
    says(&pair.promote("--at latest").await?, 8, &["--source-lost"])?;
    says(&pair.promote("--at latest --source-lost").await?, 0, &[])?;
    pair.require_promoted(&wanted).await
}
