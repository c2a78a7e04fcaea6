//! The changes of a replay, sorted by document and time.
//!
//! The oplog has no old values. In this order, one pass over the collection at the begin of the replay gives the document
//! before and after each change, and reads each block at most once.
//!
//! A [`Journal`] collects the changes as *steps*, and sorts them into [`Histories`]. Their reader has two levels: `next_document`
//! moves to a document, and `next_step` or `next_commit` then give its changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use headwater_head::difference::UpcomingKeys;
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::spool::{Rows, Sorted, Spool};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;
use headwater_store::blocks::Blocks;

use super::errors::check_memory;
use super::replay::{Detail, Event, Origin};

/// An encoded step has the index of its operation in this list.
const OPERATIONS: [Operation; 3] = [Operation::Insert, Operation::Update, Operation::Delete];
/// A sort key has the UUID of the collection, the key of the document, and the time.
const UUID_BYTES: usize = 16;
const TIME_BYTES: usize = 8;

/// The collections whose changes a journal keeps even under a name that is not selected, as after a rename. Only a replay shows
/// which they are, so callers repeat the replay until it finds no more.
pub type Followed = BTreeMap<CollectionUuid, Continuation>;

/// Under which collection a journal files the changes of another. One that is created after a drop continues the dropped one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Continuation {
    /// The collection whose history they continue, usually their own; `None` if they are ignored.
    pub(super) of: Option<CollectionUuid>,
    /// Changes up to this position stay with their own collection.
    pub(super) after: Ts,
}

impl Continuation {
    pub(super) fn always(of: CollectionUuid) -> Continuation {
        Continuation {
            of: Some(of),
            after: Ts::ZERO,
        }
    }
}

/// One change of a document.
pub(super) struct Step {
    pub at: Ts,
    pub operation: Operation,
    pub origin: Option<Origin>,
    pub record: Record,
    /// Whether its oplog entry fits the selection.
    pub is_candidate: bool,
    /// The index of the name that its collection had, in [`Trail::names`].
    pub name: usize,
    /// The number of its replica set.
    pub member: u32,
}

impl Step {
    /// The document afterwards.
    pub fn apply(&self, before: &Option<Bytes>) -> Result<Option<Bytes>, RequestError> {
        match &self.record {
            Record::Document { doc, .. } => Ok(Some(doc.clone())),
            Record::Deleted => Ok(None),
            Record::Changes(changes) => changes.iter().try_fold(before.clone(), |old, change| {
                let old = old.as_ref().or(change.upsert.as_ref());
                old.map(|old| change.apply(old))
                    .transpose()
                    .map_err(RequestError::internal)
            }),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.record.weight());
        let earlier_operations = OPERATIONS.iter().take_while(|operation| **operation != self.operation);
        out.push(earlier_operations.count() as u8);
        out.push(self.is_candidate.into());
        out.put_u32(self.name as u32);
        out.put_u32(self.member);
        out.push(self.origin.is_some().into());
        if let Some(origin) = self.origin {
            out.put_u128(origin.session);
            out.put_i64(origin.number);
            out.push(origin.is_transaction.into());
        }
        self.record.encode(&mut out);
        out
    }

    fn decode(key: &[u8], mut value: Bytes) -> Result<Step, RequestError> {
        Ok(Step {
            at: Ts((&key[key.len() - TIME_BYTES..]).get_u64()),
            operation: OPERATIONS[usize::from(value.get_u8())],
            is_candidate: value.get_u8() == 1,
            name: value.get_u32() as usize,
            member: value.get_u32(),
            origin: (value.get_u8() == 1).then(|| Origin {
                session: value.get_u128(),
                number: value.get_i64(),
                is_transaction: value.get_u8() == 1,
            }),
            record: Record::decode_shared(&value).map_err(RequestError::internal)?,
        })
    }
}

/// What a journal knows of one collection.
#[derive(Default)]
pub(super) struct Trail {
    /// The names under which it had changes.
    pub names: Vec<Namespace>,
    /// Whether any change fits the selection.
    pub has_candidates: bool,
}

/// Collects the changes of replays, in order to sort them. A *candidate* is a change whose oplog entry fits the selection.
pub struct Journal {
    followed: Followed,
    renamed: Followed,
    trails: BTreeMap<CollectionUuid, Trail>,
    steps: Spool,
}

impl Journal {
    /// An empty journal.
    pub fn new(scratch: &Arc<dyn Blocks>, followed: Followed) -> Journal {
        Journal {
            followed,
            renamed: Followed::new(),
            trails: BTreeMap::new(),
            steps: Spool::new(scratch),
        }
    }

    /// Whether a collection is kept although its name is not chosen.
    pub fn follows(&self, collection: CollectionUuid) -> bool {
        self.followed.contains_key(&collection)
    }

