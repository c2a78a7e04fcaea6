//! The settings of a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::{Directory, Thresholds};
use headwater_cluster::placement::NodeTimeouts;
use headwater_cluster::scrub::ScrubSchedule;
use headwater_cluster::{NodeId, Program};
use headwater_model::retention::Floor;
use headwater_model::{StoreUri, erasure, limits};
use headwater_store::backend::bucket::S3Bucket;
use headwater_store::backend::mongodb::BackingSet;
use headwater_store::oplog_store::MergeSettings;
use headwater_store::pack::groom;
use headwater_store::sealed::Keyring;

use crate::channels::Channels;
use crate::copies::CopyTarget;
use crate::machine::Machine;
use crate::metrics::Metrics;
use crate::probed_store::ProbedStore;
use crate::sign_in::SignIn;

/// All that the program passes to a node at its start: the operator's settings, and handles such as keyring, metrics and
/// channels.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Bytes of changes that a head holds in memory before it flushes them.
    pub memtable_bytes: usize,
    /// Bytes of blocks that a head keeps in memory.
    pub block_cache_bytes: usize,
    /// The memory that the process may use; `None` for no limit.
    pub memory_bytes: Option<usize>,
    /// Seconds between recovery images of a head that changes.
    pub recovery_image_seconds: u64,
    /// Oplog entries after which a recovery image is kept for the point-in-time window; 0 for none.
    pub window_image_entries: u64,
    /// Bytes that the window images of one replica set may take; `None` for a share of its other blocks.
    pub window_image_budget_bytes: Option<u64>,
    /// The age at which agents close an oplog slice; `None` for what suits the store.
    pub oplog_interval_ms: Option<u64>,
    /// Seconds between scheduled snapshots of a deployment that was added without an interval of its own.
    pub snapshot_interval_s: u64,
    /// The directory for temporary data of restores, which are removed when the restore ends. Without a directory they stay
    /// in memory.
    pub scratch: Option<std::path::PathBuf>,
    /// The id of the cluster, for the node that begins it.
    pub cluster: String,
    /// The address at which other nodes reach this one, `host:port`; without it the cluster keeps the address that it has.
    pub address: Option<String>,
    /// Nodes to ask for a vote while none is known.
    pub seeds: Vec<NodeId>,
    /// After which silence a node counts as lost.
    pub node_timeouts: NodeTimeouts,
    /// The MongoDB replica sets that hold the stores. None of them may be a source.
    pub backing_sets: Vec<BackingSet>,
    /// The addresses of the store, and of the oplog's if that is another one, without credentials.
    pub store_uris: (String, Option<String>),
    /// The stores and second copies that a recovery kit must name.
    pub recovery_stores: Vec<StoreUri>,
    /// The stores and second copies, with the verdicts of their probes.
    pub probed_stores: Vec<Arc<ProbedStore>>,
    /// The time between two regular probes of each.
    pub probe_interval: Duration,
    /// When slices of stored oplog are merged.
    pub merge: MergeSettings,
    /// Seconds that deletions wait in the trash; `None` leaves the cluster's delay as it is.
    pub deletion_delay_s: Option<u64>,
    /// The floor that the leader sets.
    pub floor: Floor,
    /// Months that the store and its copies keep the audit log.
    pub audit_kept_months: u32,
    /// The buckets whose object locks are extended.
    pub locked_buckets: Vec<S3Bucket>,
    /// The second copies.
    pub copies: Vec<CopyTarget>,
    /// When packs are groomed.
    pub groom: GroomRules,
    /// Seconds between two rounds of maintenance, which trim the stored oplog and remove what nothing refers to.
    pub maintenance_seconds: u64,
    /// How often everything stored is read and verified.
    pub scrub_schedule: ScrubSchedule,
    /// Bytes per second that the daily scrub may read.
    pub check_bytes_per_second: u64,
    /// Seconds between replay checks; 0 for none but those that users ask for.
    pub verification_interval_s: u64,
    /// Seconds between comparisons with the source; 0 for none but those that users ask for.
    pub comparison_interval_s: u64,
    /// The time between comparisons of names, options and indexes with the source; zero for none.
    pub definitions_interval: Duration,
    /// When data that disappears at the source is a loss.
    pub loss: LossLimits,
    /// From when on a condition is worth an alert.
    pub thresholds: Thresholds,
    /// Measures the directories that this node writes to.
    pub directories: Measure,
    /// The directory in which this node holds spare disk space; `None` if it has no disk.
    pub ballast_directory: Option<std::path::PathBuf>,
    /// Tests and describes the machine of this node; `None` in a simulation.
    pub machine: Option<Arc<dyn Machine>>,
    /// Where durations and failures are recorded.
    pub metrics: Metrics,
    /// The channels that notify people of alerts.
    pub channels: Channels,
    /// How people sign in; `None` if they use API keys only.
    pub sign_in: Option<SignIn>,
    /// Data keys, and where master keys come from.
    pub keyring: Keyring,
    /// Whether a deployment is encrypted if it was added without saying so.
    pub encrypt: bool,
    /// The version of the program and the feature level that this node reports.
    pub program: Program,
}

