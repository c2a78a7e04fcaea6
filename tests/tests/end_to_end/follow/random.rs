//! A random workload runs while daemons are killed and frozen, and both sides hold elections. After each promotion, the target
//! must equal a fresh restore. `HEADWATER_SEED` chooses another run, and `HEADWATER_LONG` a longer one.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_tests::verification::instant_of;
use headwater_tests::{
    Cluster, ReplicaSet, ReplicaSetSpec, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec, is_long_run, until,
};
use mongodb::Client;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use serde_json::Value;

use super::setup::{command, contents_of, follow, protect, until_reached};
use crate::setup::case::{json, run, says, server};
use crate::setup::fail_point::FailPoint;
use crate::sharding::points_in_time::load::Load;

#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledOwner,
    FrozenOwner,
    SourceElection,
    TargetElection,
    KilledTarget,
    Resync,
}

/// Each follower meets three faults, so two of them meet all.
const FAULTS_PER_FOLLOWER: usize = 3;
const FAULTS: [Fault; 6] = [
    Fault::KilledOwner,
    Fault::FrozenOwner,
    Fault::SourceElection,
    Fault::TargetElection,
    Fault::KilledTarget,
    Fault::Resync,
];

fn seed() -> Result<u64> {
    Ok(std::env::var("HEADWATER_SEED").map_or(Ok(1), |text| text.parse())?)
}

struct Trial<'a> {
    daemons: ThreeDaemons,
    /// The source, or one of its shards.
    source: &'a ReplicaSet,
    /// The replica set whose owner runs the follower.
    followed: String,
    target: ReplicaSet,
}

async fn protected(env: &TestEnvironment, uri: &str) -> Result<ThreeDaemons> {
    // The workload drops databases, which would pause the follower.
    let headwater = env.headwater()?.with_env("HEADWATER_ALERTS_LOSS_SHARE", "0%");
    let mut daemons = ThreeDaemons::start(headwater, 3).await?;
    daemons.start_agent(0)?;
    protect(daemons.commands(), uri).await?;
    Ok(daemons)
}

impl Trial<'_> {
    /// `change` runs before each fault, beside the workload.
    async fn run(&mut self, mut change: impl AsyncFnMut(&mut SmallRng) -> Result<()>) -> Result<()> {
        let mut random = SmallRng::seed_from_u64(seed()?);
        let repeats = if is_long_run() { 5 } else { 1 };
        let mut faults = FAULTS.repeat(repeats);
        faults.shuffle(&mut random);

        for (round, faults) in faults.chunks(FAULTS_PER_FOLLOWER).enumerate() {
            let id = follow(self.daemons.commands(), &self.target.uri(), "").await?;
            let first = self.catch_up(id).await?;
            for fault in faults {
                eprintln!("follower {id}: {fault:?}");
                change(&mut random).await?;
                self.inject(*fault, id).await?;
                self.catch_up(id).await?;
            }

            // The workload goes on, so a promotion at `latest` would be withdrawn.
            let at = if round.is_multiple_of(2) {
                self.catch_up(id).await?
            } else {
                first
            };
            self.promote_and_compare(&at.to_string()).await?;
        }
        self.daemons.require_running()
    }

    /// Returns the point in time that the follower shows once it has all writes so far.
    async fn catch_up(&self, id: u64) -> Result<Ts> {
        let now = until("a primary", || async { Ok(self.source.mark("now").await.ok()) }).await?;
        let reached = until_reached(self.daemons.commands(), id, now).await;
        instant_of(&reached.with_context(|| self.daemons.logs())?["follower"]).context("no point in time")
    }

    /// Returns while the follower is about to write documents, so that a fault meets an open step.
    async fn until_writing(&self) -> Result<()> {
        let slow = doc! { "failCommands": ["insert", "delete"], "blockConnection": true, "blockTimeMS": 500 };
        let fail_point = FailPoint::set(self.target.client(), slow).await?;
        fail_point.until_hit().await?;
        fail_point.clear().await
    }

    async fn inject(&mut self, fault: Fault, id: u64) -> Result<()> {
        let owner = self.daemons.owner_of(&self.followed).await?;
        let primary = self.target.primary().await?;
        self.until_writing().await?;

        match fault {
            Fault::KilledOwner => {
                self.daemons.daemon(owner)?.kill()?;
                self.catch_up(id).await?;
                self.daemons.start_daemon(owner).await?;
            }
            Fault::FrozenOwner => {
                self.daemons.daemon(owner)?.freeze()?;
                self.daemons.ask_all_but(Some(owner));
                self.catch_up(id).await?;
                self.daemons.daemon(owner)?.resume()?;
                self.daemons.ask_all_but(None);
            }
            Fault::SourceElection => _ = self.source.step_down().await?,
            Fault::TargetElection => _ = self.target.step_down().await?,
            Fault::KilledTarget => {
                self.target.member_mut(primary).kill()?;
                self.target.member_mut(primary).start_again().await?;
            }
            Fault::Resync => {
                says(
                    &command(self.daemons.commands(), "deployment resync default --yes").await?,
                    0,
                    &[],
                )?;
                let is_complete = |status: &Value| {
                    let mut sets = status["replica_sets"].as_array()?.iter();
                    sets.all(|set| set["phase"] == "complete").then_some(())
                };
                self.daemons.until("the resync", &["status"], is_complete).await?;
            }
        }
        self.daemons.until_whole().await
    }

    /// The fresh restore goes to the same server, which is empty again afterwards.
    async fn promote_and_compare(&self, at: &str) -> Result<()> {
        let headwater = self.daemons.commands();
        let promotion = command(headwater, &format!("promote default --at {at} --yes --output json")).await?;
        ensure!(
            matches!(promotion.code, 0 | 12),
            "{promotion:?}\n{}",
            self.daemons.logs()
        );
        let report = json(&promotion)?;
        let at = instant_of(&report["follower"]).context("no point in time")?;
        let promoted = contents_of(self.target.client()).await?;
        wipe(self.target.client()).await?;

        // A newer release may reject a definition, and then it does so both times.
        let restore = format!("restore default --at {at} --yes --to-uri {}", self.target.uri());
        says(&command(headwater, &restore).await?, promotion.code, &[]).context(promotion.stdout)?;
        let fresh = contents_of(self.target.client()).await?;
        fresh.require_equal(&promoted)?;
        ensure!(fresh.documents() > 0);
        eprintln!(
            "{at}: {} collections, {} documents, equal",
            fresh.collections.len(),
            fresh.documents()
        );
        wipe(self.target.client()).await
    }
}

