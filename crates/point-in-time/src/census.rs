//! Compares the number of documents that a restore has sent with the number that the backup has.
//!
//! A digest of what was sent cannot reveal a reader that skips documents. The head counts them from its tree and its changes
//! instead, without the readers, the merge of shards or the rules. Those only report how many they have left out on purpose.

use crate::source::{PointInTimeCollection, Rows, Source, SourceError};

/// What a comparison has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Census {
    /// Each document of the backup was sent, or left out on purpose.
    Complete,
    /// No exact count exists.
    Uncounted,
}

/// Compares a collection of which `sent` documents were sent. `passed_over` is [`Rows::passed_over`] of a reader that went from
/// its first document to its end.
pub async fn compare(
    source: &dyn Source,
    collection: &PointInTimeCollection,
    sent: u64,
    passed_over: Option<u64>,
) -> Result<Census, SourceError> {
    let stored = source.stored_count(collection.uuid).await?;
    let (Some(stored), Some(passed_over)) = (stored, passed_over) else {
        return Ok(Census::Uncounted);
    };

    let expected = stored.saturating_sub(passed_over);
    if sent == expected {
        return Ok(Census::Complete);
    }
    Err(SourceError::Miscounted {
        namespace: collection.namespace.clone(),
        sent,
        expected,
    })
}

/// Compares a collection that several attempts have sent. Nobody knows what the earlier ones have left out on purpose, so it is
/// read again unless all its documents were sent.
pub async fn compare_resumed(
    source: &dyn Source,
    collection: &PointInTimeCollection,
    sent: u64,
) -> Result<Census, SourceError> {
    match source.stored_count(collection.uuid).await? {
        None => return Ok(Census::Uncounted),
        Some(stored) if stored == sent => return Ok(Census::Complete),
        Some(_) => {}
    }

    let mut rows: Box<dyn Rows> = source.rows(collection.uuid, None).await?;
    while !rows.next_batch().await?.is_empty() {}
    compare(source, collection, sent, rows.passed_over()).await
}

/// The sum of two numbers of documents, if both are known.
pub(crate) fn add(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one? + other?)
}
