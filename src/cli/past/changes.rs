//! `headwater changes`: finds a mistake in the stored oplog.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::Ts;
use headwater_protocol::admin::At;
use headwater_protocol::past::{Burst, ChangesRequest, Operation, PastLine};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;

use super::answer::Answer;
use super::{Limits, printable, quoted, resolved};
use crate::cli::complete;
use crate::cli::deployment_name::Named;
use crate::cli::restore::instant;
use crate::output::{Format, pairs, table};

/// Search the stored oplog for changes.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater changes shop
  headwater changes shop --op delete,drop --since 'yesterday 15:00'
  headwater changes shop --ns shop.orders --since 15:00 --until 15:30 --filter '{customer: 7}'\n")]
pub struct Changes {
    /// Deployment, or one of its replica sets as DEPLOYMENT/SET [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Only these namespaces: db.coll, db.* or *; may be given several times [default: all collections of users]
    #[arg(long, value_name = "PATTERN")]
    ns: Vec<String>,
    /// Only these operations
    #[arg(long, value_name = "OP[,OP]", value_delimiter = ',', value_parser = operations())]
    op: Vec<Operation>,
    /// Where the search begins [default: an hour before its end]
    #[arg(long, value_name = "INSTANT", allow_hyphen_values = true, value_parser = instant, add = complete::instants())]
    since: Option<At>,
    /// Where the search ends [default: latest]
    #[arg(long, value_name = "INSTANT", allow_hyphen_values = true, value_parser = instant, add = complete::instants())]
    until: Option<At>,
    /// Only changes of documents that match this filter before or afterwards; this takes longer
    #[arg(long, value_name = "DOCUMENT")]
    filter: Option<String>,
    /// At most this many bursts: drops and renames first, then the largest
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    #[command(flatten)]
    limits: Limits,
}

fn operations() -> impl TypedValueParser<Value = Operation> {
    let names = [
        "insert",
        "update",
        "delete",
        "create",
        "drop",
        "rename",
        "create_index",
        "drop_index",
        "modify",
    ];
    PossibleValuesParser::new(names).try_map(|name| serde_json::from_value::<Operation>(name.into()))
}

/// An operation as `--op` takes it.
pub(super) fn operation_name(operation: Operation) -> String {
    json!(operation).as_str().unwrap_or_default().to_owned()
}

impl Changes {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named::or_only(client, self.source).await?;
        let request = ChangesRequest {
            namespaces: self.ns,
            operations: self.op,
            since: resolved(client, &source, self.since).await?,
            until: resolved(client, &source, self.until).await?,
            filter: self.filter,
            limit: Some(self.limit),
            options: self.limits.options(&source),
        };
        let mut answer = Answer::ask(client, &source, "changes", &request).await?;
        let mut bursts = Vec::new();
        while let Some(line) = answer.next().await? {
            let PastLine::Burst(burst) = line else { continue };
            bursts.push(burst);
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
            Ts::from(burst.before).to_string(),
            Ts::from(burst.last).to_string(),
        ]
    };
    let header = [
        "time",
        "count",
        "operation",
        "collection",
        "instant before",
        "last change",
    ];
    table(
        &header,
        bursts.iter().map(row).collect(),
        "No change matches. --since searches further back.",
    )
}

/// The commands for the burst that lost most: the last drop, else the largest deletion or update.
///
/// None of them writes to the source. A burst may include the writes of applications, and a rewind would take those back too.
fn advice(source: &Named, bursts: &[Burst]) -> Option<String> {
    let losses = bursts
        .iter()
        .filter(|burst| matches!(burst.operation, Operation::Drop | Operation::Delete | Operation::Update));
    let burst = losses.max_by_key(|burst| match burst.operation {
        Operation::Drop => u64::MAX,
        _ => burst.count,
    })?;
    let (name, ns) = (&source.deployment, quoted(&burst.namespace));
    let (before, last) = (Ts::from(burst.before), Ts::from(burst.last));
    let commands = [
        ("  look", format!("headwater query {name} {ns} --at {before}")),
        (
            "  compare",
            format!("headwater diff {name} --ns {ns} --from {before} --to {last} --show"),
        ),
        (
            "  restore",
            format!("headwater restore {name} --at {before} --ns-include {ns} --to-dir ./dump"),
        ),
    ];
    Some(format!(
        "For the {} in {ns} after {before}:\n{}",
        operation_name(burst.operation),
        // A query reads one collection.
        pairs(&commands[usize::from(burst.is_database)..])
    ))
}
