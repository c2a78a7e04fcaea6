//! Decides which changes a request means. Pure.
//!
//! The oplog has neither the statement nor its filter, and an `updateMany` has no session. So the usual mistake has no id, and
//! is selected by its shape: the paths that it wrote, and the lack of a session.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::{Namespace, limits};
use headwater_oplog::raw;
use headwater_oplog::record::{ChangeBody, Record};
use headwater_point::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;
use headwater_query::{Collation, Filter};

use super::incidents::{IncidentId, hash};
use super::query::parsed;
use super::replay::{Detail, Event, Origin};
use super::runs::RunId;

/// The path of an update that is logged as a whole document.
pub(super) const WHOLE: &str = "*";

/// What changes have in common if one statement can have made them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    pub namespace: Namespace,
    pub operation: Operation,
    pub has_session: bool,
    /// As in `--fields`; empty for other operations than updates.
    pub fields: String,
}

impl Kind {
    /// The kind of a change, and the hash of the values that an update wrote; 0 if it has none.
    pub fn of(event: &Event) -> (Kind, u32) {
        let (fields, values) = match &event.detail {
            Detail::Document(_, record) => written(event.operation, record),
            Detail::Definition(_) => Default::default(),
        };
        let kind = Kind {
            namespace: event.namespace.clone(),
            operation: event.operation,
            has_session: event.origin.is_some(),
            fields,
        };
        (kind, values)
    }
}

#[derive(Clone, Copy, Debug)]
enum Sessions {
    Without,
    Any,
    One(u128),
}

/// A valid selection, without its times.
#[derive(Clone, Debug)]
pub struct Selector {
    /// The collections.
    pub namespaces: Namespaces,
    /// The runs whose writes are selected.
    pub written_by: Vec<RunId>,
    /// The incident whose changes are selected.
    pub incident: Option<IncidentId>,
    operations: Vec<Operation>,
    fields: Vec<String>,
    session: Option<Sessions>,
    transaction: Option<(u128, i64)>,
    /// Each filter, with whether it may match before and after the change.
    filters: Vec<(Filter, [bool; 2])>,
}

impl Selector {
    /// Checks a selection before anything is read.
    pub fn new(selection: &Selection) -> Result<Selector, RequestError> {
        let mut filters = Vec::new();
        for (text, sides) in [
            (&selection.filter, [true, true]),
            (&selection.filter_before, [true, false]),
            (&selection.filter_after, [false, true]),
        ] {
            if let Some(text) = text {
                filters.push((
                    parsed("filter", text, |spec| Filter::parse(spec, &Collation::simple()))?,
                    sides,
                ));
            }
        }
        if selection.written_by.len() > limits::UNDONE_RUNS_MAX {
            let most = limits::UNDONE_RUNS_MAX;
            return Err(RequestError::invalid(format!(
                "--written-by takes at most {most} runs; begin with the newest"
            )));
        }
        if selection.incident.is_some() && !selection.written_by.is_empty() {
            return Err(RequestError::invalid(
                "an incident has no writes of runs; pass either --incident or --written-by",
            ));
        }
        let session = |text: &str| match text {
            "none" => Ok(Sessions::Without),
            "any" => Ok(Sessions::Any),
            id => session_id(id)
                .map(Sessions::One)
                .ok_or_else(|| RequestError::invalid("--session takes none, any, or the UUID of a session")),
        };
        let transaction = |text: &str| {
            let parsed = text
                .split_once(':')
                .and_then(|(id, number)| session_id(id).zip(number.parse().ok()));
            parsed
                .ok_or_else(|| RequestError::invalid("--transaction takes the UUID of a session and a number, as ID:N"))
        };
        Ok(Selector {
            namespaces: Namespaces::parse(&selection.namespaces).map_err(RequestError::invalid)?,
            written_by: selection
                .written_by
                .iter()
                .map(|id| id.parse())
                .collect::<Result<_, _>>()?,
            incident: selection.incident.as_deref().map(str::parse).transpose()?,
            operations: selection.operations.clone(),
            fields: selection.fields.iter().map(|list| canonical(list)).collect(),
            session: selection.session.as_deref().map(session).transpose()?,
            transaction: selection.transaction.as_deref().map(transaction).transpose()?,
            filters,
        })
    }

