//! Verifying that a collection's blocks exist and match the counts in its catalog, without reading all of them.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use headwater_model::limits;
use headwater_store::blocks::{Blocks, ReadPattern, Reading};
use headwater_store::objects::StoreError;

use crate::collection::Layer;
use crate::error::HeadError;
use crate::tree::{Entry, Node};

/// Leaves of the usual size that a validation reads at once in each collection, since every read waits for a disk or a bucket.
const VALIDATE_LEAVES_AT_ONCE: usize = 8;
/// Leaves of large documents, which may take 16 MiB, that it has begun besides the one that it waits for.
const VALIDATE_LARGE_LEAVES_AHEAD: usize = 1;

/// Which leaves an audit reads.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// One in so many; 1 for all.
    pub one_in: u64,
    /// The number of the first leaf. If all collections began at 0, every small one would be read whole.
    pub offset: u64,
    /// The batches of leaves that are begun besides the one that the audit waits for.
    pub batches_ahead: usize,
}

/// The result of an audit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audited {
    /// Records in all leaves, as counted by the interior nodes.
    pub records: u64,
    /// Leaves; the blockstore has each of them.
    pub leaves: u64,
    /// Leaves that were read and verified.
    pub leaves_read: u64,
}

impl AddAssign for Audited {
    fn add_assign(&mut self, other: Audited) {
        self.records += other.records;
        self.leaves += other.leaves;
        self.leaves_read += other.leaves_read;
    }
}

/// Reads every interior node of a layer, checks that the blockstore has every leaf, and reads those of the sample.
/// It is an error if the counts of parents and children differ.
pub(crate) async fn audit_layer(blocks: &Arc<dyn Blocks>, layer: &Layer, sample: Sample) -> Result<Audited, HeadError> {
    let mut audited = Audited::default();
    let mut verifier = LeafVerifier::default();
    // A depth-first walk, so this has at most one node's children for each level.
    let mut to_visit = vec![Unvisited::new(layer.root.level, layer.root.entry())];

    while let Some(Unvisited { level, entry, block }) = to_visit.pop() {
        if level > 0 {
            let block = match block {
                Some(block) => block,
                None => read_with_siblings(blocks, level, &entry, &mut to_visit).await?,
            };
            if let Node::Interior(node) = decode(&entry, block, level)? {
                check_count(&entry, node.children.iter().map(|child| child.records).sum())?;
                to_visit.extend(node.children.into_iter().map(|child| Unvisited::new(level - 1, child)));
            }
            continue;
        }

        if !blocks.contains(entry.id) {
            return Err(StoreError::NotFound(format!("block {}", entry.id)).into());
        }
        audited.records += entry.records;

        if (sample.offset + audited.leaves).is_multiple_of(sample.one_in.max(1)) {
            audited.leaves_read += 1;
            verifier.add(blocks, entry, sample).await?;
        }
        audited.leaves += 1;
    }

    verifier.finish(blocks).await?;
    check_count(&layer.root.entry(), audited.records)?;
    Ok(audited)
}

/// A node that the audit has not reached yet.
struct Unvisited {
    level: u8,
    entry: Entry,
    /// Its bytes, if they were read together with a sibling.
    block: Option<Bytes>,
}

impl Unvisited {
    fn new(level: u8, entry: Entry) -> Unvisited {
        Unvisited {
            level,
            entry,
            block: None,
        }
    }
}

/// Reads an interior node. Parents of leaves are many, so the next siblings of one are read with it, and stored in `to_visit`.
async fn read_with_siblings(
    blocks: &Arc<dyn Blocks>,
    level: u8,
    entry: &Entry,
    to_visit: &mut [Unvisited],
) -> Result<Bytes, HeadError> {
    let mut ids = vec![entry.id];
    if level == 1 {
        let siblings = to_visit.iter().rev().take_while(|next| next.level == 1);
        ids.extend(siblings.take(VALIDATE_LEAVES_AT_ONCE).map(|sibling| sibling.entry.id));
    }

    let mut read = try_join_all(ids.into_iter().map(|id| blocks.get(id))).await?;
    let own_block = read.remove(0);
    for (sibling, block) in to_visit.iter_mut().rev().zip(read) {
        sibling.block = Some(block);
    }
    Ok(own_block)
}

