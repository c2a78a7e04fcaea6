//! Divides a scan into ranges of keys, so that several cores can decompress the leaves, merge the layers and apply the changes.
//!
//! One reader takes the leaves of all layers in the order of their last keys, so the store gets the same requests as from one
//! scan. A range owns its leaves. A leaf that reaches beyond the end of a range belongs to the next range too.
//!
//! ```text
//! bottom layer:  [1..10][11..20][21..30]
//! newer layer:   [5..............25]
//! ```
//!
//! If the first range ends at 20, both ranges get the leaf of the newer layer, and each uses only its own keys of it.

use std::sync::Arc;

use bytes::Bytes;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_store::blocks::{Blocks, Fetched};

use crate::collection::Collection;
use crate::error::HeadError;
use crate::merge::Run;
use crate::scan::{self, Scan, Scanned, Source};
use crate::tree::{Cursor, Expected, RawLeaf, memory_of, read_ahead_share};

/// The ranges of a collection, in the order of keys. Unlike a [`Scan`], this can neither name nor skip a lost range.
pub struct Ranges {
    blocks: Arc<dyn Blocks>,
    /// Oldest first, each with its next leaf if that is read.
    layers: Vec<(Cursor, Option<RawLeaf>)>,
    /// The size of each layer.
    layer_bytes: Vec<u64>,
    /// The records in memory, which are newer than the layers.
    memtables: Vec<std::vec::IntoIter<(Bytes, Record)>>,
    /// The least key of the next range.
    from: Option<Bytes>,
    /// A range ends once its leaves have this size.
    target_bytes: u64,
    has_ended: bool,
    source: Source,
}

/// The documents between two keys. Reading them needs the store only for leaves that could not be read ahead.
pub struct Range {
    scan: Scan,
    /// The blocks of `scan`.
    blocks: Vec<Fetched>,
    /// Its last key, which need not be that of a document; `None` for the last range.
    pub last: Option<DocumentKey>,
    /// The size of the leaves that end in it.
    pub bytes: u64,
}

impl Ranges {
    pub(crate) fn new(
        blocks: &Arc<dyn Blocks>,
        collection: &Collection,
        from: Option<DocumentKey>,
        target_bytes: u64,
    ) -> Ranges {
        let mut layers = Vec::new();
        let mut memtables = Vec::new();
        for run in scan::runs(blocks, collection, from.clone(), Expected::AllCompressed) {
            match run {
                Run::Tree(cursor) => layers.push((cursor, None)),
                Run::Memory(records) => memtables.push(records),
            }
        }

        Ranges {
            blocks: blocks.clone(),
            layers,
            layer_bytes: collection.layers.iter().map(|layer| layer.root.bytes).collect(),
            memtables,
            from: from.map(|key| key.0),
            target_bytes,
            has_ended: false,
            source: Source::of(collection),
        }
    }

    /// The size of all layers.
    pub fn stored_bytes(&self) -> u64 {
        self.layer_bytes.iter().sum()
    }

    /// Lets all layers together read so many bytes ahead.
    pub fn resize_read_ahead(&mut self, window: u64) {
        let total = self.stored_bytes();
        for ((cursor, _), bytes) in self.layers.iter_mut().zip(&self.layer_bytes) {
            cursor.resize_read_ahead(read_ahead_share(window, *bytes, total));
        }
    }

    /// How often it has waited for leaves that it had requested ahead.
    pub fn waits(&self) -> u64 {
        self.layers.iter().map(|(cursor, _)| cursor.waits()).sum()
    }

    /// Reads the leaves of the next range; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Range>, HeadError> {
        if self.has_ended {
            return Ok(None);
        }

        let mut leaves = vec![Vec::<RawLeaf>::new(); self.layers.len()];
        let mut bytes = 0;
        let last = loop {
            let Some((layer, (entry, block))) = self.take_first_leaf().await? else {
                break None;
            };
            let last = entry.last.clone();
            bytes += memory_of(&entry);
            leaves[layer].push((entry, block));
            if bytes >= self.target_bytes {
                break Some(last);
            }
        };

        let next_leaves = self.layers.iter().filter_map(|(_, next)| next.as_ref());
        let all_leaves = leaves.iter().flatten().chain(next_leaves);
        let blocks = all_leaves.filter_map(|(_, block)| block.clone()).collect();

