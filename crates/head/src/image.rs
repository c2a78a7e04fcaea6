//! An image: the complete state of a head at one optime, from which [`crate::Head::open`] continues.
//!
//! An image is small: it says which replica set and optime it is of, and refers to two trees: the catalog, and the
//! entries of open transactions (numbered from 0, as big-endian keys). All else is in blocks, which are flushed before
//! the image exists.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Incarnation, NamespaceFilter, Optime, ReplicaSetId};
use headwater_protocol::slices::optime_bson;
use headwater_store::blocks::Blocks;
use serde::{Deserialize, Serialize};

use crate::catalog::{self, StoredRoot};
use crate::collection::{Amount, Definition, is_capped, stack_is_settled};
use crate::error::HeadError;
use crate::flush::{FlushJob, FlushResult};
use crate::tree::{Cursor, Root, TreeWriter};

const FORMAT: i32 = 1;

/// The manifest of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The last entry whose effects are included.
    pub applied: Optime,
    /// The oldest entry of a transaction that was undecided then, or `applied`. The image holds the entries of these
    /// transactions that it needs; a reader without them must replay the oplog from here.
    pub replay_from: Optime,
    /// Entries up to here were included in the data that the initial sync read.
    pub begin_applying: Optime,
    /// The data are consistent from this optime on: the position of the last fetch of missing documents, or the end of
    /// the scan. `None`: not known; such an image must not be restored.
    pub consistent_from: Option<Optime>,
    /// Version of the source: as `buildInfo` reported it when the initial sync began or, since then, the release that
    /// the feature compatibility requires. After an upgrade from below 5.0 it stays old until the capped collections
    /// are trimmed (see [`crate::Head::trim_capped`]).
    pub source_version: String,
    /// Counts of its content.
    pub totals: Totals,
    /// The tree of collections.
    pub catalog: Option<Root>,
    /// The tree of open transaction entries.
    pub open_transactions: Option<Root>,
    /// The collections that were backed up at that time.
    pub filter: NamespaceFilter,
    /// See [`crate::Head::is_derived`].
    pub derived: BTreeSet<CollectionUuid>,
    /// What the watch for losses remembers of the entries up to here. No restore reads it, and releases before 0.6.0 ignore it.
    pub notes: Option<String>,
    /// Up to which time all collections have had their [turns to erase](headwater_model::erasure), in milliseconds since 1970.
    /// Releases before 0.6.0 ignore it.
    pub erased_until_ms: Option<i64>,
}

/// Counts of an image's content. A collection of several layers adds its running count. Before feature level 3 images had
/// none, and count only its bottom layer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Collections.
    pub collections: u64,
    /// Documents.
    pub documents: u64,
    /// Bytes of BSON.
    pub bytes: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredImage {
    format: i32,
    replica_set: ReplicaSetId,
    incarnation: i64,
    #[serde(with = "optime_bson")]
    applied: Optime,
    #[serde(with = "optime_bson")]
    replay_from: Optime,
    #[serde(with = "optime_bson")]
    begin_applying: Optime,
    consistent: bool,
    #[serde(with = "optime_bson")]
    consistent_from: Optime,
    source_version: String,
    totals: Totals,
    catalog: Option<StoredRoot>,
    open_transactions: Option<StoredRoot>,
    #[serde(default, skip_serializing_if = "NamespaceFilter::is_empty")]
    filter: NamespaceFilter,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    derived: BTreeSet<CollectionUuid>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    notes: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    erased_until_ms: Option<i64>,
}

impl Image {
    /// The image as one BSON document.
    pub fn encode(&self) -> Result<Vec<u8>, HeadError> {
        let stored = StoredImage {
            format: FORMAT,
            replica_set: self.replica_set.clone(),
            incarnation: self.incarnation.0 as i64,
            applied: self.applied,
            replay_from: self.replay_from,
            begin_applying: self.begin_applying,
            consistent: self.consistent_from.is_some(),
            consistent_from: self.consistent_from.unwrap_or(Optime::ZERO),
            source_version: self.source_version.clone(),
            totals: self.totals,
            catalog: self.catalog.as_ref().map(StoredRoot::from),
            open_transactions: self.open_transactions.as_ref().map(StoredRoot::from),
            filter: self.filter.clone(),
            derived: self.derived.clone(),
            notes: self.notes.clone(),
            erased_until_ms: self.erased_until_ms,
        };
        bson::serialize_to_vec(&stored).map_err(|error| HeadError::Image(error.to_string()))
    }

    /// Reads an image.
    pub fn decode(bytes: &[u8]) -> Result<Image, HeadError> {
        let invalid = |error: bson::error::Error| HeadError::Image(error.to_string());
        let document = bson::RawDocument::from_bytes(bytes).map_err(invalid)?;
        match document.get_i32("format") {
            Ok(FORMAT) => {}
            Ok(other) => {
                return Err(HeadError::Image(format!(
                    "it has the unsupported format {other}, from another version of Headwater"
                )));
            }
            Err(_) => return Err(HeadError::Image("it has no format number".to_owned())),
        }

        let stored: StoredImage = bson::deserialize_from_slice(bytes).map_err(invalid)?;
        let root = |stored: Option<StoredRoot>| stored.map(Root::try_from).transpose().map_err(HeadError::Image);
        Ok(Image {
            replica_set: stored.replica_set,
            incarnation: Incarnation(stored.incarnation as u64),
            applied: stored.applied,
            replay_from: stored.replay_from,
            begin_applying: stored.begin_applying,
            consistent_from: stored.consistent.then_some(stored.consistent_from),
            source_version: stored.source_version,
            totals: stored.totals,
            catalog: root(stored.catalog)?,
            open_transactions: root(stored.open_transactions)?,
            filter: stored.filter,
            derived: stored.derived,
            notes: stored.notes,
            erased_until_ms: stored.erased_until_ms,
        })
    }
}