/// Verifies the sampled leaves in batches, a few of which are read ahead.
#[derive(Default)]
struct LeafVerifier {
    /// The leaves that are not requested yet.
    batch: Vec<Entry>,
    /// The batches that are being read, oldest first.
    requested: VecDeque<(Vec<Entry>, Reading)>,
}

impl LeafVerifier {
    async fn add(&mut self, blocks: &Arc<dyn Blocks>, leaf: Entry, sample: Sample) -> Result<(), HeadError> {
        let is_large = leaf.bytes > limits::LEAF_MAX_BYTES as u64;
        self.batch.push(leaf);
        if !is_large && self.batch.len() < VALIDATE_LEAVES_AT_ONCE {
            return Ok(());
        }

        let reading = blocks.read_ahead(self.batch.iter().map(|leaf| leaf.id).collect(), ReadPattern::Bulk);
        self.requested.push_back((std::mem::take(&mut self.batch), reading));

        let batches_ahead = if is_large {
            VALIDATE_LARGE_LEAVES_AHEAD
        } else {
            sample.batches_ahead
        };
        while self.requested.len() > batches_ahead
            && let Some((leaves, reading)) = self.requested.pop_front()
        {
            verify(blocks, &leaves, reading.await).await?;
        }
        Ok(())
    }

    async fn finish(self, blocks: &Arc<dyn Blocks>) -> Result<(), HeadError> {
        verify(blocks, &self.batch, Vec::new()).await?;
        for (leaves, reading) in self.requested {
            verify(blocks, &leaves, reading.await).await?;
        }
        Ok(())
    }
}

/// Verifies leaves. Those that were not read ahead are read now.
async fn verify(blocks: &Arc<dyn Blocks>, leaves: &[Entry], mut ahead: Vec<Option<Bytes>>) -> Result<(), HeadError> {
    ahead.resize(leaves.len(), None);
    let leaves = leaves.iter().zip(ahead);
    try_join_all(leaves.map(|(leaf, raw)| verify_leaf(blocks, leaf, raw)))
        .await
        .map(drop)
}

async fn verify_leaf(blocks: &Arc<dyn Blocks>, entry: &Entry, raw: Option<Bytes>) -> Result<(), HeadError> {
    let raw = match raw {
        Some(raw) => raw,
        None => blocks.get(entry.id).await?,
    };

    match decode(entry, raw, 0)? {
        Node::Leaf(leaf) => check_count(entry, leaf.len() as u64),
        Node::Interior(_) => Ok(()),
    }
}

/// Decodes a node. A block of another level is an error, so the result is a leaf exactly if `level` is 0.
fn decode(entry: &Entry, block: Bytes, level: u8) -> Result<Node, HeadError> {
    Node::decode(block, level).map_err(|error| HeadError::Node {
        id: entry.id,
        fault: error,
    })
}

fn check_count(entry: &Entry, records: u64) -> Result<(), HeadError> {
    if entry.records == records {
        return Ok(());
    }
    Err(HeadError::Count {
        id: entry.id,
        expected: entry.records,
        found: records,
    })
}

#[cfg(test)]
mod tests {
    use headwater_block::node::NodeBuffer;
    use headwater_store::memory_blocks::MemoryBlocks;

    use super::*;
    use crate::test_support::block_on;
    use crate::tree::TreeWriter;

    const BATCHES_AHEAD: usize = 4;

    fn one_in(one_in: u64, offset: u64) -> Sample {
        Sample {
            one_in,
            offset,
            batches_ahead: BATCHES_AHEAD,
        }
    }

    async fn tree(blocks: &Arc<MemoryBlocks>, records: u32) -> Layer {
        let mut writer = TreeWriter::new(blocks.clone());
        for n in 0..records {
            let value = vec![n as u8; 300];
            writer
                .add(Bytes::copy_from_slice(&n.to_be_bytes()), &value)
                .await
                .unwrap();
        }
        let root = writer.finish().await.unwrap().unwrap();
        Layer { root, plain: true }
    }

