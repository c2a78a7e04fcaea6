//! Runs seeds: `simulation --seed N [--trace]`, `simulation --seeds A..B`, `simulation --fresh COUNT`.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::Range;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use clap::{ArgGroup, Parser};
use simulation::mixture;
use simulation::mongo::cluster::ClusterDraw;
use simulation::mutants::{self, Mutant};
use simulation::run::{Drill, Options, Outcome, run};
use simulation::scenario::Mode;

/// The commit of the sources, which ends in `-dirty` if they were changed. A seed is the same run only at the same commit.
static COMMIT: LazyLock<String> = LazyLock::new(|| {
    let mut git = Command::new("git");
    git.args(["describe", "--always", "--dirty", "--exclude=*"]);
    match git.current_dir(env!("CARGO_MANIFEST_DIR")).output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".to_owned(),
    }
});

/// Runs the product in simulated worlds.
#[derive(Parser)]
#[command(group = ArgGroup::new("which").required(true).multiple(true))]
struct Flags {
    /// One seed
    #[arg(long, group = "which", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// The seeds from A up to B, without B
    #[arg(long, group = "which", value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// So many new seeds
    #[arg(long, group = "which", conflicts_with_all = ["seed", "seeds"], value_name = "COUNT")]
    fresh: Option<NonZeroU64>,
    /// New seeds for so many hours
    #[arg(long, group = "which")]
    hours: Option<f64>,
    /// Seeds that run at once [default: one for each core]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// Print the trace
    #[arg(long)]
    trace: bool,
    /// Print the hash of every seed's trace
    #[arg(long)]
    hash: bool,
    /// Only the seeds with a sharded cluster
    #[arg(long)]
    sharded: bool,
    /// Only the seeds that mix features
    #[arg(long)]
    mixed: bool,
    /// Without faults
    #[arg(long)]
    lite: bool,
    /// Add a mutant: a bug that an oracle must find
    #[arg(long, value_name = "NAME", value_parser = mutant)]
    plant: Option<Mutant>,
    /// Every database is dropped, and ten days pass
    #[arg(long, group = "story")]
    drill: bool,
    /// Remove the deployment, set the clocks forward, and take it back from the trash
    #[arg(long, group = "story")]
    trash: bool,
    /// Set all clocks back and forward by months, and correct them
    #[arg(long, group = "story")]
    clock_jump: bool,
    /// Add a second copy that fails and lags, and restore from it
    #[arg(long, group = "story")]
    copy: bool,
    /// Two documents get most updates, and two deployments share a copy that rejects the deletions of one
    #[arg(long, group = "story")]
    skew: bool,
    /// A restore follows the backup, every collection is dropped during an outage, and nobody accepts that
    #[arg(long, group = "story")]
    loss: bool,
    /// Lose agents, the store and daemons, and wait for the notifications
    #[arg(long, group = "story")]
    alarm: bool,
    /// The source differs from its oplog
    #[arg(long, group = "story")]
    diverge: bool,
    /// The store hangs, fails an fsync, and loses a block
    #[arg(long, group = "story")]
    store: bool,
    /// Every upload of a pack fails after minutes
    #[arg(long, group = "story")]
    uploads: bool,
    /// The agents die between the begin of the oplog and that of the initial sync
    #[arg(long, group = "story")]
    half_begun: bool,
    /// An old snapshot and old oplog are damaged
    #[arg(long, group = "story")]
    old_damage: bool,
    /// Faults strike within an initial sync, a transaction and a change of the members
    #[arg(long, group = "story")]
    rare_moments: bool,
    /// The actors of object locks, TLS, a second copy and alert channels panic
    #[arg(long, group = "story")]
    optional_actors: bool,
    /// Streams, scans, merges and other tasks panic
    #[arg(long, group = "story")]
    tasks: bool,
    /// The owner and the streaming agent are lost, and others must continue within seconds
    #[arg(long, group = "story")]
    failover: bool,
    /// The restore of fifty shards is planned while the store takes seconds for each call
    #[arg(long, group = "story")]
    many_shards: bool,
    /// One daemon, all daemons, the store or the copy is set back, or a clone runs beside the cluster
    #[arg(long, group = "story")]
    set_back: bool,
    /// So many days pass, each with a resync, a change of settings, damage or a failover
    #[arg(long, group = "story")]
    days: Option<u32>,
    /// The same in a versioned bucket, with a retention of three months. It prints the costs of each month, which must not grow
    #[arg(long, group = "story", value_name = "DAYS")]
    costs: Option<u32>,
    /// So many days of a quiet source. Its erased documents must leave store and copy in time. It prints the bytes written
    #[arg(long, group = "story", value_name = "DAYS")]
    erasure: Option<u32>,
}

fn range(text: &str) -> Result<Range<u64>, &'static str> {
    let ends = text.split_once("..");
    let range = ends.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range
        .filter(|range| !range.is_empty())
        .ok_or("a range is A..B, with A below B")
}

fn mutant(name: &str) -> Result<Mutant, String> {
    mutants::named(name).ok_or_else(|| format!("the mutants are {:?}", mutants::ALL))
}

struct Arguments {
    from: u64,
    to: u64,
    hours: Option<f64>,
    threads: usize,
    hash: bool,
    sharded: bool,
    mixed: bool,
    options: Options,
}

fn main() -> ExitCode {
    match arguments(Flags::parse()) {
        arguments if arguments.hours.is_none() && arguments.to == arguments.from.saturating_add(1) => one(&arguments),
        arguments => many(&arguments),
    }
}

