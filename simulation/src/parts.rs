//! What the machines of a world share.

use std::cell::OnceCell;
use std::rc::Rc;

use headwater_model::ReplicaSetId;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::alarm::Pager;
use crate::disk::Health;
use crate::lasting::equipment::Equipment;
use crate::mongo::{Shared, set};
use crate::names::deployment;
use crate::network::Network;
use crate::obstacles::Obstacles;
use crate::oracle::Oracle;
use crate::scenario::Draw;
use crate::store::Store;
use crate::target::SharedServer;

/// What all parts of a world share. Cheap to clone.
#[derive(Clone)]
pub struct Parts {
    /// The description of the world.
    pub draw: Rc<Draw>,
    /// The network.
    pub network: Network,
    /// The oracles, which know the store and the source.
    pub oracle: Oracle,
    /// The store of the second copy.
    pub copy: Option<Store>,
    /// The target of a follower.
    pub target: Option<SharedServer>,
    /// The service that pages people.
    pub pager: Option<Pager>,
    /// Whether disks still fail.
    pub health: Health,
    /// What keeps single machines from their services.
    pub obstacles: Obstacles,
    /// What the daemons have from the phase of lasting faults on.
    pub equipment: Rc<OnceCell<Equipment>>,
}

impl Parts {
    /// A seed for each name and number, so that each part has its own stream of random numbers.
    pub fn seed_of(&self, name: &str, number: u64) -> u64 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.draw.seed.to_le_bytes());
        hasher.update(name.as_bytes());
        hasher.update(&number.to_le_bytes());
        let mut first = [0; 8];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        u64::from_le_bytes(first)
    }

    /// Every replica set of the source, by name: a single one, or config servers and shards.
    pub fn sets(&self) -> Vec<(ReplicaSetId, Shared)> {
        let named = |set: &Shared| {
            let id = ReplicaSetId::new(deployment()?, &set::lock(set).name).ok()?;
            Some((id, set.clone()))
        };
        self.oracle.sets().iter().filter_map(named).collect()
    }

    /// The connection string of the source.
    pub fn source_uri(&self) -> &'static str {
        match self.draw.cluster {
            None => "mongodb://m0:27017/?replicaSet=rs0",
            Some(_) => "mongodb://cfg-m0:27017/?replicaSet=cfg",
        }
    }

    /// The name of a replica set in requests; `None` if the deployment has only one.
    pub fn named(&self, set: &ReplicaSetId) -> Option<String> {
        self.draw.cluster.is_some().then(|| set.set().to_owned())
    }

    /// A random number generator for this name.
    pub fn rng(&self, name: &str) -> SmallRng {
        SmallRng::seed_from_u64(self.seed_of(name, 0))
    }
}
