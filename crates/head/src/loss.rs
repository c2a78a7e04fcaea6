//! What a lost block costs: the documents of one collection in one range of `_id`.
//!
//! The parent of a block has its last key, and that of the block before. So the range is known without the block.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{BlockId, CollectionUuid, Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_store::blocks::Blocks;

use crate::collection::Layer;
use crate::error::HeadError;
use crate::image::Image;
use crate::tree::{Cursor, Hole, Position, Root};
use crate::{catalog, identity};

/// Documents that cannot be read: those with a key after `after`, up to and including `until`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostRange {
    /// The name of the collection.
    pub namespace: Namespace,
    /// The collection.
    pub collection: CollectionUuid,
    /// `None` if the range begins with the collection.
    pub after: Option<DocumentKey>,
    /// The last key of the range.
    pub until: DocumentKey,
}

impl LostRange {
    /// The range of a hole in a layer of this collection.
    pub fn of(collection: CollectionUuid, namespace: &Namespace, hole: &Hole) -> LostRange {
        LostRange {
            namespace: namespace.clone(),
            collection,
            after: hole.after.clone().map(DocumentKey),
            until: DocumentKey(hole.until.clone()),
        }
    }

    /// Whether a document with this key would lie in the range.
    pub fn contains(&self, key: &DocumentKey) -> bool {
        self.after.as_ref() < Some(key) && *key <= self.until
    }

    /// The documents that both ranges have lost, if there can be any.
    pub fn shared_with(&self, other: &LostRange) -> Option<LostRange> {
        let shared = LostRange {
            after: self.after.clone().max(other.after.clone()),
            until: self.until.clone().min(other.until.clone()),
            ..self.clone()
        };
        let has_keys = shared.after.as_ref() < Some(&shared.until);
        (self.collection == other.collection && has_keys).then_some(shared)
    }

    /// Sorts ranges, and joins those that touch.
    pub fn joined(mut all: Vec<LostRange>) -> Vec<LostRange> {
        all.sort();
        all.dedup_by(|next, kept| {
            let touches = next.collection == kept.collection && next.after.as_ref() <= Some(&kept.until);
            if touches && next.until > kept.until {
                kept.until = next.until.clone();
            }
            touches
        });
        all
    }
}

impl fmt::Display for LostRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: the documents with _id ", self.namespace)?;
        if let Some(after) = &self.after {
            write!(f, "above {} and ", shown_id(after))?;
        }
        write!(f, "up to {}", shown_id(&self.until))
    }
}

/// `{_id: …}` with this key; `None` if no client can query for that value.
pub fn id_of(key: &DocumentKey) -> Option<Bytes> {
    identity::of_key(key)
}

/// An `_id` in Extended JSON. A key does not keep the type of a number.
pub fn shown_id(key: &DocumentKey) -> String {
    let id = id_of(key).and_then(|id| bson::deserialize_from_slice::<bson::Document>(&id).ok());
    let text = match id.and_then(|mut id| id.remove("_id")) {
        Some(bson::Bson::Double(number)) if number.is_finite() => number.to_string(),
        Some(id) => id.into_relaxed_extjson().to_string(),
        None => format!("{key:?}"),
    };

    let (text, rest) = text.split_at(text.floor_char_boundary(limits::SHOWN_ID_BYTES));
    format!("{text}{}", if rest.is_empty() { "" } else { "…" })
}

/// What the caller of a [`Survey`] knows of a block without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// There is no sign of damage.
    Whole,
    /// It cannot be read.
    Lost,
    /// Only reading it shows whether it is whole.
    Doubtful,
}

/// What an image lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageLoss {
    /// Its catalog or its open transactions, without which nothing of it can be read.
    Everything,
    /// These documents; none if the image is whole.
    Ranges(Vec<LostRange>),
}

impl ImageLoss {
    /// Whether the image lacks nothing.
    pub fn is_nothing(&self) -> bool {
        matches!(self, ImageLoss::Ranges(ranges) if ranges.is_empty())
    }
}

/// Finds the holes in trees. It reads the nodes above the leaves, and of the leaves only the doubtful ones. Parents of leaves
/// that were found whole are skipped in the next tree, so a second image costs little more than what differs.
pub struct Survey<F> {
    blocks: Arc<dyn Blocks>,
    known: F,
    /// The parents of leaves below which nothing is lost.
    whole: BTreeSet<BlockId>,
}

impl<F: Fn(BlockId) -> Known + Send> Survey<F> {
    /// A survey that asks `known` about each block first.
    pub fn new(blocks: Arc<dyn Blocks>, known: F) -> Self {
        Survey {
            blocks,
            known,
            whole: BTreeSet::new(),
        }
    }

    /// What an image lacks. Returns `Err` only if the store does not answer.
    pub async fn image(&mut self, image: &Image) -> Result<ImageLoss, HeadError> {
        for root in [&image.catalog, &image.open_transactions].into_iter().flatten() {
            if !self.find_holes(root).await?.is_empty() {
                return Ok(ImageLoss::Everything);
            }
        }

        let definitions = match catalog::read(&self.blocks, image.catalog.as_ref()).await {
            Err(error) if is_block_error(&error) => return Ok(ImageLoss::Everything),
            read => read?,
        };

        let mut ranges = Vec::new();
        for definition in definitions {
            let holes = self.layers(&definition.layers).await?;
            ranges.extend(
                holes
                    .iter()
                    .map(|hole| LostRange::of(definition.uuid, &definition.namespace, hole)),
            );
        }
        Ok(ImageLoss::Ranges(LostRange::joined(ranges)))
    }

    /// The holes in the layers of a collection, layer after layer.
    pub async fn layers(&mut self, layers: &[Layer]) -> Result<Vec<Hole>, HeadError> {
        let mut holes = Vec::new();
        for layer in layers {
            holes.extend(self.find_holes(&layer.root).await?);
        }
        Ok(holes)
    }

    async fn find_holes(&mut self, root: &Root) -> Result<Vec<Hole>, HeadError> {
        let mut cursor = Cursor::new(self.blocks.clone(), Some(root), None);
        let mut holes = Vec::new();
        // The parent of the present leaves, while all of them are whole.
        let mut parent = None;

        while let Position::Subtree { level, entry } = cursor.position() {
            let id = entry.id;
            // All leaves of the previous parent are passed.
            if level > 0 {
                self.whole.extend(parent.take());
            }

            let is_lost = match ((self.known)(id), level) {
                (Known::Lost, _) => true,
                (Known::Doubtful, 0) => shows_loss(self.blocks.get(id).await.map(drop).map_err(HeadError::from))?,
                _ if level == 0 || self.whole.contains(&id) => false,
                _ => match cursor.open().await {
                    Ok(()) => {
                        parent = (level == 1).then_some(id);
                        continue;
                    }
                    failed => shows_loss(failed)?,
                },
            };

            if is_lost {
                holes.extend(cursor.hole());
                parent = None;
            }
            cursor.skip();
        }

        self.whole.extend(parent);
        Ok(holes)
    }
}

/// Whether the outcome of a read shows that its block is lost. An error of the store is passed on.
fn shows_loss(read: Result<(), HeadError>) -> Result<bool, HeadError> {
    match read {
        Ok(()) => Ok(false),
        Err(error) if is_block_error(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Whether an error says something about the block that was read, and not about the store.
fn is_block_error(error: &HeadError) -> bool {
    error.is_loss() || !matches!(error, HeadError::Store(_))
}

#[cfg(test)]
mod tests;
