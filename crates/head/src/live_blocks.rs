//! Listing every block that an image refers to, without reading the leaves that hold documents.

use std::sync::Arc;

use headwater_model::BlockId;
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;
use headwater_store::pack::groom::LiveBlockScan;

use crate::catalog;
use crate::error::HeadError;
use crate::image::Image;
use crate::tree::{Node, Root};

/// Receives the blocks that are referred to.
pub trait LiveBlockMarker: Send {
    /// A block without children.
    fn leaf(&mut self, id: BlockId) -> Result<(), StoreError>;
    /// A block with children. Returns whether to visit them; `false` if that was done already.
    fn node(&mut self, id: BlockId) -> Result<bool, StoreError>;
}

impl LiveBlockMarker for LiveBlockScan {
    fn leaf(&mut self, id: BlockId) -> Result<(), StoreError> {
        self.mark(id)
    }

    fn node(&mut self, id: BlockId) -> Result<bool, StoreError> {
        self.enter(id)
    }
}

/// Visits all blocks of an image. Subtrees for which [`LiveBlockMarker::node`] returns `false` are skipped, so a second
/// image costs only what differs from the first.
pub async fn visit(blocks: &Arc<dyn Blocks>, image: &Image, marks: &mut dyn LiveBlockMarker) -> Result<(), HeadError> {
    for root in [&image.catalog, &image.open_transactions].into_iter().flatten() {
        visit_tree(blocks, root, marks).await?;
    }
    for definition in catalog::read(blocks, image.catalog.as_ref()).await? {
        for layer in &definition.layers {
            visit_tree(blocks, &layer.root, marks).await?;
        }
    }
    Ok(())
}

async fn visit_tree(blocks: &Arc<dyn Blocks>, root: &Root, marks: &mut dyn LiveBlockMarker) -> Result<(), HeadError> {
    let mut to_visit = vec![(root.level, root.id)];
    while let Some((level, id)) = to_visit.pop() {
        if level == 0 {
            marks.leaf(id)?;
        } else if marks.node(id)? {
            let node =
                Node::decode(blocks.get(id).await?, level).map_err(|error| HeadError::Node { id, fault: error })?;
            if let Node::Interior(node) = node {
                to_visit.extend(node.children.into_iter().map(|child| (level - 1, child.id)));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use headwater_store::memory_blocks::MemoryBlocks;

    use super::*;
    use crate::head::Head;
    use crate::test_support::{block_on, image_of, synced, uuid};

    #[derive(Default)]
    struct Seen {
        all: BTreeSet<BlockId>,
        entered: u32,
    }

    impl LiveBlockMarker for Seen {
        fn leaf(&mut self, id: BlockId) -> Result<(), StoreError> {
            self.all.insert(id);
            Ok(())
        }

        fn node(&mut self, id: BlockId) -> Result<bool, StoreError> {
            let fresh = self.all.insert(id);
            self.entered += u32::from(fresh);
            Ok(fresh)
        }
    }

    #[test]
    fn what_is_visited_is_all_that_a_head_needs_and_a_second_time_nothing_is_entered() {
        block_on(async {
            let memory = Arc::new(MemoryBlocks::new());
            let blocks: Arc<dyn Blocks> = memory.clone();
            let mut head = synced(blocks.clone(), 0).await;
            let image = image_of(&mut head).await;

            let mut seen = Seen::default();
            visit(&blocks, &image, &mut seen).await.unwrap();
            assert!(seen.entered > 0);
            // A store with only those blocks opens as the same head.
            let only = Arc::new(MemoryBlocks::new());
            for id in &seen.all {
                only.put(memory.get(*id).await.unwrap()).await.unwrap();
            }
            let copy = Head::open(only.clone(), image.clone()).await.unwrap();
            assert_eq!(copy.digest(uuid(7)).await.unwrap(), head.digest(uuid(7)).await.unwrap());
            assert!(
                only.len() + 1 >= memory.len(),
                "the blocks of other images were copied too"
            );

            let entered = seen.entered;
            visit(&blocks, &image, &mut seen).await.unwrap();
            assert_eq!(seen.entered, entered);
        });
    }
}
