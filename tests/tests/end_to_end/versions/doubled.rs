//! Agent and loader with doubles of 9.0 and of an unknown version.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use headwater_tests::verification::{compare, position, restored_on, set_of, until_complete};
use headwater_tests::wire::first_batch;
use headwater_tests::{Scope, TestEnvironment, contents, until};
use mongodb::Client;
use parking_lot::Mutex;

use super::double::{Double, refusal, results, text};
use super::steps::{
    create_series, equals_source, measure, protected, restore, run, shown, single, stored, try_restore,
    until_status_has,
};

/// Creates a collection with a validator of this level, and with indexes that compare bytes although it has a collation.
async fn create_names(client: &Client, level: &str) -> Result<()> {
    for command in [
        doc! {
            "create": "names", "collation": { "locale": "en", "strength": 2 },
            "validator": { "a": { "$type": "string" } }, "validationLevel": level,
        },
        doc! { "createIndexes": "names", "indexes": [
            { "key": { "a": 1 }, "name": "a_1", "unique": true, "collation": { "locale": "simple" } },
            { "key": { "b": 1 }, "name": "b_1", "v": 1 },
        ] },
        doc! { "insert": "names", "documents": [{ "_id": 1, "a": "x" }, { "_id": 2, "a": "X" }] },
    ] {
        run(client, "shop", command).await?;
    }
    Ok(())
}

/// Compares two servers whose versions of ICU may differ: a restore gives every collation that of its target.
async fn equals_but_for_icu(source: &Client, target: &Client) -> Result<()> {
    let read = async |client| {
        let mut contents = contents::read(client, Scope::Users).await?;
        for collection in contents.collections.values_mut() {
            for definition in collection.indexes.values_mut().chain([&mut collection.options]) {
                if let Some(Bson::Document(collation)) = definition.get_mut("collation") {
                    collation.remove("version");
                }
            }
        }
        anyhow::Ok(contents)
    };
    read(source).await?.require_equal(&read(target).await?)
}

