//! `cargo xtask test`: runs tiers of tests. `.config/nextest.toml` says which tests a tier has.

use anyhow::Result;
use clap::ValueEnum;
use xtask::{mongod, tools};

use crate::chores::{Step, cargo, plugin, side_by_side, workspace};
use crate::{demo, rare_yields};

/// The tests that read the driver specifications, which are not part of this project.
const OF_SPECIFICATIONS: &str = "test(/(^|::)specification::/)";

/// The property tests draw the same cases in every run, so that only a change can fail them. The matrix draws new ones.
const PROPERTY_SEED: &str = "1";

/// The build targets of the quick tier: all unit tests, and the test programs that start no server. Choosing them by target spares the
/// compilation of the others, which takes longer than these tests do.
const QUICK_TARGETS: [&str; 14] = [
    "--lib",
    "--bin=headwater",
    "--bin=xtask",
    "--test=applications",
    "--test=evidence",
    "--test=kv",
    "--test=kv_memory",
    "--test=language",
    "--test=members",
    "--test=simulation",
    "--test=state",
    "--test=store",
    "--test=tasks",
    "--test=tidy",
];

/// A set of tests. The quick tier is a part of the first; otherwise each test belongs to exactly one.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// The tests that need no server, one simulated seed, and the demo.
    Quick,
    /// Tests of the crates, drills of the simulation, and the main paths on genuine servers.
    #[value(alias = "1")]
    First,
    /// The other end-to-end tests, the simulated seeds, and the console; needs Chromium and Node.
    #[value(alias = "2")]
    Second,
    /// All parts of `--matrix`.
    Matrix,
}

/// Installs the servers, builds the program and runs the tests of these tiers.
pub fn run(tiers: &[Tier]) -> Result<()> {
    let (first, second) = (tiers.contains(&Tier::First), tiers.contains(&Tier::Second));
    if tiers.contains(&Tier::Quick) && !first {
        run_quick()?;
    }
    if first || second {
        prepare(tiers)?;
        let has_specifications = workspace().join("../shared/driver-specs").is_dir();
        // One run for both tiers, since each run ends with idle cores.
        let mut filter = match (first, second) {
            (true, true) => "all()".to_owned(),
            (true, false) => "default()".to_owned(),
            (false, _) => "not default()".to_owned(),
        };
        if !has_specifications {
            filter += &format!(" - {OF_SPECIFICATIONS}");
        }
        nextest(&["--profile=first", "--ignore-default-filter", "--filterset", &filter])?
            .with("PROPTEST_RNG_SEED", PROPERTY_SEED)
            .run()?;
        eprintln!("Skipped: the tests of other tiers. `--matrix` runs those that are ignored with a reason.");
        if second && !has_specifications {
            eprintln!("Skipped too: the tests of the driver specifications, since ../shared/driver-specs is missing.");
        }
    }

    if first {
        demo::play()?;
    }
    if second {
        // The browser leaves half of the processor idle.
        let beside_browser = || {
            crate::api::schemas().run()?;
            cargo(&["test", "--workspace", "--doc"]).run()
        };
        side_by_side(|| crate::console::test(false), beside_browser)?;
    }

    if tiers.contains(&Tier::Matrix) {
        crate::matrix::run(&[])?;
    }
    Ok(())
}

/// Compiles like the demo, so that it uses the demo's libraries.
fn run_quick() -> Result<()> {
    side_by_side(demo::prepare, || tools::program("cargo-nextest").map(drop))?;
    let tests = nextest(&[&QUICK_TARGETS[..], &["--profile=quick"]].concat())?;
    let tests = demo::compiling_alike(tests).with("PROPTEST_RNG_SEED", PROPERTY_SEED);
    tests.run()?;

    // The demo runs alone. Beside a compiler its `updateMany` can take minutes.
    demo::play()?;
    eprintln!(
        "Skipped: the tests with servers. `--tier first` runs the main ones, and `cargo xtask verify` the whole gate."
    );
    Ok(())
}

/// Builds all targets, and meanwhile installs what these tiers need.
pub fn prepare(tiers: &[Tier]) -> Result<()> {
    // The same packages are selected as for the tests, so that dependencies are compiled only once. No test runs the examples,
    // but the gate lints what it builds.
    let build = cargo(&["build", "--workspace", "--bins", "--tests", "--examples"]);
    side_by_side(|| build.run(), || install(tiers))
}

/// Tests install what they need by themselves, but downloads would count towards their timeouts.
fn install(tiers: &[Tier]) -> Result<()> {
    mongod::install(&mongod::default_release())?;
    for program in ["cargo-nextest", "minio", "mongorestore"] {
        tools::program(program)?;
    }
    if tiers.iter().any(|tier| matches!(tier, Tier::Second | Tier::Matrix)) {
        for (release, _) in mongod::RELEASES {
            mongod::install(release)?;
        }
        for program in ["helm", "kubectl", "kube-apiserver", "etcd"] {
            tools::program(program)?;
        }
    }
    Ok(())
}

/// The step that runs tests of the workspace.
pub fn nextest<'a>(arguments: &[&'a str]) -> Result<Step<'a>> {
    // Many tests wait for servers, so it takes more tests than cores to keep the cores busy. Two more are the simulation's,
    // which takes only the time that the others leave.
    let threads = std::thread::available_parallelism()?.get() + 5;
    let step = plugin("nextest", &[&["run", "--workspace"], arguments].concat())?;
    let step = step.with("NEXTEST_TEST_THREADS", threads.to_string());
    Ok(step.with("HEADWATER_MONGOD_PRELOAD", rare_yields::library()?))
}
