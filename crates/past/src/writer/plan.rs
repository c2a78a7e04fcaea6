//! The writes of an undo or a rewind, in an order that unique indexes accept.
//!
//! A server checks uniqueness after each statement, also in a transaction. So a document is written after the one that gives
//! up its value. Documents that need each other, by a cycle of values or by a selected transaction, are one *unit*.
//!
//! If write B takes the email address that write A gives up, A is the *giver* and B *needs* A. The *level* of a write is the
//! length of its longest chain of needs: 0 for A, and 1 for B. Writes are sorted by level. If A and B swap addresses, they are
//! one unit, whose transaction deletes one document, updates the other, and inserts the first again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use headwater_model::{Namespace, limits};
use headwater_point_in_time::routing::Table;
use headwater_point_in_time::spool::{Rows, Sorted, Spool, put_part, take_part};
use headwater_protocol::error::RequestError;
use headwater_restore::load::batch::{Verb, has_empty_timestamp};
use headwater_store::blocks::Blocks;

use super::graph::Graph;
use super::unique::UniqueIndex;
use crate::dataset::Dataset;

/// The hash of a value in a unique index.
type UniqueValue = u64;

/// How a write changes the values that its document has in unique indexes.
struct UniqueChanges {
    gives: Vec<UniqueValue>,
    takes: Vec<UniqueValue>,
}

/// A collection that is written to.
pub(crate) struct Destination {
    pub name: Namespace,
    pub(super) chunks: Option<Arc<Table>>,
    unique: Vec<UniqueIndex>,
}

impl Destination {
    /// The collection `name`, with the indexes and chunks that the newest state has under `known_as`.
    pub fn new(name: Namespace, present: &Dataset, known_as: Option<&Namespace>) -> Destination {
        let indexes = known_as
            .and_then(|name| present.definition(name))
            .into_iter()
            .flat_map(|found| found.indexes());
        Destination {
            name,
            chunks: known_as.and_then(|name| present.chunks(name)).cloned(),
            unique: indexes.filter_map(|spec| UniqueIndex::of(spec)).collect(),
        }
    }

    /// The shard key of a document, if the collection is sharded.
    pub(super) fn shard_key(&self, document: &[u8]) -> Option<Vec<u8>> {
        self.chunks.as_ref()?.key().of_document(document).ok()
    }
}

/// The change of one document. At least one of its two states exists.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    /// Unique within a plan.
    pub number: u64,
    /// The index of its [`Destination`].
    pub destination: usize,
    /// The document as it was seen last.
    pub present: Option<Bytes>,
    pub wanted: Option<Bytes>,
}

impl Write {
    /// Either state, for its `_id`.
    pub fn document(&self) -> &[u8] {
        self.present.as_deref().or(self.wanted.as_deref()).unwrap_or_default()
    }

    pub(super) fn verb(&self) -> Verb {
        match (&self.present, &self.wanted) {
            (_, None) => Verb::Delete,
            (None, _) => Verb::Insert,
            _ => Verb::Update,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.present.iter().chain(&self.wanted).map(Bytes::len).sum()
    }

    pub(super) fn shard<'a>(&self, destinations: &'a [Destination]) -> Option<&'a str> {
        destinations[self.destination]
            .chunks
            .as_ref()?
            .owner(self.document())
            .ok()?
    }

    fn unique_changes(&self, destinations: &[Destination]) -> UniqueChanges {
        let mut gives = Vec::new();
        let mut takes = Vec::new();
        for (number, index) in destinations[self.destination].unique.iter().enumerate() {
            let values = |document| index.values((self.destination, number), document);
            let [old, new] =
                [&self.present, &self.wanted].map(|state| state.as_deref().map(values).unwrap_or_default());
            gives.extend(old.difference(&new));
            takes.extend(new.difference(&old));
        }
        UniqueChanges { gives, takes }
    }

    /// Whether it is an update that needs no other write before it, in an unsharded collection, where `_id` alone finds
    /// the document.
    pub(super) fn is_plain_update(&self, destinations: &[Destination]) -> bool {
        self.verb() == Verb::Update
            && destinations[self.destination].chunks.is_none()
            && self.unique_changes(destinations).takes.is_empty()
    }

    /// Its sort key as a unit of its own. Neighbours then share a shard and a command.
    fn key(&self, level: u64, destinations: &[Destination]) -> Vec<u8> {
        let mut key = level.to_be_bytes().to_vec();
        key.push(self.verb() as u8);
        put_part(&mut key, self.shard(destinations).unwrap_or_default().as_bytes());
        key.put_u64(self.number);
        key
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes() + 24);
        out.put_u64(self.number);
        out.put_u64(self.destination as u64);
        for state in [&self.present, &self.wanted] {
            put_part(&mut out, state.as_deref().unwrap_or_default());
        }
        out
    }

    pub fn decode(mut bytes: Bytes) -> Write {
        let number = bytes.get_u64();
        let destination = bytes.get_u64() as usize;
        let mut state = || Some(take_part(&mut bytes)).filter(|document| !document.is_empty());
        Write {
            number,
            destination,
            present: state(),
            wanted: state(),
        }
    }
}

