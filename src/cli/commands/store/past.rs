//! `headwater store history` and `store copy`: the way back after objects of a versioned bucket were deleted or overwritten.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_cluster_recovery::history;
use headwater_cluster_recovery::history::PastCatalog;
use headwater_config::keys::STORE_URI;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_store::backend::bucket::S3Bucket;
use headwater_store::store_move::PastCopy;
use jiff::Timestamp;
use serde::Serialize;

use super::move_error;
use crate::cli::commands::daemon;
use crate::cli::support::typed;
use crate::master_keys;
use crate::node::store_uris;
use crate::output::{Format, table};
use crate::recover::store_error;

/// List the catalogs that a versioned bucket has had.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater store history --store s3://backups/prod --master-key-file master.keys
  headwater store history --store 's3://backups/prod?asOf=2026-03-01T09:30:00Z' --limit 100\n")]
pub struct History {
    /// Bucket of the backups; with asOf=TIME the list begins at that time
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Settings file with the daemons' bucket and master keys
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// File with the master keys of that time, if deployments are encrypted
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<String>,
    /// Maximum number of catalogs to list, newest first
    #[arg(long, value_name = "N", default_value = "20")]
    limit: NonZeroU16,
}

impl History {
    pub(super) async fn run(self, host: &Host, format: Format) -> Outcome {
        let flags = daemon::store_flags(self.store, self.master_key_file);
        let settings = daemon::settings(flags, self.config.as_deref())?;
        let StoreUri::S3(location) = &settings.store else {
            let error = CommandError::new(
                Exit::Usage,
                format!("Headwater cannot read earlier versions of {}", settings.store),
            );
            return Err(error.help("pass a bucket with versioning: --store s3://BUCKET/PREFIX"));
        };

        let bucket = S3Bucket::connect(location, host).await.map_err(store_error)?;
        let keyring = master_keys::keyring(&settings, host);
        let until = location.as_of.unwrap_or(Timestamp::MAX);
        let found = history::catalogs(&bucket, &keyring, until, self.limit.get().into()).await;
        format.print(&found.map_err(store_error)?, |found| catalogs_text(found))
    }
}

fn catalogs_text(catalogs: &[PastCatalog]) -> String {
    let number = |count: Option<usize>| count.map_or_else(|| "?".to_owned(), |count| count.to_string());
    let row = |past: &PastCatalog| {
        let removed = past.removed.map_or_else(|| "-".to_owned(), |at| format!("{at:.3}"));
        vec![
            format!("{:.3}", past.written),
            number(past.deployments),
            number(past.snapshots),
            removed,
        ]
    };

    let header = ["written", "deployments", "snapshots", "deleted or overwritten"];
    let mut lines = vec![table(
        &header,
        catalogs.iter().map(row).collect(),
        "The bucket has no version of a catalog.",
    )];

    let problems: BTreeSet<_> = catalogs.iter().filter_map(|past| past.problem.as_ref()).collect();
    lines.extend(problems.into_iter().map(|problem| format!("?: {problem}")));
    if !catalogs.is_empty() {
        lines.push("next: add asOf=TIME to the URI, with a time before the loss; `headwater cluster recover --store URI --dry-run` checks it".to_owned());
    }
    lines.join("\n")
}

/// Copy a versioned bucket as it was at a time into an empty storage.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater store copy --store 's3://backups/prod?asOf=2026-03-01T09:30:00Z' --to s3://backups/prod-2\n")]
pub struct CopyStore {
    /// Bucket of the backups, with asOf=TIME; it is only read
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Settings file that names separate stores of oplog and sync slices, which are copied too
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Empty destination store of any type; rerun the command to resume after an interruption
    #[arg(long, value_name = "URI")]
    to: StoreUri,
    /// Show what would be copied, and copy nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct CopyReport {
    /// Whether the copy was made, or only planned.
    done: bool,
    objects: usize,
    bytes: u64,
}

impl CopyStore {
    pub(super) async fn run(self, host: &Host, format: Format) -> Outcome {
        let settings = daemon::settings([(STORE_URI, "--store", self.store)], self.config.as_deref())?;
        crate::owner::require_of_store(&self.to)?;
        let copy = PastCopy::inspect(host, &store_uris(&settings), &self.to)
            .await
            .map_err(move_error)?;
        let plan = copy.plan().await.map_err(move_error)?;
        if !self.dry_run {
            copy.carry_out(&plan).await.map_err(move_error)?;
        }

        let report = CopyReport {
            done: !self.dry_run,
            objects: plan.copy.len(),
            bytes: plan.bytes(),
        };
        format.print(&report, |report| {
            let amount = format!("{} objects, {} MB", report.objects, report.bytes / 1_000_000);
            if report.done {
                format!(
                    "{amount} copied to {}\nnext: `headwater cluster recover --store URI --dir DIR` with that store",
                    self.to
                )
            } else {
                format!("{amount} to be copied to {}", self.to)
            }
        })
    }
}
