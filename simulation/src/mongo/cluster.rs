//! A sharded cluster: config servers, shards, and a bank whose accounts have the same sum at every cluster time.
//!
//! One program plays every router, coordinator and balancer. It acts only on majority-committed data, and passes cluster
//! times on as real servers do, so that a cause always has an earlier cluster time than its effect. Transfers are in
//! [`super::transfer`], migrations in [`super::migration`], and drops, renames and reshardings in [`super::catalog`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bson::{Bson, Document, doc, oid::ObjectId};
use headwater_model::{CollectionUuid, Ts};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::catalog::Catalog;
use super::migration::{Deletion, Migration};
use super::operations::{Place, write};
use super::oplog::binary;
use super::set::{Mongo, MongoDraw, Role, Shared, lock};
use super::transfer::Transfer;
use super::workload;

/// What a sharded cluster consists of.
#[derive(Clone, Debug)]
pub struct ClusterDraw {
    /// Number of members of the config servers, then of each shard.
    pub members: Vec<usize>,
    /// Seconds by which the clocks of each are fast.
    pub skew_s: Vec<u32>,
    /// Number of accounts of the bank.
    pub accounts: i64,
    /// Number of accounts in a chunk.
    pub chunk: i64,
    /// Transfers in ten seconds.
    pub transfers: u32,
    /// The usual maximum delay of a message to a participant of a transaction, in milliseconds.
    pub lag_ms: u64,
    /// How many of a hundred transactions are aborted.
    pub aborts: u32,
    /// The mean number of seconds between migrations.
    pub migrate_s: Option<u32>,
    /// The mean number of milliseconds between two exchanges of the cluster time by otherwise unrelated members.
    pub gossip_ms: u32,
    /// Whether a sharded collection is dropped, renamed and resharded.
    pub changes_catalog: bool,
}

/// The initial balance of an account.
pub const DEPOSIT: i64 = 100;
/// The interval at which a cluster acts.
pub const TICK: Duration = Duration::from_millis(20);

impl ClusterDraw {
    /// One of four seeds has a cluster. It is drawn from a stream of its own, so that the other seeds keep their worlds.
    pub fn of(seed: u64) -> Option<ClusterDraw> {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x7368_6172_6465_22f4);
        let rng = &mut rng;
        if rng.random_range(0..4) > 0 {
            return None;
        }
        let shards = rng.random_range(2..=3);
        Some(ClusterDraw {
            members: (0..=shards).map(|_| [1, 1, 3][rng.random_range(0..3)]).collect(),
            skew_s: (0..=shards).map(|_| [0, 0, 1, 3][rng.random_range(0..4)]).collect(),
            accounts: rng.random_range(6..40),
            chunk: rng.random_range(1..8),
            transfers: rng.random_range(2..60),
            lag_ms: [30, 300, 2000][rng.random_range(0..3)],
            aborts: [0, 10, 30][rng.random_range(0..3)],
            migrate_s: [None, Some(3), Some(12)][rng.random_range(0..3)],
            gossip_ms: [100, 2000, 20_000][rng.random_range(0..3)],
            changes_catalog: rng.random_bool(0.5),
        })
    }

    /// The sum of all accounts.
    pub fn sum(&self) -> i64 {
        self.accounts * DEPOSIT
    }

    /// The names of the replica sets, beginning with the config servers.
    pub fn set_names(&self) -> Vec<String> {
        let shards = (0..self.members.len() - 1).map(|at| format!("sh{at}"));
        std::iter::once("cfg".to_owned()).chain(shards).collect()
    }

    fn chunks(&self) -> i64 {
        (self.accounts + self.chunk - 1) / self.chunk
    }
}

/// A sharded cluster.
pub struct Cluster {
    /// Its description.
    pub draw: ClusterDraw,
    /// The config servers.
    pub config: Shared,
    /// The shards.
    pub shards: Vec<Shared>,
    /// The collection of accounts, which has the same UUID on every shard.
    pub bank: Place,
    /// `config.chunks`.
    pub routing: Place,
    settings: Place,
    /// `config.transaction_coordinators` of each shard.
    pub coordinators: Vec<Place>,
    /// Which shard owns each chunk.
    pub owners: Vec<usize>,
    pub(super) transfers: Vec<Transfer>,
    pub(super) migration: Option<Migration>,
    pub(super) deletions: Vec<Deletion>,
    catalog: Option<Catalog>,
    pub(super) rng: SmallRng,
}

