//! Restores into a running sharded cluster, through its mongos.

mod shop;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use headwater_tests::{Ended, Headwater, TestEnvironment, until};
use mongodb::Client;

use self::shop::{Running, SHARDED, root_of};
use crate::setup::fail_point::FailPoint;
use crate::versions::clusters::snapshot;
use crate::versions::steps::run;

/// The name under which `--drop` loads `shop.ranged`.
const TEMPORARY: &str = "shop.headwater-restore.ranged";

/// A backup with one snapshot.
struct Backup {
    headwater: Headwater,
    at: String,
}

impl Backup {
    async fn of(env: &TestEnvironment, source: &Running) -> Result<Backup> {
        let headwater = source.backed_up(env).await?;
        let at = snapshot(&headwater).await?;
        Ok(Backup { headwater, at })
    }

    fn arguments(&self, uri: &str, options: &str) -> Vec<String> {
        let line = format!("restore default --at {} --to-uri {uri} --yes {options}", self.at);
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Runs a restore, which must end with this exit code.
    async fn restore(&self, target: &Running, options: &str, code: i32) -> Result<Ended> {
        let ended = self
            .headwater
            .run(self.arguments(&target.uri("restorer"), options))
            .await?;
        ensure!(ended.code == code, "{options}: {ended:?}");
        Ok(ended)
    }
}

/// The statements that the result of a restore advises.
fn statements(ended: &Ended) -> Vec<&str> {
    Vec::from_iter(
        ended
            .stdout
            .lines()
            .filter_map(|line| line.strip_prefix("in mongosh: ")),
    )
}

async fn two_shards_into_three_and_into_the_source(env: &TestEnvironment, version: &str) -> Result<Running> {
    let (source, mut target) = tokio::try_join!(Running::start(env, 2, version), Running::start(env, 3, version))?;
    source.fill().await?;
    target.admin(doc! { "balancerStart": 1 }).await?;
    let wanted = source.contents("shop").await?;
    let mut backup = Backup::of(env, &source).await?;

    rejections_come_before_any_write(&backup, &source, &target).await?;

    let ended = backup
        .restore(&target, "--ns-include shop.* --with-users --with-settings --verify", 0)
        .await?;
    assert_eq!(
        run(&target.client, "admin", doc! { "balancerStatus": 1 })
            .await?
            .get_str("mode")?,
        "full"
    );
    for key in [
        r#"{ "email": 1 }, unique"#,
        r#"{ "_id": "hashed" }"#,
        r#"{ "k": 1, "at": 1 }"#,
    ] {
        ensure!(ended.stderr.contains(key), "{key}: {ended:?}");
    }
    ensure!(
        !ended.stdout.contains("not from the backup") && !ended.stdout.contains("not spread"),
        "{ended:?}"
    );
    target.has(&wanted).await?;
    for collection in SHARDED {
        target.has_spread("shop", collection).await?;
    }
    let users = run(&target.client, "shop", doc! { "usersInfo": "ann" }).await?;
    assert_eq!(users.get_array("users")?.len(), 1);

    ensure!(
        ended.stderr.contains("zones are not restored") && target.zones().await?.is_empty(),
        "{ended:?}"
    );
    target.mongosh(env, &statements(&ended))?;
    assert_eq!(target.zones().await?, source.zones().await?);

    replace_under_faults(&mut backup, &mut target).await?;
    target.has(&wanted).await?;

    masks_hide_the_bounds_too(env, &backup, &target).await?;
    let ended = backup.restore(&target, "--ns-include twins.* --verify", 12).await?;
    ensure!(ended.stdout.contains("such as _id 1 on sh0 and sh1"), "{ended:?}");
    assert_eq!(
        target.find("twins", "same", doc! {}).await?,
        [doc! { "_id": 1, "k": 1 }]
    );
    a_series_that_cannot_be_renamed_is_rehearsed(&backup, &target).await?;
    target.has(&wanted).await?;
    a_replica_set_arrives_unsharded(&backup, &target).await?;
    a_dump_names_its_shard_keys(env, &backup, &target).await?;

    run(&source.client, "shop", doc! { "drop": "ranged" }).await?;
    let ended = backup.restore(&source, "--ns-include shop.ranged --verify", 0).await?;
    ensure!(ended.stderr.contains("source of default"), "{ended:?}");
    source.has(&wanted).await?;
    source.has_spread("shop", "ranged").await?;

    backup.headwater.json(&["deployment", "stop", "default"]).await?;
    Ok(target)
}

async fn rejections_come_before_any_write(backup: &Backup, source: &Running, target: &Running) -> Result<()> {
    target.add_user("writer", &["restore", "readWriteAnyDatabase"]).await?;
    let ended = backup
        .headwater
        .run(backup.arguments(&target.uri("writer"), ""))
        .await?;
    ensure!(
        ended.code == 5 && ended.stderr.contains("the role clusterManager"),
        "{ended:?}"
    );

    let follow = format!(
        "restore default --at latest --follow --yes --to-uri {}",
        target.uri("restorer")
    );
    let ended = backup.headwater.run(follow.split(' ')).await?;
    ensure!(
        ended.code != 0 && ended.stderr.contains("a standby must be a replica set"),
        "{ended:?}"
    );
    ensure!(target.contents("shop").await?.is_empty());

    let ended = backup
        .restore(source, "--ns-include shop.ranged --filter {k:3} --drop", 5)
        .await?;
    ensure!(ended.stderr.contains("--replace-in-source"), "{ended:?}");
    Ok(())
}

/// Holds a command for some seconds. One from a mongos counts as internal.
async fn hold<'a>(server: &'a Client, mut which: Document) -> Result<FailPoint<'a>> {
    which.extend(doc! { "failInternalCommands": true, "blockConnection": true, "blockTimeMS": 3000 });
    FailPoint::set(server, which).await
}

