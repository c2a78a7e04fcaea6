//! Replica sets of genuine servers from 7.0 on. `backup/round_trip.rs` runs its random load on each of them; here is what only they have.

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_tests::verification::until_complete;
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::Client;

use super::steps::{
    create_series, equals_source, measure, protected, require_login, restore, run, shown, single, stored, try_restore,
    until_status_has,
};

async fn set_compatibility(set: &ReplicaSet, release: &str) -> Result<()> {
    run(
        set.client(),
        "admin",
        doc! { "setFeatureCompatibilityVersion": release, "confirm": true },
    )
    .await
    .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs several versions of MongoDB"]
async fn a_backup_follows_upgrades_from_7_0_to_8_3_and_goes_back_on_request() -> Result<()> {
    const NAMES: [&str; 2] = ["shop.orders", "shop.series"];
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(single("7.0")).await?;
    let client = source.client().clone();
    create_series(&client, "series").await?;
    let headwater = protected(&env, &source.uri()).await?;
    for command in [
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "a": 1 }, "name": "a_1", "unique": true }] },
        doc! { "collMod": "orders", "index": { "name": "a_1", "forceNonUnique": true } },
        doc! { "insert": "orders", "documents": [{ "a": 1 }, { "a": 1 }] },
        doc! { "collMod": "series", "timeseries": { "bucketMaxSpanSeconds": 7200, "bucketRoundingSeconds": 7200 } },
    ] {
        run(&client, "shop", command).await?;
    }
    let mut points_in_time = vec![(stored(&headwater, &source).await?, shown(&client, &NAMES).await?)];
    for (first, release) in [(100, "8.0"), (200, "8.3")] {
        source.member_mut(0).spec_mut().release = release.to_owned();
        source.restart_member(0).await?;
        set_compatibility(&source, release).await?;
        until_status_has(
            &headwater,
            &format!("MongoDB {}, tested", xtask::mongod::version(release)?),
        )
        .await?;
        // These become binary deltas, and groups of inserts and of deletes.
        measure(&client, "series", first..first + 10).await?;
        measure(&client, "series", first + 10..first + 20).await?;
        let orders = client.database("shop").collection::<Document>("orders");
        orders.insert_many((0..1200).map(|a| doc! { "a": a })).await?;
        orders.delete_many(doc! { "a": { "$gt": 20 } }).await?;
        points_in_time.push((stored(&headwater, &source).await?, shown(&client, &NAMES).await?));
        equals_source(&headwater).await?;
    }
    let newest = env.replica_set(single("8.3")).await?;
    for (at, wanted) in &points_in_time {
        restore(&headwater, at, &newest.uri(), &[]).await?;
        assert_eq!(&shown(newest.client(), &NAMES).await?, wanted, "at {at}");
    }
    let (oldest, (at, wanted)) = (env.replica_set(single("7.0")).await?, &points_in_time[2]);
    let flags = ["--allow-older-target", "--ns-exclude", "shop.series"];
    let refused = try_restore(&headwater, at, &oldest.uri(), &flags[..1]).await?;
    ensure!(
        refused.code != 0 && refused.stderr.contains("--ns-exclude 'shop.series'"),
        "{refused:?}"
    );
    restore(&headwater, at, &oldest.uri(), &flags).await?;
    assert_eq!(shown(oldest.client(), &NAMES[..1]).await?, wanted[..1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs several versions of MongoDB"]
async fn the_status_follows_a_downgrade() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // The compatibility version stays 7.0, as it is before the last step of a downgrade.
    let mut source = env.replica_set(single("7.0")).await?;
    source.member_mut(0).spec_mut().release = "8.0".to_owned();
    source.restart_member(0).await?;

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    until_complete(&headwater).await?;
    until_status_has(&headwater, "MongoDB 8.0").await?;

    // An agent that saw an outage would open a new stream. A rolling downgrade has none.
    headwater.agent()?.freeze()?;
    source.member_mut(0).spec_mut().release = "7.0".to_owned();
    source.restart_member(0).await?;
    headwater.agent()?.resume()?;
    until_status_has(&headwater, "MongoDB 7.0").await
}

/// 8.3 has the time series of 9.0 behind feature flags, and converts them when its compatibility version changes.
fn viewless() -> ReplicaSetSpec {
    single("8.3")
        .parameter("featureFlagCreateViewlessTimeseriesCollections", true)
        .parameter("featureFlagBlockDirectSystemBucketsAccess", true)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs several versions of MongoDB"]
async fn the_documented_roles_are_enough_for_every_version() -> Result<()> {
    for spec in [single("7.0"), single("8.0"), single("8.3"), viewless()] {
        let env = TestEnvironment::new().await?;
        let (mut source, mut target) = tokio::try_join!(env.replica_set(spec.clone()), env.replica_set(spec))?;
        create_series(source.client(), "series").await?;
        run(
            source.client(),
            "shop",
            doc! { "createRole": "clerk", "privileges": [], "roles": ["read"] },
        )
        .await?;
        let wanted = shown(source.client(), &["shop.series"]).await?;
        let (from, to) = tokio::try_join!(
            require_login(&env, &mut source, &["backup", "clusterMonitor"]),
            require_login(&env, &mut target, &["restore", "readWriteAnyDatabase"]),
        )?;
        let headwater = protected(&env, &from).await?;
        equals_source(&headwater).await?;
        restore(&headwater, "latest", &to, &["--with-users"]).await?;
        let client = Client::with_uri_str(to).await?;
        assert_eq!(shown(&client, &["shop.series"]).await?, wanted);
        let roles = run(&client, "shop", doc! { "rolesInfo": "clerk" }).await?;
        assert_eq!(roles.get_array("roles")?.len(), 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn series_without_a_view_come_back_before_and_after_their_conversions() -> Result<()> {
    const NAMES: [&str; 2] = ["shop.scanned", "shop.logged"];
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(viewless()).await?;
    let targets = [
        env.replica_set(viewless()).await?,
        env.replica_set(single("8.3")).await?,
    ];
    create_series(source.client(), "scanned").await?;
    let headwater = protected(&env, &source.uri()).await?;
    create_series(source.client(), "logged").await?;
    for (first, release, has_view) in [(100, "8.3", false), (200, "8.0", true), (300, "8.3", false)] {
        set_compatibility(&source, release).await?;
        let names = source.client().database("shop").list_collection_names().await?;
        assert_eq!(names.iter().any(|name| name == "system.buckets.scanned"), has_view);
        measure(source.client(), "scanned", first..first + 10).await?;
        let at = stored(&headwater, &source).await?;
        for target in &targets {
            restore(&headwater, &at, &target.uri(), &[]).await?;
            assert_eq!(
                shown(target.client(), &NAMES).await?,
                shown(source.client(), &NAMES).await?
            );
        }
        // In the last conversion the backup adds `fixedBucketing: false`, as 9.0 does. 8.3 has no such option.
        if first < 300 {
            equals_source(&headwater).await?;
        }
    }
    Ok(())
}
