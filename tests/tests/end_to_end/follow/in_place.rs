//! What the source changes in place, the standby changes in place. A promotion costs only what was withheld.

use anyhow::{Result, ensure};
use bson::{DateTime, Document, Timestamp, doc};
use futures::TryStreamExt;
use mongodb::Client;

use super::setup::{Pair, index, insert, raise_orders};
use crate::setup::case::{fill, note, run, says};

const TENANTS: i64 = 30;

/// The commands in a server's oplog that have dropped, created or built anything in `shop`.
async fn rebuilds_since(server: &Client, since: Timestamp) -> Result<Vec<Document>> {
    let has = |command: &str| doc! { format!("o.{command}"): { "$exists": true } };
    let commands = ["drop", "create", "dropIndexes", "createIndexes", "startIndexBuild"].map(has);
    let filter = doc! { "ts": { "$gt": since }, "ns": "shop.$cmd", "$or": commands.to_vec() };
    let found = server.database("local").collection("oplog.rs").find(filter).await?;
    Ok(found.try_collect().await?)
}

async fn commands_so_far(server: &Client) -> Result<i64> {
    let status = run(server, "admin", doc! { "serverStatus": 1 }).await?;
    let commands = status.get_document("metrics")?.get_document("commands")?;
    let names = ["listCollections", "listIndexes", "createIndexes", "commitTransaction"];
    names
        .iter()
        .map(|name| Ok(commands.get_document(name)?.get_i64("total")?))
        .sum()
}

fn change_index(collection: &str, name: &str, mut change: Document) -> Document {
    change.insert("name", name);
    doc! { "collMod": collection, "index": change }
}

fn reading(hour: i64) -> Document {
    insert(
        "readings",
        doc! { "at": DateTime::from_millis(1_800_000_000_000 + hour * 3_600_000), "of": 1 },
    )
}

/// Runs commands at the source within one step, and requires that the target follows without building anything.
async fn follows_in_place(pair: &mut Pair, commands: Vec<Document>) -> Result<()> {
    let since = note(pair.target.client()).await?;
    pair.case.headwater.agent()?.freeze()?;
    for command in commands {
        let db = if command.contains_key("renameCollection") {
            "admin"
        } else {
            "shop"
        };
        pair.case.run(db, command).await?;
    }
    pair.case.headwater.agent()?.resume()?;

    pair.require_caught_up().await?;
    let rebuilds = rebuilds_since(pair.target.client(), since).await?;
    ensure!(rebuilds.is_empty(), "{rebuilds:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_and_names_change_in_place_and_a_promotion_passes_over_the_rest() -> Result<()> {
    let mut pair = Pair::new().await?;
    fill(pair.case.source.client(), "blue", 0..5).await?;
    fill(pair.case.source.client(), "green", 5..9).await?;
    pair.write((0..TENANTS).map(|tenant| index(&format!("tenant{tenant}"), doc! { "key": { "n": 1 }, "name": "n" })))
        .await?;
    pair.write([
        index("orders", doc! { "key": { "n": 1 }, "name": "n", "unique": true }),
        index("members", doc! { "key": { "mail": 1 }, "name": "mail" }),
        doc! { "insert": "members", "documents": [{ "_id": 1, "mail": "a" }, { "_id": 2, "mail": "a" }] },
        doc! { "create": "ring", "capped": true, "size": 8192, "max": 2 },
        doc! { "insert": "ring", "documents": [{ "_id": 9 }, { "_id": 3 }] },
        doc! { "create": "readings", "timeseries": { "timeField": "at", "metaField": "of" } },
        reading(0),
        doc! { "create": "large", "viewOn": "orders", "pipeline": [] },
    ])
    .await?;
    pair.follow("").await?;

    let wider = vec![
        change_index("orders", "n", doc! { "hidden": true }),
        raise_orders(1000),
        doc! { "delete": "members", "deletes": [{ "q": { "_id": 2 }, "limit": 1 }] },
        change_index("members", "mail", doc! { "prepareUnique": true }),
        change_index("members", "mail", doc! { "unique": true }),
        doc! { "collMod": "ring", "cappedSize": 16384, "cappedMax": 4 },
        doc! { "insert": "ring", "documents": [{ "_id": 7 }, { "_id": 5 }] },
        doc! { "collMod": "readings", "timeseries": { "granularity": "hours" } },
        reading(5),
        doc! { "collMod": "large", "viewOn": "blue", "pipeline": [{ "$limit": 1 }] },
    ];
    follows_in_place(&mut pair, wider).await?;

    let rename = |from: &str, to: &str| doc! { "renameCollection": format!("shop.{from}"), "to": format!("shop.{to}") };
    let narrower = vec![
        change_index("orders", "n", doc! { "hidden": false }),
        change_index("members", "mail", doc! { "forceNonUnique": true }),
        insert("members", doc! { "_id": 3, "mail": "a" }),
        doc! { "collMod": "ring", "cappedMax": 3 },
        insert("ring", doc! { "_id": 1 }),
        raise_orders(1000),
        rename("orders", "old_orders"),
        rename("blue", "orders"),
        rename("green", "blue"),
        insert("blue", doc! { "_id": 100 }),
    ];
    follows_in_place(&mut pair, narrower).await?;

    let swap = vec![
        rename("blue", "green"),
        rename("orders", "blue"),
        rename("green", "orders"),
        raise_orders(1),
    ];
    follows_in_place(&mut pair, swap).await?;
    let same_again = doc! { "aggregate": "blue", "pipeline": [{ "$out": "blue" }], "cursor": {} };
    follows_in_place(&mut pair, vec![same_again]).await?;

    // Readers of the standby have dropped one index.
    let target = pair.target.client();
    run(target, "shop", doc! { "dropIndexes": "tenant7", "index": "n" }).await?;
    let before = commands_so_far(target).await?;
    says(&pair.promote("--at latest").await?, 0, &[])?;
    let commands = commands_so_far(target).await? - before;
    ensure!(commands < 2 * TENANTS, "{commands} commands");
    pair.require_promoted(&pair.source_contents().await?).await
}
