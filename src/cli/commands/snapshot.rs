//! `headwater snapshot`: takes, lists and deletes snapshots.

mod delete;

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity::milliseconds;
use headwater_host::errln;
use headwater_model::{DeploymentName, Feature, KeepReason, SnapshotId};
use headwater_protocol::admin::SnapshotView;
use headwater_protocol::retention::SnapshotChange;

use crate::cli::commands::snapshot::delete::Delete;
use crate::cli::support::from_store::FromStore;
use crate::cli::support::waiting::{self, Waiting};
use crate::cli::support::{complete, deployment_name, snapshot_id};
use crate::output::{Format, bytes, counted, pairs, table_with_minor, warning};
use crate::{confirm, restore_point};

/// Take, list and delete snapshots.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater snapshot take shop --wait
  headwater snapshot list shop
  headwater snapshot show shop ID
  headwater snapshot keep shop ID\n")]
pub enum Snapshot {
    /// Take a snapshot now
    #[command(
        before_help = "Examples:\n  headwater snapshot take shop --wait\n  headwater snapshot take shop --expires 30d\n"
    )]
    Take {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
        /// Wait until the snapshot is complete, and fail unless it has every write that the source had confirmed
        #[arg(long)]
        wait: bool,
        /// How long to keep the snapshot [default: the schedule's retention]
        #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
        expires: Option<u64>,
        /// Keep the snapshot until it is released or deleted
        #[arg(long)]
        keep: bool,
    },
    /// List the snapshots of a deployment
    List {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
        #[command(flatten)]
        from: FromStore,
    },
    /// Show one snapshot
    #[command(allow_missing_positional = true)]
    Show {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments_or_snapshots())]
        name: Option<DeploymentName>,
        /// Snapshot id, or a unique suffix of it
        #[arg(add = complete::snapshots())]
        id: SnapshotId,
    },
    /// Keep a snapshot until it is released, regardless of its expiry date
    #[command(
        before_help = "Examples:\n  headwater snapshot keep shop ID\n",
        allow_missing_positional = true
    )]
    Keep {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments_or_snapshots())]
        name: Option<DeploymentName>,
        /// Snapshot id, or a unique suffix of it
        #[arg(add = complete::snapshots())]
        id: SnapshotId,
    },
    /// Let a kept snapshot expire again
    #[command(
        before_help = "Examples:\n  headwater snapshot release shop ID\n  headwater snapshot release shop ID --expires 7d\n"
    )]
    Release {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Snapshot id, or a unique suffix of it
        #[arg(add = complete::snapshots())]
        id: SnapshotId,
        /// How long to keep the snapshot from now [default: until its current expiry date]
        #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
        expires: Option<u64>,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Delete one snapshot, or all that are older than a given age
    Delete(Delete),
}

impl Snapshot {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Snapshot::Take {
                name,
                wait,
                expires,
                keep,
            } => {
                let name = deployment_name::or_only(client, name).await?;
                take(client, name, wait, expires, keep, format).await
            }
            Snapshot::List { name, .. } => {
                let name = deployment_name::or_only(client, name).await?;
                let views: Vec<SnapshotView> = client.get(&list_route(&name)).await?;
                format.print(&views, |views| list_text(views))
            }
            Snapshot::Show { name, id } => {
                let route = resolve_route(client, name, id).await?;
                let view: SnapshotView = client.get(&route).await?;
                format.print(&view, show_text)
            }
            Snapshot::Keep { name, id } => {
                let route = resolve_route(client, name, id).await?;
                let view: SnapshotView = client
                    .post(
                        &route,
                        &SnapshotChange {
                            keep: Some(true),
                            expires_ms: None,
                        },
                    )
                    .await?;
                format.print(&view, show_text)
            }
            Snapshot::Release { name, id, expires, yes } => {
                let id = snapshot_id::full_id(client, &name, id).await?;
                let about = format!("Snapshot {id} of {name} will expire again, at once if its date has passed.");
                confirm::if_interactive(&about, name.as_str(), yes, format)?;

                let route = snapshot_route(&name, &id);
                let change = change(Some(false), expires, restore_point::now().timestamp());
                let view: SnapshotView = client.post(&route, &change).await?;
                format.print(&view, show_text)
            }
            Snapshot::Delete(delete) => delete.run(client, format).await,
        }
    }
}

