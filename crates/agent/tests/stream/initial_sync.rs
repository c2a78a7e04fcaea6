//! Initial syncs under load.

use std::time::Duration;

use bson::{DateTime, Document, RawDocument, RawDocumentBuf, doc, rawdoc};
use futures::TryStreamExt;
use headwater_host::Host;
use headwater_model::{Optime, Ts};
use headwater_protocol::agent::FetchRequest;
use mongodb::Client;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

/// Creates collections of every kind, one of them large.
async fn fill(client: &Client) {
    let db = client.database("shop");
    db.run_command(doc! { "create": "capped", "capped": true, "size": 1 << 20 })
        .await
        .unwrap();
    db.run_command(doc! { "create": "clustered", "clusteredIndex": { "key": { "_id": 1 }, "unique": true } })
        .await
        .unwrap();
    db.run_command(doc! { "create": "collated", "collation": { "locale": "en", "strength": 2 } })
        .await
        .unwrap();
    db.run_command(doc! { "create": "series", "timeseries": { "timeField": "t", "metaField": "m" } })
        .await
        .unwrap();
    db.run_command(doc! { "create": "view", "viewOn": "plain", "pipeline": [{ "$match": { "n": 1 } }] })
        .await
        .unwrap();
    db.run_command(doc! { "create": "empty" }).await.unwrap();
    for name in ["plain", "capped", "clustered", "collated"] {
        let documents = (0..2000).map(|n| doc! { "_id": n, "n": n, "text": "x".repeat(100) });
        db.collection::<Document>(name).insert_many(documents).await.unwrap();
    }
    let points = (0..500).map(|n| doc! { "t": DateTime::from_millis(n * 60_000), "m": n % 5, "v": n });
    db.collection::<Document>("series").insert_many(points).await.unwrap();
    let index = doc! { "createIndexes": "plain", "indexes": [{ "key": { "n": 1 }, "name": "n_1" }] };
    db.run_command(index).await.unwrap();
    let large = db.collection::<Document>("large");
    for batch in 0..16 {
        let documents =
            (0..64).map(|n| doc! { "_id": format!("k{:05}", batch * 64 + n), "text": "y".repeat(32 << 10) });
        large.insert_many(documents).await.unwrap();
    }
}

