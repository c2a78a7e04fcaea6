//! `headwater groom`: frees the space of blocks that nothing needs.

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::DeploymentName;
use headwater_protocol::retention::{GroomDone, GroomRequest, GroomView};

use crate::cli::support::waiting::{self, Waiting};
use crate::cli::support::{complete, deployment_name};
use crate::output::{Format, bytes, counted, pairs};

/// Reclaim disk space of deleted and expired backups.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater groom status shop
  headwater groom run shop --dry-run
  headwater groom run shop\n")]
pub enum Groom {
    /// Show the last groom (garbage collection), and when the next one is due and why
    #[command(before_help = "Examples:\n  headwater groom status shop\n")]
    Status {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
    },
    /// Reclaim space now, even below the automatic threshold
    #[command(before_help = "Examples:\n  headwater groom run shop --dry-run\n")]
    Run {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
        /// Show what would be removed, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Do not wait for completion
        #[arg(long)]
        no_wait: bool,
    },
}

impl Groom {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let route = |name: &DeploymentName| format!("/api/v1/deployments/{name}/groom");
        match self {
            Groom::Status { name } => {
                let name = deployment_name::or_only(client, name).await?;
                let views: Vec<GroomView> = client.get(&route(&name)).await?;
                format.print(&views, |views| text(views))
            }
            Groom::Run { name, dry_run, no_wait } => {
                let name = deployment_name::or_only(client, name).await?;
                let requested: Vec<GroomView> = client.post(&route(&name), &GroomRequest { dry_run }).await?;
                let views = if no_wait {
                    requested
                } else {
                    wait_for_grooms(client, &name, &route(&name), requested).await?
                };
                format.print(&views, |views| text(views))?;
                if no_wait {
                    return Ok(());
                }

                for view in &views {
                    if let Some(last) = &view.last
                        && let Some(error) = &last.error
                    {
                        let message = format!("the groom of {} failed: {error}", view.replica_set);
                        return Err(CommandError::new(Exit::Failed, message));
                    }
                }
                Ok(())
            }
        }
    }
}

/// Waits until all these grooms have ended.
async fn wait_for_grooms(
    client: &Client,
    name: &DeploymentName,
    route: &str,
    requested: Vec<GroomView>,
) -> Outcome<Vec<GroomView>> {
    let mut waiting = Waiting::start(format!("the groom of {name}"));
    loop {
        let now: Vec<GroomView> = client.get(route).await?;
        // `asked_ms` identifies a pending request. It is gone, or that of a later request, once the groom has ended.
        let is_done = |earlier: &GroomView| {
            let view = now.iter().find(|view| view.replica_set == earlier.replica_set);
            view.is_none_or(|view| view.asked_ms != earlier.asked_ms || view.asked_ms.is_none())
        };
        if requested.iter().all(is_done) {
            return Ok(now);
        }
        waiting.poll(waiting::problem(client, name)).await;
        waiting.pause().await;
    }
}

fn text(views: &[GroomView]) -> String {
    if views.is_empty() {
        return "No agent has reached the database yet: there is nothing to groom.".to_owned();
    }

    let describe = |view: &GroomView| {
        let mut facts = vec![("replica set", view.replica_set.to_string()), ("next", next(view))];
        if view.condemned > 0 {
            facts.push(("being deleted", counted(view.condemned as usize, "pack")));
        }
        match &view.last {
            None => facts.push(("last", "none yet".to_owned())),
            Some(last) => facts.extend(last_groom_facts(last)),
        }
        pairs(&facts)
    };
    views.iter().map(describe).collect::<Vec<_>>().join("\n")
}

/// When the next groom is due. Unknown until the owner has decided for the first time.
fn next(view: &GroomView) -> String {
    if view.decision.is_empty() {
        "not decided yet".to_owned()
    } else {
        view.decision.clone()
    }
}

fn last_groom_facts(last: &GroomDone) -> Vec<(&'static str, String)> {
    let dry_run_note = if last.dry_run { " (dry run)" } else { "" };
    let percent = last.living_bytes * 100 / (last.living_bytes + last.dead_bytes).max(1);

    let mut facts = vec![
        ("last", format!("{} in {} ms{dry_run_note}", last.ended, last.took_ms)),
        ("because", last.why.clone()),
        (
            "found",
            format!(
                "{} in use ({percent} %) and {} unused in {}",
                bytes(last.living_bytes),
                bytes(last.dead_bytes),
                counted(last.packs as usize, "pack")
            ),
        ),
        (
            if last.dry_run { "would remove" } else { "removed" },
            format!(
                "{}, after {} in use were copied to others",
                counted(last.packs_removed as usize, "pack"),
                bytes(last.copied_bytes)
            ),
        ),
        (
            "space",
            format!("{} before, {} after", bytes(last.bytes_before), bytes(last.bytes_after)),
        ),
    ];

    let has_counted = last.error.is_none() || last.packs > 0;
    if !has_counted {
        facts.retain(|(name, _)| *name != "found");
    }
    if let Some(held @ 1..) = last.window_image_bytes {
        facts.push(("window images", format!("{} of what is in use", bytes(held))));
    }
    if let Some(error) = &last.error {
        facts.push(("ended early", error.clone()));
    }
    facts
}
