//! `headwater changes`: finds a mistake in the stored oplog.
//!
//! The daemon answers with *bursts*, groups of similar changes that are the rows of the table, and with *incidents*, the bursts
//! that look like one accident. A *run* is one execution of `undo` or `rewind`, whose own writes show as bursts too.

use std::cmp::Reverse;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::{Feature, Ts};
use headwater_protocol::admin::At;
use headwater_protocol::incidents::Incident;
use headwater_protocol::past::{Burst, ChangesRequest, Operation, PastLine};
use headwater_protocol::undo::Selection;
use serde_json::json;

use super::answer::{Answer, Facts};
use super::incidents::{is_lesser, label, paragraphs, undo_command};
use super::selection::SelectionOptions;
use super::{Limits, printable};
use crate::cli::support::complete;
use crate::cli::support::deployment_name::Named;
use crate::output::{Format, table_with_minor, terminal, times};

/// The table shows so much of a list of paths; JSON has all.
const FIELDS_WIDTH: usize = 40;
/// The table shows this many rows of each incident, and of ordinary changes, so that it fits a screen. A command names as many.
const ROWS_SHOWN: usize = 8;
const NOTHING_STANDS_OUT: &str = "Nothing stands out. If you know of a mistake, give its rows to undo as --row ID, or narrow the search with\n\
                                  --ns-include, --op, --fields or --filter, which prints the command.";

/// Search the stored oplog for incidents and other changes, by default those of the last hour.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater changes shop
  headwater changes shop --op delete,drop --since 'yesterday 15:00'
  headwater changes shop --ns-include shop.orders --since 15:00 --until 15:30 --filter '{customer: 7}'\n")]
pub struct Changes {
    /// Deployment, or one of its replica sets as NAME/MEMBER [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    #[command(flatten)]
    selection: SelectionOptions,
    /// List every burst of ordinary changes, as a narrowed search does
    #[arg(long)]
    all: bool,
    /// Maximum number of bursts of changes to show: drops and renames first, then the largest
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    #[command(flatten)]
    limits: Limits,
}

/// An operation as `--op` takes it.
pub(super) fn operation_name(operation: Operation) -> String {
    json!(operation).as_str().unwrap_or_default().to_owned()
}

impl Changes {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named::or_only(client, self.source).await?;
        let selection = self.selection.into_selection(client, &source).await?;
        let is_summary = !self.all && !selection.is_narrowed();

        let mut request = ChangesRequest::of(selection.clone(), self.limit, self.limits.options(&source));
        request.find_incidents = client.has(Feature::Incidents).await?;
        request.fold = is_summary && format == Format::Table && client.has(Feature::Rows).await?;
        if request.fold {
            // The table says by itself how many rows it hides.
            request.limit = None;
        }

        let mut answer = Answer::ask(client, &source, "changes", &request).await?;
        let mut bursts = Vec::new();
        let mut incidents = Vec::new();
        while let Some(line) = answer.next().await? {
            match line {
                PastLine::Burst(burst) => bursts.push(*burst),
                PastLine::Incident(incident) => incidents.push(*incident),
                _ => {}
            }
        }

        if !request.find_incidents {
            let remark = "a daemon is older than 0.4.0 and finds no incidents; select a row by the options of undo";
            answer.facts.remarks.push(remark.to_owned());
        }
        answer.facts.report(format);

        let mut result = json!(answer.facts);
        result["bursts"] = json!(bursts);
        result["incidents"] = json!(incidents);
        format.print_with_user_text(&result, |_| {
            let mut rows = Vec::from_iter(&bursts);
            if is_summary && request.find_incidents {
                rows = summary_rows(&bursts, &incidents);
                rows.truncate(self.limit as usize);
            }

            let mut table = text(&rows, &incidents).trim_end().to_owned();
            if rows.len() < bursts.len() {
                table += &format!("\n… and {} more; --all lists every burst", bursts.len() - rows.len());
            }

            let mut parts = vec![table];
            parts.extend(paragraphs(&source, &incidents));
            if selection.is_narrowed() {
                let has_all_rows = (bursts.len() as u64) < self.limit;
                let found = found_selection(&selection, &answer.facts, &bursts, has_all_rows);
                if let Some(found) = found
                    && !is_one_incident(&bursts, &incidents)
                {
                    let command = undo_command(&source, &found);
                    parts.push(format!("To take back all that this search has found:\n  {command}"));
                }
            } else if request.find_incidents && !bursts.is_empty() && incidents.iter().all(is_lesser) {
                parts.push(NOTHING_STANDS_OUT.to_owned());
            }
            parts.join("\n\n")
        })
    }
}