async fn take(
    client: &Client,
    name: DeploymentName,
    wait: bool,
    expires: Option<u64>,
    keep: bool,
    format: Format,
) -> Outcome {
    if wait && !client.has(Feature::CatchingUp).await? {
        errln!("warning: a daemon is older than 0.3.0, so the snapshot may lack the newest writes");
    }
    let mut view: SnapshotView = client
        .post_empty(&format!("{}?current={wait}", list_route(&name)))
        .await?;
    let behind = view.behind.take();

    if keep || expires.is_some() {
        // If this machine's clock is behind, the snapshot would expire early, and without the trash.
        let now = restore_point::now().timestamp();
        let created: jiff::Timestamp = view.created.parse().unwrap_or(now);
        let change = change(keep.then_some(true), expires, now.max(created));
        view = client.post(&snapshot_route(&name, &view.id), &change).await?;
    }
    if wait {
        view = wait_until_complete(client, &name, view).await?;
    }

    view.behind = behind;
    format.print(&view, taken_text)?;
    if wait && let Some(missing) = &view.missing {
        let message = format!("snapshot {} is incomplete: it lacks {missing}", view.id);
        return Err(CommandError::new(Exit::Incomplete, message)
            .help("take another one when `headwater status` no longer names missing collections"));
    }
    Ok(())
}

/// The API path of the snapshot that the user means.
async fn resolve_route(client: &Client, name: Option<DeploymentName>, id: SnapshotId) -> Outcome<String> {
    let name = deployment_name::or_only(client, name).await?;
    let id = snapshot_id::full_id(client, &name, id).await?;
    Ok(snapshot_route(&name, &id))
}

/// The request that changes a snapshot. `expires` is a time from now, in milliseconds.
fn change(keep: Option<bool>, expires: Option<u64>, now: jiff::Timestamp) -> SnapshotChange {
    SnapshotChange {
        keep,
        expires_ms: expires.map(|ms| now.as_millisecond().saturating_add_unsigned(ms)),
    }
}

/// The API path of the snapshots of a deployment.
pub fn list_route(name: &DeploymentName) -> String {
    format!("/api/v1/deployments/{name}/snapshots")
}

/// The API path of one snapshot.
pub fn snapshot_route(name: &DeploymentName, id: &SnapshotId) -> String {
    format!("/api/v1/deployments/{name}/snapshots/{id}")
}

async fn wait_until_complete(client: &Client, name: &DeploymentName, mut view: SnapshotView) -> Outcome<SnapshotView> {
    let mut waiting = Waiting::start(format!("snapshot {}", view.id));
    while !view.complete {
        let reason = async {
            match view.waits_for.clone() {
                Some(what) => Some(what),
                None => waiting::problem(client, name).await,
            }
        };
        waiting.poll(reason).await;
        waiting.pause().await;
        view = client.get(&snapshot_route(name, &view.id)).await?;
    }
    Ok(view)
}

fn point_in_time(view: &SnapshotView) -> String {
    view.at
        .map_or_else(|| "not yet known".to_owned(), restore_point::position)
}

fn taken_text(view: &SnapshotView) -> String {
    let deployment = view.replica_set.deployment();
    let warning = warning(view.behind.as_ref());
    if view.complete {
        return format!(
            "{warning}{}\nnext: headwater restore {} --at snapshot:{} --to-dir ./dump",
            show_text(view),
            name_for_restore(view),
            view.id
        );
    }
    format!(
        "{warning}Snapshot {} is being taken.\nnext: headwater snapshot show {deployment} {}",
        view.id, view.id
    )
}

fn show_text(view: &SnapshotView) -> String {
    let mut facts = vec![
        ("snapshot", view.id.to_string()),
        ("of", source_text(view)),
        ("state", state(view)),
        ("point in time", point_in_time(view)),
        ("created", format!("{} ({})", view.created, view.reason)),
        (
            "holds",
            format!(
                "{} in {}",
                counted(view.documents as usize, "document"),
                counted(view.collections as usize, "collection")
            ),
        ),
        ("data", bytes(view.logical_bytes)),
        ("newly stored", bytes(view.stored_bytes)),
        ("expires", expires(view)),
        ("kept because", retention_reason(view)),
    ];

    facts.extend(
        view.filter
            .as_ref()
            .map(|filter| ("filter", format!("it keeps {filter}"))),
    );
    facts.extend(
        view.missing
            .as_ref()
            .map(|missing| ("lacks", format!("{missing}, which were not copied yet"))),
    );
    if let Some(what) = &view.damaged {
        facts.push((
            "damage",
            format!(
                "{what}; see `headwater verify status {}`",
                view.replica_set.deployment()
            ),
        ));
    }
    facts.extend(repair_remark(view).map(|remark| ("repair", remark)));
    if let Some(reason) = &view.possibly_inconsistent {
        facts.push((
            "doubt",
            format!("its members may be inconsistent with one another: {reason}"),
        ));
    }
    pairs(&facts)
}

fn repair_remark(view: &SnapshotView) -> Option<String> {
    let until = restore_point::position(view.differed_until?);
    Some(format!("the backup differed from the source until {until}"))
}

fn state(view: &SnapshotView) -> String {
    match &view.waits_for {
        Some(what) if !view.complete => format!("in progress, waits for: {what}"),
        _ if view.possibly_inconsistent.is_some() => format!("{}, possibly inconsistent", state_name(view)),
        _ => state_name(view).to_owned(),
    }
}

