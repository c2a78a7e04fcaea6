//! `headwater undo`: takes back selected changes at the source, and keeps all others.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::errln;
use headwater_model::{DeploymentName, Ts};
use headwater_protocol::admin::At;
use headwater_protocol::past::PastLine;
use headwater_protocol::redact;
use headwater_protocol::undo::{ConflictKind, Preference, UndoConflict, UndoRequest, UndoView};
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::json;

use super::answer::{Answer, Facts};
use super::incidents::evidence_lines;
use super::next_command::{self, Arguments};
use super::selection::SelectionOptions;
use super::writing::{WriteOptions, is_rehearsal, undo_command};
use super::{Limits, printable};
use crate::cli::support::complete;
use crate::cli::support::deployment_name::{self, Named};
use crate::output::advice::Invocation;
use crate::output::{self, Format, counted, pairs};
use crate::{confirm, signals};

/// How many conflicts of a group are printed. Beyond this many groups, further ones are not split by path. Both fill about a screen.
const SHOWN: usize = 10;

/// Take back selected changes at the source, and keep all others.
///
/// `headwater changes` prints the command for a mistake. A document in which a later write changed the same field is listed
/// as a conflict, and stays as it is.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater undo shop --incident dcjn0krb0hd209bc70n4848 --to-uri mongodb://writer@db1
  headwater undo shop --row dcjn0krb0hd209bc70n4848 --to-uri mongodb://writer@db1
  headwater undo shop --ns-include shop.members --fields tier --since 15:25 --until 15:26 --to-uri mongodb://writer@db1 --dry-run
  headwater undo shop --ns-include 'school.*' --op drop --since -1h --to-uri-file writer.uri
  headwater undo shop --written-by 5f0c1e2a9b7d4c31 --to-uri-file writer.uri\n")]
pub struct Undo {
    /// Deployment [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    name: Option<DeploymentName>,
    #[command(flatten)]
    selection: SelectionOptions,
    /// Treat this integer field as a counter and keep its later increments; may be repeated
    #[arg(long, value_name = "PATH")]
    counter: Vec<String>,
    /// Keep the current value of this field; may be repeated
    #[arg(long, value_name = "PATH")]
    keep_field: Vec<String>,
    /// Resolve conflicts with the value from before the mistake, or with the later write
    #[arg(long, value_name = "VALUE", value_parser = preferences())]
    prefer: Option<Preference>,
    /// Apply --prefer only to the document with this _id; may be repeated
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, requires = "prefer")]
    id: Vec<String>,
    /// Write all conflicts to this file, one JSON document per line
    #[arg(long, value_name = "FILE")]
    conflicts: Option<PathBuf>,
    #[command(flatten)]
    writing: WriteOptions,
    #[command(flatten)]
    limits: Limits,
}

fn preferences() -> impl TypedValueParser<Value = Preference> {
    PossibleValuesParser::new(["earlier", "later"]).try_map(|name| serde_json::from_value::<Preference>(name.into()))
}

/// What the conflicts of one group have in common: collection, kind and path.
type Group = (String, ConflictKind, Option<String>);

#[derive(Default, Serialize)]
struct Report {
    #[serde(flatten)]
    view: UndoView,
    #[serde(flatten)]
    facts: Facts,
    /// All conflicts, for JSON only.
    conflict_list: Vec<UndoConflict>,
    /// The size of each group of conflicts, and its first members.
    #[serde(skip)]
    groups: BTreeMap<Group, (usize, Vec<UndoConflict>)>,
}

impl Undo {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named {
            deployment: deployment_name::or_only(client, self.name.clone()).await?,
            member: None,
        };
        let mut request = UndoRequest {
            selection: self.selection.into_selection(client, &source).await?,
            uri: self.writing.uri()?,
            allow_other_server: self.writing.allow_other_server,
            counters: self.counter,
            keep_fields: self.keep_field,
            prefer: self.prefer,
            ids: self.id,
            // Without --yes, the first request only makes the plan that the user confirms.
            dry_run: self.writing.dry_run || !self.writing.yes,
            record_decision: false,
            options: self.limits.options(&source),
        };

        let send = async |request: &UndoRequest| {
            // The file is created first, so that a wrong path stops the command before it writes.
            let file = self.conflicts.as_deref().map(ConflictFile::create).transpose()?;
            Report::receive(
                Answer::ask(client, &source, "undo", request).await?,
                request,
                &source.deployment,
                file,
                format,
            )
            .await
        };

        let mut report = send(&request).await?;
        report.facts.report(format);

        let is_unconfirmed = request.dry_run && !self.writing.dry_run;
        // What is written while the user reads the plan is not selected.
        request.selection.since = report.facts.from.map(At::Position);
        request.selection.until = report.facts.to.map(At::Position);

        let decides = request.selection.incident.is_some() || request.prefer.is_some();
        if is_unconfirmed && decides && !report.view.has_work() && report.view.is_complete() {
            request.record_decision = true;
            match send(&request).await {
                Ok(recorded) => report = recorded,
                Err(error) => output::remark(&format!("warning: the decision is not recorded: {error}")),
            }
            request.record_decision = false;
        }

