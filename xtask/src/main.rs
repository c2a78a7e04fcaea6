//! The development commands of this workspace: see `cargo xtask --help`.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

mod api;
mod bench;
mod chores;
mod console;
mod demo;
mod fixtures;
mod gate;
mod lint;
mod matrix;
mod named;
mod package;
mod rare_yields;
mod release;
mod repository;
mod test;
mod upgrade;

use anyhow::Result;
use clap::{Parser, Subcommand};
use test::Tier;
use xtask::{builds, mongod};

#[derive(Parser)]
#[command(about = "The chores of this workspace")]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// Runs a tier of tests, or the tests with NAME in their names, after installing what they need.
    Test {
        /// Part of the names of tests, of any tier.
        #[arg(conflicts_with_all = ["tier", "matrix", "no_run"])]
        name: Option<String>,
        /// The tiers, separated by commas.
        #[arg(long, value_enum, value_delimiter = ',', default_value = "quick")]
        tier: Vec<Tier>,
        /// Runs these parts of the long tests, or all; needs root, Chromium, Node, zsh and fish.
        #[arg(long, value_name = "PART", num_args = 0.., value_parser = matrix::names(), conflicts_with = "tier")]
        matrix: Option<Vec<String>>,
        /// Only builds the tiers, and installs what they need.
        #[arg(long, conflicts_with = "matrix")]
        no_run: bool,
    },
    /// Does the work of one part of the matrix, without a record.
    #[command(hide = true)]
    MatrixPart {
        /// The part.
        name: String,
    },
    /// Checks format, lints, types and documentation.
    Lint {
        /// Only these checks.
        checks: Vec<lint::Check>,
    },
    /// Runs `.ci/run`: everything that a change must pass.
    Verify,
    /// Checks the licences, sources and advisories of dependencies, with these arguments for `cargo deny check`.
    Deny {
        /// Such as `licenses bans sources`, which need no network.
        checks: Vec<String>,
    },
    /// Runs the simulation on many seeds; without a range, on the standard 200.
    Sim {
        /// Seeds, as `A..B`.
        #[arg(long, conflicts_with = "hours")]
        seeds: Option<String>,
        /// Continues with new seeds for so many hours.
        #[arg(long)]
        hours: Option<f64>,
    },
    /// Writes the documentation of the HTTP API from its endpoints and types.
    Api,
    /// Writes the Prometheus rules and the Grafana dashboard from the list of metrics.
    Monitoring,
    /// Makes the program, a .tar.gz, a .deb, an .rpm and an OCI image, with checksums and an SBOM.
    Package(package::Options),
    /// Installs the packages into roots of their own, and backs up and restores with each; needs the rights of root.
    CheckPackage {
        /// Only these checks.
        #[arg(value_parser = package::check::CHECKS.map(|(name, _)| name))]
        checks: Vec<String>,
    },
    /// Sets the version and tags this commit, if every part of the matrix has passed for its sources. It pushes nothing.
    Release(release::Options),
    /// Checks a tagged commit as `release` does, and prints its section of the changelog.
    #[command(hide = true)]
    ReleaseNotes {
        /// The tag.
        tag: String,
        /// The address below which a browser shows the files of that commit.
        files_url: String,
    },
    /// Builds, checks or tests the console; needs Node with npm.
    #[command(subcommand)]
    Console(console::Chore),
    /// Takes screenshots of every page of the console, light and dark, wide and narrow; needs Node and Chromium.
    Screenshots,
    /// Shows a backup and a restore on a real replica set.
    Demo,
    /// Creates the files in `tests/fixtures` again: builds a release and lets it write them, which takes a quarter of an
    /// hour.
    Fixtures {
        /// The format, which chooses the release.
        #[arg(long, default_value_t = builds::LATEST.format)]
        format: u32,
        /// Leaves the files as they are, and only asks that release again what they contain.
        #[arg(long)]
        ask_again: bool,
        /// Only these fixtures.
        names: Vec<String>,
    },
    /// Measures the main path on a generated data set, then as `past-cost` does, and prints tables.
    Bench {
        /// Only these parts. `sync` is the initial sync; the six after it repeat that with a slow source and with other data.
        /// Those from `distant` on run only if they are named.
        #[arg(long, value_delimiter = ',', value_parser = BENCH_PARTS)]
        only: Vec<String>,
        /// Size of the data set; 1 is about 3 GB.
        #[arg(default_value_t = 1.0)]
        scale: f64,
        #[command(flatten)]
        programs: bench::Programs,
    },
    /// Measures queries, searches, diffs and rewinds against a real mongod.
    PastCost {
        /// Size of the data set; 1 is about 3 GB.
        #[arg(default_value_t = 1.0)]
        scale: f64,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Kills daemons, measures how long no other one continues the head, and prints a table.
    Failover {
        /// Kills for each size of data.
        #[arg(default_value_t = 20)]
        runs: usize,
        /// How much data the source holds, in gigabytes that do not compress.
        #[arg(long, value_delimiter = ',', default_value = "0.01,3")]
        gigabytes: Vec<f64>,
        /// Stores the backup in MinIO behind 30 ms of latency.
        #[arg(long)]
        distant: bool,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Measures what idle deployments cost one agent and one daemon, and prints a table.
    ManyDeployments {
        /// The most deployments; a quarter and a half of them are measured too.
        #[arg(default_value_t = 1000)]
        deployments: u32,
        /// How long the most deployments are watched; 300 includes a comparison of the definitions of each.
        #[arg(long, default_value_t = 300)]
        seconds: u32,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Measures how much slower encryption makes an initial sync and a restore, and prints a table.
    EncryptionCost {
        /// Initial syncs and restores, each with and without encryption.
        #[arg(default_value_t = 3)]
        rounds: usize,
        /// Size of the data set; 1 is about 3 GB.
        #[arg(default_value_t = 0.1)]
        scale: f64,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Compares the speed of every backing store with that of its disk or server, and prints a table.
    StoreRates {
        /// Objects of 64 MB for each figure.
        #[arg(default_value_t = 6)]
        rounds: usize,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Kills and freezes daemons and agents at random under load, and checks that nothing is lost.
    Storm {
        /// Number of faults.
        #[arg(default_value_t = 200)]
        faults: usize,
        /// Seed for the choice of faults.
        #[arg(long, default_value_t = 71)]
        seed: u64,
    },
    /// Upgrades real daemons from an earlier commit to the present sources, under load and with kills in between, and checks
    /// that nothing is lost: three daemons one after the other, a single one, and three of which one does not answer.
    Upgrade {
        /// The earlier commit; it is built once and kept in the cache folder.
        #[arg(default_value = builds::LATEST.commit)]
        commit: String,
        /// Only this case.
        #[arg(long, value_parser = upgrade::CASES)]
        only: Option<String>,
        /// Seed for the order of daemons and all other random choices [default: another each time]
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Moves money, chunks and collections in a sharded cluster while checkpoints are taken. Then restores every checkpoint
    /// and many other cluster times, checks that they are exact, and prints how long checkpoints take.
    Bank {
        /// Minutes of load.
        #[arg(default_value_t = 30.0)]
        minutes: f64,
        /// Shards beside the config servers.
        #[arg(long, default_value_t = 2)]
        shards: usize,
        /// Also kills daemons, agents, shards and config servers.
        #[arg(long)]
        kills: bool,
        /// Seconds between checkpoints.
        #[arg(long, default_value_t = 60)]
        every: u64,
        /// Number of other cluster times that are restored, roughly.
        #[arg(long, default_value_t = 50)]
        points_in_time: u32,
        /// Seed for all random choices.
        #[arg(long, default_value_t = 7)]
        seed: u64,
    },
    /// Measures how much a checkpoint slows down writes to a sharded cluster, and prints a table.
    Stall {
        /// Number of checkpoints, and of sham ones for comparison.
        #[arg(default_value_t = 100)]
        rounds: usize,
        /// Shards beside the config servers.
        #[arg(long, value_delimiter = ',', default_value = "2,4,8")]
        shards: Vec<usize>,
        /// Measures the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Tests the comparison with the source on real servers, or measures it.
    Compare {
        /// `repair` and `sharded`: a hundred differences are repaired under load. `soak`: random writes cause no false alarm.
        /// `latency`: how much a comparison slows down writes.
        #[arg(value_parser = ["repair", "sharded", "soak", "latency"])]
        case: String,
        /// Minutes of `soak` or `latency`.
        #[arg(default_value_t = 60.0)]
        minutes: f64,
        /// Versions of MongoDB.
        #[arg(long, value_delimiter = ',', default_value = mongod::DEFAULT_RELEASE)]
        versions: Vec<String>,
        /// Uses the build that tests use: slower, but already compiled.
        #[arg(long)]
        dev: bool,
    },
    /// Real mongods for tests and demos.
    #[command(subcommand)]
    Mongod(MongodChore),
}

#[derive(Subcommand)]
enum MongodChore {
    /// Installs mongods into the cache folder and prints where they are.
    Install {
        /// Releases such as 7.0, or `all` [default: 8.0]
        versions: Vec<String>,
    },
    /// Starts a replica set for experiments, prints its connection string, and stops it at Ctrl-C.
    Start {
        /// Version of MongoDB.
        #[arg(default_value = mongod::DEFAULT_RELEASE)]
        version: String,
        /// Number of members.
        #[arg(long, default_value_t = 1)]
        members: usize,
    },
}

fn main() -> Result<()> {
    match Arguments::parse().chore {
        Chore::Test { name: Some(name), .. } => named::run(&name),
        Chore::Test {
            matrix: Some(parts), ..
        } => matrix::run(&parts),
        Chore::Test { tier, no_run: true, .. } => test::prepare(&tier),
        Chore::Test { tier, .. } => test::run(&tier),
        Chore::MatrixPart { name } => matrix::run_part(&name),
        Chore::Lint { checks } => lint::run(&checks),
        Chore::Verify => gate::run(),
        Chore::Deny { checks } => lint::deny(&checks),
        Chore::Sim { seeds, hours } => sim(seeds, hours),
        Chore::Fixtures {
            format,
            ask_again,
            names,
        } => fixtures::make(format, ask_again, &names),
        Chore::Api => api::write(),
        Chore::Monitoring => monitoring(),
        Chore::Package(options) => package::run(options),
        Chore::CheckPackage { checks } => package::check::run(&checks),
        Chore::Release(options) => release::run(options),
        Chore::ReleaseNotes { tag, files_url } => release::print_notes(&tag, &files_url),
        Chore::Console(chore) => console::run(chore),
        Chore::Screenshots => console::screenshots(),
        Chore::Demo => demo::run(),
        Chore::Bench { scale, only, programs } => bench::run(scale, &only, programs),
        Chore::PastCost { scale, dev } => measured("past_cost", &[&scale.to_string()], dev),
        Chore::Failover {
            runs,
            gigabytes,
            distant,
            dev,
        } => {
            let what = std::iter::once(distant.to_string()).chain(gigabytes.iter().map(f64::to_string));
            measured_for("failover", runs, &Vec::from_iter(what), dev)
        }
        Chore::ManyDeployments {
            deployments,
            seconds,
            dev,
        } => measured(
            "many_deployments",
            &[&deployments.to_string(), &seconds.to_string()],
            dev,
        ),
        Chore::EncryptionCost { rounds, scale, dev } => {
            measured("encryption_cost", &[&rounds.to_string(), &scale.to_string()], dev)
        }
        Chore::StoreRates { rounds, dev } => measured("store_rates", &[&rounds.to_string()], dev),
        Chore::Storm { faults, seed } => storm(faults, seed),
        Chore::Upgrade { commit, only, seed } => upgrade::run(&commit, only.as_deref(), seed),
        Chore::Bank {
            minutes,
            shards,
            kills,
            every,
            points_in_time,
            seed,
        } => {
            let numbers = [every, u64::from(points_in_time), seed].map(|number| number.to_string());
            let [every, points_in_time, seed] = &numbers;
            let (minutes, shards, kills) = (minutes.to_string(), shards.to_string(), kills.to_string());
            chores::harness("dev", "bank", &[&minutes, &shards, every, points_in_time, seed, &kills])?.run()
        }
        Chore::Stall { rounds, shards, dev } => measured_for("stall", rounds, &shards, dev),
        Chore::Compare {
            case,
            minutes,
            versions,
            dev,
        } => {
            let arguments = [vec![case, minutes.to_string()], versions].concat();
            measured(
                "compare",
                &arguments.iter().map(String::as_str).collect::<Vec<_>>(),
                dev,
            )
        }
        Chore::Mongod(MongodChore::Install { versions }) => install(&versions),
        Chore::Mongod(MongodChore::Start { version, members }) => start(&version, members),
    }
}

fn sim(seeds: Option<String>, hours: Option<f64>) -> Result<()> {
    chores::build("dev", &["simulation"]).run()?;
    let hours = hours.map(|hours| hours.to_string());
    let range = seeds.unwrap_or_else(|| "0..200".to_owned());
    let arguments = match &hours {
        Some(hours) => ["--hours", hours],
        None => ["--seeds", &range],
    };
    chores::built("dev", "simulation", &arguments).run()
}

const BENCH_PARTS: [&str; 33] = [
    "sync",
    "limited",
    "large",
    "loaders",
    "uuids",
    "huge",
    "small",
    "snapshots",
    "catch-up",
    "restore",
    "verify",
    "dbpath",
    "distant",
    "connections",
    "cores",
    "follow",
    "first-load",
    "promotion",
    "capped",
    "mongos",
    "own",
    "own-dbpath",
    "scattered",
    "scattered-distant",
    "replay",
    "compression",
    "requests",
    "oplog",
    "aged",
    "size",
    "tenants",
    "sources",
    "collections",
];

/// Runs a program that measures, whose first argument is a number and whose other arguments are what to measure.
fn measured_for<T: ToString>(name: &str, number: impl ToString, what: &[T], dev: bool) -> Result<()> {
    let arguments: Vec<String> = std::iter::once(number.to_string())
        .chain(what.iter().map(ToString::to_string))
        .collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    measured(name, &arguments, dev)
}

fn monitoring() -> Result<()> {
    for (file, text) in xtask::monitoring::files(&chores::workspace())? {
        std::fs::write(file, text)?;
    }
    Ok(())
}

fn storm(faults: usize, seed: u64) -> Result<()> {
    chores::cargo(&["build", "--workspace", "--bin", "headwater", "--test", "end_to_end"]).run()?;
    let storm = [
        "test",
        "--workspace",
        "--test",
        "end_to_end",
        "--",
        "--nocapture",
        "--ignored",
        "a_storm_of_kills",
    ];
    chores::cargo(&storm)
        .with("HEADWATER_FAULTS", faults.to_string())
        .with("HEADWATER_SEED", seed.to_string())
        .run()
}

/// Runs a task of the harness that measures, in the release profile, or in that of tests with `dev`.
fn measured(task: &str, arguments: &[&str], dev: bool) -> Result<()> {
    chores::harness(if dev { "dev" } else { "release" }, task, arguments)?.run()
}

fn install(versions: &[String]) -> Result<()> {
    let versions = match versions {
        [] => vec![mongod::default_release()],
        [all] if all == "all" => mongod::RELEASES.map(|(release, _)| release.to_owned()).to_vec(),
        some => some.to_vec(),
    };
    for release in versions {
        println!("{release} {}", mongod::install(&release)?.display());
    }
    Ok(())
}

fn start(version: &str, members: usize) -> Result<()> {
    mongod::install(version)?;
    chores::build("dev", &["harness"]).run()?;
    chores::built("dev", "harness", &["replica_set", version, &members.to_string()]).run()
}
