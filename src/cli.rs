//! The command line: it parses the arguments, and runs one of the [`commands`]. [`support`] has what they share.

pub(crate) mod commands;
#[cfg(test)]
mod conventions;
#[cfg(test)]
mod interfaces;
pub(crate) mod support;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod texts;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use jiff::tz::TimeZone;

use crate::output::advice::Invocation;
use crate::output::{Format, terminal};
use crate::runtime::on_runtime;
use commands::{
    access, agent, alerts, apply, build_indexes, cluster, daemon, deployment, doctor, explain, groom, hold, key, login,
    past, promote, quickstart, restore, restores, schedule, snapshot, status, store, timeline, trash, verify,
};
use support::global::Global;
use support::{
    advice, complete, deployment_name, examples, from_store, groups, man_pages, options, typed, usage_error,
};

const EXAMPLES: &str = "\
Examples:
  # Run a daemon and an agent
  headwater quickstart --uri mongodb://localhost:27017
  # Show backup status
  headwater status
  # Show what can be restored
  headwater timeline shop
  # Restore to 15 minutes ago
  headwater restore shop --at -15m --to-dir ./dump
";

fn exit_codes_help() -> String {
    let codes = Exit::ALL.map(|exit| format!("{} {}", exit.code(), exit.name().replace('_', " ")));
    format!(
        "Exit codes: {}.\n`headwater explain exit N` explains one.",
        codes.join(", ")
    )
}

/// Continuous backup for MongoDB.
#[derive(Debug, Parser)]
#[command(name = "headwater", version, before_help = EXAMPLES, after_help = exit_codes_help())]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
    #[arg(skip)]
    invocation: Invocation,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Back up one deployment with a daemon and an agent in one process
    Quickstart(quickstart::Quickstart),
    /// Run the backup server
    Daemon(daemon::Daemon),
    /// Run an agent, which streams databases to the backup server
    Agent(agent::Agent),
    /// Add, update and remove the deployments to back up
    #[command(subcommand)]
    Deployment(deployment::Deployment),
    /// Make deployments, schedules and filters match a YAML file
    Apply(apply::Apply),
    /// Show backup status
    Status(status::Status),
    /// Show what can be restored
    Timeline(timeline::Timeline),
    /// Take, list and delete snapshots
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Show and change the snapshot schedule and retention
    #[command(subcommand)]
    Schedule(schedule::Schedule),
    /// Reclaim disk space of deleted and expired backups
    #[command(subcommand, visible_alias = "prune")]
    Groom(groom::Groom),
    /// Exempt backups from expiry and deletion
    #[command(subcommand)]
    Hold(hold::Hold),
    /// List, revert and purge pending deletions
    #[command(subcommand)]
    Trash(trash::Trash),
    /// List and acknowledge alerts
    #[command(subcommand)]
    Alerts(alerts::Alerts),
    /// Verify that backups are intact and can be restored
    #[command(subcommand)]
    Verify(verify::Verify),
    /// Former name of `verify data`
    #[command(hide = true)]
    Check(verify::data::Check),
    /// Former name of `verify restore`
    #[command(name = "proof", subcommand, hide = true)]
    RestoreVerification(verify::restore::RestoreVerification),
    /// Find documents as they were at a point in time
    Query(past::query::Query),
    /// Serve a point in time as a read-only MongoDB, for mongosh, Compass and mongodump
    Open(past::open::Open),
    /// Search the stored oplog for deletions, updates, drops and other changes
    Changes(past::changes::Changes),
    /// List every version of one document
    #[command(name = "history")]
    Versions(past::versions::Versions),
    /// Compare two points in time
    Diff(past::diff::Diff),
    /// Revert selected changes at the source, keeping all other writes
    Undo(past::undo::Undo),
    /// Roll a collection at the source back to a point in time
    Rewind(past::rewind::Rewind),
    /// Restore data to any point in time
    Restore(Box<restore::Restore>),
    /// List, follow and cancel restores
    #[command(subcommand)]
    Restores(restores::Restores),
    /// Make the target of a follower an ordinary database
    Promote(promote::Promote),
    /// Build the indexes that a restored data directory lacks
    BuildIndexes(build_indexes::BuildIndexes),
    /// Move backups to another store, or recover an earlier state of a versioned bucket
    #[command(subcommand)]
    Store(store::Store),
    /// Create and rotate the master keys of encrypted backups
    #[command(subcommand, visible_alias = "encryption")]
    Key(key::Key),
    /// Sign in through your company's identity provider
    Login(login::Login),
    /// Create and revoke API keys, and show the audit log
    #[command(subcommand)]
    Access(access::Access),
    /// Show and change the cluster of backup servers
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Diagnose problems and suggest fixes
    Doctor(doctor::Doctor),
    /// Collect information for a bug report
    #[command(subcommand)]
    Support(commands::support::Support),
    /// Write the man pages, for packages
    #[command(hide = true)]
    ManPages {
        /// Existing directory
        dir: PathBuf,
    },
    /// Explain emergencies, exit codes, connection options and settings
    #[command(subcommand)]
    Explain(explain::Explain),
    /// Print a completion script for a shell
    #[command(before_help = "Examples:\n  headwater completions bash > /etc/bash_completion.d/headwater\n")]
    Completions {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// The zone in which a terminal shows times. It is the local one, in which users type them. Commands whose output stands
    /// beside log lines or a store's `asOf` option use UTC, as those do.
    fn zone(&self) -> TimeZone {
        match self {
            Command::Quickstart(_)
            | Command::Daemon(_)
            | Command::Agent(_)
            | Command::Store(_)
            | Command::Cluster(cluster::Cluster::Recover(_)) => TimeZone::UTC,
            _ => TimeZone::system(),
        }
    }
}

