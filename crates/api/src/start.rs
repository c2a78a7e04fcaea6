//! Starts a daemon. The program and the simulation both call this, each with its own environment.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use headwater_actors::leader::lock_keeper::lockable_buckets;
use headwater_actors::node::{Duties, Node};
use headwater_actors::tree::Child;
use headwater_cluster::alerts::Thresholds;
use headwater_cluster::scrub::ScrubSchedule;
use headwater_cluster::{Control, ControlError, Identity, Network, NodeId, Retention};
use headwater_config::Settings;
use headwater_config::copies::CopySettings;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::probed_store::why_unshareable;
use headwater_daemon_context::settings::{LossLimits, Tuning};
use headwater_host::real::TlsAcceptor;
use headwater_host::{Host, Kv, Serve};
use headwater_model::KeyRole;
use headwater_peers::join::{JoinError, JoinOptions, NodeIdentity, claim_separate_stores, join};
use headwater_protocol::internal::STRANGERS;
use headwater_store::backend::open::{OpenedStores, StoreUris};
use headwater_store::objects::{Objects, StoreError};
use headwater_store::{markers, ownership};

use crate::Api;
use crate::kit_watch::Asker;
use crate::server::Server;

/// How long a command may take at the leader before its outcome is unknown.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a start waits for the listing of the markers. A store that hangs must not keep the node from voting.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(5);

/// What a daemon runs on.
pub struct Environment {
    /// Clock, entropy, tasks and threads.
    pub host: Host,
    /// Its own disk.
    pub disk: Arc<dyn Kv>,
    /// The stores.
    pub stores: OpenedStores,
    /// The addresses of the stores.
    pub places: StoreUris,
    /// The way to the other daemons.
    pub network: Arc<dyn Network>,
    /// Its certificate; `None` for plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// The directory for temporary data, which is emptied; without one they stay in memory.
    pub scratch: Option<PathBuf>,
}

/// What a daemon is given besides its settings.
pub struct StartOptions {
    /// The address at which other nodes reach it.
    pub address: String,
    /// Whether the first node of `cluster.join` begins the cluster, if the store belongs to none.
    pub bootstrap: bool,
    /// The API keys that it registers.
    pub keys: [(KeyRole, String); 2],
    /// After how many log entries Raft writes a snapshot, and how many it keeps then; `None` for its defaults.
    pub log_entries: Option<(u64, u64)>,
}

/// Why a daemon cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its disk or its stores cannot be used.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// Raft cannot start.
    #[error("cannot open the control state: {0}")]
    Control(ControlError),
    /// It cannot become a member of the cluster.
    #[error("{0}")]
    Rejected(String),
}

/// A running daemon.
pub struct Daemon {
    /// Serves users and agents.
    pub api: Arc<Api>,
    /// Serves other daemons.
    pub server: Arc<dyn Serve>,
    /// The id of its cluster.
    pub cluster: String,
    /// Its control state.
    pub control: Control,
    tree: Child,
}

impl Daemon {
    /// Stops the actors, and then Raft. Returns once everything that was acknowledged is durable.
    pub async fn stop(self) {
        drop(self.tree);
        self.control.shutdown().await;
    }
}

/// Starts a daemon. `complete` adds to the translated settings what only the caller has, such as the master keys.
///
/// The only node of a cluster serves requests when this returns, unless its disk was set back. Any other does so as soon as there
/// is a leader.
pub async fn start(
    env: Environment,
    settings: &Settings,
    options: StartOptions,
    complete: impl FnOnce(Tuning) -> Tuning,
) -> Result<Daemon, StartError> {
    let mut tuning = complete(tuning_from(settings));
    let NodeIdentity { identity, node, voters } = enrol(&env, settings, &options, &mut tuning).await?;
    env.network.set_identity(&identity.cluster, node.0);

    let mut raft = with_timeouts(
        settings,
        headwater_cluster::Settings::among(voters, env.network.clone()),
    );
    if let Some(entries) = options.log_entries {
        (raft.entries_between_images, raft.entries_kept) = entries;
    }
    raft.stored_marker = newest_marker(env.stores.objects.as_ref(), &identity.cluster).await;
    let control = Control::start(&env.host, env.disk, node, raft)
        .await
        .map_err(StartError::Control)?;

    if let Some(leftovers) = env.scratch.clone() {
        env.host.blocking(move || std::fs::remove_dir_all(leftovers).ok()).await;
    }

    let stores = env.stores.stores.iter().map(|(_, objects)| objects.clone()).collect();
    let tuning = Tuning {
        scratch: env.scratch,
        cluster: identity.cluster.clone(),
        address: Some(options.address),
        backing_sets: env.stores.backing_sets,
        ..tuning
    };
    let node = Node::new(NodeContext::new(env.host, control.clone(), env.stores.objects, tuning));
    let server = Server::of(node.clone());

    let access = server.api.access.clone();
    let status = server.api.status.clone();
    let present = server.api.present.clone();
    let duties = Duties {
        addresses: env.network.addresses().clone(),
        stores,
        tls: env.tls,
        sources: server.api.restores.clone(),
        admit_keys: Arc::new(move || {
            let access = access.clone();
            let keys = options.keys.clone();
            let admitted = async move {
                for (role, key) in keys {
                    access
                        .admit(&key, role, &format!("node-{}-{role}", access.ctx.node))
                        .await?;
                }
                Ok(())
            };
            admitted.boxed()
        }),
        survey: Arc::new(move || {
            let status = status.clone();
            let present = present.clone();
            async move {
                let state = status.ctx.control.state();
                let kit = status.kit.refresh(&status.ctx, &state, Asker::Monitor);
                let (survey, (), ()) =
                    futures::join!(status.survey(&state, None), present.record_losses_of_clusters(), kit);
                survey.alert_inputs(&status)
            }
            .boxed()
        }),
    };

    // Only a node without peers can register before it serves. Counting voters would not show that: in the middle of a change
    // of the members, the only voter already needs the answer of the next one.
    if control.is_leader() && control.members().len() == 1 {
        let joined = node.member.join(&duties).await;
        joined.map_err(|error| StartError::Rejected(error.message))?;
    }

    Ok(Daemon {
        api: server.api.clone(),
        server,
        cluster: identity.cluster,
        control,
        tree: node.run(duties),
    })
}

