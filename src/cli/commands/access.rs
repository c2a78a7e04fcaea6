//! `headwater access`: API keys, and the audit log.

use std::path::PathBuf;

use clap::{ArgGroup, Subcommand, ValueEnum};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::errln;
use headwater_model::{DeploymentName, KeyName, KeyRole};
use headwater_protocol::access::{CreateKey, CreatedKey, KeyView, Revocation, RunningRestore};
use headwater_protocol::admin::RestoreView;
use serde_json::json;

use crate::cli::commands::audit_log::AuditLog;
use crate::cli::commands::past::printable;
use crate::cli::support::follower::whole_seconds;
use crate::cli::support::{complete, preview, typed};
use crate::confirm;
use crate::keys::NewFile;
use crate::output::{Format, counted, table};

/// Create and revoke API keys, and show the audit log.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater access create alice --role viewer --to alice.key
  headwater access create oncall --role restorer --deployment shop --to oncall.key
  headwater access create agents --agent --all-deployments --to agent.key
  headwater access list
  headwater access revoke alice
  headwater access log --since 2027-01-01 --output json\n")]
pub enum Access {
    /// Create an API key and print it; it is shown only once
    #[command(group(ArgGroup::new("kind").required(true).args(["role", "agent"])))]
    #[command(group(ArgGroup::new("scope").args(["deployment", "all_deployments"])))]
    #[command(before_help = "Examples:
  headwater access create alice --role viewer --to alice.key
  headwater access create agent-shop --agent --deployment shop --to agent.key\n")]
    Create {
        /// Name for the key
        name: KeyName,
        /// Role that sets the key's permissions
        #[arg(long, value_enum, ignore_case = true)]
        role: Option<Role>,
        /// Create an agent key, which can only upload backups of its deployments
        #[arg(long, requires = "scope")]
        agent: bool,
        /// Limit the key to this deployment; may be repeated [default: all]
        #[arg(long, value_name = "NAME", add = complete::deployments())]
        deployment: Vec<DeploymentName>,
        /// Let an agent key cover all deployments, future ones too. It can fetch their connection strings
        #[arg(long)]
        all_deployments: bool,
        /// Let the key stop working after this time, such as 90d [default: never]
        #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
        expires: Option<u64>,
        /// Write the key to this new file instead of printing it; an existing file is never overwritten
        #[arg(long, alias = "to-file", value_name = "FILE", value_parser = typed::path())]
        to: Option<PathBuf>,
    },
    /// List API keys, without their secrets
    List,
    /// Show the audit log of changes, restores and reads, newest first
    Log(AuditLog),
    /// Revoke an API key immediately
    #[command(before_help = "Examples:\n  headwater access revoke alice --dry-run\n  headwater access revoke alice\n")]
    Revoke {
        /// Name of the key
        #[arg(add = complete::keys())]
        name: KeyName,
        /// Show whose access would end, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// The roles of people and programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Read status, but no documents
    Viewer,
    /// Read status and manage backups
    Operator,
    /// Read status and restore data
    Restorer,
    /// All permissions
    Admin,
    /// Read status, keys and the audit log, but no documents
    Auditor,
}

impl Role {
    /// The role of its keys.
    pub fn key_role(self) -> KeyRole {
        match self {
            Role::Viewer => KeyRole::Viewer,
            Role::Operator => KeyRole::Operator,
            Role::Restorer => KeyRole::Restorer,
            Role::Admin => KeyRole::Admin,
            Role::Auditor => KeyRole::Auditor,
        }
    }
}

impl Access {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Access::Create {
                name,
                role,
                agent: _,
                deployment,
                all_deployments,
                expires,
                to,
            } => {
                let file = to.as_deref().map(NewFile::prepare).transpose()?;
                let request = CreateKey {
                    name,
                    role: role.map_or(KeyRole::Agent, Role::key_role),
                    deployments: deployment,
                    all_deployments,
                    lifetime_seconds: expires,
                };
                let created: CreatedKey = client.post("/api/v1/access/keys", &request).await?;

                if let Some(file) = file {
                    let name = &created.view.name;
                    let written = file.write(&created.key).map_err(|error| {
                        error.help(format!(
                            "the key exists, but is lost: run `headwater access revoke {name}`"
                        ))
                    })?;
                    return format.print(&created.view, |_| written.clone());
                }

                if format == Format::Table {
                    errln!("The key is shown only once: store it in a file that only its owner can read.");
                }
                format.print(&created, |created| created.key.clone())
            }
            Access::List => {
                let views: Vec<KeyView> = client.get("/api/v1/access/keys").await?;
                format.print(&views, |views| list(views))
            }
            Access::Log(log) => log.run(client, format).await,
            Access::Revoke {
                name, dry_run: true, ..
            } => {
                let views: Vec<KeyView> = client.get("/api/v1/access/keys").await?;
                let Some(view) = views.iter().find(|view| view.name == name) else {
                    let error = CommandError::new(Exit::NotFound, format!("there is no key {name}"));
                    return Err(error.help("`headwater access list` lists the keys"));
                };
                let restores: Vec<RestoreView> = client.get("/api/v1/restores").await?;
                let left = Revocation::of(&name, &restores);
                let planned = json!({ "key": view, "running": left.running, "unattributed": left.unattributed });
                preview::print(format, planned, &(revocation(view, &views) + &left_running(&left)))
            }
            Access::Revoke { name, yes, .. } => {
                let about = format!("The key {name} stops working for good. An agent that uses it stops backing up.");
                confirm::if_interactive(&about, &name.to_string(), yes, format)?;

                let left: Revocation = client.delete_and_read(&format!("/api/v1/access/keys/{name}")).await?;
                let result = json!({ "revoked": name, "running": left.running, "unattributed": left.unattributed });
                format.print(&result, |_| {
                    format!("The key {name} is revoked.{}", left_running(&left))
                })
            }
        }
    }
}

