//! `headwater cluster`: the daemons that share the backups.

pub mod recover;

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, Feature};
use headwater_protocol::actors::{ActorView, NodeActors};
use headwater_protocol::admin::{ClusterView, InabilityView, NodeView, UpgradeView};
use serde_json::json;

use crate::cli::commands::cluster::recover::Recover;
use crate::cli::support::{complete, preview};
use crate::confirm;
use crate::output::{Format, counted, seconds, table};

/// Show and change the cluster of backup servers.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater cluster status
  # Show the actors of shop
  headwater cluster actors shop
  # Move work off node 2 for maintenance
  headwater cluster drain 2
  # Return node 2 to service
  headwater cluster undrain 2
  # Remove node 2 permanently
  headwater cluster remove 2
  # Plan a new cluster after losing all daemons
  headwater cluster recover --store URI --dir DIR --dry-run\n")]
pub enum Cluster {
    /// Show each node's state, vote and replica sets, and the command to add a node
    Status,
    /// Show the supervision tree of every node: each actor's state, restarts and last error
    Actors {
        /// Hide the actors of other deployments
        #[arg(value_name = "NAME", add = complete::deployments())]
        deployment: Option<DeploymentName>,
    },
    /// Move all work off a node, for maintenance
    Drain {
        /// Node number
        #[arg(add = complete::nodes())]
        node: u64,
    },
    /// Return a drained node to service
    Undrain {
        /// Node number
        #[arg(add = complete::nodes())]
        node: u64,
    },
    /// Former name of `undrain`; without a number, shows how a new node joins
    #[command(hide = true)]
    Add {
        /// Node number
        #[arg(add = complete::nodes())]
        node: Option<u64>,
    },
    /// Remove a node from the cluster permanently
    Remove {
        /// Node number
        #[arg(add = complete::nodes())]
        node: u64,
        /// Show what would happen to the cluster, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Let backups expire by the leader's clock at once, after a long outage or a corrected clock
    AcceptClock {
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Create a new cluster from the store after losing all daemons
    Recover(Recover),
}

impl Cluster {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let view: ClusterView = match &self {
            Cluster::Status | Cluster::Add { node: None } => client.get("/api/v1/cluster").await?,
            Cluster::Actors { deployment } => {
                let query = deployment
                    .iter()
                    .map(|name| format!("?deployment={name}"))
                    .collect::<String>();
                let nodes: Vec<NodeActors> = client.get_patiently(&format!("/api/v1/cluster/actors{query}")).await?;
                return format.print(&nodes, |nodes| trees(nodes));
            }
            Cluster::Undrain { node } | Cluster::Add { node: Some(node) } => {
                client.post_empty(&format!("/api/v1/cluster/nodes/{node}/add")).await?
            }
            Cluster::Drain { node } => {
                client
                    .post_empty(&format!("/api/v1/cluster/nodes/{node}/drain"))
                    .await?
            }
            Cluster::Remove { node, dry_run, yes } => {
                let view: ClusterView = client.get("/api/v1/cluster").await?;
                let about = match view.nodes.iter().find(|known| known.id == *node) {
                    Some(leaving) => removal_text(&view, leaving),
                    None if *dry_run => {
                        let error = CommandError::new(Exit::NotFound, format!("there is no node {node}"));
                        return Err(error.help("`headwater cluster status` lists the nodes"));
                    }
                    // The service itself rejects an unknown node, with the error that it has always had.
                    None => format!("Node {node} will leave the cluster permanently."),
                };

                if *dry_run {
                    let plan = json!({ "node": node, "replica_sets": replica_sets_of(&view, *node), "may_fail_then": may_fail_without(&view, *node) });
                    return preview::print(format, plan, &about);
                }

                confirm::on_terminal(&about, &node.to_string(), *yes)?;
                client.delete_and_read(&format!("/api/v1/cluster/nodes/{node}")).await?
            }
            Cluster::AcceptClock { yes } => accept_clock(client, *yes).await?,
            // `cli::run` runs this command itself, since it needs no service.
            Cluster::Recover(_) => return Ok(()),
        };

        match self {
            Cluster::Add { node: None } => format.print(&view, how_to_join),
            Cluster::Status => format.print(&view, |view| format!("{}\n\n{}", text(view), how_to_join(view))),
            Cluster::AcceptClock { .. } => {
                format.print(&view, |_| "Backups now expire by the leader's clock.".to_owned())
            }
            _ => format.print(&view, text),
        }
    }
}

async fn accept_clock(client: &Client, yes: bool) -> Outcome<ClusterView> {
    if !client.has(Feature::ExpiryTime).await? {
        let message = "a daemon is older than 0.5.0, so backups expire by the clock already";
        return Err(CommandError::new(Exit::Conflict, message).help("`headwater cluster status` shows the versions"));
    }

    let about = "Whatever has expired by the leader's clock will be deleted, also in second copies, and without the trash. Check \
                 the date on the daemons' machines first.";
    confirm::typed(about, "accept", yes)?;
    client.post_empty("/api/v1/cluster/accept-clock").await
}

/// The actors of all nodes, each indented below its supervisor.
fn trees(nodes: &[NodeActors]) -> String {
    let row = |node: u64, actor: &ActorView| {
        let subject = actor.replica_set.as_ref().map(ToString::to_string);
        let error = actor.last_error_at.as_ref().zip(actor.last_error.as_ref());
        vec![
            node.to_string(),
            "  ".repeat(actor.depth as usize) + &actor.name,
            subject
                .or(actor.deployment.as_ref().map(ToString::to_string))
                .unwrap_or_default(),
            actor.state.name().to_owned(),
            actor.restarts.to_string(),
            error
                .map(|(at, text)| format!("{at} {}", text.replace(char::is_control, " ")))
                .unwrap_or_default(),
        ]
    };

    let rows = nodes
        .iter()
        .flat_map(|tree| tree.actors.iter().map(|actor| row(tree.node, actor)));
    let header = ["node", "actor", "for", "state", "restarts", "last error"];
    let missing = nodes
        .iter()
        .filter_map(|tree| Some(format!("\nnode {} is not shown: {}", tree.node, tree.error.as_ref()?)));
    table(&header, rows.collect(), "no actors") + &missing.collect::<String>()
}

/// How many of these voting nodes may fail at once: a cluster works while more than half of them do.
fn may_fail(voters: usize) -> usize {
    voters.saturating_sub(1) / 2
}

/// How many nodes may fail at once after the node `removed` is removed.
fn may_fail_without(view: &ClusterView, removed: u64) -> usize {
    may_fail(
        view.nodes
            .iter()
            .filter(|node| node.voter && node.id != removed)
            .count(),
    )
}

fn replica_sets_of(view: &ClusterView, node: u64) -> Vec<String> {
    let of_node = view.nodes.iter().filter(|known| known.id == node);
    of_node
        .flat_map(|known| known.replica_sets.iter().map(ToString::to_string))
        .collect()
}

/// What happens when a node is removed, in sentences.
fn removal_text(view: &ClusterView, leaving: &NodeView) -> String {
    let NodeView { id, address, .. } = leaving;
    let takeover = match replica_sets_of(view, *id).as_slice() {
        sets if sets.is_empty() || view.nodes.len() < 2 => String::new(),
        sets => format!(" Other nodes take over {}.", sets.join(", ")),
    };
    let others = view.nodes.len().saturating_sub(1);
    let then = match (others, may_fail_without(view, *id)) {
        (0, _) => "It is the only node: without it there is no service.".to_owned(),
        (others, 0) => format!("{} will remain, and none of them may fail.", counted(others, "node")),
        (others, tolerated) => format!(
            "{} will remain, of which {tolerated} may fail.",
            counted(others, "node")
        ),
    };
    format!(
        "Node {id} ({address}) will leave the cluster permanently.{takeover} {then} Its keys stay valid until you run \
         `headwater access revoke NAME`."
    )
}

fn text(view: &ClusterView) -> String {
    let rows = view.nodes.iter().map(|node| row(view, node)).collect();
    let header = ["node", "address", "version", "state", "role", "replica sets"];
    let mut out = table(&header, rows, "This daemon has no cluster yet.");
    out.extend(view.unable.iter().map(inability_line));

    let lost = view.nodes.iter().filter(|node| node.voter && !node.answers).count();
    let voters = view.nodes.iter().filter(|node| node.voter).count();
    if view.leader.is_none() {
        out.push_str("\nNo leader: nothing can be changed until a majority of the nodes run and reach one another.");
        out.push_str(
            "\nIf their addresses have changed, start each with all new ones in --join. If most are permanently lost, \
             run `headwater cluster recover --store URI --dir DIR`.\n`headwater restore NAME --store URI --at latest --to-dir ./dump` restores without them.",
        );
    } else if lost > 0 {
        // A majority is counted of all voters, the lost ones included.
        let more = match may_fail(voters).saturating_sub(lost) {
            0 => "no further node may fail".to_owned(),
            more => format!("{more} more may fail"),
        };
        let does = if lost == 1 { "does" } else { "do" };
        out.push_str(&format!("\n{lost} of {voters} voting nodes {does} not answer; {more}."));
    }

    if let Some(upgrade) = &view.upgrade {
        out.push('\n');
        out.push_str(&upgrade_text(view, upgrade));
    }
    out
}

fn inability_line(unable: &InabilityView) -> String {
    let InabilityView { process, need, .. } = unable;
    let reason = unable.reason.replace(char::is_control, " ");
    format!(
        "\n{process} has lacked {need} for {}: {reason}",
        seconds(unable.lasts_seconds)
    )
}

/// Which nodes an upgrade waits for, and what to do about them.
fn upgrade_text(view: &ClusterView, upgrade: &UpgradeView) -> String {
    let nodes = view.nodes.iter().filter(|node| upgrade.waits_for.contains(&node.id));
    let (silent, old): (Vec<&NodeView>, Vec<&NodeView>) = nodes.partition(|node| !node.answers);
    let list_ids = |nodes: &[&NodeView]| {
        let ids: Vec<String> = nodes.iter().map(|node| node.id.to_string()).collect();
        format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
    };

    let version = &upgrade.version;
    let mut remedies = Vec::new();
    if !old.is_empty() {
        remedies.push(format!("upgrade {}", list_ids(&old)));
    }
    if !silent.is_empty() {
        remedies.push(format!(
            "start {} again, or remove it with `headwater cluster remove {}`",
            list_ids(&silent),
            silent[0].id
        ));
    }

    if remedies.is_empty() {
        format!("Every node runs {version} or newer; its new features are being enabled.")
    } else {
        format!(
            "The new features of {version} stay disabled until every node runs it: {}.",
            remedies.join("; ")
        )
    }
}

fn row(view: &ClusterView, node: &NodeView) -> Vec<String> {
    let owns: Vec<String> = node.replica_sets.iter().map(ToString::to_string).collect();
    let role = match (node.leader, node.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "joining",
    };
    vec![
        node.id.to_string(),
        node.address.clone(),
        node.version.clone().unwrap_or_else(|| "-".to_owned()),
        state(view, node),
        role.to_owned(),
        if owns.is_empty() {
            "-".to_owned()
        } else {
            owns.join(", ")
        },
    ]
}

fn state(view: &ClusterView, node: &NodeView) -> String {
    let is_unable = view.unable.iter().any(|unable| unable.node == Some(node.id));
    match node {
        NodeView { answers: false, .. } => format!("unresponsive for {} s", node.silent_ms / 1000),
        NodeView { leaving: true, .. } => "leaving".to_owned(),
        NodeView { draining: true, .. } => "drained".to_owned(),
        _ if is_unable => "unable".to_owned(),
        _ => "healthy".to_owned(),
    }
}

fn how_to_join(view: &ClusterView) -> String {
    let addresses: Vec<&str> = view.nodes.iter().map(|node| node.address.as_str()).collect();
    format!(
        "To add a node, run this on its machine, with the same store, and cluster.key copied from the directory of any node:\n  headwater daemon --dir DIR --join {} --listen ADDR --store URI --cluster-key cluster.key",
        addresses.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64) -> NodeView {
        NodeView {
            id,
            address: format!("backup{id}:7480"),
            answers: true,
            silent_ms: 0,
            voter: true,
            leader: id == 1,
            draining: false,
            leaving: false,
            replica_sets: Vec::new(),
            version: Some("0.2.0".to_owned()),
        }
    }

    fn view() -> ClusterView {
        ClusterView {
            cluster: "c".to_owned(),
            node: 1,
            leader: Some(1),
            nodes: vec![node(1), node(2), node(3)],
            level: 2,
            upgrade: None,
            unable: Vec::new(),
        }
    }

    #[test]
    fn a_lost_node_and_a_lost_leader_are_shown() {
        assert!(!text(&view()).contains("not answer"));
        let mut lost = view();
        lost.nodes[2].answers = false;
        lost.nodes[2].silent_ms = 12_000;
        let shown = text(&lost);
        assert!(shown.contains("unresponsive for 12 s"), "{shown}");
        assert!(
            shown.contains("1 of 3 voting nodes does not answer; no further node may fail."),
            "{shown}"
        );
        lost.leader = None;
        assert!(text(&lost).contains("No leader: "));
    }

    #[test]
    fn the_preview_of_a_removal_names_what_others_take_over_and_what_may_fail_then() {
        let mut view = view();
        view.nodes[2].replica_sets = vec!["shop/rs0".parse().unwrap()];
        let shown = removal_text(&view, &view.nodes[2]);
        assert!(
            shown.contains("Other nodes take over shop/rs0. 2 nodes will remain, and none of them may fail."),
            "{shown}"
        );
        view.nodes.extend([node(4), node(5)]);
        let shown = removal_text(&view, &view.nodes[1]);
        assert!(shown.contains("4 nodes will remain, of which 1 may fail."), "{shown}");
        view.nodes.truncate(1);
        assert!(removal_text(&view, &view.nodes[0]).contains("It is the only node"));
    }

    #[test]
    fn an_upgrade_says_what_it_waits_for() {
        let mut mixed = view();
        mixed.nodes[1].version = Some("0.1.0".to_owned());
        mixed.nodes[2].answers = false;
        mixed.upgrade = Some(UpgradeView {
            version: "0.2.0".to_owned(),
            waits_for: vec![2, 3],
        });
        let shown = text(&mixed);
        assert!(
            shown.contains("stay disabled until every node runs it: upgrade node 2; start node 3 again"),
            "{shown}"
        );
        assert!(shown.contains("cluster remove 3"), "{shown}");
    }

    #[test]
    fn how_to_join_names_every_node() {
        assert!(how_to_join(&view()).contains("--join backup1:7480,backup2:7480,backup3:7480 "));
    }
}
