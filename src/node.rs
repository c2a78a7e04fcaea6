//! Wires everything together: settings become a running node or a running agent.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use headwater_actors::disks::Measure;
use headwater_actors::enrol::{JoinOptions, NodeIdentity, claim_separate_stores, join, keep_claims};
use headwater_actors::{Backup, Eras, LossLimits, NodeContext, Outlines, Readers, Tuning};
use headwater_cluster::alerts::{Directory, Thresholds};
use headwater_cluster::scrub::ScrubSchedule;
use headwater_cluster::{Control, Identity, NodeId, Program};
use headwater_config::Settings;
use headwater_host::real::{SledKv, TlsAcceptor, disk_space, raise_open_files, warn_of_open};
use headwater_host::{FlushLimit, Host, Kv};
use headwater_model::{KeyRole, StoreUri};
use headwater_protocol::internal::{ClusterKey, STRANGERS};
use headwater_service::PeerEndpoint;
use headwater_store::backend::open::{self, Access, Opened, StoreUris};
use headwater_store::objects::StoreError;
use headwater_store::ownership;
use tokio::sync::watch;

use crate::diagnosis::ThisMachine;
use crate::keys::Keys;
use crate::transport::HttpTransport;
use crate::{ca_certificates, master_keys, notify};

/// How long a command may take at the leader before its outcome is unknown.
const SUBMIT_PATIENCE: Duration = Duration::from_secs(6);
/// Pause before a key that was not admitted is sent again. Mostly the cluster has no leader yet.
const ADMIT_PAUSE: Duration = Duration::from_secs(1);
/// Pause before a store that did not answer is opened again. The client of a bucket has retried for 30 s by then.
const STORE_PAUSE: Duration = Duration::from_secs(5);

/// What a node needs to start.
pub struct NodeSettings {
    /// The validated settings.
    pub settings: Settings,
    /// The API keys that it accepts.
    pub keys: Keys,
    /// Whether the first node of `cluster.join` begins the cluster, if the store belongs to none.
    pub bootstrap: bool,
}

/// A running node.
pub struct Node {
    /// Serves users and agents.
    pub backup: Backup,
    /// Serves other daemons.
    pub door: PeerEndpoint,
    /// Accepts TLS connections; `None` for plain HTTP.
    pub tls: Option<TlsAcceptor>,
    control: Control,
}

impl Node {
    /// Stops the node. Returns once everything that was acknowledged is durable.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.control.shutdown().await;
        Ok(())
    }
}

/// What an agent needs to run.
pub struct AgentSettings {
    /// Addresses of the backup servers, tried in turn.
    pub services: Vec<String>,
    /// The API key that it sends.
    pub key: String,
    /// CA certificates, PEM, for a service with `https`; `None` for those of the system.
    pub ca_pem: Option<Vec<u8>>,
    /// Its own id.
    pub id: String,
    /// Bytes per second that it reads in initial syncs; `None` for no limit.
    pub read_rate: Option<u64>,
    /// How many collections, or parts of large ones, it reads at once.
    pub scans_at_once: usize,
}