    #[test]
    fn an_audit_counts_all_records_and_reads_one_leaf_in_n() {
        block_on(async {
            let memory = Arc::new(MemoryBlocks::new());
            let blocks: Arc<dyn Blocks> = memory.clone();
            let tree = tree(&memory, 10_000).await;
            let all = audit_layer(&blocks, &tree, one_in(1, 0)).await.unwrap();
            assert_eq!((all.records, all.leaves_read), (10_000, all.leaves));
            let some = audit_layer(&blocks, &tree, one_in(4, 0)).await.unwrap();
            assert_eq!((some.records, some.leaves), (all.records, all.leaves));
            assert_eq!(some.leaves_read, all.leaves.div_ceil(4));
            let small = self::tree(&memory, 1).await;
            for (offset, read) in [(0, 1), (1, 0), (3, 0), (4, 1)] {
                let audited = audit_layer(&blocks, &small, one_in(4, offset)).await.unwrap();
                assert_eq!((audited.records, audited.leaves_read), (1, read));
            }
        });
    }

    #[test]
    fn a_leaf_that_is_not_there_is_found_even_when_it_would_not_be_read() {
        block_on(async {
            let (memory, elsewhere) = (Arc::new(MemoryBlocks::new()), Arc::new(MemoryBlocks::new()));
            let tree = tree(&memory, 10_000).await;
            // Store only the nodes above the leaves.
            let mut above = vec![(tree.root.level, tree.root.id)];
            while let Some((level, id)) = above.pop() {
                let raw = memory.get(id).await.unwrap();
                if let Node::Interior(node) = Node::decode(raw.clone(), level).unwrap() {
                    elsewhere.put(raw).await.unwrap();
                    above.extend(node.children.iter().map(|child| (level - 1, child.id)));
                }
            }
            let blocks: Arc<dyn Blocks> = elsewhere;
            assert!(matches!(
                audit_layer(&blocks, &tree, one_in(u64::MAX, 0)).await,
                Err(HeadError::Store(StoreError::NotFound(_)))
            ));
        });
    }

    #[test]
    fn a_leaf_that_counts_otherwise_is_found_in_whichever_batch_it_is() {
        let leaves = ((BATCHES_AHEAD + 2) * VALIDATE_LEAVES_AT_ONCE) as u32 + 1;
        for wrong in 0..leaves {
            block_on(async {
                let memory = Arc::new(MemoryBlocks::new());
                let blocks: Arc<dyn Blocks> = memory.clone();
                let mut writer = TreeWriter::new(blocks.clone());
                for n in 0..leaves {
                    let mut leaf = NodeBuffer::new(0);
                    leaf.record(&n.to_be_bytes(), b"value");
                    let entry = Entry {
                        last: Bytes::copy_from_slice(&n.to_be_bytes()),
                        id: memory.put(leaf.finish()).await.unwrap(),
                        records: 1 + u64::from(n == wrong),
                        bytes: 5,
                        sealed: true,
                    };
                    writer.append(0, entry).await.unwrap();
                }
                let root = writer.finish().await.unwrap().unwrap();
                let audited = audit_layer(&blocks, &Layer { root, plain: true }, one_in(1, 0)).await;
                assert!(
                    matches!(
                        audited,
                        Err(HeadError::Count {
                            expected: 2,
                            found: 1,
                            ..
                        })
                    ),
                    "leaf {wrong}"
                );
            });
        }
    }

    #[test]
    fn a_root_that_counts_otherwise_is_refused() {
        block_on(async {
            let memory = Arc::new(MemoryBlocks::new());
            let blocks: Arc<dyn Blocks> = memory.clone();
            let mut tree = tree(&memory, 1000).await;
            tree.root.records += 1;
            assert!(matches!(
                audit_layer(&blocks, &tree, one_in(1, 0)).await,
                Err(HeadError::Count { .. })
            ));
        });
    }
}
