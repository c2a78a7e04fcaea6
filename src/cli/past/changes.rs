//! `headwater changes`: finds a mistake in the stored oplog.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::{Feature, Ts};
use headwater_protocol::incidents::{Incident, IncidentPart};
use headwater_protocol::past::{Burst, ChangesRequest, Operation, PastLine};
use headwater_protocol::undo::Selection;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;

use super::answer::Answer;
use super::incidents::{advice, label};
use super::selection::Selecting;
use super::{Limits, printable};
use crate::cli::complete;
use crate::cli::deployment_name::Named;
use crate::output::{Format, table};

/// The table shows so much of a list of paths; JSON has all.
const FIELDS_WIDTH: usize = 40;
/// It shows so many kinds of ordinary changes, and parts of one incident, so that it fits a screen.
const ROWS_SHOWN: usize = 8;

/// Search the stored oplog for incidents and other changes, by default those of the last hour.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater changes shop
  headwater changes shop --op delete,drop --since 'yesterday 15:00'
  headwater changes shop --ns shop.orders --since 15:00 --until 15:30 --filter '{customer: 7}'\n")]
pub struct Changes {
    /// Deployment, or one of its replica sets as DEPLOYMENT/SET [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    #[command(flatten)]
    selection: Selecting,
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
        let selection = self.selection.resolved(client, &source).await?;
        let (since, until) = (selection.since.clone(), selection.until.clone());
        let is_folded = !self.all
            && selection
                == Selection {
                    since,
                    until,
                    ..Selection::default()
                };
        let mut request = ChangesRequest::of(selection, self.limit, self.limits.options(&source));
        request.find_incidents = client.has(Feature::Incidents).await?;
        let mut answer = Answer::ask(client, &source, "changes", &request).await?;
        let (mut bursts, mut incidents) = (Vec::new(), Vec::new());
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
        format.print(&result, |_| {
            let (rows, hidden) = if is_folded && request.find_incidents {
                folded(&bursts, &incidents)
            } else {
                (
                    bursts
                        .iter()
                        .map(|burst| (burst.clone(), note(burst, &incidents)))
                        .collect(),
                    0,
                )
            };
            let mut shown = text(&rows).trim_end().to_owned();
            shown.extend((hidden > 0).then(|| format!("\n… and {hidden} more; --all lists every burst")));
            shown.extend(
                (request.find_incidents && !rows.is_empty()).then(|| format!("\n\n{}", advice(&source, &incidents))),
            );
            shown
        })
    }
}

fn note(burst: &Burst, incidents: &[Incident]) -> String {
    let incident = incidents
        .iter()
        .position(|one| one.id.is_some() && one.id == burst.incident);
    match (&burst.run, incident) {
        (Some(run), _) => format!("written by {run}"),
        (_, Some(number)) => label(number, &incidents[number]),
        _ => "-".to_owned(),
    }
}

/// The rows of the incidents, then one for each kind of other change, and the number of rows that are left out.
fn folded(bursts: &[Burst], incidents: &[Incident]) -> (Vec<(Burst, String)>, usize) {
    let (mut rows, mut hidden) = (Vec::new(), 0);
    for (number, incident) in incidents.iter().enumerate() {
        let parts = incident.parts.iter().take(ROWS_SHOWN);
        rows.extend(parts.map(|part| (as_burst(part), label(number, incident))));
        hidden += incident.parts.len().saturating_sub(ROWS_SHOWN);
    }
    let mut kinds = BTreeMap::<_, Burst>::new();
    for burst in bursts.iter().filter(|burst| burst.incident.is_none()) {
        let fields = burst.fields.as_ref().filter(|_| burst.run.is_none());
        let has_session = burst.session.as_deref() != Some("none");
        let kind = kinds.entry((&burst.namespace, burst.operation, fields, has_session, &burst.run));
        kind.and_modify(|sum| {
            sum.count += burst.count;
            sum.last = sum.last.max(burst.last);
            sum.is_steady |= burst.is_steady;
            sum.transaction = None;
            sum.fields.take_if(|fields| Some(&*fields) != burst.fields.as_ref());
            if sum.session != burst.session {
                sum.session = Some("any".to_owned());
            }
        })
        .or_insert_with(|| burst.clone());
    }
    let mut others: Vec<Burst> = kinds.into_values().collect();
    others.sort_by_key(|burst| Reverse((burst.run.is_some(), burst.operation == Operation::Drop, burst.count)));
    hidden += others.len().saturating_sub(ROWS_SHOWN);
    rows.extend(
        others
            .iter()
            .take(ROWS_SHOWN)
            .map(|burst| (burst.clone(), note(burst, &[]))),
    );
    (rows, hidden)
}

fn as_burst(part: &IncidentPart) -> Burst {
    Burst {
        namespace: part.namespace.clone(),
        is_database: part.is_database,
        operation: part.operation,
        renamed_to: None,
        count: part.count,
        before: Ts(Ts::from(part.first).0.saturating_sub(1)).into(),
        first: part.first,
        last: part.last,
        fields: part.fields.clone(),
        session: Some(match &part.sessions[..] {
            [one] => one.clone(),
            _ => "any".to_owned(),
        }),
        transaction: None,
        is_steady: false,
        run: None,
        incident: None,
        selection: None,
    }
}

fn text(rows: &[(Burst, String)]) -> String {
    let zone = TimeZone::system();
    let time = |seconds: u32| {
        Timestamp::from_second(seconds.into())
            .unwrap_or_default()
            .to_zoned(zone.clone())
    };
    let row = |(burst, note): &(Burst, String)| {
        let (first, last) = (time(burst.first.t), time(burst.last.t));
        let end = match first.date() == last.date() {
            true if first == last => "",
            true => "–%T",
            false => "–%F %T",
        };
        let renamed = burst.renamed_to.as_ref().map(|to| format!(" → {to}"));
        vec![
            format!("{}{}", first.strftime("%F %T"), last.strftime(end)),
            burst.count.to_string(),
            operation_name(burst.operation),
            printable(&format!("{}{}", burst.namespace, renamed.unwrap_or_default())),
            fields(burst),
            session(burst),
            Ts::from(burst.before).to_string(),
            Ts::from(burst.last).to_string(),
            note.clone(),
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
    ];
    table(
        &header,
        rows.iter().map(row).collect(),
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