/// An image to write. The job holds no part of the head, so it can run while entries are applied. The image shows the
/// state in which it was begun.
pub struct ImageJob {
    pub(crate) flush: FlushJob,
    /// In the order of UUIDs, without the tables to be flushed.
    pub(crate) definitions: Vec<Definition>,
    pub(crate) open_entries: Vec<Bytes>,
    /// Everything but the totals and the roots, which the job fills in.
    pub(crate) image: Image,
}

impl ImageJob {
    /// Writes layers, catalog and open transactions, and flushes the blocks. Hand the result of the flush to
    /// [`crate::Head::finish_flush`].
    pub async fn run(self, blocks: Arc<dyn Blocks>) -> Result<(Image, FlushResult), HeadError> {
        let ImageJob {
            flush,
            mut definitions,
            open_entries,
            mut image,
        } = self;

        let flushed = flush.run(blocks.clone()).await?;
        for (frozen, layer) in &flushed.layers {
            if let Ok(at) = definitions.binary_search_by_key(&frozen.collection, |definition| definition.uuid) {
                definitions[at].layers.extend(layer.clone());
            }
        }
        for definition in &mut definitions {
            if stack_is_settled(&definition.layers) {
                definition.amount = None;
            }
        }

        image.totals = totals(&definitions);
        image.catalog = catalog::write(&blocks, &definitions).await?;
        image.open_transactions = write_entries(&blocks, &open_entries).await?;
        blocks.flush().await?;
        Ok((image, flushed))
    }
}

pub(crate) fn totals(definitions: &[Definition]) -> Totals {
    definitions.iter().fold(Totals::default(), |totals, definition| {
        let of_bottom = || Amount::of_bottom(&definition.layers, is_capped(&definition.options));
        let amount = definition.amount.unwrap_or_else(of_bottom);
        Totals {
            collections: totals.collections + 1,
            documents: totals.documents + amount.documents,
            bytes: totals.bytes + amount.bytes,
        }
    })
}

async fn write_entries(blocks: &Arc<dyn Blocks>, entries: &[Bytes]) -> Result<Option<Root>, HeadError> {
    let mut writer = TreeWriter::new(blocks.clone());
    for (number, entry) in (0u64..).zip(entries) {
        writer.add(number.to_be_bytes(), entry).await?;
    }
    writer.finish().await
}

/// The entries of open transactions in an image, in the order of the oplog.
pub(crate) async fn read_entries(blocks: &Arc<dyn Blocks>, root: Option<&Root>) -> Result<Vec<Bytes>, HeadError> {
    let mut cursor = Cursor::new(blocks.clone(), root, None);
    let mut entries = Vec::new();
    while let Some((_, entry)) = cursor.next_record().await? {
        entries.push(Bytes::copy_from_slice(&entry));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_model::{BlockId, Ts};

    fn sample() -> Image {
        let at = |n| Optime::new(Ts::new(1_795_343_068, n), 3);
        Image {
            replica_set: "shop/rs0".parse().unwrap(),
            incarnation: Incarnation(2),
            applied: at(9),
            replay_from: at(4),
            begin_applying: at(1),
            consistent_from: Some(at(7)),
            source_version: "6.0.5".into(),
            totals: Totals {
                collections: 1,
                documents: 2,
                bytes: 3,
            },
            catalog: Some(Root {
                id: BlockId([9; 32]),
                level: 0,
                records: 1,
                bytes: 10,
                last: Bytes::from_static(b"last"),
            }),
            open_transactions: None,
            filter: Default::default(),
            derived: BTreeSet::new(),
            notes: None,
            erased_until_ms: None,
        }
    }

    #[test]
    fn an_image_reads_back_what_it_writes() {
        for consistent_from in [None, sample().consistent_from] {
            let image = Image {
                consistent_from,
                ..sample()
            };
            assert_eq!(Image::decode(&image.encode().unwrap()).unwrap(), image);
        }
    }

    #[test]
    fn the_stored_layout_does_not_change() {
        let document: bson::Document = bson::deserialize_from_slice(&sample().encode().unwrap()).unwrap();
        let binary = |bytes: Vec<u8>| bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes,
        };
        let at = |n| bson::doc! { "ts": bson::Timestamp { time: 1_795_343_068, increment: n }, "t": 3i64 };
        let expected = bson::doc! {
            "format": 1, "replicaSet": "shop/rs0", "incarnation": 2i64, "applied": at(9), "replayFrom": at(4),
            "beginApplying": at(1), "consistent": true, "consistentFrom": at(7), "sourceVersion": "6.0.5",
            "totals": { "collections": 1i64, "documents": 2i64, "bytes": 3i64 },
            "catalog": {
                "id": binary(vec![9; 32]), "level": 0, "records": 1i64, "bytes": 10i64,
                "last": binary(b"last".to_vec()),
            },
            "openTransactions": bson::Bson::Null,
        };
        assert_eq!(document, expected);
    }

    #[test]
    fn an_image_of_another_format_or_no_image_is_refused() {
        let mut document: bson::Document = bson::deserialize_from_slice(&sample().encode().unwrap()).unwrap();
        document.insert("format", 2);
        let other = bson::serialize_to_vec(&document).unwrap();
        assert!(Image::decode(&other).unwrap_err().to_string().contains("format 2"));
        document.insert("format", 1);
        document.insert("applied", "yesterday");
        assert!(Image::decode(&bson::serialize_to_vec(&document).unwrap()).is_err());
        assert!(Image::decode(b"").is_err());
        assert!(Image::decode(&[5, 0, 0, 0, 0]).is_err());
    }
}
