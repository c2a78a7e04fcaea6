//! Combining what the layers and tables of a collection hold for one key.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use headwater_model::CollectionUuid;
use headwater_oplog::record::{CappedOrder, Record, ResolvedRecord};

use crate::error::HeadError;
use crate::merge::Value;

/// The values of one key, from oldest to newest, as one record.
pub(crate) fn compose_all(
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

/// The values of one key as one record, down to a whole version or a deletion. Both sources have the newest first, and
/// `in_layers` is read no further than needed.
pub(crate) async fn compose_newest(
    collection: CollectionUuid,
    key: &Bytes,
    in_memory: Vec<Record>,
    in_layers: impl Stream<Item = Result<Option<Bytes>, HeadError>>,
) -> Result<Option<Record>, HeadError> {
    let mut in_memory = in_memory.into_iter();
    let mut in_layers = pin!(in_layers);
    let mut known = None;
    while !matches!(known, Some(Record::Document { .. } | Record::Deleted)) {
        let older = match in_memory.next() {
            Some(record) => record,
            None => match in_layers.next().await.transpose()? {
                None => break,
                Some(None) => continue,
                Some(Some(value)) => decode(collection, &value)?,
            },
        };
        known = Some(match known {
            None => older,
            Some(newer) => compose(collection, key, older, newer)?,
        });
    }
    Ok(known)
}

/// [`Record::compose`]; an error names collection and key.
pub(crate) fn compose(
    collection: CollectionUuid,
    key: &Bytes,
    older: Record,
    newer: Record,
) -> Result<Record, HeadError> {
    Record::compose(older, newer).map_err(|error| HeadError::change(collection, key, error))
}

/// [`Record::resolve`]; an error names collection and key.
pub(crate) fn resolve(collection: CollectionUuid, key: &Bytes, record: Record) -> Result<ResolvedRecord, HeadError> {
    record
        .resolve()
        .map_err(|error| HeadError::change(collection, key, error))
}

/// Decodes a stored value; its documents are slices of it.
pub(crate) fn decode(collection: CollectionUuid, value: &Bytes) -> Result<Record, HeadError> {
    Record::decode_shared(value).map_err(|error| HeadError::Record {
        collection,
        fault: error,
    })
}

fn record_of(collection: CollectionUuid, value: Value<Record>) -> Result<Record, HeadError> {
    match value {
        Value::Stored(bytes) => decode(collection, &bytes),
        Value::Memory(record) => Ok(record),
    }
}

/// The record of a document at the bottom of a stack.
pub(crate) fn bottom_record(doc: Bytes, place: u64, capped: bool) -> Record {
    Record::Document {
        doc,
        place: if capped {
            CappedOrder::Keep(place)
        } else {
            CappedOrder::None
        },
    }
}