/// The index of the incident to which a row belongs.
fn incident_of(burst: &Burst, incidents: &[Incident]) -> Option<usize> {
    incidents
        .iter()
        .position(|incident| incident.id.is_some() && incident.id == burst.incident)
}

/// The index of the incident whose undo would leave this row as it is.
fn incident_leaving(burst: &Burst, incidents: &[Incident]) -> Option<usize> {
    let leaves = |incident: &Incident| incident.left.iter().any(|left| Some(&left.row) == burst.row.as_ref());
    incidents
        .iter()
        .position(|incident| !is_lesser(incident) && leaves(incident))
}

fn note(burst: &Burst, incidents: &[Incident]) -> String {
    if let Some(run) = &burst.run {
        format!("written by {run}")
    } else if let Some(number) = incident_of(burst, incidents) {
        label(number, &incidents[number])
    } else if let Some(number) = incident_leaving(burst, incidents) {
        format!("left by incident {}", number + 1)
    } else {
        json!(burst.routine).as_str().unwrap_or("-").to_owned()
    }
}

/// The largest rows of each incident, and then of the other changes.
fn summary_rows<'a>(bursts: &'a [Burst], incidents: &[Incident]) -> Vec<&'a Burst> {
    let section = |burst: &Burst| {
        let incident = incident_of(burst, incidents).or_else(|| incident_leaving(burst, incidents));
        incident.unwrap_or(incidents.len())
    };

    let mut rows = Vec::from_iter(bursts);
    rows.sort_by_cached_key(|burst| {
        let is_notable = burst.incident.is_some() || burst.run.is_some() || burst.operation == Operation::Drop;
        (
            section(burst),
            Reverse((is_notable, burst.routine.is_some(), burst.count)),
        )
    });

    let sections = rows.chunk_by(|a, b| section(a) == section(b));
    sections
        .flat_map(|rows| rows.iter().copied().take(ROWS_SHOWN))
        .collect()
}

/// Whether the rows are those of one incident, whose paragraph says what to do.
fn is_one_incident(bursts: &[Burst], incidents: &[Incident]) -> bool {
    let mut of_clients = bursts.iter().filter(|burst| burst.run.is_none());
    incidents.len() == 1 && of_clients.all(|burst| incident_of(burst, incidents).is_some())
}

/// Selects what a search has found: by its rows if those are few and `has_all_rows`, and else by its own options.
fn found_selection(search: &Selection, facts: &Facts, bursts: &[Burst], has_all_rows: bool) -> Option<Selection> {
    let selects_runs = !search.written_by.is_empty();
    let can_be_undone = |burst: &&Burst| burst.run.is_some() == selects_runs && burst.operation != Operation::Create;
    let ids: Option<Vec<String>> = bursts
        .iter()
        .filter(can_be_undone)
        .map(|burst| burst.row.clone())
        .collect();

    match ids {
        Some(rows) if rows.is_empty() => None,
        Some(rows) if has_all_rows && !selects_runs && rows.len() <= ROWS_SHOWN => Some(Selection {
            rows,
            ..search.filters()
        }),
        _ => Some(Selection {
            since: facts.from.map(At::Position),
            until: facts.to.map(At::Position),
            ..search.clone()
        }),
    }
}

