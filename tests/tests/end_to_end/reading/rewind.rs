//! Rewinds of a collection at the source.

use serde_json::json;

use super::*;

fn counts(report: Value) -> Value {
    pick(&json!([report]), &["insert", "replace", "delete", "kept", "written"])[0].take()
}

/// Requires this outcome of the last request for a rewind in the audit log.
async fn logged(headwater: &Headwater, outcome: &str) -> Result<()> {
    let log = ask(headwater, "access log").await?;
    let entry = log
        .as_array()
        .into_iter()
        .flatten()
        .find(|entry| entry["what"] == "rewind");
    ensure!(
        entry.is_some_and(|entry| entry["outcome"].to_string().contains(outcome)),
        "{entry:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_undoes_what_is_chosen_and_can_be_undone() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 3000).await?;
    let (headwater, orders, uri) = (&shop.headwater, &shop.orders, shop.source.uri());
    // Two versions of the first do not fit into one command; the second has values that an expression would evaluate.
    orders
        .insert_one(doc! { "_id": "large", "text": "x".repeat(9 << 20) })
        .await?;
    orders
        .insert_one(doc! { "_id": { "a": "$b" }, "n": f64::INFINITY, "price": "$5" })
        .await?;
    let (before, sound) = (shop.mark().await?, shop.all().await?);
    orders.delete_many(doc! { "_id": { "$gte": 100 } }).await?;
    orders.update_many(doc! {}, doc! { "$set": { "wrong": true } }).await?;
    orders.insert_one(doc! { "_id": "stray" }).await?;
    let after = shop.mark().await?;
    orders
        .update_one(doc! { "_id": 1 }, doc! { "$set": { "paid": true } })
        .await?;
    orders.insert_one(doc! { "_id": "newer" }).await?;
    let damaged = shop.all().await?;

    let command = format!("rewind default --ns shop.orders --to-uri {uri}");
    let rewind = async |more: &str| ask(headwater, &format!("{command} --to {before} {more}")).await;
    assert_eq!(counts(rewind("--dry-run").await?), json!([2900, 102, 2, 0, 0]));
    refused(headwater, &format!("{command} --to {before}"), 2, "--yes").await?;
    assert!(shop.all().await? == damaged);
    let first = rewind("--only deleted --yes").await?;
    assert_eq!(counts(first.clone()), json!([2900, 0, 0, 104, 2900]));
    assert_eq!(orders.count_documents(doc! { "wrong": true }).await?, 102);
    assert_eq!(
        counts(rewind(&format!("--keep-newer {after} --yes")).await?),
        json!([0, 101, 1, 2, 102])
    );
    assert_eq!(
        orders
            .count_documents(doc! { "$or": [{ "paid": true }, { "_id": "newer" }] })
            .await?,
        2
    );
    assert_eq!(counts(rewind("--yes").await?), json!([0, 1, 1, 0, 2]));
    assert!(shop.all().await? == sound);
    assert_eq!(counts(rewind("--yes").await?), json!([0, 0, 0, 0, 0]));
    ask(
        headwater,
        &format!("{command} --yes --to snapshot:{}", first["snapshot"].as_str().unwrap()),
    )
    .await?;
    assert!(shop.all().await? == damaged);

    orders.drop().await?;
    refused(
        headwater,
        &format!("{command} --to {before} --yes"),
        5,
        "headwater restore default --at",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_spares_concurrent_writes_and_continues_after_a_failure() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let other = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    other.client().database("shop").create_collection("orders").await?;
    let shop = Shop::start(&env, 1500).await?;
    let (headwater, orders) = (&shop.headwater, &shop.orders);
    let (before, sound) = (shop.mark().await?, shop.all().await?);
    let command = format!("rewind default --ns shop.orders --to {before} --yes --to-uri");
    refused(
        headwater,
        &format!("{command} {}", other.uri()),
        5,
        "address of the source",
    )
    .await?;
    logged(headwater, "failed with status 409: a dry run for shop.orders").await?;
    let rewind = format!("{command} {}", shop.source.uri());
    let admin = shop.source.client().database("admin");

    // The connection breaks at the second batch.
    orders.delete_many(doc! {}).await?;
    let broken = doc! { "failCommands": ["insert"], "closeConnection": true, "appName": "headwater restore" };
    admin
        .run_command(doc! { "configureFailPoint": "failCommand", "mode": { "skip": 1 }, "data": broken })
        .await?;
    refused(headwater, &rewind, 75, "at least 100 of 1500 writes are done").await?;
    logged(headwater, "stopped: written 100,").await?;
    admin
        .run_command(doc! { "configureFailPoint": "failCommand", "mode": "off" })
        .await?;
    // Both orders have one customer, and the first is back already.
    let both = doc! { "_id": { "$in": [0, 1200] } };
    let index = doc! { "key": { "customer": 1 }, "name": "once", "unique": true, "partialFilterExpression": both };
    shop.db
        .run_command(doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    refused(headwater, &rewind, 5, "rejected 1 of the writes").await?;
    logged(headwater, "failed: written 1399, skipped 0, rejected 1").await?;
    shop.db
        .run_command(doc! { "dropIndexes": "orders", "index": "once" })
        .await?;
    assert_eq!(counts(ask(headwater, &rewind).await?), json!([1, 0, 0, 0, 1]));
    assert!(shop.all().await? == sound);

    // The server holds the rewind's deletions, which come first, while an application writes.
    orders
        .update_many(doc! { "_id": { "$lt": 3 } }, doc! { "$set": { "wrong": true } })
        .await?;
    orders.insert_one(doc! { "_id": -1 }).await?;
    let hold = "hangDuringBatchRemove";
    admin
        .run_command(doc! { "configureFailPoint": hold, "mode": "alwaysOn" })
        .await?;
    let application = async {
        admin
            .run_command(doc! { "waitForFailPoint": hold, "timesEntered": 1, "maxTimeMS": 120_000 })
            .await?;
        orders
            .update_many(doc! { "_id": { "$lt": 1 } }, doc! { "$set": { "paid": true } })
            .await?;
        admin
            .run_command(doc! { "configureFailPoint": hold, "mode": "off" })
            .await?;
        Ok(())
    };
    let (report, ()) = futures::try_join!(ask(headwater, &rewind), application)?;
    assert_eq!((&report["written"], &report["skipped"]), (&json!(2), &json!(2)));
    assert_eq!(orders.count_documents(doc! { "paid": true }).await?, 2);
    Ok(())
}

/// A burst includes what applications wrote in its seconds, and a rewind would take that back too.
#[tokio::test(flavor = "multi_thread")]
async fn every_advised_command_works_and_none_is_a_rewind() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 30).await?;
    let (headwater, orders) = (&shop.headwater, shop.db.collection::<Document>("orders"));
    let since = shop.mark().await?;
    orders
        .update_many(doc! {}, doc! { "$set": { "tier": "wrong" } })
        .await?;
    orders
        .update_one(doc! { "_id": 1 }, doc! { "$inc": { "logins": 1 } })
        .await?;
    orders.delete_one(doc! { "_id": 9 }).await?;
    shop.mark().await?;
    let rewind = format!(
        "rewind default --ns shop.orders --to {since} --only deleted --yes --to-uri {}",
        shop.source.uri()
    );
    for (command, wanted) in [
        (
            format!("changes --since {since} --fields tier"),
            &["query", "diff", "restore", "undo"][..],
        ),
        // A single write is no incident, but a narrowed search has its command.
        (format!("changes --since {since} --op delete"), &["undo"]),
        (rewind, &["diff", "undo"]),
    ] {
        let shown = text(headwater, &command).await?;
        let advised: Vec<&str> = shown
            .lines()
            .filter_map(|line| Some(line.split_once("headwater ")?.1))
            .collect();
        let names: Vec<&str> = advised.iter().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(names, wanted, "{shown}");
        for line in advised {
            let line = line.replace("URI", &format!("{} --dry-run", shop.source.uri()));
            let dump = env.new_folder("dump")?.display().to_string();
            text(headwater, &line.replace("./dump", &dump)).await?;
        }
    }
    Ok(())
}
