//! The steps of a rolling upgrade, in random order, with everything that each run must test.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

/// Number of daemons.
pub const DAEMONS: usize = 3;

/// The program that a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Build {
    /// The build of the earlier commit.
    Old,
    /// The build of the present sources.
    New,
}

impl Build {
    /// The other build.
    pub fn other(self) -> Build {
        match self {
            Build::Old => Build::New,
            Build::New => Build::Old,
        }
    }
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// By SIGTERM, which lets it hand over its work.
    Stopped,
    /// By SIGKILL.
    Killed,
}

/// A step. Daemons are given by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A daemon ends, and restarts with the new build.
    Upgrade {
        /// The daemon.
        daemon: usize,
        /// How the old process ends.
        end: End,
        /// Whether it owns the replica set and is carrying out a restore at that moment.
        restoring: bool,
    },
    /// The agent ends, and restarts with the new build.
    UpgradeAgent,
    /// Commands use the new build from now on.
    UpgradeCommands,
    /// The replica set moves from a daemon of the other build to one of this build.
    Move {
        /// The build of the new owner.
        to: Build,
        /// Whether the old owner is drained or killed.
        end: End,
        /// Whether the old owner is carrying out a restore at that moment.
        restoring: bool,
    },
    /// A daemon of this build becomes leader, and many commands change the control state.
    Orders(Build),
    /// A daemon is killed and restarted.
    Kill(usize),
    /// A snapshot is taken.
    Snapshot,
    /// An instant is recorded, to be restored at the end.
    RecordInstant,
    /// A recorded instant is restored and compared.
    Restore,
}

/// Draws the steps of an upgrade. Each run has these: before the first daemon is upgraded, two instants are recorded and a
/// snapshot is taken. With one and with two upgraded daemons, the replica set moves between the builds in both directions,
/// after a drain and after a kill, and each build leads. Three restores continue after the daemon that began them has ended.
pub fn draw(random: &mut SmallRng) -> Vec<Step> {
    let mut order: Vec<usize> = (0..DAEMONS).collect();
    order.shuffle(random);
    let (restoring_upgrade, restoring_moves) = (random.random_range(0..DAEMONS), random.random_range(1..DAEMONS));
    let mut stages = vec![vec![Step::RecordInstant, Step::Snapshot, Step::RecordInstant]];
    for (upgraded, daemon) in order.into_iter().enumerate() {
        stages.push(vec![Step::Upgrade {
            daemon,
            end: *[End::Stopped, End::Killed].choose(random).unwrap_or(&End::Killed),
            restoring: upgraded == restoring_upgrade,
        }]);
        let is_mixed = upgraded + 1 < DAEMONS;
        stages.push(if is_mixed {
            mixed(random, upgraded + 1 == restoring_moves)
        } else {
            vec![Step::Snapshot, Step::RecordInstant]
        });
    }
    for own_moment in [Step::UpgradeAgent, Step::UpgradeCommands] {
        let stage = random.random_range(0..stages.len());
        let stage = &mut stages[stage];
        stage.insert(random.random_range(0..=stage.len()), own_moment);
    }
    stages.concat()
}

/// The steps while the builds are mixed.
fn mixed(random: &mut SmallRng, restoring: bool) -> Vec<Step> {
    let mut steps = vec![
        Step::Kill(random.random_range(0..DAEMONS)),
        Step::Snapshot,
        Step::RecordInstant,
        Step::Restore,
    ];
    for build in [Build::Old, Build::New] {
        steps.push(Step::Orders(build));
        steps.push(Step::Move {
            to: build,
            end: End::Stopped,
            restoring: false,
        });
        steps.push(Step::Move {
            to: build,
            end: End::Killed,
            restoring,
        });
    }
    steps.shuffle(random);
    steps
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn every_plan_shows_what_each_must() {
        let mut orders = BTreeSet::new();
        for seed in 0..500 {
            let steps = draw(&mut SmallRng::seed_from_u64(seed));
            let upgraded: Vec<usize> = steps
                .iter()
                .filter_map(|step| match step {
                    Step::Upgrade { daemon, .. } => Some(*daemon),
                    _ => None,
                })
                .collect();
            assert_eq!(upgraded.iter().collect::<BTreeSet<_>>().len(), DAEMONS, "seed {seed}");
            orders.insert(upgraded);
            let restoring = |step: &&Step| {
                matches!(
                    step,
                    Step::Upgrade { restoring: true, .. } | Step::Move { restoring: true, .. }
                )
            };
            assert_eq!(steps.iter().filter(restoring).count(), 3, "seed {seed}");
            let count = |wanted| steps.iter().filter(|step| **step == wanted).count();
            assert_eq!((count(Step::UpgradeAgent), count(Step::UpgradeCommands)), (1, 1));
            assert!(count(Step::RecordInstant) >= 5, "seed {seed}");
        }
        assert_eq!(orders.len(), 6, "not every order is drawn");
    }
}
