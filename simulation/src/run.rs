//! Runs one seed: first with faults, to test that nothing wrong happens (safety), then without, to test that everything is
//! finished (liveness), and at last with faults that stay, to test that the backup advances or somebody is told.

use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use headwater_model::{Incarnation, ReplicaSetId};
use headwater_protocol::admin::{At, Phase, Status, Timeline};
use tokio::runtime::{Builder, RngSeed};
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::mongo::Shared;
use crate::mongo::set::{self, Role};
use crate::mutants::{self, Mutant};
use crate::oracle::window::BrokenOffer;
use crate::oracle::{Violation, chain, raft};
use crate::scenario::{Draw, Mode};
use crate::trace::RunSummary;
use crate::world::World;
use crate::{
    alarm, bit_rot, calendar, chaos, clock_jump, cluster_restores, copy, divergence, drill, entropy, failover, follow,
    lasting, many_shards, members, mixture, mutants_active, optional_actors, rare_moments, set_back, skew, store_drill,
    task_faults, thresholds, time, trace, trash, user_actions,
};

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How many faults there are.
    pub mode: Mode,
    /// Prints the description of the world, and every line of the trace.
    pub print: bool,
    /// The mutant to activate.
    pub mutant: Option<Mutant>,
    /// The drill that runs in place of the usual phases.
    pub drill: Option<Drill>,
}

/// A fixed story in the world of a seed.
#[derive(Clone, Copy, Debug)]
pub enum Drill {
    /// See [`drill`].
    Ransom,
    /// See [`divergence`].
    Divergence,
    /// See [`store_drill`].
    Store,
    /// See [`store_drill::fail_slowly`].
    Uploads,
    /// See [`store_drill::begin_by_half`].
    HalfBegun,
    /// See [`store_drill::rot_the_past`].
    OldDamage,
    /// See [`trash::drill`].
    Trash,
    /// See [`clock_jump`].
    ClockJump,
    /// See [`copy`].
    Copy,
    /// See [`skew`].
    Skew,
    /// See [`follow`].
    Loss,
    /// See [`alarm`].
    Alarm,
    /// See [`rare_moments`].
    RareMoments,
    /// See [`optional_actors`].
    OptionalActors,
    /// See [`task_faults`].
    Tasks,
    /// See [`failover`].
    Failover,
    /// See [`many_shards`].
    ManyShards,
    /// See [`set_back`].
    SetBack,
    /// So many days of [`calendar`].
    Days(u32),
    /// The same, and no cost may grow.
    Costs(u32),
    /// So many days of a quiet source, whose erased documents must leave the stores.
    Erasure(u32),
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The command that repeats this run.
    pub command: String,
    /// The violated invariant, as text.
    pub violation: Option<String>,
    /// The virtual duration, in milliseconds.
    pub virtual_ms: u64,
    /// The trace.
    pub summary: RunSummary,
    /// Number of restores that were checked.
    pub restores: u64,
}

/// Without faults, the world must become idle within this time, or something is stuck. It is longer than every back-off and
/// timeout.
pub(crate) const LIVENESS: Duration = Duration::from_secs(900);
/// Number of instants that are restored at the end.
const SAMPLES: u32 = 8;
/// Number of checkpoints that are restored at the end.
const CHECKPOINTS: usize = 4;

/// Runs a seed on a new thread, so that worlds do not share thread-locals.
pub fn run(seed: u64, options: Options) -> Outcome {
    hook();
    let thread = std::thread::Builder::new()
        .name(format!("seed {seed}"))
        .stack_size(16 << 20)
        .spawn(move || here(seed, options));
    match thread.map(std::thread::JoinHandle::join) {
        Ok(Ok(outcome)) => outcome,
        _ => Outcome {
            seed,
            command: command(seed, &options),
            violation: Some("the simulation itself panicked".to_owned()),
            virtual_ms: 0,
            summary: RunSummary::default(),
            restores: 0,
        },
    }
}

/// Collects panics of simulating threads. Tokio and production code catch them, so they would go unnoticed.
fn hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !trace::panicked(&panic.to_string()) {
                before(panic);
            }
        }));
    });
}

