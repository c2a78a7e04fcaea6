//! `headwater snapshot delete`: deletes one snapshot, or all that are older than a given time.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::Outcome;
use headwater_config::quantity::milliseconds;
use headwater_model::{DeploymentName, SnapshotId};
use headwater_protocol::admin::SnapshotView;
use serde_json::json;

use crate::cli::commands::snapshot::{list_route, snapshot_route};
use crate::cli::commands::{timeline, trash};
use crate::cli::support::{complete, losses, preview, snapshot_id};
use crate::confirm;
use crate::output::{Format, bytes, counted};
use crate::restore_point;

/// Delete a snapshot, or the old ones.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater snapshot delete shop ID --dry-run
  headwater snapshot delete shop ID
  headwater snapshot delete shop --older-than 30d --yes\n")]
pub struct Delete {
    /// Deployment
    #[arg(add = complete::deployments())]
    name: DeploymentName,
    /// Snapshot id, or a unique suffix of it
    #[arg(required_unless_present = "older_than", conflicts_with = "older_than", add = complete::snapshots())]
    id: Option<SnapshotId>,
    /// Delete all snapshots older than this, except kept and held ones and the newest
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    older_than: Option<u64>,
    /// Delete it even if it is the last restorable point of the deployment
    #[arg(long, conflicts_with = "older_than")]
    force: bool,
    /// Show what would be deleted and what could no longer be restored, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Delete {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self.id.clone() {
            Some(id) => self.delete_one(client, format, id).await,
            None => self.delete_older(client, format).await,
        }
    }

    async fn delete_one(self, client: &Client, format: Format, id: SnapshotId) -> Outcome {
        let name = &self.name;
        let id = snapshot_id::full_id(client, name, id).await?;
        let view: SnapshotView = client.get(&snapshot_route(name, &id)).await?;
        let timeline = timeline::fetch(client, name).await?;
        let lost = losses::lost(&timeline, &[&id]);
        let notice = trash::deletion_notice(client).await?;
        let about = format!(
            "Snapshot {id} of {name}, created {} ({} of data), will be deleted. {} {notice}",
            view.created,
            bytes(view.logical_bytes),
            losses::lost_text(&lost)
        );

        if self.dry_run {
            let needs_force = view.is_last_sound(&timeline.snapshots);
            let warning = if needs_force && !self.force {
                "\nIt is the last restorable point of the deployment: deleting it needs --force."
            } else {
                ""
            };
            let plan = json!({ "snapshots": [id], "no_longer_restorable": lost, "needs_force": needs_force });
            return preview::print(format, plan, &(about + warning));
        }

        confirm::typed(&about, id.as_str(), self.yes)?;
        let force = if self.force { "?force=true" } else { "" };
        client.delete(&format!("{}{force}", snapshot_route(name, &id))).await?;
        let done = json!({ "deleted": id });
        format.print(&done, |_| format!("Snapshot {id} of {name} is deleted. {notice}"))
    }

    async fn delete_older(self, client: &Client, format: Format) -> Outcome {
        let name = &self.name;
        let age_ms = self.older_than.unwrap_or(u64::MAX);
        let last_ms = restore_point::now()
            .timestamp()
            .as_millisecond()
            .saturating_sub_unsigned(age_ms);
        let old_snapshots = losses::deletable_up_to(client.get(&list_route(name)).await?, last_ms);
        let ids: Vec<&SnapshotId> = old_snapshots.iter().map(|view| &view.id).collect();
        if old_snapshots.is_empty() && self.dry_run {
            let plan = json!({ "snapshots": ids, "no_longer_restorable": [] });
            return preview::print(format, plan, &format!("No snapshot of {name} is that old."));
        }

        let notice = trash::deletion_notice(client).await?;
        if !old_snapshots.is_empty() {
            let lost = losses::lost(&timeline::fetch(client, name).await?, &ids);
            let about = format!(
                "{} {} {notice}",
                losses::deletion_text(name, &old_snapshots),
                losses::lost_text(&lost)
            );
            if self.dry_run {
                let plan = json!({ "snapshots": ids, "no_longer_restorable": lost });
                return preview::print(format, plan, &about);
            }
            confirm::typed(&about, name.as_str(), self.yes)?;
        }

        let mut deleted = Vec::new();
        for id in ids {
            match client.delete(&snapshot_route(name, id)).await {
                Ok(()) => deleted.push(id),
                // The snapshot has expired in the meantime.
                Err(error) if error.exit == Exit::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        let done = json!({ "deleted": deleted });
        format.print(&done, |_| {
            format!("Deleted {} of {name}. {notice}", counted(deleted.len(), "snapshot"))
        })
    }
}