/// What happens when a key is revoked, in sentences.
fn revocation(view: &KeyView, all: &[KeyView]) -> String {
    let same_role = all
        .iter()
        .filter(|other| other.role == view.role && other.name != view.name);
    let others = match same_role.count() {
        0 => format!("No other key has the role {}.", view.role),
        count => format!("{} of the role {} would remain.", counted(count, "key"), view.role),
    };

    let KeyView { name, role, .. } = view;
    format!(
        "The key {name} (role {role}, deployments: {}) would stop working. {others}",
        scope(&view.deployments)
    )
}

/// A line for each restore that goes on without the key.
fn left_running(left: &Revocation) -> String {
    let line = |restore: &RunningRestore, ordered: &str| {
        let RunningRestore { id, deployment, .. } = restore;
        let sent = if restore.is_follower { "every new write" } else { "data" };
        format!(
            "\nRestore {id}, {ordered}, still sends {sent} of {deployment} to {}; `headwater restores cancel {id}` ends it.",
            printable(&restore.to)
        )
    };

    let own = left.running.iter().map(|restore| line(restore, "which it ordered"));
    let others = left
        .unattributed
        .iter()
        .map(|restore| line(restore, "whose key is not recorded"));
    own.chain(others).collect()
}

fn list(views: &[KeyView]) -> String {
    let row = |view: &KeyView| {
        vec![
            view.name.to_string(),
            view.role.to_string(),
            scope(&view.deployments),
            format!("hw_{}_…", view.id),
            view.created.clone(),
            match (&view.created_by, &view.person) {
                (Some(creator), _) => creator.to_string(),
                (None, Some(_)) => "sign-in".to_owned(),
                (None, None) => "-".to_owned(),
            },
            match &view.expires {
                Some(time) if view.is_expired => format!("{time} (expired)"),
                Some(time) => time.clone(),
                None => "never".to_owned(),
            },
        ]
    };
    let rows = views.iter().map(row).collect();
    table(
        &["name", "role", "deployments", "key", "created", "by", "expires"],
        rows,
        "There are no keys.",
    )
}

fn scope(deployments: &[DeploymentName]) -> String {
    if deployments.is_empty() {
        "all".to_owned()
    } else {
        deployments
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(name: &str, role: KeyRole, deployments: &[&str]) -> KeyView {
        KeyView {
            name: name.parse().unwrap(),
            id: "0a1b2c3d".to_owned(),
            role,
            deployments: deployments.iter().map(|name| name.parse().unwrap()).collect(),
            created: "2026-11-23T04:00:00Z".to_owned(),
            created_by: None,
            person: None,
            expires: None,
            is_expired: false,
        }
    }

    #[test]
    fn the_revocation_of_the_last_key_of_a_role_is_pointed_out() {
        let all = ["root", "spare"].map(|name| view(name, KeyRole::Admin, &[]));
        assert!(revocation(&all[0], &all[..1]).ends_with("No other key has the role admin."));
        assert!(revocation(&all[0], &all).ends_with("1 key of the role admin would remain."));
    }

    #[test]
    fn a_list_of_keys_shows_what_they_are_for() {
        let view = |deployments: &[&str]| view("oncall", KeyRole::Restorer, deployments);
        let shown = list(&[view(&["blog", "shop"]), view(&[])]);
        assert!(
            shown.contains("oncall  restorer  blog,shop    hw_0a1b2c3d_…"),
            "{shown}"
        );
        assert!(shown.contains("oncall  restorer  all "), "{shown}");
    }
}
