//! `headwater diff`: compares two points in time.

use std::path::PathBuf;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_protocol::admin::At;
use headwater_protocol::past::{CollectionDiff, DiffRequest, DocumentDiff, PastLine};
use serde_json::json;

use super::answer::Answer;
use super::listing::{Listing, with_documents};
use super::{Limits, printable};
use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::deployment_name::Named;
use crate::cli::support::{complete, typed, typed_time, uri};
use crate::output::{Format, print, table};

/// `diff` has its own variable. With `HEADWATER_TARGET_URI`, it could take the target of a restore for the live database.
const URI: uri::Names = uri::Names {
    file_flag: "--to-uri-file",
    variable: "HEADWATER_LIVE_URI",
};

/// Compare two points in time, or one with the live database.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater diff shop --from -1h
  headwater diff shop --from 15:20 --to 15:30 --ns-include shop.orders --show
  headwater diff shop --from 15:20 --to source --ns-include shop.orders\n")]
pub struct Diff {
    /// Deployment, or one of its replica sets as NAME/MEMBER [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// First point in time, as for `headwater restore`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    from: Typed,
    /// Second point in time, or "source" to read the live database
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = second, add = complete::points_in_time())]
    #[arg(default_value = "latest")]
    to: Second,
    /// Connection string that the daemon uses for the live database [default: HEADWATER_LIVE_URI, or the deployment's]
    #[arg(long, value_name = "URI", value_parser = typed::text)]
    to_uri: Option<String>,
    /// Read --to-uri from this file, which takes precedence; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
    /// Only these namespaces: db.coll, db.* or *; may be repeated [default: all user collections]
    #[arg(long = "ns-include", visible_alias = "ns", value_name = "PATTERN")]
    ns: Vec<String>,
    /// Print the documents that differ
    #[arg(long)]
    show: bool,
    #[command(flatten)]
    limits: Limits,
}

/// The second side of a comparison.
#[derive(Clone, Debug)]
enum Second {
    PointInTime(Typed),
    Source,
}

fn second(text: &str) -> Result<Second, String> {
    if text.trim().eq_ignore_ascii_case("source") {
        Ok(Second::Source)
    } else {
        point_in_time(text).map(Second::PointInTime)
    }
}

impl Diff {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let source = Named::or_only(client, self.source).await?;
        let (to, to_source) = match self.to {
            Second::PointInTime(at) => (at, false),
            Second::Source => (At::Latest.into(), true),
        };
        let mut given = uri::from_file_or(self.to_uri_file.as_deref(), self.to_uri)?;
        if given.is_none() && to_source {
            given = typed::variable(URI.variable);
        }

        let request = DiffRequest {
            namespaces: self.ns,
            from: typed_time::resolve(client, &source.deployment, self.from).await?,
            to: typed_time::resolve(client, &source.deployment, to).await?,
            to_source,
            uri: given.map(|uri| URI.with_password(uri)).transpose()?,
            show: self.show,
            options: self.limits.options(&source),
        };

        let mut answer = Answer::ask(client, &source, "diff", &request).await?;
        let mut listing = Listing::new(format, "documents");
        let mut collections = Vec::new();
        while let Some(line) = answer.next().await? {
            match line {
                PastLine::Difference(difference) => listing.add(&difference_text(&difference, format))?,
                PastLine::Collection(collection) => collections.push(collection),
                _ => {}
            }
            if listing.is_closed {
                return Ok(());
            }
        }

        answer.facts.report(format);
        if format != Format::Json {
            return print(&text(&collections));
        }
        let mut rest = json!(answer.facts);
        rest["collections"] = json!(collections);
        listing.finish(&rest)
    }
}

fn difference_text(difference: &DocumentDiff, format: Format) -> String {
    let DocumentDiff {
        namespace,
        before,
        after,
    } = difference;
    if format == Format::Json {
        return with_documents(
            &json!({ "namespace": namespace }),
            &[("before", before), ("after", after)],
        );
    }

    let sides = [('-', before), ('+', after)].into_iter();
    let lines =
        sides.filter_map(|(sign, document)| Some(printable(&format!("{sign} {namespace} {}", document.as_ref()?))));
    lines.collect::<Vec<_>>().join("\n")
}

fn text(collections: &[CollectionDiff]) -> String {
    let row = |collection: &CollectionDiff| {
        vec![
            printable(&collection.namespace),
            collection.added.to_string(),
            collection.removed.to_string(),
            collection.changed.to_string(),
            collection.definition.join(", "),
        ]
    };
    let header = ["collection", "added", "removed", "changed", "definition"];
    table(&header, collections.iter().map(row).collect(), "Nothing differs.")
}
