//! `headwater deployment`: the databases that are backed up.

use std::time::Duration;

use clap::{Args, Subcommand};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity::{duration_text, milliseconds};
use headwater_model::pattern::Pattern;
use headwater_model::{BackupState, DeploymentName, NamespaceFilter};
use headwater_mongo::{conversion, lookalikes};
use headwater_protocol::admin::{
    AddDeployment, ChangeSource, DeploymentState, DeploymentView, Duplicates, DuplicatesRequest, Phase,
    ReplicaSetStatus, SourceChanged,
};
use serde_json::json;
use tokio::time::Instant;

use crate::cli::commands::{status, timeline, trash};
use crate::cli::support::follower;
use crate::cli::support::uri::Source;
use crate::cli::support::waiting::Waiting;
use crate::cli::support::{complete, deployment_name, losses, preview, weakening};
use crate::confirm;
use crate::output::{Format, advice, pairs, remark, table};

/// How long `add` waits for an agent to reach the source. The driver needs 10 s to report that no server answers.
const REACHED_WITHIN: Duration = Duration::from_secs(14);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Add, change and remove the databases that are backed up.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater deployment add shop --uri 'mongodb://backup:PASSWORD@db1,db2/?replicaSet=rs0'
  headwater deployment add shop --uri mongodb://db1/ --encrypt
  headwater deployment update shop --uri 'mongodb://backup:NEW@db1,db2/?replicaSet=rs0'
  headwater deployment list
  headwater deployment stop shop\n")]
