//! Chooses how the leaves of one collection are compressed: by columns, or each as a whole.

use bytes::Bytes;

use crate::node::Node;
use crate::stored::ColumnPacker;
use crate::{columns, stored};

/// One leaf in so many is compressed both by columns and as a whole, which costs half a per cent. The following ones get the
/// way that was better.
const TRIAL_EVERY: u64 = 256;
/// The number of the leaf with the first trial. It waits for some leaves, so that small collections never pay for one.
const FIRST_TRIAL: u64 = 8;

/// Compresses the leaves of one collection that is not capped.
pub struct LeafCompressor {
    written: u64,
    by_columns: bool,
    columns: ColumnPacker,
}

impl Default for LeafCompressor {
    fn default() -> Self {
        LeafCompressor {
            written: 0,
            by_columns: true,
            columns: ColumnPacker::default(),
        }
    }
}

impl LeafCompressor {
    /// Compresses any block for a pack. Columns are used only after they were decoded to the same bytes.
    pub fn compress_verified(&mut self, raw: &Bytes) -> Bytes {
        let Ok(Node::Leaf(leaf)) = Node::decode(raw.clone(), 0) else {
            return stored::pack(raw);
        };
        let Some(starts) = leaf.document_starts() else {
            return stored::pack(raw);
        };

        let packed = self.compress(raw, &starts);
        if stored::columns_of(&packed).is_some() && stored::unpack(&packed).as_ref() != Some(raw) {
            return stored::pack(raw);
        }
        packed
    }

    /// Compresses a leaf whose documents begin at `starts`. The receiver must verify the result.
    pub(crate) fn compress(&mut self, raw: &[u8], starts: &[usize]) -> Bytes {
        // A single document seldom repeats its names.
        if starts.len() == 1 || raw.len() > columns::MAX_BYTES {
            return stored::pack(raw);
        }

        self.written += 1;
        let is_trial = self.written % TRIAL_EVERY == FIRST_TRIAL;
        if !self.by_columns && !is_trial {
            return stored::pack(raw);
        }
        let Some(columns) = self.columns.pack(raw, starts) else {
            return stored::pack(raw);
        };
        if !is_trial {
            return columns;
        }

        let whole = stored::pack(raw);
        self.by_columns = columns.len() < whole.len();
        if self.by_columns { columns } else { whole }
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;
    use headwater_oplog::key::DocumentKey;

    use super::*;
    use crate::node::NodeBuffer;

    /// A leaf of documents under UUIDs, with more bytes after each key.
    fn leaf(key_suffix: &[u8]) -> NodeBuffer {
        let mut leaf = NodeBuffer::new(0);
        for n in 0..200 {
            let id = bson::Binary::from_uuid(bson::Uuid::from_bytes([n; 16]));
            // The key of an `_id` that is not the first field takes the general path.
            let key = DocumentKey::of_document(rawdoc! { "n": 0, "_id": id.clone() }.as_bytes()).unwrap();
            let document = rawdoc! { "_id": id, "n": i32::from(n) };
            leaf.document(&[key.as_bytes(), key_suffix].concat(), document.as_bytes());
        }
        leaf
    }

    #[test]
    fn only_a_block_that_columns_reproduce_is_stored_by_columns() {
        let mut with_empty_record = leaf(b"");
        with_empty_record.record(&[0xff], b"");

        for (raw, by_columns) in [
            (leaf(b"").finish(), true),
            (leaf(b"of another").finish(), false),
            (with_empty_record.finish(), false),
            (Bytes::from_static(b"no node"), false),
        ] {
            let packed = LeafCompressor::default().compress_verified(&raw);
            assert_eq!(stored::columns_of(&packed).is_some(), by_columns);
            assert_eq!(stored::unpack(&packed), Some(raw));
        }
    }
}