impl Cluster {
    /// Creates a cluster in which every account has its deposit. `of` describes every replica set.
    pub fn new(mut seed: impl FnMut(&str) -> u64, draw: &ClusterDraw, of: &MongoDraw) -> Cluster {
        let names = draw.set_names();
        let mut set = |at: usize, role| {
            let name = &names[at];
            let draw = MongoDraw {
                members: draw.members[at],
                skew_s: draw.skew_s[at],
                ..of.clone()
            };
            Mongo::new(seed(&format!("mongo {name}")), name, role, draw)
        };
        let mut config = set(0, Role::ConfigServers);
        let shards = 1..draw.members.len();
        let mut shards: Vec<Mongo> = shards.map(|at| set(at, Role::Shard)).collect();
        let mut rng = SmallRng::seed_from_u64(seed("cluster"));
        let owners: Vec<usize> = (0..draw.chunks()).map(|_| rng.random_range(0..shards.len())).collect();
        let uuid = CollectionUuid(rng.random());
        let (routing, settings) = found(&mut config, &shards, uuid, &mut rng);
        for (chunk, owner) in owners.iter().enumerate() {
            let document = row(draw, uuid, chunk, &shards[*owner].name);
            let inserted = routing.insert(&mut config, document);
            write(&mut config, inserted);
        }
        let mut coordinators = Vec::new();
        for (at, shard) in shards.iter_mut().enumerate() {
            let own = shard.new_uuid();
            coordinators.push(Place::create(
                shard,
                "config",
                "transaction_coordinators",
                own,
                &["_id"],
            ));
            let bank = Place::create(shard, "bank", "accounts", uuid, &["k", "_id"]);
            for account in (0..draw.accounts).filter(|account| owners[(account / draw.chunk) as usize] == at) {
                let inserted = bank.insert(shard, doc! { "_id": account, "k": account, "balance": DEPOSIT });
                write(shard, inserted);
            }
        }
        let shared = |mongo| Arc::new(parking_lot::Mutex::new(mongo));
        let (config, shards): (Shared, Vec<Shared>) = (shared(config), shards.into_iter().map(shared).collect());
        let sets = std::iter::once(&config).chain(&shards).cloned().collect();
        Cluster {
            catalog: draw
                .changes_catalog
                .then(|| Catalog::new(sets, SmallRng::seed_from_u64(seed("catalog")))),
            draw: draw.clone(),
            bank: Place {
                ns: "bank.accounts".to_owned(),
                uuid,
                key: &["k", "_id"],
            },
            config,
            shards,
            routing,
            settings,
            coordinators,
            owners,
            transfers: Vec::new(),
            migration: None,
            deletions: Vec::new(),
            rng,
        }
    }

    /// All replica sets, the config servers first.
    pub fn sets(&self) -> Vec<Shared> {
        std::iter::once(&self.config).chain(&self.shards).cloned().collect()
    }

    /// One step. New transfers and migrations begin while `goes_on`; those that have begun are finished.
    pub fn tick(&mut self, goes_on: bool) {
        self.gossip();
        if goes_on {
            if self.rng.random_ratio(self.draw.transfers, 500) {
                self.begin_transfer();
            }
            if let Some(every) = self.draw.migrate_s
                && self.migration.is_none()
                && self.rng.random_ratio(1, every * 50)
            {
                self.begin_migration();
            }
            if self.rng.random_ratio(1, 1000) {
                self.change_settings();
            }
        }
        self.carry_transfers();
        self.carry_migration();
        self.carry_deletions();
        if let Some(catalog) = &mut self.catalog {
            catalog.tick(goes_on);
        }
    }

    /// Ends transactions inside single shards, which no coordinator ends.
    pub fn finish(&self) {
        for shard in &self.shards {
            let mut shard = lock(shard);
            if shard.is_writable() {
                workload::finish(&mut shard);
            }
        }
    }

    /// Whether no transfer, migration, deletion or change of the catalog is in progress.
    pub fn is_idle(&self) -> bool {
        self.transfers.is_empty()
            && self.migration.is_none()
            && self.deletions.is_empty()
            && self.catalog.as_ref().is_none_or(Catalog::is_idle)
    }

