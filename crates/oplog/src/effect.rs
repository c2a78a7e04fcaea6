//! What an oplog entry does to the data, with collections as UUIDs and documents as keys.

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};

use crate::collection::SeriesForm;
use crate::key::DocumentKey;
use crate::record::Change;

/// One change of the data. Its bytes are slices of the oplog entry and keep the entry's buffer alive, so copy what you keep.
///
/// Ignore changes of documents in an unknown collection: it was dropped later, or never was part of the backup.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// The document exists with exactly these bytes; one with the same key is replaced.
    Put {
        /// The collection.
        collection: CollectionUuid,
        /// The name that the entry has for it, for reports only: it may be out of date.
        named: Bytes,
        /// The key of the document's `_id`.
        key: DocumentKey,
        /// The whole document.
        doc: Bytes,
        /// Whether it becomes the last document of a capped collection, because the source had none with this key. The copy
        /// may still have an old one: the source removed it without logging that, or a scan read it after this entry.
        /// Otherwise the document keeps the place of the old one.
        moves_to_capped_end: bool,
        /// Whether the source inserted it, so that there is one document more.
        inserted: bool,
    },
    /// The document is changed. The receiver must set [`Change::place`].
    Change {
        /// The collection.
        collection: CollectionUuid,
        /// The name that the entry has for it, for reports only.
        named: Bytes,
        /// The document.
        key: DocumentKey,
        /// The change.
        change: Change,
    },
    /// The document is deleted. It is not an error if it does not exist.
    Delete {
        /// The collection.
        collection: CollectionUuid,
        /// The name that the entry has for it, for reports only.
        named: Bytes,
        /// The document.
        key: DocumentKey,
    },
    /// A collection is created. If its UUID is known, ignore this. Two collections may have the same name for a while,
    /// until the head is consistent.
    Create {
        /// Its UUID.
        collection: CollectionUuid,
        /// Its name.
        namespace: Namespace,
        /// Its options, as in the reply of `listCollections`.
        options: Bytes,
        /// The spec of the `_id` index, if the entry has one; see [`crate::collection::initial_indexes`].
        id_index: Option<Bytes>,
    },
    /// The collection is dropped, if it was known.
    Drop {
        /// The collection.
        collection: CollectionUuid,
    },
    /// The collection has a new name. Drop `drop_target` first, even if `collection` is not known.
    Rename {
        /// The collection.
        collection: CollectionUuid,
        /// Its new name.
        to: Namespace,
        /// The collection that had the name.
        drop_target: Option<CollectionUuid>,
        /// Whether the option `temp` stays; see [`crate::collection::renamed`].
        stay_temp: bool,
    },
    /// A time-series collection gets another form, because the source's feature compatibility version changes. Its
    /// name, its options and its view change in one step: see [`crate::collection::convert_series`].
    ConvertSeries {
        /// The collection with the buckets.
        collection: CollectionUuid,
        /// The name by which users know the series, before and after.
        series: Namespace,
        /// The new form.
        form: SeriesForm,
    },
    /// Indexes are finished. If a name is taken, its old spec stays. See [`crate::collection::add_indexes`].
    CreateIndexes {
        /// The collection.
        collection: CollectionUuid,
        /// The specs, without `ns`.
        specs: Vec<Bytes>,
    },
    /// An index is dropped. See [`crate::collection::drop_index`].
    DropIndex {
        /// The collection.
        collection: CollectionUuid,
        /// The index's name.
        name: Bytes,
    },
    /// Options or indexes change. `body` is the whole command, for [`crate::collection::apply_coll_mod`].
    CollMod {
        /// The collection.
        collection: CollectionUuid,
        /// The command.
        body: Bytes,
    },
    /// A document changed, and the agent left the change out. A copy of the collection is no longer valid.
    Omitted {
        /// Whether the change was an insert.
        inserted: bool,
        /// The collection.
        collection: CollectionUuid,
    },
    /// All documents are deleted; options and indexes stay (`emptycapped`).
    Clear {
        /// The collection.
        collection: CollectionUuid,
    },
}