pub enum Deployment {
    /// Start backing up a deployment
    ///
    /// The exit code is 12 if it is added, but its source is a standalone server or an unsupported product.
    #[command(before_help = "Examples:
  headwater deployment add shop --uri 'mongodb://backup:PASSWORD@db1,db2/?replicaSet=rs0'
  headwater deployment add shop --uri 'mongodb://db1,db2/?replicaSet=rs0' --user backup --password-file shop.password
  HEADWATER_SOURCE_URI=mongodb://db1 headwater deployment add shop --snapshot-interval 1h\n")]
    Add {
        /// Name for the deployment
        name: DeploymentName,
        #[command(flatten)]
        source: Source,
        /// Interval between snapshots [default: the daemon's snapshots.interval, 6h]
        #[arg(long, alias = "interval", value_name = "DURATION", value_parser = interval_seconds)]
        snapshot_interval: Option<u64>,
        /// Encrypt the deployment's data in the store; the daemons need a master key. This cannot be changed later
        /// [default: the daemon's encryption.byDefault, off]
        #[arg(long)]
        encrypt: bool,
        /// Do not encrypt, even if encryption.byDefault is on
        #[arg(long, conflicts_with = "encrypt")]
        no_encrypt: bool,
        /// Stop the balancer of a sharded cluster while a checkpoint is taken, and start it again afterwards; checkpoints are
        /// consistent without it. `schedule set` changes it later
        #[arg(long)]
        stop_balancer: bool,
        #[command(flatten)]
        filter: Filter,
        /// Do not ask if the source already has a backup under another name; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Change the filter or the connection string: a new password, other hosts, a renamed replica set
    ///
    /// An agent tests a connection string first. The backup continues where it left off if the source has the same replicaSetId and
    /// still holds the last stored oplog entry; otherwise nothing is changed.
    #[command(before_help = "Examples:
  headwater deployment update shop --uri 'mongodb://backup:NEW@db1,db2/?replicaSet=rs0'
  HEADWATER_SOURCE_URI=mongodb://db1 headwater deployment update shop
  headwater deployment update shop --ns-exclude '*.cache' --ns-exclude shop.logs
  headwater deployment update shop --uri 'mongodb://new1/?replicaSet=rs0' --new-source\n")]
    #[command(mut_arg("uri", |uri| uri.required_unless_present_any(["ns_include", "ns_exclude", "ns_all"])))]
    Update {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        #[command(flatten)]
        source: Source,
        /// Accept a different source, or one that lost its oplog. Starts a new initial sync and keeps existing
        /// snapshots
        #[arg(long)]
        new_source: bool,
        #[command(flatten)]
        filter: Filter,
        /// Remove the filter, and back up every collection
        #[arg(long, conflicts_with_all = ["ns_include", "ns_exclude"])]
        ns_all: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// List the deployments
    List,
    /// Show one deployment
    Show {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
    },
    /// Stop the backup; snapshots are kept
    Stop {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Resume a stopped backup
    Restart {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
    },
    /// Start a new initial sync; existing snapshots stay restorable
    #[command(
        before_help = "Examples:\n  headwater deployment resync shop --dry-run\n  headwater deployment resync shop --wait\n"
    )]
    Resync {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Wait for the initial sync to finish
        #[arg(long, conflicts_with = "dry_run")]
        wait: bool,
        /// Show what would be read again, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove a deployment with all its snapshots
    #[command(
        before_help = "Examples:\n  headwater deployment remove shop --dry-run\n  headwater deployment remove shop --yes\n"
    )]
    Remove {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Show what would be removed and what could no longer be restored, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// The options that choose the collections of a backup.
#[derive(Debug, Args)]
pub struct Filter {
    /// Back up only these namespaces: db.coll or db.*; may be repeated. Together with --ns-exclude it replaces any earlier filter
    #[arg(long, visible_alias = "ns", value_name = "PATTERN", value_parser = Pattern::new)]
    ns_include: Vec<Pattern>,
    /// Leave these namespaces out of the backup; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::new)]
    ns_exclude: Vec<Pattern>,
}

impl Filter {
    fn into_filter(self) -> Option<NamespaceFilter> {
        let filter = NamespaceFilter {
            include: self.ns_include,
            exclude: self.ns_exclude,
        };
        if filter.is_empty() { None } else { Some(filter) }
    }
}

pub(in crate::cli) fn interval_seconds(text: &str) -> Result<u64, String> {
    let ms = milliseconds(text).map_err(|error| error.to_string())?;
    if ms < 60_000 {
        Err(format!("{text} is too short; the minimum is one minute"))
    } else {
        Ok(ms / 1000)
    }
}

impl Deployment {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Deployment::Add {
                name,
                source,
                snapshot_interval,
                encrypt,
                no_encrypt,
                stop_balancer,
                filter,
                yes,
            } => {
                let request = AddDeployment {
                    name,
                    uri: source.read()?,
                    snapshot_interval_seconds: snapshot_interval,
                    encrypt: (encrypt || no_encrypt).then_some(encrypt),
                    stop_balancer,
                    filter: filter.into_filter(),
                };
                if confirm::will_ask(yes, format) {
                    confirm_duplicate(client, &request).await?;
                }

                let view: DeploymentView = client.post("/api/v1/deployments", &request).await?;
                let view = until_reached(client, view).await;
                format.print(&view, added_text)?;
                require_oplog(&view)
            }
            Deployment::Update {
                name,
                source,
                new_source,
                filter,
                ns_all,
                yes,
            } => {
                let filter = filter.into_filter().or(ns_all.then(NamespaceFilter::default));
                // HEADWATER_SOURCE_URI may be set for all commands, and must not change the source along with the filter.
                let changes_source = filter.is_none() || source.is_on_command_line() || new_source;
                let change = if changes_source {
                    Some(ChangeSource {
                        uri: source.read()?,
                        new_source,
                    })
                } else {
                    None
                };
                update(client, &name, filter, change, yes, format).await
            }
            Deployment::List => {
                let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
                format.print(&views, |views| list(views))
            }
            Deployment::Show { name } => {
                let name = deployment_name::or_only(client, name).await?;
                show(&client.get(&route(&name)).await?, format)
            }
            Deployment::Stop { name, yes } => {
                let about = format!("This stops the backup of {name}: new writes are no longer protected.");
                follower::announce(client, &name, follower::STANDS_STILL).await;
                confirm::if_interactive(&about, name.as_str(), yes, format)?;
                show(&client.post_empty(&format!("{}/stop", route(&name))).await?, format)
            }
            Deployment::Restart { name } => {
                show(&client.post_empty(&format!("{}/restart", route(&name))).await?, format)
            }
            Deployment::Resync {
                name,
                wait,
                dry_run,
                yes,
            } => {
                let view: DeploymentView = client.get(&route(&name)).await?;
                let about = losses::of_resync(&view);
                follower::announce(client, &name, follower::WAITS_FOR_RESYNC).await;
                if dry_run {
                    let sets: Vec<_> = view.replica_sets.iter().map(|set| &set.name).collect();
                    return preview::print(
                        format,
                        json!({ "read_again": sets, "no_longer_restorable": [] }),
                        &about,
                    );
                }

                confirm::on_terminal(&about, name.as_str(), yes)?;
                let begun: DeploymentView = client.post_empty(&format!("{}/resync", route(&name))).await?;
                if wait {
                    show(&wait_for_initial_sync(client, begun).await?, format)
                } else {
                    show(&begun, format)
                }
            }
            Deployment::Remove { name, dry_run, yes } => remove(client, name, dry_run, yes, format).await,
        }
    }
}