async fn wipe(server: &Client) -> Result<()> {
    for name in server.list_database_names().await? {
        if !["admin", "config", "local"].contains(&name.as_str()) {
            server.database(&name).drop().await?;
        }
    }
    Ok(())
}

/// Deals out the values of a collated, a partial and a multikey unique index again. One transaction does it, so that a step
/// meets whole cycles.
async fn shuffle_seats(source: &Client, random: &mut SmallRng) -> Result<()> {
    let indexes = [
        doc! { "key": { "name": 1 }, "name": "collated", "unique": true, "collation": { "locale": "en", "strength": 2 } },
        doc! { "key": { "row": 1 }, "name": "partial", "unique": true, "partialFilterExpression": { "row": { "$gt": 9 } } },
        doc! { "key": { "tags": 1 }, "name": "multikey", "unique": true },
    ];
    run(
        source,
        "hall",
        doc! { "createIndexes": "seats", "indexes": indexes.to_vec() },
    )
    .await?;

    let mut values = Vec::from_iter(1..=30);
    values.shuffle(random);
    let assign = |(id, value): (i32, i32)| {
        let name = format!("{} {value}", if id < 15 { "seat" } else { "SEAT" });
        doc! { "q": { "_id": id }, "u": { "$set": { "name": name, "row": value, "tags": [value, -value] } }, "upsert": true }
    };
    let parked = (0..30).zip(100..);
    let updates = Vec::from_iter(parked.chain((0..30).zip(values)).map(assign));

    let mut session = source.start_session().await?;
    session.start_transaction().await?;
    let hall = source.database("hall");
    hall.run_command(doc! { "update": "seats", "updates": updates })
        .session(&mut session)
        .await?;
    Ok(session.commit_transaction().await?)
}

async fn between_replica_sets(source: ReplicaSetSpec, target: ReplicaSetSpec) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, target) = tokio::try_join!(env.replica_set(source), env.replica_set(target))?;
    // Nobody would decide a transaction that an election leaves prepared.
    let spec = WorkloadSpec {
        prepared: false,
        ..WorkloadSpec::seeded(seed()?).rate(30)
    };
    let workload = Workload::start(&source, spec).await?;

    let mut trial = Trial {
        daemons: protected(&env, &source.uri()).await?,
        source: &source,
        followed: format!("default/{}", source.name()),
        target,
    };
    trial
        .run(async |random| shuffle_seats(source.client(), random).await)
        .await?;
    workload.stop().await.map(drop)
}

fn three_members(release: &str) -> ReplicaSetSpec {
    ReplicaSetSpec {
        members: 3,
        ..server(release)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn from_6_0_to_8_0() -> Result<()> {
    between_replica_sets(three_members("6.0"), server("8.0")).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn from_8_0_to_8_3() -> Result<()> {
    between_replica_sets(server("8.0"), three_members("8.3")).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn from_two_shards_with_migrations() -> Result<()> {
    const SHARDED: &str = "shop.orders";
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, server("8.0").parameter("orphanCleanupDelaySecs", 0)).await?;
    let mut router = cluster.router().await?;
    router.create_database("shop", "sh0").await?;
    router.shard_collection(SHARDED, "k").await?;
    router.split(SHARDED, -30).await?;
    router.split(SHARDED, 30).await?;
    router.move_chunk(SHARDED, 30, "sh1").await?;

    let mut load = Load::start(&Client::with_uri_str(cluster.uri()).await?, seed()?);
    *load.pause().await = vec![SHARDED.to_owned(), "shop.unsharded".to_owned()];
    let mut trial = Trial {
        daemons: protected(&env, &cluster.uri()).await?,
        source: cluster.shard(0),
        followed: format!("default/{}", cluster.config().name()),
        target: env.replica_set(server("8.0")).await?,
    };

    let mut shards = ["sh1", "sh0"];
    let migrate = async |_: &mut SmallRng| {
        let to = shards[0];
        shards.reverse();
        // A migration gives up while a transaction holds its lock.
        until("a migration", || async {
            Ok(cluster.router().await?.move_chunk(SHARDED, 0, to).await.ok())
        })
        .await
    };
    trial.run(migrate).await?;
    load.stop().await;
    Ok(())
}
