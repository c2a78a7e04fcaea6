//! Runs a replica set for experiments: `cargo xtask mongod start` starts this.

use anyhow::{Context, Result};
use headwater_tests::{ReplicaSetSpec, TestEnvironment};

pub async fn run(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.iter();
    let version = arguments
        .next()
        .context("give a version of mongod and a number of members")?;
    let members = arguments.next().context("give a number of members")?.parse()?;
    let env = TestEnvironment::new().await?;
    let spec = ReplicaSetSpec {
        members,
        ..ReplicaSetSpec::single().release(version)
    };
    let set = env.replica_set(spec.not_replayable()).await?;
    println!("{}", set.uri());
    eprintln!(
        "mongod {version}, data in {}; Ctrl-C ends it and removes the data",
        env.path().display()
    );
    tokio::signal::ctrl_c().await?;
    Ok(())
}
