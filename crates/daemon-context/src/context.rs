//! The parts of a node that everything on it needs.

use std::path::Path;
use std::sync::Arc;

use headwater_cluster::alerts::{Directory, GivenSource};
use headwater_cluster::{Control, NodeId};
use headwater_host::Host;
use headwater_host::memory_pool::MemoryPool;
use headwater_model::erasure::ErasurePeriod;
use headwater_model::retention::Retention;
use headwater_model::{DeploymentName, ReplicaSetId, limits};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::health::{Monitored, StoreHealth};
use headwater_store::layout;
use headwater_store::objects::Objects;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::channels::ChannelHealth;
use crate::eras::Eras;
use crate::error::not_found;
use crate::metrics::TimedObjects;
use crate::read_damage::ReadDamage;
use crate::readers::Readers;
use crate::scratch_space::ScratchSpace;
use crate::settings::Tuning;

/// Idle recovery images and rounds of the groom wait one interval for every so many replica sets, since each writes to the
/// cluster's one Raft log. At one a minute, this many take about a hundredth of a core. The leader's checks of the catalog and
/// of alerts wait in the same way…
const SETS_PER_UPKEEP_INTERVAL: usize = 100;
/// …but no more intervals than this. A new owner then replays 30 no-ops, a tenth of the slices of a busy replica set.
const UPKEEP_INTERVALS_MAX: usize = 5;

/// The parts of a node that every replica set needs.
#[derive(Clone)]
pub struct NodeContext {
    /// Clock, entropy, tasks, blocking work.
    pub host: Host,
    /// The control state.
    pub control: Control,
    /// The backing store. The objects of a deployment must be reached through [`crate::encryption`], since they may be encrypted.
    pub objects: Arc<dyn Objects>,
    /// Set if the control state is private to this process. Objects that only that state refers to are then kept here, in memory,
    /// so that they end with it.
    pub private_objects: Option<MemoryObjects>,
    /// Whether the store answers and has space, judging by this node's requests.
    pub store_health: Arc<StoreHealth>,
    /// Whether the alert channels take this node's notifications.
    pub channel_health: ChannelHealth,
    /// The number of this node.
    pub node: NodeId,
    /// Settings.
    pub tuning: Tuning,
    /// The memory of all block caches.
    pub block_caches: MemoryPool,
    /// The memory of the memtables of all heads.
    pub memtables: MemoryPool,
    /// Which shards the clusters had when.
    pub eras: Eras,
    /// The repositories of other owners that were read lately.
    pub readers: Readers,
    /// The damage that readers have met lately.
    pub read_damage: Arc<ReadDamage>,
    /// The temporary files that each deployment has.
    pub scratch_space: ScratchSpace,
    /// When the last check began that found the control state and the store to share one history.
    pub history_checked: Arc<Mutex<Option<Instant>>>,
    /// The source that this process was started with, if it is a quickstart whose deployment has not accepted that.
    pub given_source: Arc<Mutex<Option<GivenSource>>>,
}

impl NodeContext {
    /// The context of a node that has just started. Its requests to the store and its notifications are watched.
    pub fn new(host: Host, control: Control, inner: Arc<dyn Objects>, mut tuning: Tuning) -> NodeContext {
        let channel_health = ChannelHealth::default();
        for channel in &mut tuning.channels.all {
            *channel = channel_health.watch(channel.clone());
        }

        let metrics = tuning.metrics.clone();
        let health = Arc::<StoreHealth>::default();
        let objects = Arc::new(TimedObjects { inner, metrics });
        NodeContext {
            host,
            node: control.node(),
            control,
            store_health: health.clone(),
            channel_health,
            objects: Arc::new(Monitored { objects, health }),
            block_caches: MemoryPool::new(tuning.pool_bytes(tuning.block_cache_bytes, limits::BLOCK_CACHE_BYTES)),
            memtables: MemoryPool::new(tuning.pool_bytes(tuning.memtable_bytes, limits::MEMTABLE_BUDGET_BYTES)),
            private_objects: None,
            tuning,
            eras: Eras::default(),
            readers: Readers::default(),
            read_damage: Arc::default(),
            scratch_space: ScratchSpace::default(),
            history_checked: Arc::default(),
            given_source: Arc::default(),
        }
    }

