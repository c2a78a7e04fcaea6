//! Three daemons, upgraded one after the other under load.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::Instant;

use super::plan::{self, Build, DAEMONS, End, Step};
use super::restoring::Restoring;
use super::tally::{Event, Tally};
use super::{builds::Builds, level, protect, refusal};
use crate::environment::TestEnvironment;
use crate::filler_data::{self, Churn};
use crate::replica_set::{ReplicaSet, ReplicaSetSpec};
use crate::three_daemons::ThreeDaemons;
use crate::verification;
use crate::workload::{Workload, WorkloadSpec};

/// An upgrade in progress.
#[derive(Debug)]
pub struct Rolling<'a> {
    pub(super) env: &'a TestEnvironment,
    pub(super) binaries: &'a Builds,
    pub(super) source: ReplicaSet,
    pub(super) trio: ThreeDaemons,
    /// The build of each daemon.
    pub(super) builds: [Build; DAEMONS],
    /// The restore that must continue after its daemon has ended.
    pub(super) restoring: Option<Restoring>,
    /// How often the control state was changed by commands.
    pub(super) orders: usize,
    points_in_time: Vec<RecordedPointInTime>,
    promised: Option<Promised>,
    /// The cluster's feature level before the first upgrade.
    level: u64,
    tally: Tally,
}

/// An instant that is restored at the end.
#[derive(Clone, Copy, Debug)]
struct RecordedPointInTime {
    at: Ts,
    upgraded: usize,
}

/// A range that was offered for restores, and must be offered from then on.
#[derive(Clone, Debug, PartialEq)]
struct Promised {
    incarnation: u64,
    from: (u64, u64),
    snapshots: BTreeSet<String>,
}

impl Promised {
    /// The range that a timeline offers; `None` if it has a gap or damage.
    fn by(timeline: &Value) -> Option<Promised> {
        let [range] = timeline["ranges"].as_array()?.as_slice() else {
            return None;
        };
        let snapshots = timeline["snapshots"].as_array()?;
        let complete = snapshots.iter().filter(|snapshot| snapshot["complete"] == true);
        let is_whole = complete.clone().all(|snapshot| snapshot["damaged"].is_null());
        is_whole.then_some(Promised {
            incarnation: range["incarnation"].as_u64()?,
            from: verification::position(range.pointer("/range/from")?)?,
            snapshots: complete
                .filter_map(|snapshot| Some(snapshot["id"].as_str()?.to_owned()))
                .collect(),
        })
    }

    /// Whether everything in `earlier` is still offered.
    fn keeps(&self, earlier: &Promised) -> bool {
        self.incarnation == earlier.incarnation
            && self.from <= earlier.from
            && self.snapshots.is_superset(&earlier.snapshots)
    }
}

/// Runs the upgrade whose steps are drawn from `seed`.
pub async fn run(env: &TestEnvironment, binaries: &Builds, seed: u64) -> Result<Tally> {
    let mut random = SmallRng::seed_from_u64(seed);
    let steps = plan::draw(&mut random);
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    filler_data::fill(source.client(), 4000, 12_000).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(seed).rate(60)).await?;
    let churn = Churn::start(source.client(), seed, Duration::from_millis(100));
    let encrypted = random.random();
    eprintln!(
        "the deployment is {}",
        if encrypted { "encrypted" } else { "not encrypted" }
    );
    let headwater = binaries.old_headwater(env).await?;
    let mut trio = ThreeDaemons::start(headwater, DAEMONS).await?;
    protect(trio.commands(), &source, encrypted).await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;
    let level = level::level(&trio, binaries, 0).await?;
    let mut rolling = Rolling {
        level,
        env,
        binaries,
        source,
        trio,
        builds: [Build::Old; DAEMONS],
        restoring: None,
        orders: 0,
        points_in_time: Vec::new(),
        promised: None,
        tally: Tally::default(),
    };
    let began = Instant::now();
    for (number, step) in steps.iter().enumerate() {
        let at = began.elapsed().as_secs();
        eprintln!(
            "{at:4} s  {:?}  step {} of {}: {step:?}",
            rolling.builds,
            number + 1,
            steps.len()
        );
        let done = rolling.take(*step, &mut random).await;
        done.with_context(|| format!("step {}, {step:?}, with {:?}", number + 1, rolling.builds))?;
        rolling.keeps_its_promises().await?;
    }
    let done = workload.report().total();
    workload.reach(done + 100).await?;
    churn.stop().await?;
    workload.stop().await?;
    rolling.prove(&mut random).await?;
    Ok(rolling.tally)
}

