//! Kills processes in certain phases with SIGKILL. Each kill waits for the log line that begins a phase. It counts only if
//! the line that ends the phase was not logged before the process died. Afterwards a restore must equal the source, also at
//! earlier instants.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use headwater_tests::daemon_logs::VERBOSE_LOG;
use headwater_tests::filler_data::{self, Churn};
use headwater_tests::verification::{
    comes_back, compare, equals_past, instants_come_back, restored, until_complete, until_stored,
};
use headwater_tests::{
    Headwater, LogWatch, ReplicaSet, ReplicaSetSpec, SlowLink, TestEnvironment, Workload, WorkloadSpec,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::setup::fail_point::FailPoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Daemon,
    Agent,
    /// A quickstart: daemon and agent in one process.
    Both,
}

/// A phase in which to kill, given by the log lines at its begin and end.
#[derive(Clone, Copy, Debug)]
struct Aim {
    victim: Victim,
    begins: &'static str,
    ends: &'static str,
    /// The process is killed at most so long after the begin of the phase, in milliseconds.
    within_ms: u64,
}

impl Aim {
    /// The next attempt after a kill that came too late, since the length of a phase depends on the machine.
    const fn sooner(self) -> Aim {
        Aim {
            within_ms: self.within_ms / 2,
            ..self
        }
    }
}

const fn aim(victim: Victim, begins: &'static str, ends: &'static str, within_ms: u64) -> Aim {
    Aim {
        victim,
        begins,
        ends,
        within_ms,
    }
}

/// The processes of a test, and the random choice of the time of each kill.
struct Stage<'a> {
    headwater: Headwater,
    source: &'a ReplicaSet,
    random: SmallRng,
}

