//! A directory that is not complete cannot be taken for one.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::{Headwater, Mongod};

use super::shop::{commands, pasted, written};
use crate::setup::case::{Case, count, fill, says, server};

async fn no_server_starts(case: &Case, folder: &Path) -> Result<()> {
    let started = Mongod::start(server(case.source.release()).mongod, folder.to_owned()).await;
    ensure!(started.is_err() && fs::read_to_string(folder.join("mongod.log"))?.contains("unfinished restore"));
    Ok(())
}

/// A protected source whose only collection takes more than a megabyte without compression.
async fn source(release: &str) -> Result<Case> {
    let case = Case::on(release).await?;
    fill(case.source.client(), "orders", 0..60_000).await?;
    case.protect().await?;
    Ok(case)
}

async fn no_server_starts_after_a_kill_or_a_failed_write(release: &str) -> Result<()> {
    let case = source(release).await?;
    let at = case.stored().await?;
    // Beyond the limit, a write kills the process, or fails if the signal is ignored.
    let limited = async |folder: &Path, limit: &str| {
        let restore = format!(
            "headwater restore default --at {at} --compressor none --to-dbpath {}/data",
            folder.display()
        );
        Headwater::end(pasted(
            &case.headwater,
            release,
            &format!("/bin/sh -c 'ulimit -c 0; {limit}; exec {restore}'"),
        )?)
        .await
    };
    for blocks in [1, 20, 2000] {
        let folder = case.env.new_folder("killed")?;
        says(&limited(&folder, &format!("ulimit -f {blocks}")).await?, -1, &[])?;
        no_server_starts(&case, &folder).await?;
        says(
            &limited(&folder, ":").await?,
            5,
            &["the files of an unfinished restore"],
        )?;
    }
    let folder = case.env.new_folder("full")?;
    says(&limited(&folder, "ulimit -f 0").await?, -1, &[])?;
    ensure!(!folder.join("data").exists());
    says(
        &limited(&folder, "trap \"\" XFSZ; ulimit -f 2000").await?,
        1,
        &["free some space"],
    )?;
    assert_eq!(fs::read_dir(folder.join("data"))?.count(), 1);
    no_server_starts(&case, &folder).await?;
    says(&limited(&folder, ":").await?, 0, &["Restored 60000 documents"])?;
    says(&limited(&folder, ":").await?, 5, &["is not empty"])?;
    let mongod = Mongod::start(server(release).mongod, folder).await?;
    assert_eq!(count(mongod.client(), "shop", "orders").await?, 60_000);

    let clustered = "{create: 'c', clusteredIndex: {key: {_id: 1}, unique: true}, collation: {locale: 'de'}}, {insert: 'c', documents: [{_id: 'a'}]}";
    commands(case.source.client(), "shop", clustered).await?;
    let (folder, ended) = written(&case, &[]).await?;
    says(
        &ended,
        5,
        &["shop.c cannot be written without a server", "--ns-exclude"],
    )?;
    no_server_starts(&case, &folder).await?;

    let changing = match release {
        "7.0" => "6.0",
        "8.0" => "7.0",
        _ => "8.0",
    };
    case.run(
        "admin",
        doc! { "configureFailPoint": "failDowngrading", "mode": "alwaysOn" },
    )
    .await?;
    ensure!(
        case.run(
            "admin",
            doc! { "setFeatureCompatibilityVersion": changing, "confirm": true }
        )
        .await
        .is_err()
    );
    let (folder, ended) = written(&case, &[]).await?;
    ensure!(!folder.join("data").exists());
    says(&ended, 5, &[&format!("is changing to {changing}"), "--to-uri"])
}
on_every_release!(no_server_starts_after_a_kill_or_a_failed_write);

#[tokio::test(flavor = "multi_thread")]
async fn if_empty_ends_with_the_right_directory_however_often_it_runs() -> Result<()> {
    let release = xtask::mongod::default_release();
    let mut case = source(&release).await?;
    let (at, other, folder) = (
        case.stored().await?,
        case.stored().await?,
        case.env.new_folder("volume")?,
    );
    fs::create_dir_all(folder.join("data/lost+found"))?;
    let limited = async |headwater: &Headwater, at: &str, limit: &str| {
        let restore = format!(
            "headwater restore default --at {at} --if-empty --to-dbpath {}/data",
            folder.display()
        );
        let line = format!("/bin/sh -c 'ulimit -c 0; ulimit -f {limit}; exec {restore}'");
        Headwater::end(pasted(headwater, &release, &line)?).await
    };
    says(
        &limited(&case.headwater, "latest", "unlimited").await?,
        2,
        &["fixed point in time"],
    )?;
    for blocks in ["0", "20"] {
        says(&limited(&case.headwater, &at, blocks).await?, -1, &[])?;
    }
    no_server_starts(&case, &folder).await?;
    says(
        &limited(&case.headwater, &at, "unlimited").await?,
        0,
        &["Restored 60000 documents"],
    )?;
    case.headwater.daemon()?.stop().await?;
    says(
        &limited(&case.headwater, &at, "unlimited").await?,
        0,
        &["Nothing was restored"],
    )?;
    says(
        &limited(&case.headwater, &other, "unlimited").await?,
        5,
        &["another point in time"],
    )?;
    let mongod = Mongod::start(server(&release).mongod, folder.clone()).await?;
    says(
        &limited(&case.headwater, &other, "unlimited").await?,
        0,
        &["not from this restore"],
    )?;
    for (at, code) in [(&at, 0), (&other, 5)] {
        let as_a_job = limited(&case.headwater, &format!("{at} --reject-other"), "unlimited").await?;
        says(&as_a_job, code, &["has a database"])?;
    }
    assert_eq!(count(mongod.client(), "shop", "orders").await?, 60_000);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, to mount a small file system"]
async fn a_small_disk_is_rejected_first_and_leaves_no_server_when_it_fills() -> Result<()> {
    let case = source(&xtask::mongod::default_release()).await?;
    let folder = case.env.new_folder("small")?;
    let restore = format!(
        "{} restore default --at latest --compressor none --to-dbpath disk",
        case.headwater.binary().display()
    );
    let script = format!(
        "mkdir disk; mount -t tmpfs -o size=1m none disk || exit; {restore}; echo $?; ls disk; {restore} --skip-space-check; echo $?; cp -r disk data"
    );
    let mut command = Command::new("unshare");
    command.envs(
        case.headwater
            .command(["status"])
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    command.args(["--mount", "sh", "-c", &script]).current_dir(&folder);
    says(
        &Headwater::end(command).await?,
        0,
        &["5\n1\n", "before compression", "No space left"],
    )?;
    no_server_starts(&case, &folder).await
}
