//! `headwater hold`: exempts backups from expiry until a user releases them.

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::DeploymentName;
use headwater_protocol::admin::DeploymentView;
use headwater_protocol::retention::{ExpectedPurges, HoldRequest, HoldView, HoldsView};

use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::complete;
use crate::cli::support::{follower, typed_time};
use crate::confirm;
use crate::output::{Format, advice, counted, remark, table, warning};
use crate::restore_point;

/// Keep the state before a loss until it is released.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater hold list
  headwater hold add shop --at '15:20' --reason 'before the migration'
  headwater hold release shop 3
  headwater hold expect shop 'logs.*' sessions.expired\n")]
pub enum Hold {
    /// List holds, including those placed automatically after a large data loss at the source
    List {
        /// Deployment [default: all]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
    },
    /// Keep all snapshots and oplog up to a point in time until the hold is released
    Add {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// The last point in time to keep: latest, -15m, 15:20, '2026-12-18 15:20', a snapshot, or an oplog position
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
        at: Typed,
        /// Reason, shown to other users
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Release a hold, so that normal retention applies again
    Release {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Hold number
        number: u64,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Exclude collections that are emptied on purpose, such as by a nightly purge, from loss detection
    Expect {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        /// Patterns such as logs.events or 'logs.*'; they replace the previous patterns
        #[arg(value_name = "PATTERN", required_unless_present = "none", conflicts_with = "none")]
        patterns: Vec<String>,
        /// Remove all patterns, so that every loss counts again
        #[arg(long)]
        none: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

impl Hold {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let route = |name: &DeploymentName| format!("/api/v1/deployments/{name}/holds");
        let changed: HoldsView = match self {
            Hold::List { name } => {
                let names = match name {
                    Some(name) => vec![name],
                    None => {
                        let all: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
                        all.into_iter().map(|deployment| deployment.name).collect()
                    }
                };
                let mut views: Vec<HoldsView> = Vec::new();
                for name in &names {
                    views.push(client.get(&route(name)).await?);
                }
                return format.print_with_user_text(&views, |views| list(views));
            }
            Hold::Add { name, at, reason } => {
                let at = typed_time::resolve(client, &name, at).await?;
                client.post(&route(&name), &HoldRequest { at, reason }).await?
            }
            Hold::Release { name, number, yes } => {
                let view: HoldsView = client.get(&route(&name)).await?;
                let Some(hold) = view.holds.iter().find(|hold| hold.number == number) else {
                    let error = CommandError::new(Exit::NotFound, format!("{name} has no hold {number}"));
                    return Err(error.help(format!("`headwater hold list {name}` lists them")));
                };

                let about = format!(
                    "Hold {number} of {name} keeps {} and the {} h before {}. The retention policy may remove them afterwards.",
                    counted(hold.snapshots as usize, "snapshot"),
                    hold.window_hours,
                    restore_point::short_position(hold.at)
                );
                if hold.cause != "user" {
                    follower::announce(client, &name, follower::PASSES_LOSS).await;
                }
                confirm::on_terminal(&about, name.as_str(), yes)?;
                let left = client.delete_and_read(&format!("{}/{number}", route(&name))).await?;
                remark(&format!("Hold {number} of {name} is released."));
                left
            }
            Hold::Expect {
                name, patterns, yes, ..
            } => {
                if !patterns.is_empty() {
                    let about = format!(
                        "A loss in {} will raise no alert and place no hold.",
                        patterns.join(", ")
                    );
                    follower::announce(client, &name, follower::REPEATS_PURGES).await;
                    confirm::if_interactive(&about, name.as_str(), yes, format)?;
                }

                let request = ExpectedPurges { patterns };
                client
                    .post(&format!("/api/v1/deployments/{name}/purges"), &request)
                    .await?
            }
        };

        format.print_with_user_text(&changed, |view| {
            advice::completed(&warning(view.behind.as_ref())) + &list(std::slice::from_ref(view))
        })
    }
}

fn list(views: &[HoldsView]) -> String {
    let rows = views.iter().flat_map(|view| {
        let row = |hold: &HoldView| {
            vec![
                view.deployment.to_string(),
                hold.number.to_string(),
                restore_point::position(hold.at),
                hold.snapshots.to_string(),
                hold.reason.clone(),
            ]
        };
        view.holds.iter().map(row)
    });
    let mut text = table(
        &["deployment", "hold", "up to", "snapshots", "why"],
        rows.collect(),
        "No holds: snapshots and oplog expire according to the schedule.",
    );

    for view in views.iter().filter(|view| !view.expected_purges.is_empty()) {
        text += &format!(
            "\n{}: emptied on purpose: {}",
            view.deployment,
            view.expected_purges.join(", ")
        );
    }
    text
}
