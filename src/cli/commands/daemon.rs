//! `headwater daemon`: the backup server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::keys::{self as settings_keys, Key};
use headwater_config::{Settings, SettingsError, Sources};
use headwater_host::real::read_text;
use headwater_service::Listen;

use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::logging::{self, LogFormat};
use crate::node::{self, Node};
use crate::start::{self, Start};
use crate::{keys, signals, systemd};

/// Run the backup server.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater daemon --dir /var/lib/headwater --listen 0.0.0.0:7480
  # The first and the second daemon of a cluster
  headwater daemon --init --listen 10.0.0.1:7480 --store file:/mnt/backups
  headwater daemon --join 10.0.0.1:7480 --listen 10.0.0.2:7480 --store file:/mnt/backups --cluster-key cluster.key
  # With TLS, or with a settings file
  headwater daemon --listen 10.0.0.1:7480 --tls-cert node1.pem --tls-key node1.key --ca-file ca.pem
  headwater daemon --config /etc/headwater.yaml\n")]
pub struct Daemon {
    /// Data directory of this node; admin.key and agent.key are created there on first start
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address and port to listen on [default: 127.0.0.1:7480]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Create a new cluster (the default without --join). Ignored if DIR already belongs to one
    #[arg(long, conflicts_with = "join")]
    init: bool,
    /// Join the cluster of these nodes, unless DIR already belongs to one
    #[arg(long, value_name = "ADDR[,ADDR]")]
    join: Option<String>,
    /// Start all nodes with the same --join and --cluster-key, as in Kubernetes. The first node in the list creates the
    /// cluster, unless the store already belongs to one
    #[arg(long, conflicts_with = "init")]
    bootstrap: bool,
    /// Address and port at which other nodes reach this one [default: same as --listen]
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// File with the cluster's key, which the first node created; a copy is kept for later starts [default: cluster.key in
    /// DIR]
    #[arg(long, value_name = "FILE")]
    cluster_key: Option<PathBuf>,
    /// Backup store, the same for all nodes of a cluster: file:PATH, s3://…, gs://…, az://… or mongodb://…; see
    /// docs/guides/storage.md [default: DIR/store]
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// PEM file with this node's certificate chain; clients must then use https://
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// File with master keys for encrypted deployments, one line NAME KEY for each, the current one first;
    /// `headwater key new` prints one
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<PathBuf>,
    /// Settings file
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Format of log lines. HEADWATER_LOG sets the log level: warn, info, debug, or by module, such as
    /// info,headwater_actors=debug
    #[arg(long, value_enum, ignore_case = true, default_value = "text")]
    log_format: LogFormat,
}

impl Daemon {
    /// Runs the daemon until it is asked to stop.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(self.log_format, false);
        crate::unattended::outlive_terminal_and_log();

        let text = |path: &PathBuf| path.display().to_string();
        let dir = self.dir.as_ref().map(text);
        let cluster_key = self.cluster_key.as_ref().map(text);
        let master_keys = self.master_key_file.as_ref().map(text);
        let tls_cert = self.tls_cert.as_ref().map(text);
        let tls_key = self.tls_key.as_ref().map(text);
        // The environment may name CA certificates for commands of this user. A daemon without TLS has no use for them.
        let ca_file = if tls_cert.is_some() {
            global.ca_file.as_ref().map(text)
        } else {
            None
        };
        let flags = [
            (settings_keys::NET_TLS_CERT_FILE, "--tls-cert", tls_cert),
            (settings_keys::NET_TLS_KEY_FILE, "--tls-key", tls_key),
            (settings_keys::NET_TLS_CA_FILE, "--ca-file", ca_file),
            (
                settings_keys::ENCRYPTION_MASTER_KEY_FILE,
                "--master-key-file",
                master_keys,
            ),
            (settings_keys::NODE_DIR, "--dir", dir),
            (settings_keys::NET_LISTEN, "--listen", self.listen),
            (settings_keys::NET_ADVERTISE, "--advertise", self.advertise),
            (settings_keys::CLUSTER_JOIN, "--join", self.join),
            (settings_keys::CLUSTER_KEY, "--cluster-key", cluster_key),
            (settings_keys::STORE_URI, "--store", self.store),
        ];

        let mut settings = settings(flags, self.config.as_deref())?;
        if self.init {
            settings.join.clear();
        }
        if self.bootstrap && settings.join.is_empty() {
            let error = CommandError::new(Exit::Usage, "--bootstrap needs the addresses of the nodes");
            return Err(error.help("pass the --advertise address of every node with --join"));
        }

        start::watched(&settings, async |start| {
            run_node(&settings, self.bootstrap, start).await
        })
        .await
    }
}