impl Rolling<'_> {
    fn upgraded(&self) -> usize {
        self.builds.iter().filter(|build| **build == Build::New).count()
    }

    fn count(&mut self, event: Event) {
        self.tally.count(event, self.upgraded());
    }

    async fn take(&mut self, step: Step, random: &mut SmallRng) -> Result<()> {
        match step {
            Step::Upgrade { daemon, end, restoring } => {
                if restoring {
                    self.hand_to(daemon).await?;
                    self.begin_restore().await?;
                }
                self.upgrade(daemon, end, restoring).await?;
                self.waits_for_the_others(daemon).await?;
                self.count(Event::DaemonUpgraded);
                self.finish_restore().await
            }
            Step::UpgradeAgent => {
                self.trio.agent(0)?.kill()?;
                self.trio.upgrade_agents(&self.binaries.new);
                self.trio.start_agent(0)?;
                self.count(Event::AgentUpgraded);
                self.catches_up().await
            }
            Step::UpgradeCommands => {
                self.trio.upgrade_commands(&self.binaries.new);
                self.count(Event::CommandsUpgraded);
                Ok(())
            }
            Step::Move { to, end, restoring } => {
                let owner = self.trio.owner().await?;
                if self.builds[owner] == to {
                    self.move_to(to.other(), End::Stopped).await?;
                    self.count(Event::HandedOverTo(to.other()));
                }
                if restoring {
                    self.begin_restore().await?;
                }
                self.move_to(to, end).await?;
                self.count(match end {
                    End::Stopped => Event::HandedOverTo(to),
                    End::Killed => Event::TakenOverBy(to),
                });
                self.finish_restore().await
            }
            Step::Orders(build) => {
                self.let_lead(build).await?;
                self.give_orders().await?;
                self.count(Event::OrdersUnder(build));
                Ok(())
            }
            Step::Kill(daemon) => {
                self.trio.daemon(daemon)?.kill()?;
                self.trio.start_daemon(daemon).await?;
                self.trio.until_whole().await?;
                self.count(Event::Killed);
                self.catches_up().await
            }
            Step::Snapshot => {
                self.trio.until_snapshot_taken().await?;
                self.count(Event::Snapshot);
                Ok(())
            }
            Step::RecordInstant => {
                let at = self.source.mark("to be restored").await?;
                self.trio.until_applied(at).await?;
                let upgraded = self.upgraded();
                self.points_in_time.push(RecordedPointInTime { at, upgraded });
                Ok(())
            }
            Step::Restore => {
                let instant = self.points_in_time[random.random_range(0..self.points_in_time.len())];
                verification::all_come_back(self.env, self.trio.commands(), &self.source, &[instant.at]).await?;
                self.count(Event::RestoredMeanwhile);
                Ok(())
            }
        }
    }

    async fn upgrade(&mut self, daemon: usize, end: End, owns: bool) -> Result<()> {
        match end {
            End::Stopped => {
                let status = self.trio.daemon(daemon)?.stop().await?;
                ensure!(
                    status.success(),
                    "daemon {daemon} ended with {status}\n{}",
                    self.trio.logs()
                );
            }
            End::Killed => self.trio.daemon(daemon)?.kill()?,
        }
        if owns {
            self.trio.until_moved_from(daemon).await?;
            self.require_restoring().await?;
        }
        self.trio.upgrade_daemon(daemon, &self.binaries.new)?;
        self.builds[daemon] = Build::New;
        self.trio.start_daemon(daemon).await?;
        self.trio.until_whole().await?;
        self.catches_up().await
    }

    /// Checks that upgraded daemons report for which others they wait, and use no new formats before the last one is
    /// upgraded.
    async fn waits_for_the_others(&mut self, asked: usize) -> Result<()> {
        let old: Vec<usize> = (0..DAEMONS).filter(|n| self.builds[*n] == Build::Old).collect();
        if !old.is_empty() {
            level::until_waiting_for(&self.trio, self.binaries, (asked, self.level), &old).await?;
            if self.level < 5 {
                for daemon in [asked, old[0]] {
                    level::rejects_verified_restores(&self.trio, self.binaries, daemon).await?;
                }
            }
            return Ok(());
        }
        let risen = level::until_complete(&self.trio, self.binaries, asked).await?;
        ensure!(
            risen > self.level,
            "all daemons are upgraded, and the level stays {risen}"
        );
        Ok(())
    }

    async fn begin_restore(&mut self) -> Result<()> {
        let at = self.points_in_time.last().context("no instant was recorded yet")?.at;
        self.restoring = Some(Restoring::begin(self.env, &self.trio, at).await?);
        Ok(())
    }

    async fn finish_restore(&mut self) -> Result<()> {
        if let Some(restoring) = self.restoring.take() {
            restoring.finish(self.env, &self.trio, &self.source).await?;
            self.count(Event::RestoreWentOn);
        }
        Ok(())
    }

    /// Checks that the oplog has no gap and a single incarnation, and that no complete snapshot is missing.
    async fn keeps_its_promises(&mut self) -> Result<()> {
        let earlier = self.promised.take();
        // A daemon that has just started may answer from a slightly older state.
        let kept = |timeline: &Value| {
            let now = Promised::by(timeline)?;
            earlier.as_ref().is_none_or(|earlier| now.keeps(earlier)).then_some(now)
        };
        let now = self
            .trio
            .until("all that was restorable", &["timeline", "default"], kept);
        self.promised = Some(now.await.with_context(|| format!("there was {earlier:?}"))?);
        self.trio.require_running()
    }

    async fn prove(&mut self, random: &mut SmallRng) -> Result<()> {
        self.trio.comes_back(self.env, &self.source).await?;
        let commands = self.trio.commands();
        for instant in &self.points_in_time {
            verification::all_come_back(self.env, commands, &self.source, &[instant.at]).await?;
            self.tally.count(Event::Equal, instant.upgraded);
        }
        let snapshots = commands.json(&["snapshot", "list", "default"]).await?;
        let snapshots = snapshots.as_array().context("no list of snapshots")?;
        // Any of the snapshots, whichever build took it.
        let snapshot = &snapshots[random.random_range(0..snapshots.len())];
        let id = snapshot["id"].as_str().context("a snapshot without an id")?;
        let at = verification::instant_of(snapshot).context("a snapshot without an instant")?;
        let target = verification::restored(self.env, commands, &format!("snapshot:{id}")).await?;
        verification::equals_past(self.env, &self.source, at, target.client()).await?;
        // Reads and verifies every object that a snapshot or the oplog needs.
        let checked = commands.json(&["check", "default", "--data"]).await;
        checked.with_context(|| self.trio.logs())?;
        refusal::old_build_is_refused(&mut self.trio, self.binaries, random.random_range(0..DAEMONS)).await?;
        self.tally.count(Event::OldRefused, DAEMONS);
        self.catches_up().await
    }
}
