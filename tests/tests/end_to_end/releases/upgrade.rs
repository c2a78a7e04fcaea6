//! Upgrades the last release to the present program, with real processes.

use anyhow::Result;
use headwater_tests::TestEnvironment;
use headwater_tests::upgrade::{self, Builds};
use xtask::builds::{LATEST, headwater_at};

/// The test environment and both builds.
async fn prepared() -> Result<(TestEnvironment, Builds)> {
    let old = tokio::task::block_in_place(|| headwater_at(LATEST.commit))?;
    let env = TestEnvironment::new().await?;
    let new = env.headwater()?.binary().to_owned();
    Ok((env, Builds { old, new }))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds an earlier release"]
async fn three_daemons_are_upgraded_one_after_the_other_under_load() -> Result<()> {
    let (env, builds) = prepared().await?;
    println!("{}", upgrade::rolling(&env, &builds, 7).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds an earlier release"]
async fn one_daemon_is_upgraded_with_all_that_it_keeps() -> Result<()> {
    let (env, builds) = prepared().await?;
    upgrade::one_daemon(&env, &builds).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds an earlier release"]
async fn a_silent_daemon_counts_as_old_until_it_is_removed() -> Result<()> {
    let (env, builds) = prepared().await?;
    upgrade::with_a_silent_daemon(&env, &builds).await
}
