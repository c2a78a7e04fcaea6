//! `headwater cluster recover`: begins a new cluster from the store alone, after every daemon was lost.

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_backup::recovery::NOT_READ;
use headwater_backup::recovery::plan::{DeploymentReport, Report, SetReport};
use headwater_client::exit::Exit;
use headwater_client::failure::{Failure, Outcome};
use headwater_config::{Settings, keys as settings_keys};
use headwater_protocol::redact;
use headwater_store::backend::open::Access;
use headwater_store::markers::KNOCK_ANSWERED_WITHIN;
use serde::Serialize;

use crate::cli::global::Global;
use crate::cli::past::quoted;
use crate::cli::{daemon, typed};
use crate::output::{Format, table};
use crate::recover::{self, Recovery};
use crate::{confirm, keys, logging, owner};

/// Disaster recovery: begin a new cluster from the storage alone, after every daemon was lost.
///
/// Use it only if no node of the former cluster can be started any more: while the folders of a majority exist, start those.
/// Exit codes: 0 everything came back, 10 everything but the listed losses came back, 4 nothing is in that store, 5 the
/// former cluster is still running or DIR is in use, 2 a confirmation was needed.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater cluster recover --store s3://backups/prod --dir /var/lib/headwater --dry-run
  headwater cluster recover --store s3://backups/prod --dir /var/lib/headwater --listen 10.0.0.1:7480
  headwater cluster recover --config /etc/headwater.yaml --yes --output json\n")]
pub struct Recover {
    /// Backup store that the lost daemons used
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Empty directory for the first node of the new cluster
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address and port at which that node will listen
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Settings file; required if oplog or sync slices have separate stores
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// File with the master key, if deployments are encrypted
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<PathBuf>,
    /// Show what would be recovered and what is missing or damaged; read-only access is sufficient
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    /// Continue even if another process writes to the store; it will be locked out
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct Output<'a> {
    /// Whether the recovery was carried out, or only planned.
    done: bool,
    cluster: Option<&'a str>,
    keys: Option<KeyFiles>,
    /// What was not read, and so may be damaged although no loss is listed.
    not_read: &'a [&'a str],
    #[serde(flatten)]
    report: &'a Report,
}

#[derive(Serialize)]
struct KeyFiles {
    admin: PathBuf,
    agent: PathBuf,
    cluster: PathBuf,
}

impl Recover {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(logging::LogFormat::Text, true);
        let text = |path: &PathBuf| path.display().to_string();
        let flags = [
            (settings_keys::NODE_DIR, "--dir", self.dir.as_ref().map(text)),
            (settings_keys::NET_LISTEN, "--listen", self.listen.clone()),
            (settings_keys::STORE_URI, "--store", self.store.clone()),
            (
                settings_keys::ENCRYPTION_MASTER_KEY_FILE,
                "--master-key-file",
                self.master_key_file.as_ref().map(text),
            ),
        ];
        let settings = daemon::settings(flags, self.config.as_deref())?;
        if !self.dry_run {
            owner::require_of_node(&settings)?;
            recover::require_fresh(&settings.dir).await?;
        }
        let access = if self.dry_run { Access::Read } else { Access::Write };
        let mut recovery = Recovery::open(&settings, access, None).await?;
        recovery.check().await?;
        let plan = recovery.plan().map_err(|nothing| {
            let failure = Failure::new(Exit::NotFound, nothing.to_string());
            failure.help("pass the same --store and settings file that the lost daemons used")
        })?;
        let format = global.output;
        if self.dry_run {
            print_report(format, &plan.report, None)?;
            return completeness(&plan.report);
        }
        if !self.yes {
            eprintln!("{}\n", shown(&plan.report));
        }
        let former = plan.report.former_cluster.as_deref().unwrap_or("recover");
        let about = format!(
            "A new cluster takes over {}. Every daemon of the former one loses access permanently.",
            settings.store
        );
        confirm::typed(&about, former, self.yes)?;
        if !self.force
            && let Some(object) = recovery.sign_of_life(KNOCK_ANSWERED_WITHIN).await?
        {
            let message = format!("the former cluster is still running: it just wrote {object}; nothing was done");
            let failure = Failure::new(Exit::Conflict, message);
            return Err(failure.help("use that cluster, or stop its daemons first; --force revokes their access"));
        }
        let begun = recovery.begin(&settings, &plan).await?;
        keys::of_node(&settings.dir)?;
        let cluster_key = keys::of_cluster(&settings.dir, settings.cluster_key.as_deref(), true)?;
        keys::keep_of_cluster(&settings.dir, &cluster_key)?;
        print_report(format, &plan.report, Some((&begun.cluster, settings.dir.as_path())))?;
        if format == Format::Table {
            eprintln!("{}", self.next(&settings, &plan.report));
        }
        completeness(&plan.report)
    }
}

