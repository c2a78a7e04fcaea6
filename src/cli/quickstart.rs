//! `headwater quickstart`: daemon and agent in one process, which back up one deployment and print each step.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use headwater_agent::AgentSettings;
use headwater_client::client::Access;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::keys as settings_keys;
use headwater_host::errln;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{AddDeployment, DeploymentView, Phase, Range, ReplicaSetStatus, Status, Timeline};
use headwater_protocol::redact;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cli::global::Global;
use crate::cli::progress::Progress;
use crate::cli::uri::Source;
use crate::cli::{agent, daemon, typed};
use crate::local::{self, Local};
use crate::logging::{self, LogFormat};
use crate::output::{Format, bytes};
use crate::restore_point;
use crate::{keys, signals};

/// Pause between two looks at the state of the backup.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Alerts are hidden for so long after the start.
const QUIET: Duration = Duration::from_secs(5);
/// How long the service may take to start.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// Try it: daemon and agent in one process, protecting one deployment.
///
/// Keys are created automatically and kept in DIR, where other commands of the same user find them. Ctrl-C stops it; the same
/// command continues the backup.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater quickstart --uri mongodb://localhost:27017
  headwater quickstart --uri 'mongodb://backup:PASSWORD@db1,db2/?replicaSet=rs0' --name shop --dir /data/backup\n")]
pub struct Quickstart {
    #[command(flatten)]
    source: Source,
    /// Name for the deployment
    #[arg(long, default_value = "default")]
    name: DeploymentName,
    /// Directory for backups, state and keys [default: ~/.local/share/headwater]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address and port to listen on [default: 127.0.0.1:7480]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
}

impl Quickstart {
    /// Runs daemon and agent until they are asked to stop.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(LogFormat::Text, true);
        crate::unattended::outlive_terminal_and_log();
        let uri = self.source.read()?;
        let variable = &typed::variable;
        let dir = self
            .dir
            .clone()
            .or_else(|| variable(&settings_keys::NODE_DIR.variable()).map(PathBuf::from));
        let dir = dir.unwrap_or_else(|| local::data_dir(variable));
        let flags = [
            (settings_keys::NODE_DIR, "--dir", Some(dir.display().to_string())),
            (settings_keys::NET_LISTEN, "--listen", self.listen.clone()),
        ];
        let settings = daemon::settings(flags, None)?;
        if settings.tls.is_some() {
            let failure = CommandError::new(Exit::Usage, "a quickstart does not support TLS, but net.tls is set");
            return Err(failure.help("run `headwater daemon` and `headwater agent` for TLS, or remove net.tls"));
        }
        let dir = settings.dir.clone();
        let keys = keys::of_node(&dir)?;
        let listen = settings.listen;
        let url = url_of(listen);
        let client = Client::new(Access {
            services: vec![url.clone()],
            key: keys.admin.clone(),
            ca_pem: None,
        })?;
        let id = keys::agent_id(&dir.join("agent.id"))?;
        let mut agent_settings = AgentSettings::new(vec![url.clone()], keys.agent.clone(), id);
        agent_settings.read_rate = settings.agent_read_rate;
        // The daemon needs the other half.
        agent_settings.memory_bytes = crate::node::agent_memory().map(|bytes| bytes / 2);
        let node = daemon::start(&settings, keys, false).await?;

