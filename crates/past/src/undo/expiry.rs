//! Tells which documents a TTL index deletes again after an undo has written them. Pure.

use bson::{Bson, Document};
use headwater_model::Ts;
use headwater_oplog::raw::{self, kind};
use headwater_point::source::PointInTimeCollection;

use crate::whole;

/// The paths of a collection's TTL indexes, each with its lifetime in seconds.
#[derive(Clone, Default)]
pub(super) struct Expiry(Vec<(String, f64)>);

impl Expiry {
    pub fn of(collection: &PointInTimeCollection) -> Expiry {
        let seconds = |spec: &Document| match spec.get("expireAfterSeconds")? {
            Bson::Int32(seconds) => Some(f64::from(*seconds)),
            Bson::Int64(seconds) => Some(*seconds as f64),
            other => other.as_f64(),
        };
        let of_index = |spec: &Document| Some((spec.get_document("key").ok()?.keys().next()?.clone(), seconds(spec)?));
        let clustered = seconds(&collection.options).map(|seconds| ("_id".to_owned(), seconds));
        Expiry(
            collection
                .indexes
                .iter()
                .filter_map(of_index)
                .chain(clustered)
                .collect(),
        )
    }

    /// Whether a document has expired. Arrays of dates and partial filters are ignored.
    pub fn is_due(&self, document: &[u8], now: Ts) -> bool {
        self.0.iter().any(|(path, seconds)| {
            let value = path.split('.').try_fold(whole(document), |parent, name| {
                raw::find(parent.document()?, name).ok()?
            });
            let date = value.filter(|value| value.kind == kind::DATE);
            let date = date.and_then(|date| date.value.try_into().ok()).map(i64::from_le_bytes);
            date.is_some_and(|ms| ms as f64 / 1000.0 + seconds <= f64::from(now.seconds()))
        })
    }
}