    /// Whether the selection depends on the contents of documents.
    pub fn has_filter(&self) -> bool {
        !self.filters.is_empty()
    }

    /// Whether it names sessions by their ids.
    pub(super) fn names_session(&self) -> bool {
        matches!(self.session, Some(Sessions::One(_))) || self.transaction.is_some() || !self.written_by.is_empty()
    }

    /// Whether a search lists the changes of a collection. By default it lists those of views and accounts too.
    pub fn lists(&self, event: &Event) -> bool {
        let is_of_default = self.namespaces == Namespaces::OfUsers && event.operation.is_of_document();
        event.is_in(&self.namespaces) || is_of_default && is_of_users(event)
    }

    /// Whether an undo follows the changes of a collection.
    pub fn follows(&self, event: &Event) -> bool {
        let is_default = self.namespaces == Namespaces::OfUsers;
        match &self.incident {
            None => event.is_in(&self.namespaces) || is_default && holds_views(&event.namespace),
            Some(id) => {
                (event.is_in(&self.namespaces) || is_default && is_of_users(event))
                    && event
                        .renamed_to
                        .iter()
                        .chain([&event.namespace])
                        .any(|name| id.may_concern(name))
            }
        }
    }

    /// Whether a change in a chosen collection is selected, as far as its oplog entry shows.
    pub fn admits(&self, event: &Event) -> bool {
        let record = match &event.detail {
            _ if event.is_migration => return false,
            Detail::Document(_, record) => Some(record),
            Detail::Definition(_) if self.has_filter() => return false,
            Detail::Definition(_) => None,
        };
        let (operation, origin) = (event.operation, event.origin);
        let session = origin.map(|origin| origin.session);
        let has_session = |wanted| match wanted {
            Sessions::Without => session.is_none(),
            Sessions::Any => session.is_some(),
            Sessions::One(id) => session == Some(id),
        };
        let has_fields = |record| operation == Operation::Update && self.fields.contains(&fields_of(operation, record));
        (self.operations.is_empty() || self.operations.contains(&operation))
            && self.session.is_none_or(has_session)
            && self
                .transaction
                .is_none_or(|wanted| origin.map(Origin::id) == Some(wanted))
            && (self.written_by.is_empty() || session.is_some_and(|id| self.written_by.contains(&RunId::of(id))))
            && (self.fields.is_empty() || record.is_some_and(has_fields))
            && self.incident.as_ref().is_none_or(|id| id.has(event))
    }

    /// Whether the document before and after a change meets the filters.
    pub(super) fn matches(&self, states: [&Option<Bytes>; 2]) -> Result<bool, RequestError> {
        'filters: for (filter, sides) in &self.filters {
            for (state, counts) in states.iter().zip(sides) {
                if let (Some(document), true) = (state, counts)
                    && filter.matches(document).map_err(RequestError::invalid)?
                {
                    continue 'filters;
                }
            }
            return Ok(false);
        }
        Ok(true)
    }
}

/// Whether the documents of a collection are the definitions of views.
pub(super) fn holds_views(name: &Namespace) -> bool {
    name.coll == "system.views"
}

pub(super) fn holds_accounts_or_views(name: &Namespace) -> bool {
    match name.db.as_str() {
        "admin" => ["system.users", "system.roles"].contains(&name.coll.as_str()),
        "config" | "local" => false,
        _ => holds_views(name),
    }
}

/// Whether a change is about something that users have made, and not the server.
pub(super) fn is_of_users(event: &Event) -> bool {
    event.is_in(&Namespaces::OfUsers) || holds_accounts_or_views(&event.namespace)
}