async fn term(server: &Client) -> Result<i64> {
    Ok(run(server, "admin", doc! { "replSetGetStatus": 1 })
        .await?
        .get_i64("term")?)
}

/// Replaces all of `shop`. The daemon dies while chunks move and while documents are written, a chunk with documents migrates, the
/// mongos dies, and a shard holds an election.
async fn replace_under_faults(backup: &mut Backup, target: &mut Running) -> Result<()> {
    let arguments = backup.arguments(&target.uri("restorer"), "--ns-include shop.* --drop --verify");
    let command = backup.headwater.command(arguments);
    let (config, shard) = (
        root_of(target.cluster.config()).await?,
        root_of(target.cluster.shard(1)).await?,
    );
    let inserts = doc! { "failCommands": ["insert"], "namespace": TEMPORARY };
    let moves = hold(&config, doc! { "failCommands": ["_configsvrMoveRange"] }).await?;

    let faults = async {
        moves.until_hits(2).await?;
        backup.headwater.daemon()?.kill()?;
        moves.clear().await?;
        let held = hold(&shard, inserts.clone()).await?;
        backup.headwater.start_daemon().await?;

        held.until_hit().await?;
        backup.headwater.daemon()?.kill()?;
        migrate_a_chunk(target).await?;
        let held = hold(&shard, inserts.clone()).await?;
        backup.headwater.start_daemon().await?;

        held.until_hit().await?;
        target.mongos.kill()?;
        let held = hold(&shard, inserts.clone()).await?;
        target.mongos.start_again().await?;

        let before = term(&shard).await?;
        held.until_hit().await?;
        run(&shard, "admin", doc! { "replSetStepDown": 1, "force": true }).await?;
        held.clear().await?;
        ensure!(term(&shard).await? > before, "no election was held");
        Ok(())
    };
    let (ended, faults) = tokio::join!(Headwater::end(command), faults);
    let ended = ended?;
    faults.with_context(|| format!("{ended:?}"))?;
    ensure!(ended.code == 0, "{ended:?}");
    ensure!(
        ended
            .stderr
            .contains("removes the ranges of zones that the target has for shop.unique"),
        "{ended:?}"
    );
    Ok(())
}

/// Moves a chunk as the balancer would, which leaves orphans. `sh1` keeps its own.
async fn migrate_a_chunk(target: &Running) -> Result<()> {
    let chunks = target.chunks(TEMPORARY).await?;
    let chunk = chunks
        .iter()
        .find(|chunk| chunk.get_str("shard").is_ok_and(|shard| shard == "sh0"));
    let chunk = chunk.with_context(|| format!("{chunks:?}"))?;
    let command = doc! { "moveRange": TEMPORARY, "min": chunk.get("min"), "max": chunk.get("max"), "toShard": "sh2" };
    // A migration waits only 500 ms for its lock, which an insert of the killed daemon may still hold.
    let is_busy = |error: &str| error.contains("ConflictingOperationInProgress") || error.contains("LockTimeout");
    until("a turn beside the balancer and the inserts", || async {
        match target.admin(command.clone()).await {
            Err(error) if is_busy(&format!("{error:#}")) => Ok(None),
            moved => moved.map(Some),
        }
    })
    .await
}