fn command(seed: u64, options: &Options) -> String {
    let lite = if options.mode == Mode::Lite { " --lite" } else { "" };
    let drill = match options.drill {
        Some(Drill::Ransom) => " --drill",
        Some(Drill::Divergence) => " --diverge",
        Some(Drill::Trash) => " --trash",
        Some(Drill::ClockJump) => " --clock-jump",
        Some(Drill::Copy) => " --copy",
        Some(Drill::Skew) => " --skew",
        Some(Drill::Loss) => " --loss",
        Some(Drill::Alarm) => " --alarm",
        Some(Drill::Store) => " --store",
        Some(Drill::HalfBegun) => " --half-begun",
        Some(Drill::OldDamage) => " --old-damage",
        Some(Drill::Uploads) => " --uploads",
        Some(Drill::RareMoments) => " --rare-moments",
        Some(Drill::OptionalActors) => " --optional-actors",
        Some(Drill::Tasks) => " --tasks",
        Some(Drill::Failover) => " --failover",
        Some(Drill::ManyShards) => " --many-shards",
        Some(Drill::SetBack) => " --set-back",
        Some(Drill::Days(days)) => &format!(" --days {days}"),
        Some(Drill::Costs(days)) => &format!(" --costs {days}"),
        Some(Drill::Erasure(days)) => &format!(" --erasure {days}"),
        None => "",
    };
    let plant = options.mutant.map_or(String::new(), |bug| format!(" --plant {bug:?}"));
    format!("cargo run -p simulation -- --seed {seed}{lite}{drill}{plant} --trace")
}

fn here(seed: u64, options: Options) -> Outcome {
    entropy::simulate(seed);
    trace::begin(options.print);
    mutants::plant(options.mutant);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build();
    let (violation, virtual_ms) = match runtime {
        Ok(runtime) => {
            let local = LocalSet::new();
            let ended =
                tracing::subscriber::with_default(trace::Log, || local.block_on(&runtime, whole(seed, options)));
            drop(local);
            ended
        }
        Err(error) => (Some(format!("no runtime: {error}")), 0),
    };
    time::end();
    mutants::plant(None);
    let summary = trace::end();
    let panic = summary
        .panics
        .first()
        .map(|panic| Violation::Panic(panic.clone()).to_string());
    Outcome {
        seed,
        command: command(seed, &options),
        violation: violation.or(panic),
        virtual_ms,
        restores: summary.marks.get("restore checked").copied().unwrap_or(0),
        summary,
    }
}

async fn whole(seed: u64, options: Options) -> (Option<String>, u64) {
    time::begin();
    // Scripted scenarios count on the usual values.
    if options.drill.is_none() && options.mode == Mode::Swarm {
        thresholds::lower(seed);
    }
    let mut draw = Draw::of(seed, options.mode);
    match options.drill {
        Some(Drill::Ransom) => drill::adapt(&mut draw),
        Some(Drill::Divergence) => divergence::adapt(&mut draw),
        Some(Drill::Store | Drill::Uploads | Drill::HalfBegun | Drill::OldDamage) => store_drill::adapt(&mut draw),
        Some(Drill::Trash) => trash::adapt(&mut draw),
        Some(Drill::ClockJump) => clock_jump::adapt(&mut draw),
        Some(Drill::Copy) => copy::adapt(&mut draw),
        Some(Drill::Skew) => skew::adapt(&mut draw),
        Some(Drill::Loss) => follow::adapt_to_loss(&mut draw),
        Some(Drill::Alarm) => alarm::adapt(&mut draw),
        Some(Drill::RareMoments) => rare_moments::adapt(&mut draw),
        Some(Drill::OptionalActors) => optional_actors::adapt(&mut draw),
        Some(Drill::Tasks) => task_faults::adapt(&mut draw),
        Some(Drill::Failover) => failover::adapt(&mut draw),
        Some(Drill::ManyShards) => many_shards::adapt(&mut draw),
        Some(Drill::SetBack) => set_back::adapt(&mut draw),
        Some(Drill::Days(_)) => calendar::adapt(&mut draw, calendar::Aim::Promises),
        Some(Drill::Costs(_)) => calendar::adapt(&mut draw, calendar::Aim::Costs),
        Some(Drill::Erasure(_)) => crate::erasure::adapt(&mut draw),
        None if options.mode == Mode::Swarm => mixture::adapt(&mut draw),
        None => {}
    }
    if options.print {
        println!("{draw:#?}");
    }
    trace::line(&format!("{draw:?}"));
    let world = Rc::new(World::begin(draw));
    let outcome = match options.drill {
        Some(Drill::Ransom) => drill::ransom(&world).await.map_or(Ok(()), Err),
        Some(Drill::Divergence) => divergence::drill(&world).await,
        Some(Drill::Store) => store_drill::drill(&world).await,
        Some(Drill::Uploads) => store_drill::fail_slowly(&world).await,
        Some(Drill::HalfBegun) => store_drill::begin_by_half(&world).await,
        Some(Drill::OldDamage) => store_drill::rot_the_past(&world).await,
        Some(Drill::Trash) => trash::drill(&world).await,
        Some(Drill::ClockJump) => clock_jump::drill(&world).await,
        Some(Drill::Copy) => copy::drill(&world).await,
        Some(Drill::Skew) => skew::drill(&world).await,
        Some(Drill::Loss) => follow::drill_loss(&world).await,
        Some(Drill::Alarm) => alarm::drill(&world).await,
        Some(Drill::RareMoments) => rare_moments::drill(&world).await,
        Some(Drill::OptionalActors) => optional_actors::drill(&world).await,
        Some(Drill::Tasks) => task_faults::drill(&world).await,
        Some(Drill::Failover) => failover::drill(&world).await,
        Some(Drill::ManyShards) => many_shards::drill(&world).await,
        Some(Drill::SetBack) => set_back::drill(&world).await,
        Some(Drill::Days(days)) => calendar::drill(&world, days, calendar::Aim::Promises).await,
        Some(Drill::Costs(days)) => calendar::drill(&world, days, calendar::Aim::Costs).await,
        Some(Drill::Erasure(days)) => crate::erasure::drill(&world, days).await,
        None => phases(&world).await,
    };
    let violation = world.parts.oracle.violation().or(outcome.err());
    world.end();
    (violation.map(|violation| violation.to_string()), time::elapsed_ms())
}

