//! A collection in the head: its name, options and indexes, and the stack that holds its documents.
//!
//! The stack from bottom to top: layers (trees of records), frozen tables (waiting to be flushed), the active table.
//! Higher ones are newer.
//!
//! A capped collection also keeps the order in which its documents were inserted. A document's *place* is its number in
//! that order.
//!
//! The exact number of documents needs a merge of the stack, so there are cheaper counts for different purposes:
//!
//! * [`Collection::documents`] reads the root of the bottom layer, and is exact if there is nothing above that.
//! * `running_amount` follows the oplog, and images store it. It is unknown after a change that cannot be counted.
//! * `estimated_documents` follows the oplog too, but is never unknown. It shows mass deletions; see [`crate::live`].
//! * `tally` takes the place of the tables in a head that was opened without the documents of this collection.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocument;
use bytes::Bytes;
use headwater_model::{BlockId, CollectionUuid, Namespace};
use headwater_oplog::collection::{is_temporary, shows_mixed_schema};
use headwater_oplog::diff::DiffError;
use headwater_oplog::raw;
use headwater_oplog::record::Record;
use headwater_protocol::agent::CollectionMeta;

use crate::compact::CompactionMemo;
use crate::live::is_users;
use crate::memtable::Table;
use crate::tree::Root;

/// A tree of records of one collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The tree.
    pub root: Root,
    /// Whether all its records are whole documents, as in a bottom layer. A stack is *settled* if it is one plain
    /// layer, or empty.
    pub plain: bool,
}

/// A collection in the head.
#[derive(Debug)]
pub struct Collection {
    uuid: CollectionUuid,
    pub(crate) namespace: Namespace,
    pub(crate) options: Bytes,
    pub(crate) indexes: Vec<Bytes>,
    /// Whether a `collMod` has marked it; see [`Collection::has_mixed_schema`].
    pub(crate) mixed_schema: bool,
    /// See [`Collection::is_partial`].
    pub(crate) is_partial: bool,
    /// The inserts that the agent has left out since the head was opened.
    pub(crate) omitted_inserts: u64,
    capped: bool,
    /// In a capped collection, the place of the next new document.
    pub(crate) next_place: u64,
    pub(crate) layers: Vec<Layer>,
    pub(crate) frozen: Vec<Arc<Table>>,
    pub(crate) active: Table,
    /// Set if the documents are only counted: the changes since the head was opened.
    pub(crate) tally: Option<Tally>,
    /// About how many documents it has, counted from the oplog.
    pub(crate) estimated_documents: u64,
    /// The running count of its documents and bytes, kept from the oplog; `None` after a change whose effect on that is not
    /// known. See [`Collection::amount`].
    pub(crate) running_amount: Option<Amount>,
    /// Whether its documents count in [`crate::live::Live`], the totals in which a sudden loss shows.
    pub(crate) is_live: bool,
    /// Unique within the head, and renewed when the collection is cleared. The result of a job for another generation
    /// is dropped.
    pub(crate) generation: u64,
    /// Copies of a capped collection from the moments at which its source was upgraded to a version that logs evictions. They
    /// show which documents the source had silently evicted before; see [`crate::Head::trim_capped`].
    pub(crate) untrimmed_states: Vec<Collection>,
    /// What the last compaction found, so that the next does not repeat its work.
    pub(crate) compaction_memo: CompactionMemo,
    /// Whether its turn to erase has come, and no compaction has taken that yet.
    pub(crate) has_erasure_turn: bool,
    /// How many layers it had when it was opened or last cleared. A replay compacts only the layers above these, so that
    /// it does not copy the image into its scratch space.
    pub(crate) inherited_layers: usize,
    /// Lost subtrees that scans and lookups treat as empty, while a repair reads their ranges from the source again. If an update
    /// then cannot be applied, its document counts as absent. Set only during [`crate::Head::as_if_without`].
    pub(crate) lost_subtrees: Option<Arc<BTreeSet<BlockId>>>,
}

/// How many documents a collection has, and about how many bytes of BSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// Documents.
    pub documents: u64,
    /// Bytes.
    pub bytes: u64,
}

impl Amount {
    /// The amount in the bottom layer, which is all of a settled stack.
    pub(crate) fn of_bottom(layers: &[Layer], capped: bool) -> Amount {
        let (documents, bytes) = layers
            .first()
            .map_or((0, 0), |layer| (layer.root.records, layer.root.bytes));
        Amount {
            documents,
            bytes: document_bytes(documents, bytes, capped),
        }
    }

    /// After the insert of a document of this length.
    pub(crate) fn plus(self, bytes: usize) -> Amount {
        Amount {
            documents: self.documents + 1,
            bytes: self.bytes + bytes as u64,
        }
    }

