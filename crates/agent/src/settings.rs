//! The settings of an agent.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::real::{Authorities, Watched};
use headwater_model::limits::{self, MIB};

/// A slice of an idle source gets one more of the server's no-ops for every so many streams of its agent, since each slice
/// is a durable write. An agent with up to 1200 idle streams then sends at most 40 slices a second.
const STREAMS_PER_HELD_NOOP: usize = 400;

/// How many scans run at once in each replica set, unless the operator says otherwise. Three keep the network busy, and a
/// source hardly notices them.
pub const SCANS_AT_ONCE: usize = 3;
/// The most scans at once. Each takes about 80 MiB of memory.
pub const SCANS_AT_ONCE_MAX: usize = 32;

/// Settings of one agent. The defaults of [`AgentSettings::new`] suit nearly everyone.
#[derive(Clone)]
pub struct AgentSettings {
    /// Base URLs of the service's nodes, as `http://host:port` or `https://…`; tried in turn.
    pub service: Vec<String>,
    /// The authorities that a service with `https` is checked against.
    pub authorities: Authorities,
    /// The agent key. Never logged.
    pub key: Watched<Arc<str>>,
    /// The agent's own id, created at its first start and kept.
    pub agent_id: String,
    /// The machine it runs on; only shown to people.
    pub host_name: String,
    /// Its version; only shown to people.
    pub version: String,
    /// How many collections, or parts of large ones, are scanned at once in each replica set.
    pub scans_at_once: usize,
    /// The memory that all streams together should fit into; `None` for no limit.
    pub memory_bytes: Option<usize>,
    /// The most cores that compress documents; `None` for all.
    pub max_cores: Option<usize>,
    /// How many bytes per second all scans together read from the sources; `None` for no limit.
    pub read_rate: Option<u64>,
    /// A slice of an initial sync is closed when it has this many bytes of BSON.
    pub slice_bytes: usize,
    /// A collection with more bytes of BSON than this is scanned in parts.
    pub split_over_bytes: u64,
    /// The most parts of one collection.
    pub split_max_parts: u32,
    /// A quick scan is not given up before this time. Its first seconds are slow, since connections are opened and caches are cold.
    pub quick_scan_warm_up: Duration,
    /// From so many collections on, small ones are sent in common slices, and indexes are listed from the catalog. Finding
    /// the small ones reads the start of large ones twice.
    pub many_collections: usize,
    /// How long one request to the service may take.
    pub request_timeout: Duration,
    /// How long the source may take to answer one command; selecting a server and connecting have their own, shorter limits.
    pub source_timeout: Duration,
    /// Time between two polls.
    pub poll_every: Duration,
    /// Time between two requests for orders.
    pub orders_every: Duration,
    /// Time between two no-ops of an idle source: the default of MongoDB's `periodicNoopIntervalSecs`.
    pub noops_every: Duration,
    /// See [`STREAMS_PER_HELD_NOOP`].
    pub streams_per_held_noop: usize,
}

impl AgentSettings {
    /// Settings with every default.
    pub fn new(service: Vec<String>, key: impl Into<String>, agent_id: impl Into<String>) -> Self {
        AgentSettings {
            service,
            authorities: Watched::fixed(None),
            key: Watched::fixed(key.into().into()),
            agent_id: agent_id.into(),
            host_name: String::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            scans_at_once: SCANS_AT_ONCE,
            memory_bytes: None,
            max_cores: None,
            read_rate: None,
            slice_bytes: limits::SYNC_SLICE_TARGET_BYTES,
            split_over_bytes: 1024 * MIB as u64,
            split_max_parts: 16,
            quick_scan_warm_up: Duration::from_secs(10),
            many_collections: 32,
            request_timeout: Duration::from_secs(60),
            source_timeout: Duration::from_secs(120),
            poll_every: Duration::from_millis(500),
            orders_every: Duration::from_secs(1),
            noops_every: Duration::from_secs(10),
            streams_per_held_noop: STREAMS_PER_HELD_NOOP,
        }
    }

    /// The memory in which a scan in natural order sorts its documents at first. By default it covers a bulk insert of 16 MiB that
    /// another one overtook.
    pub fn window_bytes(&self) -> usize {
        3 * self.slice_bytes
    }
}

impl fmt::Debug for AgentSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentSettings")
            .field("service", &self.service)
            .field("agent_id", &self.agent_id)
            .field("scans_at_once", &self.scans_at_once)
            .finish_non_exhaustive()
    }
}
