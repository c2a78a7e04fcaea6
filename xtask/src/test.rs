//! `cargo xtask test`: runs a tier of tests. `.config/nextest.toml` says which tests a tier has.

use anyhow::Result;
use clap::ValueEnum;
use xtask::{builds, mongod, tools};

use crate::chores::{Step, cargo, plugin, workspace};

/// The tests that read the driver specifications, which are not part of this project.
const OF_SPECIFICATIONS: &str = "binary(specification) | test(/(^|::)specification::/)";

/// A set of tests. Each test belongs to exactly one.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Tests of the crates, drills of the simulation, and the main paths on genuine servers.
    #[value(alias = "1")]
    First,
    /// The other end-to-end tests, 20 simulated seeds, and the console; needs Chromium and Node.
    #[value(alias = "2")]
    Second,
    /// The tests that are marked as ignored, and the large sizes of tests that scale; needs root, Node, zsh and fish.
    Matrix,
}

/// Installs the servers, builds the program and runs the tests.
pub fn run(tier: Tier) -> Result<()> {
    install(tier)?;
    // The same packages are selected as for the tests, so that dependencies are compiled only once.
    cargo(&["build", "--workspace", "--bins", "--tests"]).run()?;
    match tier {
        Tier::First => {
            nextest(&["--profile=first"])?;
            eprintln!(
                "Skipped: the tests of `--tier second`, and those that are ignored with a reason, which `--matrix` runs."
            );
        }
        Tier::Second => {
            let has_specifications = workspace().join("../shared/driver-specs").is_dir();
            let filter = match has_specifications {
                true => "not default()".to_owned(),
                false => format!("not default() and not ({OF_SPECIFICATIONS})"),
            };
            nextest(&["--profile=first", "--ignore-default-filter", "--filterset", &filter])?;
            eprintln!(
                "Skipped: the tests of the first tier, and those that are ignored with a reason, which `--matrix` runs."
            );
            if !has_specifications {
                eprintln!(
                    "Skipped too: the tests of the driver specifications, since ../shared/driver-specs is missing."
                );
            }
            crate::api::schemas().run()?;
            cargo(&["test", "--workspace", "--doc"]).run()?;
            crate::console::test(false)?;
        }
        Tier::Matrix => {
            // A failure of one part must not hide the results of the others, since a run takes long.
            let ignored = nextest(&["--profile=matrix", "--run-ignored=only"]);
            let scaled = runner(&["--profile=scaled"]).and_then(|step| step.with("HEADWATER_LONG", "1").run());
            let console = crate::console::test(true);
            // The ignored tests upgrade from the last release.
            let earlier = &builds::RELEASES[..builds::RELEASES.len() - 1];
            let upgrades = earlier
                .iter()
                .try_for_each(|release| crate::upgrade::run(release.commit, None, Some(7)));
            ignored.and(scaled).and(console).and(upgrades)?;
        }
    }
    Ok(())
}

/// Tests install what they need by themselves, but downloads and builds would count towards their timeouts.
fn install(tier: Tier) -> Result<()> {
    mongod::install(&mongod::default_release())?;
    tools::program("minio")?;
    tools::program("mongorestore")?;
    if tier != Tier::First {
        for (release, _) in mongod::RELEASES {
            mongod::install(release)?;
        }
        for program in ["helm", "kubectl", "kube-apiserver", "etcd"] {
            tools::program(program)?;
        }
    }
    if tier == Tier::Matrix {
        builds::headwater_at(builds::LATEST.commit)?;
    }
    Ok(())
}

/// Runs tests of the workspace.
pub fn nextest(arguments: &[&str]) -> Result<()> {
    runner(arguments)?.run()
}

fn runner<'a>(arguments: &[&'a str]) -> Result<Step<'a>> {
    // Many tests wait for servers, so it takes more tests than cores to keep the cores busy.
    let threads = std::thread::available_parallelism()?.get() + 3;
    let step = plugin("nextest", &[&["run", "--workspace"], arguments].concat())?;
    Ok(step.with("NEXTEST_TEST_THREADS", threads.to_string()))
}
