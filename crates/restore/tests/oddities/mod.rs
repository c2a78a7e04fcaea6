//! Tests definitions, documents and users that a target refuses or changes.

use std::os::unix::fs::PermissionsExt;

use bson::{Bson, Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::source::InMemoryCollections;
use headwater_restore::load::{Cursor, LoadError, Target, load, predict_errors};
use mongodb::Client;

use crate::mongod::{Mongod, held};
use crate::{Kept, chosen, collection, loaded, numbered, settings};

fn raw(document: &Document) -> bytes::Bytes {
    bson::serialize_to_vec(document).unwrap().into()
}

#[tokio::test]
async fn what_the_target_refuses_is_left_out_and_all_else_comes() {
    let mongod = Mongod::start().await;
    let mut places = collection("shop.places");
    std::sync::Arc::make_mut(&mut places.indexes).extend([
        doc! { "v": 2, "key": { "at": "geoHaystack", "n": 1 }, "name": "hay", "bucketSize": 1 },
        doc! { "v": 2, "key": { "same": 1 }, "name": "same", "unique": true },
        doc! { "v": 2, "key": { "late": 1 }, "name": "late" },
    ]);
    let documents: Vec<_> = (0..100)
        .map(|n| raw(&doc! { "_id": n, "n": n, "same": "ä".repeat(300) }))
        .collect();
    let mut checked = collection("shop.checked documents");
    checked.options = doc! { "validator": { "$noSuchOperator": 1 }, "validationAction": "error" };
    let mut views = collection("shop.system.views one");
    views.namespace = Namespace::new("shop", "system.views");
    views.indexes = Default::default();
    let view = |name: &str, stage: &str| {
        raw(&doc! { "_id": format!("shop.{name}"), "viewOn": "places", "pipeline": [{ stage: {} }] })
    };
    let source = InMemoryCollections::default()
        .with(places, documents.clone())
        .with(checked, numbered(10))
        .with(views, vec![view("bad", "$noSuchStage"), view("good", "$match")]);
    let chosen = chosen(&source, &[], false).await;
    let done = loaded(&mongod, &source, &chosen, &settings()).await.unwrap();
    let named: Vec<&str> = done
        .left_out
        .iter()
        .filter_map(|part| part.split(": ").next())
        .collect();
    // Whole collections and views come first.
    let wanted = [
        "shop.bad",
        "index hay of shop.places",
        "index same of shop.places",
        "validator, validationAction of shop.checked documents",
    ];
    assert_eq!(named, wanted, "{:?}", done.left_out);
    assert!(mongod.documents(&Namespace::new("shop", "places"), false).await == documents);
    assert!(
        mongod
            .documents(&Namespace::new("shop", "checked documents"), false)
            .await
            == numbered(10)
    );
    let there = mongod.database("shop").await;
    let places = there.iter().find(|(c, _)| c.namespace.coll == "places").unwrap();
    let indexes: Vec<&str> = places
        .0
        .indexes
        .iter()
        .map(|index| index.get_str("name").unwrap())
        .collect();
    assert_eq!(indexes.len(), 3, "{indexes:?}");
    assert!(indexes.contains(&"late") && indexes.contains(&"n_1"));
    assert_eq!(
        mongod.documents(&Namespace::new("shop", "good"), false).await.len(),
        100
    );
}

#[tokio::test]
async fn a_capped_collection_that_holds_more_than_its_size_comes_back_whole() {
    let mongod = Mongod::start().await;
    let run = async |command: Document| mongod.run("src", command).await;
    for (name, options) in [
        ("ring", doc! { "size": 4096 }),
        ("few", doc! { "size": 100_000, "max": 50 }),
    ] {
        let mut create = doc! { "create": name, "capped": true };
        create.extend(options);
        run(create).await;
        let documents: Vec<Document> = (0..30).map(|n| doc! { "_id": (n * 7) % 30, "n": n }).collect();
        run(doc! { "insert": name, "documents": documents }).await;
    }
    let grow = doc! { "q": {}, "u": { "$set": { "y": "g".repeat(300) } }, "multi": true };
    run(doc! { "update": "ring", "updates": [grow] }).await;
    run(doc! { "collMod": "few", "cappedMax": 5 }).await;
    let before = mongod.database("src").await;
    let source = held(before.clone());
    let chosen = chosen(&source, &[("src.*", "dst.*")], false).await;
    let done = loaded(&mongod, &source, &chosen, &settings()).await.unwrap();
    assert!(done.left_out.is_empty(), "{:?}", done.left_out);
    let after = mongod.database("dst").await;
    for ((was, documents), (is, arrived)) in before.iter().zip(&after) {
        assert_eq!(documents.len(), 30);
        assert!(documents == arrived, "documents of {}", was.namespace);
        let number = |options: &Document, name: &str| match options.get(name) {
            Some(Bson::Int32(number)) => Some(i64::from(*number)),
            Some(Bson::Int64(number)) => Some(*number),
            _ => None,
        };
        for bound in ["size", "max"] {
            assert_eq!(
                number(&was.options, bound),
                number(&is.options, bound),
                "{bound} of {}",
                was.namespace
            );
        }
    }
}

/// The server truncates its message about a duplicate to a number of bytes, which can split a character.
#[tokio::test]
async fn an_interrupted_load_goes_on_whatever_the_keys_are() {
    let mongod = Mongod::start().await;
    let key = |n: usize| format!("{n:05}{}{}", "a".repeat(n % 3), "ä".repeat(100));
    let documents: Vec<_> = (0..6000)
        .map(|n| raw(&doc! { "_id": key(n), "n": n as i64, "f": "x".repeat(1000) }))
        .collect();
    let source = InMemoryCollections::default().with(collection("shop.orders"), documents.clone());
    let chosen = chosen(&source, &[], false).await;
    loaded(&mongod, &source, &chosen, &settings()).await.unwrap();
    let target = Target::new(&mongod.uri, 8).await.unwrap();
    let stage = serde_json::json!({ "documents": { "after": null, "documents": 0, "bytes": 0 } });
    let cursor = serde_json::json!({ "stages": { "shop.orders": stage } });
    let cursor: Cursor = serde_json::from_value(cursor).unwrap();
    load(&source, &chosen, &target, &settings(), cursor, &Kept::default())
        .await
        .unwrap();
    assert!(mongod.documents(&Namespace::new("shop", "orders"), false).await == documents);
}

/// A server with access control and two users: `restorer` has the roles that the manual names, `writer` lacks one of them.
async fn guarded() -> (Mongod, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    std::fs::write(&key, "abcdefghijklmnopqrstuvwx").unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    let mongod = Mongod::start_with(&["--keyFile", key.to_str().unwrap()]).await;
    let root = doc! { "createUser": "root", "pwd": "x", "roles": ["root"] };
    mongod.run("admin", root).await;
    let admin = Client::with_uri_str(login(&mongod, "root")).await.unwrap();
    let looks = doc! { "resource": { "cluster": true }, "actions": ["getParameter"] };
    let role = doc! { "createRole": "looker", "privileges": [looks], "roles": [] };
    admin.database("admin").run_command(role).await.unwrap();
    for (user, roles) in [
        ("restorer", vec!["restore", "readWriteAnyDatabase"]),
        ("writer", vec!["readWriteAnyDatabase", "looker"]),
    ] {
        let command = doc! { "createUser": user, "pwd": "x", "roles": roles };
        admin.database("admin").run_command(command).await.unwrap();
    }
    (mongod, folder)
}

fn login(mongod: &Mongod, user: &str) -> String {
    format!("mongodb://{user}:x@{}/?directConnection=true", mongod.host)
}

#[tokio::test]
async fn users_and_roles_go_into_a_server_with_access_control() {
    let source = Mongod::start().await;
    let role = doc! { "createRole": "clerk", "privileges": [], "roles": ["read"] };
    source.run("shop", role).await;
    source
        .run(
            "shop",
            doc! { "createUser": "ann", "pwd": "secret", "roles": ["clerk"] },
        )
        .await;
    let held = held(source.database("admin").await);
    let chosen = chosen(&held, &[], true).await;
    let (mongod, _folder) = guarded().await;
    for user in ["restorer", "root"] {
        let target = Target::new(&login(&mongod, user), 8).await.unwrap();
        let done = load(
            &held,
            &chosen,
            &target,
            &settings(),
            Cursor::default(),
            &Kept::default(),
        )
        .await
        .unwrap();
        assert!(done.left_out.is_empty(), "{user}: {:?}", done.left_out);
        let ann = format!("mongodb://ann:secret@{}/shop?directConnection=true", mongod.host);
        let ann = Client::with_uri_str(ann).await.unwrap().database("shop");
        ann.run_command(doc! { "find": "orders" }).await.unwrap();
        let admin = Client::with_uri_str(login(&mongod, "root")).await.unwrap();
        let left = admin.database("admin").list_collection_names().await.unwrap();
        assert!(!left.iter().any(|name| name.starts_with("temp")), "{left:?}");
        for drop in [doc! { "dropUser": "ann" }, doc! { "dropRole": "clerk" }] {
            admin.database("shop").run_command(drop).await.unwrap();
        }
    }
}

#[tokio::test]
async fn what_would_stop_a_load_is_known_before_it_writes() {
    let mut orders = collection("shop.orders");
    orders.options = doc! { "validator": { "n": { "$gt": 5 } } };
    let source = InMemoryCollections::default().with(orders, numbered(10));
    let chosen = chosen(&source, &[], false).await;
    let inspect = async |uri: &str, settings| {
        let target = Target::connect_to_inspect(&"shop".parse().unwrap(), uri).await.unwrap();
        predict_errors(&source, &chosen, &target, &settings).await
    };
    let unreachable = inspect("mongodb://127.0.0.1:1/?serverSelectionTimeoutMS=300", settings()).await;
    assert!(
        matches!(unreachable, Err(LoadError::Unreachable { .. })),
        "{unreachable:?}"
    );
    let (mongod, _folder) = guarded().await;
    let foreseen = inspect(&login(&mongod, "restorer"), settings()).await.unwrap();
    assert_eq!(
        (foreseen.dropped.len(), foreseen.unchecked.len()),
        (0, 1),
        "{foreseen:?}"
    );
    for (uri, expected) in [
        (mongod.uri.clone(), "does not allow"),
        (login(&mongod, "writer"), "bypassDocumentValidation in shop"),
        (login(&mongod, "writer").replace(":x@", ":wrong@"), "does not allow"),
    ] {
        let fault = inspect(&uri, settings()).await.unwrap_err();
        assert!(matches!(fault, LoadError::Unauthorized { .. }), "{uri}: {fault}");
        assert!(fault.to_string().contains(expected), "{uri}: {fault}");
    }
    let admin = Client::with_uri_str(login(&mongod, "root")).await.unwrap();
    admin
        .database("shop")
        .run_command(doc! { "create": "orders" })
        .await
        .unwrap();
    let taken = inspect(&login(&mongod, "restorer"), settings()).await;
    assert!(matches!(taken, Err(LoadError::Exists { .. })), "{taken:?}");
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    let dropped = inspect(&login(&mongod, "restorer"), dropping).await.unwrap().dropped;
    assert_eq!(dropped, [Namespace::new("shop", "orders")]);
    admin.database("shop").drop().await.unwrap();
    admin
        .database("Shop")
        .run_command(doc! { "create": "orders" })
        .await
        .unwrap();
    let other_case = inspect(&login(&mongod, "restorer"), settings()).await.unwrap_err();
    assert!(
        other_case.to_string().contains("--ns-rename 'shop.*=Shop.*'"),
        "{other_case}"
    );
}

#[tokio::test]
async fn the_plan_says_when_the_disk_cannot_hold_a_collection_twice() {
    let mongod = Mongod::start().await;
    mongod.run("shop", doc! { "create": "orders" }).await;
    let source = InMemoryCollections::default().with(collection("shop.orders"), numbered(10));
    let mut chosen = chosen(&source, &[], false).await;
    let target = Target::connect_to_inspect(&"shop".parse().unwrap(), &mongod.uri)
        .await
        .unwrap();
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    for (bytes, warnings) in [(1000, 0), (1 << 60, 1)] {
        chosen.items[0].data.as_mut().unwrap().bytes = bytes;
        let remarks = predict_errors(&source, &chosen, &target, &dropping)
            .await
            .unwrap()
            .remarks;
        let about_it = remarks.iter().filter(|remark| remark.contains("shop.orders takes"));
        assert_eq!(about_it.count(), warnings, "{remarks:?}");
    }
}

/// A collection, a view and two kinds of time series, each in the place of each.
#[tokio::test]
async fn an_object_replaces_one_of_any_other_kind() {
    let mongod = Mongod::start().await;
    let series =
        |granularity: &str| doc! { "timeseries": { "timeField": "t", "metaField": "m", "granularity": granularity } };
    let kinds = [
        doc! {},
        doc! { "viewOn": "other", "pipeline": [] },
        series("seconds"),
        series("hours"),
    ];
    let at = bson::DateTime::from_millis(0);
    for (db, of_new) in [("src", true), ("dst", false)] {
        for (new, old) in (0..4).flat_map(|new| (0..4).map(move |old| (new, old))) {
            let (name, kind) = (format!("c{new}{old}"), if of_new { new } else { old });
            let create = doc! { "create": &name }.into_iter().chain(kinds[kind].clone());
            mongod.run(db, create.collect()).await;
            if kind != 1 {
                mongod
                    .run(
                        db,
                        doc! { "insert": name, "documents": [{ "t": at, "m": 1, "of": db }] },
                    )
                    .await;
            }
        }
    }
    let source = crate::mongod::held(mongod.database("src").await);
    let chosen = chosen(&source, &[("src.*", "dst.*")], false).await;
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    let done = crate::loaded(&mongod, &source, &chosen, &dropping).await.unwrap();
    assert_eq!((done.left_out, done.remarks), (vec![], vec![]));
    let shown = async |db| {
        let all = mongod.database(db).await.into_iter();
        let stored = all.map(|(one, documents)| match one.namespace.coll.as_str() {
            "system.views" => (one.namespace.coll, doc! { "views": documents.len() as i32 }, Vec::new()),
            _ => (one.namespace.coll, one.options, documents),
        });
        stored.collect::<Vec<_>>()
    };
    assert_eq!(shown("src").await, shown("dst").await);
    // The server must not add this to a bucket of the old series that it still has in memory.
    mongod
        .run(
            "dst",
            doc! { "insert": "c22", "documents": [{ "t": at, "m": 1, "of": "src" }] },
        )
        .await;
    let counted = mongod
        .run("dst", doc! { "count": "c22", "query": { "of": "src" } })
        .await;
    assert_eq!(counted.get_i32("n").unwrap(), 2);
}

#[tokio::test]
async fn a_view_on_buckets_comes_back_and_no_series_is_dropped_with_one() {
    let mongod = Mongod::start().await;
    for (db, series, views, plain) in [
        ("src", "restored", ["view", "was_plain"], "was_view"),
        ("dst", "kept", ["view", "was_view"], "was_plain"),
    ] {
        let run = async |command: Document| mongod.run(db, command).await;
        run(doc! { "create": series, "timeseries": { "timeField": "t" } }).await;
        for name in [series, plain] {
            run(doc! { "insert": name, "documents": [{ "t": bson::DateTime::from_millis(0), "of": db }] }).await;
        }
        for view in views {
            let on = format!("system.buckets.{series}");
            run(doc! { "create": view, "viewOn": on, "pipeline": [{ "$set": { "of": db } }] }).await;
        }
    }
    let source = held(mongod.database("src").await);
    let chosen = chosen(&source, &[("src.*", "dst.*")], false).await;
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    let done = loaded(&mongod, &source, &chosen, &dropping).await.unwrap();
    for (name, of) in [
        ("kept", "dst"),
        ("restored", "src"),
        ("view", "src"),
        ("was_plain", "src"),
        ("was_view", "src"),
    ] {
        let counted = mongod.run("dst", doc! { "count": name, "query": { "of": of } }).await;
        assert_eq!(counted.get_i32("n").unwrap(), 1, "{name}");
    }
    assert_eq!(done.left_out, [""; 0]);
    let views = mongod.documents(&Namespace::new("dst", "system.views"), false).await;
    assert_eq!(views.len(), 4, "two series and two views");
}

#[tokio::test]
async fn nothing_is_dropped_for_a_user_who_may_not_insert() {
    let (mongod, _folder) = guarded().await;
    let admin = Client::with_uri_str(login(&mongod, "root")).await.unwrap();
    let keeper = doc! { "createUser": "keeper", "pwd": "x", "roles": [{ "role": "dbAdmin", "db": "shop" }] };
    admin.database("admin").run_command(keeper).await.unwrap();
    let orders = admin.database("shop").collection("orders");
    orders.insert_one(doc! { "_id": "old" }).await.unwrap();
    let source = InMemoryCollections::default().with(collection("shop.orders"), numbered(10));
    let (chosen, target) = (
        chosen(&source, &[], false).await,
        Target::new(&login(&mongod, "keeper"), 2).await.unwrap(),
    );
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    let kept = crate::Kept::default();
    let fault = headwater_restore::load::load(&source, &chosen, &target, &dropping, Default::default(), &kept)
        .await
        .unwrap_err();
    assert!(matches!(fault.cause(), LoadError::Unauthorized { .. }), "{fault}");
    assert_eq!(orders.count_documents(doc! {}).await.unwrap(), 1);
}

#[tokio::test]
async fn what_belongs_to_a_failed_collection_stays_as_it_was() {
    let mongod = Mongod::start().await;
    for (db, names) in [
        ("src", &["fs.files", "fs.chunks", "people"][..]),
        ("dst", &["fs.files", "fs.chunks", "uploads"]),
    ] {
        for name in names {
            mongod
                .run(db, doc! { "insert": name, "documents": [{ "_id": db }] })
                .await;
        }
    }
    mongod
        .run(
            "src",
            doc! { "create": "uploads", "viewOn": "fs.chunks", "pipeline": [] },
        )
        .await;
    let source = crate::mongod::held(mongod.database("src").await);
    let chosen = chosen(&source, &[("src.*", "dst.*")], false).await;
    let data = doc! { "failCommands": ["insert"], "namespace": "dst.headwater-restore.fs.chunks", "errorCode": 8 };
    mongod
        .run(
            "admin",
            doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data },
        )
        .await;
    let dropping = headwater_restore::load::Settings {
        drop: true,
        ..settings()
    };
    let fault = crate::loaded(&mongod, &source, &chosen, &dropping).await.unwrap_err();
    let states = "as before the restore: dst.fs.chunks, dst.fs.files, dst.uploads; restored: dst.people";
    assert!(fault.to_string().ends_with(states), "{fault}");
    for name in ["fs.files", "uploads"] {
        let counted = mongod
            .run("dst", doc! { "count": name, "query": { "_id": "dst" } })
            .await;
        assert_eq!(counted.get_i32("n").unwrap(), 1, "{name}");
    }
}
