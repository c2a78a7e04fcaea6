//! Checks that the stored oplog equals the source's, entry for entry, without a gap.

use std::sync::Arc;

use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_protocol::slices::documents;
use headwater_store::layout::prefix;
use headwater_store::objects::Objects;
use headwater_store::oplog_store::OplogStore;

use crate::mongo::{Mongo, set};

/// A stored oplog that differs from the source's.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Broken {
    /// It cannot be read.
    #[error("the chain has no hole: incarnation {incarnation} cannot be read: {detail}")]
    Unreadable {
        /// The incarnation.
        incarnation: Incarnation,
        /// The error.
        detail: String,
    },
    /// An entry differs from the source's.
    #[error("stored entries are the source's: incarnation {incarnation} holds {found} where the source has {wanted}")]
    Other {
        /// The incarnation.
        incarnation: Incarnation,
        /// The stored entry.
        found: String,
        /// The source's entry.
        wanted: String,
    },
}

/// The range of an incarnation that was found correct.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The range begins after this entry…
    pub start: Optime,
    /// …and ends with this one.
    pub tip: Optime,
}

/// Reads the whole stored oplog of `incarnations`, and compares it with the source's.
pub async fn check(
    objects: Arc<dyn Objects>,
    id: &ReplicaSetId,
    incarnations: impl IntoIterator<Item = Incarnation>,
    source: &set::Shared,
) -> Result<Vec<Stored>, Broken> {
    let mut all = Vec::new();
    for incarnation in incarnations {
        let unreadable = |e: &dyn std::fmt::Display| Broken::Unreadable {
            incarnation,
            detail: e.to_string(),
        };
        let opened = OplogStore::open(objects.clone(), &prefix(id), id, incarnation).await;
        let store = Arc::new(opened.map_err(|e| unreadable(&e))?);
        let Some((start, tip)) = store.range() else { continue };
        let mut reader = store.read(start);
        let mut expected = set::lock(source).oplog.count_at(start.ts);
        loop {
            // The oplog between a hold and the point-in-time window may be missing.
            if let Some(end) = store.end_of_gap(reader.position()) {
                reader = store.read(end);
                expected = set::lock(source).oplog.count_at(end.ts);
            }
            let Some(slice) = reader.next().await.map_err(|e| unreadable(&e))? else {
                break;
            };
            for entry in documents(&slice.payload) {
                let entry = entry.map_err(|e| unreadable(&e))?;
                expected += 1;
                compare(&set::lock(source), incarnation, expected, entry)?;
            }
        }
        let end = set::lock(source).oplog.position(expected);
        if end != tip {
            return Err(unreadable(&format!(
                "it is read up to {end}, but says that it ends at {tip}"
            )));
        }
        all.push(Stored {
            incarnation,
            start,
            tip,
        });
    }
    Ok(all)
}

fn compare(source: &Mongo, incarnation: Incarnation, count: usize, entry: &[u8]) -> Result<(), Broken> {
    let wanted = source.oplog.entry(count);
    if wanted.is_some_and(|wanted| wanted.bytes.as_bytes() == entry) {
        return Ok(());
    }
    let text = |bytes: &[u8]| {
        let document = bson::RawDocument::from_bytes(bytes).map_err(|e| e.to_string());
        document.map_or_else(|e| e, |document| format!("{document:?}"))
    };
    Err(Broken::Other {
        incarnation,
        found: text(entry),
        wanted: wanted.map_or("nothing".to_owned(), |wanted| text(wanted.bytes.as_bytes())),
    })
}
