//! Headers of what an agent sends. Each names the replica set, the incarnation and the position in the stream, so that a slice in
//! the wrong place is recognized.

use headwater_model::{CollectionUuid, Incarnation, Optime, ReplicaSetId, Ts};
use serde::{Deserialize, Serialize};

/// Header of a frame of kind `OplogSlice`. Payload: oplog entries, raw BSON back to back, in order.
///
/// Slices are chained: `previous` is the optime of the last entry of the previous slice, `previous_slice` its checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OplogSliceHeader {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The last entry sent before; for the first slice, the optime at which the stream starts.
    #[serde(with = "optime_bson")]
    pub previous: Optime,
    /// Checksum of the previous slice, in hexadecimal; empty for the first slice of an incarnation.
    pub previous_slice: String,
    /// The first entry of this slice.
    #[serde(with = "optime_bson")]
    pub first: Optime,
    /// The last entry of this slice.
    #[serde(with = "optime_bson")]
    pub last: Optime,
    /// Number of entries.
    pub count: u32,
}

/// The `collection` of a slice that packs several whole small collections. No server makes this UUID. Such slices all belong to
/// part 0, and none is marked as the last; [`crate::agent::SyncEnd::small_slices`] says how many of them are valid.
pub const SMALL_COLLECTIONS: CollectionUuid = CollectionUuid([0; 16]);

/// Header of a frame of kind `SyncSlice`. Payload: documents of one collection, raw BSON back to back, in the order of the scan.
/// Frames of the kinds `SyncLeaves` and `SyncLeafList` have the same header, and a part may have slices of both forms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SyncSliceHeader {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The collection.
    pub collection: CollectionUuid,
    /// The part of the collection, from 0. Parts are scanned independently and cover disjoint ranges.
    pub part: u32,
    /// Identifies the boundaries between the parts. The first slice of part 0 settles them for the collection: if the scan is
    /// planned again later, parts of both plans must not be mixed, or documents between them would be missing.
    pub plan: String,
    /// Numbers the slices of a part from 0 without a gap.
    pub number: u32,
    /// Number of documents; 0 only in the last slice of a part, and for [`SMALL_COLLECTIONS`].
    pub count: u32,
    /// Where the scan of this part continues after this slice. Only the agent interprets it.
    pub resume: bson::Document,
    /// Whether the part ends with this slice.
    pub last: bool,
    /// Set if the slice may be sent before its predecessor is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<ScanAttempt>,
}

/// One uninterrupted scan of a part.
///
/// Two attempts divide the documents into slices differently. So a slice that followed the slice of another attempt could claim a
/// position although documents before it are in neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanAttempt {
    /// A random number.
    pub id: i64,
    /// The number of its first slice, which continues at the stored position.
    pub first: u32,
}

/// Header of a frame of kind `Documents`: the answer to one [`crate::agent::FetchRequest`], or a piece of it.
///
/// After a failure all pieces are sent again from the first one. The last one completes the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentsHeader {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The number of the request.
    pub request: u64,
    /// The requested collection.
    pub collection: CollectionUuid,
    /// A majority-committed position that is not before any of the reads. The head must pass it before an image is written.
    #[serde(with = "optime_bson")]
    pub observed: Optime,
    /// Number of documents in this frame.
    pub count: u32,
    /// Whether another frame for the same request follows.
    #[serde(default)]
    pub more: bool,
}

/// How much of one part of a collection's scan is stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartProgress {
    /// The collection.
    pub collection: CollectionUuid,
    /// The part.
    pub part: u32,
    /// The number that the next slice must have.
    pub next_number: u32,
    /// `resume` of the last slice.
    pub resume: bson::Document,
    /// Whether the part is complete.
    pub done: bool,
}

/// Writes an optime into BSON as `{ts: Timestamp, t: int64}`, as the server does.
pub mod optime_bson {
    use super::{Optime, Ts};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Pair {
        ts: bson::Timestamp,
        t: i64,
    }

    /// Writes an optime.
    pub fn serialize<S: Serializer>(value: &Optime, serializer: S) -> Result<S::Ok, S::Error> {
        Pair {
            ts: value.ts.into(),
            t: value.term,
        }
        .serialize(serializer)
    }

    /// Reads an optime.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Optime, D::Error> {
        let pair = Pair::deserialize(deserializer)?;
        Ok(Optime::new(Ts::from(pair.ts), pair.t))
    }
}

/// Splits a payload into its documents. Checks only lengths and terminators; `oplog::validate` checks the rest.
pub fn documents(payload: &[u8]) -> Documents<'_> {
    Documents { rest: payload }
}

/// Iterator of [`documents`]. Ends after the first error.
#[derive(Clone, Debug)]
pub struct Documents<'a> {
    rest: &'a [u8],
}

/// The payload is not a sequence of BSON documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("payload does not divide into BSON documents, {0} bytes before its end")]
pub struct NotDocuments(pub usize);

impl<'a> Iterator for Documents<'a> {
    type Item = Result<&'a [u8], NotDocuments>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }

        let len = self
            .rest
            .first_chunk::<4>()
            .map_or(0, |b| u32::from_le_bytes(*b) as usize);
        // The empty document has 5 bytes: its length and the final zero.
        if len < 5 || len > self.rest.len() || self.rest[len - 1] != 0 {
            let error = NotDocuments(self.rest.len());
            self.rest = &[];
            return Some(Err(error));
        }

        let (document, rest) = self.rest.split_at(len);
        self.rest = rest;
        Some(Ok(document))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_divides_into_its_documents() {
        let two = [&[5, 0, 0, 0, 0][..], &[6, 0, 0, 0, 9, 0][..]].concat();
        assert_eq!(documents(&two).collect::<Result<Vec<_>, _>>().unwrap().len(), 2);
        for wrong in [
            &[5, 0, 0, 0][..],
            &[4, 0, 0, 0],
            &[5, 0, 0, 0, 1],
            &[255, 255, 255, 255, 0],
        ] {
            assert!(documents(wrong).any(|d| d.is_err()), "{wrong:?}");
        }
    }
}