    /// Adds a change. Those of one replica set must come in their order.
    pub async fn add(&mut self, event: Event, member: u32, is_candidate: bool) -> Result<(), RequestError> {
        let Event {
            at,
            operation,
            origin,
            collection,
            namespace,
            detail,
            ..
        } = event;
        if operation == Operation::Rename {
            self.renamed.insert(collection, Continuation::always(collection));
        }

        let filed_under = match self.followed.get(&collection) {
            Some(continuation) if at > continuation.after => continuation.of,
            _ => Some(collection),
        };
        let Some(collection) = filed_under else {
            return Ok(());
        };

        let trail = self.trails.entry(collection).or_default();
        trail.has_candidates |= is_candidate;
        let name = match trail.names.iter().position(|name| *name == namespace) {
            Some(index) => index,
            None => {
                trail.names.push(namespace);
                trail.names.len() - 1
            }
        };

        let Detail::Document(key, record) = detail else {
            return Ok(());
        };
        let step = Step {
            at,
            operation,
            origin,
            record,
            is_candidate,
            name,
            member,
        };
        let sort_key = [&collection.0, key.as_bytes(), &at.0.to_be_bytes()].concat();
        Ok(self.steps.push(sort_key, step.encode()).await?)
    }

    /// Sorts the changes.
    pub fn finish(mut self) -> Histories {
        self.trails.retain(|_, trail| trail.has_candidates);
        Histories {
            renamed: self.renamed,
            trails: self.trails,
            steps: self.steps.finish(),
        }
    }
}

/// The changes of each document.
pub struct Histories {
    /// The collections that were renamed. Their histories are whole only if the journal followed them.
    pub renamed: Followed,
    /// The collections with candidates.
    pub(super) trails: BTreeMap<CollectionUuid, Trail>,
    steps: Sorted,
}

impl Histories {
    /// The collections whose documents are needed, by all names that they had.
    pub fn names(&self) -> Result<Namespaces, RequestError> {
        patterns_for(self.trails.values().flat_map(|trail| &trail.names))
    }

    pub(super) fn read(&self) -> Reader {
        Reader {
            rows: self.steps.read(),
            prefix: None,
            ahead: VecDeque::new(),
        }
    }
}

/// Patterns that match these names. A `*` in a name acts as a wildcard, which harmlessly matches more.
pub(super) fn patterns_for<'a>(names: impl Iterator<Item = &'a Namespace>) -> Result<Namespaces, RequestError> {
    match &Vec::from_iter(names.map(Namespace::to_string).collect::<BTreeSet<_>>())[..] {
        [] => Ok(Namespaces::Nothing),
        names => Namespaces::parse(names).map_err(RequestError::internal),
    }
}

/// Reads histories, by ascending collections and keys.
pub(super) struct Reader {
    rows: Rows,
    /// The collection and the key of the current document.
    prefix: Option<Bytes>,
    /// Its steps that were read ahead.
    ahead: VecDeque<Step>,
}

impl Reader {
    /// Goes to the next document of a collection.
    pub async fn next_document(&mut self, collection: CollectionUuid) -> Result<Option<DocumentKey>, RequestError> {
        self.ahead.clear();
        let previous = self.prefix.take();
        // This skips the rows of earlier collections, and the unread ones of the previous document.
        while let Some(key) = self.rows.peek().await? {
            let prefix = key.slice(..key.len() - TIME_BYTES);
            if prefix[..UUID_BYTES] > collection.0[..] {
                break;
            }
            if prefix.starts_with(&collection.0) && previous.as_ref() != Some(&prefix) {
                let document_key = DocumentKey(prefix.slice(UUID_BYTES..));
                self.prefix = Some(prefix);
                return Ok(Some(document_key));
            }
            self.rows.next().await?;
        }
        Ok(None)
    }

    /// Whether the document has a candidate, or too many changes to tell. If not, it need not be read.
    pub async fn may_be_selected(&mut self) -> Result<bool, RequestError> {
        let mut bytes = 0;
        while let Some(step) = self.read().await? {
            bytes += step.record.weight();
            let is_enough = step.is_candidate || bytes > limits::SPOOL_BLOCK_BYTES;
            self.ahead.push_back(step);
            if is_enough {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The key of the current document, and of the next ones that may be selected. The reader stays where it is.
    pub async fn upcoming(
        &self,
        collection: CollectionUuid,
        current: &DocumentKey,
    ) -> Result<UpcomingKeys, RequestError> {
        let mut scout = Reader {
            rows: self.rows.clone(),
            prefix: self.prefix.clone(),
            ahead: VecDeque::new(),
        };

        let mut keys = UpcomingKeys::default();
        keys.push(current);
        while keys.has_room()
            && let Some(key) = scout.next_document(collection).await?
        {
            if scout.may_be_selected().await? {
                keys.push(&key);
            }
        }
        Ok(keys)
    }

    /// The next step of the current document that is not in `ahead` yet.
    async fn read(&mut self) -> Result<Option<Step>, RequestError> {
        let Some(prefix) = &self.prefix else { return Ok(None) };
        let row = self.rows.next_with(prefix).await?;
        row.map(|(key, value)| Step::decode(&key, value)).transpose()
    }

    /// The next change of the document.
    pub async fn next_step(&mut self) -> Result<Option<Step>, RequestError> {
        match self.ahead.pop_front() {
            None => self.read().await,
            step => Ok(step),
        }
    }

    /// The next changes of the document that became visible together; empty after the last.
    pub async fn next_commit(&mut self) -> Result<Vec<Step>, RequestError> {
        let mut steps = Vec::<Step>::new();
        let mut bytes = 0;
        while let Some(step) = self.next_step().await? {
            if steps.first().is_some_and(|first| first.at != step.at) {
                self.ahead.push_front(step);
                break;
            }
            bytes += step.record.weight();
            check_memory(
                bytes,
                "the changes of one document in one transaction",
                "restore the collection",
            )?;
            steps.push(step);
        }
        Ok(steps)
    }
}