        if is_unconfirmed && report.view.has_work() {
            if format == Format::Table {
                // The plan quotes documents, which may look like advice.
                errln!("{}", output::zoned(&report.text(&source.deployment)));
            }
            let about = format!("This changes the live data on {}.", redact::hosts(&request.uri));
            confirm::typed(&about, source.deployment.as_str(), false)?;

            request.dry_run = false;
            let plan = std::mem::replace(&mut report, send(&request).await?);
            report.facts.report_new_remarks(&plan.facts, format);
        }

        format.print_with_user_text(&report, |report| report.text(&source.deployment))?;
        if report.view.is_complete() {
            return Ok(());
        }

        let advice = report.advice(&source.deployment);
        if self.writing.dry_run {
            if format == Format::Table {
                output::remark(&format!("help: {advice}"));
            }
            return Ok(());
        }

        Err(CommandError::new(Exit::Incomplete, shortfall(&report.view)).help(advice))
    }
}

/// Why an undo is incomplete. An undecided row may well be harmless, so it is not called damage.
fn shortfall(view: &UndoView) -> String {
    let rest = if view.left.len() > view.left_rows.len() {
        Some("damage of the incident is left".to_owned())
    } else {
        match view.left_rows.len() {
            0 => None,
            1 => Some("1 row is undecided".to_owned()),
            rows => Some(format!("{rows} rows are undecided")),
        }
    };

    let count = view.conflicts + view.definition_conflicts;
    let conflicts = counted(count as usize, "conflict");
    match rest {
        Some(rest) if count == 0 => format!("the selected changes are reverted, but {rest}"),
        _ if view.run.is_none() => format!("nothing was written, because of {conflicts}"),
        Some(rest) => format!("the selected changes are reverted except for {conflicts}, and {rest}"),
        None => format!("everything is reverted except for {conflicts}"),
    }
}

/// How to repeat a selection, whose times may have been relative.
fn retry_advice(facts: &Facts) -> String {
    let times = facts
        .from
        .zip(facts.to)
        .map(|(from, to)| format!(" with --since {} --until {}", Ts::from(from), Ts::from(to)));
    format!("the same command{} writes only what is left", times.unwrap_or_default())
}

impl Report {
    async fn receive(
        mut answer: Answer,
        request: &UndoRequest,
        name: &DeploymentName,
        mut file: Option<ConflictFile<'_>>,
        format: Format,
    ) -> Outcome<Report> {
        let mut report = Report::default();
        let spinner = ProgressBar::new_spinner();
        let receiving = async {
            while let Some(line) = answer.next().await? {
                match line {
                    PastLine::Undo(view) => {
                        spinner.set_message(format!("{} of {} written", view.written, view.write));
                        report.view = *view;
                    }
                    PastLine::Conflict(mut conflict) => {
                        // The conflict of a document quotes its values, which must stay as they are.
                        if conflict.kind == ConflictKind::Definition {
                            conflict.detail = Invocation::about(name).complete(&conflict.detail);
                        }
                        if let Some(file) = &mut file {
                            file.write_with(|out| writeln!(out, "{}", json!(conflict)))?;
                        }
                        report.add(conflict, format);
                    }
                    _ => {}
                }
            }
            file.iter_mut().try_for_each(|file| file.write_with(Write::flush))
        };

        let received = tokio::select! {
            received = receiving => received,
            // A signal handler cannot be removed, so a dry run installs none: Ctrl-C must still work at the confirmation.
            () = signals::stop_or_hangup(), if !request.dry_run => {
                Err(CommandError::new(Exit::Interrupted, "interrupted; the daemon stops writing within seconds"))
            }
        };

        report.facts = answer.facts;
        match (received, &report.view) {
            (Ok(()), _) => Ok(report),
            (
                Err(error),
                UndoView {
                    run: Some(run),
                    written,
                    write,
                    ..
                },
            ) => Err(error.help(format!(
                "run {run} was interrupted, with {written} of its {write} documents confirmed, and perhaps more written; {}",
                retry_advice(&report.facts)
            ))),
            (Err(error), _) => Err(error),
        }
    }

    /// What to do about all that an undo leaves.
    fn advice(&self, name: &DeploymentName) -> String {
        let shown = self.groups.values().flat_map(|(_, first)| first);
        let conflicts: Vec<_> = shown.chain(&self.conflict_list).collect();

        let mut advice = if conflicts.is_empty() {
            printable(&self.view.left.join("; "))
        } else {
            next_command::advice(Arguments::of_process(), name, &self.facts, &conflicts)
        };
        if !self.view.left_rows.is_empty() {
            advice.push('\n');
            advice += &next_command::advice_on_rows(&Arguments::of_process(), &self.view.left_rows);
        }
        advice
    }