/// Starts a node. Must be called within an actix system, on a runtime with several threads.
pub async fn start_node(
    NodeSettings {
        settings,
        keys,
        bootstrap,
    }: NodeSettings,
    cluster_key: &str,
) -> anyhow::Result<Node> {
    raise_open_files();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"), folder = %settings.dir.display(), store = %settings.store, listen = %settings.listen,
        "Headwater starts"
    );
    let stores = [
        Some(&settings.store),
        settings.oplog_store.as_ref(),
        settings.sync_store.as_ref(),
    ];
    let stores = stores.into_iter().flatten().filter_map(|store| match store {
        StoreUri::File(folder) => Some(folder),
        _ => None,
    });
    stores.chain([&settings.dir]).for_each(|folder| warn_of_open(folder));
    let host = Host::real()?;
    let opened = open_stores(&settings, &host).await.context("cannot open the store")?;
    let key = ClusterKey::new(cluster_key);
    let tls = tls(&settings)?;
    let calls = tls.as_ref().map(|(_, ca)| ca.as_deref());
    let transport = HttpTransport::new(host.clone(), key.clone(), calls)?;
    let kv = open_disk(&host, &settings.dir)
        .await
        .context("cannot open the control state")?;
    let address = advertised(&settings);
    let others = (STRANGERS..)
        .zip(&settings.join)
        .filter(|(_, other)| !bootstrap || **other != address);
    let seeds: Vec<NodeId> = others.map(|(id, _)| NodeId(id)).collect();
    // If the store has an owner, the first node has lost its disk and joins like any other.
    let begins = bootstrap
        && settings.join.first() == Some(&address)
        && Identity::load(&kv)?.is_none()
        && ownership::owner(opened.objects.as_ref())
            .await
            .context("cannot use the store")?
            .is_none();
    let unshareable = opened.without_conditions.first().map(|store| {
        format!(
            "{store} does not honour conditional writes, so two daemons could replace each other's oplog there: run a single \
             daemon, or move the backups to another service with `headwater store move`"
        )
    });
    if let Some(reason) = &unshareable {
        let joins = !begins && !seeds.is_empty() && Identity::load(&kv)?.is_none();
        anyhow::ensure!(!joins, "{reason}");
    }
    transport
        .addresses()
        .know((STRANGERS..).zip(settings.join.iter().cloned()));
    let options = JoinOptions {
        address,
        ask: if begins { Vec::new() } else { seeds.clone() },
        program: Program::OWN,
    };
    let NodeIdentity { identity, node, voters } = join(
        &host,
        &kv,
        opened.objects.as_ref(),
        &options,
        &transport,
        transport.addresses(),
    )
    .await?;
    match opened.require_in_use(&places(&settings)).await {
        // A store that does not answer must not keep the node from taking part in Raft.
        Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store is not checked yet: {error}"),
        looked => looked.context("cannot use the store")?,
    }
    claim_separate_stores(&kv, opened.objects.as_ref(), opened.separate_stores(), &identity).await?;
    drop(host.spawn(keep_claims(
        opened.separate_stores().cloned().collect(),
        identity.cluster.clone(),
    )));
    transport.at_home(&identity.cluster, node.0);
    let raft = timed(
        &settings,
        headwater_cluster::Settings::among(voters, Arc::new(transport.clone())),
    );
    let control = Control::start(&host, kv, node, raft)
        .await
        .context("cannot open the control state")?;
    drop(host.spawn(transport.addresses().clone().follow(control.clone())));
    let scratch = settings.dir.join("scratch");
    let leftovers = scratch.clone();
    host.blocking(move || std::fs::remove_dir_all(leftovers).ok()).await;
    let ground = NodeContext {
        host: host.clone(),
        control: control.clone(),
        objects: opened.objects,
        node,
        outlines: Outlines::default(),
        eras: Eras::default(),
        readers: Readers::default(),
        tuning: Tuning {
            scratch: Some(scratch),
            cluster: identity.cluster.clone(),
            address: Some(options.address),
            directories: directories(&settings),
            machine: Some(Arc::new(ThisMachine {
                settings: settings.clone(),
                host: host.clone(),
                stores: opened.stores,
                without_conditions: opened.without_conditions,
            })),
            channels: notify::channels(&settings.channels, calls.flatten(), &host_name(), &host)?,
            seeds,
            unshareable,
            backing_sets: opened.backing_sets,
            keyring: master_keys::keyring(settings.master_keys.as_ref(), &host),
            ..tuned(&settings)
        },
    };
    let backup = Backup::start(ground)
        .await
        .map_err(|refusal| anyhow::anyhow!(refusal.message))?;
    // The only node of a cluster admits its keys at once. One of several needs a leader first, so its start does not wait.
    let admitting = host.spawn(admit(backup.clone(), node, keys));
    if control.is_leader() && control.voters().len() == 1 {
        admitting.await.context("the API keys could not be registered")?;
    }
    let door = PeerEndpoint {
        key,
        cluster: identity.cluster,
        node: node.0,
        server: backup.server(),
    };
    let tls = tls.map(|(acceptor, _)| acceptor);
    if let Some(acceptor) = tls.clone() {
        drop(host.spawn(acceptor.follow()));
    }
    Ok(Node {
        backup,
        door,
        tls,
        control,
    })
}