/// The number of the cluster's newest marker in the store; 0 if there is none, or if the store does not answer in time.
async fn newest_marker(objects: &dyn Objects, cluster: &str) -> u64 {
    let Ok(Ok(listed)) = tokio::time::timeout(MARKERS_TIMEOUT, markers::list(objects)).await else {
        return 0;
    };
    let own = listed.iter().filter(|marker| marker.cluster == cluster);
    own.map(|marker| marker.number).max().unwrap_or_default()
}

/// Finds out which node this is, or makes it one, and checks that the stores belong to its cluster.
async fn enrol(
    env: &Environment,
    settings: &Settings,
    options: &StartOptions,
    tuning: &mut Tuning,
) -> Result<NodeIdentity, StartError> {
    let address = &options.address;
    let objects = env.stores.objects.as_ref();
    // The numbers of the nodes in `cluster.join` are not known yet, so they get provisional ones.
    let listed = (STRANGERS..).zip(settings.join.iter().cloned());
    let others = listed
        .clone()
        .filter(|(_, other)| !options.bootstrap || other != address);
    tuning.seeds = others.map(|(id, _)| NodeId(id)).collect();

    let is_new = Identity::load(&env.disk).map_err(JoinError::Disk)?.is_none();
    check_locks_and_copies(env, settings, is_new, tuning).await?;

    // If the store has an owner, the first node has lost its disk and joins like any other.
    let begins_cluster = options.bootstrap
        && settings.join.first() == Some(address)
        && is_new
        && ownership::owner(objects).await.map_err(JoinError::Store)?.is_none();
    let ask = if begins_cluster {
        Vec::new()
    } else {
        tuning.seeds.clone()
    };
    if let Some(reason) = why_unshareable(&tuning.probed_stores)
        && is_new
        && !ask.is_empty()
    {
        return Err(StartError::Rejected(reason));
    }

    let addresses = env.network.addresses();
    addresses.know(listed);
    let joining = JoinOptions {
        address: address.clone(),
        ask,
        program: tuning.program,
    };
    let enrolled = join(&env.host, &env.disk, objects, &joining, &*env.network, addresses).await?;

    match env.stores.require_not_moved(&env.places).await {
        // A store that does not answer must not keep the node from taking part in Raft.
        Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store is not checked yet: {error}"),
        result => result.map_err(JoinError::Store)?,
    }
    claim_separate_stores(&env.disk, objects, env.stores.separate_stores(), &enrolled.identity).await?;
    Ok(enrolled)
}

/// Finds the buckets whose object locks this daemon extends, and rejects a copy that is the primary store.
async fn check_locks_and_copies(
    env: &Environment,
    settings: &Settings,
    is_new: bool,
    tuning: &mut Tuning,
) -> Result<(), StartError> {
    if settings.extend_locks {
        let buckets = lockable_buckets(&env.host, &env.places, !is_new).await;
        tuning.locked_buckets =
            buckets.map_err(|reason| StartError::Rejected(format!("store.extendLocks is on, but {reason}")))?;
    }

    for copy in &settings.copies {
        if env.stores.stores.iter().any(|(uri, _)| *uri == copy.uri) {
            let reason = format!(
                "copy {} points to the primary store: remove it from store.copies",
                copy.name
            );
            return Err(StartError::Rejected(reason));
        }
        if copy.extend_locks {
            // The bucket is not asked, since a lost copy must not keep a daemon from starting.
            let buckets = lockable_buckets(&env.host, &StoreUris::one(copy.uri.clone()), true).await;
            let buckets = buckets.map_err(|reason| StartError::Rejected(format!("copy {}: {reason}", copy.name)))?;
            tuning.locked_buckets.extend(buckets);
        }
    }
    Ok(())
}