async fn phases(world: &Rc<World>) -> Result<(), Violation> {
    mixture::through_faults(world).await?;
    rest(world).await?;
    world.parts.oracle.violation().map_or(Ok(()), Err)?;
    lasting::run(world).await
}

/// Protects the source during the faults of the seed, and waits until the backup has caught up after them.
pub(crate) async fn through_faults(world: &Rc<World>) -> Option<Violation> {
    let oracle = world.parts.oracle.clone();
    let protecting = world.clone();
    crate::process::spawn(async move { user_actions::protect(&protecting).await });
    chaos::start_faults(world);
    mutants_active::start_mutants(world);
    for _ in 0..world.parts.draw.safety_s {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if let Some(violation) = oracle.violation() {
            return Some(violation);
        }
    }
    world.heal();
    converge(world).await
}

/// Waits until the backup has caught up with the source.
pub(crate) async fn converge(world: &World) -> Option<Violation> {
    converge_despite(world, None).await
}

/// The same while the status may name a problem with this text.
pub(crate) async fn converge_despite(world: &World, expected: Option<&str>) -> Option<Violation> {
    let (began, mut turns) = (Instant::now(), 0_u32);
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if world.parts.oracle.violation().is_some() {
            return None;
        }
        let why = match lacks(world, expected).await {
            None => return None,
            Some(why) => why,
        };
        turns += 1;
        if world.was_stopped.get() && turns % 100 == 0 {
            user_actions::start_again(world).await;
        }
        if began.elapsed() > LIVENESS {
            return Some(Violation::Stuck(LIVENESS.as_secs(), why));
        }
    }
}

/// What is still unfinished; `None` when everything is done.
async fn lacks(world: &World, expected: Option<&str>) -> Option<String> {
    if !world.is_protected.get() {
        return Some("the request to protect the source is not answered".to_owned());
    }
    let Some(status) = user_actions::status(world, 0).await else {
        return Some("no daemon answers".to_owned());
    };
    match members::view(world).await {
        None => return Some("the cluster has no leader".to_owned()),
        Some(view) => {
            if let Some(lack) = members::lacks(world, &view) {
                return Some(lack);
            }
        }
    }
    if let Some(cluster) = &world.cluster
        && !cluster.borrow().is_idle()
    {
        return Some("transfers or migrations of the source are not complete".to_owned());
    }
    let mut sets = world.parts.sets().into_iter();
    sets.find_map(|(id, source)| lags(&status, &id, &source, expected))
}

/// What the backup of a replica set still lacks.
fn lags(status: &Status, id: &ReplicaSetId, source: &Shared, expected: Option<&str>) -> Option<String> {
    let Some(set) = status.replica_sets.iter().find(|set| set.name == *id) else {
        return Some(format!("{id} is not known: {:?}", status.alerts));
    };
    let newest = {
        let source = set::lock(source);
        // A checkpoint would never be sealed.
        let is_open = source.oplog.open(source.oplog.count()).next().is_some();
        if source.role != Role::Plain && is_open {
            return Some(format!(
                "a transaction of {id} is neither committed nor aborted at the source"
            ));
        }
        source.oplog.position(source.oplog.count()).ts.into()
    };
    if let Some(problem) = &set.problem
        && !expected.is_some_and(|text| problem.contains(text))
    {
        return Some(format!("there is a problem: {problem}"));
    }
    if set.phase != Phase::Complete {
        return Some(format!("the phase is {}", set.phase.text()));
    }
    // The source writes no-ops all the time, so the backup may be one entry behind.
    let behind = |at: Option<headwater_protocol::admin::Position>| at.is_none_or(|at| at != newest);
    if behind(set.tip) || behind(set.applied) {
        return Some(format!(
            "the last stored entry {:?} and the head {:?} are not at {newest:?}",
            set.tip, set.applied
        ));
    }
    if set.last_snapshot.is_none() {
        return Some("there is no snapshot".to_owned());
    }
    None
}

