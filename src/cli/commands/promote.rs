//! `headwater promote`: makes the target of a follower an ordinary database.

mod as_is;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, redact};
use headwater_protocol::admin::{At, RestoreState, RestoreView};
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};

use crate::at::Typed;
use crate::cli::commands::past::printable;
use crate::cli::commands::restore::{self, verdict};
use crate::cli::commands::restores;
use crate::cli::support::from_store::{FromStore, Wanted};
use crate::cli::support::{complete, deployment_name, typed, typed_time, uri};
use crate::confirm;
use crate::output::{self, Format, pairs};
use crate::restore_point::position;

/// Make the target of a follower an ordinary database.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater promote shop --at latest --verify
  headwater promote shop --at latest --source-lost
  headwater promote shop --restore 7 --at 15:24
  headwater promote shop --at latest --source-lost --to-uri-file standby.uri --store s3://backups/prod
  headwater promote shop --as-is --to-uri-file standby.uri\n")]
pub struct Promote {
    /// Deployment that the target follows [default: the only one]
    #[arg(add = complete::deployments())]
    name: Option<DeploymentName>,
    /// Point in time, as for a restore; it may be earlier than the target's
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = restore::point_in_time, add = complete::points_in_time())]
    #[arg(required_unless_present = "as_is")]
    at: Option<Typed>,
    /// Promote the target where it stands, without a daemon or a store; what only the backup has is listed, with exit code 12
    #[arg(long, requires = "name", conflicts_with_all = ["at", "restore", "verify", "filter", "rules", "store", "config"])]
    as_is: bool,
    /// Restore number of the follower [default: the only one]
    #[arg(long, value_name = "ID", conflicts_with_all = ["to_uri", "to_uri_file", "store", "config"])]
    restore: Option<u64>,
    /// Connection string of the target, which also works if no daemon knows the follower. Omit the password to be prompted
    #[arg(long, value_name = "URI", value_parser = typed::text)]
    to_uri: Option<String>,
    /// Read --to-uri from this file; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "to_uri")]
    to_uri_file: Option<PathBuf>,
    /// Let latest mean the end of the backup, although the source cannot confirm that it has no later writes
    #[arg(long)]
    source_lost: bool,
    /// Read every document back first; if one differs, do not promote, and exit with code 9
    #[arg(long)]
    verify: bool,
    /// The follower's --filter, if no daemon knows it any more
    #[arg(long, value_name = "DOCUMENT", conflicts_with = "rules")]
    filter: Option<String>,
    /// The follower's --rules, if no daemon knows them any more
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    rules: Option<PathBuf>,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    from: FromStore,
}

