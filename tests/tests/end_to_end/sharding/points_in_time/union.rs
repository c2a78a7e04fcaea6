//! What holds on each shard need not hold for their union.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::bank::observe::position;
use headwater_tests::bank::restored::{Restored, documents, instant};
use headwater_tests::{Cluster, TestEnvironment, Transaction, until};

use super::oplogs::Oplogs;
use super::setup::{counts, fill, protected, restored, servers, shown, spread, stored, whole_cluster};

#[tokio::test(flavor = "multi_thread")]
async fn the_same_id_on_two_shards_and_an_index_on_one_are_named() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, servers("8.0")).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    for ns in ["d.tenants", "d.uneven"] {
        spread(&mut router, ns).await?;
    }
    let again: Vec<Document> = (3..13_i64).map(|id| doc! { "_id": id, "k": 50 }).collect();
    router
        .run("d", doc! { "insert": "tenants", "documents": again })
        .await?;
    let index = doc! { "createIndexes": "uneven", "indexes": [{ "key": { "x": 1 }, "name": "on_sh1" }] };
    router.on("sh1", "d", index).await?;
    let headwater = protected(&env, &cluster).await?;
    let (repeat, uneven) = ("_id 3 on sh0 and sh1", "the index on_sh1 of d.uneven");

    let target = env.replica_set(servers("8.0").not_replayable()).await?;
    let restore = ["restore", "shop", "--at", "latest"];
    let ended = headwater
        .run([&restore[..], &["--to-uri", &target.uri(), "--yes"]].concat())
        .await?;
    let said = format!("{ended:?}");
    ensure!(
        ended.code == 12 && [repeat, uneven, "--to-cluster"].iter().all(|text| said.contains(text)),
        "{said}"
    );
    ensure!(!ended.stdout.contains("the target rejected"), "{said}");
    let data = shown(&target.uri(), &["d.tenants", "d.uneven"]).await?;
    ensure!(counts(&data) == [("d.tenants", 100), ("d.uneven", 100)], "{data:?}");
    ensure!(data["d.uneven"].indexes.contains("on_sh1") && data["d.tenants"].indexes.contains("k_1"));

    let folder = env.new_folder("dump")?;
    let ended = headwater
        .run([&restore[..], &["--to-dir", &folder.display().to_string()]].concat())
        .await?;
    ensure!(ended.code == 0 && format!("{ended:?}").contains(repeat), "{ended:?}");
    ensure!(
        Restored::in_folder(&folder)?
            .collection("", "d.tenants")?
            .documents
            .len()
            == 110
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_that_waits_is_whole_and_a_part_that_vanishes_is_an_error() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let spec = servers("8.0").parameter("transactionLifetimeLimitSeconds", 600);
    let cluster = Cluster::start_with(&env, 2, spec).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    spread(&mut router, "d.orders").await?;
    spread(&mut router, "d.target").await?;
    fill(&mut router, "d.target", 100..120).await?;
    let headwater = protected(&env, &cluster).await?;

    // sh1 renames at once, and sh0 waits for the transaction.
    let mut transaction = Transaction::default();
    let update = doc! { "update": "orders", "updates": [{ "q": { "k": 1 }, "u": { "$set": { "n": 1 } } }] };
    transaction.run(&mut router, "d.orders", &update).await?;
    let mut other = cluster.router().await?;
    let rename = other.admin(doc! { "renameCollection": "d.orders", "to": "d.target", "dropTarget": true });
    let meanwhile = async {
        let on_sh1 = cluster.shard(1).client().database("d");
        until("sh1 to rename", || async {
            Ok((on_sh1.list_collection_names().await? == ["target"]).then_some(()))
        })
        .await?;
        let at = stored(&headwater, &mut router).await?;
        for at in [&at, "latest"] {
            let (_, data) = restored(&env, &headwater, "shop", at).await?;
            ensure!(
                counts(&data) == [("d.orders", 100), ("d.target", 120)],
                "{:?}",
                counts(&data)
            );
        }
        // `diff` finds nothing between an instant before the rename and one inside it.
        let list = headwater.json(&["snapshot", "list", "shop"]).await?;
        let first = list
            .as_array()
            .and_then(|all| all.iter().find(|one| one["reason"] == "schedule")?["id"].as_str())
            .context("a snapshot")?;
        let diff = ["diff", "shop", "--from", &format!("snapshot:{first}"), "--to", &at];
        let diff = headwater.json(&diff).await?;
        ensure!(diff["collections"].as_array().is_some_and(Vec::is_empty), "{diff}");
        headwater.json(&["snapshot", "take", "shop"]).await?;
        let waits = |list: &serde_json::Value| list.to_string().contains("rename of d.orders").then_some(());
        headwater
            .until("a checkpoint to wait", &["snapshot", "list", "shop"], waits)
            .await?;
        transaction.abort(&mut router).await;
        Ok(())
    };
    tokio::try_join!(rename, meanwhile)?;
    stored(&headwater, &mut router).await?;
    let changes = headwater.json(&["changes", "shop", "--op", "drop"]).await?;
    let [from, to] =
        ["before", "last"].map(|end| position(&changes["bursts"][0][end]).map(instant).unwrap_or_default());
    let diff = headwater
        .json(&["diff", "shop", "--ns", "d.target", "--from", &from, "--to", &to])
        .await?;
    ensure!(diff["collections"][0]["removed"] == 20, "{changes} {diff}");
    let history = headwater.json(&["history", "shop", "d.orders", "--id", "1"]).await?;
    ensure!(
        history["versions"]
            .as_array()
            .and_then(|all| all.last())
            .is_some_and(|last| last["operation"] == "rename"),
        "{history}"
    );

    // No operation explains this drop, as none would explain the steps of a future one.
    fill(&mut router, "d.plain", 0..3).await?;
    router.level().await?;
    router
        .on(
            "sh1",
            "admin",
            doc! { "applyOps": [{ "op": "c", "ns": "d.$cmd", "o": { "drop": "target" } }] },
        )
        .await?;
    let broken = stored(&headwater, &mut router).await?;
    router.run("d", doc! { "drop": "target" }).await?;
    stored(&headwater, &mut router).await?;
    let restore = ["restore", "shop", "--at", &broken, "--to-archive", "-", "--dry-run"];
    for command in [&restore[..], &["query", "shop", "d.target", "--at", &broken, "--count"]] {
        let ended = headwater.run(command).await?;
        ensure!(
            ended.code == 8 && ended.stderr.contains("shard sh1 has chunks"),
            "{ended:?}"
        );
        let (_, nearest) = ended
            .stderr
            .split_once("nearest complete points in time are")
            .with_context(|| format!("{ended:?}"))?;
        let points_in_time = nearest.split(['(', ')']).skip(1).step_by(2);
        for (at, wanted) in points_in_time.zip([&[("d.plain", 3), ("d.target", 100)][..], &[("d.plain", 3)]]) {
            let (_, data) = restored(&env, &headwater, "shop", at).await?;
            ensure!(counts(&data) == wanted, "{at}: {:?}", counts(&data));
        }
    }
    headwater
        .json(&[&restore[..], &["--ns-exclude", "d.target"]].concat())
        .await?;
    headwater
        .json(&["query", "shop", "d.plain", "--at", &broken, "--count"])
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_series_has_all_its_buckets_at_every_step_of_its_drop() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, servers("8.0")).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    let (buckets, series) = ("d.system.buckets.series", doc! { "timeField": "t", "metaField": "m" });
    router
        .admin(doc! { "shardCollection": "d.series", "key": { "m": 1 }, "timeseries": series })
        .await?;
    router.admin(doc! { "split": buckets, "middle": { "meta": 4 } }).await?;
    for m in 0..10 {
        router
            .insert("d.series", doc! { "t": bson::DateTime::from_millis(0), "m": m })
            .await?;
    }
    router
        .admin(doc! { "moveChunk": buckets, "find": { "meta": 4 }, "to": "sh1", "_waitForDelete": true })
        .await?;
    let headwater = protected(&env, &cluster).await?;
    let begin = router.level().await?;
    router.run("d", doc! { "drop": "series" }).await?;
    stored(&headwater, &mut router).await?;

    let mut found = Vec::new();
    let steps = Oplogs::read(&cluster).await?.points_in_time;
    for (at, _) in steps.range(begin..).filter(|(_, kind)| **kind != "other entry") {
        let folder = env.new_folder("dump")?;
        let restore = [
            "restore",
            "shop",
            "--at",
            &instant(*at),
            "--to-dir",
            &folder.display().to_string(),
        ];
        headwater.json(&restore).await?;
        let file = folder.join("d/system.buckets.series.bson");
        found.push(
            file.exists()
                .then(|| documents(&file))
                .transpose()?
                .map(|all| all.len()),
        );
    }
    found.dedup();
    ensure!(found == [Some(10), None], "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_leaves_out_a_rename_that_spans_a_resync() -> Result<()> {
    rename_across_a_resync(Members::WriteNoops).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_goes_on_after_a_rename_that_spans_the_resync_of_an_idle_cluster() -> Result<()> {
    rename_across_a_resync(Members::StayIdle).await
}

/// What the members do during a resync.
#[derive(Clone, Copy, PartialEq)]
enum Members {
    /// There may be a gap between the old and the new range of each.
    WriteNoops,
    /// Those ranges meet: first on the config servers, and later on the shard that coordinates the rename.
    StayIdle,
}

async fn rename_across_a_resync(members: Members) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let spec = servers("8.0")
        .parameter("transactionLifetimeLimitSeconds", 600)
        .parameter("writePeriodicNoops", members == Members::WriteNoops);
    let cluster = Cluster::start_with(&env, 2, spec).await?;
    let mut router = cluster.router().await?;
    router.create_database("d", "sh0").await?;
    spread(&mut router, "d.orders").await?;
    let headwater = protected(&env, &cluster).await?;

    let mut transaction = Transaction::default();
    let update = doc! { "update": "orders", "updates": [{ "q": { "k": 1 }, "u": { "$set": { "n": 1 } } }] };
    transaction.run(&mut router, "d.orders", &update).await?;
    let mut other = cluster.router().await?;
    let rename = other.admin(doc! { "renameCollection": "d.orders", "to": "d.new" });
    let meanwhile = async {
        let on_sh1 = cluster.shard(1).client().database("d");
        until("sh1 to rename", || async {
            Ok((on_sh1.list_collection_names().await? == ["new"]).then_some(()))
        })
        .await?;
        if members == Members::StayIdle {
            stored(&headwater, &mut router).await?;
        }
        headwater
            .json(&["deployment", "resync", "shop", "--yes", "--wait"])
            .await?;
        let inside = router.level().await?;
        transaction.abort(&mut router).await;
        Ok(inside)
    };
    let ((), inside) = tokio::try_join!(rename, meanwhile)?;
    stored(&headwater, &mut router).await?;
    let rejected = headwater
        .run([
            "restore",
            "shop",
            "--at",
            &instant(inside),
            "--to-archive",
            "-",
            "--dry-run",
        ])
        .await?;
    ensure!(
        rejected.code == 8 && rejected.stderr.contains("is incomplete"),
        "{rejected:?}"
    );
    let ranges = whole_cluster(&headwater).await?;
    ensure!(
        ranges.iter().all(|(from, to)| inside < *from || *to < inside),
        "{inside} is in {ranges:?}"
    );
    for at in ranges.iter().flat_map(|(from, to)| [from, to]) {
        let (_, data) = restored(&env, &headwater, "shop", &instant(*at)).await?;
        ensure!(matches!(counts(&data)[..], [(_, 100)]), "at {at}: {:?}", counts(&data));
    }
    Ok(())
}