fn route(name: &DeploymentName) -> String {
    format!("/api/v1/deployments/{name}")
}

/// Asks before a source gets a second backup.
async fn confirm_duplicate(client: &Client, request: &AddDeployment) -> Outcome {
    let AddDeployment { name, uri, .. } = request;
    let source = DuplicatesRequest { uri: uri.clone() };
    // A daemon before 0.6.0 lacks the route, and adding the deployment reports every other error.
    let found: Option<Duplicates> = client.post(&format!("{}/duplicates", route(name)), &source).await.ok();
    let Some(earlier) = found.and_then(|found| found.deployments.into_iter().next()) else {
        return Ok(());
    };

    let about = format!(
        "This source already has a backup, named {earlier}. Adding {name} copies and stores all its data again. To continue \
         the existing backup instead, repeat the command with its name."
    );
    confirm::typed(&about, name.as_str(), false)
}

/// Changes the filter of a deployment, its source, or both.
async fn update(
    client: &Client,
    name: &DeploymentName,
    filter: Option<NamespaceFilter>,
    source: Option<ChangeSource>,
    yes: bool,
    format: Format,
) -> Outcome {
    if source.as_ref().is_some_and(|source| source.new_source) {
        follower::announce(client, name, follower::GETS_NEW_SOURCE).await;
    }
    if filter.is_some() {
        follower::announce(client, name, follower::GETS_NEW_FILTER).await;
    }

    if confirm::will_ask(yes, format) {
        let current: DeploymentView = client.get(&route(name)).await?;
        let mut about = Vec::new();
        if source.as_ref().is_some_and(|source| source.new_source) {
            about.push(weakening::of_new_source(name));
        }
        if let Some(filter) = &filter {
            about.extend(weakening::of_filter(name, &current.filter, filter));
        }
        if !about.is_empty() {
            confirm::if_interactive(&about.join("\n"), name.as_str(), yes, format)?;
        }
    }

    // The filter comes first, so that a new source is never read without it.
    if let Some(filter) = filter {
        let view: DeploymentView = client.post(&format!("{}/filter", route(name)), &filter).await?;
        match source {
            Some(_) => remark(&filtered_text(&view)),
            None => format.print(&view, filtered_text)?,
        }
    }

    if let Some(source) = source {
        let changed: SourceChanged = client.post(&format!("{}/source", route(name)), &source).await?;
        format.print(&changed, updated_text)?;
    }
    Ok(())
}