impl Cli {
    /// The definition of all commands, with the help arranged as users see it.
    fn definition() -> clap::Command {
        let program = options::hide_global_options(Cli::command());
        groups::group_commands(examples::show_unwrapped(program))
    }

    /// Parses the command line; environment variables give the defaults.
    fn read(arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Cli, clap::Error> {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        let command = typed::without_empty_variables(Cli::definition());
        let mut command = restore::prefer_typed_destination(command, &arguments);
        let mut matches = command
            .try_get_matches_from_mut(&arguments)
            .map_err(|error| usage_error::improve(error, Cli::definition(), &arguments))?;

        let invocation = advice::invocation(&command, &matches);
        let mut cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
        cli.invocation = invocation;
        if cli.global.json {
            cli.global.output = Format::Json;
        }
        Ok(cli)
    }
}

/// Parses the command line, runs the command, and returns the exit code.
pub fn main() -> ExitCode {
    complete::answer(Cli::definition);
    let mut cli = match Cli::read(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // The terminal may be closed; the exit code still says that it failed.
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into();
        }
    };

    let format = cli.global.output;
    if format == Format::Table {
        terminal::detect(cli.command.zone());
    }

    let invocation = std::mem::take(&mut cli.invocation);
    invocation.remember();

    match run(cli) {
        Ok(()) => Exit::Ok.into(),
        Err(mut error) => {
            invocation.complete_error(&mut error);
            format.print_failure(&error);
            error.exit.into()
        }
    }
}

