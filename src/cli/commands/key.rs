//! `headwater key`: master keys of encryption at rest.

mod export;
mod record;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::Entropy;
use headwater_host::real::OsEntropy;
use headwater_model::{DeploymentName, MasterKeyId};
use headwater_protocol::admin::{DeploymentView, Rewrapped, Status};
use headwater_protocol::trash::TrashView;
use headwater_store::sealed::key_file;
use serde::Serialize;

use crate::cli::commands::key::export::Export;
use crate::cli::commands::trash;
use crate::cli::support::typed;
use crate::keys::{self, NewFile};
use crate::output::{Format, table};

/// Create and rotate the master keys of encrypted backups.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  # For daemon --master-key-file
  headwater key new --to /etc/headwater/master.keys
  headwater key list
  headwater key export --config daemon.yaml --to-dir kit
  # After a new key was put first in the file
  headwater key rotate
  headwater key rotate shop\n")]
pub enum Key {
    /// Create a master key, as a line for --master-key-file, or another kind of key; it needs no daemon
    #[command(before_help = "Examples:
  headwater key new --to master.keys
  headwater key new --kind cluster --to cluster.key
  headwater key new --kind api --to agent.key\n")]
    New(New),
    /// Export a recovery kit: the master keys, and the URI and credentials of the store
    Export(Export),
    /// List the encrypted deployments with their master keys
    List,
    /// Encrypt the data keys with the current master key; the backups themselves are not rewritten
    ///
    /// The exit code is 5 if nothing changes while the daemon may not know of a newer key.
    Rotate {
        /// Only this deployment
        name: Option<DeploymentName>,
    },
}

#[derive(Serialize)]
struct Rotated {
    deployment: DeploymentName,
    #[serde(skip_serializing_if = "Option::is_none")]
    in_trash: Option<u64>,
    #[serde(flatten)]
    now: Rewrapped,
}

/// The options of `key new`.
#[derive(Debug, Args)]
pub struct New {
    /// Name for a master key [default: k- and eight digits]
    name: Option<MasterKeyId>,
    /// What the key is for
    #[arg(long, value_enum, ignore_case = true, default_value = "master")]
    kind: Kind,
    /// Write the key to this new file instead of printing it; an existing file is never overwritten
    #[arg(long, alias = "to-file", value_name = "FILE", value_parser = typed::path())]
    to: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// Encrypts backups
    Master,
    /// Shared by the daemons, for --cluster-key
    Cluster,
    /// An API key, for the settings access.adminKeyFile, operatorKeyFile and agentKeyFile
    Api,
}

impl New {
    /// Runs the command.
    pub fn run(self, format: Format) -> Outcome {
        let entropy: &dyn Entropy = &OsEntropy;
        let key = match (self.kind, self.name) {
            (Kind::Master, Some(name)) => key_file::new_line(&name, entropy),
            (Kind::Master, None) => {
                let name = MasterKeyId::new(&format!("k-{:08x}", entropy.number() >> 32));
                key_file::new_line(
                    &name.map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?,
                    entropy,
                )
            }
            (_, Some(_)) => return Err(CommandError::new(Exit::Usage, "only a master key has a name").help("omit it")),
            (Kind::Cluster, None) => keys::new_cluster_key(),
            (Kind::Api, None) => keys::new_api_key(),
        };

        match self.to {
            Some(file) => {
                let written = NewFile::prepare(&file)?.write(&key)?;
                format.print(&serde_json::json!({ "file": file.to_string_lossy() }), |_| {
                    written.clone()
                })
            }
            None => format.print(&key, String::clone),
        }
    }
}

impl Key {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Key::New(new) => new.run(format),
            Key::Export(export) => export.run(format).await,
            Key::List => {
                let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
                let trash = trash::read(client).await?;
                let status: Status = client.get("/api/v1/status").await?;
                format.print(&views, |views| list(views, &trash, &status))
            }
            Key::Rotate { name } => {
                let rotated = rotate(client, name.as_ref()).await?;
                format.print(&rotated, |rotated| rotated_text(rotated))?;
                require_no_doubt(&rotated)
            }
        }
    }
}