/// Checks all acknowledged and offered data. The world must be idle.
pub(crate) async fn rest(world: &World) -> Result<(), Violation> {
    let oracle = &world.parts.oracle;
    trash::take_all_back(world).await;
    if world.parts.draw.short_window.is_some() {
        // Stops snapshots from expiring, and waits until those that had expired already are removed.
        user_actions::schedule(world, 30, 24).await;
        user_actions::snapshot(world, 0).await;
        tokio::time::sleep(Duration::from_secs(90)).await;
    }
    let timeline = match world.cluster {
        None => snapshot(world).await?,
        Some(_) => cluster_restores::sealed(world).await?,
    };
    for (id, source) in world.parts.sets() {
        let own = timeline.ranges.iter().filter(|range| range.replica_set == id);
        let newest = own.map(|range| range.incarnation).max();
        let Incarnation(incarnations) = newest.ok_or(BrokenOffer::Nothing)?;
        let bare = std::sync::Arc::new(oracle.store().bare());
        // An expired incarnation may leave slices behind, or get late ones. Nothing uses them.
        let kept = (1..=incarnations)
            .map(Incarnation)
            .filter(|of| !oracle.is_expired(&id, *of));
        let stored = chain::check(bare, &id, kept, &source).await?;
        oracle.acknowledged_within(&id, &stored)?;
    }
    let machines = world.daemons.iter().enumerate();
    let disks = machines.map(|(number, machine)| (number, machine.borrow()));
    // A damaged disk is refused by its daemon, so its log does not count.
    let disks = disks.filter(|(_, machine)| !machine.is_rotten());
    let disks: Vec<_> = disks.map(|(number, machine)| (number, machine.disk.clone())).collect();
    raft::check(&disks)?;
    match world.cluster {
        None => restores(world, &timeline).await,
        Some(_) => restores_of_cluster(world, &timeline).await,
    }
    if oracle.violation().is_some() {
        return Ok(());
    }
    bit_rot::check_everything(world).await?;
    bit_rot::rot(world).await
}

/// Restores some of the offered instants, and every snapshot.
async fn restores(world: &World, timeline: &Timeline) {
    let mut rng = world.parts.rng("samples");
    for _ in 0..SAMPLES {
        if let Some((set, wanted)) = user_actions::choose(world, timeline, &mut rng) {
            user_actions::restore(world, 0, &set, wanted, true).await;
        }
    }
    for snapshot in timeline.snapshots.iter().filter(|snapshot| snapshot.complete) {
        let at = At::Snapshot(snapshot.id.clone());
        user_actions::restore(world, 0, &snapshot.replica_set, at, true).await;
    }
}

/// Restores some of the offered cluster times, the newest checkpoints, and a single member.
async fn restores_of_cluster(world: &World, timeline: &Timeline) {
    let mut rng = world.parts.rng("samples");
    for _ in 0..SAMPLES / 2 {
        cluster_restores::some(world, 0, timeline, &mut rng, true).await;
    }
    cluster_restores::inside_operations(world, timeline, &mut world.parts.rng("steps")).await;
    for snapshot in cluster_restores::checkpoints(timeline).rev().take(CHECKPOINTS) {
        cluster_restores::whole(world, 0, At::Snapshot(snapshot.id.clone()), true).await;
        cluster_restores::merged(world, 0, At::Snapshot(snapshot.id.clone()), true).await;
    }
    if let Some((set, wanted)) = user_actions::choose(world, timeline, &mut rng) {
        user_actions::restore(world, 0, &set, wanted, true).await;
    }
}

/// Takes a snapshot, and returns what can be restored then.
async fn snapshot(world: &World) -> Result<Timeline, Violation> {
    let began = Instant::now();
    // Scheduled snapshots may still be in progress. Then the request is refused, and repeated.
    let asked = loop {
        match user_actions::snapshot(world, 0).await {
            Some(asked) => break asked,
            None if began.elapsed() > LIVENESS => {
                return Err(Violation::Stuck(
                    LIVENESS.as_secs(),
                    "a snapshot was refused".to_owned(),
                ));
            }
            None => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    };
    loop {
        let timeline = user_actions::timeline(world, 0).await;
        if let Some(timeline) = timeline
            && timeline
                .snapshots
                .iter()
                .any(|snapshot| snapshot.id == asked.id && snapshot.complete)
        {
            return Ok(timeline);
        }
        if began.elapsed() > LIVENESS {
            return Err(Violation::Stuck(
                LIVENESS.as_secs(),
                format!("snapshot {} is not complete", asked.id),
            ));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
