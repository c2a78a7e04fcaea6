//! Wires everything together: settings become a running node or a running agent.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use headwater_agent::AgentSettings;
use headwater_api::{Daemon, Environment, StartOptions};
use headwater_client::ca_certificates;
use headwater_client::transport::HttpTransport;
use headwater_cluster::Identity;
use headwater_cluster::alerts::Directory;
use headwater_config::Settings;
use headwater_config::sign_in::SignInSettings;
use headwater_daemon_context::probed_store::ProbedStore;
use headwater_daemon_context::settings::{Measure, Tuning};
use headwater_daemon_context::sign_in::SignIn;
use headwater_host::real::{
    Authorities, SledKv, TlsAcceptor, adjust_ballast, disk_space, machine_memory, memory_limit, parallelism,
    raise_open_files, warn_if_not_private,
};
use headwater_host::{FlushLimit, Host, Kv};
use headwater_model::limits::memory::AGENT_PART_OF_MACHINE;
use headwater_model::{KeyRole, StoreUri};
use headwater_protocol::internal::ClusterKey;
use headwater_service::PeerEndpoint;
use headwater_store::backend::open::{self, Access, OpenedStores, StoreUris};
use headwater_store::objects::StoreError;
use tokio::sync::watch;

use crate::diagnosis::ThisMachine;
use crate::keys::Keys;
use crate::master_keys;
use crate::start::Start;
use crate::supplied_keys::SuppliedKeys;

/// Pause before a store that did not answer is opened again. The client of a bucket has retried for 30 s by then.
const STORE_PAUSE: Duration = Duration::from_secs(5);

/// A running node.
pub struct Node {
    /// The daemon.
    pub daemon: Daemon,
    /// Serves other daemons.
    pub peer_endpoint: PeerEndpoint,
    /// Accepts TLS connections; `None` for plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// The key files that it follows.
    pub keys: SuppliedKeys,
}

/// Starts a node. Must be called on a runtime with several threads.
///
/// With `bootstrap`, the first node of `cluster.join` begins the cluster, if the store belongs to none.
pub async fn start_node(
    settings: &Settings,
    keys: Keys,
    bootstrap: bool,
    cluster_key: &str,
    start: &Start,
) -> anyhow::Result<Node> {
    raise_open_files();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"), folder = %settings.dir.display(), store = %settings.store, listen = %settings.listen,
        "Headwater starts"
    );
    for directory in store_directories(settings).chain([&settings.dir]) {
        warn_if_not_private(directory);
    }

    let host = Host::real_with(crate::cores::of_settings(settings))?;
    let opened = open_stores(settings, &host, start)
        .await
        .context("cannot open the store")?;
    let key = ClusterKey::new(cluster_key);
    let tls = tls(settings, &host)?;
    let peer_authorities = tls.as_ref().map(|(_, authorities)| authorities);
    let transport =
        HttpTransport::new(host.clone(), key.clone(), peer_authorities).context("the HTTP client cannot start")?;
    let disk = open_disk(&host, &settings.dir)
        .await
        .context("cannot open the control state")?;

    let trusted = peer_authorities
        .cloned()
        .map_or_else(|| ca_certificates::watch(None, &host), Ok);
    let trusted = trusted.map_err(|error| anyhow::anyhow!(error.one_line()))?;
    let mut channels = headwater_notify::channels(&settings.channels, &trusted, &host_name(), &host)?;
    channels.heartbeat = channels.heartbeat.map(|heartbeat| start.hold_back(heartbeat));

    let sign_in = settings.sign_in.as_ref().map(|settings| sign_in(settings, &host));
    let sign_in = sign_in.transpose()?;

    let mut probed_stores = ProbedStore::primaries(&opened);
    for copy in &settings.copies {
        probed_stores.push(ProbedStore::copy(copy.name.clone(), &copy.uri));
    }
    let machine = ThisMachine {
        settings: settings.clone(),
        host: host.clone(),
        stores: probed_stores.clone(),
    };

    let tls = tls.map(|(acceptor, _)| acceptor);
    let env = Environment {
        host: host.clone(),
        disk,
        stores: opened,
        places: store_uris(settings),
        network: Arc::new(transport),
        tls: tls.clone(),
        scratch: Some(settings.dir.join("scratch")),
    };
    let options = StartOptions {
        address: advertised_address(settings),
        bootstrap,
        keys: [(KeyRole::Admin, keys.admin), (KeyRole::Agent, keys.agent)],
        log_entries: None,
    };
    let complete_tuning = |tuning| Tuning {
        directories: directories(settings),
        ballast_directory: Some(settings.dir.clone()),
        memory_bytes: memory_limit().or_else(machine_memory),
        probed_stores,
        machine: Some(Arc::new(machine)),
        channels,
        sign_in,
        keyring: master_keys::keyring(settings, &host),
        ..tuning
    };
    let daemon = headwater_api::start(env, settings, options, complete_tuning).await?;

    let keys = SuppliedKeys::of(settings, &key, &host);
    let peer_endpoint = PeerEndpoint {
        key,
        cluster: daemon.cluster.clone(),
        node: daemon.control.node().0,
        server: daemon.server.clone(),
    };
    Ok(Node {
        daemon,
        peer_endpoint,
        tls,
        keys,
    })
}