async fn remove(client: &Client, name: DeploymentName, dry_run: bool, yes: bool, format: Format) -> Outcome {
    // The name is checked before the user has to confirm anything.
    let _: DeploymentView = client.get(&route(&name)).await?;
    let notice = trash::deletion_notice(client).await?;
    follower::announce(client, &name, follower::STANDS_STILL).await;

    if dry_run {
        let timeline = timeline::fetch(client, &name).await?;
        let (lost, about) = losses::of_removal(&name, &timeline);
        let snapshots: Vec<_> = timeline.snapshots.iter().map(|view| &view.id).collect();
        let plan = json!({ "deployment": name, "snapshots": snapshots, "no_longer_restorable": lost });
        return preview::print(format, plan, &format!("{about} {notice}"));
    }

    if !yes {
        // If the store cannot be read there is no timeline. The deployment can be removed all the same.
        let about = match timeline::fetch(client, &name).await {
            Ok(timeline) => losses::of_removal(&name, &timeline).1,
            Err(_) => format!("{name} and every snapshot of it will be removed."),
        };
        confirm::typed(&format!("{about} {notice}"), name.as_str(), yes)?;
    }

    client.delete(&route(&name)).await?;
    format.print(&json!({ "removed": name }), |_| format!("{name} is removed. {notice}"))
}

/// Waits until the initial sync of every replica set is complete.
async fn wait_for_initial_sync(client: &Client, mut view: DeploymentView) -> Outcome<DeploymentView> {
    let mut waiting = Waiting::start(format!("the initial sync of {}", view.name));
    while view.replica_sets.iter().any(|set| set.phase != Phase::Complete) {
        let trouble = view.backup.as_ref().and_then(|health| health.troubles.first());
        let reason = trouble.map(|trouble| trouble.reason.clone());
        waiting.poll(async { reason }).await;
        tokio::time::sleep(POLL_INTERVAL).await;
        view = client.get(&format!("/api/v1/deployments/{}", view.name)).await?;
    }
    Ok(view)
}

/// Whether the filter has include patterns that are not yet checked against the names of the source's collections.
pub(in crate::cli) fn awaits_names(view: &DeploymentView) -> bool {
    let is_unchecked = |set: &ReplicaSetStatus| set.unmatched_patterns.is_none() && set.troubles.is_empty();
    !view.filter.include.is_empty() && (view.replica_sets.is_empty() || view.replica_sets.iter().any(is_unchecked))
}

/// Waits until an agent has reached the source and the include patterns are checked, or it has reported why it cannot.
pub(in crate::cli) async fn until_reached(client: &Client, mut view: DeploymentView) -> DeploymentView {
    let began = Instant::now();
    let is_pending = |view: &DeploymentView| {
        // An agent shows only after its first report, which also says what it may not read.
        let awaits_agent = view.replica_sets.iter().all(|set| set.agent.is_none());
        let may_progress = view.unreached.is_none() && view.state == DeploymentState::Active;
        may_progress && (awaits_agent || awaits_names(view))
    };

    while is_pending(&view) && began.elapsed() < REACHED_WITHIN {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The deployment is added, even if this request fails.
        if let Ok(now) = client.get(&format!("/api/v1/deployments/{}", view.name)).await {
            view = now;
        }
    }
    view
}

/// Remarks about connection options that are ignored, and warnings, printed below the result.
fn warnings(view: &DeploymentView) -> String {
    let notes: String = view.remarks.iter().map(|remark| format!("\nnote: {remark}")).collect();
    notes
        + &status::warnings(&view.name, &view.warnings)
        + &leaving_text(view).map_or_else(String::new, |text| format!("\n{text}"))
}

/// What a change of the filter takes out of the backup.
pub(in crate::cli) fn leaving_text(view: &DeploymentView) -> Option<String> {
    let leaving = view.leaving.as_ref()?;
    Some(format!(
        "These collections leave the backup: {leaving}. `headwater trash list` shows whether, and how long, their last point in \
         time is kept."
    ))
}

fn added_text(view: &DeploymentView) -> String {
    let DeploymentView { name, uri, .. } = view;
    let troubles = view.replica_sets.iter().flat_map(|set| &set.troubles);
    let mut rejections = troubles.filter(|trouble| trouble.state == BackupState::SourceRefuses);

    let text = match view
        .unreached
        .as_ref()
        .or(rejections.next().map(|trouble| &trouble.reason))
    {
        Some(reason) => format!(
            "{name} is added ({uri}), but its source was not reached yet: {reason}\nAgents keep trying. If the connection string is \
             wrong: {}",
            advice::command(&format!("headwater deployment update {name} --uri …"))
        ),
        None if !view.replica_sets.is_empty() => {
            format!("{name} is added ({uri}); an agent has reached it.\nnext: headwater status")
        }
        None => {
            format!("{name} is added ({uri}); it is protected once an agent has reached it.\nnext: headwater status")
        }
    };
    text + &status::filter_line(name, &view.filter) + &warnings(view) + &status::versions(&view.replica_sets)
}

