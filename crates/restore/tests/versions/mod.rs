//! Restores between different versions of MongoDB. What a target decides about by its version is in
//! `crates/restore/src/load/features.rs`.

use bson::oid::ObjectId;
use bson::{DateTime, Document, doc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_point_in_time::source::InMemoryCollections;
use headwater_restore::load::{LoadError, Settings, Target, predict_errors};

use crate::mongod::Mongod;
use crate::{chosen, collection, loaded, numbered, settings};

/// A bucket with one measurement for each value. `n` makes it differ from others.
fn bucket(n: u8, values: [bson::Bson; 2]) -> Bytes {
    let (seconds, at) = (1_800_000_000_u32, DateTime::from_millis(1_800_000_000_000));
    // The first bytes of the `_id` are the time of the first measurement, which newer servers check.
    let mut id = [n; 12];
    id[..4].copy_from_slice(&seconds.to_be_bytes());
    let [first, last] = values;
    let bucket = doc! {
        "_id": ObjectId::from_bytes(id),
        "control": { "version": 1, "min": { "t": at, "x": first.clone() }, "max": { "t": at, "x": last.clone() } },
        "meta": i32::from(n),
        "data": { "t": { "0": at, "1": at }, "x": { "0": first, "1": last } },
    };
    bson::serialize_to_vec(&bucket).unwrap().into()
}

fn series(buckets: Vec<Bytes>) -> InMemoryCollections {
    let mut series = collection("shop.system.buckets.ts");
    series.options = doc! {
        "clusteredIndex": true, "timeseries": { "timeField": "t", "metaField": "m", "granularity": "seconds" },
    };
    series.indexes = Default::default();
    InMemoryCollections::default().with(series, buckets)
}

/// Servers before 5.2 wrote such buckets. 7.0 and later refuse them unless the series is marked.
#[tokio::test]
async fn buckets_with_values_of_several_types_come_back() {
    let mongod = Mongod::start().await;
    let buckets = vec![
        bucket(1, [1.into(), 5.into()]),
        bucket(2, [1.into(), "a".into()]),
        bucket(3, [2.into(), 3.into()]),
    ];
    let source = series(buckets);
    let chosen = chosen(&source, &[], false).await;
    loaded(&mongod, &source, &chosen, &settings()).await.unwrap();
    let ts = Namespace::new("shop", "ts");
    assert_eq!(mongod.documents(&ts, true).await.len(), 6);
    let text = doc! { "aggregate": "ts", "pipeline": [{ "$match": { "x": "a" } }], "cursor": {} };
    let found = mongod.run("shop", text).await;
    assert!(found.to_string().contains("\"x\": \"a\""), "{found}");
}

#[tokio::test]
async fn a_refused_bucket_is_named() {
    let mongod = Mongod::start().await;
    let id = ObjectId::from_bytes([7; 12]);
    let broken = Bytes::from(bson::serialize_to_vec(&doc! { "_id": id, "control": {} }).unwrap());
    let source = series(vec![bucket(1, [1.into(), 5.into()]), broken]);
    let chosen = chosen(&source, &[], false).await;
    let fault = loaded(&mongod, &source, &chosen, &settings()).await.unwrap_err();
    assert!(
        matches!(fault.cause(), LoadError::Refused { detail, .. } if detail.contains(&id.to_hex())),
        "{fault}"
    );
}

#[tokio::test]
async fn an_older_target_takes_on_request_what_it_can_store() {
    let mongod = Mongod::start().await;
    let mut places = collection("shop.places");
    let validator = doc! { "n": { "$gte": 0 } };
    places.options = doc! {
        "validator": validator.clone(), "validationAction": "error", "validationLevel": "constraint",
        "recordIdsReplicated": false,
    };
    std::sync::Arc::make_mut(&mut places.indexes)
        .push(doc! { "v": 2, "key": { "at": "2dsphere" }, "name": "at", "2dsphereIndexVersion": 4 });
    let source = InMemoryCollections::default().with(places, numbered(10));
    let all = chosen(&source, &[], false).await;
    let newer = Settings::new("99.0.1");

    let fault = loaded(&mongod, &source, &all, &newer).await.unwrap_err();
    assert!(
        matches!(&fault, LoadError::Unfit { why, .. } if why.contains("--allow-older-target")),
        "{fault}"
    );
    let allowed = Settings {
        allow_older_target: true,
        ..newer
    };
    let series = series(vec![bucket(1, [1.into(), 5.into()])]);
    let of_series = chosen(&series, &[], false).await;
    let fault = loaded(&mongod, &series, &of_series, &allowed).await.unwrap_err();
    assert!(fault.to_string().contains("--ns-exclude 'shop.ts'"), "{fault}");
    assert!(mongod.database("shop").await.is_empty(), "nothing was written");

    let target = Target::connect_to_inspect(&"shop".parse().unwrap(), &mongod.uri)
        .await
        .unwrap();
    let planned = predict_errors(&source, &all, &target, &allowed).await.unwrap();
    let done = loaded(&mongod, &source, &all, &allowed).await.unwrap();
    assert_eq!(done.left_out, Vec::<String>::new());
    assert_eq!((done.remarks.len(), &done.remarks), (1, &planned.remarks));
    let there = mongod.database("shop").await;
    let (places, documents) = &there[0];
    assert!(*documents == numbered(10));
    let expected = doc! { "validator": validator, "validationAction": "error", "validationLevel": "strict" };
    assert_eq!(places.options, expected);
    let has_it = |index: &Document| index.get_str("name").is_ok_and(|name| name == "at");
    assert!(places.indexes.iter().any(has_it), "{:?}", places.indexes);
}
