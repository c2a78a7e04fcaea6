//! `headwater quickstart`: daemon and agent in one process, which back up one deployment and print each step.

mod setup;
mod source;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use headwater_agent::AgentSettings;
use headwater_client::client::Access;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_config::Settings;
use headwater_host::errln;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::admin::{DeploymentView, Phase, Range, ReplicaSetStatus, Status, Timeline};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cli::commands::quickstart::setup::Setup;
use crate::cli::commands::quickstart::source::Proposal;
use crate::cli::commands::{agent, daemon};
use crate::cli::support::global::Global;
use crate::cli::support::progress::{LINE_EVERY, Progress};
use crate::cli::support::typed;
use crate::cli::support::uri::Source;
use crate::local::{self, Local};
use crate::logging::{self, LogFormat};
use crate::output::{Format, bytes};
use crate::restore_point;
use crate::start::{self, Start};
use crate::{keys, signals, systemd};

/// Pause between two looks at the state of the backup.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Alerts are hidden for so long after the start.
const ALERTS_HIDDEN_FOR: Duration = Duration::from_secs(5);
/// How long the service may take to start before the user is told why it waits.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// Back up one deployment with a daemon and an agent in one process.
///
/// Keys are created automatically and kept in DIR, where other commands of the same user find them. Ctrl-C stops it; the same
/// command continues the backup.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater quickstart --uri mongodb://localhost:27017
  headwater quickstart --uri mongodb://root@localhost --store s3://backups/db1 --master-key-file master.keys
  headwater quickstart --uri 'mongodb://backup:PASSWORD@db1,db2/?replicaSet=rs0' --name shop --dir /data/backup\n")]
pub struct Quickstart {
    #[command(flatten)]
    source: Source,
    /// Name for the deployment
    #[arg(long, default_value = "default")]
    name: DeploymentName,
    #[command(flatten)]
    setup: Setup,
}

impl Quickstart {
    /// Runs daemon and agent until they are asked to stop.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(LogFormat::Text, true);
        crate::unattended::outlive_terminal_and_log();

