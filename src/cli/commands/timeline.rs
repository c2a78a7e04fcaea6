//! `headwater timeline`: the points in time that can be restored.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{DeploymentView, Timeline as TimelineView, TimelineRange};
use serde::Serialize;

use crate::cli::commands::snapshot;
use crate::cli::support::complete;
use crate::cli::support::from_store::{FromStore, Wanted};
use crate::output::{Format, seconds, table, terminal};
use crate::restore_point;

/// Show what can be restored.
#[derive(Debug, Args)]
#[command(before_help = "Examples:\n  headwater timeline\n  headwater timeline shop\n")]
pub struct Timeline {
    /// Deployment [default: all, in JSON as a list]
    #[arg(add = complete::deployments())]
    name: Option<DeploymentName>,
    #[command(flatten)]
    from: FromStore,
}

/// The timeline of one of several deployments.
#[derive(Serialize)]
struct DeploymentTimeline {
    deployment: DeploymentName,
    #[serde(flatten)]
    timeline: TimelineView,
}

impl Timeline {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        self.from.wanted(self.name.as_ref())
    }

    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        if let Some(name) = &self.name {
            return format.print(&fetch(client, name).await?, text);
        }

        let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
        let mut all = Vec::new();
        for DeploymentView { name, .. } in views {
            all.push(DeploymentTimeline {
                timeline: fetch(client, &name).await?,
                deployment: name,
            });
        }
        format.print(&all, |all| all_text(all))
    }
}

/// Fetches the timeline of a deployment.
pub async fn fetch(client: &Client, name: &DeploymentName) -> Outcome<TimelineView> {
    client.get(&format!("/api/v1/deployments/{name}/timeline")).await
}

fn all_text(all: &[DeploymentTimeline]) -> String {
    match all {
        [] => "No deployment is protected yet.\nnext: headwater deployment add NAME --uri URI".to_owned(),
        [only] => text(&only.timeline),
        all => {
            let texts = all
                .iter()
                .map(|named| format!("== {}\n{}", named.deployment, text(&named.timeline)));
            texts.collect::<Vec<_>>().join("\n\n")
        }
    }
}

fn text(timeline: &TimelineView) -> String {
    // Most deployments have one incarnation; a second one begins with a resync.
    let has_several_incarnations = timeline.ranges.iter().any(|range| range.incarnation.0 > 1);
    // Both forms of two positions would not fit a usual terminal.
    let position = match terminal::width() {
        Some(_) => restore_point::short_position,
        None => restore_point::position,
    };

    let row = |range: &TimelineRange| {
        let length = range.range.to.t.saturating_sub(range.range.from.t);
        let set = if has_several_incarnations {
            format!("{}, incarnation {}", range.replica_set, range.incarnation)
        } else {
            range.replica_set.to_string()
        };
        let set = if range.damaged { format!("{set} (damaged)") } else { set };
        vec![
            set,
            position(range.range.from),
            position(range.range.to),
            seconds(u64::from(length)),
        ]
    };

    let rows = timeline.ranges.iter().map(row).collect();
    let header = ["replica set", "any point in time from", "to", "length"];
    let mut ranges = table(&header, rows, "Nothing can be restored yet; see `headwater status`.");

    for range in &timeline.whole_cluster {
        let from = restore_point::position(range.from);
        let to = restore_point::position(range.to);
        ranges.push_str(&format!("\nthe whole cluster: any point in time from {from} to {to}"));
    }
    if let Some(range) = timeline.ranges.iter().find(|range| range.damaged) {
        ranges.push_str(&format!(
            "\ndamaged: some documents are lost, see `headwater verify status {}`; all others can be restored",
            range.replica_set.deployment()
        ));
    }
    format!("{ranges}\n\n{}", snapshot::list_text(&timeline.snapshots))
}