fn session_id(text: &str) -> Option<u128> {
    hex::decode(text.replace('-', ""))
        .ok()?
        .try_into()
        .ok()
        .map(u128::from_be_bytes)
}

/// A session as servers print it.
pub(super) fn session_text(id: u128) -> String {
    bson::Uuid::from_bytes(id.to_be_bytes()).to_string()
}

/// A list of paths with commas between them, sorted and without repetitions.
fn canonical(list: &str) -> String {
    Vec::from_iter(list.split(',').collect::<BTreeSet<_>>()).join(",")
}

/// The paths that an update names, as `--fields` takes them; empty for other operations. A path ends at an array.
pub(super) fn fields_of(operation: Operation, record: &Record) -> String {
    written(operation, record).0
}

/// Those paths, and a hash of their new values if the update is logged as a difference.
fn written(operation: Operation, record: &Record) -> (String, u32) {
    let body = match record {
        _ if operation != Operation::Update => return Default::default(),
        Record::Changes(changes) => changes.first().map(|change| &change.body),
        _ => None,
    };
    let (mut paths, mut values) = (Vec::new(), 0);
    match body {
        Some(ChangeBody::V2(diff)) => values = of_diff(diff, "", &mut paths) as u32,
        Some(ChangeBody::V1 { modifiers, .. }) => {
            let operators = raw::elements(modifiers)
                .flatten()
                .filter_map(|operator| operator.document());
            for field in operators.flat_map(raw::elements).flatten() {
                // This format does not tell a position in an array from a name of digits.
                let path = String::from_utf8_lossy(field.name);
                let names = path
                    .split('.')
                    .enumerate()
                    .take_while(|(n, name)| *n == 0 || name.parse::<u32>().is_err());
                paths.push(Vec::from_iter(names.map(|(_, name)| name)).join("."));
            }
        }
        _ => return (WHOLE.to_owned(), 0),
    }
    (canonical(&paths.join(",")), values)
}

/// Returns the hash of the values. It does not depend on whether the fields existed.
fn of_diff(diff: &[u8], prefix: &str, paths: &mut Vec<String>) -> u64 {
    let path = |name: &[u8]| [prefix, &String::from_utf8_lossy(name)].concat();
    let mut values = 0;
    for section in raw::elements(diff).flatten() {
        let mut fields = raw::elements(section.value).flatten();
        match section.name.strip_prefix(b"s") {
            Some(name) if fields.next().is_some_and(|first| first.name == b"a") => {
                paths.push(path(name));
                values ^= hash(&[name, section.value]);
            }
            Some(name) => values ^= hash(&[name, &of_diff(section.value, &(path(name) + "."), paths).to_be_bytes()]),
            None => fields.for_each(|field| {
                paths.push(path(field.name));
                values ^= hash(&[field.name, field.value]);
            }),
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use headwater_oplog::diff::NameOrder;
    use headwater_oplog::record::{CappedOrder, Change};

    use super::*;

    #[test]
    fn both_formats_of_updates_give_the_same_paths() {
        let diff = doc! { "d": { "z": false }, "sb": { "u": { "c": 1 }, "slist": { "a": true, "u3": 1 } } };
        let modifiers = doc! { "$v": 1, "$set": { "b.c": 1, "b.list.3": 1, "b.list.4.x": 1 }, "$unset": { "z": true } };
        let [diff, modifiers] = [diff, modifiers].map(|body| Bytes::from(body.to_vec().unwrap()));
        for body in [
            ChangeBody::V2(diff),
            ChangeBody::V1 {
                modifiers,
                order: NameOrder::Bytewise,
            },
        ] {
            let record = Record::Changes(vec![Change {
                body,
                upsert: None,
                place: CappedOrder::None,
            }]);
            assert_eq!(fields_of(Operation::Update, &record), "b.c,b.list,z");
        }
    }
}
