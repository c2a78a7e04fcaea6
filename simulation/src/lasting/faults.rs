//! Draws the faults that stay in force, and says what the product must achieve under them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::mongo::cluster::ClusterDraw;
use crate::names::{AGENTS, DAEMONS};
use crate::network::Peer;
use crate::obstacles::{Obstacle, Service};
use crate::scenario::Draw;

/// The slowest flush with which elections must end, in milliseconds: two fsyncs of two seconds each.
const FLUSH_MAX_MS: u64 = 4_000;
/// The greatest error of a clock, in milliseconds. A hardware clock in local time is hours off.
const CLOCK_ERROR_MAX_MS: i64 = 3 * 3_600_000;

/// The machines of a world, and the names of its source's replica sets.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The daemons.
    pub daemons: Vec<Peer>,
    /// The agents.
    pub agents: Vec<Peer>,
    /// The replica sets.
    pub sets: Vec<String>,
}

/// What a seed gets in its last phase.
#[derive(Clone, Debug)]
pub struct LastingDraw {
    /// The machines, including standby agents that join for the phase.
    pub layout: Layout,
    /// The faults.
    pub faults: LastingFaults,
    /// Whether the faults begin before the first snapshot.
    pub strikes_in_initial_sync: bool,
}

impl LastingDraw {
    /// Draws the last phase of a world.
    pub fn of(draw: &Draw) -> LastingDraw {
        let rng = &mut SmallRng::seed_from_u64(draw.seed ^ u64::from_be_bytes(*b"lasting!"));
        let agents = draw.agents.max(rng.random_range(1..=AGENTS.len()));
        let sets = draw.cluster.as_ref().map(ClusterDraw::set_names);
        let layout = Layout {
            daemons: DAEMONS[..draw.daemons].to_vec(),
            agents: AGENTS[..agents].to_vec(),
            sets: sets.unwrap_or_else(|| vec!["rs0".to_owned()]),
        };
        LastingDraw {
            faults: LastingFaults::draw(rng, &layout),
            strikes_in_initial_sync: rng.random_bool(0.25),
            layout,
        }
    }
}

/// A set of partial faults.
#[derive(Clone, Debug, Default)]
pub struct LastingFaults {
    /// The services that single machines lack.
    pub obstacles: BTreeMap<(Peer, Service), Obstacle>,
    /// The machines with slow disks, each with the time of a flush in milliseconds.
    pub slow_disks: BTreeMap<Peer, u64>,
    /// The machines whose disks hang.
    pub hung_disks: BTreeSet<Peer>,
    /// The links that carry nothing: from, to.
    pub cut_links: BTreeSet<(Peer, Peer)>,
    /// The machines with wrong clocks, each with the error in milliseconds.
    pub wrong_clocks: BTreeMap<Peer, i64>,
}

impl LastingFaults {
    /// A coin decides about each kind of fault, which then hits most machines. Few such worlds could work, so in most seeds a
    /// random majority, one of its daemons and one agent are spared afterwards.
    fn draw(rng: &mut SmallRng, layout: &Layout) -> LastingFaults {
        let mut faults = LastingFaults::default();
        for service in [Service::Store, Service::Copy, Service::MasterKey, Service::Target] {
            if rng.random_bool(0.4) {
                faults.obstruct(rng, &layout.daemons, &service);
            }
        }
        if rng.random_bool(0.5) {
            for set in &layout.sets {
                faults.obstruct(rng, &layout.agents, &Service::Source(set.clone()));
            }
        }
        if rng.random_bool(0.6) {
            faults.obstruct(rng, &layout.daemons, &Service::Channel);
        }

        if rng.random_bool(0.25) {
            let slow = some_of(rng, &layout.daemons, 0.7).into_iter();
            faults.slow_disks = slow
                .map(|daemon| (daemon, rng.random_range(100..=FLUSH_MAX_MS)))
                .collect();
        }
        if rng.random_bool(0.15) {
            faults.hung_disks = some_of(rng, &layout.daemons, 0.4).into_iter().collect();
        }
        let machines = [&layout.daemons[..], &layout.agents].concat();
        if rng.random_bool(0.35) {
            let links = layout.daemons.iter().flat_map(|daemon| {
                let others = machines.iter().filter(move |other| *other != daemon);
                others.flat_map(move |other| [(*daemon, *other), (*other, *daemon)])
            });
            faults.cut_links = some_of(rng, &Vec::from_iter(links), 0.15).into_iter().collect();
        }
        if rng.random_bool(0.3) {
            let wrong = some_of(rng, &machines, 0.4).into_iter();
            let error_ms = -CLOCK_ERROR_MAX_MS..=CLOCK_ERROR_MAX_MS;
            faults.wrong_clocks = wrong
                .map(|machine| (machine, rng.random_range(error_ms.clone())))
                .collect();
        }

        if rng.random_bool(0.6) {
            faults.spare_a_core(rng, layout);
        }
        faults
    }

