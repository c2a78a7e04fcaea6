//! Queries, searches and comparisons of a replica set.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::limits;
use mongodb::options::{Collation, CollationStrength};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::stalled::{Stalled, bytes_in_transit, remove_large, snapshot_of_present};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_query_answers_as_the_server_did_then() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 10_000).await?;
    let (headwater, orders) = (&shop.headwater, &shop.orders);
    let paid = doc! { "paid": bson::DateTime::from_millis(1_795_343_591_000), "sum": 2.5, "big": i64::MAX };
    orders
        .update_many(doc! { "customer": 7 }, doc! { "$set": paid })
        .await?;
    orders.delete_one(doc! { "_id": 107 }).await?;
    let then = shop.mark().await?;
    let mut asked = Vec::new();
    for (filter, sort, limit) in [
        (doc! { "customer": 7 }, doc! { "_id": 1 }, 1000),
        (doc! { "_id": { "$in": [9000, 107, 7] } }, doc! { "_id": 1 }, 9),
        (doc! { "_id": { "$gt": 100, "$lte": 300 } }, doc! { "_id": 1 }, 10),
        (
            doc! { "customer": { "$lt": 8 } },
            doc! { "customer": -1, "_id": -1 },
            120,
        ),
    ] {
        let line = format!(
            "--filter {} --sort {} --limit {limit} --projection {{text:0}}",
            json!(filter),
            json!(sort)
        );
        let found = orders
            .find(filter)
            .sort(sort)
            .limit(limit)
            .projection(doc! { "text": 0 });
        asked.push((line, found.await?.try_collect::<Vec<_>>().await?));
    }
    shop.rename("shop.orders", "shop.old").await?;
    let any_case = Collation::builder()
        .locale("en")
        .strength(CollationStrength::Secondary)
        .build();
    shop.db.create_collection("names").collation(any_case).await?;
    shop.db.collection("names").insert_one(doc! { "_id": "Ada" }).await?;
    shop.db
        .run_command(doc! { "create": "few", "viewOn": "old", "pipeline": [] })
        .await?;
    shop.mark().await?;

    let query = format!("query shop.orders --at {then}");
    // The second question finds the instant open. A snapshot's plan stays the same when the recovery image is replaced.
    let one = "query shop.orders --at snapshot:latest --limit 1";
    let (cold, warm) = (ask(headwater, one).await?, ask(headwater, one).await?);
    assert_eq!(cold["documents"], warm["documents"]);
    assert!(warm["bytes_read"].as_u64() < cold["bytes_read"].as_u64());
    for (line, wanted) in asked {
        assert_eq!(
            ask(headwater, &format!("{query} {line}")).await?["documents"],
            relaxed(&wanted),
            "{line}"
        );
    }
    let scan = ask(headwater, &format!("{query} --count")).await?;
    let lookup = ask(headwater, &format!("{query} --filter {{_id:5007}} --canonical")).await?;
    assert_eq!(scan["count"], 9999);
    assert_eq!(lookup["documents"][0]["customer"], json!({ "$numberInt": "7" }));
    assert!(
        lookup["bytes_read"].as_u64().unwrap() * 4 < scan["bytes_read"].as_u64().unwrap(),
        "{lookup} {scan}"
    );
    let csv = text(
        headwater,
        &format!("{query} --filter {{_id:7}} --output csv --fields big,to.city,paid"),
    )
    .await?;
    assert_eq!(
        csv,
        "big,to.city,paid\n9223372036854775807,\"Ulm, Donau\",2026-11-22T10:33:11.000Z\n"
    );
    let table = text(headwater, &format!("{query} --projection {{customer:1}}")).await?;
    assert!(
        table.starts_with("_id  customer\n0    0\n") && table.lines().count() == 51,
        "{table}"
    );
    assert_eq!(text(headwater, "query default shop.old --count").await?, "9999\n");
    assert_eq!(
        text(headwater, "query shop.names --filter {_id:'aDA'} --count").await?,
        "1\n"
    );

    refused(headwater, "query shop.orders", 4, "no collection shop.orders").await?;
    refused(headwater, "query shop.few", 2, "its data are in shop.old").await?;
    refused(headwater, "query shop.old --filter {$where:'1'}", 2, "$where").await?;
    refused(headwater, "query shop.old --at 5,1", 8, "restorable point").await?;
    refused(headwater, "status --output csv", 2, "only `query`").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oplog_shows_bursts_and_the_versions_of_a_document() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1000).await?;
    let (headwater, orders) = (&shop.headwater, &shop.orders);
    let since = shop.mark().await?;
    orders
        .update_one(doc! { "_id": 7 }, doc! { "$set": { "to.city": "Bonn", "paid": true } })
        .await?;
    let mut session = shop.source.client().start_session().await?;
    session.start_transaction().await?;
    orders
        .delete_many(doc! { "_id": { "$lt": 300 } })
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    let middle = shop.mark().await?;
    ask(headwater, "snapshot take default --wait").await?;
    shop.db
        .collection("new")
        .insert_one(doc! { "_id": 7, "again": 1 })
        .await?;
    shop.rename("shop.new", "shop.orders").await?;
    shop.mark().await?;

    let changes = async |more: &str| -> Result<Value> {
        Ok(ask(headwater, &format!("changes --since {since} {more}")).await?["bursts"].take())
    };
    for (more, wanted) in [
        (
            "--ns shop.orders",
            json!([["update", 1], ["delete", 300], ["drop", 1], ["rename", 1]]),
        ),
        ("--op create,insert", json!([["create", 1], ["insert", 1]])),
        ("--filter {customer:7}", json!([["update", 1], ["delete", 3]])),
        ("--op delete --filter {paid:true}", json!([["delete", 1]])),
        ("--limit 3", json!([["delete", 300], ["drop", 1], ["rename", 1]])),
        (&format!("--until {middle}"), json!([["update", 1], ["delete", 300]])),
    ] {
        assert_eq!(pick(&changes(more).await?, &["operation", "count"]), wanted, "{more}");
    }
    let deletion = changes("--op delete").await?;
    for (edge, count) in [("before", 1000), ("last", 700)] {
        let at = instant(&deletion[0][edge])?;
        assert_eq!(
            ask(headwater, &format!("query shop.orders --count --at {at}")).await?["count"],
            count
        );
    }
    refused(
        headwater,
        &format!("changes --since {middle} --until {since}"),
        2,
        "later than",
    )
    .await?;
    refused(headwater, "changes --until 5,1", 8, "nothing between").await?;

    let found = ask(headwater, "history shop.orders --id 7").await?;
    let wanted = json!([
        [null, []],
        ["update", ["paid", "to.city"]],
        ["delete", []],
        ["rename", []]
    ]);
    assert_eq!(pick(&found["versions"], &["operation", "fields"]), wanted);
    for version in found["versions"].as_array().unwrap() {
        let query = format!("query shop.orders --filter {{_id:7}} --at {}", instant(&version["at"])?);
        assert_eq!(ask(headwater, &query).await?["documents"][0], version["document"]);
    }
    let shown = text(headwater, "history shop.orders --id 7").await?;
    assert!(shown.contains("to.city: \"Ulm, Donau\" → \"Bonn\""), "{shown}");

    // A change while the backup is stopped, before a new initial sync, is in no stored oplog.
    let mut shop = shop;
    shop.headwater.agent()?.kill()?;
    shop.orders
        .update_one(doc! { "_id": 7 }, doc! { "$inc": { "again": 1 } })
        .await?;
    shop.source.mark("before the initial sync").await?;
    ask(&shop.headwater, "deployment resync default --yes").await?;
    shop.headwater.start_agent().await?;
    shop.mark().await?;
    let found = ask(&shop.headwater, "history shop.orders --id 7").await?;
    assert_eq!(
        pick(&found["versions"], &["operation", "fields"])[4],
        json!([null, ["again"]]),
        "{found}"
    );
    assert!(found["remarks"].to_string().contains("incomplete"), "{found}");
    Ok(())
}

