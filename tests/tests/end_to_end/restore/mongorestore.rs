//! Checks that the genuine mongorestore can read exports.

use std::path::Path;
use std::process::Output;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::definitions::{Kinds, define};
use headwater_tests::verification::{compare, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec, filler_data};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::process::Command;
use xtask::tools;

async fn mongorestore(program: &Path, uri: &str, from: &str) -> Result<Output> {
    let mut command = Command::new(program);
    command.arg(format!("--uri={uri}")).arg(from).kill_on_drop(true);
    Ok(command.output().await?)
}

async fn exported(headwater: &Headwater, at: &str, to: [&str; 2], more: &[&str]) -> Result<()> {
    let arguments = ["restore", "default", "--at", at]
        .into_iter()
        .chain(to)
        .chain(more.iter().copied());
    let ended = headwater.run(arguments).await?;
    ensure!(ended.code == 0, "{}", ended.stderr);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_genuine_mongorestore_reads_archive_and_directory() -> Result<()> {
    let tool = tools::program("mongorestore")?;
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 400, 10_000).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(23).without_ddl()).await?;
    workload.reach(800).await?;
    workload.stop().await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;
    let folder = env.new_folder("exports")?;
    let (archive, directory) = (folder.join("all.archive"), folder.join("dump"));
    let text = |path: &Path| path.to_str().map(str::to_owned).context("a path that is no text");
    exported(&headwater, &end.to_string(), ["--to-archive", &text(&archive)?], &[]).await?;
    exported(&headwater, &end.to_string(), ["--to-dir", &text(&directory)?], &[]).await?;
    for (what, from) in [
        ("archive", format!("--archive={}", archive.display())),
        ("directory", format!("--dir={}", directory.display())),
    ] {
        let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        let output = mongorestore(&tool, &target.uri(), &from).await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{what}: {said}");
        ensure!(said.contains("0 document(s) failed to restore"), "{what}: {said}");
        compare(source.client(), target.client(), &format!("mongorestore of the {what}")).await?;
    }
    Ok(())
}

/// Users and roles must be first in an archive, because the tool needs them before it reads the rest. The definitions are as
/// unusual as a dump can express.
#[tokio::test(flavor = "multi_thread")]
async fn the_genuine_mongorestore_takes_users_and_odd_definitions() -> Result<()> {
    let tool = tools::program("mongorestore")?;
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    define(source.client(), &mut SmallRng::seed_from_u64(4), 0, 40, Kinds::Dumpable).await?;
    let run = async |database: &str, command: Document| source.client().database(database).run_command(command).await;
    run("aaa", doc! { "create": "before admin" }).await?;
    run(
        "aaa",
        doc! { "create": "view", "viewOn": "before admin", "pipeline": [] },
    )
    .await?;
    run(
        "shop",
        doc! { "createRole": "clerk", "privileges": [], "roles": ["read"] },
    )
    .await?;
    run("shop", doc! { "createUser": "ann", "pwd": "x", "roles": ["clerk"] }).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;
    let archive = env.new_folder("exports")?.join("all.archive");
    let to = archive.to_str().context("a path that is no text")?;
    exported(&headwater, &end.to_string(), ["--to-archive", to], &["--with-users"]).await?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let output = mongorestore(&tool, &target.uri(), &format!("--archive={to}")).await?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{said}");
    let users = target
        .client()
        .database("shop")
        .run_command(doc! { "usersInfo": "ann" })
        .await?;
    ensure!(users.get_array("users")?.len() == 1, "{users}");
    compare(
        source.client(),
        target.client(),
        "mongorestore of an archive with users",
    )
    .await
}