fn arguments(flags: Flags) -> Arguments {
    let seeds = flags.seed.map(|seed| seed..seed.saturating_add(1)).or(flags.seeds);
    let seeds = seeds.unwrap_or_else(|| {
        #[expect(clippy::disallowed_methods, reason = "new seeds every night")]
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // Runs that begin within one second must not share their seeds.
        let from = now.unwrap_or_default().as_micros() as u64;
        println!("from seed {from}, at commit {}", *COMMIT);
        from..flags.fresh.map_or(u64::MAX, |count| from.saturating_add(count.get()))
    });
    let drills = [
        (flags.drill, Drill::Ransom),
        (flags.diverge, Drill::Divergence),
        (flags.trash, Drill::Trash),
        (flags.clock_jump, Drill::ClockJump),
        (flags.copy, Drill::Copy),
        (flags.skew, Drill::Skew),
        (flags.loss, Drill::Loss),
        (flags.alarm, Drill::Alarm),
        (flags.store, Drill::Store),
        (flags.half_begun, Drill::HalfBegun),
        (flags.old_damage, Drill::OldDamage),
        (flags.rare_moments, Drill::RareMoments),
        (flags.optional_actors, Drill::OptionalActors),
        (flags.tasks, Drill::Tasks),
        (flags.uploads, Drill::Uploads),
        (flags.failover, Drill::Failover),
        (flags.many_shards, Drill::ManyShards),
        (flags.set_back, Drill::SetBack),
        (flags.days.is_some(), Drill::Days(flags.days.unwrap_or_default())),
        (flags.costs.is_some(), Drill::Costs(flags.costs.unwrap_or_default())),
        (
            flags.erasure.is_some(),
            Drill::Erasure(flags.erasure.unwrap_or_default()),
        ),
    ];
    Arguments {
        from: seeds.start,
        to: seeds.end,
        hours: flags.hours,
        threads: flags
            .threads
            .or(std::thread::available_parallelism().ok())
            .map_or(1, usize::from),
        hash: flags.hash,
        sharded: flags.sharded,
        mixed: flags.mixed,
        options: Options {
            mode: if flags.lite { Mode::Lite } else { Mode::Swarm },
            print: flags.trace,
            mutant: flags.plant,
            drill: drills
                .into_iter()
                .find(|(is_asked, _)| *is_asked)
                .map(|(_, drill)| drill),
        },
    }
}

fn one(arguments: &Arguments) -> ExitCode {
    let outcome = run(arguments.from, arguments.options);
    if !arguments.options.print && outcome.violation.is_some() {
        outcome.summary.tail.iter().for_each(|line| println!("{line}"));
    }
    for (mark, count) in &outcome.summary.marks {
        println!("{count:>8} {mark}");
    }
    println!(
        "seed {}: {} virtual s, {} restores checked, {} lines, trace {}",
        outcome.seed,
        outcome.virtual_ms / 1000,
        outcome.restores,
        outcome.summary.lines,
        outcome.summary.hash
    );
    report(&outcome)
}

fn report(outcome: &Outcome) -> ExitCode {
    match &outcome.violation {
        None => ExitCode::SUCCESS,
        Some(violation) => {
            let (seed, again) = (outcome.seed, &outcome.command);
            println!("seed {seed} FAILED at commit {}: {violation}\n{again}", *COMMIT);
            ExitCode::FAILURE
        }
    }
}

#[derive(Default)]
struct Sums {
    seeds: u64,
    virtual_ms: u64,
    restores: u64,
    marks: BTreeMap<String, u64>,
    failed: Vec<Outcome>,
}

fn many(arguments: &Arguments) -> ExitCode {
    let next = AtomicU64::new(arguments.from);
    let sums = Mutex::new(Sums::default());
    #[expect(
        clippy::disallowed_methods,
        reason = "the real clock, for the speed that is reported"
    )]
    let began = std::time::Instant::now();
    let until = arguments.hours.map(|hours| Duration::from_secs_f64(hours * 3600.0));
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.to || until.is_some_and(|until| began.elapsed() >= until) {
                        return;
                    }
                    let lacks_cluster = arguments.sharded && ClusterDraw::of(seed).is_none();
                    let lacks_mixture = arguments.mixed && mixture::of(seed).is_none();
                    if lacks_cluster || lacks_mixture {
                        continue;
                    }
                    take(run(seed, arguments.options), arguments, &sums);
                }
            });
        }
    });
    let sums = sums.into_inner().unwrap_or_default();
    let seconds = began.elapsed().as_secs_f64();
    for (mark, count) in &sums.marks {
        println!("{count:>8} {mark}");
    }
    println!(
        "{} seeds in {seconds:.0} s: {:.0} a minute, {:.0} virtual s a second, {} restores checked, {} failed",
        sums.seeds,
        sums.seeds as f64 * 60.0 / seconds,
        sums.virtual_ms as f64 / 1000.0 / seconds,
        sums.restores,
        sums.failed.len()
    );
    for outcome in &sums.failed {
        let _ = report(outcome);
    }
    if sums.failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn take(outcome: Outcome, arguments: &Arguments, sums: &Mutex<Sums>) {
    if arguments.hash {
        println!("seed {} trace {}", outcome.seed, outcome.summary.hash);
    }
    let Ok(mut sums) = sums.lock() else { return };
    sums.seeds += 1;
    sums.virtual_ms += outcome.virtual_ms;
    sums.restores += outcome.restores;
    for (mark, count) in &outcome.summary.marks {
        *sums.marks.entry(mark.clone()).or_default() += count;
    }
    if let Some(violation) = &outcome.violation {
        println!("seed {} failed at commit {}: {violation}", outcome.seed, *COMMIT);
        sums.failed.push(outcome);
    }
}