        // The next leaf of each layer may begin within this range, so the range gets a copy of it.
        let layers = leaves.into_iter().zip(&self.layers).map(|(mut leaves, (_, next))| {
            leaves.extend(next.clone());
            Run::Tree(Cursor::of_leaves(self.blocks.clone(), leaves, self.from.clone()))
        });
        let is_within = |(key, _): &(Bytes, Record)| last.as_ref().is_none_or(|last| key <= last);
        let memtables = self.memtables.iter_mut().map(|records| {
            let count = records.as_slice().partition_point(is_within);
            Run::memory(records.take(count).collect())
        });
        let scan = Scan::of_runs(self.source.clone(), layers.chain(memtables).collect());

        let last = last.map(DocumentKey);
        self.from = last.as_ref().map(|last| last.successor().0);
        self.has_ended = last.is_none();
        Ok(Some(Range {
            scan,
            blocks,
            last,
            bytes,
        }))
    }

    /// The leaf of any layer that ends first.
    async fn take_first_leaf(&mut self) -> Result<Option<(usize, RawLeaf)>, HeadError> {
        for (cursor, next) in self.layers.iter_mut().filter(|(_, next)| next.is_none()) {
            *next = cursor.next_leaf().await?;
        }

        let ends = self.layers.iter().enumerate();
        let ends = ends.filter_map(|(layer, (_, next))| {
            let (entry, _) = next.as_ref()?;
            Some((&entry.last, layer))
        });
        let Some((_, layer)) = ends.min() else {
            return Ok(None);
        };

        let (_, next) = &mut self.layers[layer];
        Ok(next.take().map(|leaf| (layer, leaf)))
    }
}

impl Range {
    /// The decompression of its leaves, which is most of the work of [`Range::decode`], for a caller with a better thread for that.
    pub fn take_decompression(&mut self) -> impl FnOnce() + Send + use<> {
        let blocks = std::mem::take(&mut self.blocks);
        move || blocks.iter().for_each(|block| drop(block.open()))
    }

    /// Its documents, in the order of keys.
    pub async fn decode(mut self) -> Result<Vec<Scanned>, HeadError> {
        let mut documents = Vec::new();
        while let Some(document) = self.scan.next_up_to(self.last.as_ref()).await? {
            documents.push(document);
        }
        Ok(documents)
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use headwater_store::memory_blocks::MemoryBlocks;

    use super::*;
    use crate::test_support::{apply, block_on, image_of, key_of, new_head, uuid};

    #[test]
    fn ranges_of_any_size_have_the_documents_of_a_scan() {
        block_on(async {
            let mut head = new_head(Arc::new(MemoryBlocks::new()), "8.0.0");
            apply(&mut head, "c", doc! { "create": "c" }, doc! {});
            for id in 0..4000 {
                apply(&mut head, "i", doc! { "_id": 4 * id, "text": "x".repeat(300) }, doc! {});
            }
            // Two rounds become layers, and the last stays in memory.
            for round in 1..=3 {
                image_of(&mut head).await;
                for id in (0..4000).step_by(10).map(|id| 4 * id) {
                    let diff = doc! { "$v": 2, "diff": { "i": { "more": "y".repeat(round as usize * 99) } } };
                    apply(&mut head, "u", diff, doc! { "o2": { "_id": id } });
                    apply(&mut head, "i", doc! { "_id": 2 * id + round }, doc! {});
                    apply(&mut head, "d", doc! { "_id": id + 4 * round }, doc! {});
                }
            }
            assert!(head.collection(uuid(1)).unwrap().layers().len() > 1);
            for from in [None, Some(key_of(7000)), Some(key_of(99_999))] {
                let (mut scan, mut expected) = (head.scan(uuid(1), from.clone()).unwrap(), Vec::new());
                while let Some(document) = scan.next_up_to(None).await.unwrap() {
                    expected.push(document);
                }
                for bytes in [1, 200_000, u64::MAX] {
                    let (mut ranges, mut found) = (head.ranges(uuid(1), from.clone(), bytes).unwrap(), Vec::new());
                    while let Some(range) = ranges.next().await.unwrap() {
                        found.push(range.decode().await.unwrap());
                    }
                    assert_eq!(found.len() > 3, bytes < u64::MAX && !expected.is_empty(), "{bytes}");
                    assert!(found.concat() == expected, "{from:?}, {bytes}");
                }
            }
        });
    }
}
