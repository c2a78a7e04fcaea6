//! `headwater query`: finds documents as they were at a point in time.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::past::{PastLine, QueryRequest};
use serde_json::json;

use super::answer::Answer;
use super::listing::Listing;
use super::{Limits, columns, printable};
use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::deployment_name::Named;
use crate::cli::support::from_store::{FromStore, Wanted};
use crate::cli::support::{complete, typed_time};
use crate::output::{Format, fit_to_width, print, terminal};

/// Documents in a table without `--limit`: about a screen.
const TABLE_ROWS: u64 = 50;
/// Characters of a cell in a table, so that one long value does not push the other columns off the screen.
const CELL_WIDTH: usize = 60;
/// The columns are taken from this many bytes of documents, which are held in memory until then.
const PAGE_BYTES: usize = 16 << 20;

/// Find documents as they were at a point in time.
#[derive(Clone, Debug, Args)]
#[command(
    allow_missing_positional = true,
    before_help = "Examples:
  headwater query shop.orders --at 15:20 --filter '{customer: 7}'
  headwater query production shop.orders --at -1h --sort '{total: -1}' --limit 10
  headwater query shop.orders --at 'yesterday 15:00' --count
  headwater query shop.orders --at -1h --output csv --fields _id,address.city > orders.csv\n"
)]
pub struct Query {
    /// Deployment, or one of its replica sets as NAME/MEMBER [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Collection
    #[arg(value_name = "DB.COLLECTION")]
    namespace: String,
    /// Point in time, as for `headwater restore`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    #[arg(default_value = "latest")]
    at: Typed,
    /// Filter, as in mongosh
    #[arg(long, value_name = "DOCUMENT")]
    filter: Option<String>,
    /// Fields to return, such as '{total: 1}'
    #[arg(long, value_name = "DOCUMENT")]
    projection: Option<String>,
    /// Sort order, such as '{total: -1}' [default: by _id]
    #[arg(long, value_name = "DOCUMENT")]
    sort: Option<String>,
    /// Collation for string comparisons [default: the collection's]
    #[arg(long, value_name = "DOCUMENT")]
    collation: Option<String>,
    /// Maximum number of documents [default: 50 in a table, else all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print only the number of documents
    #[arg(long, conflicts_with_all = ["projection", "sort", "fields"])]
    count: bool,
    /// Columns of a table or of --output csv [default: all fields]
    #[arg(long, value_name = "PATH[,PATH]", value_delimiter = ',')]
    fields: Vec<String>,
    /// Print canonical Extended JSON, which keeps the types of numbers
    #[arg(long)]
    canonical: bool,
    #[command(flatten)]
    limits: Limits,
    #[command(flatten)]
    from: FromStore,
}

impl Query {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        self.from.wanted(self.source.as_ref().map(|named| &named.deployment))
    }

    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        if format == Format::Json && !self.fields.is_empty() {
            return Err(
                CommandError::new(Exit::Usage, "--fields does not apply to JSON output").help("use --projection")
            );
        }

        let source = Named::or_only(client, self.source).await?;
        let default_limit = (format == Format::Table && !self.count && self.limit.is_none()).then_some(TABLE_ROWS);
        let request = QueryRequest {
            namespace: self.namespace,
            at: typed_time::resolve(client, &source.deployment, self.at).await?,
            filter: self.filter,
            projection: self.projection,
            sort: self.sort,
            collation: self.collation,
            limit: self.limit.or(default_limit),
            count: self.count,
            canonical: self.canonical || format == Format::Csv,
            options: self.limits.options(&source),
        };

        let mut answer = Answer::ask(client, &source, "query", &request).await?;
        let mut pages = Pages {
            format,
            listing: Listing::new(format, "documents"),
            cell: match format {
                Format::Csv if !self.canonical => columns::export::cell,
                _ => columns::cell,
            },
            are_columns_given: !self.fields.is_empty(),
            columns: self.fields,
            documents: Vec::new(),
            bytes: 0,
        };

        while let Some(line) = answer.next().await? {
            let PastLine::Document(document) = line else { continue };
            pages.add(document)?;
            if pages.listing.is_closed {
                return Ok(());
            }
        }

        let count = answer.facts.count.unwrap_or_default();
        match format {
            _ if self.count => format.print(&answer.facts, |_| count.to_string())?,
            Format::Json => pages.listing.finish(&json!(answer.facts))?,
            Format::Table if count == 0 => print("No document matches.")?,
            Format::Table | Format::Csv => pages.print()?,
        }

        if default_limit == Some(count) {
            answer.facts.remarks.push(format!(
                "the table is limited to {count} documents; pass --limit or --output json for more"
            ));
        }
        answer.facts.report(format);
        Ok(())
    }
}

/// Prints documents. For a table or CSV they are collected into pages first, to find the columns.
struct Pages {
    format: Format,
    listing: Listing,
    cell: fn(&str) -> String,
    columns: Vec<String>,
    are_columns_given: bool,
    documents: Vec<String>,
    bytes: usize,
}

impl Pages {
    fn add(&mut self, document: String) -> Outcome {
        if self.format == Format::Json {
            return self.listing.add(&document);
        }
        if self.bytes >= PAGE_BYTES {
            self.print()?;
        }
        self.bytes += document.len();
        self.documents.push(document);
        Ok(())
    }

    fn print(&mut self) -> Outcome {
        let documents = std::mem::take(&mut self.documents);
        self.bytes = 0;

        // Each page of a table has its own header, while CSV can have only one.
        let has_header = self.listing.is_empty || self.format == Format::Table;
        if !self.are_columns_given {
            let names = columns::names(&documents);
            if has_header {
                self.columns = names;
            } else if let Some(late) = names.iter().find(|name| !self.columns.contains(name)) {
                let message = format!("the field {late:?} has no column, because the first documents lack it");
                return Err(CommandError::new(Exit::Usage, message).help("name the columns with --fields"));
            }
        }

        let rows = documents
            .iter()
            .map(|document| columns::row(&columns::fields(document), &self.columns, self.cell));
        let header = if has_header { Some(self.columns.clone()) } else { None };
        let mut rows = header.into_iter().chain(rows);
        match self.format {
            Format::Csv => rows.try_for_each(|row| self.listing.add(&columns::csv(&row))),
            _ => {
                let rows: Vec<Vec<String>> = rows
                    .map(|row| row.iter().map(|cell| shortened(cell)).collect())
                    .collect();
                self.listing.add(&fit_to_width(rows, &[], terminal::width()))
            }
        }
    }
}

/// A value for a cell of a table.
pub(super) fn shortened(cell: &str) -> String {
    match cell.char_indices().nth(CELL_WIDTH) {
        Some((end, _)) => format!("{}…", printable(&cell[..end])),
        None => printable(cell),
    }
}