impl<'a> Stage<'a> {
    /// A daemon that flushes after every mebibyte, and logs every step.
    fn new(env: &TestEnvironment, source: &'a ReplicaSet, seed: u64) -> Result<Stage<'a>> {
        let headwater = env
            .headwater()?
            .with_env("HEADWATER_HEAD_MEMTABLE_BUDGET", "1MiB")
            .with_env("HEADWATER_LOG", VERBOSE_LOG);
        Ok(Stage {
            headwater,
            source,
            random: SmallRng::seed_from_u64(seed),
        })
    }

    fn watch(&self) -> Result<LogWatch> {
        LogWatch::from_now(&self.headwater.log("daemon"))
    }

    /// Begins an initial sync, with daemon and agent in separate processes or in one.
    async fn begin(&mut self, as_one: bool) -> Result<()> {
        let uri = self.source.uri();
        if as_one {
            return self.headwater.start_quickstart(&uri, "default").await;
        }
        self.headwater.start_daemon().await?;
        let add = ["deployment", "add", "default", "--uri", &uri];
        self.headwater.json(&add).await?;
        self.headwater.start_agent().await
    }

    /// Waits for the phase, kills the process in it, and restarts it. Returns whether the kill was within the phase.
    async fn strike(&mut self, watch: &mut LogWatch, aim: Aim) -> Result<bool> {
        let hit = self.kill(watch, aim).await?;
        self.restart(aim.victim).await?;
        Ok(hit)
    }

    /// Like [`Stage::strike`], without the restart.
    async fn kill(&mut self, watch: &mut LogWatch, aim: Aim) -> Result<bool> {
        watch.until_logged(aim.begins).await?;
        tokio::time::sleep(Duration::from_millis(self.random.random_range(0..=aim.within_ms))).await;
        match aim.victim {
            Victim::Daemon | Victim::Both => self.headwater.daemon()?.kill()?,
            Victim::Agent => self.headwater.agent()?.kill()?,
        }
        let hit = watch.is_between(aim.begins, aim.ends)?;
        let outcome = if hit { "hit" } else { "too late" };
        eprintln!("{:?} killed after {:?}: {outcome}", aim.victim, aim.begins);
        Ok(hit)
    }

    async fn restart(&mut self, victim: Victim) -> Result<()> {
        match victim {
            Victim::Daemon => self.headwater.start_daemon().await,
            Victim::Agent => self.headwater.start_agent().await,
            Victim::Both => self.headwater.start_quickstart(&self.source.uri(), "default").await,
        }
    }

    /// Kills during initial syncs, until each phase was hit once. `watch` began before the first of them.
    async fn strike_first_copies(&mut self, mut watch: LogWatch, mut aims: Vec<Aim>) -> Result<()> {
        for round in 0..12 {
            if round > 0 {
                watch = self.watch()?;
                self.headwater.json(&["deployment", "resync", "default"]).await?;
            }
            let mut missed = Vec::new();
            for aim in aims {
                if !self.strike(&mut watch, aim).await? {
                    missed.push(aim.sooner());
                }
            }
            until_complete(&self.headwater).await?;
            aims = missed;
            if aims.is_empty() {
                return Ok(());
            }
        }
        anyhow::bail!("never hit: {aims:?}")
    }

    /// Kills after the initial sync, until the phase was hit as often as wanted, and at least once.
    async fn strike_routine(&mut self, mut aim: Aim, wanted: u32) -> Result<()> {
        let mut hits = 0;
        // Some phases last less than a millisecond, so most kills come too late.
        for _ in 0..40 {
            let mut watch = self.watch()?;
            if aim.begins.starts_with("image") {
                self.headwater.json(&["snapshot", "take", "default"]).await?;
            }
            if self.strike(&mut watch, aim).await? {
                hits += 1;
            } else {
                aim = aim.sooner();
            }
            if hits == wanted {
                break;
            }
        }
        ensure!(hits >= 1, "{aim:?} was never hit");
        Ok(())
    }

    /// Restores the present state of the source to a server, and kills during that. A slow proxy spreads the kills over
    /// the documents. The restore must continue each time, and the result must equal the source.
    async fn strike_restore(&mut self, env: &TestEnvironment, at: Ts, victim: Victim) -> Result<()> {
        let spec = ReplicaSetSpec::single().not_replayable();
        let target = env.replica_set(spec).await?;
        let way = SlowLink::to(target.member(0).port()).await?;
        let mut watch = self.watch()?;
        let (at, uri) = (at.to_string(), way.uri());
        let what = [
            "restore",
            "default",
            "--at",
            &at,
            "--to-uri",
            &uri,
            "--with-users",
            "--verify",
            "--yes",
        ];
        // The restore cannot end before the last kill.
        let collection = format!("{}.c0", filler_data::DATABASE);
        let index_build = FailPoint::block(target.client(), "createIndexes", &collection).await?;
        let progress_file = env.path().join("restore.txt");
        let mut progress = LogWatch::from_now(&progress_file)?;
        let follower = tokio::process::Command::from(self.headwater.command(what))
            .kill_on_drop(true)
            .stdout(std::process::Stdio::piped())
            .stderr(std::fs::File::create(&progress_file)?)
            .spawn()?;

        // Only a command that knows the number of its restore can follow it through a kill.
        progress.until_logged(" %").await?;
        let first = aim(victim, "restore step=", "restore ended", 20);
        ensure!(
            self.strike(&mut watch, first).await?,
            "the restore ended before {first:?}"
        );

        // The watch goes on, since a late kill leaves a cursor beyond the next count.
        for (begins, within_ms) in [
            ("restore step=documents documents=1", 200),
            ("restore step=documents", 400),
        ] {
            let aim = aim(victim, begins, "restore ended", within_ms);
            ensure!(self.kill(&mut watch, aim).await?, "the restore ended before {aim:?}");
            watch = self.watch()?;
            self.restart(victim).await?;
        }

        let last = aim(victim, "restore step=indexes", "restore ended", 5);
        ensure!(self.kill(&mut watch, last).await?, "the restore ended before {last:?}");
        index_build.clear().await?;
        watch = self.watch()?;
        self.restart(victim).await?;

        let followed = follower.wait_with_output().await?;
        let said = progress.seen()?;
        ensure!(
            followed.status.success(),
            "{said}\n{}",
            self.headwater.log_tail("daemon")
        );
        ensure!(
            watch.seen()?.contains("restore ended"),
            "the restore ended before its last daemon was killed"
        );
        let log = std::fs::read_to_string(self.headwater.log("daemon"))?;
        let resumed = log.rsplit("restore continues").next().unwrap_or_default();
        let first_reported = resumed.lines().find(|line| line.contains("restore step=documents"));
        ensure!(
            first_reported.is_none_or(|line| !line.contains("documents=0 ")),
            "it began from the beginning: {first_reported:?}"
        );
        compare(self.source.client(), target.client(), "the restore that was killed").await
    }
}

async fn source_with_ballast(env: &TestEnvironment) -> Result<ReplicaSet> {
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    filler_data::fill(source.client(), 4000, 12_000).await?;
    Ok(source)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_initial_sync_survives_a_kill_in_each_of_its_phases() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source_with_ballast(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(7).rate(100)).await?;
    let churn = Churn::start(source.client(), 7, Duration::from_millis(4));
    let mut stage = Stage::new(&env, &source, 7)?;
    let watch = stage.watch()?;
    stage.begin(false).await?;
    let applying = ("initial sync: applying oplog", "initial sync: fetching");
    let aims = vec![
        aim(
            Victim::Daemon,
            "initial sync: transferring",
            "initial sync: building",
            300,
        ),
        aim(
            Victim::Agent,
            "initial sync: transferring",
            "initial sync: building",
            500,
        ),
        aim(Victim::Daemon, "initial sync: building", applying.0, 250),
        aim(Victim::Daemon, applying.0, applying.1, 80),
        aim(Victim::Agent, applying.0, applying.1, 80),
        aim(Victim::Daemon, "initial sync: validating", "initial sync: complete", 60),
    ];
    stage.strike_first_copies(watch, aims).await?;
    // There must be enough entries to draw instants from.
    workload.reach(workload.report().total() + 300).await?;
    churn.stop().await?;
    workload.stop().await?;
    comes_back(&env, &stage.headwater, &source).await?;
    instants_come_back(&env, &stage.headwater, &source, &mut stage.random, 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes; the gate loses an owner in these phases"]
async fn routine_operation_survives_kills_in_tail_flush_compaction_and_snapshot() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source_with_ballast(&env).await?;
    let mut stage = Stage::new(&env, &source, 8)?;
    stage.begin(false).await?;
    until_complete(&stage.headwater).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(8).rate(100)).await?;
    let churn = Churn::start(source.client(), 8, Duration::from_millis(2));
    let mut middle = None;
    for aim in [
        aim(Victim::Daemon, "oplog slice arrived", "oplog slice stored", 1),
        aim(Victim::Agent, "oplog slice arrived", "oplog slice stored", 1),
        aim(Victim::Daemon, "flush begins", "flush ended", 6),
        aim(Victim::Daemon, "compaction begins", "compaction ended", 1),
        aim(Victim::Daemon, "image begins", "image ended", 10),
    ] {
        stage.strike_routine(aim, 2).await?;
        if aim.begins.starts_with("flush") {
            middle = Some(source.mark("middle").await?);
        }
    }
    stage.headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    churn.stop().await?;
    workload.stop().await?;
    comes_back(&env, &stage.headwater, &source).await?;
    let middle = middle.context("no instant in the middle")?;
    let target = restored(&env, &stage.headwater, &middle.to_string()).await?;
    equals_past(&env, &source, middle, target.client()).await?;
    instants_come_back(&env, &stage.headwater, &source, &mut stage.random, 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_a_server_goes_on_after_its_daemon_was_killed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source_with_ballast(&env).await?;
    let mut stage = Stage::new(&env, &source, 9)?;
    stage.begin(false).await?;
    until_complete(&stage.headwater).await?;
    // The restore needs oplog to apply to the image that it starts from.
    let workload = Workload::start(&source, WorkloadSpec::seeded(9).without_ddl()).await?;
    workload.reach(800).await?;
    workload.stop().await?;
    let end = source.mark("end").await?;
    until_stored(&stage.headwater, end).await?;
    stage.strike_restore(&env, end, Victim::Daemon).await
}

/// With both processes dead, only durable data are left.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over two minutes; the gate kills each process alone in chosen phases"]
async fn daemon_and_agent_killed_at_once_in_every_phase_lose_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source_with_ballast(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(10).rate(100)).await?;
    let churn = Churn::start(source.client(), 10, Duration::from_millis(4));
    let mut stage = Stage::new(&env, &source, 10)?;
    let watch = stage.watch()?;
    stage.begin(true).await?;
    let both = |begins, ends, within_ms| aim(Victim::Both, begins, ends, within_ms);
    let aims = vec![
        both("initial sync: transferring", "initial sync: building", 300),
        both("initial sync: building", "initial sync: applying oplog", 250),
        both("initial sync: applying oplog", "initial sync: fetching", 80),
        both("initial sync: validating", "initial sync: complete", 60),
    ];
    stage.strike_first_copies(watch, aims).await?;
    for aim in [
        both("oplog slice arrived", "oplog slice stored", 1),
        both("flush begins", "flush ended", 6),
        both("compaction begins", "compaction ended", 1),
        both("image begins", "image ended", 10),
    ] {
        stage.strike_routine(aim, 1).await?;
    }
    churn.stop().await?;
    workload.stop().await?;
    let end = source.mark("end").await?;
    until_stored(&stage.headwater, end).await?;
    stage.strike_restore(&env, end, Victim::Both).await?;
    instants_come_back(&env, &stage.headwater, &source, &mut stage.random, 3).await
}
