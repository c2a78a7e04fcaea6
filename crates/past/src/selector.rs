//! Decides which changes a request means.
//!
//! The oplog has neither the statement nor its filter, and an `updateMany` has no session. So the usual mistake has no id, and
//! is selected by its shape: the paths that it wrote, and the lack of a session.
//!
//! A change passes three tests: `lists` (in a search) or `follows` (in an undo) looks at its collection, `admits` at its oplog
//! entry, and `matches` at its document.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::{Namespace, Ts, limits};
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;
use headwater_query::{Collation, Context, Filter, unknown_rules_warning};

use super::backup::{Backup, all_stretches};
use super::change_set::ChangeSet;
use super::kind::{canonical, fields_of};
use super::lines::Lines;
use super::query::parse_option;
use super::replay::{Detail, Event, Interest, Origin};
use super::runs::RunId;
use super::sessions::session_id;
use super::user_data::{concerns_user_data, holds_views};

/// A shard logs its part of a transaction within this time of the commit, also after an election.
const LOGGED_WITHIN_SECONDS: u32 = 300;

/// The value of `--session`.
#[derive(Clone, Copy, Debug)]
enum Sessions {
    Without,
    Any,
    One(u128),
}

/// The versions of a changed document of which one must match a filter.
#[derive(Clone, Copy, Debug)]
enum Side {
    Before,
    After,
    Either,
}

/// A valid selection, without its times.
#[derive(Clone, Debug)]
pub struct Selector {
    /// The collections.
    pub namespaces: Namespaces,
    /// The runs whose writes are selected.
    pub written_by: Vec<RunId>,
    /// The incident whose changes are selected.
    pub incident: Option<ChangeSet>,
    /// The rows that are selected, beside the incident.
    pub(crate) rows: Vec<ChangeSet>,
    /// The rows that are not selected.
    pub(crate) except_rows: Vec<ChangeSet>,
    /// The transactions of the incident.
    transactions: BTreeSet<(u128, i64)>,
    /// The collections that any transaction changed in the time of the incident.
    transaction_collections: BTreeSet<Namespace>,
    operations: Vec<Operation>,
    fields: Vec<String>,
    session: Option<Sessions>,
    transaction: Option<(u128, i64)>,
    /// A change is selected only if it meets all of these.
    filters: Vec<(Filter, Side)>,
    filter_texts: Vec<(String, Side)>,
}

/// Parses filters as a source of this version means them.
fn parse_filters(texts: &[(String, Side)], version: &str) -> Result<Vec<(Filter, Side)>, RequestError> {
    let context = Context::new(&Collation::simple()).with_version(version);
    let parse = |text| parse_option("filter", text, |spec| Filter::parse_in(spec, &context));
    texts.iter().map(|(text, side)| Ok((parse(text)?, *side))).collect()
}