/// Writes for a while: inserts, updates, deletes, a rename, a drop, a transaction.
async fn write(client: Client, rounds: i32) {
    let db = client.database("shop");
    let plain = db.collection::<Document>("plain");
    for round in 0..rounds {
        let new = (0..20).map(|n| doc! { "_id": 100_000 + round * 20 + n, "round": round });
        // An election may interrupt a write. That does not matter, since the result is compared with the oplog.
        let _ = plain.insert_many(new).await;
        let _ = plain
            .update_one(doc! { "_id": round }, doc! { "$set": { "touched": round } })
            .await;
        let _ = plain.delete_one(doc! { "_id": 1000 + round }).await;
        let _ = db
            .collection::<Document>("capped")
            .insert_one(doc! { "_id": 100_000 + round })
            .await;
        let _ = db
            .collection::<Document>("large")
            .update_one(
                doc! { "_id": format!("k{:05}", round * 7 % 1024) },
                doc! { "$set": { "round": round } },
            )
            .await;
        if round % 10 == 3 {
            let (from, to) = (
                format!("shop.moving{}", round / 10),
                format!("shop.moving{}", round / 10 + 1),
            );
            let _ = client
                .database("shop")
                .collection::<Document>(&from[5..])
                .insert_one(doc! { "_id": round })
                .await;
            let rename = doc! { "renameCollection": from, "to": to };
            let _ = client.database("admin").run_command(rename).await;
        }
        if round == 15 {
            let _ = db.collection::<Document>("clustered").drop().await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn views_are_as_the_server_has_them(receiver: &Receiver, client: &Client) {
    let views = client.database("shop").collection::<RawDocumentBuf>("system.views");
    let mut truth: Vec<RawDocumentBuf> = views.find(doc! {}).await.unwrap().try_collect().await.unwrap();
    truth.sort_by_key(|view| view.as_bytes().to_vec());
    let kept = receiver.kept();
    let uuid = kept.collection("system.views").uuid;
    let mut rebuilt: Vec<Vec<u8>> = kept.parts[&(uuid, 0)].documents.clone();
    rebuilt.sort();
    assert_eq!(
        rebuilt,
        truth.into_iter().map(RawDocumentBuf::into_bytes).collect::<Vec<_>>()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_initial_sync_under_writes_brings_every_document_and_a_gap_free_chain() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let client = set.client().clone();
    fill(&client).await;
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start(&host, &receiver);
    let writer = host.spawn(write(client.clone(), 60));
    writer.await.unwrap();
    check::caught_up(&receiver, &client).await;
    check::the_chain_is_the_oplog(&receiver, &client).await;
    check::every_document_is_there(&receiver, &client).await;
    views_are_as_the_server_has_them(&receiver, &client).await;
    {
        let kept = receiver.kept();
        let metas = &kept.begun.as_ref().unwrap().1;
        assert!(kept.parts_of("large") > 1, "it was split into parts");
        let plain = kept.collection("plain");
        assert_eq!(plain.indexes.len(), 2);
        assert!(
            metas
                .iter()
                .all(|meta| meta.db != "local" && meta.name != "system.sessions")
        );
    }
    until("a poll reports the size of the scan", async || {
        let scan = receiver.kept().last_poll.as_ref().and_then(|poll| poll.scan);
        scan.is_some_and(|scan| scan.documents >= 10_000 / 2 && scan.bytes_estimated > 30 << 20)
    })
    .await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn collections_that_are_alike_need_one_listing_of_their_indexes() {
    let host = Host::real().unwrap();
    let folder = tempfile::TempDir::new().unwrap();
    let set = ReplicaSet::start_guarded(folder.path()).await;
    let uri = |login: &str| format!("mongodb://{login}@{}/?authSource=admin", set.member(0).address());
    let root = crate::mongod::client(&uri("root:root")).await;
    let (admin, db) = (root.database("admin"), root.database("shop"));
    let user = doc! { "createUser": "ann", "pwd": "ann", "roles": ["backup", "clusterMonitor"] };
    admin.run_command(user).await.unwrap();
    let options = [
        doc! {},
        doc! { "collation": { "locale": "de" } },
        doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } },
        doc! { "timeseries": { "timeField": "t", "metaField": "m" } },
    ];
    for number in 0..24 {
        let mut create = doc! { "create": format!("c{number}") };
        create.extend(options[number % 4].clone());
        db.run_command(create).await.unwrap();
        let index = doc! { "hidden": number >= 12, "name": "m", "key": { "m": 1 } };
        let indexing = doc! { "createIndexes": format!("c{number}"), "indexes": [index] };
        db.run_command(indexing).await.unwrap();
    }
    let commands = async || {
        let status = admin.run_command(doc! { "serverStatus": 1 }).await.unwrap();
        let path = ["metrics", "commands", "listIndexes"];
        let counts = path
            .iter()
            .fold(&status, |within, name| within.get_document(name).unwrap());
        counts.get_i64("total").unwrap()
    };
    let listed = async |many_collections: usize| {
        let (receiver, before) = (Receiver::start(&host).await, commands().await);
        protect(&receiver, &uri("ann:ann"));
        let agent = Agent::start_with(&host, &receiver, |settings| {
            settings.many_collections = many_collections
        });
        until("the initial sync begins", async || receiver.kept().begun.is_some()).await;
        agent.stop().await;
        let mut metas = receiver.kept().begun.take().unwrap().1;
        metas.retain(|meta| meta.db == "shop");
        (metas, commands().await - before)
    };
    let (one_by_one, all) = listed(usize::MAX).await;
    let (together, fewer) = listed(1).await;
    assert_eq!(together, one_by_one);
    // Four groups of three need one answer each. The catalog lacks the clustered index, which the other two kinds have.
    assert!(all - fewer >= 4 * 2, "{fewer} of {all}");
    // A time series has no index of `_id`, but the server gives it one of its own.
    assert_eq!(together.iter().filter(|meta| meta.indexes.len() == 2).count(), 24);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_killed_at_any_moment_loses_nothing() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let client = set.client().clone();
    fill(&client).await;
    let receiver = Receiver::start(&host).await;
    receiver.kept().mistreat_every = 5;
    protect(&receiver, &set.uri());
    let writer = host.spawn(write(client.clone(), 150));
    for round in 0..10_u64 {
        let agent = Agent::start(&host, &receiver);
        let lives = 150 + host.entropy.number() % 700 + round * 20;
        tokio::time::sleep(Duration::from_millis(lives)).await;
        agent.kill();
    }
    let agent = Agent::start(&host, &receiver);
    writer.await.unwrap();
    check::caught_up(&receiver, &client).await;
    check::the_chain_is_the_oplog(&receiver, &client).await;
    check::every_document_is_there(&receiver, &client).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_asked_for_are_read_by_id_whatever_their_type_and_collation() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let client = set.client().clone();
    let db = client.database("shop");
    db.run_command(doc! { "create": "c", "collation": { "locale": "en", "strength": 2 } })
        .await
        .unwrap();
    let given = [
        rawdoc! { "_id": "a" },
        rawdoc! { "_id": "B" },
        rawdoc! { "_id": 5_i64 },
        rawdoc! { "_id": { "k": 1 } },
    ];
    db.collection::<RawDocumentBuf>("c")
        .insert_many(given.clone())
        .await
        .unwrap();
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start(&host, &receiver);
    check::caught_up(&receiver, &client).await;
    let before = check::newest(&client).await;
    {
        let mut kept = receiver.kept();
        let collection = kept.collection("c").uuid;
        let hex = |id: RawDocumentBuf| {
            id.as_bytes()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let ids = [
            rawdoc! { "_id": "a" },
            rawdoc! { "_id": "b" },
            rawdoc! { "_id": 5.0 },
            rawdoc! { "_id": { "k": 1 } },
        ];
        let gone = headwater_model::CollectionUuid([9; 16]);
        kept.fetch = vec![
            FetchRequest {
                request: 7,
                collection,
                ids: ids.into_iter().map(hex).collect(),
                at: None,
            },
            FetchRequest {
                request: 8,
                collection: gone,
                ids: vec![hex(rawdoc! { "_id": 1 })],
                at: None,
            },
        ];
    }
    until("the requests are answered", || async {
        receiver.kept().answers.len() == 2
    })
    .await;
    {
        let kept = receiver.kept();
        let (header, found) = &kept.answers[&7];
        assert!(header.observed.ts >= before, "{} {before}", header.observed);
        let found: Vec<&RawDocument> = found
            .iter()
            .map(|bytes| RawDocument::from_bytes(bytes).unwrap())
            .collect();
        assert_eq!(found.len(), 3, "\"b\" is not \"B\"");
        assert!(given.iter().filter(|given| found.contains(&given.as_ref())).count() == 3);
        assert_eq!(kept.answers[&8].0.count, 0);
    }

    // A position that the source still has is read exactly; for any other, the present document is sent.
    let then = receiver.kept().answers[&7].0.observed;
    let orders = client.database("shop").collection::<bson::Document>("c");
    orders
        .update_one(doc! { "_id": 5 }, doc! { "$set": { "later": true } })
        .await
        .unwrap();
    let (later, too_old) = (set.mark("later").await.unwrap(), Optime::new(Ts::new(1, 1), 1));
    for (request, at, is_exact) in [(9, then, true), (10, too_old, false)] {
        let (collection, ids) = (
            receiver.kept().collection("c").uuid,
            vec![hex::encode(rawdoc! { "_id": 5 }.as_bytes())],
        );
        receiver.kept().fetch = vec![FetchRequest {
            request,
            collection,
            ids,
            at: Some(at),
        }];
        until("the answer", || async {
            receiver.kept().answers.contains_key(&request)
        })
        .await;
        let kept = receiver.kept();
        let (header, found) = &kept.answers[&request];
        let is_updated = RawDocument::from_bytes(&found[0])
            .unwrap()
            .get("later")
            .unwrap()
            .is_some();
        assert_eq!(is_updated, !is_exact);
        assert!(
            if is_exact {
                header.observed == then
            } else {
                header.observed.ts >= later
            },
            "{}",
            header.observed
        );
    }

    // An answer without documents is no drop of the collection, so it keeps the requested position.
    let collection = receiver.kept().collection("c").uuid;
    receiver.kept().fetch = vec![FetchRequest {
        request: 11,
        collection,
        ids: vec![hex::encode(rawdoc! { "_id": "absent" }.as_bytes())],
        at: Some(then),
    }];
    until("the empty answer", || async {
        receiver.kept().answers.contains_key(&11)
    })
    .await;
    let observed = receiver.kept().answers[&11].0.observed;
    assert_eq!(observed, then);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn small_documents_are_read_by_one_cursor_in_natural_order_whatever_their_ids() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let client = set.client().clone();
    type Id = fn(i32) -> i32;
    let orders: [(&str, Id); 7] = [
        ("ascending", |n| n),
        ("nearly ascending", |n| n ^ 127),
        ("one late", |n| if n == 2000 { -1 } else { n }),
        ("two writers", |n| ((n % 2) << 20) + n),
        ("random", i32::reverse_bits),
        ("random later", |n| {
            if n < 1000 {
                n
            } else {
                (n.reverse_bits() >> 1) & i32::MAX
            }
        }),
        ("backfill", |n| if n < 4000 { 2 * n } else { 2 * 41 * (n - 4000) + 1 }),
    ];
    for (name, id) in orders {
        let documents = (0..4096).map(|n| doc! { "_id": id(n), "text": "x".repeat(200) });
        let collection = client.database("shop").collection::<Document>(name);
        collection.insert_many(documents).await.unwrap();
    }
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start_with(&host, &receiver, |settings| settings.slice_bytes = 64 << 10);
    check::caught_up(&receiver, &client).await;
    check::every_document_is_there(&receiver, &client).await;
    agent.stop().await;
    let status = client
        .database("admin")
        .run_command(doc! { "serverStatus": 1 })
        .await
        .unwrap();
    let stages = status
        .get_document("metrics")
        .unwrap()
        .get_document("aggStageCounters")
        .unwrap();
    assert_eq!(stages.get_i64("$sample").unwrap(), 0);
    let kept = receiver.kept();
    for (name, _) in orders {
        assert_eq!(kept.parts_of(name), 1, "{name}");
    }
}
