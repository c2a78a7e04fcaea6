//! Filters leave collections out of a backup, and let them in again.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{DateTime, Document, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_testkit::until_with_backoff;
use headwater_tests::opened::Opened;
use headwater_tests::sharded::Cluster;
use headwater_tests::verification::until_complete;
use headwater_tests::{Ended, Headwater, LogWatch, TestEnvironment};
use mongodb::Client;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::setup::case::{Case, count, fill, names, note, run, says};

async fn line(headwater: &Headwater, line: &str) -> Result<Ended> {
    headwater.run(line.split(' ')).await
}

/// Waits until a query finds the collection. An idle source writes only every ten seconds, so this one is kept busy.
async fn until_copied(headwater: &Headwater, source: &Client, name: &str) -> Result<()> {
    until_with_backoff("the copy", || async {
        note(source).await?;
        Ok((line(headwater, &format!("query default {name} --count")).await?.code == 0).then_some(()))
    })
    .await
}

fn size(path: &std::path::Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |found| found.len()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_documents_never_reach_the_store_and_every_reader_says_so() -> Result<()> {
    // It does not compress, so a store with any such document would be larger.
    const NOISE: usize = 1 << 20;
    let noise = || {
        let mut bytes = vec![0; NOISE];
        rand::rng().fill_bytes(&mut bytes);
        doc! { "noise": bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes } }
    };
    let case = Case::new().await?;
    let (client, uri) = (case.source.client(), case.source.uri());
    // With the small cache of a test server, a busy machine rejects the transaction of 20 MiB below.
    let larger_cache = doc! { "setParameter": 1, "wiredTigerEngineRuntimeConfig": "cache_size=1G" };
    run(client, "admin", larger_cache).await?;

    let ask = async |text: &str| line(&case.headwater, text).await;
    let collection = |name| client.database("shop").collection::<Document>(name);
    fill(client, "orders", 0..10).await?;
    collection("logs").insert_one(noise()).await?;
    says(
        &ask(&format!("deployment add default --uri {uri} --ns-exclude admin.*")).await?,
        2,
        &["cannot be excluded"],
    )?;
    says(
        &ask(&format!("deployment add default --uri {uri} --ns-exclude shop.log*")).await?,
        0,
        &["except shop.log*"],
    )?;
    until_complete(&case.headwater).await?;

    let before = case.stored().await?;
    collection("logs").insert_many([noise(), noise()]).await?;
    collection("logs")
        .find_one_and_update(doc! {}, doc! { "$set": noise() })
        .await?;
    collection("logs").aggregate([doc! { "$out": "logs_copy" }]).await?;
    let mut session = client.start_session().await?;
    session.start_transaction().await?;
    // It takes more than one entry.
    collection("logs")
        .insert_many((0..20).map(|_| noise()))
        .session(&mut session)
        .await?;
    collection("orders")
        .insert_one(doc! { "_id": 10 })
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    fill(client, "logins", 0..3).await?;

    let target = case.target().await?;
    says(
        &case.restore(&["--to-uri", &target.uri()]).await?,
        0,
        &["kept everything except shop.log*", "of everything except shop.log*"],
    )?;
    ensure!(
        names(target.client(), "shop").await? == ["orders"] && count(target.client(), "shop", "orders").await? == 11
    );
    says(&ask("snapshot take default --wait").await?, 0, &[])?;
    let stored = size(&case.headwater.node_folder().join("store"));
    ensure!((1..NOISE as u64).contains(&stored), "{stored} bytes are stored");
    for (command, code, text) in [
        (
            "status --check".to_owned(),
            0,
            "its filter keeps everything except shop.log*",
        ),
        ("verify source default --full".to_owned(), 0, ""),
        ("query shop.logs".to_owned(), 8, "lacks the documents of shop.logs"),
        (format!("diff --from {before}"), 0, "are not compared"),
        (
            format!("rewind default --ns shop.logs --to {before} --yes --to-uri {uri}"),
            8,
            "lacks the documents",
        ),
        (
            format!("restore default --at latest --ns-include shop.logs --yes --to-uri {uri}"),
            2,
            "whose filter kept",
        ),
        (
            format!("undo default --ns shop.* --since {before} --until latest --yes --to-uri {uri}"),
            0,
            "are not known",
        ),
    ] {
        says(&ask(&command).await?, code, &[text])?;
    }
    ensure!(count(client, "shop", "orders").await? == 10 && count(client, "shop", "logins").await? == 3);
    let opened = Opened::start(&case.headwater, "default").await?;
    let read = count(&opened.client().await?, "shop", "logs").await;
    ensure!(format!("{read:?}").contains("left shop.logs out"), "{read:?}");

    run(
        client,
        "admin",
        doc! { "renameCollection": "shop.logins", "to": "shop.visits" },
    )
    .await?;
    let renamed = client
        .database("local")
        .collection::<Document>("oplog.rs")
        .find_one(doc! { "o.to": "shop.visits" })
        .await?;
    let renamed = headwater_model::Ts::from(renamed.unwrap_or_default().get_timestamp("ts")?).to_string();
    // A snapshot waits for the collection that has just entered.
    let snapshot = case.headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let at = format!("snapshot:{}", snapshot["id"].as_str().unwrap_or_default());
    says(&ask(&format!("query shop.visits --count --at {at}")).await?, 0, &["3"])?;
    ensure!(snapshot["filter"] == "everything except shop.log*", "{snapshot}");
    for to in ["--to-dir", "--to-dbpath"] {
        says(
            &case.restore_at(&renamed, &[to, &case.path("early")?]).await?,
            12,
            &["shop.visits: it had entered"],
        )?;
    }
    says(&case.restore(&["--drop", "--to-uri", &target.uri()]).await?, 0, &[])?;
    ensure!(count(target.client(), "shop", "visits").await? == 3);

    // What leaves the backup is no loss at the source, and earlier points in time keep it.
    says(
        &ask("deployment update default --ns-include shop.orders --ns-include shop.vists").await?,
        0,
        &["shop.vists matches no collection", "shop.visits"],
    )?;
    for command in ["status", "doctor"] {
        let shown = ask(command).await?;
        ensure!(shown.stdout.contains("shop.vists matches no collection"), "{shown:?}");
    }
    says(&ask("deployment update default --ns-include shpo.*").await?, 0, &[])?;
    until_with_backoff("the new filter", || async {
        case.stored().await?;
        Ok((ask("query shop.orders").await?.code != 0).then_some(()))
    })
    .await?;
    case.until_status("the typing error", |set| {
        set.to_string().contains("no collection is backed up")
    })
    .await?;
    says(
        &ask(&format!("query shop.orders --count --at {before}")).await?,
        0,
        &["10"],
    )?;
    let holds = case.headwater.json(&["hold", "list", "default"]).await?;
    ensure!(!holds.to_string().contains("reason"), "{holds}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "copies five kinds of collection in several pages each"]
async fn collections_of_every_kind_enter_whole_under_load_and_despite_a_kill() -> Result<()> {
    const DOCUMENTS: i32 = 2500;
    let mut case = Case::new().await?;
    let client = case.source.client().clone();
    let kinds = [
        ("plain", doc! {}),
        ("capped", doc! { "capped": true, "size": 1 << 30, "max": DOCUMENTS }),
        (
            "collated",
            doc! { "collation": { "locale": "en", "numericOrdering": true } },
        ),
        (
            "clustered",
            doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } },
        ),
        (
            "series",
            doc! { "timeseries": { "timeField": "at", "metaField": "_m" } },
        ),
    ];
    let collection = |name: &str| client.database("shop").collection::<Document>(name);
    // The order of insertion, that of the bytes and that of the collation all differ.
    let id = |n: i32| (n * 7919 % 100_003).to_string();
    let document = |n: i32| doc! { "_id": id(n), "_m": n, "at": DateTime::now(), "n": 0, "text": "x".repeat(9000) };
    for (name, options) in &kinds {
        case.run(
            "shop",
            doc! { "create": name }.into_iter().chain(options.clone()).collect(),
        )
        .await?;
        collection(name).insert_many((0..DOCUMENTS).map(document)).await?;
    }
    fill(&client, "orders", 0..1).await?;
    says(
        &line(
            &case.headwater,
            &format!(
                "deployment add default --uri {} --ns-include shop.orders",
                case.source.uri()
            ),
        )
        .await?,
        0,
        &[],
    )?;
    until_complete(&case.headwater).await?;

    let is_over = Cell::new(false);
    let application = async {
        let mut random = SmallRng::seed_from_u64(1);
        for n in (DOCUMENTS..).take_while(|_| !is_over.get()) {
            let name = kinds[n as usize % kinds.len()].0;
            let mut some =
                |count| doc! { "_id": { "$in": Vec::from_iter((0..count).map(|_| id(random.random_range(0..n)))) } };
            collection(name).insert_one(document(n)).await?;
            if name != "series" {
                collection(name)
                    .update_many(some(5), doc! { "$inc": { "n": 1 } })
                    .await?;
                collection(name).delete_one(some(1)).await?;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    };
    let operator = async {
        let mut log = LogWatch::from_now(&case.headwater.log("daemon"))?;
        says(
            &line(&case.headwater, "deployment update default --ns-all").await?,
            0,
            &[],
        )?;
        log.until_logged("copying a collection").await?;
        says(
            &line(&case.headwater, "status --check").await?,
            11,
            &["missing until they are copied"],
        )?;
        // This snapshot waits for the copies, or has a part of one.
        says(&line(&case.headwater, "snapshot take default").await?, 0, &[])?;
        case.headwater.daemon()?.kill()?;
        case.headwater.start_daemon().await?;
        until_copied(&case.headwater, &client, "shop.plain").await?;
        is_over.set(true);
        Ok(())
    };
    tokio::try_join!(application, operator)?;
    let status = case
        .until_status("protection", |set| set["state"] == "protected")
        .await?;
    ensure!(status["incarnation"] == 1, "{status}");

    let target = case.target().await?;
    says(&case.restore(&["--to-uri", &target.uri()]).await?, 0, &[])?;
    for (name, _) in kinds {
        let all = async |client: &Client| {
            let order = doc! { if name == "capped" { "$natural" } else { "_m" }: 1 };
            client
                .database("shop")
                .collection::<RawDocumentBuf>(name)
                .find(doc! {})
                .sort(order)
                .await?
                .try_collect::<Vec<_>>()
                .await
        };
        ensure!(all(&client).await? == all(target.client()).await?, "{name} differs");
    }
    for check in [
        "verify data default",
        "verify restore default",
        "verify source default --full --dry-run",
    ] {
        says(&line(&case.headwater, check).await?, 0, &[])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts two sharded clusters"]
async fn a_sharded_collection_is_left_out_and_enters_on_every_shard() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let (mut router, client) = (cluster.router().await?, Client::with_uri_str(cluster.uri()).await?);
    router.create_database("shop", "sh0").await?;
    for name in ["shop.orders", "shop.logs"] {
        router.shard_collection(name, "k").await?;
        router.split(name, 0).await?;
        for k in -5..5_i64 {
            router.insert(name, doc! { "_id": k, "k": k }).await?;
        }
    }
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    says(
        &line(
            &headwater,
            &format!("deployment add default --uri {} --ns-exclude shop.logs", cluster.uri()),
        )
        .await?,
        0,
        &[],
    )?;
    until_copied(&headwater, &client, "shop.orders").await?;
    router.move_chunk("shop.logs", 0, "sh1").await?;

    let mut new = Cluster::apart(&env, 2, headwater_tests::ReplicaSetSpec::single()).await?;
    let targets = [new.config()]
        .into_iter()
        .chain(new.shards())
        .map(|set| format!(" --to-cluster {}={}", set.name(), set.uri()));
    let restore = format!("restore default --at latest --yes{}", String::from_iter(targets));
    says(&line(&headwater, &restore).await?, 0, &["except shop.logs"])?;
    new.start_mongos(&env).await?;
    let restored = Client::with_uri_str(new.uri()).await?;
    ensure!(count(&restored, "shop", "orders").await? == 10 && count(&restored, "shop", "logs").await? == 0);
    let faults = run(&restored, "shop", doc! { "checkMetadataConsistency": 1 }).await?;
    ensure!(
        faults.get_document("cursor")?.get_array("firstBatch")?.is_empty(),
        "{faults}"
    );

    says(&line(&headwater, "deployment update default --ns-all").await?, 0, &[])?;
    until_copied(&headwater, &client, "shop.logs").await?;
    let counted = line(&headwater, "query default shop.logs --count").await?;
    ensure!(counted.stdout.trim() == "10", "{counted:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_is_overwritten_is_lost_only_if_its_successor_is_smaller() -> Result<()> {
    let case = Case::new().await?;
    let (client, headwater) = (case.source.client(), &case.headwater);
    fill(client, "orders", 0..5000).await?;
    says(
        &line(
            headwater,
            &format!(
                "deployment add default --uri {} --ns-exclude *.cache",
                case.source.uri()
            ),
        )
        .await?,
        0,
        &[],
    )?;
    until_complete(headwater).await?;
    let orders = client.database("shop").collection::<Document>("orders");
    for (kept, is_lost) in [(5000, false), (1, true)] {
        orders
            .aggregate([doc! { "$limit": kept }, doc! { "$out": "orders" }])
            .await?;
        case.stored().await?;
        until_copied(headwater, client, "shop.orders").await?;

        // The head publishes the copy in one step, and reports the loss in the next.
        let fits = |holds: &serde_json::Value| (holds.to_string().contains("disappeared") == is_lost).then_some(());
        let what = format!("the holds that fit {kept} documents");
        headwater.until(&what, &["hold", "list", "default"], fits).await?;
    }
    Ok(())
}
