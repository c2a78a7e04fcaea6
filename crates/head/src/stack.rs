//! Combining what the layers and tables of a collection hold for one key.

use bytes::Bytes;
use headwater_model::CollectionUuid;
use headwater_oplog::record::{CappedOrder, Record, ResolvedRecord};

use crate::error::HeadError;
use crate::merge::Value;

/// The values of one key, from oldest to newest, as one record.
pub(crate) fn composed(
    collection: CollectionUuid,
    key: &Bytes,
    oldest: Value<Record>,
    newer: Vec<(usize, Value<Record>)>,
) -> Result<Record, HeadError> {
    let mut record = record_of(collection, oldest)?;
    for (_, value) in newer {
        record = compose(collection, key, record, record_of(collection, value)?)?;
    }
    Ok(record)
}

/// [`Record::compose`]; an error names collection and key.
pub(crate) fn compose(
    collection: CollectionUuid,
    key: &Bytes,
    older: Record,
    newer: Record,
) -> Result<Record, HeadError> {
    Record::compose(older, newer).map_err(|fault| HeadError::change(collection, key, fault))
}

/// [`Record::resolve`]; an error names collection and key.
pub(crate) fn settled(collection: CollectionUuid, key: &Bytes, record: Record) -> Result<ResolvedRecord, HeadError> {
    record
        .resolve()
        .map_err(|fault| HeadError::change(collection, key, fault))
}

/// Decodes a stored value; its documents are slices of it.
pub(crate) fn decoded(collection: CollectionUuid, value: &Bytes) -> Result<Record, HeadError> {
    Record::decode_shared(value).map_err(|fault| HeadError::Record { collection, fault })
}

fn record_of(collection: CollectionUuid, value: Value<Record>) -> Result<Record, HeadError> {
    match value {
        Value::Stored(bytes) => decoded(collection, &bytes),
        Value::Memory(record) => Ok(record),
    }
}

/// The record of a document at the bottom of a stack.
pub(crate) fn bottom(doc: Bytes, place: u64, capped: bool) -> Record {
    Record::Document {
        doc,
        place: if capped {
            CappedOrder::Keep(place)
        } else {
            CappedOrder::None
        },
    }
}