    /// After a deletion. The size of that document is not known without reading it, so the average is used.
    pub(crate) fn minus_one(self) -> Amount {
        Amount {
            documents: self.documents.saturating_sub(1),
            bytes: self.bytes - self.bytes / self.documents.max(1),
        }
    }
}

/// The sum of changes to documents that are only counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// The change in the number of documents.
    pub documents: i64,
    /// Bytes of the documents that were written.
    pub written_bytes: u64,
    /// The number of documents that were written.
    pub written_documents: u64,
    /// Whether the source may have removed documents of a capped collection before it began to log that.
    pub may_have_unlogged_evictions: bool,
}

/// A collection's definition and layers, without what is in memory.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// Its UUID.
    pub uuid: CollectionUuid,
    /// Its name.
    pub namespace: Namespace,
    /// Its options, one BSON document.
    pub options: Bytes,
    /// Its indexes, one BSON document each.
    pub indexes: Vec<Bytes>,
    /// Whether a `collMod` has marked it; see [`Collection::has_mixed_schema`].
    pub mixed_schema: bool,
    /// In a capped collection, the place of the next new document.
    pub next_place: u64,
    /// Its layers, bottom first.
    pub layers: Vec<Layer>,
    /// What the layers hold, if that is known. Only a stack that is not settled needs it.
    pub amount: Option<Amount>,
    /// See [`Collection::is_partial`]. Its layers are then those of an unfinished copy.
    pub is_partial: bool,
}

impl Definition {
    /// A collection as the source lists it, without documents.
    pub(crate) fn empty(meta: &CollectionMeta) -> Definition {
        let raw = |document: &bson::RawDocumentBuf| Bytes::copy_from_slice(document.as_bytes());
        Definition {
            uuid: meta.uuid,
            namespace: Namespace::new(&meta.db, &meta.name),
            options: raw(&meta.options),
            indexes: meta.indexes.iter().map(raw).collect(),
            mixed_schema: false,
            next_place: 0,
            layers: Vec::new(),
            amount: None,
            is_partial: false,
        }
    }
}

impl Collection {
    pub(crate) fn new(definition: Definition, generation: u64) -> Self {
        let Definition {
            uuid,
            namespace,
            options,
            indexes,
            mixed_schema,
            next_place,
            layers,
            amount,
            is_partial,
        } = definition;
        Collection {
            capped: is_capped(&options),
            estimated_documents: amount.map_or_else(
                || layers.iter().map(|layer| layer.root.records).sum(),
                |known| known.documents,
            ),
            running_amount: amount,
            is_partial,
            omitted_inserts: 0,
            is_live: false,
            uuid,
            namespace,
            options,
            indexes,
            mixed_schema,
            next_place,
            inherited_layers: layers.len(),
            layers,
            frozen: Vec::new(),
            active: Table::default(),
            tally: None,
            generation,
            untrimmed_states: Vec::new(),
            lost_subtrees: None,
            compaction_memo: CompactionMemo::default(),
            has_erasure_turn: false,
        }
    }

    pub(crate) fn definition(&self) -> Definition {
        Definition {
            uuid: self.uuid,
            namespace: self.namespace.clone(),
            options: self.options.clone(),
            indexes: self.indexes.clone(),
            mixed_schema: self.mixed_schema,
            next_place: self.next_place,
            layers: self.layers.clone(),
            amount: self.amount(),
            is_partial: self.is_partial,
        }
    }

    /// Its UUID.
    pub fn uuid(&self) -> CollectionUuid {
        self.uuid
    }

    /// Its name. During an initial sync two collections may have the same name for a while.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Its options, one BSON document, as in the reply of `listCollections`.
    pub fn options(&self) -> &Bytes {
        &self.options
    }

    /// Its indexes, one BSON document each, as in the reply of `listIndexes`.
    pub fn indexes(&self) -> &[Bytes] {
        &self.indexes
    }

    /// Whether its source has marked it as a time series whose buckets may have values of different types in one field.
    /// Servers reject such buckets unless their collection has this mark too
    /// (`collMod` with `timeseriesBucketsMayHaveMixedSchemaData`).
    pub fn has_mixed_schema(&self) -> bool {
        self.mixed_schema || RawDocument::from_bytes(&self.options).is_ok_and(shows_mixed_schema)
    }

    /// Whether the backup lacks its documents: the filter leaves it out, or did so and it is not copied yet. It cannot be read.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Whether its documents are kept. Otherwise they are only counted, and cannot be read.
    pub fn keeps_documents(&self) -> bool {
        self.tally.is_none()
    }

    /// Whether it is capped. The order of its documents is then part of the data.
    pub fn is_capped(&self) -> bool {
        self.capped
    }