fn state_name(view: &SnapshotView) -> &'static str {
    match (&view.damaged, view.complete) {
        (Some(_), _) => "damaged",
        (None, true) if view.missing.is_some() => "incomplete",
        (None, true) => "complete",
        (None, false) => "in progress",
    }
}

fn source_text(view: &SnapshotView) -> String {
    if !view.members.is_empty() {
        let members: Vec<String> = view.members.iter().map(ToString::to_string).collect();
        format!("{} at one cluster time", members.join(", "))
    } else if view.incarnation.0 > 1 {
        format!("{}, incarnation {}", view.replica_set, view.incarnation)
    } else {
        view.replica_set.to_string()
    }
}

/// The expiry date of a snapshot, as text.
pub fn expires(view: &SnapshotView) -> String {
    match (&view.expires, view.keep) {
        (_, true) => "never (kept)".to_owned(),
        (Some(expires), false) => expires.clone(),
        (None, false) if view.complete => "never".to_owned(),
        (None, false) => "not yet known".to_owned(),
    }
}

/// The reason why a snapshot is kept, as text.
pub fn retention_reason(view: &SnapshotView) -> String {
    let reason = |(reason, text): (KeepReason, &str)| match (reason, view.tiers.last()) {
        (KeepReason::NotExpired, Some(tier)) if tier == "base" => "retention: all".to_owned(),
        (KeepReason::NotExpired, Some(tier)) => format!("retention: {tier}"),
        (KeepReason::NotExpired, None) => "retention".to_owned(),
        _ => text.to_owned(),
    };
    match (view.complete, view.kept_because.is_empty()) {
        (false, _) => "it is in progress".to_owned(),
        (true, true) => "it is expired, and deleted soon".to_owned(),
        (true, false) => view.reasons_to_keep().map(reason).collect::<Vec<_>>().join(", "),
    }
}

/// The name by which a snapshot is restored: that of the cluster, or of the one member that it has.
fn name_for_restore(view: &SnapshotView) -> String {
    if view.is_of_member {
        view.replica_set.to_string()
    } else {
        view.replica_set.deployment().to_string()
    }
}

/// Snapshots as a table. That of a sharded cluster has one column more, since its members also have snapshots of their own.
pub fn list_text(views: &[SnapshotView]) -> String {
    let is_cluster = views.iter().any(|view| view.is_of_member || !view.members.is_empty());
    let row = |view: &SnapshotView| {
        let mut cells = vec![
            view.id.to_string(),
            state_name(view).to_owned(),
            view.at.map_or_else(|| "-".to_owned(), restore_point::short_position),
            bytes(view.logical_bytes),
            bytes(view.stored_bytes),
            expires(view),
        ];
        if is_cluster {
            cells.push(name_for_restore(view));
        }
        cells
    };

    let mut header = vec!["snapshot", "state", "point in time", "data", "new", "expires"];
    if is_cluster {
        header.push("of");
    }
    let mut text = table_with_minor(
        &header,
        &["new", "data"],
        views.iter().map(row).collect(),
        "There is no snapshot yet.",
    );

    for view in views {
        let remarks = [
            view.damaged.as_ref().map(|what| format!("damaged: {what}")),
            view.possibly_inconsistent
                .as_ref()
                .map(|reason| format!("its members may be inconsistent with one another: {reason}")),
            view.missing
                .as_ref()
                .map(|missing| format!("lacks {missing}, which were not copied yet")),
            repair_remark(view),
            view.waits_for.as_ref().map(|what| format!("waits for: {what}")),
        ];
        for remark in remarks.into_iter().flatten() {
            text.push_str(&format!("\n{}: {remark}", view.id));
        }
    }

    let complete = Vec::from_iter(views.iter().filter(|view| view.complete));
    for run in complete.chunk_by(|a, b| a.filter == b.filter) {
        match (run, &run[0].filter) {
            ([only], Some(filter)) => text.push_str(&format!("\n{}: its filter keeps {filter}", only.id)),
            ([first, .., last], Some(filter)) => {
                text.push_str(&format!("\n{} to {}: their filter keeps {filter}", first.id, last.id))
            }
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_snapshot_is_never_called_complete() {
        let view: SnapshotView = serde_json::from_value(serde_json::json!({
            "id": "s1", "replica_set": "shop/rs0", "incarnation": 1, "at": { "t": 1_795_343_591, "i": 42 },
            "created": "2026-11-22T10:33:11Z", "complete": true, "logical_bytes": 1, "stored_bytes": 1, "documents": 1,
            "collections": 1, "reason": "demand", "damaged": "pack 7: its checksum is wrong",
        }))
        .unwrap();
        for shown in [list_text(std::slice::from_ref(&view)), show_text(&view)] {
            assert!(shown.contains("damaged") && !shown.contains("complete"), "{shown}");
        }
        let table = list_text(std::slice::from_ref(&view));
        assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
        assert!(show_text(&view).contains("pack 7: its checksum is wrong"));
    }
}