/// Fails for a source that has no oplog. Scripts often grant roles or initiate the set only afterwards, so those
/// problems are no error.
fn require_oplog(view: &DeploymentView) -> Outcome {
    let name = &view.name;
    let help = match view.unreached.as_deref() {
        Some(reason) if reason.contains(conversion::STANDALONE) => {
            "convert the server, and the backup begins by itself".to_owned()
        }
        Some(reason) if lookalikes::is_rejection(reason) => format!("run `headwater deployment remove {name}`"),
        _ => return Ok(()),
    };
    Err(CommandError::new(
        Exit::Incomplete,
        format!("{name} is added, but its source cannot be backed up"),
    )
    .help(help))
}

/// The kind of the source. Until an agent has reached it, the daemon reports "replica set" as a mere default.
fn kind(view: &DeploymentView) -> &str {
    if view.replica_sets.is_empty() {
        "not known yet"
    } else {
        &view.kind
    }
}

fn filtered_text(view: &DeploymentView) -> String {
    let DeploymentView { name, filter, .. } = view;
    format!(
        "From now on the backup of {name} keeps {filter}. Earlier points in time stay as they are.\nCollections that enter it are \
         missing until they are copied; `headwater status` names them."
    ) + &warnings(view)
}

fn updated_text(changed: &SourceChanged) -> String {
    let DeploymentView { name, uri, .. } = &changed.deployment;
    let then = match (changed.resync, &changed.untried) {
        (true, _) => "a new initial sync begins, and the snapshots stay".to_owned(),
        (false, None) => "the backup continues where it left off".to_owned(),
        (false, Some(reason)) => format!("it was not tested, since only credentials and options differ: {reason}"),
    };
    format!("{name} is read from {uri} now; {then}.\nnext: headwater status") + &warnings(&changed.deployment)
}

fn state(view: &DeploymentView) -> String {
    match view.state {
        DeploymentState::Active => "active",
        DeploymentState::Stopped => "stopped",
    }
    .to_owned()
}

fn encryption_text(view: &DeploymentView) -> String {
    match &view.encryption {
        Some(encryption) => format!("with master key {}", encryption.master_key),
        None => "no".to_owned(),
    }
}

fn interval(view: &DeploymentView) -> String {
    duration_text(view.snapshot_interval_seconds.saturating_mul(1000))
}

fn list(views: &[DeploymentView]) -> String {
    let rows = views
        .iter()
        .map(|view| {
            let sets = view
                .replica_sets
                .iter()
                .map(|set| set.name.set())
                .collect::<Vec<_>>()
                .join(", ");
            vec![
                view.name.to_string(),
                state(view),
                interval(view),
                sets,
                view.uri.clone(),
            ]
        })
        .collect();
    let none = "Nothing is protected yet.\nnext: headwater deployment add NAME --uri URI";
    table(
        &["name", "state", "snapshots every", "replica sets", "source"],
        rows,
        none,
    )
}

fn show(view: &DeploymentView, format: Format) -> Outcome {
    format.print(view, |view| {
        let facts = [
            ("name", view.name.to_string()),
            ("kind", kind(view).to_owned()),
            ("state", state(view)),
            ("source", view.uri.clone()),
            ("backs up", view.filter.to_string()),
            ("snapshots every", interval(view)),
            ("encrypted", encryption_text(view)),
        ];
        format!(
            "{}\n{}{}",
            pairs(&facts),
            status::sets_text(
                &view.replica_sets,
                view.unreached.as_deref().unwrap_or("No agent has reached it yet.")
            ),
            warnings(view)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_at_least_a_minute() {
        assert_eq!(interval_seconds("6h"), Ok(21_600));
        assert!(interval_seconds("59s").is_err());
        assert!(interval_seconds("often").is_err());
    }
}