fn sign_in(settings: &SignInSettings, host: &Host) -> anyhow::Result<SignIn> {
    let provider = headwater_oidc::Provider::new(settings, host);
    Ok(SignIn {
        provider: Arc::new(provider.map_err(|error| anyhow::anyhow!(error.one_line()))?),
        grants: settings.grants.clone(),
        lifetime_seconds: settings.lifetime_seconds,
    })
}

/// Opens the stores. A node that has run before waits for a store that does not answer; at a first start the cause is more
/// likely a mistake in the settings, which the user wants to see at once.
async fn open_stores(settings: &Settings, host: &Host, start: &Start) -> Result<OpenedStores, StoreError> {
    let has_run = control_directory(&settings.dir).exists();
    loop {
        match open::open(&store_uris(settings), Access::Write, host).await {
            Err(error @ StoreError::Unavailable { .. }) if has_run => {
                tracing::warn!("waiting for the store: {error}");
                start.waits_for_store(error.to_string());
            }
            opened => {
                start.has_store();
                return opened;
            }
        }
        tokio::time::sleep(STORE_PAUSE).await;
    }
}

/// The stores that are directories.
fn store_directories(settings: &Settings) -> impl Iterator<Item = &PathBuf> {
    let separate = settings.oplog_store.iter().chain(&settings.sync_store);
    let stores = [&settings.store].into_iter().chain(separate);
    stores.filter_map(|store| match store {
        StoreUri::File(directory) => Some(directory),
        _ => None,
    })
}