impl Selector {
    /// Checks a selection before anything is read.
    pub fn new(selection: &Selection) -> Result<Selector, RequestError> {
        let filter_texts = [
            (&selection.filter, Side::Either),
            (&selection.filter_before, Side::Before),
            (&selection.filter_after, Side::After),
        ];
        let filter_texts = Vec::from_iter(
            filter_texts
                .into_iter()
                .filter_map(|(text, side)| Some((text.clone()?, side))),
        );
        let filters = parse_filters(&filter_texts, "")?;

        if selection.written_by.len() > limits::UNDONE_RUNS_MAX {
            let limit = limits::UNDONE_RUNS_MAX;
            return Err(RequestError::invalid(format!(
                "--written-by takes at most {limit} runs; begin with the newest"
            )));
        }
        if selection.incident.is_some() && !selection.written_by.is_empty() {
            return Err(RequestError::invalid(
                "an incident has no writes of runs; pass either --incident or --written-by",
            ));
        }
        if selection.rows.len() + selection.except_rows.len() > limits::SELECTED_ROWS_MAX {
            let limit = limits::SELECTED_ROWS_MAX;
            return Err(RequestError::invalid(format!(
                "--row and --except-row take at most {limit} rows; select the changes by --ns-include, --op, --since and --until"
            )));
        }

        let rows = |ids: &[String], option: &str| -> Result<Vec<ChangeSet>, RequestError> {
            ids.iter().map(|id| ChangeSet::parse(id, option)).collect()
        };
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
            incident: selection
                .incident
                .as_deref()
                .map(|id| ChangeSet::parse(id, "--incident"))
                .transpose()?,
            rows: rows(&selection.rows, "--row")?,
            except_rows: rows(&selection.except_rows, "--except-row")?,
            transactions: BTreeSet::new(),
            transaction_collections: BTreeSet::new(),
            operations: selection.operations.clone(),
            fields: selection.fields.iter().map(|list| canonical(list)).collect(),
            session: selection.session.as_deref().map(session).transpose()?,
            transaction: selection.transaction.as_deref().map(transaction).transpose()?,
            filters,
            filter_texts,
        })
    }

    /// Completes the selection by what only the backup knows.
    pub(crate) async fn prepare(&mut self, backup: &dyn Backup, out: &Lines) -> Result<(), RequestError> {
        let version = backup.source_version();
        self.filters = parse_filters(&self.filter_texts, &version)?;
        if let Some(warning) = unknown_rules_warning(&version)
            && self.has_filter()
        {
            out.warn(warning).await?;
        }
        self.find_transactions(backup, out).await
    }

    /// Reads which transactions the incident has. Until then, only the changes that its rules name are selected.
    async fn find_transactions(&mut self, backup: &dyn Backup, out: &Lines) -> Result<(), RequestError> {
        let Some(incident) = self.incident.as_ref().filter(|id| id.has_whole_transactions) else {
            return Ok(());
        };
        let delay = if backup.is_cluster() { LOGGED_WITHIN_SECONDS } else { 0 };
        let until = Ts::end_of_second(incident.until.seconds().saturating_add(delay));
        let window = backup.stretches(incident.since, until).await?;

        let everything = Interest::everything();
        for (member, stretch) in all_stretches(&window) {
            let Some(mut replay) = backup.replay(member, stretch, &everything, out).await? else {
                continue;
            };
            replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);
            while let Some(event) = replay.next().await? {
                self.note_transaction(&event)?;
            }
        }
        Ok(())
    }

    /// Selects the whole transaction of a change, if the incident has that change.
    pub(crate) fn note_transaction(&mut self, event: &Event) -> Result<(), RequestError> {
        if let Some(origin) = event.origin.filter(|origin| origin.is_transaction)
            && let Some(incident) = self
                .incident
                .as_ref()
                .filter(|id| id.has_whole_transactions && id.covers(event.at))
        {
            self.transaction_collections.insert(event.namespace.clone());
            if incident.has(event) {
                self.transactions.insert(origin.id());
            }
        }

        if self.transactions.len() > limits::WRITE_DEPENDENCIES_MAX {
            let limit = limits::WRITE_DEPENDENCIES_MAX;
            return Err(RequestError::invalid(format!(
                "the incident has more than {limit} transactions; search and undo shorter time ranges, the latest first"
            )));
        }
        Ok(())
    }

    /// The incident and the rows.
    fn sets(&self) -> impl Iterator<Item = &ChangeSet> {
        self.incident.iter().chain(&self.rows)
    }

    /// The changes of the incident and the rows come after the first position, and up to the second.
    pub fn bounds(&self) -> Option<[Ts; 2]> {
        let since = self.sets().map(|set| set.since).min()?;
        let until = self.sets().map(|set| set.until).max()?;
        Some([since, until])
    }

    /// Whether a change belongs to the incident, whatever the other options say.
    pub(crate) fn belongs_to_incident(&self, event: &Event) -> bool {
        let is_in_its_transaction = event
            .origin
            .is_some_and(|origin| self.transactions.contains(&origin.id()));
        if is_in_its_transaction && concerns_user_data(event) {
            return true;
        }
        self.incident.as_ref().is_some_and(|id| id.has(event))
    }

    /// Whether a change is in one of the selected rows.
    pub(crate) fn belongs_to_rows(&self, event: &Event) -> bool {
        self.rows.iter().any(|row| row.has(event))
    }

    /// Whether the user has excluded the row of a change.
    pub(crate) fn is_excepted(&self, event: &Event) -> bool {
        self.except_rows.iter().any(|row| row.has(event))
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
        event.is_in(&self.namespaces) || (is_of_default && concerns_user_data(event))
    }

    /// Whether an undo follows the changes of a collection.
    pub fn follows(&self, event: &Event) -> bool {
        let is_default = self.namespaces == Namespaces::OfUsers;
        if self.sets().next().is_none() {
            return event.is_in(&self.namespaces) || (is_default && holds_views(&event.namespace));
        }

        let may_concern = |name: &Namespace| {
            self.transaction_collections.contains(name) || self.sets().any(|set| set.may_concern(name))
        };
        let is_chosen = event.is_in(&self.namespaces) || (is_default && concerns_user_data(event));
        is_chosen && event.renamed_to.iter().chain([&event.namespace]).any(may_concern)
    }

    /// Whether a change in a chosen collection is selected, as far as its oplog entry shows.
    pub fn admits(&self, event: &Event) -> bool {
        let record = match &event.detail {
            _ if event.is_migration => return false,
            Detail::Document(_, record) => Some(record),
            Detail::Definition(_) if self.has_filter() => return false,
            Detail::Definition(_) => None,
        };

        let operation = event.operation;
        let origin = event.origin;
        let session = origin.map(|origin| origin.session);
        let has_session = |wanted| match wanted {
            Sessions::Without => session.is_none(),
            Sessions::Any => session.is_some(),
            Sessions::One(id) => session == Some(id),
        };
        let has_fields = |record| operation == Operation::Update && self.fields.contains(&fields_of(operation, record));

        // Each option is either absent or met.
        (self.operations.is_empty() || self.operations.contains(&operation))
            && self.session.is_none_or(has_session)
            && self
                .transaction
                .is_none_or(|wanted| origin.map(Origin::id) == Some(wanted))
            && (self.written_by.is_empty() || session.is_some_and(|id| self.written_by.contains(&RunId::of(id))))
            && (self.fields.is_empty() || record.is_some_and(has_fields))
            && (self.sets().next().is_none() || self.belongs_to_incident(event) || self.belongs_to_rows(event))
            && !self.is_excepted(event)
    }

    /// Whether the document before and after a change meets the filters.
    pub(super) fn matches(&self, states: [&Option<Bytes>; 2]) -> Result<bool, RequestError> {
        let [before, after] = states;
        for (filter, side) in &self.filters {
            let matches = |state: &Option<Bytes>| match state {
                Some(document) => filter.matches(document).map_err(RequestError::invalid),
                None => Ok(false),
            };
            let is_met = match side {
                Side::Before => matches(before)?,
                Side::After => matches(after)?,
                Side::Either => matches(before)? || matches(after)?,
            };
            if !is_met {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