async fn masks_hide_the_bounds_too(env: &TestEnvironment, backup: &Backup, target: &Running) -> Result<()> {
    let folder = env.new_folder("rules")?;
    std::fs::write(folder.join("secret"), "0123456789abcdef0123456789abcdef")?;
    let rules = "version: 2\nsecretFile: secret\nrules:\n  - ns: shop.unique\n    filter: '{k: {$lt: 3}}'\n    mask: {email: hash}\n";
    std::fs::write(folder.join("rules.yaml"), rules)?;

    let rules = folder.join("rules.yaml");
    let options = format!(
        "--ns-include shop.unique --ns-rename shop.*=masked.* --verify --rules {}",
        rules.display()
    );
    let ended = backup.restore(target, &options, 0).await?;
    ensure!(
        !format!("{ended:?}").contains("@shop.test") && ended.stdout.contains("zones of"),
        "{ended:?}"
    );
    target.has_spread("masked", "unique").await?;

    let kept = target.find("masked", "unique", doc! {}).await?;
    for chunk in target.chunks("masked.unique").await? {
        let bound = chunk.get_document("min")?.get("email");
        let is_written = kept.iter().any(|document| document.get("email") == bound);
        ensure!(
            bound == Some(&Bson::MinKey) || is_written && !chunk.to_string().contains("@shop.test"),
            "{chunk}"
        );
    }
    Ok(())
}

/// Without the role `restore`, as at Atlas, the old series is dropped first.
async fn a_series_that_cannot_be_renamed_is_rehearsed(backup: &Backup, target: &Running) -> Result<()> {
    let roles = ["readWriteAnyDatabase", "dbAdminAnyDatabase", "clusterManager"];
    target.add_user("hosted", &roles).await?;
    let arguments = backup.arguments(&target.uri("hosted"), "--ns-include shop.series --drop --verify");
    let ended = backup.headwater.run(arguments).await?;
    ensure!(
        ended.code == 0 && ended.stderr.contains("dropped before its replacement"),
        "{ended:?}"
    );
    Ok(())
}

async fn a_replica_set_arrives_unsharded(backup: &Backup, target: &Running) -> Result<()> {
    let mut arguments = backup.arguments(
        &target.uri("restorer"),
        "--ns-include shop.unique --ns-rename shop.*=one.* --verify",
    );
    arguments[1] = "default/sh0".to_owned();
    let ended = backup.headwater.run(arguments).await?;
    ensure!(
        ended.code == 0 && ended.stderr.contains("arrive unsharded"),
        "{ended:?}"
    );
    ensure!(target.chunks("one.unique").await?.is_empty());
    ensure!(!target.find("one", "unique", doc! {}).await?.is_empty());
    Ok(())
}

async fn a_dump_names_its_shard_keys(env: &TestEnvironment, backup: &Backup, target: &Running) -> Result<()> {
    let dump = env.new_folder("dump")?;
    let line = format!(
        "restore default --at {} --to-dir {} --ns-include shop.unique --ns-include shop.collated --ns-rename shop.*=dumped.*",
        backup.at,
        dump.display()
    );
    let ended = backup.headwater.run(line.split(' ')).await?;
    ensure!(
        ended.code == 0 && ended.stdout.contains("a dump has no shard keys"),
        "{ended:?}"
    );

    let mut mongorestore = std::process::Command::new(xtask::tools::program("mongorestore")?);
    let loaded = mongorestore.args(["--uri", &target.uri("root")]).arg(dump).output()?;
    ensure!(loaded.status.success(), "{loaded:?}");
    target.mongosh(env, &statements(&ended))?;

    let (dumped, restored) = (target.contents("dumped").await?, target.contents("shop").await?);
    for name in ["unique", "collated"] {
        ensure!(dumped[name] == restored[name], "{name} differs");
    }
    Ok(())
}

async fn and_three_into_one(version: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = two_shards_into_three_and_into_the_source(&env, version).await?;
    let target = Running::start(&env, 1, version).await?;

    let wanted = source.contents("shop").await?;
    let backup = Backup::of(&env, &source).await?;
    backup
        .restore(&target, "--ns-include shop.* --with-settings --verify", 0)
        .await?;
    target.has(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_shards_are_restored_into_three_and_into_their_own_cluster() -> Result<()> {
    let env = TestEnvironment::new().await?;
    two_shards_into_three_and_into_the_source(&env, "8.0").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn clusters_of_6_0_take_any_number_of_shards() -> Result<()> {
    and_three_into_one("6.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "adds a third cluster to a test of the gate"]
async fn clusters_of_8_0_take_any_number_of_shards() -> Result<()> {
    and_three_into_one("8.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn clusters_of_8_3_take_any_number_of_shards() -> Result<()> {
    and_three_into_one("8.3").await
}