/// Collects writes.
pub(crate) struct Planner {
    scratch: Arc<dyn Blocks>,
    destinations: Vec<Destination>,
    writes: Spool,
    /// The number of the write that gives up each unique value.
    givers: BTreeMap<UniqueValue, u64>,
}

/// Writes in their order. They are in the scratch store, so a groom cannot take anything away from a writer.
pub struct Writes {
    pub(super) scratch: Arc<dyn Blocks>,
    pub(super) destinations: Vec<Destination>,
    /// The encoded writes. Those of one unit share their key; most units have a single write.
    pub(super) units: Sorted,
    /// What the user should know about the order.
    pub remarks: Vec<String>,
}

impl Planner {
    pub fn new(scratch: &Arc<dyn Blocks>) -> Planner {
        Planner {
            scratch: scratch.clone(),
            destinations: Vec::new(),
            writes: Spool::new(scratch),
            givers: BTreeMap::new(),
        }
    }

    /// Adds a collection, and returns its index.
    pub fn add_destination(&mut self, destination: Destination) -> usize {
        self.destinations.push(destination);
        self.destinations.len() - 1
    }

    /// The collection of a write.
    pub fn name(&self, write: &Write) -> &Namespace {
        &self.destinations[write.destination].name
    }

    pub async fn add(&mut self, write: &Write) -> Result<(), RequestError> {
        // The limit bounds the memory. Beyond it, a write may come before its giver. The server then rejects it, and
        // `Writes::carry_out` tries it again in the next round.
        if self.givers.len() < limits::WRITE_DEPENDENCIES_MAX {
            let gives = write.unique_changes(&self.destinations).gives;
            self.givers.extend(gives.into_iter().map(|value| (value, write.number)));
        }
        let key = write.key(0, &self.destinations);
        Ok(self.writes.push(key, write.encode()).await?)
    }

    /// Orders the writes. `needs` ties those that belong into one transaction.
    pub async fn finish(self, mut needs: Graph) -> Result<Writes, RequestError> {
        let Planner {
            scratch,
            destinations,
            writes,
            givers,
        } = self;
        let mut writes = Writes {
            scratch,
            destinations,
            units: writes.finish(),
            remarks: Vec::new(),
        };

        let mut rows = writes.units.read();
        while !givers.is_empty()
            && let Some((_, row)) = rows.next().await?
        {
            let write = Write::decode(row);
            let takes = write.unique_changes(&writes.destinations).takes;
            for giver in takes.iter().filter_map(|value| givers.get(value)) {
                needs.add(write.number, *giver);
            }
        }

        if needs.edges() > 0 {
            writes.units = writes.sort_into_units(needs).await?;
            writes.remarks = writes.warnings().await?;
        }
        Ok(writes)
    }
}

impl Writes {
    /// Shows each write in its order: the collection, the document as the plan saw it, and as it will be.
    pub async fn for_each(
        &self,
        mut visit: impl FnMut(&Namespace, Option<Bytes>, Option<Bytes>),
    ) -> Result<(), RequestError> {
        let mut rows = self.units.read();
        while let Some((_, row)) = rows.next().await? {
            let write = Write::decode(row);
            visit(&self.destinations[write.destination].name, write.present, write.wanted);
        }
        Ok(())
    }