impl Promote {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        self.from.wanted(self.name.as_ref())
    }

    /// Whether the command needs only the target.
    pub fn is_as_is(&self) -> bool {
        self.as_is
    }

    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let name = deployment_name::or_only(client, self.name.clone()).await?;
        let request = self.request(client, &name).await?;
        let path = format!("/api/v1/deployments/{name}/promotions");

        // With --yes nobody reads the plan, and the applications are waiting.
        if self.dry_run || !self.yes {
            let plan: PromotionPlan = client.post(&format!("{path}/plan"), &request).await?;
            if self.dry_run {
                return format.print(&plan, plan_text);
            }
            if format == Format::Table {
                output::remark(&plan_text(&plan));
            }

            let hosts = redact::hosts(&plan.target);
            let about = format!("This makes {hosts} an ordinary database, which can never follow {name} again.");
            confirm::typed(&about, &hosts, false)?;
        }

        // `latest` is resolved again, so it has the writes that came during the confirmation.
        let ordered: RestoreView = restore::planned(async || client.post_idempotent(&path, &request).await).await?;
        let mut done = match until_ended(client, ordered.id).await {
            Ok(done) => done,
            Err(error) => return Err(explain_failure(client, ordered.id, error).await),
        };
        if done.state == RestoreState::Finished && done.plan.at != ordered.plan.at {
            let message = format!(
                "another order has promoted the target at {} instead",
                position(done.plan.at)
            );
            return Err(CommandError::new(Exit::Conflict, message));
        }
        done.plan.behind = ordered.plan.behind;
        done.plan.time_doubt = ordered.plan.time_doubt;

        format.print(&done, done_text)?;
        restore::complete(&done)
    }

    fn target_uri(&self) -> Outcome<Option<String>> {
        let mut uri = uri::from_file_or(self.to_uri_file.as_deref(), self.to_uri.clone())?;
        // A variable that was set for another command must not overrule --restore.
        if uri.is_none() && self.restore.is_none() {
            uri = typed::variable(uri::TARGET.variable);
        }
        uri.map(|uri| uri::TARGET.with_password(uri)).transpose()
    }

    async fn request(&self, client: &Client, name: &DeploymentName) -> Outcome<PromotionRequest> {
        let uri = self.target_uri()?;
        if uri.is_none() && client.is_of_own_process {
            let error = CommandError::new(Exit::Usage, "a store does not know the targets that follow it");
            return Err(error.help("add --to-uri or --to-uri-file"));
        }

        Ok(PromotionRequest {
            at: typed_time::resolve(client, name, self.at.clone().unwrap_or(At::Latest.into())).await?,
            uri,
            restore: self.restore,
            source_lost: self.source_lost,
            verify: self.verify,
            rules: restore::rules::read(self.filter.as_ref(), self.rules.as_deref())?,
        })
    }
}

/// Says in which state a failed promotion has left the target. One that was withdrawn is set to follow again.
async fn explain_failure(client: &Client, id: u64, error: CommandError) -> CommandError {
    if error.exit == Exit::Interrupted && !client.is_of_own_process {
        return error;
    }
    let view = restores::of(client, id).await.ok();
    let withdrawn = view.filter(|view| view.follower.as_ref().is_some_and(|follower| follower.withdrawn));
    let Some(reason) = withdrawn.and_then(|view| view.error) else {
        return error.help("the target may not be ready for applications; fix any cause, and run this command again");
    };

    let error = CommandError::new(Exit::Conflict, printable(&reason));
    if client.is_of_own_process {
        return error.help("the target can follow again");
    }
    let resumed: Outcome<RestoreView> = client.post_empty(&format!("/api/v1/restores/{id}/resume")).await;
    match resumed {
        Ok(_) => error.help("the target goes on following"),
        Err(_) => error.help(format!(
            "restore {id} has stopped; resume it to let the target go on following"
        )),
    }
}

/// Waits for the end of a promotion. A daemon that has not heard of the order yet shows a follower that stands by.
async fn until_ended(client: &Client, id: u64) -> Outcome<RestoreView> {
    loop {
        let view = restore::follow(client, id).await?;
        if view.state != RestoreState::Running {
            return Ok(view);
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(100)) => {}
            () = crate::signals::stop_requested() => {
                return Err(CommandError::new(Exit::Interrupted, "the promotion continues without this command"));
            }
        }
    }
}

fn plan_text(plan: &PromotionPlan) -> String {
    let mut facts = Vec::from_iter(plan.warnings.iter().map(|text| ("warning", printable(text))));
    facts.push(("promote", plan.target.clone()));
    facts.extend(plan.restore.map(|id| ("restore", id.to_string())));
    facts.push((
        "from",
        plan.from
            .map_or_else(|| "an unfinished first load".to_owned(), position),
    ));
    facts.push(("at", position(plan.at)));
    facts.extend(plan.behind.iter().map(|behind| ("warning", behind.to_string())));
    pairs(&facts)
}

fn done_text(done: &RestoreView) -> String {
    let facts = restores::text(done);
    if verdict::differs(done) {
        return facts;
    }
    format!(
        "{}\n\nPromoted {} as of {}. It is not backed up yet.",
        facts.trim_end(),
        done.plan.to,
        position(done.plan.at)
    )
}