fn print_report(format: Format, report: &Report, done: Option<(&String, &Path)>) -> Outcome {
    let output = Output {
        done: done.is_some(),
        cluster: done.map(|(cluster, _)| cluster.as_str()),
        keys: done.map(|(_, dir)| KeyFiles {
            admin: keys::admin_file(dir),
            agent: keys::agent_file(dir),
            cluster: keys::cluster_file(dir),
        }),
        not_read: &NOT_READ,
        report,
    };
    format.print(&output, |output| shown(output.report))
}

/// The exit code: success only if nothing is lost.
fn completeness(report: &Report) -> Outcome {
    match report.losses.len() {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Damaged,
            format!("not everything can be recovered: {count} losses, listed above"),
        )),
    }
}

fn shown(report: &Report) -> String {
    let unknown = "(unknown)";
    let mut out = format!(
        "store of cluster {}, read from {}\n\n",
        report.former_cluster.as_deref().unwrap_or(unknown),
        report
            .catalog
            .as_deref()
            .unwrap_or("images and oplog, without a catalog")
    );
    let rows = report.deployments.iter().map(deployment_row).collect();
    out += &table(
        &["deployment", "source", "streams"],
        rows,
        "No deployment can be recovered.",
    );
    out += "\n\n";
    let rows = report.replica_sets.iter().map(set_row).collect();
    let header = [
        "replica set",
        "incarnation",
        "state",
        "head at",
        "oplog from",
        "to",
        "snapshots",
    ];
    out += &table(&header, rows, "No replica set can be recovered.");
    if !report.losses.is_empty() {
        out += "\n\nlost, missing or damaged:";
        for loss in &report.losses {
            out += &format!("\n  {loss}");
        }
    }
    out += "\n\nnot read; `headwater verify data` on a daemon reads them:";
    for part in NOT_READ {
        out += &format!("\n  {part}");
    }
    out
}

fn deployment_row(deployment: &DeploymentReport) -> Vec<String> {
    let streams = match (deployment.active, deployment.needs_source) {
        _ if deployment.in_trash.is_some() => "no, it is in the trash",
        (_, true) => "after its connection string is given again",
        (true, false) => "yes",
        (false, false) => "stopped",
    };
    vec![
        deployment.name.to_string(),
        deployment.source.clone(),
        streams.to_owned(),
    ]
}

fn set_row(set: &SetReport) -> Vec<String> {
    let dash = || "-".to_owned();
    let (from, to) = set.oplog.clone().unwrap_or_else(|| (dash(), dash()));
    let state = match set.needs_initial_sync {
        true => "needs a new initial sync",
        false => set.phase.text(),
    };
    vec![
        set.set.to_string(),
        set.incarnation.to_string(),
        state.to_owned(),
        set.head.clone().unwrap_or_else(dash),
        from,
        to,
        set.snapshots.len().to_string(),
    ]
}

impl Recover {
    /// The commands that start the new cluster. The daemon gets the options of this command, and finds the rest where this did.
    fn next(&self, settings: &Settings, report: &Report) -> String {
        let (dir, path) = (&settings.dir, |path: &Path| path.display().to_string());
        let line = |command: &str, options: &[(&str, Option<String>)]| {
            let given = options
                .iter()
                .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(value.as_ref()?))));
            format!("  headwater {command}{}", given.collect::<String>())
        };
        let store = self.store.as_deref().map(|store| {
            if store.contains('@') || store.to_lowercase().contains("password=") {
                redact::text(store)
            } else {
                store.to_owned()
            }
        });
        let has_secret = store != self.store;
        let daemon = line(
            "daemon",
            &[
                ("--config", self.config.as_deref().map(path)),
                ("--dir", Some(path(dir))),
                ("--listen", Some(settings.listen.to_string())),
                ("--store", store),
                ("--master-key-file", self.master_key_file.as_deref().map(path)),
            ],
        );
        let scheme = if settings.tls.is_some() { "https" } else { "http" };
        let address = if settings.listen.ip().is_unspecified() {
            format!("localhost:{}", settings.listen.port())
        } else {
            settings.listen.to_string()
        };
        let agent = line(
            "agent",
            &[
                ("--service", Some(format!("{scheme}://{address}"))),
                ("--key-file", Some(path(&keys::agent_file(dir)))),
                (
                    "--ca-file",
                    settings.tls.as_ref().and_then(|tls| tls.ca.as_deref()).map(path),
                ),
            ],
        );
        let mut out = format!(
            "\nThe new cluster is created. next:\n{daemon}\n{agent}\n\
         Keys are new: {} for you, {} for agents, {} for the daemons that join.",
            keys::admin_file(dir).display(),
            keys::agent_file(dir).display(),
            keys::cluster_file(dir).display(),
        );
        if has_secret {
            out += "\nReplace *** with the credentials of the store.";
        }
        for deployment in report.deployments.iter().filter(|deployment| deployment.needs_source) {
            out += &format!(
                "\nThe store keeps no passwords: HEADWATER_SOURCE_URI=mongodb://… headwater deployment add {}",
                deployment.name
            );
        }
        out
    }
}