    fn add(&mut self, conflict: UndoConflict, format: Format) {
        if format == Format::Json {
            return self.conflict_list.push(conflict);
        }

        let mut group = (conflict.namespace.clone(), conflict.kind, conflict.path.clone());
        if self.groups.len() >= SHOWN && !self.groups.contains_key(&group) {
            group.2 = None;
        }
        let (count, first) = self.groups.entry(group).or_default();
        *count += 1;
        if *count <= SHOWN {
            first.push(conflict);
        }
    }

    fn text(&self, name: &DeploymentName) -> String {
        let view = &self.view;
        let documents = |count: u64| counted(count as usize, "document");
        let changes = counted(view.changes as usize, "change");
        let names = view.namespaces.join(", ");
        let mut lines = vec![(
            "selected",
            format!("{changes} of {} in {names}", documents(view.documents)),
        )];
        lines.extend(evidence_lines("evidence", &view.evidence));
        if !view.sessions.is_empty() {
            lines.push(("sessions", view.sessions.join(", ")));
        }
        if view.uncertain > 0 {
            let count = view.uncertain;
            lines.push((
                "uncertain",
                format!("about {count} of these may be ordinary writes; --filter-after can leave them out"),
            ));
        }
        lines.extend(view.server.iter().map(|server| ("server", server.to_string())));
        if let Some(example) = &view.example {
            let [now, then] = [&example.before, &example.after].map(|state| state.as_deref().unwrap_or("missing"));
            lines.push(("example", format!("{now} → {then}")));
        }

        lines.extend(view.definitions.iter().map(|step| ("step", step.clone())));
        lines.push(match view.run {
            Some(_) => ("written", documents(view.written)),
            None => (
                "write",
                format!("{}, of which {} with later changes", documents(view.write), view.merged),
            ),
        });
        lines.push((
            "already correct",
            view.already_right.saturating_sub(view.superseded).to_string(),
        ));
        if view.superseded > 0 {
            lines.push((
                "superseded",
                format!("{}, left as later writes or deletions made them", view.superseded),
            ));
        }

        lines.push(("conflicts", (view.conflicts + view.definition_conflicts).to_string()));
        for ((namespace, kind, path), (count, first)) in &self.groups {
            let kind = json!(kind).as_str().unwrap_or_default().replace('_', " ");
            let path = path.as_ref().map(|path| format!(": {path}")).unwrap_or_default();
            lines.push(("", format!("{count} {kind} in {namespace}{path}")));
            lines.extend(first.iter().map(|conflict| {
                let id = conflict.id.as_ref().map(|id| format!("_id {id} ")).unwrap_or_default();
                ("", format!("  {id}{}", conflict.detail))
            }));
        }

        lines.extend(view.left.iter().map(|text| ("left", text.clone())));
        if let Some(run) = &view.run
            && view.written > 0
            && !is_rehearsal(view.server.as_ref())
        {
            lines.push(("undo", undo_command(name, run)));
        }

        pairs(&Vec::from_iter(
            lines
                .into_iter()
                .map(|(label, text)| (label, printable(text.trim_end()))),
        ))
    }
}

/// The file of `--conflicts`.
struct ConflictFile<'a> {
    path: &'a Path,
    writer: BufWriter<File>,
}

impl ConflictFile<'_> {
    fn create(path: &Path) -> Outcome<ConflictFile<'_>> {
        let file = File::create(path).map_err(|error| file_error("write", path, &error))?;
        Ok(ConflictFile {
            path,
            writer: BufWriter::new(file),
        })
    }

    fn write_with(&mut self, write: impl FnOnce(&mut BufWriter<File>) -> std::io::Result<()>) -> Outcome {
        write(&mut self.writer).map_err(|error| file_error("write", self.path, &error))
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::incidents::{Evidence, EvidenceCount};

    use super::*;
    use crate::cli::texts::assert_snapshot;

    #[test]
    fn undecided_rows_are_not_called_damage() {
        for (conflicts, left, rows, wanted) in [
            (0, 1, 1, "reverted, but 1 row is undecided"),
            (2, 3, 3, "except for 2 conflicts, and 3 rows are undecided"),
            (0, 2, 1, "reverted, but damage of the incident is left"),
            (1, 0, 0, "everything is reverted except for 1 conflict"),
        ] {
            let view = UndoView {
                conflicts,
                left: vec![String::new(); left],
                left_rows: vec![String::new(); rows],
                run: Some("1".to_owned()),
                ..UndoView::default()
            };
            assert!(shortfall(&view).ends_with(wanted), "{}", shortfall(&view));
        }
    }

    #[test]
    fn the_plan_matches_its_snapshot() {
        let view = UndoView {
            namespaces: vec!["shop.orders".into()],
            changes: 130,
            evidence: Vec::from(
                [(Evidence::NewValue, 120), (Evidence::Pace, 10)]
                    .map(|(kind, changes)| EvidenceCount { kind, changes }),
            ),
            documents: 120,
            write: 117,
            merged: 9,
            already_right: 2,
            conflicts: 1,
            ..UndoView::default()
        };
        let report = Report {
            view,
            ..Report::default()
        };
        assert_snapshot("plan-undo", &report.text(&"shop".parse().unwrap()));
    }
}