    /// Two replica sets exchange their cluster times.
    fn gossip(&mut self) {
        if !self.rng.random_ratio(20, self.draw.gossip_ms) {
            return;
        }
        let sets = self.sets();
        let one = self.rng.random_range(0..sets.len());
        let other = self.rng.random_range(0..sets.len());
        send_cluster_time(&sets[one], &sets[other]);
        send_cluster_time(&sets[other], &sets[one]);
    }

    fn change_settings(&mut self) {
        let mut config = lock(&self.config);
        let Some((record, document)) = self.settings.find(&config, &Bson::String("balancer".to_owned())) else {
            return;
        };
        if config.is_writable() {
            let changed = self.settings.set(record, document, "n", Bson::Int32(self.rng.random()));
            write(&mut config, changed);
        }
    }

    /// The chunk that contains an account.
    pub fn chunk_of(&self, account: i64) -> usize {
        (account / self.draw.chunk) as usize
    }

    /// The accounts in a chunk.
    pub fn accounts_of(&self, chunk: usize) -> impl Iterator<Item = i64> + use<> {
        let from = chunk as i64 * self.draw.chunk;
        from..(from + self.draw.chunk).min(self.draw.accounts)
    }

    /// Accounts that a transfer in progress uses.
    pub(super) fn busy(&self) -> BTreeSet<i64> {
        let all = self.transfers.iter().flat_map(Transfer::accounts);
        all.collect()
    }

    /// The document in `config.chunks` that assigns a chunk to a shard.
    pub(super) fn row(&self, chunk: usize, shard: &str) -> Document {
        row(&self.draw, self.bank.uuid, chunk, shard)
    }
}

/// Passes the cluster time of one replica set to another.
pub fn send_cluster_time(from: &Shared, to: &Shared) -> Ts {
    let time = lock(from).now();
    lock(to).learn(time);
    time
}

/// Creates the collections of the config servers.
fn found(config: &mut Mongo, shards: &[Mongo], bank: CollectionUuid, rng: &mut SmallRng) -> (Place, Place) {
    let place = |config: &mut Mongo, name: &str| {
        let uuid = config.new_uuid();
        Place::create(config, "config", name, uuid, &["_id"])
    };
    let version = place(config, "version");
    let row = doc! { "_id": 1, "currentVersion": 6, "clusterId": ObjectId::from_bytes(rng.random()) };
    let inserted = version.insert(config, row);
    write(config, inserted);
    let known = place(config, "shards");
    for shard in shards {
        let hosts: Vec<&str> = shard.members.iter().map(|member| member.address.as_str()).collect();
        let row = doc! { "_id": &shard.name, "host": format!("{}/{}", shard.name, hosts.join(",")), "state": 1 };
        let inserted = known.insert(config, row);
        write(config, inserted);
    }
    let databases = place(config, "databases");
    for shard in shards {
        for name in ["app", "crm"] {
            let row = doc! { "_id": workload::database(shard, name), "primary": &shard.name };
            let inserted = databases.insert(config, row);
            write(config, inserted);
        }
    }
    let inserted = databases.insert(config, doc! { "_id": "bank", "primary": &shards[0].name });
    write(config, inserted);
    let collections = place(config, "collections");
    let row = doc! { "_id": "bank.accounts", "uuid": binary(bank), "key": { "k": 1 } };
    let inserted = collections.insert(config, row);
    write(config, inserted);
    let settings = place(config, "settings");
    let inserted = settings.insert(config, doc! { "_id": "balancer", "mode": "full", "n": 0 });
    write(config, inserted);
    (place(config, "chunks"), settings)
}

fn row(draw: &ClusterDraw, uuid: CollectionUuid, chunk: usize, shard: &str) -> Document {
    let (from, to) = (chunk as i64 * draw.chunk, (chunk as i64 + 1) * draw.chunk);
    let min = if chunk == 0 { Bson::MinKey } else { Bson::Int64(from) };
    let max = if to >= draw.accounts {
        Bson::MaxKey
    } else {
        Bson::Int64(to)
    };
    doc! { "_id": chunk as i64, "uuid": binary(uuid), "min": { "k": min }, "max": { "k": max }, "shard": shard }
}
