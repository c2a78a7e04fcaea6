//! Removing lost subtrees from a tree, without reading them.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_model::BlockId;
use headwater_store::blocks::Blocks;

use super::{Cursor, Position, Root, TreeWriter};
use crate::error::HeadError;

/// The tree without the subtrees that have these blocks. It reads the nodes above the leaves, and a few leaves beside the
/// removed ones. A leaf is taken over unread if the writer can, so other lost leaves may stay.
pub async fn without(
    blocks: &Arc<dyn Blocks>,
    root: &Root,
    lost: &BTreeSet<BlockId>,
) -> Result<Option<Root>, HeadError> {
    let mut cursor = Cursor::new(blocks.clone(), Some(root), None);
    let mut writer = TreeWriter::new(blocks.clone());
    loop {
        match cursor.position() {
            Position::End => return writer.finish().await,
            Position::Subtree { entry, .. } if lost.contains(&entry.id) => {}
            Position::Subtree { level: 0, entry } if writer.could_reuse(0, entry) => {
                writer.append(0, entry.clone()).await?;
            }
            Position::Subtree { .. } => {
                cursor.open().await?;
                continue;
            }
            Position::Record(_) => {
                if let Some((key, value)) = cursor.record() {
                    writer.add(key, &value).await?;
                }
            }
        }
        cursor.skip();
    }
}