    /// Whether users made it. The server makes temporary ones itself, as for `$out` before it replaces another
    /// collection.
    pub(crate) fn is_user_collection(&self) -> bool {
        is_users(&self.namespace) && !is_temporary(&self.options).unwrap_or(false)
    }

    /// Whether it is one plain layer. Only then are [`Collection::documents`] and [`Collection::bytes`] exact.
    pub fn is_settled(&self) -> bool {
        self.frozen.is_empty() && self.active.is_empty() && stack_is_settled(&self.layers)
    }

    /// Whether it must be compacted so that deleted data leaves. One plain layer has none.
    pub(crate) fn awaits_erasure(&self) -> bool {
        self.has_erasure_turn && !stack_is_settled(&self.layers)
    }

    /// Documents in the bottom layer.
    pub fn documents(&self) -> u64 {
        self.layers.first().map_or(0, |layer| layer.root.records)
    }

    /// Bytes of BSON in the bottom layer.
    pub fn bytes(&self) -> u64 {
        Amount::of_bottom(&self.layers, self.capped).bytes
    }

    /// What it holds, if that is known without reading a document. It is exact whenever the collection is settled, so an error
    /// of the running count does not last.
    pub(crate) fn amount(&self) -> Option<Amount> {
        if self.is_settled() {
            Some(Amount::of_bottom(&self.layers, self.capped))
        } else {
            self.running_amount
        }
    }

    /// Its layers, bottom first.
    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }

    /// Adds a record of a document. `running` is the collection's amount with it, if that is known. Returns by how many bytes the
    /// memory grew.
    pub(crate) fn put(&mut self, key: Bytes, record: Record, running: Option<Amount>) -> Result<isize, DiffError> {
        self.running_amount = running;
        let before = self.active.bytes();
        self.active.put(key, record)?;
        let grown = self.active.bytes() as isize - before as isize;

        if self.active.is_oversized() {
            self.freeze();
        }
        Ok(grown)
    }

    /// Its tables, oldest first.
    pub(crate) fn tables(&self) -> impl DoubleEndedIterator<Item = &Table> {
        self.frozen.iter().map(Arc::as_ref).chain([&self.active])
    }

    /// About how many bytes of memory its tables take.
    pub(crate) fn memory(&self) -> usize {
        self.tables().map(Table::bytes).sum()
    }

    /// Freezes the active table and starts a new one.
    pub(crate) fn freeze(&mut self) {
        if !self.active.is_empty() {
            self.frozen.push(Arc::new(std::mem::take(&mut self.active)));
        }
    }

    /// Saves a copy of a capped collection in `untrimmed_states`, before further entries hide which documents the
    /// source has evicted.
    pub(crate) fn save_untrimmed_state(&mut self) {
        if let Some(tally) = &mut self.tally {
            tally.may_have_unlogged_evictions = true;
            return;
        }

        self.freeze();
        let mut copy = Collection::new(self.definition(), self.generation);
        copy.frozen.clone_from(&self.frozen);
        self.untrimmed_states.push(copy);
    }

    /// Removes all documents. The running amount needs no reset, since an empty collection is settled. `next_place` stays,
    /// since only the order of places matters. The caller decides whether the collection is partial.
    pub(crate) fn clear(&mut self, generation: u64) {
        self.untrimmed_states.clear();
        self.layers.clear();
        self.frozen.clear();
        self.active = Table::default();
        self.tally = self.tally.map(|_| Tally::default());
        self.estimated_documents = 0;
        self.generation = generation;
        self.compaction_memo = CompactionMemo::default();
        self.inherited_layers = 0;
    }

    /// The place of a new document in natural order.
    pub(crate) fn take_place(&mut self) -> headwater_oplog::record::CappedOrder {
        if !self.capped {
            return headwater_oplog::record::CappedOrder::None;
        }
        self.next_place += 1;
        headwater_oplog::record::CappedOrder::Keep(self.next_place - 1)
    }
}

/// Whether a stack of layers can be read without merging.
pub(crate) fn stack_is_settled(layers: &[Layer]) -> bool {
    match layers {
        [] => true,
        [only] => only.plain,
        _ => false,
    }
}

/// Bytes of BSON in whole documents: their values without the type byte, and without the 8 bytes of the place if
/// capped.
pub(crate) fn document_bytes(records: u64, bytes: u64, capped: bool) -> u64 {
    let added = if capped { 9 } else { 1 };
    bytes.saturating_sub(records * added)
}

/// Whether the options include `capped: true`.
pub(crate) fn is_capped(options: &[u8]) -> bool {
    raw::find(options, "capped")
        .ok()
        .flatten()
        .is_some_and(|element| element.is_true())
}