fn run(cli: Cli) -> Outcome {
    let global = cli.global;
    if global.output == Format::Csv && !matches!(cli.command, Command::Query(_)) {
        return Err(CommandError::new(Exit::Usage, "only `query` prints CSV").help("use --output json"));
    }

    // These commands write backups and keys, which only their owner may read. Files of other commands get the user's usual
    // permissions.
    let writes_private_files = matches!(
        cli.command,
        Command::Quickstart(_)
            | Command::Daemon(_)
            | Command::Agent(_)
            | Command::Cluster(cluster::Cluster::Recover(_))
            | Command::Store(_)
            | Command::Support(_)
            | Command::Key(key::Key::Export(_))
    );
    if writes_private_files {
        headwater_host::real::keep_private();
    }

    match cli.command {
        Command::Explain(explain) => explain.run(global.output),
        Command::Completions { shell } => completions(shell),
        Command::ManPages { dir } => man_pages::write(Cli::definition(), &dir),
        Command::Doctor(doctor) => on_runtime(doctor.run(global)),
        Command::Support(commands::support::Support::Bundle(bundle)) => on_runtime(bundle.run(global)),
        Command::Quickstart(quickstart) => on_runtime(quickstart.run(global)),
        Command::Daemon(daemon) => on_runtime(daemon.run(global)),
        Command::Agent(agent) => on_runtime(agent.run(global)),
        Command::Deployment(deployment) => with_daemon(global, deployment, deployment::Deployment::run),
        Command::Apply(apply) => on_runtime(apply.run(global)),
        Command::Status(status) => with_daemon(global, status, status::Status::run),
        Command::Timeline(timeline) => {
            with_daemon_or_store(global, timeline.store(), timeline, timeline::Timeline::run)
        }
        Command::Snapshot(snapshot) => {
            let store = match &snapshot {
                snapshot::Snapshot::List { name, from } => from.wanted(name.as_ref()),
                _ => None,
            };
            with_daemon_or_store(global, store, snapshot, snapshot::Snapshot::run)
        }
        Command::Schedule(schedule) => with_daemon(global, schedule, schedule::Schedule::run),
        Command::Groom(groom) => with_daemon(global, groom, groom::Groom::run),
        Command::Hold(hold) => with_daemon(global, hold, hold::Hold::run),
        Command::Trash(trash) => with_daemon(global, trash, trash::Trash::run),
        Command::Alerts(alerts) => with_daemon(global, alerts, alerts::Alerts::run),
        Command::Verify(verify) => with_daemon(global, verify, verify::Verify::run),
        Command::Check(check) => with_daemon(global, check, verify::data::Check::run),
        Command::RestoreVerification(verify::restore::RestoreVerification::Run(command)) => {
            with_daemon(global, command, verify::restore::VerifyRestore::run)
        }
        Command::Query(query) => with_daemon_or_store(global, query.store(), query, past::query::Query::run),
        Command::Open(open) => with_daemon_or_store(global, open.store(), open, past::open::Open::run),
        Command::Changes(changes) => with_daemon(global, changes, past::changes::Changes::run),
        Command::Versions(versions) => with_daemon(global, versions, past::versions::Versions::run),
        Command::Diff(diff) => with_daemon(global, diff, past::diff::Diff::run),
        Command::Undo(undo) => with_daemon(global, undo, past::undo::Undo::run),
        Command::Rewind(rewind) => with_daemon(global, rewind, past::rewind::Rewind::run),
        Command::Restore(restore) => restore_and_report(global, *restore),
        Command::Promote(promote) if promote.is_as_is() => on_runtime(promote.run_as_is(global.output)),
        Command::Promote(promote) => with_daemon_or_store(global, promote.store(), promote, promote::Promote::run),
        Command::BuildIndexes(build) => on_runtime(build.run(global.output)),
        Command::Key(key::Key::New(new)) => new.run(global.output),
        Command::Key(key::Key::Export(export)) => on_runtime(export.run(global.output)),
        Command::Key(key) => with_daemon(global, key, key::Key::run),
        Command::Cluster(cluster::Cluster::Recover(recover)) => on_runtime(recover.run(global)),
        Command::Store(store) => on_runtime(store.run(global)),
        Command::Cluster(cluster) => with_daemon(global, cluster, cluster::Cluster::run),
        Command::Login(login) => on_runtime(login.run(global)),
        Command::Access(access) => {
            let store = match &access {
                access::Access::Log(log) => log.store(),
                _ => None,
            };
            with_daemon_or_store(global, store, access, access::Access::run)
        }
        Command::Restores(restores) => with_daemon(global, restores, restores::Restores::run),
    }
}

/// Runs a restore. A drill then tells the daemons its result, also if it has read the store by itself.
fn restore_and_report(global: Global, restore: restore::Restore) -> Outcome {
    if let Some(outcome) = restore.end_early(global.output) {
        return outcome;
    }

    let drill = restore.drill().map(|(drill, source)| (drill, source, global.client()));
    let outcome = with_daemon_or_store(global, restore.store(), restore, restore::Restore::run);
    let Some((drill, source, daemons)) = drill else {
        return outcome;
    };
    on_runtime(async move {
        drill.report(daemons, source, &outcome).await;
        outcome
    })
}

/// Runs a command that calls the service.
fn with_daemon<C>(global: Global, command: C, run: impl AsyncFnOnce(C, &Client, Format) -> Outcome) -> Outcome {
    let client = global.client()?;
    // Ctrl-C ends the process as usual, also at a prompt. Commands that must clean up first handle it themselves.
    on_runtime(async {
        let outcome = run(command, &client, global.output).await;
        deployment_name::list_if_unknown(&client, outcome).await
    })
}

/// Runs a command that asks a daemon, or reads a store by itself.
fn with_daemon_or_store<C>(
    global: Global,
    store: Option<from_store::Wanted>,
    command: C,
    run: impl AsyncFnOnce(C, &Client, Format) -> Outcome,
) -> Outcome {
    let format = global.output;
    match store {
        Some(store) => on_runtime(store.run(format, async |client| run(command, client, format).await)),
        None => with_daemon(global, command, run),
    }
}

fn completions(shell: clap_complete::Shell) -> Outcome {
    let mut script = Vec::new();
    match complete::script(shell) {
        Some(dynamic) => script.extend(dynamic.as_bytes()),
        None => clap_complete::generate(shell, &mut Cli::definition(), "headwater", &mut script),
    }

    let mut out = std::io::stdout().lock();
    out.write_all(&script)
        .map_err(|error| CommandError::new(Exit::Failed, format!("cannot write the script: {error}")))
}
