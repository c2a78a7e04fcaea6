//! Backs up and restores collections with unusual definitions, generated from seeds.

use anyhow::{Context, Result, ensure};
use headwater_tests::definitions::{Kinds, change, define};
use headwater_tests::divergence::finds_nothing;
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{ReplicaSetSpec, TestEnvironment, is_long_run};
use rand::SeedableRng;
use rand::rngs::SmallRng;

/// The seeds. `HEADWATER_SEED` selects another one; the long run has several.
fn seeds() -> Result<Vec<u64>> {
    match (std::env::var("HEADWATER_SEED"), is_long_run()) {
        (Ok(seed), _) => Ok(vec![seed.parse().context("HEADWATER_SEED is no number")?]),
        (_, true) => Ok((1..=10).collect()),
        _ => Ok(vec![1]),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_the_server_takes_as_a_definition_comes_back() -> Result<()> {
    for seed in seeds()? {
        eprintln!("HEADWATER_SEED={seed}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let env = TestEnvironment::new().await?;
        let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        // Some definitions are copied by the initial sync, others come through the oplog, which also changes both.
        define(source.client(), &mut rng, 0, 60, Kinds::All).await?;
        let mut headwater = env.headwater()?;
        headwater.start_quickstart(&source.uri(), "default").await?;
        until_complete(&headwater).await?;
        define(source.client(), &mut rng, 1, 60, Kinds::All).await?;
        change(source.client(), &mut rng).await?;
        let end = comes_back(&env, &headwater, &source).await?;
        finds_nothing(&headwater, "default").await?;
        let plan = [
            "restore",
            "default",
            "--at",
            &end.to_string(),
            "--to-archive",
            "-",
            "--dry-run",
        ];
        let plan = headwater.json(&plan).await?;
        ensure!(
            plan["namespaces"].as_array().is_some_and(|all| all.len() >= 100),
            "{plan:#}"
        );
    }
    Ok(())
}