/// Translates the settings for the actors.
fn tuning_from(settings: &Settings) -> Tuning {
    Tuning {
        store_uris: (
            settings.store.to_string(),
            settings.oplog_store.as_ref().map(ToString::to_string),
        ),
        recovery_stores: settings.all_stores().cloned().collect(),
        oplog_interval_ms: settings.oplog_interval_ms,
        window_image_entries: settings.window_image_entries,
        window_image_budget_bytes: settings.window_image_budget_bytes,
        memtable_bytes: settings.memtable_budget_bytes,
        block_cache_bytes: settings.block_cache_bytes,
        snapshot_interval_s: settings.snapshot_interval_seconds,
        scrub_schedule: ScrubSchedule {
            cycle_days: settings.scrub_cycle_days,
        },
        check_bytes_per_second: settings.check_bytes_per_second,
        verification_interval_s: settings.verification_interval_seconds,
        comparison_interval_s: settings.comparison_interval_seconds,
        probe_interval: Duration::from_secs(settings.probe_interval_seconds),
        loss: LossLimits {
            percent: settings.alert_loss_percent,
            within_s: u32::try_from(settings.alert_loss_within_seconds).unwrap_or(u32::MAX),
        },
        thresholds: Thresholds {
            oplog_behind_s: settings.alert_oplog_behind_seconds,
            follower_behind_s: settings.alert_oplog_behind_seconds,
            agent_down_s: settings.alert_agent_down_seconds,
            node_down_s: settings.alert_node_down_seconds,
            verification_interval_s: settings.verification_interval_seconds,
            drill_interval_s: settings.drill_interval_seconds,
            free_space_percent: settings.alert_free_space_percent,
            ..Thresholds::default()
        },
        encrypt: settings.encrypt,
        deletion_delay_s: settings.deletion_delay_seconds,
        floor: settings.floor,
        audit_kept_months: settings.audit_kept_months,
        copies: settings.copies.iter().map(copy_target).collect(),
        ..Tuning::default()
    }
}

fn copy_target(copy: &CopySettings) -> CopyTarget {
    CopyTarget {
        name: copy.name.clone(),
        uri: copy.uri.clone(),
        retention: copy.retention.applied_to(Retention::default()),
        interval: Duration::from_secs(copy.interval_seconds),
        store: Arc::default(),
        health: Arc::default(),
    }
}

/// Raft's timeouts. A follower starts an election after four to seven heartbeats without the leader: by default 500 to 800
/// ms, with which a cluster has no leader for 1.7 s at most.
fn with_timeouts(settings: &Settings, raft: headwater_cluster::Settings) -> headwater_cluster::Settings {
    headwater_cluster::Settings {
        heartbeat_ms: settings.heartbeat_ms,
        election_min_ms: settings.heartbeat_ms * 25 / 6,
        election_max_ms: settings.heartbeat_ms * 20 / 3,
        submit_timeout: SUBMIT_TIMEOUT,
        ..raft
    }
}

#[cfg(test)]
mod tests {
    use headwater_config::Sources;

    use super::*;

    #[test]
    fn settings_reach_the_work_they_are_about() {
        let text = "store:\n  oplogInterval: 2s\nalerts:\n  nodeDown: 20m\n  freeSpace: 3%\n  oplogBehind: 90m\nchecks:\n  readRate: 3MiB\nhead:\n  blockCache: 5MiB\ncluster:\n  heartbeat: 300ms\n";
        let sources = Sources {
            flags: vec![],
            env: &|_| None,
            exists: &|_| false,
            file: Some(("headwater.yaml", text)),
        };
        let settings = Settings::resolve(&sources).unwrap();
        let raft = with_timeouts(&settings, headwater_cluster::Settings::single(NodeId(1)));
        assert_eq!(
            (raft.heartbeat_ms, raft.election_min_ms, raft.election_max_ms),
            (300, 1250, 2000)
        );
        let tuning = tuning_from(&settings);
        assert_eq!(tuning.thresholds.node_down_s, 20 * 60);
        assert_eq!(tuning.thresholds.free_space_percent, 3);
        assert_eq!(tuning.thresholds.oplog_behind_s, 90 * 60);
        assert_eq!(tuning.check_bytes_per_second, 3 << 20);
        assert_eq!(tuning.block_cache_bytes, 5 << 20);
        assert_eq!(tuning.oplog_interval_ms, Some(2000));
    }
}