        let (stop, stopped) = watch::channel(false);
        let stop_request = async {
            signals::stop_requested().await;
            let _ = stop.send(true);
        };
        let serving = daemon::serve(&node, listen, stop_requested(stopped.clone()));
        let display = async {
            ready(&client).await?;
            leave_pointer(&url, &dir)?;
            self.show_progress(&client, &uri, &url, &dir, global.output).await
        };
        let agent = async {
            // An agent that started before the service listens would only report errors.
            tokio::select! {
                outcome = ready(&client) => outcome?,
                () = stop_requested(stopped.clone()) => return Ok(()),
            }
            agent::run(agent_settings, stopped.clone()).await
        };
        let ended = together(serving, display, agent, stop_request).await;
        let _ = stop.send(true);
        node.daemon.stop().await;
        ended
    }

    async fn show_progress(&self, client: &Client, uri: &str, url: &str, dir: &Path, format: Format) -> Outcome {
        let began = Instant::now();
        let mut progress = Progress::start();
        progress.say(&format!(
            "Headwater {}: daemon and agent in one process.",
            env!("CARGO_PKG_VERSION")
        ));
        progress.say(&format!(
            "  service  {url}  (console; key in {})",
            keys::admin_file(dir).display()
        ));
        progress.say(&format!("  data     {}", dir.display()));
        let deployment = self.protect(client, uri, &progress).await?;
        progress.say(&format!(
            "  source   {} as deployment {}",
            redact::uri(uri),
            deployment.name
        ));
        let first = self.until_restorable(client, &mut progress).await;
        progress.end();
        let (set, range) = first?;
        let took = began.elapsed().as_secs();
        errln!(
            "  first restorable point {}, after {took} s",
            restore_point::position(range.to)
        );
        errln!("\nnext, in another terminal:\n{}", next_commands(&self.name));
        errln!("\nCtrl-C stops; the same command continues where it stopped.");
        if format == Format::Json {
            crate::unattended::print_json(set);
        }
        Ok(())
    }

    /// Adds the deployment, or continues that of an earlier run: with the new connection string if that leads to the same
    /// data, else with the former one if both name the same hosts.
    async fn protect(&self, client: &Client, uri: &str, progress: &Progress) -> Outcome<DeploymentView> {
        let request = AddDeployment {
            name: self.name.clone(),
            uri: uri.to_owned(),
            snapshot_interval_seconds: None,
            encrypt: None,
            stop_balancer: false,
            filter: None,
        };
        let failure: CommandError = match client.post("/api/v1/deployments", &request).await {
            Err(failure) if failure.exit == Exit::Conflict => failure,
            outcome => return outcome,
        };
        let known: DeploymentView = client.get(&format!("/api/v1/deployments/{}", self.name)).await?;
        let hosts = redact::hosts(uri);
        if hosts.is_empty() || hosts != redact::hosts(&known.uri) {
            return Err(failure.help("for another source choose another --name, or another --dir"));
        }
        progress.say(&format!(
            "  {} continues with the connection string of its last start: {}",
            known.name, failure.message
        ));
        Ok(known)
    }

    async fn until_restorable(&self, client: &Client, progress: &mut Progress) -> Outcome<(ReplicaSetStatus, Range)> {
        let mut display = ShownProgress::default();
        let began = Instant::now();
        loop {
            let status: Status = client.get("/api/v1/status").await?;
            let mut first = None;
            for set in status
                .replica_sets
                .iter()
                .filter(|set| *set.name.deployment() == self.name)
            {
                display.new_lines(set).iter().for_each(|line| progress.say(line));
                let (done, total) = set.scan.map_or((0, 0), |scan| (scan.bytes, scan.bytes_estimated));
                progress.show(set.phase.text(), done, total);
                first = first.or(set
                    .restorable
                    .filter(|_| set.phase == Phase::Complete)
                    .map(|range| (set, range)));
            }
            if let Some((set, own)) = first
                && let Some(range) = self.restorable(client, own).await?
            {
                return Ok((set.clone(), range));
            }
            // Many alerts pass by themselves while everything starts, and would only frighten the user.
            let alerts = if began.elapsed() < QUIET {
                Vec::new()
            } else {
                status.alerts
            };
            display.alerts(alerts).iter().for_each(|line| progress.say(line));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What can be restored of the deployment once one replica set has a range. A sharded cluster needs all its members.
    async fn restorable(&self, client: &Client, of_set: Range) -> Outcome<Option<Range>> {
        let path = format!("/api/v1/deployments/{}", self.name);
        if client.get::<DeploymentView>(&path).await?.kind != "sharded cluster" {
            return Ok(Some(of_set));
        }
        let mut timeline: Timeline = client.get(&format!("{path}/timeline")).await?;
        Ok(timeline.whole_cluster.pop())
    }
}

/// Runs the parts until one of them fails or the user stops the program.
async fn together(
    serving: impl Future<Output = Outcome>,
    display: impl Future<Output = Outcome>,
    agent: impl Future<Output = Outcome>,
    stop_request: impl Future<Output = ()>,
) -> Outcome {
    tokio::pin!(serving, display, agent, stop_request);
    let mut has_ended = false;
    loop {
        tokio::select! {
            biased;
            () = &mut stop_request => break,
            outcome = &mut serving => return outcome,
            outcome = &mut agent => return outcome,
            outcome = &mut display, if !has_ended => {
                outcome?;
                has_ended = true;
            }
        }
    }
    errln!("stopping");
    // Both end by themselves, since they watch the same signal.
    let (served, agent) = futures::join!(serving, agent);
    served.and(agent)
}

async fn stop_requested(mut stop: watch::Receiver<bool>) {
    // An error means that the sender is gone, which counts as a request to stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn ready(client: &Client) -> Outcome {
    let asking = async {
        while !client.is_ready().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let late = |_| {
        CommandError::new(
            Exit::Failed,
            format!("the service was not ready within {} s", READY_WITHIN.as_secs()),
        )
    };
    tokio::time::timeout(READY_WITHIN, asking).await.map_err(late)
}

fn leave_pointer(url: &str, dir: &Path) -> Outcome {
    let Some(path) = local::pointer_path(&typed::variable) else {
        return Ok(());
    };
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    local::leave(
        &path,
        &Local {
            url: url.to_owned(),
            key_file: keys::admin_file(&absolute),
        },
    )
}

/// The URL at which a service that listens at this address is reached from this machine.
fn url_of(listen: std::net::SocketAddr) -> String {
    let mut at = listen;
    if at.ip().is_unspecified() {
        at.set_ip(match at {
            std::net::SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    format!("http://{at}")
}

fn next_commands(name: &DeploymentName) -> String {
    format!("  headwater status\n  headwater timeline {name}\n  headwater restore {name} --at latest --to-dir ./dump")
}

/// What was already printed.
#[derive(Default)]
struct ShownProgress {
    phase: Option<Phase>,
    problem: Option<String>,
    alerts: Vec<String>,
}

impl ShownProgress {
    /// Lines for alerts that were not open at the last look.
    fn alerts(&mut self, now: Vec<String>) -> Vec<String> {
        let lines = now
            .iter()
            .filter(|alert| !self.alerts.contains(alert))
            .map(|alert| format!("  alert: {alert}"));
        let lines = lines.collect();
        self.alerts = now;
        lines
    }

    /// Lines for what has changed: a new phase, a problem that appeared or is over.
    fn new_lines(&mut self, set: &ReplicaSetStatus) -> Vec<String> {
        let mut lines = Vec::new();
        if self.phase != Some(set.phase) {
            let scanned = set
                .scan
                .filter(|scan| set.phase > Phase::Transferring && scan.bytes > 0);
            let with = scanned.map_or_else(String::new, |scan| {
                format!(" ({} documents, {} copied)", scan.documents, bytes(scan.bytes))
            });
            lines.push(format!("  {}  {}{with}", set.name, set.phase.text()));
            self.phase = Some(set.phase);
        }
        if self.problem != set.problem {
            lines.push(match &set.problem {
                Some(problem) => format!("  {}  problem: {problem}", set.name),
                None => format!("  {}  the problem is resolved", set.name),
            });
            self.problem.clone_from(&set.problem);
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::status::samples;

    #[test]
    fn each_line_of_progress_is_shown_once() {
        let mut display = ShownProgress::default();
        let mut set = ReplicaSetStatus {
            phase: Phase::Starting,
            ..samples::set()
        };
        assert_eq!(display.new_lines(&set), ["  shop/rs0  starting"]);
        assert!(display.new_lines(&set).is_empty());
        set.problem = Some("the source cannot be reached".into());
        assert_eq!(
            display.new_lines(&set),
            ["  shop/rs0  problem: the source cannot be reached"]
        );
        assert!(display.new_lines(&set).is_empty());
        set.problem = None;
        set.phase = Phase::Transferring;
        assert_eq!(
            display.new_lines(&set),
            ["  shop/rs0  transferring", "  shop/rs0  the problem is resolved"]
        );
    }

    #[test]
    fn a_service_that_listens_everywhere_is_reached_locally() {
        assert_eq!(url_of("0.0.0.0:1".parse().unwrap()), "http://127.0.0.1:1");
        assert_eq!(url_of("[::]:1".parse().unwrap()), "http://[::1]:1");
        assert_eq!(url_of("10.0.0.1:1".parse().unwrap()), "http://10.0.0.1:1");
    }

    #[actix_rt::test]
    async fn a_part_that_fails_ends_the_whole_and_a_stop_request_ends_it_well() {
        use std::future::{pending, ready};
        let fault = || CommandError::new(Exit::Failed, "x");
        let failed = together(pending(), pending(), ready(Err(fault())), pending()).await;
        assert_eq!(failed, Err(fault()));
        let failed = together(pending(), ready(Err(fault())), pending(), pending()).await;
        assert_eq!(failed, Err(fault()));
        let stopped = together(ready(Ok(())), ready(Ok(())), ready(Ok(())), ready(())).await;
        assert_eq!(stopped, Ok(()));
    }
}