        // A prompt for the password is no part of the start, and must stay open to Ctrl-C.
        let uri = self.source.read();
        let settings = self.setup.settings()?;
        let run = async |start: &Start| self.back_up(&uri?, &settings, start, global.output).await;
        start::watched(&settings, run).await
    }

    async fn back_up(&self, uri: &str, settings: &Settings, start: &Start, format: Format) -> Outcome {
        let dir = settings.dir.clone();
        let keys = keys::read_or_create_node_keys(&dir)?;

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
        agent_settings.max_cores = settings.max_cores;
        // The daemon needs the other half.
        agent_settings.memory_bytes = crate::node::agent_memory().map(|bytes| bytes / 2);

        // A start may wait long for the store, and the first process of a container ignores signals without a handler.
        let mut signal = std::pin::pin!(signals::stop_requested());
        let node = tokio::select! {
            biased;
            () = &mut signal => return Ok(()),
            started = daemon::start_node(settings, keys, false, start) => started?,
        };
        let source = Proposal::new(&node.daemon.api, &self.name, uri);

        let (stop, stopped) = watch::channel(false);
        let stop_request = async {
            signal.await;
            let _ = stop.send(true);
        };
        let livez = systemd::livez_urls(listen, false);
        // The daemon outlasts the agent, which sends it the oplog entries that it holds.
        let (agent_runs, agent_ended) = watch::channel(false);
        let until_stopped = async {
            systemd::ready_until(stop_requested(stopped.clone()), &livez, || daemon::status_line(&node)).await;
            stop_requested(agent_ended).await;
        };
        let serving = daemon::serve(&node, listen, until_stopped);

        let display = async {
            while tokio::time::timeout(READY_WITHIN, until_ready(&client)).await.is_err() {
                errln!("waiting for the daemon: {}", daemon::status_line(&node));
            }
            if let Err(error) = write_pointer(&url, &dir) {
                errln!(
                    "warning: {}; other commands need --service and --key-file",
                    error.message
                );
            }
            self.show_progress(&client, &source, start, &url, settings, format)
                .await
        };

        let agent = async {
            let _until_its_end = agent_runs;
            // An agent that started before the service listens would only report errors.
            tokio::select! {
                () = until_ready(&client) => {}
                () = stop_requested(stopped.clone()) => return Ok(()),
            }
            agent::run(agent_settings, stopped.clone()).await
        };

        let ended = run_together(serving, display, agent, stop_request).await;
        let _ = stop.send(true);
        node.daemon.stop().await;
        ended
    }

    async fn show_progress(
        &self,
        client: &Client,
        source: &Proposal<'_>,
        start: &Start,
        url: &str,
        settings: &Settings,
        format: Format,
    ) -> Outcome {
        let dir = &settings.dir;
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
        progress.say(&format!("  state    {}", dir.display()));

        let deployment = source.add_or_resume(client, &progress).await?;
        start.complete();
        let is_continued = deployment.replica_sets.iter().any(|set| set.restorable.is_some());
        progress.say(&format!(
            "  source   {} as deployment {}",
            deployment.uri, deployment.name
        ));
        for line in setup::backup_lines(settings, &deployment) {
            progress.say(&line);
        }

        // Progress that cannot be shown is no reason to end the backup.
        let (set, range) = loop {
            match self.until_restorable(client, &mut progress).await {
                Ok(first) => break first,
                Err(error) => progress.say(&format!("  problem: {}", error.message)),
            }
            tokio::time::sleep(LINE_EVERY).await;
        };
        progress.end();

        let first = restore_point::position(range.from);
        if is_continued {
            errln!(
                "  first restorable point {first}, newest {}",
                restore_point::position(range.to)
            );
        } else {
            errln!(
                "  first restorable point {first}, after {} s",
                began.elapsed().as_secs()
            );
            errln!(
                "\nsave the recovery kit, which opens the backup, and keep it away from this machine:\n  {}",
                self.setup.kit_command(&settings.store, &typed::variable)
            );
            errln!("\nnext, in another terminal:\n{}", next_commands(&self.name));
        }
        errln!("\nCtrl-C stops; the same command continues where it stopped.");
        if format == Format::Json {
            crate::unattended::print_json(set);
        }
        Ok(())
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
                if set.phase != Phase::Complete {
                    let (done, total) = set.scan.map_or((0, 0), |scan| (scan.bytes, scan.bytes_estimated));
                    progress.show(set.phase.text(), done, total);
                } else if first.is_none() {
                    first = set.restorable.map(|range| (set, range));
                }
            }

            if let Some((set, set_range)) = first
                && let Some(range) = self.restorable_range(client, set_range).await?
            {
                let deployments = status
                    .deployments
                    .iter()
                    .filter(|deployment| deployment.name == self.name);
                for warning in deployments.flat_map(|deployment| &deployment.warnings) {
                    progress.say(&format!("  warning: {warning}"));
                }
                return Ok((set.clone(), range));
            }

            // Many alerts pass by themselves while everything starts, and would only frighten the user.
            let alerts = if began.elapsed() < ALERTS_HIDDEN_FOR {
                Vec::new()
            } else {
                status.alerts
            };
            display.alerts(alerts).iter().for_each(|line| progress.say(line));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What can be restored of the deployment once one replica set has a range. A sharded cluster needs all its members.
    async fn restorable_range(&self, client: &Client, of_set: Range) -> Outcome<Option<Range>> {
        let path = format!("/api/v1/deployments/{}", self.name);
        if client.get::<DeploymentView>(&path).await?.kind != "sharded cluster" {
            return Ok(Some(of_set));
        }
        let mut timeline: Timeline = client.get(&format!("{path}/timeline")).await?;
        Ok(timeline.whole_cluster.pop())
    }
}

