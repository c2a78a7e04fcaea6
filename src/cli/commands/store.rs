//! `headwater store`: moves backups to another storage, reads the past of a bucket, and reclaims a store.

mod past;
mod reclaim;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, exit_of};
use headwater_config::keys as settings_keys;
use headwater_host::{Host, errln};
use headwater_model::StoreUri;
use headwater_store::backend::open::StoreUris;
use headwater_store::store_move::{Move, MoveError};
use serde::Serialize;

use crate::cli::commands::daemon;
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::node::store_uris;
use crate::output::Format;
use crate::recover::store_error;
use crate::{confirm, logging};

/// Move backups to another storage, or get back what a versioned bucket had.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater store move --store file:/srv/backups --to s3://backups/prod --dry-run
  headwater store history --store s3://backups/prod
  headwater store move --config /etc/headwater.yaml --to-oplog mongodb://store1,store2,store3/oplog\n")]
pub enum Store {
    /// Move all backups to another store; backups continue during the copy
    Move(Box<MoveStore>),
    /// List the catalog versions in a versioned bucket, to find a time for asOf
    History(past::History),
    /// Copy an earlier state of a versioned bucket to an empty store
    Copy(Box<past::CopyStore>),
    /// Continue with a store that was set back, or take a copy back from another cluster
    Reclaim(reclaim::Reclaim),
}

impl Store {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        logging::start(logging::LogFormat::Text, true);
        let host = Host::real().map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
        match self {
            Store::Move(moving) => moving.run(&host, global).await,
            Store::History(history) => history.run(&host, global.output).await,
            Store::Copy(copy) => copy.run(&host, global.output).await,
            Store::Reclaim(reclaim) => reclaim.run(&global.client()?, global.output).await,
        }
    }
}

/// Copy everything to another storage.
///
/// Copies while the daemons work. Then, after a confirmation, stops them, copies what was written meanwhile, and prints how
/// to start them again; agents wait until then, and nothing is lost. After an interruption, the same command continues. The
/// old store keeps its data, and no daemon uses it any more. Needs no service; run it where the stores can be reached.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater store move --store file:/srv/backups --to s3://backups/prod --dry-run
  headwater store move --store file:/srv/backups --to s3://backups/prod
  headwater store move --config /etc/headwater.yaml --to-oplog mongodb://store1,store2,store3/oplog\n")]
pub struct MoveStore {
    /// Store that the daemons currently use
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Settings file with the daemons' current stores
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// New store [default: the current one]
    #[arg(long, value_name = "URI")]
    to: Option<StoreUri>,
    /// New store for oplog slices [default: same as --to, else the current one]
    #[arg(long, value_name = "URI")]
    to_oplog: Option<StoreUri>,
    /// New store for sync slices [default: same as --to, else the current one]
    #[arg(long, value_name = "URI")]
    to_sync: Option<StoreUri>,
    /// Show what would be copied, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Serialize)]
struct MoveReport {
    /// Whether the move was carried out, or only planned.
    done: bool,
    cluster: String,
    /// Objects that were missing in the new store at first.
    objects: usize,
    /// Bytes that were copied, or would be.
    bytes: u64,
    /// The settings that the daemons need from now on.
    settings: NewStores,
    /// Stores that no daemon uses any more.
    left_behind: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewStores {
    uri: String,
    oplog_uri: Option<String>,
    sync_uri: Option<String>,
}

impl MoveStore {
    async fn run(self, host: &Host, global: Global) -> Outcome {
        let flags = [(settings_keys::STORE_URI, "--store", self.store.clone())];
        let from = store_uris(&daemon::settings(flags, self.config.as_deref())?);
        let to = self.destination(&from);
        crate::owner::require_of_stores(&from)?;
        crate::owner::require_of_stores(&to)?;

        let moving = Move::inspect(host, from, to).await.map_err(move_error)?;
        let plan = moving.plan().await.map_err(move_error)?;
        let mut report = MoveReport {
            done: false,
            cluster: moving.cluster.clone(),
            objects: plan.copy.len(),
            bytes: plan.bytes(),
            settings: NewStores {
                uri: moving.destination().blocks.to_string(),
                oplog_uri: moving.destination().oplog.as_ref().map(ToString::to_string),
                sync_uri: moving.destination().sync.as_ref().map(ToString::to_string),
            },
            left_behind: moving.planned_to_leave(),
        };
        if self.dry_run {
            return global.output.print(&report, text);
        }

        report.bytes = moving.copy_beside().await.map_err(move_error)?;
        let about = format!(
            "{} MB are copied. For the rest, the daemons of cluster {} stop now; start them again with the new store.",
            report.bytes / 1_000_000,
            moving.cluster
        );
        confirm::typed(&about, &moving.cluster, self.yes)?;

        report.bytes += moving.finish().await.map_err(move_error)?;
        report.left_behind = moving.left_behind().await;
        report.done = true;
        global.output.print(&report, text)?;
        if global.output == Format::Table {
            errln!("{}", next_steps(&report));
        }
        Ok(())
    }

    fn destination(&self, from: &StoreUris) -> StoreUris {
        // `--to` moves everything. Without it, a separate store that has no option of its own stays where it is.
        let unless_all_move = |separate_store: &Option<StoreUri>| {
            if self.to.is_some() {
                None
            } else {
                separate_store.clone()
            }
        };
        StoreUris {
            blocks: self.to.clone().unwrap_or_else(|| from.blocks.clone()),
            oplog: self.to_oplog.clone().or_else(|| unless_all_move(&from.oplog)),
            sync: self.to_sync.clone().or_else(|| unless_all_move(&from.sync)),
        }
    }
}

fn text(report: &MoveReport) -> String {
    let verb = if report.done { "moved" } else { "to be moved" };
    format!(
        "cluster {}: {} objects, {} MB {verb} to {}",
        report.cluster,
        report.objects,
        report.bytes / 1_000_000,
        report.settings.uri
    )
}

fn next_steps(report: &MoveReport) -> String {
    let mut lines =
        vec!["Now put this into the settings of every daemon (with its options), and start them:".to_owned()];
    let NewStores {
        uri,
        oplog_uri,
        sync_uri,
    } = &report.settings;
    lines.push("  store:".to_owned());
    for (key, value) in [
        ("uri", Some(uri)),
        ("oplogUri", oplog_uri.as_ref()),
        ("syncUri", sync_uri.as_ref()),
    ] {
        if let Some(value) = value {
            lines.push(format!("    {key}: {value}"));
        }
    }

    for store in &report.left_behind {
        lines.push(format!(
            "{store} still has all its data. Remove it when `headwater verify data NAME --full` has passed."
        ));
    }
    lines.push("Your recovery kit names the former store, so export a new one.".to_owned());
    lines.join("\n")
}

fn move_error(error: MoveError) -> CommandError {
    match error {
        MoveError::Store(error) => store_error(error),
        MoveError::Rejected(kind, message, help) => CommandError {
            help: help.map(str::to_owned),
            ..CommandError::new(exit_of(kind), message)
        },
    }
}