    /// Sorts the writes by their level in `needs`, and gives those of one unit the same key.
    async fn sort_into_units(&self, needs: Graph) -> Result<Sorted, RequestError> {
        let mut levels_and_units = BTreeMap::new();
        for (level, members) in needs.components() {
            // The number of its second member identifies a unit. A single write has none, and keeps a key of its own.
            let unit = members.get(1).copied();
            levels_and_units.extend(members.into_iter().map(|member| (member, (level, unit))));
        }

        let mut rows = self.units.read();
        let mut units = Spool::new(&self.scratch);
        while let Some((_, row)) = rows.next().await? {
            let write = Write::decode(row.clone());
            let key = match levels_and_units.get(&write.number).copied().unwrap_or_default() {
                (level, None) => write.key(level, &self.destinations),
                // `u64::MAX` stands where a single write has its verb, so a unit sorts after the single writes of its level.
                (level, Some(unit)) => [level, u64::MAX, unit].map(u64::to_be_bytes).concat(),
            };
            units.push(key, row.to_vec()).await?;
        }
        Ok(units.finish())
    }

    async fn warnings(&self) -> Result<Vec<String>, RequestError> {
        let mut rows = self.units.read();
        let mut remarks = BTreeSet::new();
        let mut previous = Bytes::new();
        while let Some(Unit { key, writes, .. }) = Unit::read(&mut rows).await? {
            if key == previous {
                remarks.insert(
                    "documents that belong together are too many for one transaction, and are written in several",
                );
            }
            // `sequence` adds a deletion for each cycle.
            let has_cycle = writes.len() < sequence(writes, &self.destinations).len();
            if has_cycle {
                remarks.insert(
                    "unique values move in a cycle, so a transaction deletes a document and inserts it again; change streams \
                     show that deletion",
                );
            }
            previous = key;
        }
        Ok(remarks.into_iter().map(str::to_owned).collect())
    }
}

/// Writes that happen together or not at all.
pub(super) struct Unit {
    pub key: Bytes,
    pub writes: Vec<Write>,
    pub tried: Tried,
}

/// What came of an insert without a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tried {
    /// No such insert has failed.
    Never,
    Rejected,
    /// The reply does not tell.
    Unknown,
}

impl Unit {
    /// Its document, if that can be inserted without a transaction: the index on `_id` is then the compare-and-set.
    pub fn plain_insert(&self, destinations: &[Destination]) -> Option<&Bytes> {
        let [write] = &self.writes[..] else { return None };
        let is_plain = self.tried == Tried::Never
            && write.verb() == Verb::Insert
            && destinations[write.destination].chunks.is_none();
        if !is_plain {
            return None;
        }
        // The server may fill in an empty timestamp, which a second statement must then set back.
        write.wanted.as_ref().filter(|wanted| !has_empty_timestamp(wanted))
    }

    /// The next unit, or as much of it as fits into a transaction.
    pub async fn read(rows: &mut Rows) -> Result<Option<Unit>, RequestError> {
        let Some(key) = rows.peek().await?.cloned() else {
            return Ok(None);
        };

        let mut writes = Vec::new();
        let mut bytes = 0;
        while writes.len() < limits::WRITE_UNIT_DOCUMENTS
            && bytes < limits::WRITE_UNIT_BYTES
            && let Some((_, row)) = rows.next_with(&key).await?
        {
            bytes += row.len();
            writes.push(Write::decode(row));
        }
        let tried = Tried::Never;
        Ok(Some(Unit { key, writes, tried }))
    }
}

/// Orders the writes of one transaction. One member of each cycle is deleted first, and inserted when its turn comes.
pub(super) fn sequence(mut writes: Vec<Write>, destinations: &[Destination]) -> Vec<Write> {
    // The nodes of the graph are the indexes of the writes.
    let changes = Vec::from_iter(writes.iter().map(|write| write.unique_changes(destinations)));
    let mut givers = BTreeMap::<UniqueValue, u64>::new();
    for (node, change) in (0u64..).zip(&changes) {
        givers.extend(change.gives.iter().map(|value| (*value, node)));
    }

    let mut needs = Graph::default();
    for (node, change) in (0u64..).zip(&changes) {
        for giver in change.takes.iter().filter_map(|value| givers.get(value)) {
            needs.add(node, *giver);
        }
    }

    let mut freed = BTreeSet::new();
    let mut ordered = Vec::new();
    for node in needs.reach(0..writes.len() as u64, &mut BTreeSet::new()) {
        // A giver that is not written yet is part of a cycle. Deleting it frees its values, and makes its own write an insert.
        for giver in needs.needs(node) {
            if !freed.insert(giver) {
                continue;
            }
            let giver = &mut writes[giver as usize];
            ordered.push(Write {
                present: giver.present.take(),
                wanted: None,
                ..*giver
            });
        }
        freed.insert(node);
        ordered.push(writes[node as usize].clone());
    }
    ordered
}