/// The documents that differ between two states that were read from the server.
fn differences(from: &[Document], to: &[Document]) -> Value {
    let [from, to]: [BTreeMap<_, _>; 2] =
        [from, to].map(|all| all.iter().map(|one| (one.get_i32("_id").ok(), one)).collect());
    let ids: BTreeSet<_> = from.keys().chain(to.keys()).collect();
    let pairs = ids.into_iter().map(|id| (from.get(id), to.get(id)));
    pairs.filter(|(old, new)| old != new).map(|pair| json!(pair)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_finds_what_differs_and_reads_little_else() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 20_000).await?;
    let (headwater, orders) = (&shop.headwater, &shop.orders);
    let mut states = vec![(shop.mark().await?, shop.all().await?)];
    let mut random = SmallRng::seed_from_u64(1);
    for round in 0..4 {
        let first = random.random_range(0..19_000);
        let range = |from: i32, to: i32| doc! { "_id": { "$gte": first + from, "$lt": first + to } };
        orders
            .update_many(range(0, 40), doc! { "$inc": { "customer": 1 } })
            .await?;
        orders
            .update_many(range(0, 10), doc! { "$inc": { "customer": -1 } })
            .await?;
        orders.delete_many(range(30, 250)).await?;
        orders
            .insert_many([doc! { "_id": first + 99 }, doc! { "_id": 50_000 + round }])
            .await?;
        if round % 2 == 0 {
            shop.mark().await?;
            ask(headwater, "snapshot take default --wait").await?;
        }
        states.push((shop.mark().await?, shop.all().await?));
    }
    for (from, to) in [(0, 1), (1, 2), (2, 3), (0, 4), (4, 2), (3, 3)] {
        let (from, to) = (&states[from], &states[to]);
        let found = ask(headwater, &format!("diff --from {} --to {} --show", from.0, to.0)).await?;
        assert_eq!(
            pick(&found["documents"], &["before", "after"]),
            differences(&from.1, &to.1)
        );
    }
    let summary = ["namespace", "added", "removed", "changed", "definition"];
    let small = ask(headwater, &format!("diff --from {} --to {}", states[0].0, states[1].0)).await?;
    assert_eq!(
        pick(&small["collections"], &summary),
        json!([["shop.orders", 1, 219, 21, []]])
    );
    let scan = ask(headwater, "query shop.orders --count").await?;
    assert!(
        small["bytes_read"].as_u64().unwrap() * 3 < scan["bytes_read"].as_u64().unwrap(),
        "{small} {scan}"
    );

    shop.rename("shop.orders", "shop.sold").await?;
    shop.mark().await?;
    let (last, count) = (&states[4].0, states[4].1.len());
    let found = ask(headwater, &format!("diff --from {last}")).await?;
    let wanted = json!([
        ["shop.orders", 0, count, 0, ["dropped"]],
        ["shop.sold", count, 0, 0, ["created"]]
    ]);
    assert_eq!(pick(&found["collections"], &summary), wanted);
    refused(
        headwater,
        &format!("diff --from {last} --ns shop.typo"),
        4,
        "matches no collection",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_to_the_source_shows_what_the_backup_does_not_have() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut shop = Shop::start(&env, 500).await?;
    // These stay as they are. The server orders the first by its collation, and the second has no index on `_id`.
    for command in [
        doc! { "create": "names", "collation": { "locale": "en" } },
        doc! { "insert": "names", "documents": [{ "_id": "a" }, { "_id": "B" }, { "_id": 2.5 }] },
        doc! { "create": "series", "timeseries": { "timeField": "at" } },
        doc! { "insert": "series", "documents": [{ "at": bson::DateTime::from_millis(1) }] },
        doc! { "create": "log", "capped": true, "size": 5000 },
        doc! { "insert": "gone", "documents": [{}] },
    ] {
        shop.db.run_command(command).await?;
    }
    let (then, before) = (shop.mark().await?, shop.all().await?);
    shop.headwater.agent()?.kill()?;
    for command in [
        doc! { "delete": "orders", "deletes": [{ "q": { "customer": 99 }, "limit": 0 }] },
        doc! { "update": "orders", "updates": [{ "q": { "_id": 7 }, "u": { "$set": { "paid": true } } }] },
        doc! { "insert": "orders", "documents": [{ "_id": -1 }, { "_id": 900 }] },
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "paid": 1 }, "name": "paid" }] },
    ] {
        shop.db.run_command(command).await?;
    }
    shop.rename("shop.gone", "shop.new").await?;

    let (headwater, diff) = (&shop.headwater, format!("diff --from {then} --to source"));
    let found = ask(headwater, &diff).await?;
    let wanted = json!([
        ["shop.gone", 0, 1, 0, ["dropped"]],
        ["shop.new", 1, 0, 0, ["created"]],
        ["shop.orders", 2, 5, 1, ["indexes"]]
    ]);
    assert_eq!(
        pick(
            &found["collections"],
            &["namespace", "added", "removed", "changed", "definition"]
        ),
        wanted
    );
    let uri = format!("--to-uri {}", shop.source.uri());
    let shown = ask(headwater, &format!("{diff} --ns shop.orders --show {uri}")).await?;
    assert_eq!(
        pick(&shown["documents"], &["before", "after"]),
        differences(&before, &shop.all().await?)
    );
    assert!(
        ask(headwater, "access log").await?[0]
            .to_string()
            .contains("the live database at 127.0.0.1")
    );
    refused(headwater, &format!("diff --from {then} {uri}"), 2, "needs --to source").await?;
    refused(headwater, &format!("{diff} --ns shop.typo"), 4, "matches no collection").await
}

