//! Picks keys that are spread evenly over the bytes of a collection, and reads few leaves for that.
//!
//! The records of all layers and tables count as one line of bytes, which is cut into *strides*. Each stride has one *mark*, and the
//! record under a mark is picked. A mark lies anywhere within its stride, since data often repeat in a fixed period.

use std::collections::BTreeSet;

use headwater_model::CollectionUuid;
use headwater_oplog::key::DocumentKey;

use super::Head;
use crate::error::HeadError;
use crate::tree::{Cursor, Position};

/// The most keys of a sample. The layers of a collection may be far larger than its documents, after many deletions.
const KEYS_MAX: u64 = 1 << 16;

struct Marks {
    stride: u64,
    /// The bytes of the records that are passed.
    passed: u64,
    /// The number of the first stride whose mark is not passed.
    next: u64,
}

impl Marks {
    fn next_mark(&self) -> u64 {
        let hash = blake3::hash(&self.next.to_le_bytes());
        let random = u64::from_le_bytes(std::array::from_fn(|index| hash.as_bytes()[index]));
        self.next * self.stride + random % self.stride
    }

    fn has_one_within(&self, bytes: u64) -> bool {
        self.next_mark() < self.passed + bytes
    }

    /// Passes so many bytes, and returns whether they had a mark.
    fn pass(&mut self, bytes: u64) -> bool {
        let had_mark = self.has_one_within(bytes);
        self.passed += bytes;

        self.next = self.next.max(self.passed / self.stride);
        if self.next_mark() < self.passed {
            self.next += 1;
        }
        had_mark
    }
}

impl Head {
    /// About one key for every `stride` bytes of a collection. The document of a key may be deleted.
    pub async fn sample_keys(&self, uuid: CollectionUuid, stride: u64) -> Result<BTreeSet<DocumentKey>, HeadError> {
        let collection = self.readable(uuid)?;
        let in_layers: u64 = collection.layers.iter().map(|layer| layer.root.bytes).sum();
        let stride = stride.max(in_layers / KEYS_MAX).max(1);

        let mut keys = BTreeSet::new();
        let mut marks = Marks {
            stride,
            passed: 0,
            next: 0,
        };

        for layer in &collection.layers {
            let cursor = Cursor::new(self.blocks.clone(), Some(&layer.root), None);
            let mut cursor = cursor.omitting(collection.lost_subtrees.clone());
            while let Some(last) = cursor.bound() {
                let bytes = match cursor.position() {
                    // The last key stands for a subtree that is smaller than a stride.
                    Position::Subtree { entry, .. } if entry.bytes > stride && marks.has_one_within(entry.bytes) => {
                        cursor.open().await?;
                        continue;
                    }
                    Position::Subtree { entry, .. } => entry.bytes,
                    _ => cursor.record_bytes().map_or(0, |(_, value)| value.len() as u64),
                };
                if marks.pass(bytes) {
                    keys.insert(DocumentKey(last));
                }
                cursor.skip();
            }
        }

        let mut encoded = Vec::new();
        for (key, record) in collection.tables().flat_map(|table| table.iter_from(None)) {
            encoded.clear();
            record.encode(&mut encoded);
            if marks.pass(encoded.len() as u64) {
                keys.insert(DocumentKey(key.to_vec().into()));
            }
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bson::doc;
    use headwater_store::memory_blocks::MemoryBlocks;

    use crate::loss::shown_id;
    use crate::test_support::{block_on, entry, new_head, uuid};

    /// Two thirds of the documents are in a layer of many leaves, and the others in memory.
    #[test]
    fn a_sample_covers_layers_and_memory_and_follows_no_period() {
        let blocks = Arc::new(MemoryBlocks::new());
        let mut head = new_head(blocks.clone(), "8.0.0");
        head.apply(entry(2, "c", Some(uuid(1)), doc! { "create": "c" }, doc! {}))
            .unwrap();
        let document = |id: u32| doc! { "_id": id, "text": "x".repeat(1000) };
        for id in 0..3000 {
            head.apply(entry(3 + u64::from(id), "i", Some(uuid(1)), document(id), doc! {}))
                .unwrap();
            if id == 1999 {
                let flushed = block_on(head.begin_flush().unwrap().run(blocks.clone())).unwrap();
                head.finish_flush(flushed);
            }
        }

        let document_bytes = bson::serialize_to_vec(&document(0)).unwrap().len() as u64;
        let sample = |documents_apart: u64| {
            let keys = block_on(head.sample_keys(uuid(1), documents_apart * document_bytes)).unwrap();
            Vec::from_iter(keys.iter().map(|key| shown_id(key).parse::<u32>().unwrap()))
        };
        assert_eq!(sample(0).len(), 3000);

        let ids = sample(10);
        let count = |test: &dyn Fn(u32) -> bool| ids.iter().filter(|id| test(**id)).count();
        for third in 0..3 {
            assert!((90..=110).contains(&count(&|id| id / 1000 == third)), "{ids:?}");
        }
        for digit in 0..10 {
            assert!((15..=45).contains(&count(&|id| id % 10 == digit)), "{ids:?}");
        }
        assert!((5..=7).contains(&sample(500).len()));
    }
}
