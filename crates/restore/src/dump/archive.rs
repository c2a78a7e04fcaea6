//! The parts of the archive format that writer and parser share. MongoDB describes it in
//! <https://github.com/mongodb/mongo-tools/blob/2636b4a2ee7cac45ea9eed3c81d8dc23b5f8604f/common/archive/spec.md>. That page does
//! not mention:
//!
//! - Each namespace of the prelude also has a field `type`: `collection`, `view` or `timeseries`. Old tools leave it empty.
//! - The documents of a time-series collection have the name of its buckets.
//! - The checksum is CRC-64/XZ over all documents of a namespace.
//! - mongorestore rejects documents over 16 MiB, unknown fields in headers, and a namespace without its end.

use crc_fast::CrcAlgorithm;
use headwater_model::Namespace;
use headwater_point_in_time::naming::{BUCKETS, Item, Kind};

/// The first four bytes of an archive, as a little-endian number.
pub(super) const MAGIC: u32 = 0x8199_e26d;
/// Ends the prelude and every segment; no BSON document has this length.
pub(super) const TERMINATOR: [u8; 4] = [0xff; 4];
/// The format version that every tool writes.
pub(super) const FORMAT: &str = "0.1";

/// The checksum over all document bytes of a namespace.
pub(super) const CRC: CrcAlgorithm = CrcAlgorithm::Crc64Xz;

/// The type of a namespace in the prelude.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryType {
    /// Its documents have its own name.
    Collection,
    /// It has no documents.
    View,
    /// Its documents have the name of its buckets.
    TimeSeries,
}

impl EntryType {
    pub(super) fn of(item: &Item) -> Self {
        match item.kind {
            Kind::View(_) => EntryType::View,
            Kind::TimeSeries => EntryType::TimeSeries,
            _ => EntryType::Collection,
        }
    }

    /// The text in the prelude.
    pub fn text(self) -> &'static str {
        match self {
            EntryType::Collection => "collection",
            EntryType::View => "view",
            EntryType::TimeSeries => "timeseries",
        }
    }

    /// Reads the text in the prelude. Old tools, which know no types, leave it empty.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "collection" => Some(EntryType::Collection),
            "view" => Some(EntryType::View),
            "timeseries" => Some(EntryType::TimeSeries),
            _ => None,
        }
    }
}

/// One namespace of a prelude.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name that users see.
    pub namespace: Namespace,
    /// The text of its metadata file; empty if it has none.
    pub metadata: String,
    /// Its type.
    pub kind: EntryType,
}

impl Entry {
    /// The name under which its documents are in the archive.
    pub fn data_name(&self) -> Namespace {
        match self.kind {
            EntryType::TimeSeries => Namespace::new(&self.namespace.db, format!("{BUCKETS}{}", self.namespace.coll)),
            _ => self.namespace.clone(),
        }
    }
}