/// Measures the node's own directory, and the stores that are directories.
pub fn directories(settings: &Settings) -> Measure {
    let stores = store_directories(settings).cloned();
    let mut directories: Vec<PathBuf> = [settings.dir.clone()].into_iter().chain(stores).collect();
    // By default the store is within the node's directory, which is measured already, unless another volume is mounted there.
    let device = |directory: &Path| directory.metadata().ok().map(|found| found.dev());
    directories.dedup_by(|next, first| next.starts_with(&*first) && (!next.exists() || device(next) == device(first)));

    let measure = move || {
        let measured = directories.iter().filter_map(|directory| {
            let (free_bytes, total_bytes) = disk_space(directory)?;
            let path = directory.display().to_string();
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

/// The TLS acceptor of a node, and the CA certificates with which it verifies other nodes.
fn tls(settings: &Settings, host: &Host) -> anyhow::Result<Option<(TlsAcceptor, Authorities)>> {
    let Some(tls) = &settings.tls else { return Ok(None) };
    let acceptor = TlsAcceptor::open(&tls.cert, &tls.key).context("TLS cannot be set up")?;
    let ca = ca_certificates::watch(tls.ca.as_deref(), host).map_err(|error| anyhow::anyhow!(error.one_line()))?;
    Ok(Some((acceptor, ca)))
}

/// The directory with the control state, within the directory of a node.
pub fn control_directory(dir: &Path) -> PathBuf {
    dir.join("control")
}

/// Opens the local database with the control state of the node in the directory `dir`.
pub async fn open_disk(host: &Host, dir: &Path) -> anyhow::Result<Arc<dyn Kv>> {
    if control_directory(dir).exists() {
        // Opening the database writes to it, and the last run may have ended on a full disk.
        let dir = dir.to_owned();
        host.blocking(move || adjust_ballast(&dir)).await;
    }

    let directory = control_directory(dir);
    let blocking = host.blocking.clone();
    let kv = host.blocking(move || SledKv::open(&directory, blocking)).await?;
    Ok(Arc::new(FlushLimit::new(Arc::new(kv), host.exit.clone())))
}

/// Whether the directory belongs to a node that joined a cluster, rather than beginning one.
pub async fn has_joined(settings: &Settings) -> anyhow::Result<bool> {
    if !control_directory(&settings.dir).exists() {
        return Ok(false);
    }
    let kv = open_disk(&Host::real()?, &settings.dir)
        .await
        .context("cannot open the control state")?;
    Ok(Identity::load(&kv)?.is_some_and(|identity| !identity.founder))
}

/// The URIs of the stores.
pub fn store_uris(settings: &Settings) -> StoreUris {
    StoreUris {
        blocks: settings.store.clone(),
        oplog: settings.oplog_store.clone(),
        sync: settings.sync_store.clone(),
    }
}

/// The address at which other nodes reach this one.
pub fn advertised_address(settings: &Settings) -> String {
    let listen = settings.listen;
    match &settings.advertise {
        Some(address) => address.clone(),
        None if listen.ip().is_unspecified() => format!("{}:{}", host_name(), listen.port()),
        None => listen.to_string(),
    }
}

/// The memory that an agent plans with by default.
pub fn agent_memory() -> Option<usize> {
    memory_limit().or_else(|| Some(machine_memory()? / AGENT_PART_OF_MACHINE))
}

/// Runs an agent until `stop` becomes true. Fails only with errors that no retry can cure.
pub async fn run_agent(mut settings: AgentSettings, stop: watch::Receiver<bool>) -> anyhow::Result<()> {
    raise_open_files();
    settings.host_name = host_name();
    let host = Host::real_with(parallelism(settings.max_cores, settings.memory_bytes))?;
    headwater_agent::run(host, settings, stop).await?;
    Ok(())
}

/// This machine's name, for users to read.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").map_or_else(|_| String::new(), |name| name.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use headwater_cluster::NodeId;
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
            exists: &|_| false,
            file: None,
        })
        .unwrap();
        assert!(!has_joined(&settings).await.unwrap());
        assert!(!control_directory(dir.path()).exists(), "looking must not create one");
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
    fn a_volume_within_the_directory_of_the_node_is_measured_too() {
        let dir = tempfile::tempdir().unwrap();
        let volume = tempfile::tempdir_in("/dev/shm").unwrap();
        let flags = vec![(
            headwater_config::keys::NODE_DIR,
            "--dir",
            dir.path().display().to_string(),
        )];
        let sources = Sources {
            flags,
            env: &|_| None,
            exists: &|_| false,
            file: None,
        };
        let settings = Settings::resolve(&sources).unwrap();
        let measured = || directories(&settings).0.unwrap()().len();

        let store = dir.path().join("store");
        std::fs::create_dir(&store).unwrap();
        assert_eq!(measured(), 1);

        std::fs::remove_dir(&store).unwrap();
        std::os::unix::fs::symlink(volume.path(), &store).unwrap();
        assert_eq!(measured(), 2);
    }
}
