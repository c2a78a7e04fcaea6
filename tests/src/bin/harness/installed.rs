//! Runs a script of `packaging/check` with two real replica sets, and checks that it restored the first into the second.

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::compare;
use headwater_tests::{ReplicaSetSpec, TestEnvironment, filler_data};

pub async fn run(arguments: &[String]) -> Result<()> {
    let script = arguments.first().context("name a script")?;
    let env = TestEnvironment::new().await?;
    let start = || env.replica_set(ReplicaSetSpec::single().not_replayable());
    let (source, target) = tokio::try_join!(start(), start())?;
    filler_data::fill(source.client(), 200, 1000).await?;
    let status = tokio::process::Command::new("bash")
        .arg(script)
        .env("SOURCE", source.uri())
        .env("TARGET", target.uri())
        .env("PORT", headwater_tests::ports::free_port()?.to_string())
        .env("SCRATCH", env.new_folder("installed")?)
        .status()
        .await?;
    ensure!(status.success(), "{script} failed");
    compare(source.client(), target.client(), script).await
}
