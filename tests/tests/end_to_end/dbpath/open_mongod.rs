//! `headwater open --mongod`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::opened::{Opened, output_of};
use headwater_tests::until;
use headwater_tests::verification::compare;
use mongodb::Client;

use super::shop::{commands, protected, written};
use crate::setup::case::{Case, count, fill, names, run, says};

/// The running command, a client, and the directory of its server.
async fn open(case: &Case, release: &str, options: &str) -> Result<(Opened, Client, PathBuf)> {
    let (at, programs) = (case.stored().await?, xtask::mongod::install(release)?);
    let opened = Opened::start(
        &case.headwater,
        &format!("default --at {at} --mongod {} {options}", programs.display()),
    )
    .await?;
    let client = opened.client().await?;
    let started = run(&client, "admin", doc! { "getCmdLineOpts": 1 }).await?;
    let path = started
        .get_document("parsed")?
        .get_document("storage")?
        .get_str("dbPath")?;
    Ok((opened, client, path.into()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_genuine_server_answers_a_reader_and_disappears() -> Result<()> {
    let release = &xtask::mongod::default_release();
    let case = protected(release).await?;
    says(
        &case.headwater.run(["open", "--mongod", "/nowhere/mongod"]).await?,
        2,
        &["--mongod=PATH"],
    )?;
    let (mut opened, client, path) = open(&case, release, "").await?;
    ensure!(
        path.join("headwater-indexes.bson").exists(),
        "the directory was written"
    );
    compare(case.source.client(), &client, "the opened server").await?;
    let search = doc! { "count": "places", "query": { "$text": { "$search": "towns" } } };
    assert_eq!(run(&client, "shop", search).await?.get_i32("n")?, 1);
    ensure!(
        !run(&client, "admin", doc! { "getParameter": 1, "ttlMonitorEnabled": 1 })
            .await?
            .get_bool("ttlMonitorEnabled")?
    );
    ensure!(format!("{:?}", fill(&client, "new", 0..1).await).contains("not authorized"));
    let dump = std::process::Command::new(xtask::tools::program("mongodump")?);
    output_of(dump, &["--uri", &opened.uri, "--out", &case.path("dump")?]).await?;
    let stranger = Client::with_uri_str(format!("mongodb://{}", opened.address())).await?;
    ensure!(format!("{:?}", count(&stranger, "shop", "orders").await).contains("requires authentication"));

    opened.process.kill().await?;
    let is_gone = || !path.exists() && std::net::TcpStream::connect(opened.address()).is_err();
    until("the server and its data to go", || async {
        Ok(is_gone().then_some(()))
    })
    .await?;

    let line = format!(
        "open default --listen 127.0.0.1:0 --ns shop.capped --ns-include shop.few --idle-timeout 1s --mongod {}",
        xtask::mongod::install(release)?.display()
    );
    let (mut command, temporary) = (case.headwater.command(line.split(' ')), tempfile::tempdir()?);
    command.env("TMPDIR", temporary.path());
    says(&headwater_tests::Headwater::end(command).await?, 0, &["Closed after"])?;
    assert_eq!(std::fs::read_dir(temporary.path())?.count(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_untested_version_is_loaded_through_the_server() -> Result<()> {
    let case = Case::on("6.0").await?;
    fill(case.source.client(), "orders", 0..10_000).await?;
    let more = "{createIndexes: 'orders', indexes: [{key: {n: 1}, name: 'n'}]}, {create: 'few', viewOn: 'orders', pipeline: []},
        {create: 'series', timeseries: {timeField: 't'}}, {insert: 'series', documents: [{t: Date(5)}]}";
    commands(case.source.client(), "shop", more).await?;
    case.protect().await?;
    says(
        &written(&case, &["--dry-run"]).await?.1,
        5,
        &["version is 6.0", "--to-uri"],
    )?;
    let (_opened, client, _) = open(&case, "6.0", "").await?;
    compare(case.source.client(), &client, "the opened server").await?;
    let (_opened, client, _) = open(&case, "8.0", "--ns shop.orders").await?;
    assert_eq!(names(&client, "shop").await?, ["orders"]);
    Ok(())
}
