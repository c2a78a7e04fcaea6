//! A dump is judged by what its user can do next.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::{TestEnvironment, filler_data, until};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use crate::setup::case::{Case, count, fill, json, mode, mongorestore, says};
use crate::setup::held_fsync::HeldFsync;

#[tokio::test(flavor = "multi_thread")]
async fn what_a_dump_cannot_express_is_an_omission_everywhere() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    let stage = doc! { "$addFields": { "x": { "$literal": { "$date": "x" } } } };
    case.run("shop", doc! { "create": "v", "viewOn": "orders", "pipeline": [stage] })
        .await?;
    case.protect().await?;
    let ended = case.restore(&["--to-dir", &case.path("dump")?]).await?;
    let last = ended.stdout.trim().lines().last().unwrap_or_default();
    ensure!(ended.code == 12 && last.contains("view shop.v"), "{ended:?}");
    let misnamed = case
        .restore(&["--to-archive", &case.path("shop.gz")?, "--dry-run"])
        .await?;
    says(&misnamed, 0, &["shop.gz is not gzip"])?;
    let ended = case
        .restore(&["--to-archive", &case.path("archive")?, "--output", "json"])
        .await?;
    let view = json(&ended)?;
    let lists = [&view["left_out"], &view["plan"]["left_out"]];
    ensure!(
        ended.code == 12 && lists.iter().all(|list| list[0].to_string().contains("view shop.v")),
        "{ended:?}"
    );
    says(
        &case
            .restore(&["--to-dir", &case.path("dump")?, "--ns-exclude", "shop.v"])
            .await?,
        0,
        &["without shop.v"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_with_a_validator_names_the_option_of_mongorestore() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..100).await?;
    case.run(
        "shop",
        doc! { "collMod": "orders", "validator": { "n": { "$gte": 90 } } },
    )
    .await?;
    case.protect().await?;
    let (archive, option) = (case.path("archive")?, "--bypassDocumentValidation");
    let ended = case.restore(&["--to-archive", &archive]).await?;
    ensure!(ended.code == 0 && ended.stdout.contains(option), "{ended:?}");
    let target = case.target().await?;
    mongorestore(&target.uri(), &archive, &[option]).await?;
    ensure!(count(target.client(), "shop", "orders").await? == 100);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_number_of_cores_is_rejected_before_the_daemon_is_asked() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let headwater = env.headwater()?.with_env("HEADWATER_NODE_CORES", "half");
    std::fs::create_dir_all(headwater.node_folder())?;
    std::fs::write(headwater.node_folder().join("admin.key"), "unused")?;

    let out = env.path().join("out").display().to_string();
    for target in ["--to-dir", "--to-archive", "--to-dbpath"] {
        let ended = headwater.run(["restore", "--at", "latest", target, &out]).await?;
        says(&ended, 2, &["HEADWATER_NODE_CORES", "whole number of cores"])?;
    }
    Ok(())
}

/// Starts a restore in a shell, after a command of that shell.
async fn started(case: &Case, before: &str, options: &[&str]) -> Result<Child> {
    let at = case.stored().await?;
    let restore = case.headwater.command(["restore", "--at", &at].iter().chain(options));
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{before}; exec \"$@\""), "sh"]);
    command.arg(restore.get_program()).args(restore.get_args());
    command.envs(restore.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Ok(command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for 150 seconds"]
async fn an_archive_waits_for_a_reader_that_pauses() -> Result<()> {
    let case = Case::new().await?;
    filler_data::fill(case.source.client(), 4000, 10_000).await?;
    case.protect().await?;
    let mut restore = started(&case, "true", &["--to-archive", "-"]).await?;
    let mut archive = restore.stdout.take().context("no output")?;
    archive.read_exact(&mut [0; 100]).await?;
    tokio::time::sleep(Duration::from_secs(150)).await;
    tokio::io::copy(&mut archive, &mut tokio::io::sink()).await?;
    ensure!(restore.wait().await?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_reads_the_files_that_contain_accounts() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.run("shop", doc! { "createUser": "app", "pwd": "x", "roles": ["read"] })
        .await?;
    case.protect().await?;
    let (dump, with, without) = (case.path("dump")?, case.path("with")?, case.path("without")?);
    for options in [
        &["--to-dir", &dump, "--with-users"][..],
        &["--to-archive", &with, "--with-users"],
        &["--to-archive", &without],
    ] {
        ensure!(started(&case, "umask 022", options).await?.wait().await?.success());
    }
    let files = [
        format!("{dump}/admin/system.users.bson"),
        with,
        format!("{dump}/shop/orders.bson"),
        without,
    ];
    let modes = files.iter().map(mode).collect::<Result<Vec<_>>>()?;
    ensure!(modes == [0o600, 0o600, 0o644, 0o644], "{modes:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_about_expiry_names_its_cure() -> Result<()> {
    let case = Case::new().await?;
    let index = doc! { "key": { "at": 1 }, "name": "at_1", "expireAfterSeconds": 60 };
    case.run("shop", doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    case.protect().await?;
    says(
        &case.restore(&["--to-archive", "-", "--dry-run"]).await?,
        0,
        &["1 minute after the time in their field at", "--no-expiry"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hangup_leaves_no_partial_dump_and_is_ignored_under_nohup() -> Result<()> {
    let mut case = Case::new().await?;
    filler_data::fill(case.source.client(), 4000, 10_000).await?;
    case.protect().await?;
    let last_step = HeldFsync::new(&case.env)?;
    case.headwater = last_step.apply_to(case.headwater, ".partial")?;
    for (before, is_ignored) in [("true", false), ("trap '' HUP", true)] {
        last_step.hold()?;
        let dump = case.path("dump")?;
        let mut restore = started(&case, before, &["--to-dir", &dump]).await?;
        let partial = std::path::PathBuf::from(format!("{dump}.partial"));
        // With the pauses of `until`, the signal would seldom come while documents arrive.
        while !partial.exists() {
            ensure!(restore.try_wait()?.is_none(), "the dump ended before the signal");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let id = restore.id().context("it has ended")?;
        Command::new("sh")
            .args(["-c", &format!("kill -HUP {id}")])
            .status()
            .await?;
        if !is_ignored {
            until("the partial dump to go", || async {
                Ok((!partial.exists()).then_some(()))
            })
            .await?;
        }
        last_step.release()?;
        ensure!(restore.wait().await?.success() == is_ignored);
        ensure!(std::fs::exists(&dump)? == is_ignored && !partial.exists());
    }
    Ok(())
}
