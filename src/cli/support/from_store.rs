//! `--store`: a command reads the backups without a daemon.
//!
//! The command starts a node within its own process, which serves it on a port of the loopback interface with a random key.
//! So options, plans and output are those of a daemon, from the same code.

use std::fs::Permissions;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use headwater_api::Api;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_cluster_recovery::plan::Report;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::settings::Tuning;
use headwater_model::{DeploymentName, KeyRole, Ts, redact};
use headwater_protocol::internal::ClusterKey;
use headwater_service::{Listen, PeerEndpoint};
use headwater_store::backend::open::Access;

use crate::cli::commands::daemon;
use crate::cli::commands::past::quoted;
use crate::output::{self, Format};
use crate::recover::Recovery;
use crate::{keys, logging, restore_point};

/// The options of a command that can read a store by itself.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Without a daemon")]
#[command(group(ArgGroup::new("without_daemon").multiple(true).args(["store", "config"])))]
pub struct FromStore {
    /// Read directly from this store, without a daemon; read-only access is sufficient
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Read directly from the stores in this daemon settings file, using its master keys
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// File with the master key, if the deployment is encrypted
    #[arg(long, value_name = "FILE", requires = "without_daemon")]
    master_key_file: Option<PathBuf>,
}

/// A store, and the one deployment that a command reads of it, if it names one.
pub struct Wanted {
    options: FromStore,
    deployment: Option<DeploymentName>,
    /// Whether missing blocks are looked for first, so that the plan prefers an image that has them all.
    pub checks_blocks: bool,
}

impl FromStore {
    /// These options for a printed command, without secrets.
    pub fn as_typed(&self) -> Vec<String> {
        let mut options = Vec::new();
        if let Some(uri) = &self.store {
            options.push(format!("--store {}", quoted(&redact::argument(uri))));
        }

        for (flag, file) in [("--config", &self.config), ("--master-key-file", &self.master_key_file)] {
            if let Some(file) = file {
                options.push(format!("{flag} {}", quoted(&file.to_string_lossy())));
            }
        }
        options
    }

    /// The store that the command must read by itself; `None` without `--store` and `--config`, when it asks a daemon.
    pub fn wanted(&self, deployment: Option<&DeploymentName>) -> Option<Wanted> {
        (self.store.is_some() || self.config.is_some()).then(|| Wanted {
            options: self.clone(),
            deployment: deployment.cloned(),
            checks_blocks: false,
        })
    }
}

impl Wanted {
    /// Runs a command with a client of the store.
    pub async fn run(self, format: Format, command: impl AsyncFnOnce(&Client) -> Outcome) -> Outcome {
        logging::start(logging::LogFormat::Text, true);

        // The scratch directory is private, since it may get documents that do not fit into memory.
        let scratch = tempfile::Builder::new()
            .prefix("headwater-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let scratch = scratch.map_err(|error| {
            file_error("create a directory in", &std::env::temp_dir(), &error)
                .help("set TMPDIR to a writable directory for temporary files")
        })?;

        let (api, server) = Api::reading(self.open(format, scratch.path()).await?);
        let key = keys::new_api_key();
        api.access.admit(&key, KeyRole::Admin, "command").await?;

        let cannot_serve = |error: std::io::Error| {
            CommandError::new(
                Exit::Failed,
                format!("cannot listen on the loopback interface: {error}"),
            )
        };
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(cannot_serve)?;
        let at = socket.local_addr().map_err(cannot_serve)?;

        // No other daemon has this key.
        let peer_endpoint = PeerEndpoint {
            key: ClusterKey::new(&keys::new_api_key()),
            cluster: String::new(),
            node: 0,
            server,
        };
        let listen = Listen {
            at,
            socket: Some(socket),
            tls: None,
        };

        let access = headwater_client::client::Access {
            services: vec![format!("http://{at}")],
            key,
            ca_pem: None,
        };
        let client = Client::new(access)?.of_own_process();
        tokio::select! {
            biased;
            served = headwater_service::serve(api.clone(), peer_endpoint, listen, std::future::pending()) => served.map_err(cannot_serve),
            outcome = command(&client) => outcome,
        }
    }

    async fn open(self, format: Format, scratch: &Path) -> Outcome<NodeContext> {
        let FromStore {
            store,
            config,
            master_key_file,
        } = self.options;
        let flags = daemon::store_flags(store, master_key_file.map(|path| path.display().to_string()));
        let settings = daemon::settings(flags, config.as_deref())?;

        let mut recovery = Recovery::open(&settings, Access::Read, self.deployment.as_ref()).await?;
        if self.checks_blocks {
            recovery.check().await?;
        }
        let plan = recovery.plan().map_err(|_| {
            let error = CommandError::new(Exit::NotFound, format!("{} contains no backup", settings.store));
            error.help("pass the same --store or settings file that the daemons use")
        })?;

        if format == Format::Table {
            output::remark(&origin_text(&plan.report));
        }
        for loss in &plan.report.losses {
            output::remark(&format!("warning: {loss}"));
        }

        let (host, control, objects, keyring) = recovery.into_reader(plan).await?;
        let tuning = Tuning {
            scratch: Some(scratch.to_owned()),
            keyring,
            store_uris: (
                settings.store.to_string(),
                settings.oplog_store.as_ref().map(ToString::to_string),
            ),
            ..Tuning::default()
        };
        Ok(NodeContext::new(host, control, objects, tuning))
    }
}

/// What was read, and how new it is. The age is that of the replica set whose oplog ends first.
fn origin_text(report: &Report) -> String {
    let tips = report
        .replica_sets
        .iter()
        .filter(|set| !set.removed)
        .filter_map(|set| set.oplog.as_ref()?.1.parse::<Ts>().ok());
    let until = tips
        .min()
        .map(|tip| format!("; it has the changes up to {}", restore_point::position(tip.into())));
    let catalog = report.catalog.as_deref().unwrap_or("no catalog");
    format!(
        "reading the store without a daemon, using {catalog}{}",
        until.unwrap_or_default()
    )
}
