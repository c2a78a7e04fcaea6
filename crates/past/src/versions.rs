//! Puts the states of one document in order, and names what changed between them. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocumentBuf;
use bson::raw::cstr;
use headwater_model::Ts;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, Element};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{DocumentVersion, Operation};

use super::errors::check_memory;
use super::json;
use super::replay::Origin;
use super::sessions::session_text;

/// Memory of a state beside its document.
const STATE_OVERHEAD: usize = 128;

/// The key of an `_id` in the syntax of mongosh.
pub fn key(id: &str) -> Result<DocumentKey, RequestError> {
    let value = headwater_query::parse_value(id).map_err(|error| {
        RequestError::invalid(format!(
            "the _id cannot be used: {error}; write 7, '\"text\"' or 'ObjectId(\"…\")'"
        ))
    })?;
    let mut document = RawDocumentBuf::new();
    document.append(cstr!("_id"), value);
    DocumentKey::of_document(document.as_bytes()).map_err(RequestError::invalid)
}

struct State {
    operation: Option<Operation>,
    origin: Option<Origin>,
    document: Option<Vec<u8>>,
}

/// The states of one document, by instant and by the member that had them.
#[derive(Default)]
pub struct Versions {
    states: BTreeMap<Ts, Vec<(usize, State)>>,
    bytes: usize,
}

impl Versions {
    /// Records a state. Of several at one instant on one member the last counts: no reader saw the steps of a transaction.
    pub fn add(
        &mut self,
        at: Ts,
        member: usize,
        operation: Option<Operation>,
        origin: Option<Origin>,
        document: Option<&[u8]>,
    ) -> Result<(), RequestError> {
        self.bytes += document.map_or(0, <[u8]>::len) + STATE_OVERHEAD;
        let states = self.states.entry(at).or_default();
        states.retain(|(other, _)| *other != member);
        states.push((
            member,
            State {
                operation,
                origin,
                document: document.map(<[u8]>::to_vec),
            },
        ));
        check_memory(self.bytes, "the versions", "narrow the search with --since and --until")
    }

    /// The states that differ from the one before, oldest first.
    pub fn finish(self) -> impl Iterator<Item = Result<DocumentVersion, RequestError>> + Send {
        let mut previous: Option<Vec<u8>> = None;
        self.states.into_iter().filter_map(move |(at, states)| {
            // A new shard key deletes the document on one shard and inserts it on another, at one instant.
            let states = states.into_iter().map(|(_, state)| state);
            let state = states.max_by_key(|state| (state.document.is_some(), state.operation.is_some()))?;
            if state.document == previous {
                return None;
            }

            let version = version(at, previous.as_deref(), &state);
            previous = state.document;
            Some(version)
        })
    }
}

fn version(at: Ts, previous: Option<&[u8]>, state: &State) -> Result<DocumentVersion, RequestError> {
    let mut fields = Vec::new();
    let mut operation = state.operation;
    if let (Some(old), Some(new)) = (previous, &state.document) {
        add_differing_paths(old, new, "", &mut fields);
        operation = operation.map(|kind| if kind.is_of_document() { Operation::Update } else { kind });
    }

    Ok(DocumentVersion {
        at: at.into(),
        operation,
        session: state.origin.map(|origin| session_text(origin.session)),
        fields,
        document: state.document.as_deref().map(json::relaxed).transpose()?,
    })
}

/// Appends the paths at which two documents differ. An array counts as one value.
pub(crate) fn add_differing_paths(old: &[u8], new: &[u8], prefix: &str, paths: &mut Vec<String>) {
    let [old, new]: [BTreeMap<&[u8], Element<'_>>; 2] = [old, new].map(|document| {
        raw::elements(document)
            .flatten()
            .map(|field| (field.name, field))
            .collect()
    });

    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let path = format!("{prefix}{}", String::from_utf8_lossy(name));
        match (old.get(name), new.get(name)) {
            (Some(a), Some(b)) if (a.kind, a.value) == (b.kind, b.value) => {}
            (Some(a), Some(b)) if a.document().and(b.document()).is_some() => {
                add_differing_paths(a.value, b.value, &format!("{path}."), paths)
            }
            _ => paths.push(path),
        }
    }
}