/// Runs the parts until one of them fails or the user stops the program.
async fn run_together(
    serving: impl Future<Output = Outcome>,
    display: impl Future<Output = Outcome>,
    agent: impl Future<Output = Outcome>,
    stop_request: impl Future<Output = ()>,
) -> Outcome {
    tokio::pin!(serving, display, agent, stop_request);
    let mut display_has_ended = false;
    loop {
        tokio::select! {
            biased;
            () = &mut stop_request => break,
            outcome = &mut serving => return outcome,
            outcome = &mut agent => return outcome,
            outcome = &mut display, if !display_has_ended => {
                outcome?;
                display_has_ended = true;
            }
        }
    }

    errln!("stopping");
    // Both end by themselves: the agent at the signal, and the service after it.
    let (served, agent) = futures::join!(serving, agent);
    served.and(agent)
}

async fn stop_requested(mut stop: watch::Receiver<bool>) {
    // An error means that the sender is gone, which counts as a request to stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Waits without a limit: a daemon that waits for its store must keep running, to send the alert.
async fn until_ready(client: &Client) {
    while !client.is_ready().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Writes the file by which other commands of this user find the address and the key.
fn write_pointer(url: &str, dir: &Path) -> Outcome {
    let Some(path) = local::pointer_path(&typed::variable) else {
        return Ok(());
    };
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    local::write_pointer(
        &path,
        &Local {
            url: url.to_owned(),
            key_file: keys::admin_file(&absolute),
        },
    )
}

/// The URL at which a service that listens at this address is reached from this machine.
fn url_of(listen: std::net::SocketAddr) -> String {
    let mut address = listen;
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            std::net::SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    format!("http://{address}")
}

fn next_commands(name: &DeploymentName) -> String {
    format!("  headwater status\n  headwater timeline {name}\n  headwater restore {name} --at latest --to-dir ./dump")
}

/// What was already printed.
#[derive(Default)]
struct ShownProgress {
    sets: BTreeMap<ReplicaSetId, ShownSet>,
    alerts: Vec<String>,
}

/// What was last printed about one replica set.
#[derive(Default)]
struct ShownSet {
    phase: Option<Phase>,
    problem: Option<String>,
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
        let shown = self.sets.entry(set.name.clone()).or_default();

        let mut lines = Vec::new();
        if shown.phase != Some(set.phase) {
            let scanned = set
                .scan
                .filter(|scan| set.phase > Phase::Transferring && scan.bytes > 0);
            let counts = scanned.map_or_else(String::new, |scan| {
                format!(" ({} documents, {} copied)", scan.documents, bytes(scan.bytes))
            });
            lines.push(format!("  {}  {}{counts}", set.name, set.phase.text()));
            shown.phase = Some(set.phase);
        }

        if shown.problem != set.problem {
            lines.push(match &set.problem {
                Some(problem) => format!("  {}  problem: {problem}", set.name),
                None => format!("  {}  the problem is resolved", set.name),
            });
            shown.problem.clone_from(&set.problem);
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use headwater_client::exit::Exit;
    use headwater_client::failure::CommandError;

    use super::*;
    use crate::cli::commands::status::samples;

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
    fn each_shard_has_its_own_progress() {
        let healthy = ReplicaSetStatus {
            phase: Phase::Transferring,
            ..samples::set()
        };
        let unreachable = ReplicaSetStatus {
            name: "shop/rs1".parse().unwrap(),
            phase: Phase::Starting,
            problem: Some("the source cannot be reached".into()),
            ..samples::set()
        };

        let mut display = ShownProgress::default();
        assert_eq!(display.new_lines(&unreachable).len(), 2);
        assert_eq!(display.new_lines(&healthy), ["  shop/rs0  transferring"]);
        assert!(display.new_lines(&unreachable).is_empty());
        assert!(display.new_lines(&healthy).is_empty());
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
        let failed = run_together(pending(), pending(), ready(Err(fault())), pending()).await;
        assert_eq!(failed, Err(fault()));
        let failed = run_together(pending(), ready(Err(fault())), pending(), pending()).await;
        assert_eq!(failed, Err(fault()));
        let stopped = run_together(ready(Ok(())), ready(Ok(())), ready(Ok(())), ready(())).await;
        assert_eq!(stopped, Ok(()));
    }
}
