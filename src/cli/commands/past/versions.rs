//! `headwater history`: lists the versions of one document.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_protocol::past::{DocumentVersion, PastLine, VersionsRequest};
use serde_json::json;

use super::answer::Answer;
use super::changes::operation_name;
use super::listing::{Listing, with_documents};
use super::query::shortened;
use super::{Limits, columns, printable, resolve_time};
use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::complete;
use crate::cli::support::deployment_name::Named;
use crate::output::{Format, print, zoned};
use crate::restore_point::position;

/// List every version of one document.
#[derive(Clone, Debug, Args)]
#[command(
    allow_missing_positional = true,
    before_help = "Examples:
  headwater history shop.orders --id 7
  headwater history production shop.orders --id 'ObjectId(\"6741a3e7c2f1b40a5d9e8f01\")' --since -2h\n"
)]
pub struct Versions {
    /// Deployment, or one of its replica sets as NAME/MEMBER [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Collection
    #[arg(value_name = "DB.COLLECTION")]
    namespace: String,
    /// Value of _id, as in mongosh; a string needs its quotes: '"abc"'
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    id: String,
    /// Start of the search; all later oplog is read [default: the oldest snapshot]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    since: Option<Typed>,
    /// End of the search [default: latest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    until: Option<Typed>,
    #[command(flatten)]
    limits: Limits,
}

impl Versions {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named::or_only(client, self.source).await?;
        let request = VersionsRequest {
            namespace: self.namespace,
            id: self.id,
            since: resolve_time(client, &source, self.since).await?,
            until: resolve_time(client, &source, self.until).await?,
            options: self.limits.options(&source),
        };

        let mut answer = Answer::ask(client, &source, "versions", &request).await?;
        let mut listing = Listing::new(format, "versions");
        let mut previous = String::new();
        while let Some(line) = answer.next().await? {
            let PastLine::Version(version) = line else { continue };
            listing.add(&match format {
                Format::Json => {
                    let change = json!({ "at": version.at, "operation": version.operation, "session": version.session, "fields": version.fields });
                    with_documents(&change, &[("document", &version.document)])
                }
                _ => text(&previous, &version),
            })?;
            previous = version.document.unwrap_or_default();
        }

        if listing.is_empty && format != Format::Json {
            print("No such document was found. Check the name of the collection and the type of the _id.")?;
        }
        answer.facts.report(format);
        listing.finish(&json!(answer.facts))
    }
}

fn text(previous: &str, version: &DocumentVersion) -> String {
    let state = if version.document.is_some() { "found" } else { "missing" };
    let operation = version.operation.map_or(state.to_owned(), operation_name);
    let session = version
        .session
        .as_ref()
        .map(|id| format!("  session {id}"))
        .unwrap_or_default();
    let mut lines = vec![format!("{}  {operation}{session}", zoned(&position(version.at)))];
    if version.fields.is_empty() {
        lines.extend(version.document.as_deref().map(printable));
    }

    let sides = [previous, version.document.as_deref().unwrap_or_default()].map(columns::fields);
    for path in &version.fields {
        let [old, new] = sides
            .each_ref()
            .map(|side| shortened(columns::value_at(side, path).unwrap_or("(none)")));
        lines.push(format!("{}: {old} → {new}", printable(path)));
    }
    lines.join("\n    ")
}
