//! `cargo xtask test --matrix`: the checks that are too long for the gate, in parts that a workflow runs side by side.
//!
//! Each part should take less than an hour on two cores, from nothing. Split one that outgrows that.

pub mod record;

use anyhow::{Context, Result, ensure};
use xtask::builds;

use crate::chores::{build, built};
use crate::lint::Check;
use crate::test::{Tier, nextest, prepare};

/// The fresh seeds of each of six parts. At the last measured rate of one failure in 3400 seeds, most nights would find such a bug.
const FRESH_SEEDS: &str = "500";

/// What a part runs.
#[derive(Clone, Copy)]
enum Work {
    /// The ignored tests that this filter of nextest selects, unless an earlier part has them.
    Ignored(&'static str),
    /// Anything else.
    Other(fn() -> Result<()>),
}

/// The parts by name. The last filter takes every test that is left, so a new ignored test cannot be forgotten.
const PARTS: [(&str, Work); 25] = [
    ("rustdoc", Work::Other(|| crate::lint::run(&[Check::Rustdoc]))),
    ("simulation", Work::Ignored("package(simulation)")),
    ("fresh-seeds-1", Work::Other(fresh_seeds)),
    ("fresh-seeds-2", Work::Other(fresh_seeds)),
    ("fresh-seeds-3", Work::Other(fresh_seeds)),
    ("fresh-seeds-4", Work::Other(fresh_seeds)),
    ("fresh-seeds-5", Work::Other(fresh_seeds)),
    ("fresh-seeds-6", Work::Other(fresh_seeds)),
    ("fresh-cases", Work::Other(fresh_cases)),
    ("upgrade", Work::Ignored(UPGRADES)),
    ("older-upgrades", Work::Other(older_upgrades)),
    ("older-daemons", Work::Ignored("test(/^releases::older_daemons::/)")),
    (
        "ddl-6-7",
        Work::Ignored("test(every_instant_of_6_) | test(every_instant_of_7_)"),
    ),
    ("ddl-8.0", Work::Ignored("test(every_instant_of_8_0)")),
    ("ddl-8.3", Work::Ignored("test(every_instant_of_8_3)")),
    ("sharding", Work::Ignored("test(/^(sharding|versions)::/)")),
    ("undo", Work::Ignored("test(/^(past::)?undo::/)")),
    ("reading", Work::Ignored("test(/^(dbpath|query_language|reading)::/)")),
    ("failover", Work::Ignored("test(/^(backup|failover|recovery)::/)")),
    ("restore", Work::Ignored("test(/^restore::/)")),
    ("follow", Work::Ignored("test(/^follow::/)")),
    ("stores", Work::Ignored("test(/^(integrity|protection|stores)::/)")),
    ("production", Work::Ignored("test(/^production::/)")),
    ("other", Work::Ignored("all()")),
    ("large", Work::Other(large)),
];

/// The tests that need a build of the last release.
const UPGRADES: &str = "test(/^releases::upgrade::/)";

/// The names of the parts.
pub fn names() -> [&'static str; PARTS.len()] {
    PARTS.map(|(name, _)| name)
}

/// Runs these parts, or all, and records their results. A failure of one does not hide those of the others, since a run takes long.
pub fn run(wanted: &[String]) -> Result<()> {
    let is_wanted = |name: &&str| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name);
    let mut failed = Vec::new();
    for name in names().into_iter().filter(is_wanted) {
        if !record::run_and_record(name)? {
            failed.push(name);
        }
    }

    eprint!("{}", record::summary(&names()));
    ensure!(
        failed.is_empty(),
        "to repeat what failed: cargo xtask test --matrix {}",
        failed.join(" ")
    );
    Ok(())
}

/// Does the work of one part, in the process whose output [`run`] keeps.
pub fn run_part(name: &str) -> Result<()> {
    let place = names()
        .iter()
        .position(|known| *known == name)
        .context("no such part")?;
    match PARTS[place].1 {
        Work::Ignored(own) => ignored(own, &PARTS[..place]),
        Work::Other(run) => run(),
    }
}

fn ignored(own: &str, earlier: &[(&str, Work)]) -> Result<()> {
    prepare(&[Tier::Matrix])?;
    if own == UPGRADES {
        // The tests would build it themselves, but within their timeouts.
        builds::headwater_at(builds::LATEST.commit)?;
    }
    nextest(&[
        "--profile=matrix",
        "--run-ignored=only",
        "--filterset",
        &filter(own, earlier),
    ])?
    .run()
}

/// The filter for the tests that `own` selects and no earlier part has.
fn filter(own: &str, earlier: &[(&str, Work)]) -> String {
    earlier.iter().fold(format!("({own})"), |filter, (_, work)| match work {
        Work::Ignored(taken) => format!("{filter} - ({taken})"),
        Work::Other(_) => filter,
    })
}

fn fresh_seeds() -> Result<()> {
    build("dev", &["simulation"]).run()?;
    built("dev", "simulation", &["--fresh", FRESH_SEEDS]).run()
}

/// The tests of the crates without the gate's seed, so that the property tests among them draw new cases.
fn fresh_cases() -> Result<()> {
    prepare(&[Tier::Matrix])?;
    let of_crates = "!package(headwater-tests) & !package(simulation)";
    nextest(&["--profile=first", "--filterset", of_crates])?.run()
}

/// Upgrades from the releases before the last one.
fn older_upgrades() -> Result<()> {
    let older = &builds::RELEASES[..builds::RELEASES.len() - 1];
    older
        .iter()
        .try_for_each(|release| crate::upgrade::run(release.commit, None, Some(7)))
}

/// The tests that scale, at their largest sizes.
fn large() -> Result<()> {
    prepare(&[Tier::Matrix])?;
    let scaled = nextest(&["--profile=scaled"])?.with("HEADWATER_LONG", "1").run();
    scaled.and(crate::console::test(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_runs_every_part() {
        let workflow = include_str!("../../.github/workflows/nightly.yml");
        let parts = workflow.lines().skip_while(|line| line.trim() != "part:").skip(1);
        let parts: Vec<&str> = parts.map_while(|line| line.trim().strip_prefix("- ")).collect();
        assert_eq!(parts, names());
    }

    #[test]
    fn every_ignored_test_is_in_exactly_one_part() {
        let earlier = [("a", Work::Ignored("test(a) | test(b)")), ("b", Work::Other(large))];
        assert_eq!(filter("all()", &earlier), "(all()) - (test(a) | test(b))");
        let last = PARTS.iter().rfind(|(_, work)| matches!(work, Work::Ignored(_)));
        assert!(matches!(last, Some((_, Work::Ignored("all()")))));
    }
}