/// Opens the stores. A node that has run before waits for a store that does not answer; at a first start the cause is more
/// likely a mistake in the settings, which the user wants to see at once.
async fn open_stores(settings: &Settings, host: &Host) -> Result<Opened, StoreError> {
    let has_run = control_folder(&settings.dir).exists();
    loop {
        match open::open(&places(settings), Access::Write, host).await {
            Err(error @ StoreError::Unavailable { .. }) if has_run => tracing::warn!("waiting for the store: {error}"),
            opened => return opened,
        }
        tokio::time::sleep(STORE_PAUSE).await;
    }
}

/// Measures the node's own folder, and the stores that are directories.
pub fn directories(settings: &Settings) -> Measure {
    let stores = [
        Some(&settings.store),
        settings.oplog_store.as_ref(),
        settings.sync_store.as_ref(),
    ];
    let stores = stores.into_iter().flatten().filter_map(|store| match store {
        StoreUri::File(folder) => Some(folder.clone()),
        _ => None,
    });
    let mut folders: Vec<PathBuf> = [settings.dir.clone()].into_iter().chain(stores).collect();
    // By default the store is within the node's folder, which is measured already.
    folders.dedup_by(|next, first| next.starts_with(first));
    let measure = move || {
        let measured = folders.iter().filter_map(|folder| {
            let (free_bytes, total_bytes) = disk_space(folder)?;
            let path = folder.display().to_string();
            Some(Directory {
                path,
                free_bytes,
                total_bytes,
            })
        });
        measured.collect()
    };
    Measure(Some(Arc::new(measure)))
}

/// Translates the settings for the actors.
fn tuned(settings: &Settings) -> Tuning {
    Tuning {
        memtable_bytes: settings.memtable_budget_bytes,
        block_cache_bytes: settings.block_cache_bytes,
        snapshot_interval_s: settings.snapshot_interval_seconds,
        scrub_schedule: ScrubSchedule {
            cycle_days: settings.scrub_cycle_days,
        },
        check_bytes_per_second: settings.check_bytes_per_second,
        verification_interval_s: settings.verification_interval_seconds,
        comparison_interval_s: settings.comparison_interval_seconds,
        loss: LossLimits {
            percent: settings.alert_loss_percent,
            within_s: u32::try_from(settings.alert_loss_within_seconds).unwrap_or(u32::MAX),
        },
        thresholds: Thresholds {
            oplog_behind_s: settings.alert_oplog_behind_seconds,
            agent_down_s: settings.alert_agent_down_seconds,
            node_down_s: settings.alert_node_down_seconds,
            verification_interval_s: settings.verification_interval_seconds,
            free_space_percent: settings.alert_free_space_percent,
            ..Thresholds::default()
        },
        encrypt: settings.encrypt,
        ..Tuning::default()
    }
}

/// The TLS acceptor of a node, and the CA certificates with which it verifies other nodes.
fn tls(settings: &Settings) -> anyhow::Result<Option<(TlsAcceptor, Option<Vec<u8>>)>> {
    let Some(tls) = &settings.tls else { return Ok(None) };
    let acceptor = TlsAcceptor::open(&tls.cert, &tls.key).context("TLS cannot be set up")?;
    let ca = ca_certificates::read(tls.ca.as_deref()).map_err(|failure| anyhow::anyhow!(failure.message))?;
    Ok(Some((acceptor, ca)))
}

/// Raft's timeouts. A follower starts an election after four to seven heartbeats without the leader: by default 500 to 800
/// ms, with which a cluster has no leader for 1.7 s at most.
fn timed(settings: &Settings, raft: headwater_cluster::Settings) -> headwater_cluster::Settings {
    headwater_cluster::Settings {
        heartbeat_ms: settings.heartbeat_ms,
        election_min_ms: settings.heartbeat_ms * 25 / 6,
        election_max_ms: settings.heartbeat_ms * 20 / 3,
        submit_timeout: SUBMIT_PATIENCE,
        ..raft
    }
}

/// The folder with the control state, within the folder of a node.
pub fn control_folder(dir: &Path) -> PathBuf {
    dir.join("control")
}

/// Opens the local database with the control state of the node in the folder `dir`.
pub async fn open_disk(host: &Host, dir: &Path) -> anyhow::Result<Arc<dyn Kv>> {
    let (folder, blocking) = (control_folder(dir), host.blocking.clone());
    let kv = host.blocking(move || SledKv::open(&folder, blocking)).await?;
    Ok(Arc::new(FlushLimit::new(Arc::new(kv), host.exit.clone())))
}

