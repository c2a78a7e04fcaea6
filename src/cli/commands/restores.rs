//! `headwater restores`: lists, follows and cancels restores.

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_point_in_time::naming::ASIDE;
use headwater_protocol::admin::{RestoreState, RestoreView};

use crate::cli::commands::past::printable;
use crate::cli::commands::restore;
use crate::cli::support::follower;
use crate::output::{Format, bytes, pairs, table};
use crate::restore_point;

/// List, follow and cancel restores.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater restores list
  headwater restores show 7
  headwater restores wait 7
  headwater restores cancel 7
  headwater restores resume 7
")]
pub enum Restores {
    /// List restores
    List,
    /// Show one restore
    Show {
        /// Restore number
        id: u64,
    },
    /// Follow a restore until it ends, or a follower until it is loaded; the exit code is that of the restore
    Wait {
        /// Restore number
        id: u64,
    },
    /// Continue a failed restore where it stopped, or let a paused follower pass a loss
    Resume {
        /// Restore number
        id: u64,
    },
    /// Cancel a running restore; what it wrote stays at the target
    Cancel {
        /// Restore number
        id: u64,
    },
}

impl Restores {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Restores::List => {
                let views: Vec<RestoreView> = client.get("/api/v1/restores").await?;
                format.print(&views, |views| list(views))
            }
            Restores::Show { id } => format.print(&of(client, id).await?, text),
            Restores::Wait { id } => {
                let done = restore::follow(client, id).await?;
                format.print(&done, text)?;
                restore::complete(&done)
            }
            Restores::Resume { id } => {
                let path = format!("/api/v1/restores/{id}/resume");
                let _: RestoreView = restore::planned(async || client.post_empty(&path).await).await?;
                let done = restore::follow(client, id).await?;
                format.print(&done, text)?;
                restore::complete(&done)
            }
            Restores::Cancel { id } => {
                let path = format!("/api/v1/restores/{id}/cancel");
                let view: RestoreView = client.post_empty(&path).await?;
                format.print(&view, cancelled_text)
            }
        }
    }
}

/// Fetches the state of a restore.
pub async fn of(client: &Client, id: u64) -> Outcome<RestoreView> {
    client.get(&format!("/api/v1/restores/{id}")).await
}

fn state(view: &RestoreView) -> String {
    match (&view.follower, view.state) {
        (Some(follower), RestoreState::Running) if view.error.is_none() => {
            return format!("{} ({})", follower.state.name(), printable(&view.step));
        }
        (Some(follower), RestoreState::Finished) => return follower.state.name().to_owned(),
        _ => {}
    }

    match view.state {
        RestoreState::Running if view.waits_for.is_some() => {
            format!("waiting for restore {}", view.waits_for.unwrap_or_default())
        }
        RestoreState::Running if view.error.is_some() => format!("held up ({})", view.step),
        RestoreState::Running => format!("running ({})", view.step),
        RestoreState::Finished => "finished".to_owned(),
        RestoreState::Failed => "failed".to_owned(),
        RestoreState::Cancelled => "cancelled".to_owned(),
    }
}

fn progress_text(view: &RestoreView) -> String {
    match view.state {
        // The counts are those of the last load, and not of the target.
        _ if view.follower.as_ref().is_some_and(|follower| follower.at.is_some()) => "-".to_owned(),
        RestoreState::Running => format!(
            "{} of about {}",
            bytes(view.bytes_done),
            bytes(view.bytes_total.max(view.bytes_done))
        ),
        // Documents in an archive are counted by the program that reads it.
        _ if view.bytes_done == 0 => "-".to_owned(),
        _ => format!("{} documents, {}", view.documents_done, bytes(view.bytes_done)),
    }
}

fn list(views: &[RestoreView]) -> String {
    let rows = views
        .iter()
        .map(|view| {
            vec![
                view.id.to_string(),
                if view.plan.members.is_empty() {
                    view.plan.replica_set.to_string()
                } else {
                    view.plan.replica_set.deployment().to_string()
                },
                restore_point::short_position(view.plan.at),
                view.plan.to.clone(),
                state(view),
                progress_text(view),
            ]
        })
        .collect();
    table(
        &["restore", "of", "point in time", "to", "state", "done"],
        rows,
        "No restore was started yet.",
    )
}

/// All facts about a restore.
pub fn text(view: &RestoreView) -> String {
    let warnings = restore::warnings(&view.plan);
    let mut facts = Vec::from_iter(warnings.into_iter().map(|text| ("warning", text)));
    facts.extend([
        ("restore", view.id.to_string()),
        ("of", restore::source_text(&view.plan)),
        ("at", restore_point::position(view.plan.at)),
        ("to", view.plan.to.clone()),
        ("state", state(view)),
        ("done", progress_text(view)),
        ("created", view.created.clone()),
    ]);

    let error_label = match view.state {
        RestoreState::Running => "held up by",
        _ => "error",
    };
    facts.extend(
        view.plan
            .rules
            .iter()
            .map(|rules| ("documents", rules.kind().to_owned())),
    );
    facts.extend(follower::facts(view));
    facts.extend(view.error.clone().map(|reason| (error_label, reason)));
    facts.extend(restore::verdict::facts(view));
    facts.extend(view.plan.behind.iter().map(|behind| ("warning", behind.to_string())));
    facts.extend(view.remarks.iter().map(|remark| ("note", remark.clone())));
    facts.extend(view.left_out.iter().map(|left_out| ("left out", left_out.clone())));
    facts.extend(restore::search_commands(view).map(|command| ("in mongosh", command.to_owned())));
    pairs(&facts)
}

fn cancelled_text(view: &RestoreView) -> String {
    if view.follower.is_some() {
        return follower::cancelled_text(view);
    }

    let to = &view.plan.to;
    format!(
        "Restore {} is cancelled. What it wrote to {to} stays there, with --drop in collections named {ASIDE}*: drop it, or restore again with --drop.",
        view.id
    )
}
