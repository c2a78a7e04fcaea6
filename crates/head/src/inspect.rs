//! Verifying that an image is complete: reads every node above the leaves, checks that every leaf exists, and compares
//! all counts. Faults are collected, not returned as errors, so that one does not hide the next.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_model::BlockId;
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;

use crate::catalog;
use crate::error::HeadError;
use crate::image::{self, Image};
use crate::tree::{Entry, Node, Root};

/// A damaged or missing block of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockError {
    /// The block.
    pub id: BlockId,
    /// What is wrong.
    pub detail: String,
}

/// The results of inspecting several images of one replica set. A subtree without faults is skipped in the next image,
/// so a second image costs only what differs from the first.
#[derive(Debug, Default)]
pub struct Inspection {
    /// The interior nodes below which no fault was found.
    whole: BTreeSet<BlockId>,
    /// Whether to read all leaves too.
    pub read_leaves: bool,
    /// Nodes above the leaves that were read.
    pub nodes: u64,
    /// Leaves that were checked.
    pub leaves: u64,
    /// Raw bytes read.
    pub bytes: u64,
    /// The faults, at most one per block.
    pub faults: Vec<BlockError>,
}

impl Inspection {
    fn report_damage(&mut self, id: BlockId, detail: impl ToString) {
        if self.faults.iter().all(|known| known.id != id) {
            self.faults.push(BlockError {
                id,
                detail: detail.to_string(),
            });
        }
    }

    /// Inspects an image. Returns `Err` only if the store does not answer, which says nothing about the image.
    pub async fn image(&mut self, blocks: &Arc<dyn Blocks>, image: &Image) -> Result<(), HeadError> {
        for root in [&image.catalog, &image.open_transactions].into_iter().flatten() {
            let before = self.faults.len();
            // The leaves of the catalog are always read.
            self.inspect_tree(blocks, root, true).await?;
            if self.faults.len() > before {
                return Ok(());
            }
        }

        let definitions = match catalog::read(blocks, image.catalog.as_ref()).await {
            Ok(definitions) => definitions,
            Err(error) => {
                // An image without a catalog has nothing to read, so the zero id is never reported.
                let root = image.catalog.as_ref().map_or(BlockId([0; 32]), |root| root.id);
                return self.report_error(root, error);
            }
        };
        let totals = image::totals(&definitions);
        if totals != image.totals
            && let Some(root) = &image.catalog
        {
            let detail = format!("the catalog counts {totals:?}, but the image says {:?}", image.totals);
            self.report_damage(root.id, detail);
        }

        for definition in definitions {
            for layer in &definition.layers {
                self.inspect_tree(blocks, &layer.root, self.read_leaves).await?;
            }
        }
        Ok(())
    }

    /// Records an error that concerns this block as a fault; returns any other error.
    fn report_error(&mut self, id: BlockId, error: HeadError) -> Result<(), HeadError> {
        match error {
            HeadError::Store(StoreError::NotFound(_)) => self.report_damage(id, "no pack has it"),
            HeadError::Store(StoreError::Damaged { key, detail }) => self.report_damage(id, format!("{key}: {detail}")),
            HeadError::Store(other) => return Err(HeadError::Store(other)),
            other => self.report_damage(id, other),
        }
        Ok(())
    }

    async fn inspect_tree(
        &mut self,
        blocks: &Arc<dyn Blocks>,
        root: &Root,
        read_leaves: bool,
    ) -> Result<(), HeadError> {
        // Each node is visited twice: to open it, and after its children, to mark it as complete if none of them has a
        // fault.
        enum Visit {
            Open(u8, Entry),
            /// With the number of faults that were known before the node's children were visited.
            Close(BlockId, usize),
        }

        let mut to_visit = vec![Visit::Open(root.level, root.entry())];
        while let Some(visit) = to_visit.pop() {
            let (level, entry) = match visit {
                Visit::Open(level, entry) => (level, entry),
                Visit::Close(id, faults) => {
                    if self.faults.len() == faults {
                        self.whole.insert(id);
                    }
                    continue;
                }
            };
            if level == 0 {
                self.inspect_leaf(blocks, &entry, read_leaves).await?;
                continue;
            }
            if self.whole.contains(&entry.id) {
                continue;
            }

            let children = match self.read(blocks, entry.id, level).await {
                Ok(Node::Interior(node)) => node.children,
                Ok(Node::Leaf(_)) => Vec::new(),
                Err(error) => {
                    self.report_error(entry.id, error)?;
                    continue;
                }
            };
            self.nodes += 1;

            let records: u64 = children.iter().map(|child| child.records).sum();
            let bytes: u64 = children.iter().map(|child| child.bytes).sum();
            if (records, bytes) != (entry.records, entry.bytes) {
                let counted = entry.records;
                let size = entry.bytes;
                let detail = format!(
                    "it leads to {records} records of {bytes} bytes, but {counted} of {size} bytes are recorded"
                );
                self.report_damage(entry.id, detail);
            }

            to_visit.push(Visit::Close(entry.id, self.faults.len()));
            to_visit.extend(children.into_iter().map(|child| Visit::Open(level - 1, child)));
        }
        Ok(())
    }

    async fn read(&mut self, blocks: &Arc<dyn Blocks>, id: BlockId, level: u8) -> Result<Node, HeadError> {
        let raw = blocks.get(id).await?;
        self.bytes += raw.len() as u64;
        Node::decode(raw, level).map_err(|error| HeadError::Node { id, fault: error })
    }

    async fn inspect_leaf(
        &mut self,
        blocks: &Arc<dyn Blocks>,
        entry: &Entry,
        should_read: bool,
    ) -> Result<(), HeadError> {
        self.leaves += 1;
        if !should_read {
            if !blocks.contains(entry.id) {
                self.report_damage(entry.id, "no intact pack has it");
            }
            return Ok(());
        }

        match self.read(blocks, entry.id, 0).await {
            Ok(Node::Leaf(leaf)) if leaf.len() as u64 == entry.records => {}
            Ok(Node::Leaf(leaf)) => {
                let detail = format!("it has {} records, but {} are recorded", leaf.len(), entry.records);
                self.report_damage(entry.id, detail);
            }
            Ok(Node::Interior(_)) => self.report_damage(entry.id, "it is not a leaf"),
            Err(error) => self.report_error(entry.id, error)?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
