//! Builds the programs that a benchmark measures, and runs the harness on them.

use anyhow::Result;
use xtask::builds;

use crate::{chores, package};

/// Which programs are measured. Without an option, it is the one that `cargo install` builds.
#[derive(Clone, Copy, clap::Args)]
#[group(multiple = false)]
pub struct Programs {
    /// Measures the build that tests use: slower, but already compiled.
    #[arg(long)]
    dev: bool,
    /// Measures the program of the packages and the image.
    #[arg(long)]
    shipped: bool,
    /// Like --shipped, and lets the last release and the program of `cargo install` take turns with it.
    #[arg(long)]
    compare: bool,
}

/// Measures these parts, or the usual ones and `past-cost` if there are none.
pub fn run(scale: f64, only: &[String], programs: Programs) -> Result<()> {
    let scale = scale.to_string();
    let mut arguments = vec![scale.as_str()];
    arguments.extend(only.iter().map(String::as_str));

    measure("bench", &arguments, programs)?;
    if only.is_empty() {
        measure("past_cost", &arguments, programs)?;
    }
    Ok(())
}

fn measure(task: &str, arguments: &[&str], programs: Programs) -> Result<()> {
    let profile = if programs.dev { "dev" } else { "release" };
    let mut harness = chores::harness(profile, task, arguments)?;

    if programs.shipped || programs.compare {
        let shipped = package::build_program()?;
        harness = harness
            .with("HEADWATER_BIN", shipped.to_string_lossy())
            .with("HEADWATER_BENCH_NAME", "shipped");
    }
    if programs.compare {
        let released = builds::optimised_headwater_at(builds::LATEST.commit)?;
        let installed = chores::target().join("release/headwater");
        let others = format!(
            "last release={}:cargo install={}",
            released.display(),
            installed.display()
        );
        harness = harness.with("HEADWATER_BENCH_OTHERS", others);
    }
    harness.run()
}