async fn options(client: &Client, name: &str) -> Result<Document> {
    let items = first_batch(&run(client, "shop", doc! { "listCollections": 1 }).await?)?;
    let item = items.iter().find(|item| text(item, "name") == name);
    Ok(item
        .with_context(|| format!("{name} is not in {items:?}"))?
        .get_document("options")?
        .clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_9_0_goes_into_9_0_and_on_request_into_8_0() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, target) = tokio::try_join!(Double::start(&env, "9.0"), env.replica_set(single("8.0")))?;
    create_names(&source.client, "constraint").await?;
    create_series(&source.client, "scanned").await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let added = headwater
        .run(["deployment", "add", "default", "--uri", &source.uri])
        .await?;
    let mark = "MongoDB 9.0.0, known from its source";
    // On a busy machine the command ends before the agent has reached the source.
    ensure!(
        added.stdout.contains(mark) || added.stdout.contains("once an agent"),
        "{added:?}"
    );
    until_status_has(&headwater, mark).await?;
    until_complete(&headwater).await?;
    measure(&source.client, "scanned", 30..60).await?;
    create_series(&source.client, "logged").await?;
    let at = stored(&headwater, &source.behind).await?;
    equals_source(&headwater).await?;

    let older = "--allow-older-target";
    for (flags, cure) in [(&[][..], older), (&[older], "--ns-exclude 'shop.logged'")] {
        let refused = try_restore(&headwater, &at, &target.uri(), flags).await?;
        ensure!(refused.code != 0 && refused.stderr.contains(cure), "{refused:?}");
    }
    restore(&headwater, &at, &target.uri(), &[older, "--ns-include", "shop.names"]).await?;
    let (wanted, found) = (source.behind.client(), target.client());
    assert_eq!(
        shown(found, &["shop.names"]).await?,
        shown(wanted, &["shop.names"]).await?
    );
    assert_eq!(
        text(&options(target.client(), "names").await?, "validationLevel"),
        "strict"
    );

    let target = Double::before(target, Some("9.0")).await?;
    restore(&headwater, &at, &target.uri, &[]).await?;
    for name in ["names", "scanned", "logged"] {
        assert_eq!(
            options(&target.client, name).await?,
            options(&source.client, name).await?
        );
    }
    compare(wanted, target.behind.client(), "9.0").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_7_0_goes_into_every_later_version() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(single("7.0")).await?;
    create_names(source.client(), "strict").await?;
    create_series(source.client(), "series").await?;
    let headwater = protected(&env, &source.uri()).await?;
    let at = stored(&headwater, &source).await?;
    for release in ["7.0", "8.0", "8.3"] {
        let target = restored_on(&env, &headwater, release, &at).await?;
        equals_but_for_icu(source.client(), target.client())
            .await
            .context(release)?;
    }
    let target = Double::start(&env, "9.0").await?;
    // The target is overloaded at the first count. Then its statistics are wrong, as after a crash, so the loader scans.
    let mut is_overloaded = true;
    target.on_reply(move |command, reply| {
        if command.contains_key("count") {
            *reply = if std::mem::take(&mut is_overloaded) {
                refusal(462, "the rate of requests is too high")
            } else {
                doc! { "ok": 1.0, "n": 0 }
            };
        }
    });
    restore(&headwater, &at, &target.uri, &[]).await?;
    equals_but_for_icu(source.client(), target.behind.client()).await?;
    let series = options(&target.client, "series").await?;
    ensure!(
        !series.get_document("timeseries")?.get_bool("fixedBucketing")?,
        "{series}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn an_upgrade_to_an_unknown_version_is_marked_and_its_unknown_entries_are_stored() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = Double::before(env.replica_set(single("8.0")).await?, None).await?;
    create_names(&source.client, "strict").await?;
    let headwater = protected(&env, &source.uri).await?;
    until_status_has(
        &headwater,
        &format!("MongoDB {}, tested", xtask::mongod::version("8.0")?),
    )
    .await?;

    let listing = doc! { "listCollections": 1, "filter": { "name": "system.version" } };
    let listed = first_batch(&run(&source.client, "admin", listing).await?)?;
    let id = "featureCompatibilityVersion";
    let upgrade = doc! {
        "op": "u", "ns": "admin.system.version", "ui": listed[0].get_document("info")?.get("uuid").cloned(),
        "o": { "_id": id, "version": "9.1" }, "o2": { "_id": id },
    };
    let modified = doc! {
        "op": "c", "ns": "admin.$cmd", "ui": upgrade.get("ui").cloned(),
        "o": { "collMod": "system.version", "newOption": 1, "recordIdsReplicated": false, "otherOption": 1 },
    };
    source.on_reply(move |_, reply| {
        for entry in results(reply) {
            match entry.get_document("o").map_or("", |body| text(body, "mark")) {
                "upgrade" => entry.extend(upgrade.clone()),
                "option" => entry.extend(modified.clone()),
                "new" => entry.extend(doc! { "op": "c", "ns": "shop.$cmd", "o": { "somethingNew": "names" } }),
                _ => {}
            }
        }
    });
    source.set_release("9.1");
    source.behind.mark("upgrade").await?;
    until_status_has(&headwater, "MongoDB 9.1.0, unknown").await?;
    // An agent that still took the server for 8.0 would read measurements, and find them different from the buckets.
    create_series(&source.client, "series").await?;
    stored(&headwater, &source.behind).await?;
    equals_source(&headwater).await?;

    source.behind.mark("option").await?;
    source.behind.mark("option").await?;
    let has_alerts = |status: &serde_json::Value| {
        let alerts = status["alerts"].to_string();
        (alerts.contains("newOption") && alerts.contains("otherOption"))
            .then(|| status["alerts"].as_array().map(Vec::len))
    };
    assert_eq!(
        headwater
            .until("an alert for each name", &["status"], has_alerts)
            .await?,
        Some(2)
    );
    equals_source(&headwater).await?;

    source.behind.mark("new").await?;
    let is_named = |status: &serde_json::Value| {
        set_of(status)?["problem"]
            .as_str()?
            .contains("somethingNew")
            .then_some(())
    };
    headwater.until("the entry to be named", &["status"], is_named).await?;
    // The alert comes after a minute, although the head is retried in between.
    until_status_has(&headwater, "somethingNew").await?;
    let later = source.behind.mark("later").await?;
    let later = (u64::from(later.seconds()), u64::from(later.ordinal()));
    let is_stored = |status: &serde_json::Value| (position(&set_of(status)?["tip"])? >= later).then_some(());
    headwater
        .until("a later entry to be stored", &["status"], is_stored)
        .await
}

/// The first server refuses `$_startAt`, as a member does that is not upgraded yet. The second one is a genuine 8.0.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_continues_after_a_deleted_document_if_its_server_can() -> Result<()> {
    for (version, stands_for, starts) in [("6.0", Some("9.0"), 2), ("8.0", None, 1)] {
        let env = TestEnvironment::new().await?;
        let source = Double::before(env.replica_set(single(version)).await?, stands_for).await?;
        // A collection with a collation is read in natural order. One batch holds only one of these documents.
        run(
            &source.client,
            "shop",
            doc! { "create": "large", "collation": { "locale": "en" } },
        )
        .await?;
        let large = source.behind.client().database("shop").collection::<Document>("large");
        large
            .insert_many((0..2).map(|id| doc! { "_id": id, "text": "y".repeat(9 << 20) }))
            .await?;
        // How often the scan began, and whether the first document is deleted. Until then it gets no second batch.
        let state = Arc::new(Mutex::new((0, false)));
        let shared = state.clone();
        source.on_reply(move |command, reply| {
            let (begun, is_deleted) = &mut *shared.lock();
            let has = |name| text(command, "$db") == "shop" && command.contains_key(name);
            if has("$_startAt") || has("$_resumeAfter") || has("getMore") {
                if !*is_deleted || has("getMore") {
                    *reply = refusal(462, "the rate of requests is too high");
                }
            } else if has("$_requestResumeToken") {
                *begun += 1;
            }
        });
        let mut headwater = env.headwater()?;
        headwater.start_quickstart(&source.uri, "default").await?;
        until("the scan to begin", || async { Ok((state.lock().0 > 0).then_some(())) }).await?;
        large.delete_one(doc! { "_id": 0 }).await?;
        source.behind.mark("deleted").await?;
        state.lock().1 = true;
        until_complete(&headwater).await?;
        assert_eq!(state.lock().0, starts, "{version}");
        source.on_reply(|_, _| {});
        equals_source(&headwater).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_an_oplog_is_named_as_unsupported() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = Double::before(env.replica_set(single("8.0")).await?, None).await?;
    source.on_reply(|command, reply| {
        if command.contains_key("buildInfo") {
            reply.insert("ferretdb", doc! { "version": "v2.1.0" });
        }
    });
    env.expect_error("FerretDB");
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    // No agent runs yet, so nothing looks this name up.
    let cloud = "mongodb://shop.cluster-c1.eu-west-1.docdb.amazonaws.com:27017/?replicaSet=rs0";
    let rejected = headwater.run(["deployment", "add", "cloud", "--uri", cloud]).await?;
    ensure!(
        rejected.code == 2 && rejected.stderr.contains("Amazon DocumentDB"),
        "{rejected:?}"
    );
    headwater.start_agent().await?;
    headwater
        .run(["deployment", "add", "default", "--uri", &source.uri])
        .await?;
    let is_named = |status: &serde_json::Value| {
        status
            .to_string()
            .contains("FerretDB, which is not supported")
            .then_some(())
    };
    headwater
        .until("the product to be named", &["status"], is_named)
        .await?;

    let added = headwater
        .run(["deployment", "add", "default", "--uri", &source.uri])
        .await?;
    ensure!(added.code == 12, "{added:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "only pastes the advice of an error that another test provokes"]
async fn advice_on_an_unsupported_product_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("FerretDB");
    let source = Double::before(env.replica_set(single("8.0")).await?, None).await?;
    source.on_reply(|command, reply| {
        if command.contains_key("buildInfo") {
            reply.insert("ferretdb", doc! { "version": "v2.1.0" });
        }
    });
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;

    let add = format!("deployment add default --uri '{}'", source.uri);
    let error =
        headwater_tests::until("the rejection", || async { Ok(headwater.printed(&add, 12).await.ok()) }).await?;
    headwater.paste(&error, "deployment remove", &[]).await?;
    headwater.printed("deployment show default", 4).await.map(drop)
}