    /// This context for a control state that only this process has.
    pub fn into_private(self) -> NodeContext {
        NodeContext {
            private_objects: Some(MemoryObjects::new()),
            ..self
        }
    }

    /// The wall clock, in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        self.host.clock.now_ms()
    }

    /// The time by which backups expire, in milliseconds since 1970. Whatever deletes uses it instead of the clock.
    pub fn expiry_time_ms(&self) -> i64 {
        headwater_cluster::expiry_time::now_ms(&self.control.state(), self.now_ms())
    }

    /// How many of its usual intervals periodic work may wait if no backup depends on it. More than one only in large clusters.
    pub fn upkeep_intervals(&self) -> u32 {
        let sets = self.control.state().replica_sets.len();
        (sets / SETS_PER_UPKEEP_INTERVAL).clamp(1, UPKEEP_INTERVALS_MAX) as u32
    }

    /// Whether upkeep with little to do should wait, since the store bills each request. A full store needs its upkeep.
    pub fn saves_requests(&self) -> bool {
        self.objects.bills_requests(layout::MARKERS) && !self.store_health.is_full()
    }

    /// The time between two turns to erase, for backups with this retention.
    pub fn erasure_period(&self, retention: Retention) -> ErasurePeriod {
        ErasurePeriod::of(retention, self.tuning.groom.erasure_period_min_ms)
    }

    /// Whether the first store is full, or would be short of space with so many further bytes. Work that only erases then waits,
    /// since it needs space before it frees any.
    pub fn lacks_space_for(&self, bytes: u64) -> bool {
        let store = self.tuning.store_uris.0.strip_prefix("file:").map(Path::new);
        let directories = self
            .tuning
            .directories
            .0
            .as_ref()
            .map(|measure| measure())
            .unwrap_or_default();
        let percent = self.tuning.thresholds.free_space_percent;
        self.store_health.is_full() || store.is_some_and(|store| would_be_low(&directories, store, bytes, percent))
    }

    /// Fails if there is no such deployment.
    pub fn known(&self, name: &DeploymentName) -> Result<(), RequestError> {
        if self.control.state().deployments.contains_key(name) {
            Ok(())
        } else {
            Err(not_found("deployment", name))
        }
    }

    /// The replica sets of a deployment.
    pub fn sets_of(&self, name: &DeploymentName) -> Vec<ReplicaSetId> {
        self.control.state().sets_of(name).cloned().collect()
    }

    /// The replica set of a deployment that has exactly one.
    pub fn only_set(&self, name: &DeploymentName) -> Result<ReplicaSetId, RequestError> {
        self.known(name)?;
        let message = match &self.sets_of(name)[..] {
            [only] => return Ok(only.clone()),
            [] => format!("no agent has reached deployment {name} yet: see `headwater status`"),
            sets => {
                let names: Vec<String> = sets.iter().map(ToString::to_string).collect();
                format!(
                    "{name} is a sharded cluster; name one of its members: {}",
                    names.join(", ")
                )
            }
        };
        Err(RequestError::new(RequestErrorKind::Conflict, message))
    }
}

/// Whether the file system of `store` would have less than `percent` free. It is that of the innermost directory around it.
fn would_be_low(directories: &[Directory], store: &Path, bytes: u64, percent: u64) -> bool {
    let around = directories
        .iter()
        .filter(|directory| store.starts_with(&directory.path));
    let innermost = around.max_by_key(|directory| directory.path.len());
    innermost
        .is_some_and(|directory| directory.free_bytes < bytes.saturating_add(directory.total_bytes / 100 * percent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_system_of_the_store_decides_whether_a_rewrite_fits() {
        let directories = [("/node", 10), ("/node/volume", 300)].map(|(path, free_bytes)| Directory {
            path: path.to_owned(),
            free_bytes,
            total_bytes: 1000,
        });
        let is_low = |store: &str, bytes| would_be_low(&directories, Path::new(store), bytes, 10);
        assert!(is_low("/node/store", 0));
        assert!(!is_low("/node/volume", 200) && is_low("/node/volume", 201));
    }
}
