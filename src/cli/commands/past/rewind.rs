//! `headwater rewind`: writes the differences to an earlier state back into the source.

use clap::{Args, ValueEnum};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::errln;
use headwater_model::{DeploymentName, Ts};
use headwater_protocol::admin::At;
use headwater_protocol::past::{Operation, PastLine, RewindRequest, RewindView};
use headwater_protocol::redact;
use indicatif::ProgressBar;
use serde::Serialize;

use super::answer::{Answer, Facts};
use super::writing::{WriteOptions, is_rehearsal, undo_command};
use super::{Limits, printable, quoted, resolve_time};
use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::deployment_name::{self, Named};
use crate::cli::support::{complete, typed_time};
use crate::confirm;
use crate::output::{Format, advice, pairs};

/// Return a collection at the source to an earlier state.
///
/// This takes back every change that --only and --keep-newer do not exclude, those of applications too.
/// `headwater undo` takes back one mistake.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater rewind shop --ns-include shop.orders --at 15:25 --to-uri mongodb://writer@db1 --dry-run
  headwater rewind shop --ns-include shop.orders --at 15:25 --only deleted --to-uri-file writer.uri
  headwater rewind shop --ns-include shop.orders --at 1797607503,11 --keep-newer 1797607507,90 --to-uri-file writer.uri\n")]
pub struct Rewind {
    /// Deployment [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    name: Option<DeploymentName>,
    /// Collection
    #[arg(long = "ns-include", visible_alias = "ns", value_name = "DB.COLLECTION")]
    ns: String,
    /// Point in time to return to, as for `headwater restore`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    #[arg(alias = "to")]
    at: Typed,
    /// Rewind only documents that were deleted, updated or inserted since then [default: all three]
    #[arg(long, value_enum, value_name = "KIND[,KIND]", value_delimiter = ',')]
    only: Vec<Only>,
    /// Skip documents that changed after this point in time, usually the end of the mistake
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    keep_newer: Option<Typed>,
    #[command(flatten)]
    writing: WriteOptions,
    #[command(flatten)]
    limits: Limits,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Only {
    Deleted,
    Updated,
    Inserted,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    view: RewindView,
    #[serde(flatten)]
    facts: Facts,
}

impl Rewind {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named {
            deployment: deployment_name::or_only(client, self.name.clone()).await?,
            member: None,
        };
        let mut request = self.request(client, &source).await?;
        let plan = send_and_watch(client, &source, &request).await?;
        plan.facts.report(format);
        if self.writing.dry_run || planned_writes(&plan.view) == 0 {
            return format.print(&plan, |plan| plan_text(&plan.view));
        }

        if format == Format::Table {
            errln!("{}", plan_text(&plan.view));
        }
        let about = format!("This changes {} on {}.", self.ns, redact::hosts(&request.uri));
        confirm::typed(&about, &self.ns, self.writing.yes)?;

        request.dry_run = false;
        // Documents that are written while the user reads the plan are not in it, so they are left alone.
        request.keep_newer = request
            .keep_newer
            .filter(|at| *at != At::Latest)
            .or(plan.facts.from.map(At::Position));
        let done = send_and_watch(client, &source, &request).await?;
        done.facts.report_new_remarks(&plan.facts, format);
        format.print(&done, |done| self.done_text(&source.deployment, done))?;

        match done.view.refused {
            0 => Ok(()),
            rejected => {
                let error = CommandError::new(Exit::Conflict, format!("the server rejected {rejected} of the writes"));
                Err(error.help("fix the cause and run the command again; it writes only what is left"))
            }
        }
    }

    /// The request for the dry run.
    async fn request(&self, client: &Client, source: &Named) -> Outcome<RewindRequest> {
        let operation = |only: &Only| match only {
            Only::Deleted => Operation::Delete,
            Only::Updated => Operation::Update,
            Only::Inserted => Operation::Insert,
        };
        Ok(RewindRequest {
            namespace: self.ns.clone(),
            to: typed_time::resolve(client, &source.deployment, self.at.clone()).await?,
            uri: self.writing.uri()?,
            allow_other_server: self.writing.allow_other_server,
            only: self.only.iter().map(operation).collect(),
            keep_newer: resolve_time(client, source, self.keep_newer.clone()).await?,
            dry_run: true,
            options: self.limits.options(source),
        })
    }

    fn done_text(&self, name: &DeploymentName, Report { view, facts }: &Report) -> String {
        let mut lines = vec![("written", format!("{} of {}", view.written, planned_writes(view)))];
        if view.skipped > 0 {
            lines.push(("skipped", format!("{} that changed during the rewind", view.skipped)));
        }
        if let (Some(snapshot), Some(from)) = (&view.snapshot, facts.from) {
            let ns = quoted(&self.ns);
            let from = Ts::from(from);
            lines.push(("snapshot", format!("{snapshot} has the previous state")));
            lines.push((
                "compare",
                advice::command(&format!("headwater diff {name} --ns-include {ns} --from {from} --show")),
            ));
        }
        if let Some(run) = &view.run
            && !is_rehearsal(view.server.as_ref())
        {
            lines.push(("undo", undo_command(name, run)));
        }
        pairs(&lines)
    }
}

async fn send_and_watch(client: &Client, source: &Named, request: &RewindRequest) -> Outcome<Report> {
    let mut answer = Answer::ask(client, source, "rewind", request).await?;
    let mut view = RewindView::default();
    let spinner = ProgressBar::new_spinner();
    while let Some(line) = answer.next().await.map_err(|error| with_resume_advice(error, &view))? {
        let PastLine::Rewind(progress) = line else { continue };
        view = progress;
        match view.snapshot.as_ref().or(view.run.as_ref()) {
            _ if request.dry_run => {}
            Some(_) => spinner.set_message(format!("{} of {} written", view.written, planned_writes(&view))),
            None => spinner.set_message("a snapshot is being taken"),
        }
    }
    Ok(Report {
        view,
        facts: answer.facts,
    })
}

fn with_resume_advice(error: CommandError, view: &RewindView) -> CommandError {
    let Some(snapshot) = &view.snapshot else { return error };
    error.help(format!(
        "at least {} of {} writes are done, and snapshot {snapshot} has the previous state; run the command again for \
         the rest",
        view.written,
        planned_writes(view)
    ))
}

fn planned_writes(view: &RewindView) -> u64 {
    view.insert + view.replace + view.delete
}

fn plan_text(view: &RewindView) -> String {
    let server = view
        .server
        .iter()
        .map(|server| ("server", printable(&server.to_string())));
    let counts = [
        ("insert", format!("{} deleted since then", view.insert)),
        ("replace", format!("{} updated since then", view.replace)),
        ("delete", format!("{} inserted since then", view.delete)),
        ("keep", format!("{} skipped by --only or --keep-newer", view.kept)),
    ];
    pairs(&Vec::from_iter(server.chain(counts)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::texts::assert_snapshot;

    #[test]
    fn the_plan_matches_its_snapshot() {
        let view = RewindView {
            insert: 120,
            replace: 7,
            delete: 3,
            kept: 15,
            ..RewindView::default()
        };
        assert_snapshot("plan-rewind", &plan_text(&view));
    }
}