    fn obstruct(&mut self, rng: &mut SmallRng, machines: &[Peer], service: &Service) {
        let kinds = match service {
            Service::Store | Service::Copy => &[Obstacle::Rejects, Obstacle::Hangs, Obstacle::ReadOnly][..],
            _ => &[Obstacle::Rejects, Obstacle::Hangs],
        };
        for machine in some_of(rng, machines, 0.75) {
            let obstacle = kinds[rng.random_range(0..kinds.len())];
            self.obstacles.insert((machine, service.clone()), obstacle);
        }
    }

    fn spare_a_core(&mut self, rng: &mut SmallRng, layout: &Layout) {
        let mut core = layout.daemons.clone();
        core.shuffle(rng);
        core.truncate(layout.daemons.len() / 2 + 1);
        let able = [core.first(), layout.agents.iter().choose(rng)];
        let able: Vec<Peer> = able.into_iter().flatten().copied().collect();

        self.obstacles
            .retain(|(machine, service), _| !able.contains(machine) || *service == Service::Channel);
        self.hung_disks.retain(|daemon| !core.contains(daemon));
        core.extend(able);
        self.cut_links
            .retain(|(from, to)| !core.contains(from) || !core.contains(to));
    }

    fn are_connected(&self, one: Peer, other: Peer) -> bool {
        !self.cut_links.contains(&(one, other)) && !self.cut_links.contains(&(other, one))
    }

    /// Whether a machine reaches all that its work needs.
    fn is_able(&self, machine: Peer) -> bool {
        let mut lacked = self.obstacles.keys();
        lacked.all(|(other, service)| *other != machine || *service == Service::Channel)
    }

    /// Whether a majority is connected both ways, and one of its daemons and one agent reach all that they need.
    pub fn allow_progress(&self, layout: &Layout) -> bool {
        let mut groups = (0..1_u32 << layout.daemons.len()).map(|members| {
            let chosen = layout
                .daemons
                .iter()
                .enumerate()
                .filter(|(at, _)| members >> at & 1 == 1);
            Vec::from_iter(chosen.map(|(_, daemon)| *daemon))
        });
        groups.any(|group| {
            let reaches_group = |machine: &Peer| group.iter().all(|daemon| self.are_connected(machine, daemon));
            2 * group.len() > layout.daemons.len()
                && group
                    .iter()
                    .all(|daemon| reaches_group(daemon) && !self.hung_disks.contains(daemon))
                && group.iter().any(|daemon| self.is_able(daemon))
                && layout
                    .agents
                    .iter()
                    .any(|agent| self.is_able(agent) && reaches_group(agent))
        })
    }

    /// Whether any daemon reaches the channel.
    pub fn allow_notifications(&self, layout: &Layout) -> bool {
        let reaches_channel = |daemon: &Peer| !self.obstacles.contains_key(&(*daemon, Service::Channel));
        layout.daemons.iter().any(reaches_channel)
    }

    /// The time of a flush on the slowest disk that does not hang.
    pub fn slowest_flush(&self) -> Duration {
        Duration::from_millis(self.slow_disks.values().copied().max().unwrap_or(0))
    }

    /// Whether the daemons may need several elections, or slow ones, before they can move any work.
    pub fn delay_decisions(&self) -> bool {
        !self.slow_disks.is_empty() || !self.hung_disks.is_empty() || !self.cut_links.is_empty()
    }
}

fn some_of<T: Copy>(rng: &mut SmallRng, all: &[T], share: f64) -> Vec<T> {
    all.iter().copied().filter(|_| rng.random_bool(share)).collect()
}
