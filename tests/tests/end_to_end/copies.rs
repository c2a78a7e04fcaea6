//! A second copy outlasts the first store with all its daemons, and heals it while both exist.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use anyhow::{Context, Result, ensure};
use headwater_testkit::until_with_backoff;
use headwater_tests::damage::{PACK_IS_REPAIRED, flip, objects};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::s3::{self, elements};
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, S3, TestEnvironment};
use serde_json::{Value, json};

use crate::protection::versioned_buckets::with_policy;
use crate::setup::bank::Bank;
use crate::setup::checks;
use crate::setup::clock_ahead;
use crate::setup::shop::{
    self, ask, change, encrypting, ends, held, is_restored, opened, protect, recovered, succeeds, text,
    until_catalogued,
};

pub fn copying(headwater: Headwater, uri: &str, options: &str) -> Headwater {
    headwater.with_env(
        "HEADWATER_STORE_COPIES",
        &format!("[{{name: vault, uri: '{uri}', interval: 1s{options}}}]"),
    )
}

/// Waits until the status shows that the copy has this position of every replica set, and so many snapshots.
pub async fn until_copied(headwater: &Headwater, at: &str, snapshots: u64) -> Result<()> {
    let (t, i) = at.split_once(',').context("no position")?;
    let has_it = |set: &Value| {
        let to = &set["restorable_to"];
        (to["t"].as_u64(), to["i"].as_u64()) >= (t.parse().ok(), i.parse().ok())
            && set["snapshots"].as_u64() >= Some(snapshots)
    };
    let all_have_it = |status: &Value| {
        let sets = status["copies"][0]["replica_sets"].as_array()?;
        (!sets.is_empty() && sets.iter().all(has_it)).then_some(())
    };
    headwater.until("the copy to catch up", &["status"], all_have_it).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharded_cluster_returns_from_its_locked_copy_after_the_first_site_is_lost() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable());
    let (cluster, site, vault, target) =
        tokio::try_join!(Cluster::start(&env, 2), S3::start(), S3::start_versioned(), target)?;
    let mut bank = Bank::open(&cluster).await?;
    vault.set_default_retention(Some(("COMPLIANCE", 1))).await?;
    let copy = with_policy(&env, &vault, "Daemons").await?;
    let mut first = copying(encrypting(&env).await?, &copy, ", extendLocks: on").with_store(&site.uri("p"));
    first.start_daemon().await?;
    ask(&first, &format!("deployment add bank --uri {}", cluster.uri())).await?;
    first.start_agent().await?;
    succeeds(&first, "snapshot take bank --wait").await?;
    until_copied(&first, "0,0", 1).await?;
    let early = bank.add(40..80).await?;
    succeeds(&first, "snapshot take bank --wait").await?;
    let late = bank.add(80..120).await?;
    until_copied(&first, &late.at, 2).await?;
    first
        .until("the locks", &["status"], |status| {
            status["locks"][0]["until"].as_str().map(drop)
        })
        .await?;
    ends(&first, "status", 0, "copy vault: bank/").await?;
    let metrics = first.get("/metrics").await?;
    for name in [
        "headwater_copy_restorable_timestamp_seconds{copy=\"vault\"",
        "headwater_locked_until_timestamp_seconds ",
    ] {
        ensure!(
            metrics
                .lines()
                .any(|line| line.starts_with(name) && !line.ends_with(" 0")),
            "{metrics}"
        );
    }
    let kit = env.path().join("kit");
    ask(
        &first,
        &format!("key export --to-dir {} --store {}", text(&kit)?, site.uri("p")),
    )
    .await?;
    drop((first, site));

    let objects = opened(&copy).await?;
    for object in objects.list("").await? {
        let (_, lock) = vault
            .request("GET", &format!("/prod/{}?retention=", object.key), "")
            .await?;
        let is_plain = objects
            .get(&object.key)
            .await?
            .windows(10)
            .any(|bytes| bytes == b"mongodb://");
        ensure!(
            elements(&lock, "Mode") == ["COMPLIANCE"] && !is_plain,
            "{}: {lock}",
            object.key
        );
    }
    let restore = |at: &str| format!("restore bank --at {at} --to-uri {} --drop --yes", target.uri());
    let mut from_kit = env
        .headwater()?
        .command(format!("{} --config recovery-vault.yaml", restore(&late.at)).split(' '));
    from_kit.current_dir(&kit);
    let ended = Headwater::end(from_kit).await?;
    ensure!(ended.code == 0, "{ended:?}");
    late.is_in(&target).await?;

    let stray = env.headwater()?;
    let daemon = format!(
        "daemon --dir {} --listen 127.0.0.1:{} --store {copy}",
        text(&stray.node_folder())?,
        stray.port()
    );
    ends(&stray, &daemon, 1, "is a second copy").await?;
    let mut second = recovered(encrypting(&env).await?, &copy).await?;
    let catalogs = objects.list("catalog/00000001-").await?;
    let of_recovery = objects.get(&catalogs.first().context("no catalog")?.key).await?;
    ensure!(
        !String::from_utf8_lossy(&of_recovery).contains("mongodb://"),
        "the recovery left its catalog unsealed"
    );
    second.start_agent().await?;
    let after = bank.add(120..160).await?;
    succeeds(&second, "snapshot take bank --wait").await?;
    for accounts in [early, after] {
        ask(&second, &restore(&accounts.at)).await?;
        accounts.is_in(&target).await?;
    }
    let status = ask(&second, "status").await?;
    ensure!(
        (0..3).all(|n| status["replica_sets"][n]["incarnation"] == 1),
        "{status}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_heals_the_first_store_and_keeps_what_is_deleted_there() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_REPAIRED);
    env.expect_error("repaired from a second copy");
    let (source, vault) = (shop::source(&env).await?, env.new_folder("vault")?);
    let copy = format!("file:{}", text(&vault)?);
    let daemon = async || {
        anyhow::Ok(copying(encrypting(&env).await?, &copy, "").with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s"))
    };
    let mut first = daemon().await?;
    protect(&mut first, &source, &[]).await?;
    let (snapshots, original) = (ask(&first, "snapshot list").await?, held(&source).await?);
    let snapshot = format!("snapshot:{}", snapshots[0]["id"].as_str().context("no snapshot")?);
    until_copied(&first, "0,0", 1).await?;

    let own_store = format!("file:{}/store", text(&first.node_folder())?);
    until_catalogued(&first, &own_store).await?;

    // Without the agent, nothing can come from the source.
    first.agent()?.kill()?;
    for is_deleted in [false, true] {
        first.daemon()?.kill()?;
        let pack = objects(&first, "/blocks/")?.remove(0);
        if is_deleted {
            std::fs::remove_file(pack)?;
            let images = opened(&copy).await?.list("rs/default/rs0/images/").await?;
            flip(&first.node_folder().join("store").join(&images[0].key), |len| len / 2)?;
        } else {
            flip(&pack, |len| len / 2)?;
        }
        first.start_daemon().await?;
        // The restore meets the damage before any check does.
        is_restored(&env, &first, &["--at", &snapshot], &original).await?;
        ask(&first, "verify data default --full").await?;
        ends(&first, "verify status default", 0, "repaired").await?;
    }
    is_restored(&env, &first, &["--store", &own_store, "--at", &snapshot], &original).await?;

    // The oplog heals in both directions. The copy has none from before its first snapshot.
    let (earlier, copied) = (opened(&own_store).await?, opened(&copy).await?);
    let earlier = [earlier.list("rs/").await?, copied.list("rs/").await?].concat();
    first.start_agent().await?;
    let (at, changed) = (change(&first, &source).await?, held(&source).await?);
    until_copied(&first, &change(&first, &source).await?, 1).await?;
    let largest = async |store: &str| {
        let all = opened(store).await?.list("rs/default/rs0/oplog/").await?;
        let all = all
            .into_iter()
            .filter(|object| !object.key.contains("/manifest/") && !earlier.contains(object));
        let largest = all.max_by_key(|object| object.size).context("no oplog")?;
        anyhow::Ok(std::path::Path::new(&store["file:".len()..]).join(largest.key))
    };
    flip(&largest(&own_store).await?, |len| len / 3)?;
    is_restored(&env, &first, &["--at", &at], &changed).await?;
    ask(&first, "verify data default --full").await?;
    flip(&largest(&copy).await?, |_| 100)?;
    ends(&first, "verify data default --full --copy vault", 0, "1 fault repaired").await?;
    for store in [&own_store, &copy] {
        is_restored(&env, &first, &["--store", store, "--at", &at], &changed).await?;
    }
    ends(&first, "doctor", 0, "copy vault in").await?;
    first.agent()?.kill()?;

    // A cluster that is recovered from the first store continues the copy, with another master key.
    first.daemon()?.kill()?;
    let mut second = recovered(daemon().await?, &own_store).await?;
    second.start_agent().await?;
    let (at, changed) = (change(&second, &source).await?, held(&source).await?);
    until_copied(&second, &at, 1).await?;
    ask(&second, "deployment remove default --yes").await?;
    std::fs::write(
        env.path().join("master.keys"),
        second.run(["key", "new", "rotated"]).await?.stdout,
    )?;
    until_with_backoff("the copy to need the new key", || async {
        Ok(ends(&second, "key list", 0, "rotated").await.ok())
    })
    .await?;
    is_restored(&env, &second, &["--store", &copy, "--at", &snapshot], &original).await?;
    is_restored(&env, &second, &["--store", &copy, "--at", &at], &changed).await?;

    ask(&second, &format!("deployment add default --uri {}", source.uri())).await?;
    until_copied(&second, &at, 1).await?;
    ask(
        &second,
        &format!("query default-removed-1 shop.orders --at {at} --store {copy}"),
    )
    .await?;

    second.daemon()?.kill()?;
    std::fs::remove_dir_all(&vault)?;
    second.start_daemon().await?;
    until_with_backoff("the alert", || async {
        Ok(ends(&second, "status --check", 11, "the copy is empty").await.ok())
    })
    .await?;
    let at = change(&second, &source).await?;
    is_restored(&env, &second, &["--at", &at], &held(&source).await?).await?;

    second.daemon()?.kill()?;
    let mut second = second.with_env("HEADWATER_STORE_COPIES", "[]");
    second.start_daemon().await?;
    until_with_backoff("the daemon to answer", || async {
        Ok(ask(&second, "alerts list").await.ok())
    })
    .await?;
    let alert = second.alert("copy_ended").await?;
    second.paste(&alert, "alerts ack", &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_of_a_copy_does_not_wait_for_a_backlog_of_snapshots() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start())?;
    let is_congested = Arc::new(AtomicBool::new(false));
    let congested = is_congested.clone();
    let line = move |request: &Request| match request.method.as_str() {
        "PUT" if request.target.contains("/images/") && congested.load(SeqCst) => Mishap::Throttled,
        _ => Mishap::None,
    };
    let front = HttpFront::before(service.port(), line).await?;
    let mut headwater = copying(env.headwater()?, &s3::uri(front.port(), "p"), "");
    protect(&mut headwater, &source, &[]).await?;
    until_copied(&headwater, "0,0", 1).await?;
    ask(&headwater, "verify data default --copy vault").await?;

    is_congested.store(true, SeqCst);
    for _ in 0..3 {
        change(&headwater, &source).await?;
        ask(&headwater, "snapshot take default --wait").await?;
    }
    let number = checks::start(&headwater, json!({ "copy": "vault" })).await?;
    is_congested.store(false, SeqCst);

    // It has waited for the one snapshot that was under way, and the others follow.
    let check = checks::until_ended(&headwater, number).await?;
    ensure!(
        check["state"] == "sound" && check["images"].as_u64() <= Some(2),
        "{check}"
    );
    until_copied(&headwater, "0,0", 4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_maintenance_is_days_late_is_behind() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, vault) = (shop::source(&env).await?, env.new_folder("vault")?);
    let copy = format!("file:{}", text(&vault)?);
    let mut headwater = copying(env.headwater()?, &copy, "");
    protect(&mut headwater, &source, &[]).await?;
    until_copied(&headwater, "0,0", 1).await?;
    ask(&headwater, "verify data default --copy vault").await?;
    headwater.agent()?.kill()?;
    headwater.daemon()?.kill()?;

    // Maintenance reads this image, and so never ends. Nothing fails, and the transfers of oplog go on.
    let images = opened(&copy).await?.list("rs/default/rs0/images/").await?;
    let image = vault.join(&images.first().context("no image")?.key);
    std::fs::remove_file(&image)?;
    ensure!(Command::new("mkfifo").arg(&image).status()?.success());

    let four_days_later = clock_ahead::library(&env, 4 * 86_400)?;
    let mut headwater = headwater.with_env("LD_PRELOAD", &four_days_later);
    headwater.start_daemon().await?;
    until_with_backoff("the alert", || async {
        let shown = ends(&headwater, "alerts list", 0, "has not been checked for damage").await;
        Ok(shown.ok())
    })
    .await?;
    headwater.alert("copy_behind").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_moved_whole_goes_on_and_one_that_is_left_behind_ends() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let place = |name: &str| env.path().join(name);
    let uri = |name: &str| anyhow::Ok(format!("file:{}", text(&place(name))?));
    let mut headwater = copying(env.headwater()?, &uri("old")?, "");
    protect(&mut headwater, &source, &[]).await?;
    until_copied(&headwater, "0,0", 1).await?;

    headwater.daemon()?.kill()?;
    std::fs::rename(place("old"), place("new"))?;
    let mut headwater = copying(headwater, &uri("new")?, "");
    headwater.start_daemon().await?;
    let at = change(&headwater, &source).await?;
    until_copied(&headwater, &at, 1).await?;
    is_restored(
        &env,
        &headwater,
        &["--store", &uri("new")?, "--at", &at],
        &held(&source).await?,
    )
    .await?;
    let alerts = ask(&headwater, "alerts list").await?;
    ensure!(!alerts.to_string().contains("copy_ended"), "{alerts}");

    headwater.daemon()?.kill()?;
    let mut headwater = copying(headwater, &uri("empty")?, "");
    headwater.start_daemon().await?;
    succeeds(&headwater, "alerts list").await?;
    let alert = headwater.alert("copy_ended").await?;
    ensure!(alert.contains(&uri("new")?), "{alert}");
    Ok(())
}
