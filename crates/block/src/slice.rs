//! A sync slice that consists of leaves: a frame `SyncLeaves`, and the stored bytes of its leaves after it.
//!
//! The payload of the frame is a [`list`] in which a leaf is its checksum (u64) and its stored length (u32). The
//! leaves are outside the frame, since hashing them for it on both sides would take a tenth of an initial sync.

use bytes::{Buf, BufMut, Bytes};
use headwater_model::{BlockId, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::BsonError;
use headwater_oplog::record::PLAIN_DOCUMENT;
use headwater_oplog::validate;
use headwater_protocol::frame::{self, Frame, FrameError, FrameKind};
use headwater_protocol::slices::{SMALL_COLLECTIONS, SyncSliceHeader};

use crate::leaves::{PackedLeaf, checksum};
use crate::list::{self, ByCollection, ListedLeaf};
use crate::node::{Entry, Leaf, Node, record_len};
use crate::{boundary, section, stored};

/// A [`Portion`] ends at this size after decompression, which takes a core some milliseconds.
const PORTION_BYTES: usize = 2 * limits::MIB;

/// Why a slice is rejected. Sending it again never helps.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeafSliceError {
    /// The frame cannot be used.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A document is not valid.
    #[error(transparent)]
    Document(#[from] BsonError),
    /// The leaves are not those that an agent makes.
    #[error("the leaves of a sync slice are not valid: {0}")]
    Leaves(&'static str),
}

/// A slice of leaves.
#[derive(Clone, Debug, PartialEq)]
pub struct LeafSlice {
    /// Its place in the scan.
    pub header: SyncSliceHeader,
    /// The leaves.
    pub leaves: ByCollection<PackedLeaf>,
}

/// What a daemon stores of a slice.
#[derive(Debug)]
pub struct Verified {
    /// The blocks, as they will lie in a pack.
    pub blocks: Vec<(BlockId, Bytes)>,
    /// The frame `SyncLeafList` that names them.
    pub list: Frame,
}

impl LeafSlice {
    fn all_leaves(&self) -> impl Iterator<Item = &PackedLeaf> {
        self.leaves.iter().flat_map(|(_, leaves)| leaves)
    }

    /// The bytes to send, in chunks. A large leaf is a chunk of its own, and is not copied.
    pub fn seal(&self) -> Result<Vec<Bytes>, FrameError> {
        let payload = list::write(&self.leaves, |out, leaf| {
            out.put_u64_le(leaf.checksum);
            out.put_u32_le(leaf.stored.len() as u32);
        });
        let frame = frame::seal(FrameKind::SyncLeaves, &self.header, &payload)?;

        let mut chunks = vec![frame];
        chunks.extend(self.all_leaves().map(|leaf| leaf.stored.clone()));
        Ok(join_small_chunks(&chunks))
    }

    /// Splits received bytes, without decoding the leaves.
    pub fn open(bytes: Bytes) -> Result<LeafSlice, LeafSliceError> {
        let (frame, mut rest) = Frame::open_first(FrameKind::SyncLeaves, bytes)?;
        if frame.raw_len() > limits::SYNC_LEAF_LIST_MAX_BYTES {
            return Err(LeafSliceError::Leaves("they are too many"));
        }

        let leaves = list::read(&frame.payload()?, |listed| {
            let checksum = listed.try_get_u64_le().ok()?;
            let len = listed.try_get_u32_le().ok()? as usize;
            if len > rest.len() {
                return None;
            }
            Some(PackedLeaf {
                stored: rest.split_to(len),
                checksum,
            })
        });

        let header = frame.header()?;
        match leaves {
            Some(leaves) if rest.is_empty() => Ok(LeafSlice { header, leaves }),
            _ => Err(LeafSliceError::Leaves("their lengths do not add up")),
        }
    }

    /// Decodes every leaf, and requires it to be one that a tree of its documents could have. `id_of` gives a block its id.
    pub fn verify(&self, id_of: impl Fn(&[u8]) -> BlockId) -> Result<Verified, LeafSliceError> {
        let portions = self.portions()?.into_iter().map(|portion| portion.verify(&id_of));
        self.conclude(portions.collect::<Result<_, _>>()?)
    }

    /// The first step of [`LeafSlice::verify`], for a caller with several threads: divides the leaves.
    pub fn portions(&self) -> Result<Vec<Portion>, LeafSliceError> {
        let is_foreign = |collection| ![SMALL_COLLECTIONS, collection].contains(&self.header.collection);
        if self.leaves.iter().any(|(collection, _)| is_foreign(*collection)) {
            return Err(LeafSliceError::Leaves("they belong to another collection"));
        }

        let mut portions = Vec::<Portion>::new();
        for leaf in self.all_leaves() {
            let raw_bytes = section::split(&leaf.stored).map_or(0, |(len, _)| len);
            match portions.last_mut() {
                Some(last) if last.raw_bytes < PORTION_BYTES => {
                    last.leaves.push(leaf.clone());
                    last.raw_bytes += raw_bytes;
                }
                _ => portions.push(Portion {
                    leaves: vec![leaf.clone()],
                    raw_bytes,
                }),
            }
        }

        if portions.iter().map(|portion| portion.raw_bytes).sum::<usize>() > limits::SYNC_LEAVES_MAX_RAW_BYTES {
            return Err(LeafSliceError::Leaves("they are too large"));
        }
        Ok(portions)
    }

    /// The last step of [`LeafSlice::verify`]. It takes the results of all portions, in their order.
    pub fn conclude(&self, portions: Vec<Vec<ListedLeaf>>) -> Result<Verified, LeafSliceError> {
        let listed = Vec::from_iter(portions.into_iter().flatten());
        if listed.iter().map(|leaf| leaf.entry.records).sum::<u64>() != u64::from(self.header.count) {
            return Err(LeafSliceError::Leaves(
                "they have another number of documents than the header says",
            ));
        }

        let blocks = listed.iter().zip(self.all_leaves());
        let blocks = Vec::from_iter(blocks.map(|(leaf, packed)| (leaf.entry.id, packed.stored.clone())));

        let mut listed = listed.into_iter();
        let mut list = Vec::new();
        for (collection, leaves) in &self.leaves {
            list.push((*collection, listed.by_ref().take(leaves.len()).collect()));
        }

        let list = frame::seal(FrameKind::SyncLeafList, &self.header, &list::encode(&list))?;
        let list = Frame::open(FrameKind::SyncLeafList, list)?;
        Ok(Verified { blocks, list })
    }
}

/// Consecutive leaves of a slice, which any thread can verify.
pub struct Portion {
    leaves: Vec<PackedLeaf>,
    raw_bytes: usize,
}

impl Portion {
    /// Decodes and describes each leaf. `id_of` gives a block its id.
    pub fn verify(self, id_of: impl Fn(&[u8]) -> BlockId) -> Result<Vec<ListedLeaf>, LeafSliceError> {
        let verify = |packed: &PackedLeaf| {
            let (raw, leaf) = decode_and_validate(packed)?;
            describe_leaf(id_of(&raw), &leaf)
        };
        self.leaves.iter().map(verify).collect()
    }
}

/// Joins neighbouring chunks of the size of usual leaves. A slice has hundreds, and sending them singly takes many system calls.
fn join_small_chunks(chunks: &[Bytes]) -> Vec<Bytes> {
    let is_small = |chunk: &Bytes| chunk.len() <= limits::LEAF_MAX_BYTES;
    let join = |group: &[Bytes]| match group {
        [only] => only.clone(),
        several => several.concat().into(),
    };

    let groups = chunks.chunk_by(|left, right| is_small(left) && is_small(right));
    groups.map(join).collect()
}

/// The documents of a leaf, verified.
pub fn documents(packed: &PackedLeaf) -> Result<Vec<Bytes>, LeafSliceError> {
    let (_, leaf) = decode_and_validate(packed)?;
    Ok((0..leaf.len()).map(|at| leaf.value(at).slice(1..)).collect())
}

fn decode_and_validate(packed: &PackedLeaf) -> Result<(Bytes, Leaf), LeafSliceError> {
    let raw = stored::unpack(&packed.stored).filter(|raw| checksum(raw) == packed.checksum);
    let raw = raw.ok_or(LeafSliceError::Leaves("one does not match its checksum"))?;
    let Ok(Node::Leaf(leaf)) = Node::decode(raw.clone(), 0) else {
        return Err(LeafSliceError::Leaves("one is not a sorted leaf"));
    };

    // Columns decode to nothing but valid documents under their keys.
    if stored::columns_of(&packed.stored).is_none() {
        let mut derived_key = Vec::new();
        for (key, value) in leaf.records() {
            let document = value
                .strip_prefix(&[PLAIN_DOCUMENT])
                .ok_or(LeafSliceError::Leaves("a record is not a document"))?;
            validate::document(document)?;
            derived_key.clear();
            DocumentKey::append(&mut derived_key, document)?;
            if derived_key != key {
                return Err(LeafSliceError::Leaves("a document is under the key of another"));
            }
        }
    }
    Ok((raw, leaf))
}

/// The entry of a leaf in a list. Fails if a tree would have ended the leaf before its last record.
fn describe_leaf(id: BlockId, leaf: &Leaf) -> Result<ListedLeaf, LeafSliceError> {
    let mut size = 0;
    let mut bytes = 0;
    let mut sealed = false;
    for (key, value) in leaf.records() {
        let len = record_len(key.len(), value.len());
        if sealed || (size > 0 && boundary::is_always_boundary(len)) {
            return Err(LeafSliceError::Leaves("one continues beyond its boundary"));
        }
        size += len;
        bytes += value.len() as u64;
        sealed = boundary::leaf_ends(size, key, len);
    }

    // Slices of the leaf would keep all of it in memory.
    let [first, last] = [0, leaf.len() - 1].map(|at| Bytes::copy_from_slice(leaf.key_bytes(at)));
    let records = leaf.len() as u64;
    let entry = Entry {
        last,
        id,
        records,
        bytes,
        sealed,
    };
    Ok(ListedLeaf { first, entry })
}

#[cfg(test)]
mod tests;