/// Wraps the data keys of one deployment, or of all encrypted ones, with the current master key.
async fn rotate(client: &Client, name: Option<&DeploymentName>) -> Outcome<Vec<Rotated>> {
    let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
    let mut candidates = Vec::new();
    for view in views {
        if name.is_some() || view.encryption.is_some() {
            candidates.push((format!("/api/v1/deployments/{}", view.name), view.name, None));
        }
    }

    // Deployments in the trash count too. Otherwise the former master key would still be needed, for them and for a recovery.
    for entry in trash::read(client).await?.entries {
        if entry.encryption.is_some() {
            candidates.push((
                format!("{}/{}", trash::PATH, entry.id),
                entry.deployment,
                Some(entry.id),
            ));
        }
    }

    candidates.retain(|(_, deployment, _)| name.is_none_or(|name| name == deployment));

    let mut rotated = Vec::new();
    let mut first_error = None;
    for (path, deployment, in_trash) in candidates {
        match client.post_empty(&format!("{path}/rewrap")).await {
            Ok(now) => rotated.push(Rotated {
                deployment,
                in_trash,
                now,
            }),
            Err(error) if error.is_unanswered => return Err(error),
            // The daemons finish only the rotations that have begun, so an error must not keep the others from beginning.
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    first_error.map_or(Ok(()), Err)?;

    if let Some(name) = name
        && rotated.is_empty()
    {
        return Err(CommandError::new(
            Exit::NotFound,
            format!("there is no deployment {name}"),
        ));
    }
    Ok(rotated)
}

/// Fails if nothing has changed although the user may have named a new key, since the old one would be removed next.
fn require_no_doubt(rotated: &[Rotated]) -> Outcome {
    let has_changed = rotated.iter().any(|rotation| rotation.now.changed);
    let doubt = rotated.iter().find_map(|rotation| rotation.now.doubt.as_ref());
    match doubt {
        Some(doubt) if !has_changed => {
            let error = CommandError::new(Exit::Conflict, format!("the master key has not changed, and {doubt}"));
            Err(error.help("keep the old key; give every daemon the new one, restart them, and repeat the command"))
        }
        _ => Ok(()),
    }
}

fn list(views: &[DeploymentView], trash: &TrashView, status: &Status) -> String {
    let listed = views.iter().map(|view| (view.name.to_string(), &view.encryption));
    let trashed = trash
        .entries
        .iter()
        .map(|entry| (format!("{} (in the trash)", entry.deployment), &entry.encryption));
    let rows = listed.chain(trashed).filter_map(|(name, keys)| {
        keys.as_ref()
            .map(|keys| vec![name, keys.master_key.to_string(), keys.data_key.to_string()])
    });

    let former_keys = status.store.iter().flat_map(|store| &store.former_master_keys);
    let of_store = former_keys.map(|key| vec!["(in the store)".to_owned(), key.to_string(), String::new()]);

    // A copy gets a new wrapping only with its next transfer.
    let of_copies = status.copies.iter().flat_map(|copy| {
        copy.master_keys
            .iter()
            .map(|key| vec![format!("(in copy {})", copy.name), key.to_string(), String::new()])
    });

    table(
        &["deployment", "master key", "data key"],
        rows.chain(of_store).chain(of_copies).collect(),
        "No deployment is encrypted.",
    )
}

fn rotated_text(rotated: &[Rotated]) -> String {
    let line = |rotation: &Rotated| {
        let master = &rotation.now.encryption.master_key;
        let trash_note = if rotation.in_trash.is_some() {
            " in the trash"
        } else {
            ""
        };
        if rotation.now.changed {
            format!(
                "{}{trash_note} is encrypted with master key {master} now.",
                rotation.deployment
            )
        } else {
            format!(
                "{}{trash_note} was encrypted with master key {master} already.",
                rotation.deployment
            )
        }
    };

    if rotated.is_empty() {
        "No deployment is encrypted.".to_owned()
    } else {
        let mut lines = Vec::from_iter(rotated.iter().map(line));
        if rotated.iter().any(|rotation| rotation.now.changed) {
            lines.push(
                "A recovery kit without this master key no longer opens these backups, so export a new kit.".to_owned(),
            );
        }
        lines.join("\n")
    }
}