/// The documents exceed what the daemon can hold for a stalled diff, and an undo sorts more than fits into memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_diff_outlasts_a_groom_and_an_undo_sorts_on_disk() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let (headwater, from, large) = (
        &shop.headwater,
        shop.mark().await?,
        shop.db.collection::<Document>("large"),
    );
    let document = |id: i32| doc! { "_id": id, "text": "x".repeat(if id % 2 == 0 { 1000 } else { 49_000 }) };
    // Each batch of the read-ahead may exceed its size by a leaf, which makes less than 4 MiB in all.
    let held_bytes = limits::READ_AHEAD_BYTES as usize + 4 * limits::MIB + bytes_in_transit();
    let count = i32::try_from(held_bytes / 25_000)?;
    large.insert_many((0..count).rev().map(document)).await?;
    let snapshot = snapshot_of_present(&shop).await?;
    let to = shop.mark().await?;

    let diff = Stalled::start(headwater, &format!("diff --from {from} --to {to} --show")).await?;
    remove_large(&shop, &from, &snapshot).await?;
    let found = diff.finish_from_another_image().await?;
    ensure!(pick(&found["documents"], &["after"]) == Value::from_iter((0..count).map(|id| json!([document(id)]))));
    assert_eq!(pick(&found["collections"], &["added"]), json!([[count]]));

    ask(
        headwater,
        &format!(
            "undo default --since {from} --op drop --yes --to-uri {}",
            shop.source.uri()
        ),
    )
    .await?;
    let back: Vec<Document> = large.find(doc! {}).sort(doc! { "_id": 1 }).await?.try_collect().await?;
    ensure!(back.into_iter().eq((0..count).map(document)));
    Ok(())
}
