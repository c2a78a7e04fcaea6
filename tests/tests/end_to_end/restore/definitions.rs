//! Definitions come back as they were stored.

use anyhow::{Result, ensure};
use bson::{DateTime, Document, Timestamp, doc};
use headwater_tests::verification::compare;

use crate::setup::case::{Case, mongorestore, run, says};

fn series(name: &str) -> Document {
    doc! { "create": name, "timeseries": { "timeField": "t", "metaField": "m" } }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_has_exactly_the_indexes_that_it_had() -> Result<()> {
    let case = Case::new().await?;
    for name in ["bare", "named"] {
        case.run("shop", series(name)).await?;
        case.run("shop", doc! { "dropIndexes": name, "index": "m_1_t_1" })
            .await?;
    }
    let index = doc! { "key": { "m": 1, "t": 1 }, "name": "by_sensor" };
    case.run("shop", doc! { "createIndexes": "named", "indexes": [index] })
        .await?;
    case.protect().await?;
    let target = case.target().await?;
    says(&case.restore(&["--to-uri", &target.uri()]).await?, 0, &[])?;
    compare(case.source.client(), target.client(), "the end").await?;
    let archive = case.path("archive")?;
    says(
        &case.restore(&["--to-archive", &archive]).await?,
        12,
        &["shop.bare the index m_1_t_1", "left out: index by_sensor"],
    )?;
    mongorestore(&target.uri(), &archive, &["--drop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_timestamp_as_the_meta_value_comes_back() -> Result<()> {
    let case = Case::on("8.3").await?;
    case.run("shop", series("series")).await?;
    let measurement = doc! { "t": DateTime::from_millis(0), "m": Timestamp { time: 0, increment: 0 } };
    case.run(
        "shop",
        doc! { "insert": "series", "documents": [measurement], "bypassEmptyTsReplacement": true },
    )
    .await?;
    case.protect().await?;
    let target = case.target().await?;
    says(&case.restore(&["--to-uri", &target.uri()]).await?, 0, &[])?;
    compare(case.source.client(), target.client(), "the end").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_that_the_target_changes_is_reported() -> Result<()> {
    let case = Case::new().await?;
    let index = doc! { "key": { "at": 1 }, "name": "at_1", "unique": true };
    case.run("shop", doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    case.protect().await?;
    let target = case.target().await?;
    // The restore waits before its verification, while another client changes the indexes.
    let data = doc! { "failCommands": ["listIndexes"], "appName": "headwater restore", "blockConnection": true, "blockTimeMS": 15_000 };
    run(
        target.client(),
        "admin",
        doc! { "configureFailPoint": "failCommand", "mode": { "times": 1 }, "data": data },
    )
    .await?;
    let meddles = async {
        let wait = doc! { "waitForFailPoint": "failCommand", "timesEntered": 1, "maxTimeMS": 120_000 };
        run(target.client(), "admin", wait).await?;
        run(
            target.client(),
            "shop",
            doc! { "collMod": "orders", "index": { "name": "at_1", "hidden": true } },
        )
        .await?;
        run(
            target.client(),
            "shop",
            doc! { "createIndexes": "orders", "indexes": [{ "key": { "x": 1 }, "name": "theirs" }] },
        )
        .await
    };
    let options = ["--to-uri", &target.uri()];
    let (ended, _) = tokio::try_join!(case.restore(&options), meddles)?;
    says(&ended, 12, &["hidden of index at_1", "theirs"])
}

/// Indexes of every type with every option, and the changes that `collMod` makes to them afterwards. A kind of collection
/// takes only some of them.
fn indexes() -> Vec<(Document, Vec<Document>)> {
    let keys = |field: &str| {
        let path = format!("{field}.$**");
        [
            (doc! { field: 1 }, doc! {}),
            (doc! { field: -1, "t": 1 }, doc! {}),
            (doc! { field: "hashed" }, doc! {}),
            (doc! { field: "2d" }, doc! { "bits": 20, "min": -90.0, "max": 90.0 }),
            (doc! { field: "2dsphere" }, doc! {}),
            (doc! { field: "2dsphere", "t": 1 }, doc! { "2dsphereIndexVersion": 2 }),
            (doc! { path.clone(): 1 }, doc! {}),
            (doc! { "t": 1, path: 1 }, doc! {}),
        ]
    };
    let options = [
        doc! {},
        doc! { "unique": true },
        doc! { "sparse": true },
        doc! { "hidden": true },
        doc! { "expireAfterSeconds": 1_000_000 },
        doc! { "partialFilterExpression": { "m.kind": { "$gt": 1 } } },
        doc! { "partialFilterExpression": { "value": { "$in": [1, 2] } } },
        doc! { "collation": { "locale": "de", "strength": 2 } },
        doc! { "storageEngine": { "wiredTiger": { "configString": "prefix_compression=false" } } },
    ];
    let (hide, expire) = (doc! { "hidden": true }, doc! { "expireAfterSeconds": 2_000_000 });
    let changes = [
        vec![],
        vec![hide.clone()],
        vec![doc! { "hidden": false }, expire.clone()],
        vec![doc! { "prepareUnique": true }],
        vec![doc! { "prepareUnique": true }, doc! { "unique": true }],
    ];
    let mut all = Vec::new();
    for (n, option) in options.iter().enumerate() {
        for (k, kind) in (0..8).flat_map(|k| [(k, "m.f"), (k, "f")]) {
            let (key, mut index) = keys(&format!("{kind}{n}_{k}"))[k].clone();
            index.extend(doc! { "key": key });
            index.extend(option.clone());
            // Servers abort when a wildcard index gets an expiry.
            let later = if k < 6 {
                changes[(n + k) % changes.len()].clone()
            } else {
                vec![hide.clone()]
            };
            all.push((index, later));
        }
    }
    let of_meta = doc! { "m.kind": { "$gt": 1 } };
    all.extend([
        (doc! { "key": { "t": 1 }, "expireAfterSeconds": 1_000_000, "partialFilterExpression": of_meta }, vec![expire, hide]),
        (doc! { "key": { "$**": 1 }, "wildcardProjection": { "a": 1, "b.c": 1 } }, vec![]),
        (doc! { "key": { "a": "text", "b": "text" }, "weights": { "a": 3 }, "default_language": "german", "language_override": "l" }, vec![]),
    ]);
    all
}

async fn round_trip(release: &str) -> Result<()> {
    let case = Case::on(release).await?;
    let clustered = doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true }, "expireAfterSeconds": 1_000_000 };
    let timeseries = doc! { "timeseries": { "timeField": "t", "metaField": "m" }, "expireAfterSeconds": 1_000_000 };
    let mut changes = Vec::new();
    for (kind, options) in [("plain", doc! {}), ("clustered", clustered), ("series", timeseries)] {
        let mut taken = 0;
        for (n, (mut index, later)) in indexes().into_iter().enumerate() {
            // A collection has 64 indexes at most.
            let (collection, name) = (format!("{kind}{}", n / 50), format!("i{n}"));
            if n % 50 == 0 {
                case.run(
                    "shop",
                    doc! { "create": &collection }
                        .into_iter()
                        .chain(options.clone())
                        .collect(),
                )
                .await?;
            }
            index.insert("name", &name);
            if case
                .run("shop", doc! { "createIndexes": &collection, "indexes": [index] })
                .await
                .is_ok()
            {
                taken += 1;
                changes.extend(later.into_iter().map(|mut change| {
                    change.insert("name", &name);
                    doc! { "collMod": &collection, "index": change }
                }));
            }
        }
        ensure!(taken >= 40, "{kind} takes only {taken} indexes");
        let document = doc! { "t": DateTime::from_millis(0), "m": { "kind": 2 }, "value": 1 };
        case.run("shop", doc! { "insert": format!("{kind}0"), "documents": [document] })
            .await?;
    }
    // The initial sync reads the first half of the changes, and the oplog brings the other.
    let (mut applied, half) = (0, changes.len() / 2);
    changes.sort_by_key(|change| {
        change
            .get_document("index")
            .map(|index| index.get_str("name").map(str::to_owned).ok())
            .ok()
    });
    for (n, change) in changes.into_iter().enumerate() {
        if n == half {
            case.protect().await?;
        }
        applied += usize::from(case.run("shop", change).await.is_ok());
    }
    ensure!(applied >= 100, "only {applied} changes were applied");
    case.run(
        "shop",
        doc! { "collMod": "series0", "timeseries": { "granularity": "hours" } },
    )
    .await?;
    case.run("shop", doc! { "collMod": "series1", "expireAfterSeconds": "off" })
        .await?;
    case.run(
        "shop",
        doc! { "collMod": "clustered0", "expireAfterSeconds": 3_000_000 },
    )
    .await?;
    case.run(
        "shop",
        doc! { "collMod": "plain0", "validator": { "value": 1 }, "validationLevel": "moderate" },
    )
    .await?;

    let target = case.target().await?;
    let ended = case.restore(&["--to-uri", &target.uri(), "--verify"]).await?;
    ensure!(ended.code == 0 && !ended.stdout.contains("note:"), "{ended:?}");
    compare(case.source.client(), target.client(), "--to-uri").await?;
    let archive = case.path("archive")?;
    says(&case.restore(&["--to-archive", &archive]).await?, 0, &[])?;
    run(target.client(), "shop", doc! { "dropDatabase": 1 }).await?;
    mongorestore(&target.uri(), &archive, &[]).await?;
    compare(case.source.client(), target.client(), "mongorestore").await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_index_comes_back_on_8_0() -> Result<()> {
    round_trip("8.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn every_index_comes_back_on_7_0() -> Result<()> {
    round_trip("7.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn every_index_comes_back_on_8_3() -> Result<()> {
    round_trip("8.3").await
}