fn text(rows: &[&Burst], incidents: &[Incident]) -> String {
    let zone = terminal::zone();
    let row = |burst: &Burst| {
        let renamed = burst.renamed_to.as_ref().map(|to| format!(" → {to}"));
        vec![
            times::range(burst.first.t, burst.last.t, &zone),
            burst.count.to_string(),
            operation_name(burst.operation),
            printable(&format!("{}{}", burst.namespace, renamed.unwrap_or_default())),
            fields(burst),
            session(burst),
            Ts::from(burst.before).to_string(),
            Ts::from(burst.last).to_string(),
            note(burst, incidents),
            burst.row.as_deref().unwrap_or("-").to_owned(),
        ]
    };
    let header = [
        "time",
        "count",
        "operation",
        "collection",
        "fields",
        "session",
        "time before",
        "last change",
        "note",
        "row",
    ];
    table_with_minor(
        &header,
        &["last change", "time before", "session"],
        rows.iter().copied().map(row).collect(),
        "No change matches. --since searches further back.",
    )
}

fn fields(burst: &Burst) -> String {
    match &burst.fields {
        Some(fields) if fields.chars().count() > FIELDS_WIDTH => printable(&format!("{fields:.FIELDS_WIDTH$}…")),
        Some(fields) => printable(fields),
        None if burst.operation == Operation::Update => "(other)".to_owned(),
        None => "-".to_owned(),
    }
}

fn session(burst: &Burst) -> String {
    let session = match burst.session.as_deref() {
        _ if burst.transaction.is_some() => "transaction",
        None => "-",
        Some("none") => "none",
        Some("any") => "several",
        Some(_) => "one",
    };
    format!("{session}{}", if burst.is_steady { ", steady" } else { "" })
}

#[cfg(test)]
mod tests {
    use headwater_protocol::admin::Position;

    use super::*;

    fn position(second: u32) -> Position {
        Ts::new(second, 1).into()
    }

    fn shop() -> Named {
        Named {
            deployment: "shop".parse().unwrap(),
            member: None,
        }
    }

    #[test]
    fn a_narrowed_search_has_a_command_with_its_rows_or_else_its_options() {
        let at = position(7);
        let row = json!({
            "row": "a", "namespace": "shop.orders", "operation": "delete", "count": 1, "before": at, "first": at, "last": at,
        });
        let row: Burst = serde_json::from_value(row).unwrap();
        let search = Selection {
            operations: vec![Operation::Delete],
            filter: Some("{n:1}".to_owned()),
            ..Selection::default()
        };
        let facts = Facts {
            from: Some(position(5)),
            to: Some(position(9)),
            ..Facts::default()
        };

        for (rows, wanted) in [
            (0, None),
            (2, Some("--row a,a --filter '{n:1}'")),
            (9, Some("--op delete --filter '{n:1}' --since 5,1 --until 9,1")),
        ] {
            let found = found_selection(&search, &facts, &vec![row.clone(); rows], true);
            assert_eq!(
                found.map(|found| undo_command(&shop(), &found)),
                wanted.map(|options| format!("headwater undo shop {options} --to-uri URI"))
            );
        }
    }

    #[test]
    fn many_left_rows_are_counted() {
        let at = position(7);
        let left = vec![json!({ "row": "y", "summary": "1 insert" }); 40];
        let incident = json!({
            "id": "x", "summary": "", "reason": "", "state": "open", "undone_by": [], "before": at, "first": at,
            "last": at, "parts": [], "selection": { "incident": "x" }, "left": left,
        });

        let shown = paragraphs(&shop(), &[serde_json::from_value(incident).unwrap()]).concat();
        assert_eq!(shown.matches("row y").count(), 8, "{shown}");
        assert!(shown.contains("32 more"), "{shown}");
    }

    #[test]
    fn a_partly_undone_incident_does_not_get_the_command_that_has_failed() {
        let at = position(7);
        let incident = json!({
            "id": "x", "summary": "", "reason": "", "state": "partly_undone", "undone_by": ["r"], "before": at, "first": at,
            "last": at, "parts": [], "selection": { "incident": "x" }, "left": [{ "row": "y", "summary": "1 insert" }],
        });

        let shown = paragraphs(&shop(), &[serde_json::from_value(incident).unwrap()]).concat();
        assert_eq!(shown.matches("headwater undo").count(), 1, "{shown}");
        assert!(
            shown.contains("URI --dry-run") && shown.contains("row y: 1 insert"),
            "{shown}"
        );
    }
}
