//! Pastes the advice for states that each need a setup of their own: another clock, a moved source, or damage.

use std::fs::File;
use std::process::Command;

use anyhow::{Context, Result};
use bson::doc;
use headwater_model::limits::COMPARED_RANGE_MAX_DOCUMENTS;
use headwater_tests::damage::{flip, objects};
use headwater_tests::divergence::alone;
use headwater_tests::mongos::Mongos;
use headwater_tests::verification::until_complete;
use headwater_tests::{Cluster, Headwater, Mongod, Process, SlowLink, TestEnvironment, ThreeDaemons, until};
use serde_json::Value;
use xtask::builds::{RELEASES, headwater_at};

use super::states::{until_printed, until_written};
use crate::copies::copying;
use crate::dbpath::shop::commands;
use crate::identity::redirected;
use crate::setup::case::{Case, count, fill, run, says, server};
use crate::setup::shop::{self, ask, protect, succeeds, until_catalogued};
use crate::source::changes::rename;
use crate::versions::double::{Double, results};

/// A source with ten orders that is not protected yet. It is compared only on request.
pub(super) async fn with_orders(release: &str) -> Result<Case> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server(release)).await?;
    fill(source.client(), "orders", 0..10).await?;

    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    Ok(Case { source, headwater, env })
}

/// Pastes the advised resync, and waits until it is complete.
async fn resync(case: &Case, message: &str) -> Result<()> {
    case.headwater.paste(message, "deployment resync", &[]).await?;
    let is_done = |set: &Value| set["incarnation"] == 2 && set["phase"] == "complete";
    case.until_status("the resync", is_done).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs libfaketime"]
async fn advice_on_a_clock_jump_works_with_typed_options() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    case.protect().await?;
    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;

    // Only the typed options lead to the daemon.
    let list = format!(
        "alerts list --service {} --key-file node/admin.key",
        case.headwater.service()
    );
    let mut headwater = case
        .headwater
        .with_env("HEADWATER_SERVICE", "invalid://")
        .with_env("HEADWATER_KEY_FILE", "missing.key")
        .with_env("LD_PRELOAD", shop::text(&xtask::tools::libfaketime()?)?)
        .with_env("FAKETIME", "+3d")
        .with_env("DONT_FAKE_MONOTONIC", "1");
    headwater.start_daemon().await?;

    let open_alert = async || {
        let listed = headwater.printed(&list, 0).await?;
        let is_wanted = |line: &&str| line.split_whitespace().take(2).eq(["clock_jumped", "open"]);
        anyhow::Ok(listed.lines().find(is_wanted).map(str::to_owned))
    };
    let alert = until("the alert", || async { Ok(open_alert().await.unwrap_or_default()) }).await?;
    headwater.paste(&alert, "cluster accept-clock", &[]).await?;
    until("the end of the alert", || async {
        Ok(open_alert().await?.is_none().then_some(()))
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for an alert, and compares its source twice"]
async fn advice_on_a_newer_mongodb_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // A genuine server rejects a field that it does not know, so the double adds one to its oplog.
    let source = Double::start(&env, "9.0").await?;
    source.on_reply(|_, reply| {
        for entry in results(reply) {
            if let Ok(command) = entry.get_document_mut("o")
                && command.contains_key("collMod")
            {
                command.insert("newOption", true);
            }
        }
    });
    fill(&source.client, "orders", 0..10).await?;

    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri, "default").await?;
    until_complete(&headwater).await?;
    let status = until_printed(&headwater, "status", "compares the backup with it").await?;
    headwater.paste(&status, "verify source", &[]).await?;

    commands(
        &source.client,
        "shop",
        "{collMod: 'orders', validationLevel: 'moderate'}",
    )
    .await?;
    succeeds(&headwater, "snapshot take default --wait").await?;
    let alert = headwater.alert("unknown_option").await?;
    headwater.paste(&alert, "verify source", &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until an address counts as lost"]
async fn advice_on_a_moved_source_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    let direct = case.source.member(0).uri();
    let former = SlowLink::to(case.source.member(0).port()).await?;
    case.protect_at(&format!(
        "mongodb://{}/?replicaSet=rs0&serverSelectionTimeoutMS=3000",
        former.address()
    ))
    .await?;

    // A running agent knows the members, and does not use the connection string again.
    case.headwater.agent()?.kill()?;
    drop(former);
    case.headwater.start_agent().await?;
    let log = until_written(&case.headwater.log("agent"), "leads to no member").await?;
    let (_, warning) = log.split_once("leads to no member").context("no warning")?;
    case.headwater
        .paste(warning, "deployment update", &[("URI", &direct)])
        .await?;
    case.stored().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "restarts its source twice"]
async fn advice_on_a_renamed_source_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    let direct = case.source.member(0).uri();
    case.protect_at(&direct).await?;

    // The name is compared only when an agent opens its stream.
    case.headwater.agent()?.kill()?;
    rename(&mut case.source, "renamed").await?;
    case.headwater.start_agent().await?;

    let status = until_printed(&case.headwater, "status", "if it was renamed").await?;
    let (_, problem) = status.split_once("if it was renamed").context("no problem")?;
    case.headwater
        .paste(problem, "deployment update", &[("…", &direct)])
        .await?;
    let continues = |set: &Value| set["state"] == "protected" && set["incarnation"] == 1;
    case.until_status("the backup to continue", continues).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts two sharded clusters"]
async fn advice_on_another_cluster_at_the_same_address_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut spec = server("8.0");
    spec.name = "other".to_owned();
    spec.mongod.arguments.push("--configsvr".to_owned());
    let (first, config) = tokio::try_join!(Cluster::start(&env, 0), env.replica_set(spec))?;
    let second = Mongos::start(&config, &env.new_folder("mongos")?).await?;

    let link = SlowLink::to(first.mongos_port()?).await?;
    let uri = format!("mongodb://{}/?serverSelectionTimeoutMS=3000", link.address());
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    ask(&headwater, &format!("deployment add default --uri {uri}")).await?;
    until_printed(&headwater, "status", "default/").await?;

    headwater.agent()?.kill()?;
    drop(first);
    let _link = redirected(link, second.port()).await?;
    headwater.start_agent().await?;

    let status = until_printed(&headwater, "status", "have another name").await?;
    headwater
        .paste(&status, "deployment add", &[("NAME", "second"), ("URI", &uri)])
        .await?;
    headwater.paste(&status, "deployment stop", &[]).await?;
    until_printed(&headwater, "status", "second/other").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "inserts half a million documents"]
async fn advice_on_too_many_differences_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    case.env.expect_error("damage: source/");
    case.protect().await?;

    let end = 10 + i32::try_from(COMPARED_RANGE_MAX_DOCUMENTS)?;
    let insert = doc! { "aggregate": 1, "cursor": {}, "pipeline": [
        { "$documents": [{}] },
        { "$project": { "_id": { "$range": [10, end] } } },
        { "$unwind": "$_id" },
        { "$merge": { "into": "orders", "whenMatched": "fail" } },
    ] };
    alone(&mut case.source, 0, async |db| {
        run(db.client(), "shop", insert).await.map(drop)
    })
    .await?;
    case.source.primary().await?;
    case.stored().await?;

    let findings = until_printed(
        &case.headwater,
        "verify source default --full",
        "too many differences to repair",
    )
    .await?;
    resync(&case, &findings).await?;
    case.headwater
        .printed("verify source default --full --dry-run", 0)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB 5.0"]
async fn advice_on_a_damaged_capped_collection_works() -> Result<()> {
    let mut case = with_orders("5.0").await?;
    case.env.expect_error("damage");
    // With the features of 4.4, a server does not log what a capped collection evicts.
    case.run("admin", doc! { "setFeatureCompatibilityVersion": "4.4" })
        .await?;
    case.run("shop", doc! { "create": "log", "capped": true, "size": 10_000_000 })
        .await?;
    fill(case.source.client(), "log", 0..50_000).await?;
    case.protect().await?;

    case.headwater.daemon()?.kill()?;
    flip(
        objects(&case.headwater, "/blocks/")?.first().context("no packs")?,
        |len| len / 2,
    )?;
    case.headwater.start_daemon().await?;
    case.headwater.printed("verify data default --full", 10).await?;

    let warning = until_printed(
        &case.headwater,
        "verify source default",
        "the order of its lost documents",
    )
    .await?;
    resync(&case, &warning).await?;
    says(
        &case.restore(&["--to-dir", &case.path("dump")?]).await?,
        0,
        &["shop.log"],
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a second copy"]
async fn advice_on_the_same_damage_in_both_stores_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("damage");
    let source = shop::source(&env).await?;
    let vault = env.new_folder("vault")?;
    let copy = format!("file:{}", vault.display());
    // Only the advised commands repair the backup.
    let mut headwater = copying(env.headwater()?, &copy, "").with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    protect(&mut headwater, &source, &[]).await?;
    until_catalogued(&headwater, &copy).await?;

    headwater.agent()?.kill()?;
    headwater.daemon()?.kill()?;
    flip(objects(&headwater, "/blocks/")?.first().context("no packs")?, |len| {
        len / 2
    })?;
    std::fs::remove_dir_all(vault.join("rs/default/rs0/blocks"))?;
    headwater.start_daemon().await?;

    let error = until_printed(
        &headwater,
        "verify data default --full --copy vault --key-file node/admin.key",
        "could not heal the copy",
    )
    .await?;
    headwater.start_agent().await?;
    shop::change(&headwater, &source).await?;

    let (_, help) = error.split_once("could not heal the copy").context("no help")?;
    let check = headwater.pasted(help, "verify data", &[])?;
    says(&Headwater::end(check).await?, 10, &["lost: shop."])?;
    headwater.paste(help, "verify source", &[]).await?;
    let taken = headwater.paste(help, "snapshot take", &[]).await?;
    says(&taken, 0, &["--to-dir ./dump --key-file node/admin.key"])?;
    headwater.paste(&taken.stdout, "restore", &[]).await?;

    until_catalogued(&headwater, &copy).await?;
    let restore = format!("restore default --at snapshot:latest --to-dir copied --store {copy}");
    headwater.printed(&restore, 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a recovery"]
async fn advice_on_a_store_without_claim_and_catalogs_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    case.protect().await?;
    let directory = case.headwater.node_folder().join("store");
    let store = format!("file:{}", directory.display());
    until_catalogued(&case.headwater, &store).await?;
    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;

    std::fs::remove_file(directory.join("cluster"))?;
    std::fs::remove_dir_all(directory.join("catalog"))?;
    let start = format!("daemon --dir node --listen 127.0.0.1:{}", case.headwater.port());
    let output = case.headwater.folder().join("rejected.txt");
    let _daemon = Process::start(
        "the daemon",
        case.headwater.shell(&start).stderr(File::create(&output)?),
    )?;
    let error = until_written(&output, "with an empty directory").await?;

    let mut machine = case.env.headwater()?.with_store(&store);
    let line = error.replace("--dir DIR`", "--dir DIR --yes`");
    let recover = machine.pasted(&line, "cluster recover", &[("URI", &store), ("DIR", "node")])?;
    // Code 10 reports the loss of what only the catalogs had.
    says(&Headwater::end(recover).await?, 10, &["The new cluster is created"])?;
    machine.start_daemon().await?;
    succeeds(&machine, "query default shop.orders --at snapshot:latest")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until a restore is held up"]
async fn advice_on_a_lost_and_a_revoked_key_works() -> Result<()> {
    let case = with_orders("8.0").await?;
    case.protect().await?;
    let headwater = &case.headwater;

    // With this limit, a file can be created but not written, as on a full disk.
    let create = "access create ann --role restorer --to ann.key";
    let mut limited = Command::new("/bin/sh");
    limited.args([
        "-c",
        &format!("trap '' XFSZ; ulimit -f 0; exec \"$0\" {create} --key-file node/admin.key"),
    ]);
    limited.arg(headwater.binary()).current_dir(headwater.folder());
    limited.env("HEADWATER_SERVICE", headwater.service());
    let failed = Headwater::end(limited).await?;
    says(&failed, 1, &["revoke ann --key-file node/admin.key`"])?;
    headwater.paste(&failed.stderr, "access revoke", &[]).await?;

    headwater
        .printed("access create bob --role admin --to bob.key", 0)
        .await?;
    let mut target = case.env.mongod(server("8.0").mongod).await?;
    target.stop().await?;
    let restore = format!(
        "restore default --at latest --to-uri 'mongodb://{}/?serverSelectionTimeoutMS=1000' --yes --key-file bob.key",
        target.address()
    );
    let output = headwater.folder().join("restore.txt");
    let _restore = Process::start("the restore", headwater.shell(&restore).stderr(File::create(&output)?))?;
    until_written(&output, "held up").await?;
    says(&headwater.confirmed("access revoke bob").await?, 0, &[])?;

    let error = until_written(&output, "` follows it").await?;
    target.start_again().await?;
    headwater.paste(&error, "restores wait", &[]).await?;
    assert_eq!(count(target.client(), "shop", "orders").await?, 10);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "restarts its source twice"]
async fn advice_on_unwritten_indexes_works() -> Result<()> {
    let mut case = with_orders("8.0").await?;
    let indexes = "{createIndexes: 'orders', indexes: [{key: {n: 1}, name: 'n', unique: true}, {key: {about: 'text'}, name: 'words'}]}";
    commands(case.source.client(), "shop", indexes).await?;
    case.protect().await?;

    // The oplog lacks this deletion, so the backup gets two documents with the same unique key.
    let delete = "{delete: 'orders', deletes: [{q: {_id: 1}, limit: 1}]}";
    alone(&mut case.source, 0, async |db| {
        commands(db.client(), "shop", delete).await
    })
    .await?;
    case.source.primary().await?;
    commands(
        case.source.client(),
        "shop",
        "{insert: 'orders', documents: [{_id: 10, n: 1, about: 'tea'}]}",
    )
    .await?;

    let directory = case.env.new_folder("restored")?;
    let data = directory.join("data").display().to_string();
    let written = case.restore(&["--to-dbpath", &data]).await?;
    says(&written, 12, &["remove the duplicates"])?;
    let restored = Mongod::start(server("8.0").mongod, directory).await?;
    commands(restored.client(), "shop", delete).await?;

    let printed = written.stdout + &written.stderr;
    for start in ["remove the duplicates", "index words of shop.orders"] {
        let (_, message) = printed.split_once(start).context(start)?;
        case.headwater
            .paste(message, "build-indexes", &[("DIR", &data), ("URI", &restored.uri())])
            .await?;
        let dropped = run(
            restored.client(),
            "shop",
            doc! { "dropIndexes": "orders", "index": "*" },
        )
        .await?;
        assert_eq!(dropped.get_i32("nIndexesWas")?, 3);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the last release"]
async fn advice_on_a_node_that_is_lost_during_an_upgrade_works() -> Result<()> {
    let old = tokio::task::block_in_place(|| headwater_at(RELEASES[RELEASES.len() - 1].commit))?;
    let env = TestEnvironment::new().await?;
    let mut headwater = env.headwater()?;
    let new = headwater.binary().to_owned();
    headwater.run_binary(&old);
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    trio.until_whole().await?;

    trio.upgrade_commands(&new);
    for number in [0, 1] {
        trio.daemon(number)?.kill()?;
        trio.upgrade_daemon(number, &new)?;
        trio.start_daemon(number).await?;
        trio.until_whole().await?;
    }
    let advice = format!("remove it with `headwater cluster remove {}`", trio.node_at(2).await?);
    trio.daemon(2)?.kill()?;

    let status = until_printed(trio.commands(), "cluster status", &advice).await?;
    until("the removal", || async {
        Ok(trio.commands().paste(&status, "cluster remove", &[]).await.ok())
    })
    .await?;
    let is_upgraded = |view: &Value| (view["nodes"].as_array()?.len() == 2 && view["upgrade"].is_null()).then_some(());
    trio.until("the end of the upgrade", &["cluster", "status"], is_upgraded)
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds release 0.2.0"]
async fn advice_on_a_hold_in_a_cluster_without_a_trash_works() -> Result<()> {
    let old = tokio::task::block_in_place(|| headwater_at(RELEASES[1].commit))?;
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    let new = headwater.binary().to_owned();
    headwater.run_binary(&old);
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    trio.until_whole().await?;

    // The third daemon keeps the cluster at its feature level. It is stopped, so that it cannot lead.
    trio.upgrade_commands(&new);
    for number in [0, 1] {
        trio.daemon(number)?.kill()?;
        trio.upgrade_daemon(number, &new)?;
        trio.start_daemon(number).await?;
        trio.until_whole().await?;
    }
    trio.start_agent(0)?;
    ask(
        trio.commands(),
        &format!("deployment add default --uri {}", source.uri()),
    )
    .await?;
    until_complete(trio.commands()).await?;
    let hold = ["hold", "add", "default", "--at", "latest"];
    trio.until("the hold", &hold, |_| Some(())).await?;
    trio.daemon(2)?.kill()?;
    trio.ask_all_but(Some(2));

    let remove = "deployment remove default --yes";
    let error = until_printed(trio.commands(), remove, "there is no trash before").await?;
    until("the release", || async {
        Ok(trio.commands().paste(&error, "hold release", &[]).await.ok())
    })
    .await?;
    until_printed(trio.commands(), remove, "default is removed")
        .await
        .map(drop)
}