/// Whether the folder belongs to a node that joined a cluster, rather than beginning one.
pub async fn has_joined(settings: &Settings) -> anyhow::Result<bool> {
    if !control_folder(&settings.dir).exists() {
        return Ok(false);
    }
    let kv = open_disk(&Host::real()?, &settings.dir)
        .await
        .context("cannot open the control state")?;
    Ok(Identity::load(&kv)?.is_some_and(|identity| !identity.founder))
}

/// The URIs of the stores.
pub fn places(settings: &Settings) -> StoreUris {
    StoreUris {
        blocks: settings.store.clone(),
        oplog: settings.oplog_store.clone(),
        sync: settings.sync_store.clone(),
    }
}

/// The address at which other nodes reach this one.
pub fn advertised(settings: &Settings) -> String {
    let listen = settings.listen;
    match &settings.advertise {
        Some(address) => address.clone(),
        None if listen.ip().is_unspecified() => format!("{}:{}", host_name(), listen.port()),
        None => listen.to_string(),
    }
}

/// Registers the API keys of this node with the cluster, and retries until that succeeds.
async fn admit(backup: Backup, node: NodeId, keys: Keys) {
    for (key, role) in [(&keys.admin, KeyRole::Admin), (&keys.agent, KeyRole::Agent)] {
        let name = format!("node-{node}-{role}");
        while let Err(refusal) = backup.admit(key, role, &name).await {
            tracing::debug!("an API key is not registered yet: {}", refusal.message);
            tokio::time::sleep(ADMIT_PAUSE).await;
        }
    }
}

/// Runs an agent until `stop` becomes true. Fails only with errors that no retry can cure.
pub async fn run_agent(settings: AgentSettings, stop: watch::Receiver<bool>) -> anyhow::Result<()> {
    raise_open_files();
    let mut agent = headwater_agent::AgentSettings::new(settings.services, settings.key, settings.id);
    agent.host_name = host_name();
    agent.ca_pem = settings.ca_pem;
    agent.read_rate = settings.read_rate;
    agent.scans_at_once = settings.scans_at_once;
    headwater_agent::run(Host::real()?, agent, stop).await?;
    Ok(())
}

/// This machine's name, for users to read.
fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").map_or_else(|_| String::new(), |name| name.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use headwater_config::Sources;

    use super::*;

    #[tokio::test]
    async fn a_folder_shows_whether_its_node_joined_a_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let flags = vec![(
            headwater_config::keys::NODE_DIR,
            "--dir",
            dir.path().display().to_string(),
        )];
        let settings = Settings::resolve(&Sources {
            flags,
            env: &|_| None,
            file: None,
        })
        .unwrap();
        assert!(!has_joined(&settings).await.unwrap());
        assert!(!control_folder(dir.path()).exists(), "looking must not create one");
        for founder in [true, false] {
            let kv = open_disk(&Host::real().unwrap(), dir.path()).await.unwrap();
            let identity = Identity {
                cluster: "c".to_owned(),
                node: Some(NodeId(2)),
                token: 7,
                founder,
            };
            identity.save(&kv).await.unwrap();
            drop(kv);
            assert_eq!(has_joined(&settings).await.unwrap(), !founder);
        }
    }

    #[test]
    fn settings_reach_the_work_they_are_about() {
        let text = "alerts:\n  nodeDown: 20m\n  freeSpace: 3%\n  oplogBehind: 90m\nchecks:\n  readRate: 3MiB\nhead:\n  blockCache: 5MiB\ncluster:\n  heartbeat: 300ms\n";
        let sources = Sources {
            flags: vec![],
            env: &|_| None,
            file: Some(("headwater.yaml", text)),
        };
        let settings = Settings::resolve(&sources).unwrap();
        let raft = timed(&settings, headwater_cluster::Settings::single(NodeId(1)));
        assert_eq!(
            (raft.heartbeat_ms, raft.election_min_ms, raft.election_max_ms),
            (300, 1250, 2000)
        );
        let tuning = tuned(&settings);
        assert_eq!(tuning.thresholds.node_down_s, 20 * 60);
        assert_eq!(tuning.thresholds.free_space_percent, 3);
        assert_eq!(tuning.thresholds.oplog_behind_s, 90 * 60);
        assert_eq!(tuning.check_bytes_per_second, 3 << 20);
        assert_eq!(tuning.block_cache_bytes, 5 << 20);
    }
}
