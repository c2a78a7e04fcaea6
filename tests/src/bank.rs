//! The bank test: money moves within and between shards, while chunks move, collections are created and dropped, checkpoints
//! are taken, and daemons, agents, shards and config servers are killed. A restore of any cluster time must have the exact
//! sum of money and every document once, and equal what the servers themselves report for that time.

pub mod kills;
pub mod latency;
pub mod money;
pub mod observe;
pub mod restored;
pub mod shapes;
pub mod truth;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tokio::time::Instant;

pub use money::{Bank, Business, NS, add, create_probe_databases};
pub use truth::Truth;

use crate::environment::TestEnvironment;
use crate::headwater::Headwater;
use crate::replica_set::ReplicaSetSpec;
use crate::sharded::{Cluster, Shared};
use crate::three_daemons::ThreeDaemons;
use kills::Kills;
use latency::{Latencies, shares};
use observe::Seen;
use restored::{Restored, instant};
use shapes::Diary;

const ACCOUNTS_EACH: i64 = 60;
const CLIENTS: u64 = 4;

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How long the load lasts.
    pub lasts: Duration,
    /// Number of shards.
    pub shards: usize,
    /// Whether daemons, agents, shards and config servers are killed.
    pub kills: bool,
    /// Time between checkpoints.
    pub every: Duration,
    /// Number of other cluster times that are restored.
    pub points_in_time: u32,
    /// Seed for all random choices.
    pub seed: u64,
}

/// The results of a run.
#[derive(Debug)]
pub struct Report {
    plan: Plan,
    seen: Seen,
    kills: Kills,
    transfers: u64,
    moves: u64,
    changes: usize,
    compared: usize,
    unmodelled: usize,
    during: Vec<Duration>,
    outside: Vec<Duration>,
}

/// Runs the test; fails if anything that was restored differs from the source.
pub async fn run(plan: Plan) -> Result<Report> {
    let env = TestEnvironment::new().await?;
    let window = (plan.lasts.as_secs() + 3600).to_string();
    let spec = ReplicaSetSpec::single()
        .parameter("minSnapshotHistoryWindowInSeconds", window)
        // A client that lost its connection leaves transactions open, which block others until the servers abort them.
        .parameter("transactionLifetimeLimitSeconds", 10);
    let cluster = Cluster::start_with(&env, plan.shards, spec).await?;
    let bank = Bank {
        shards: plan.shards,
        each: ACCOUNTS_EACH,
    };
    bank.open(&mut cluster.router().await?).await?;
    let (uri, cluster) = (cluster.uri(), Shared::new(cluster));
    let mut trio = ThreeDaemons::start(env.headwater()?, 3).await?;
    let mut commands = Headwater::find(trio.commands().folder().to_owned())?;
    commands.talk_to(&trio.commands().service());
    commands.json(&["deployment", "add", "shop", "--uri", &uri]).await?;
    for agent in 0..2 {
        trio.start_agent(agent)?;
    }
    observe::until_complete(&commands, plan.shards + 1)
        .await
        .with_context(|| trio.logs())?;

    let mut router = cluster.router().await?;
    create_probe_databases(&mut router).await?;
    Diary::create_databases(&mut router).await?;

    let (business, latencies, mut diary) = (Business::default(), Latencies::default(), Diary::default());
    let began = Instant::now();
    let observe = async {
        let seen = observe::take_checkpoints(&commands, &cluster, &latencies, plan.every, plan.lasts).await;
        business.close();
        seen
    };
    let kills = async {
        if plan.kills {
            kills::kill(&business, &mut trio, &cluster, plan.shards, plan.seed).await
        } else {
            Ok(Kills::new())
        }
    };
    let points_in_time =
        observe::choose_instants(&business, &cluster, plan.lasts / plan.points_in_time.max(1), plan.seed);
    let clients = (0..CLIENTS).map(|client| business.transfer(&cluster, bank, plan.seed + client));
    let work = futures::future::try_join5(
        observe,
        kills,
        points_in_time,
        diary.write(&business, &cluster, plan.seed),
        futures::future::try_join3(
            try_join_all(clients),
            business.move_chunks(&cluster, bank, plan.seed),
            business.probe(&cluster, &latencies),
        ),
    );
    let worked = work.await;
    let (mut seen, kills, points_in_time, (), _) = worked.with_context(|| trio.logs())?;
    eprintln!("{:.0?} are over; now everything is restored", began.elapsed());
    seen.points_in_time = points_in_time;

    trio.until_whole().await?;
    let stored = observe::until_stored(&commands, observe::level(&cluster).await?).await;
    stored.with_context(|| trio.logs())?;
    let (during, outside) = latencies.split();
    let mut report = Report {
        plan,
        kills,
        transfers: business.transfers(),
        moves: business.moves(),
        changes: diary.changes(),
        compared: 0,
        unmodelled: 0,
        during,
        outside,
        seen,
    };
    ensure!(
        !report.seen.sealed.is_empty(),
        "no checkpoint was sealed: {:?}",
        report.seen.expired
    );
    report
        .prove(&env, &commands, bank, &diary)
        .await
        .with_context(|| trio.logs())?;
    Ok(report)
}

impl Report {
    /// Restores every cluster time that was observed, and compares it.
    async fn prove(&mut self, env: &TestEnvironment, headwater: &Headwater, bank: Bank, diary: &Diary) -> Result<()> {
        let shards: Vec<String> = (0..bank.shards).map(|shard| format!("sh{shard}")).collect();
        let sealed = self
            .seen
            .sealed
            .iter()
            .map(|(id, truth)| (format!("snapshot:{id}"), truth));
        let chosen = self.seen.points_in_time.iter().map(|truth| (instant(truth.at), truth));
        for (at, truth) in sealed.chain(chosen) {
            let folder = env.new_folder("restored")?;
            let restored = Restored::of(headwater, &shards, &at, &folder).await?;
            let same = truth.is(bank, &restored.accounts(&shards)?);
            same.with_context(|| format!("restored at {at}"))?;
            let shapes = diary.holds(truth.at, &truth.routing, &restored);
            self.compared += shapes.with_context(|| format!("restored at {at}"))?;
            self.unmodelled += usize::from(truth.accounts.is_none());
            std::fs::remove_dir_all(&folder)?;
        }
        Ok(())
    }

    /// The results as lines of tables.
    pub fn text(&mut self) -> String {
        let checkpoints = format!(
            "| shards | checkpoints sealed | abandoned | asked → sealed: p50 | p99 | max | kills | transfers | moves | changes of collections | \
             restored exactly | of them without a model of the accounts |\n|---|---|---|---|---|---|---|---|---|---|---|---|\n\
             | {} | {} | {} | {} | {:?} | {} | {} | {} | {} instants, {} collections | {} |\n",
            self.plan.shards,
            self.seen.sealed.len(),
            self.seen.expired.len(),
            shares(&mut self.seen.took),
            self.kills,
            self.transfers,
            self.moves,
            self.changes,
            self.seen.sealed.len() + self.seen.points_in_time.len(),
            self.compared,
            self.unmodelled,
        );
        let stall = format!(
            "\n| a write at the source, majority | writes | p50 | p99 | max |\n|---|---|---|---|---|\n\
             | while a checkpoint is open | {} | {} |\n| while none is | {} | {} |\n",
            self.during.len(),
            shares(&mut self.during),
            self.outside.len(),
            shares(&mut self.outside),
        );
        checkpoints + &stall
    }
}
