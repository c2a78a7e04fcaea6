//! `headwater cluster recover`: begins a new cluster from the store alone, after every daemon was lost.

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_cluster_recovery::NOT_READ;
use headwater_cluster_recovery::plan::{DeploymentReport, Report, SetReport};
use headwater_config::{Settings, keys as settings_keys};
use headwater_host::errln;
use headwater_model::redact;
use headwater_store::backend::open::Access;
use headwater_store::markers::KNOCK_ANSWERED_WITHIN;
use serde::Serialize;

use crate::cli::commands::daemon;
use crate::cli::commands::past::quoted;
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::output::{Format, table};
use crate::recover::{self, Recovery};
use crate::{confirm, keys, logging, node, owner};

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
    #[arg(short, long)]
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
        // Only a dry run is meant to run beside the daemons.
        if self.dry_run {
            recovery.confirm_losses().await?;
        }
        let plan = recovery.plan().map_err(|error| {
            let error = CommandError::new(Exit::NotFound, error.to_string());
            error.help("pass the same --store and settings file that the lost daemons used")
        })?;

        let format = global.output;
        if self.dry_run {
            print_report(format, &plan.report, None)?;
            return require_no_losses(&plan.report);
        }

        if !self.yes {
            errln!("{}\n", report_text(&plan.report));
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
            let error = CommandError::new(Exit::Conflict, message);
            return Err(error.help("use that cluster, or stop its daemons first; --force revokes their access"));
        }

        let begun = recovery.begin(&settings, &plan).await?;
        keys::read_or_create_node_keys(&settings.dir)?;
        let cluster_key = keys::load_cluster_key(&settings.dir, settings.cluster_key.as_deref(), true)?;
        keys::store_cluster_key(&settings.dir, &cluster_key)?;

        print_report(format, &plan.report, Some((&begun.cluster, settings.dir.as_path())))?;
        if format == Format::Table {
            errln!("{}", next_steps(&self.daemon_command(), &settings, &plan.report));
        }
        require_no_losses(&plan.report)
    }

    /// The command that starts a daemon with the settings of this recovery.
    fn daemon_command(&self) -> String {
        let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("--config", text(&self.config)),
            ("--dir", text(&self.dir)),
            ("--listen", self.listen.clone()),
            ("--store", self.store.as_deref().map(redact::argument)),
            ("--master-key-file", text(&self.master_key_file)),
        ];
        let given = flags
            .iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(value.as_ref()?))));
        format!("headwater daemon{}", given.collect::<String>())
    }
}

/// `done` has the id and the directory of the new cluster, unless this is a dry run.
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
    format.print(&output, |output| report_text(output.report))
}

/// The exit code: success only if nothing is lost.
fn require_no_losses(report: &Report) -> Outcome {
    match report.losses.len() {
        0 => Ok(()),
        count => Err(CommandError::new(
            Exit::Damaged,
            format!("not everything can be recovered: {count} losses, listed above"),
        )),
    }
}

fn report_text(report: &Report) -> String {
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

    out += "\n\nnot read; `headwater verify data NAME` on a daemon reads them:";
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
    let state = if set.needs_initial_sync {
        "needs a new initial sync"
    } else {
        set.phase.text()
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

fn next_steps(daemon: &str, settings: &Settings, report: &Report) -> String {
    let dir = &settings.dir;
    let address = node::advertised_address(settings);
    let path = |path: &Path| quoted(&path.display().to_string());
    let service = match settings.tls.as_ref().map(|tls| &tls.ca) {
        Some(Some(ca_file)) => format!("https://{address} --ca-file {}", path(ca_file)),
        Some(None) => format!("https://{address}"),
        None => format!("http://{address}"),
    };
    let secrets = if daemon.contains("***") {
        "Put the store's secrets in the place of ***.\n"
    } else {
        ""
    };

    let mut out = format!(
        "\nThe new cluster is created. next:\n  {daemon}\n  headwater agent --service {service} --key-file {agent}\n\
         {secrets}Keys are new: {admin} for you, {agent} for agents, {cluster} for the daemons that join.\n\
         If you have a standby, it gets no changes until you repeat its `restore --follow`.",
        agent = path(&keys::agent_file(dir)),
        admin = keys::admin_file(dir).display(),
        cluster = keys::cluster_file(dir).display(),
    );
    for deployment in report.deployments.iter().filter(|deployment| deployment.needs_source) {
        out += &format!(
            "\nThe store keeps no passwords: HEADWATER_SOURCE_URI=mongodb://… headwater deployment add {}",
            deployment.name
        );
    }
    out + "\nIf a quickstart made these backups, start only that, with this directory. It replaces all these commands."
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        recover: Recover,
    }

    #[test]
    fn the_next_command_has_the_flags_of_the_recovery_without_their_secrets() {
        for (flags, repeated) in [
            ("--config d.yaml --dir new --yes", "--config d.yaml --dir new"),
            (
                "--store s3://b/p?endpoint=http://minio:9000&credentialsFile=c --master-key-file k",
                "--store 's3://b/p?endpoint=http://minio:9000&credentialsFile=c' --master-key-file k",
            ),
            (
                "--store s3://id:hush@b/p?proxy=http://u:hush@p:1",
                "--store 's3://***@b/p?proxy=***@p:1'",
            ),
            (
                "--store mongodb://h/d?tlsCertificateKeyFilePassword=hush&passwordFile=f",
                "--store 'mongodb://h/d?tlsCertificateKeyFilePassword=***&passwordFile=f'",
            ),
        ] {
            let line = Line::parse_from(format!("recover {flags}").split(' '));
            assert_eq!(line.recover.daemon_command(), format!("headwater daemon {repeated}"));
        }
    }
}
