//! `headwater trash`: deletions wait, and can be taken back.

use std::path::PathBuf;

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, readable};
use headwater_protocol::internal::ClusterKey;
use headwater_protocol::trash::{TrashEntryView, TrashPurge, TrashRestore, TrashView};

use crate::cli::support::typed;
use crate::output::{Format, table};
use crate::{confirm, keys};

/// The API path of the trash.
pub const PATH: &str = "/api/v1/trash";

/// List deletions that wait, and take them back.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater trash list
  headwater trash restore 3
  headwater trash restore 3 --as shop-before
  headwater trash purge 3 --cluster-key /var/lib/headwater/cluster.key\n")]
pub enum Trash {
    /// List the deletions that can be reverted
    List,
    /// Revert a deletion; to revert several, start with the newest
    Restore {
        /// Id of the entry
        id: u64,
        /// New name for the deployment, if its old name is in use
        #[arg(long = "as", value_name = "NAME")]
        name: Option<DeploymentName>,
    },
    /// Delete permanently now, to free disk space or to meet an erasure request
    Purge {
        /// Id of the entry
        id: u64,
        /// File with the cluster's key: cluster.key in the directory of a daemon. The key is not sent
        #[arg(long, value_name = "FILE", value_parser = typed::path())]
        cluster_key: PathBuf,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

impl Trash {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Trash::List => format.print(&read(client).await?, list),
            Trash::Restore { id, name } => {
                let entry = client
                    .post(&format!("{PATH}/{id}/restore"), &TrashRestore { name })
                    .await?;
                format.print(&entry, restored_text)
            }
            Trash::Purge { id, cluster_key, yes } => {
                let key = ClusterKey::new(&keys::read(&cluster_key)?);
                let entry = read(client).await?.entries.into_iter().find(|entry| entry.id == id);
                let entry = entry.ok_or_else(|| {
                    CommandError::new(Exit::NotFound, format!("there is no trash entry {id}"))
                        .help("`headwater trash list` lists them")
                })?;

                let about = format!(
                    "{}: {}. After the purge that cannot be reverted.",
                    entry.deployment, entry.what
                );
                confirm::typed(&about, entry.deployment.as_str(), yes)?;

                let seal = key.seal_purge(&entry);
                let entry: TrashEntryView = client.post(&format!("{PATH}/{id}/purge"), &TrashPurge { seal }).await?;
                format.print(&entry, |entry| match entry.kind.as_str() {
                    "deployment" => format!("Entry {id} is purged, and its objects are being deleted."),
                    _ => format!("Entry {id} is purged. The next groom frees its space."),
                })
            }
        }
    }
}

/// The trash. A daemon of an earlier release has none.
pub async fn read(client: &Client) -> Outcome<TrashView> {
    match client.get(PATH).await {
        Err(error) if error.exit == Exit::NotFound => Ok(TrashView::default()),
        answer => answer,
    }
}

/// Whether a deletion can be taken back, in a sentence for the commands that delete.
pub async fn deletion_notice(client: &Client) -> Outcome<String> {
    Ok(match read(client).await?.delay_seconds {
        None | Some(0) => "Backups that no hold keeps are deleted permanently.".to_owned(),
        Some(seconds) => format!(
            "Deleted backups stay in the trash for {}: see `headwater trash list`.",
            readable::seconds(seconds)
        ),
    })
}

fn restored_text(entry: &TrashEntryView) -> String {
    let name = &entry.deployment;
    match entry.kind.as_str() {
        "deployment" => format!(
            "{name} is back and can be restored. Its backup is stopped, and its snapshots stay for a day at least.\n\
             next: headwater deployment restart {name}"
        ),
        _ => format!("Reverted for {name}: {}.", entry.what),
    }
}

fn list(view: &TrashView) -> String {
    let row = |entry: &TrashEntryView| {
        let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let until = match entry.held_by.first() {
            Some(number) => format!("the release of hold {number}"),
            None => entry.until.clone(),
        };
        vec![
            entry.id.to_string(),
            entry.deployment.to_string(),
            entry.what.clone(),
            or_dash(&entry.by),
            or_dash(&entry.deleted),
            until,
        ]
    };
    let header = ["id", "deployment", "what", "by", "at", "kept until"];
    let entries = table(&header, view.entries.iter().map(row).collect(), "The trash is empty.");

    let delay = match (view.delay_seconds, view.next_delay_seconds) {
        (None | Some(0), _) => {
            "Deletions are immediately permanent: set store.deletionDelay to keep them in the trash.".to_owned()
        }
        (Some(now), None) => format!("Deletions stay in the trash for {}.", readable::seconds(now)),
        (Some(now), Some(next)) => format!(
            "Deletions stay in the trash for {}; that will drop to {}.",
            readable::seconds(now),
            readable::seconds(next)
        ),
    };
    format!("{entries}\n{delay}")
}
