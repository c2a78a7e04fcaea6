//! Commands that change the catalog run under writes, in an order from a seed. Every step of each is then restored.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::bank::observe::{ask, outcome};
use headwater_tests::{Cluster, TestEnvironment};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::checks::Checks;
use super::operations::Command::*;
use super::operations::Kind::{Absent, Sharded, Tracked, Untracked};
use super::operations::{Case, Operator};
use super::oplogs::Oplogs;
use super::setup::{protected, servers, stored, until_synced};
use super::truth::Truth;

/// The cases in which the members differ most.
const SHORT: [Case; 6] = [
    (Drop, Sharded, Absent),
    (DropDatabase, Sharded, Untracked),
    (Rename, Sharded, Untracked),
    (Rename, Untracked, Sharded),
    (Reshard, Sharded, Absent),
    (MovePrimary, Sharded, Untracked),
];
/// With those, one case for each command that every version accepts.
const LONG: [Case; 10] = [
    (Rename, Sharded, Sharded),
    (RenameToOtherDatabase, Untracked, Untracked),
    (Out, Sharded, Untracked),
    (ConvertToCapped, Untracked, Absent),
    (Shard, Untracked, Absent),
    (RefineKey, Sharded, Absent),
    (MoveChunk, Sharded, Absent),
    (CreateIndex, Sharded, Absent),
    (DropIndex, Sharded, Absent),
    (Modify, Sharded, Absent),
];
const FROM_8_0: [Case; 4] = [
    (RenameToOtherDatabase, Tracked, Untracked),
    (MoveCollection, Untracked, Absent),
    (Unshard, Sharded, Absent),
    (ConvertToCapped, Tracked, Absent),
];
/// How many cases of a long run have kinds at random, and a step-down.
const DRAWN: usize = 6;

struct Run {
    version: &'static str,
    has_config_shard: bool,
    is_long: bool,
    seed: u64,
}

impl Run {
    /// The cases that must succeed, and those that are drawn.
    fn cases(&self, rng: &mut SmallRng) -> (Vec<Case>, Vec<Case>) {
        let is_from_8_0 = self.version >= "8.0";
        let mut cases = SHORT.to_vec();
        cases.extend(LONG.iter().filter(|_| self.is_long));
        cases.extend(FROM_8_0.iter().filter(|_| self.is_long && is_from_8_0));
        let kinds = &[Absent, Untracked, Sharded, Tracked][..3 + usize::from(is_from_8_0)];
        let mut draw = || {
            let [kind, of_target] = [(); 2].map(|()| kinds[rng.random_range(0..kinds.len())]);
            (cases[rng.random_range(0..cases.len())].0, kind, of_target)
        };
        let drawn = (0..DRAWN * usize::from(self.is_long)).map(|_| draw()).collect();
        cases.shuffle(rng);
        (cases, drawn)
    }

    async fn go(&self) -> Result<()> {
        let Run { version, seed, .. } = *self;
        let mut rng = SmallRng::seed_from_u64(seed);
        let env = TestEnvironment::new().await?;
        // In a long run a third shard comes and goes.
        let shards = 2 - usize::from(self.has_config_shard);
        let mut cluster = Cluster::start_with(&env, shards, servers(version)).await?;
        if self.is_long {
            cluster.start_shard(&env).await?;
        }
        if self.has_config_shard {
            let transition = doc! { "transitionFromDedicatedConfigServer": 1 };
            cluster.router().await?.admin(transition).await?;
        }
        let (cases, drawn) = self.cases(&mut rng);
        let mut operator = Operator::new(&cluster, SmallRng::seed_from_u64(rng.random())).await?;
        // The initial sync meets writes and a rename.
        let (headwater, ran) = tokio::join!(protected(&env, &cluster), operator.run((Rename, Sharded, Sharded)));
        let headwater = ran.and(headwater)?;
        let since = cluster.router().await?.level().await?;
        for (number, case) in cases.iter().chain(&drawn).enumerate() {
            if self.is_long && number == cases.len() / 3 {
                operator
                    .add_shard(until_synced(&headwater, &format!("sh{shards}")))
                    .await?;
            } else if self.is_long && number == cases.len() {
                operator.remove_shard().await?;
            }
            // Another checkpoint may still be open.
            headwater.run(["snapshot", "take", "shop"]).await?;
            operator.steps_down = number >= cases.len();
            operator.run(*case).await.with_context(|| format!("{case:?}"))?;
        }
        let failed = cases.iter().find(|(command, ..)| !operator.succeeded.contains(command));
        ensure!(failed.is_none(), "{failed:?} never succeeded");
        let gaps = operator.gaps.clone();
        let windows = operator.finish().await?;
        // The checkpoints above may all have waited until now.
        outcome(&headwater, &ask(&headwater).await?.0)
            .await?
            .map_err(anyhow::Error::msg)?;
        stored(&headwater, &mut cluster.router().await?).await?;

        let oplogs = Oplogs::read(&cluster).await?;
        let checks = Checks {
            env: &env,
            headwater: &headwater,
            truth: Truth { windows, oplogs },
            since,
            gaps,
        };
        let counts = checks.points_in_time(&mut rng).await?;
        headwater.json(&["deployment", "stop", "shop"]).await?;
        drop(cluster);
        checks
            .in_replica_set(version, checks.inside("renameCollection").await?)
            .await?;
        let commands = ["drop", "renameCollection", "reshardCollection"];
        let at = checks.inside(commands[seed as usize % commands.len()]).await?;
        checks.as_new_cluster(version, at).await?;
        eprintln!(
            "{version}, config shard {}, seed {seed}: {counts:?}",
            self.has_config_shard
        );
        Ok(())
    }
}

/// Runs these seeds, or the one in `HEADWATER_SEED`.
async fn run(version: &'static str, has_config_shard: bool, is_long: bool, seeds: std::ops::Range<u64>) -> Result<()> {
    let named = std::env::var("HEADWATER_SEED").ok().map(|seed| seed.parse::<u64>());
    for seed in named.transpose()?.map_or(seeds, |seed| seed..seed + 1) {
        let run = Run {
            version,
            has_config_shard,
            is_long,
            seed,
        };
        run.go().await.with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "restores every step; the gate restores a checkpoint within a resharding"]
async fn every_step_of_drops_renames_and_a_resharding_is_whole() -> Result<()> {
    run("8.0", false, false, 0..1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_6_0_is_whole() -> Result<()> {
    run("6.0", false, true, 1..4).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_7_0_is_whole() -> Result<()> {
    run("7.0", false, true, 4..7).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_8_0_is_whole() -> Result<()> {
    run("8.0", false, true, 7..11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_8_0_with_a_config_shard_is_whole() -> Result<()> {
    run("8.0", true, true, 11..15).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_8_3_is_whole() -> Result<()> {
    run("8.3", false, true, 15..18).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command with several seeds"]
async fn every_instant_of_8_3_with_a_config_shard_is_whole() -> Result<()> {
    run("8.3", true, true, 18..21).await
}
