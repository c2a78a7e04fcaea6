//! `headwater apply`: makes deployments, schedules and filters match a file. [`file`](mod@file) reads it, [`plan`] decides, and this
//! module sends the requests.

mod file;
mod plan;
mod report;
#[cfg(test)]
mod tests;
mod watch;

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::real::read_text;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{DeploymentView, SourceChanged};
use headwater_protocol::retention::ScheduleView;

use crate::cli::commands::{deployment, schedule};
use crate::cli::support::global::Global;
use crate::cli::support::{complete, typed, uri};
use crate::confirm;
use crate::output::Format;
use file::{Origin, Part, Wanted};
use plan::{Current, Entry, Request};
use report::Report;

const DEPLOYMENTS: &str = "/api/v1/deployments";

/// Make deployments, schedules and filters match a YAML file.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater apply -f deployments.yaml --dry-run
  headwater apply -f deployments.yaml
  headwater apply -f deployments.yaml --watch\n")]
pub struct Apply {
    /// YAML file with the deployments, as described in docs/guides/apply.md; - for standard input
    #[arg(short, long, value_name = "FILE", value_parser = typed::path())]
    file: PathBuf,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Accept a different source for this deployment: a new initial sync starts, and the snapshots stay
    #[arg(long, value_name = "NAME", add = complete::deployments())]
    new_source: Vec<DeploymentName>,
    /// Keep running, and apply the file again whenever it or a file that it names has changed
    #[arg(long, conflicts_with_all = ["dry_run", "new_source"])]
    watch: bool,
    /// Skip the confirmation; there is no prompt without a terminal, or with --watch
    #[arg(short, long)]
    yes: bool,
}

impl Apply {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        if self.watch {
            watch::run(&self, &global).await
        } else {
            self.apply(&global.client()?, &self.read()?, global.output).await
        }
    }

    async fn apply(&self, client: &Client, wanted: &[Wanted], format: Format) -> Outcome {
        // Each deployment of the file is removed from this list below.
        let mut not_in_file: Vec<DeploymentView> = client.get(DEPLOYMENTS).await?;
        let mut entries = Vec::new();
        for deployment in wanted {
            let current = match not_in_file.iter().position(|view| view.name == deployment.name) {
                Some(index) => Some(fetch_current(client, not_in_file.remove(index), deployment).await?),
                None => None,
            };
            entries.push(plan::of(
                deployment,
                current.as_ref(),
                self.new_source.contains(&deployment.name),
            ));
        }

        let requests = entries.iter().flat_map(|entry| &entry.requests);
        client.require(&requests.map(Request::needs).collect()).await?;

        let mut outcome = plan::check(&entries);
        if outcome.is_ok() && !self.dry_run {
            for entry in entries.iter().filter(|entry| !entry.weakenings.is_empty()) {
                confirm::if_interactive(
                    &entry.weakenings.join("\n"),
                    entry.name.as_str(),
                    self.yes || self.watch,
                    format,
                )?;
            }

            // One source that is down must not leave the other deployments unprotected.
            for entry in &mut entries {
                let sent = send(client, entry).await;
                entry.applied = sent.is_ok();
                entry.errors.extend(sent.clone().err().map(|error| error.message));
                // `and` keeps the first error.
                outcome = outcome.and(sent.map_err(|error| CommandError {
                    message: format!("cannot apply {}: {}", entry.name, error.message),
                    ..error
                }));
            }
        }

        let report = Report {
            dry_run: self.dry_run,
            deployments: entries,
            not_in_file: not_in_file.into_iter().map(|view| view.name).collect(),
        };
        format.print(&report, Report::text).and(outcome)
    }

    fn read(&self) -> Outcome<Vec<Wanted>> {
        let path = if self.file == Path::new("-") {
            Path::new("/dev/stdin")
        } else {
            &self.file
        };
        let text = read_text(path).map_err(|error| file_error("read", path, &error))?;

        let fetch = |origin: Origin<'_>, part: Part| match origin {
            Origin::File(name) => {
                let read = if part == Part::Uri {
                    uri::from_file
                } else {
                    uri::secret_in_file
                };
                read(&self.file.with_file_name(name)).map_err(|error| error.message)
            }
            Origin::Variable(name) => {
                let read = if part == Part::Uri {
                    typed::variable
                } else {
                    uri::secret_in_variable
                };
                read(name).ok_or_else(|| format!("the variable {name} is unset or empty"))
            }
        };

        let invalid = |message: String| {
            CommandError::new(Exit::Usage, format!("{}: {message}", path.display()))
                .help("nothing was changed; docs/guides/apply.md describes the file")
        };
        let wanted = file::parse(&text, &fetch).map_err(invalid)?;
        match self
            .new_source
            .iter()
            .find(|name| wanted.iter().all(|deployment| deployment.name != **name))
        {
            Some(name) => Err(invalid(format!("--new-source names {name}, which is not in the file"))),
            None => Ok(wanted),
        }
    }
}

async fn fetch_current(client: &Client, deployment: DeploymentView, wanted: &Wanted) -> Outcome<Current> {
    let route = format!("{DEPLOYMENTS}/{}/schedule", wanted.name);
    Ok(Current {
        deployment,
        schedule: client.get(&route).await?,
        preview: schedule::fetch_preview(client, &route, &wanted.schedule).await?,
    })
}

async fn send(client: &Client, entry: &mut Entry) -> Outcome {
    let route = format!("{DEPLOYMENTS}/{}", entry.name);
    let mut last: Option<DeploymentView> = None;
    for request in &entry.requests {
        match request {
            Request::Add(body) => {
                let view: DeploymentView = client.post(DEPLOYMENTS, body).await?;
                let view = if body.filter.is_some() && deployment::awaits_names(&view) {
                    deployment::until_reached(client, view).await
                } else {
                    view
                };
                entry.notes.extend(view.remarks.iter().chain(&view.unreached).cloned());
                last = Some(view);
            }
            Request::Source(body) => {
                let changed: SourceChanged = client.post(&format!("{route}/source"), body).await?;
                entry
                    .notes
                    .extend(changed.deployment.remarks.iter().chain(&changed.untried).cloned());
                last = Some(changed.deployment);
            }
            Request::Filter(body) => {
                let view: DeploymentView = client.post(&format!("{route}/filter"), body).await?;
                entry.notes.extend(deployment::leaving_text(&view));
                last = Some(view);
            }
            Request::Schedule(body) => {
                let _: ScheduleView = client.post(&format!("{route}/schedule"), body).await?;
            }
        }
    }

    entry.warnings = last.map(|view| view.warnings).unwrap_or_default();
    Ok(())
}