async fn run_node(settings: &Settings, bootstrap: bool, start: &Start) -> Outcome {
    let keys = keys::read_or_create_node_keys(&settings.dir)?;
    let listen = settings.listen;
    if !listen.ip().is_loopback() && settings.tls.is_none() {
        tracing::warn!(%listen, "listening on the network without TLS: keys and data are sent unencrypted; set net.tls");
    }
    let admin_key = keys::admin_file(&settings.dir);

    // A start may wait long for other nodes, and the first process of a container ignores signals without a handler.
    let mut stop = std::pin::pin!(signals::stop_requested());
    let node = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        started = start_node(settings, keys, bootstrap, start) => started?,
    };
    tracing::info!(admin_key = %admin_key.display(), "the administrator's key is in this file");

    // This runs once the port is open. Readiness does not wait for a leader, or the first of three could not be started.
    let leave = async {
        start.complete();
        let livez = systemd::livez_urls(listen, node.tls.is_some());
        systemd::ready_until(stop, &livez, || status_line(&node)).await;
        tracing::info!("handing over replica sets before shutdown");
        node.daemon.api.cluster.leave().await;
    };
    let served = serve(&node, listen, leave).await;
    node.daemon.stop().await;
    served
}

/// What `systemctl status` shows.
pub fn status_line(node: &Node) -> String {
    let cluster = node.daemon.api.cluster.cluster();
    let answering = cluster.nodes.iter().filter(|node| node.answers).count();
    match node.daemon.api.cluster.ready() {
        Ok(()) => format!(
            "node {}; {answering} of {} nodes answer",
            cluster.node,
            cluster.nodes.len()
        ),
        Err(error) => error.message,
    }
}

/// The flags `--store` and `--master-key-file`, for [`settings`].
pub fn store_flags(store: Option<String>, key_file: Option<String>) -> [(Key, &'static str, Option<String>); 2] {
    [
        (settings_keys::STORE_URI, "--store", store),
        (settings_keys::ENCRYPTION_MASTER_KEY_FILE, "--master-key-file", key_file),
    ]
}

/// Merges the settings from flags, environment and file.
pub fn settings<const N: usize>(
    flags: [(Key, &'static str, Option<String>); N],
    config: Option<&Path>,
) -> Outcome<Settings> {
    resolve_from_sources(flags, config, Settings::resolve)
}

/// What `resolve` makes of flags, environment and file.
pub fn resolve_from_sources<T, const N: usize>(
    flags: [(Key, &'static str, Option<String>); N],
    config: Option<&Path>,
    resolve: impl FnOnce(&Sources<'_>) -> Result<T, SettingsError>,
) -> Outcome<T> {
    let read = |path: &Path| {
        let text = read_text(path).map_err(|error| file_error("read the settings file", path, &error))?;
        Ok::<_, CommandError>((path.display().to_string(), text))
    };
    let file = config.map(read).transpose()?;

    let flags = flags
        .into_iter()
        .filter_map(|(key, flag, value)| Some((key, flag, value?)))
        .collect();
    let file = file.as_ref().map(|(name, text)| (name.as_str(), text.as_str()));
    Ok(resolve(&Sources {
        flags,
        env: &typed::variable,
        exists: &Path::exists,
        file,
    })?)
}

/// Starts a node; the failure says why it cannot start.
pub async fn start_node(settings: &Settings, keys: keys::Keys, bootstrap: bool, start: &Start) -> Outcome<Node> {
    let cluster_key = cluster_key(settings).await?;
    let started = node::start_node(settings, keys, bootstrap, &cluster_key, start).await;
    let node = started.map_err(cannot_start)?;
    if settings.cluster_key.is_some() {
        keys::store_cluster_key(&settings.dir, &cluster_key)?;
    }
    Ok(node)
}

fn cannot_start(error: anyhow::Error) -> CommandError {
    CommandError::new(Exit::Failed, format!("the node cannot start: {error:#}"))
}

async fn cluster_key(settings: &Settings) -> Outcome<String> {
    let dir = &settings.dir;
    let file = settings.cluster_key.as_deref();
    let has_key = file.is_some() || keys::cluster_file(dir).exists();
    // A node that has joined a cluster may be restarted without --join. It must not create a key, which would lock it out.
    let may_create =
        settings.join.is_empty() && (has_key || !node::has_joined(settings).await.map_err(cannot_start)?);
    keys::load_cluster_key(dir, file, may_create)
}

/// Serves requests until `stop` resolves.
pub async fn serve(node: &Node, listen: SocketAddr, stop: impl Future<Output = ()>) -> Outcome {
    let tls = node.tls.clone();
    let stop = async {
        tokio::select! {
            () = stop => {}
            never = node.keys.follow(&node.daemon.api) => never,
        }
    };

    headwater_service::serve(
        node.daemon.api.clone(),
        node.peer_endpoint.clone(),
        Listen {
            at: listen,
            socket: None,
            tls,
        },
        stop,
    )
    .await
    .map_err(|error| {
        let error = CommandError::new(Exit::Failed, format!("cannot listen on {listen}: {error}"));
        error.help("another daemon may already be running; choose another address with --listen")
    })
}
