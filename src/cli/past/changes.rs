//! `headwater changes`: finds a mistake in the stored oplog.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::Ts;
use headwater_protocol::past::{Burst, ChangesRequest, Operation, PastLine};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;

use super::answer::Answer;
use super::selection::{Selecting, options};
use super::{Limits, printable, quoted};
use crate::cli::complete;
use crate::cli::deployment_name::Named;
use crate::output::{Format, pairs, table};

/// The table shows so much of a list of paths; the command below it and JSON have all.
const FIELDS_WIDTH: usize = 40;

/// Search the stored oplog for changes, by default those of the last hour.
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
        let request = ChangesRequest::of(selection, self.limit, self.limits.options(&source));
        let mut answer = Answer::ask(client, &source, "changes", &request).await?;
        let mut bursts = Vec::new();
        while let Some(line) = answer.next().await? {
            let PastLine::Burst(burst) = line else { continue };
            bursts.push(*burst);
        }
        answer.facts.report(format);
        let mut result = json!(answer.facts);
        result["bursts"] = json!(bursts);
        format.print(&result, |_| {
            let advice = advice(&source, &bursts).unwrap_or_default();
            format!("{}\n\n{advice}", text(&bursts))
        })
    }
}

fn text(bursts: &[Burst]) -> String {
    let zone = TimeZone::system();
    let time = |seconds: u32| {
        Timestamp::from_second(seconds.into())
            .unwrap_or_default()
            .to_zoned(zone.clone())
    };
    let row = |burst: &Burst| {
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
    ];
    table(
        &header,
        bursts.iter().map(row).collect(),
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

/// The commands for the burst that lost most: the last drop, else the largest deletion or update that is not steady traffic.
fn advice(source: &Named, bursts: &[Burst]) -> Option<String> {
    let mut losses = bursts
        .iter()
        .filter(|burst| matches!(burst.operation, Operation::Drop | Operation::Delete | Operation::Update));
    let burst = losses.clone().max_by_key(|burst| match burst.operation {
        Operation::Drop => (true, u64::MAX),
        _ => (burst.selection.is_some(), burst.count),
    })?;
    let (name, ns) = (&source.deployment, quoted(&burst.namespace));
    let (before, last) = (Ts::from(burst.before), Ts::from(burst.last));
    let undo = match &burst.selection {
        // The rows of one shard show only a part of what an undo would select.
        _ if source.member.is_some() => "search the whole deployment to get this command".to_owned(),
        Some(selection) => format!("headwater undo {name} {} --to-uri URI", options(selection)),
        None => "these changes cannot be distinguished from other traffic; search again with --filter or --fields"
            .to_owned(),
    };
    let mut commands = vec![
        ("  look", format!("headwater query {name} {ns} --at {before}")),
        (
            "  compare",
            format!("headwater diff {name} --ns {ns} --from {before} --to {last} --show"),
        ),
        (
            "  restore",
            format!("headwater restore {name} --at {before} --ns-include {ns} --to-dir ./dump"),
        ),
        ("  undo", undo),
    ];
    // The oplog leaves out fields that had their new value already, so one statement can make several rows.
    let is_sibling = |other: &&Burst| {
        (&other.namespace, other.operation, &other.session) == (&burst.namespace, Operation::Update, &burst.session)
            && !std::ptr::eq(*other, burst)
            && Ts::from(other.before) <= last
            && before <= Ts::from(other.last)
    };
    if burst.operation == Operation::Update && source.member.is_none() {
        let siblings = bursts
            .iter()
            .filter(is_sibling)
            .filter_map(|other| other.selection.as_ref());
        commands.extend(siblings.map(|selection| {
            (
                "  maybe",
                format!("headwater undo {name} {} --to-uri URI", options(selection)),
            )
        }));
    }
    let is_suspect =
        |other: &&Burst| other.is_steady && other.session.as_deref() == Some("none") && other.count > burst.count;
    if let Some(larger) = losses.find(is_suspect).filter(|_| burst.operation != Operation::Drop) {
        let (count, name) = (larger.count, quoted(&larger.namespace));
        let warning = format!(
            "the {count} steady changes in {name} may be one long statement, and the real mistake; search a longer \
             time range to check"
        );
        commands.push(("  warning", warning));
    }
    Some(format!(
        "For the {} in {ns} after {before}:\n{}",
        operation_name(burst.operation),
        // A query reads one collection.
        pairs(&commands[usize::from(burst.is_database)..])
    ))
}
