//! `headwater agent`: reads deployments and sends them to a service.

use std::path::PathBuf;

use clap::Args;
use headwater_agent::AgentSettings;
use headwater_agent::settings::{SCANS_AT_ONCE, SCANS_AT_ONCE_MAX};
use headwater_client::ca_certificates;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::{agent_read_rate, keys as settings_keys, max_cores, quantity};
use headwater_host::Host;
use headwater_host::real::Watched;
use headwater_model::limits::memory::AGENT_MIN_BYTES;
use tokio::sync::watch;

use crate::cli::commands::daemon;
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::logging::{self, LogFormat};
use crate::{keys, local, node, signals, systemd};

/// Run an agent, which reads databases and sends them to the backup server.
///
/// It gets the list of databases from the backup server: see `headwater deployment add`.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater agent --service http://backup1:7480 --key-file agent.key
  headwater agent --service https://backup1:7480,https://backup2:7480 --ca-file ca.pem --key-file agent.key
  headwater agent --service http://backup1:7480 --key-file agent.key --limit-rate 50MB --scans 1\n")]
pub struct Agent {
    /// File in which the agent keeps its id [default: agent.id beside the key file]
    #[arg(long, value_name = "FILE")]
    id_file: Option<PathBuf>,
    /// Maximum bytes per second to read in initial syncs and comparisons, across all databases, such as 50MB [default:
    /// unlimited]
    #[arg(long, value_name = "SIZE")]
    limit_rate: Option<String>,
    /// Number of collections, or parts of large ones, to scan in parallel in the initial sync of a replica set
    #[arg(long, value_name = "N", default_value_t = SCANS_AT_ONCE, value_parser = scans)]
    scans: usize,
    /// Memory that the buffers for all databases are sized to fit, such as 1GiB [default: the limit of the cgroup, or a quarter of
    /// the machine's]
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    memory: Option<usize>,
    /// Settings file; an agent reads only the `agent` section and node.cores
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Format of log lines. HEADWATER_LOG sets the log level: warn, info, debug, or by module, such as
    /// info,headwater_actors=debug
    #[arg(long, value_enum, ignore_case = true, default_value = "text")]
    log_format: LogFormat,
}

fn scans(typed: &str) -> Result<usize, String> {
    let number = typed.trim().parse::<usize>().ok();
    let fits = number.filter(|number| (1..=SCANS_AT_ONCE_MAX).contains(number));
    fits.ok_or_else(|| format!("it must be a number from 1 to {SCANS_AT_ONCE_MAX}"))
}

fn memory(typed: &str) -> Result<usize, String> {
    let bytes = quantity::bytes(typed).map_err(|error| error.to_string())?;
    let enough = usize::try_from(bytes).ok().filter(|bytes| *bytes >= AGENT_MIN_BYTES);
    enough.ok_or_else(|| format!("it must be at least {}MiB", AGENT_MIN_BYTES >> 20))
}

impl Agent {
    /// Runs until it is asked to stop.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(self.log_format, false);
        crate::unattended::outlive_terminal_and_log();

        let Some(key_file) = global.key_file else {
            let error = CommandError::new(Exit::Usage, "no API key is given");
            return Err(error.help("pass --key-file; the key is in agent.key in the daemon's directory"));
        };
        if global.service.is_empty() {
            let error = CommandError::new(Exit::Usage, "no backup server address is set");
            return Err(error.help("pass --service http://HOST:PORT"));
        }

        let flags = [(settings_keys::AGENT_READ_RATE, "--limit-rate", self.limit_rate)];
        let (read_rate, max_cores) = daemon::resolve_from_sources(flags, self.config.as_deref(), |sources| {
            Ok((agent_read_rate(sources)?, max_cores(sources)?))
        })?;
        let services = local::parse_service_urls(&global.service)?;
        let status = format!("agent of {}", services.join(", "));

        let host = Host::real().map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
        let file = key_file.clone();
        let key = Watched::open(vec![key_file.clone()], host.blocking.clone(), move || {
            keys::read(&file).map(Into::into)
        })?;
        let authorities = ca_certificates::watch(global.ca_file.as_deref(), &host)?;
        let id = match self.id_file {
            Some(file) => keys::agent_id(&file)?,
            None => keys::agent_id_beside(&key_file)?,
        };

        let mut settings = AgentSettings::new(services, "", id);
        settings.key = key;
        settings.authorities = authorities;
        settings.read_rate = read_rate;
        settings.max_cores = max_cores;
        settings.memory_bytes = self.memory.or_else(node::agent_memory);
        settings.scans_at_once = self.scans;

        let (stop, stopped) = watch::channel(false);
        let stop_request = async {
            systemd::ready_until(signals::stop_requested(), &[], || status.clone()).await;
            let _ = stop.send(true);
            // This future never ends, so that the agent can finish its shutdown.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            outcome = run(settings, stopped) => outcome,
            () = stop_request => Ok(()),
        }
    }
}

/// Runs an agent until it is asked to stop.
pub async fn run(settings: AgentSettings, stop: watch::Receiver<bool>) -> Outcome {
    node::run_agent(settings, stop)
        .await
        .map_err(|error| CommandError::new(Exit::Failed, format!("the agent ended: {error:#}")))
}