impl Tuning {
    /// The memory that all replica sets share for one kind of buffer. If the operator has raised the size of that buffer above
    /// its default, the pool is large enough for at least one.
    pub(crate) fn pool_bytes(&self, chosen_bytes: usize, default_bytes: usize) -> usize {
        let part = self.memory_bytes.unwrap_or(usize::MAX) / limits::memory::DAEMON_POOL_PART;
        if chosen_bytes > default_bytes {
            part.max(chosen_bytes)
        } else {
            part
        }
    }

    /// The time between two turns of trimming and merging oplog.
    pub fn maintenance_interval(&self) -> Duration {
        Duration::from_secs(self.maintenance_seconds)
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            memtable_bytes: limits::MEMTABLE_BUDGET_BYTES,
            block_cache_bytes: limits::BLOCK_CACHE_BYTES,
            memory_bytes: None,
            recovery_image_seconds: 60,
            window_image_entries: limits::WINDOW_IMAGE_ENTRIES,
            window_image_budget_bytes: None,
            oplog_interval_ms: None,
            // Every six hours, as in Ops Manager.
            snapshot_interval_s: 6 * 3600,
            scratch: Some(std::env::temp_dir().join("headwater-scratch")),
            cluster: "headwater".to_owned(),
            address: None,
            seeds: Vec::new(),
            node_timeouts: NodeTimeouts::default(),
            backing_sets: Vec::new(),
            merge: MergeSettings::default(),
            deletion_delay_s: None,
            floor: Floor::default(),
            audit_kept_months: limits::AUDIT_KEPT_MONTHS,
            locked_buckets: Vec::new(),
            copies: Vec::new(),
            groom: GroomRules::default(),
            maintenance_seconds: 60,
            scrub_schedule: ScrubSchedule::default(),
            check_bytes_per_second: 64 << 20,
            verification_interval_s: 86_400,
            comparison_interval_s: 86_400,
            // A listing is cheap, and a missing index should not wait for the daily comparison.
            definitions_interval: Duration::from_secs(300),
            loss: LossLimits::default(),
            thresholds: Thresholds::default(),
            directories: Measure::default(),
            ballast_directory: None,
            machine: None,
            metrics: Metrics::default(),
            channels: Channels::default(),
            store_uris: (String::new(), None),
            recovery_stores: Vec::new(),
            probed_stores: Vec::new(),
            probe_interval: Duration::from_secs(limits::STORE_PROBE_INTERVAL_S),
            sign_in: None,
            keyring: Keyring::default(),
            encrypt: false,
            program: Program::OWN,
        }
    }
}

/// The rules for grooming.
#[derive(Clone, Copy, Debug)]
pub struct GroomRules {
    /// When packs are worth rewriting.
    pub thresholds: groom::Thresholds,
    /// The age at which dead blocks are counted again, in milliseconds.
    pub count_max_age_ms: i64,
    /// The least time between two grooms, in milliseconds, also after one that failed.
    pub rest_ms: i64,
    /// The least time between two rewrites that only [erase](headwater_model::erasure), in milliseconds.
    pub erasure_period_min_ms: i64,
}

impl Default for GroomRules {
    /// Counts after three days, as Ops Manager does; at least an hour between two grooms.
    fn default() -> Self {
        GroomRules {
            thresholds: groom::Thresholds::default(),
            count_max_age_ms: 3 * 86_400_000,
            rest_ms: 3_600_000,
            erasure_period_min_ms: erasure::PERIOD_MIN_MS,
        }
    }
}

/// When data that disappears is a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossLimits {
    /// The percentage of the documents, collections or databases that disappears; 0 turns the check off.
    pub percent: u64,
    /// The span within which they disappear, in seconds.
    pub within_s: u32,
}

impl Default for LossLimits {
    /// No usual change removes half of the data of a source, and ten minutes are enough for a script that drops everything.
    fn default() -> Self {
        LossLimits {
            percent: 50,
            within_s: 600,
        }
    }
}

/// Measures the directories of a daemon. `None` if it has none, such as when everything is in a bucket.
#[derive(Clone, Default)]
pub struct Measure(pub Option<Arc<dyn Fn() -> Vec<Directory> + Send + Sync>>);

impl fmt::Debug for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Measure")
    }
}
