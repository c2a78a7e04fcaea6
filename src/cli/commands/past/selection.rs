//! The options by which `changes` and `undo` select changes.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::Ts;
use headwater_protocol::admin::At;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;

use super::changes::operation_name;
use super::{quoted, resolve_time};
use crate::at::Typed;
use crate::cli::commands::restore::point_in_time;
use crate::cli::support::complete;
use crate::cli::support::deployment_name::Named;

#[derive(Clone, Debug, Args)]
pub(super) struct SelectionOptions {
    /// Only the changes of this incident, which `headwater changes` prints
    #[arg(long, value_name = "ID", conflicts_with = "written_by")]
    incident: Option<String>,
    /// The changes of these rows of `headwater changes`, alone or beside those of --incident
    #[arg(long, value_name = "ID[,ID]", value_delimiter = ',')]
    row: Vec<String>,
    /// Not the changes of these rows
    #[arg(long, value_name = "ID[,ID]", value_delimiter = ',')]
    except_row: Vec<String>,
    /// Only these namespaces: db.coll, db.* or *; may be repeated [default: all user collections]
    #[arg(long = "ns-include", visible_alias = "ns", value_name = "PATTERN")]
    ns: Vec<String>,
    /// Only these operations
    #[arg(long, value_name = "OP[,OP]", value_delimiter = ',', value_parser = operations())]
    op: Vec<Operation>,
    /// Only changes after this point in time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    since: Option<Typed>,
    /// Only changes up to this point in time [default: latest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    until: Option<Typed>,
    /// Only changes of documents that match this filter before or afterwards
    #[arg(long, value_name = "DOCUMENT")]
    filter: Option<String>,
    /// Only changes of documents that match this filter before the change
    #[arg(long, value_name = "DOCUMENT")]
    filter_before: Option<String>,
    /// Only changes of documents that match this filter afterwards
    #[arg(long, value_name = "DOCUMENT")]
    filter_after: Option<String>,
    /// Only updates of exactly these paths, or * for whole documents; may be repeated
    #[arg(long, value_name = "PATH[,PATH]")]
    fields: Vec<String>,
    /// Only changes with this session: none (as for updateMany and deleteMany), any, or its UUID
    #[arg(long, value_name = "SESSION")]
    session: Option<String>,
    /// Only the changes of this transaction: the UUID of its session, and its number
    #[arg(long, value_name = "ID:N")]
    transaction: Option<String>,
    /// Only the writes of these runs of undo or rewind
    #[arg(long, value_name = "ID[,ID]", value_delimiter = ',')]
    written_by: Vec<String>,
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

impl SelectionOptions {
    pub async fn into_selection(self, client: &Client, source: &Named) -> Outcome<Selection> {
        Ok(Selection {
            namespaces: self.ns,
            operations: self.op,
            since: resolve_time(client, source, self.since).await?,
            until: resolve_time(client, source, self.until).await?,
            fields: self.fields,
            session: self.session,
            transaction: self.transaction,
            filter: self.filter,
            filter_before: self.filter_before,
            filter_after: self.filter_after,
            written_by: self.written_by,
            incident: self.incident,
            rows: self.row,
            except_rows: self.except_row,
        })
    }
}

/// A selection as options for a shell. Its times must be positions.
pub(super) fn options(selection: &Selection) -> String {
    let list = |values: &[String]| {
        if values.is_empty() {
            Vec::new()
        } else {
            vec![values.join(",")]
        }
    };
    let optional = |value: &Option<String>| Vec::from_iter(value.clone());
    let position = |at: &Option<At>| match at {
        Some(At::Position(position)) => vec![Ts::from(*position).to_string()],
        _ => Vec::new(),
    };
    let operations = Vec::from_iter(selection.operations.iter().copied().map(operation_name));

    let flags = [
        ("incident", optional(&selection.incident)),
        ("row", list(&selection.rows)),
        ("except-row", list(&selection.except_rows)),
        ("written-by", list(&selection.written_by)),
        ("ns-include", selection.namespaces.clone()),
        ("op", list(&operations)),
        ("fields", selection.fields.clone()),
        ("session", optional(&selection.session)),
        ("transaction", optional(&selection.transaction)),
        ("filter", optional(&selection.filter)),
        ("filter-before", optional(&selection.filter_before)),
        ("filter-after", optional(&selection.filter_after)),
        ("since", position(&selection.since)),
        ("until", position(&selection.until)),
    ];
    let options = flags
        .iter()
        .flat_map(|(flag, values)| values.iter().map(move |value| format!("--{flag} {}", quoted(value))));
    Vec::from_iter(options).join(" ")
}
