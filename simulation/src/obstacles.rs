//! What keeps a single process from a service that the others reach. Unlike the faults of `chaos.rs`, these last.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::network::Peer;

/// Something outside the cluster that a process needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// The store.
    Store,
    /// The second copy.
    Copy,
    /// The service that has the master key.
    MasterKey,
    /// The service that pages people.
    Channel,
    /// The target of a follower.
    Target,
    /// The replica set of the source that has this name.
    Source(String),
}

/// How a service fails for a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Every call fails at once, as with a wrong credential or a wrong clock.
    Rejects,
    /// No call is answered, as behind a firewall that drops packets.
    Hangs,
    /// A store can be read, and not written.
    ReadOnly,
}

#[derive(Debug, Default)]
struct Table {
    obstacles: BTreeMap<(Peer, Service), Obstacle>,
    flush_ms: BTreeMap<Peer, u64>,
}

/// The obstacles of all machines. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Obstacles(Arc<Mutex<Table>>);

impl Obstacles {
    /// Puts an obstacle between a machine and a service.
    pub fn set(&self, machine: Peer, service: Service, obstacle: Obstacle) {
        self.0.lock().obstacles.insert((machine, service), obstacle);
    }

    /// Lets every flush of a machine's disk take this long.
    pub fn slow_down(&self, machine: Peer, flush_ms: u64) {
        self.0.lock().flush_ms.insert(machine, flush_ms);
    }

    /// The obstacles of one machine.
    pub fn of(&self, machine: Peer) -> OwnObstacles {
        let all = self.clone();
        OwnObstacles { all, machine }
    }
}

/// The obstacles of one machine.
#[derive(Clone, Debug)]
pub struct OwnObstacles {
    all: Obstacles,
    machine: Peer,
}

impl OwnObstacles {
    /// What keeps it from a service now.
    pub fn before(&self, service: &Service) -> Option<Obstacle> {
        let table = self.all.0.lock();
        if table.obstacles.is_empty() {
            return None;
        }
        table.obstacles.get(&(self.machine, service.clone())).copied()
    }

    /// How long its flushes take at least, in milliseconds.
    pub fn flush_ms(&self) -> u64 {
        self.all.0.lock().flush_ms.get(self.machine).copied().unwrap_or(0)
    }
}
