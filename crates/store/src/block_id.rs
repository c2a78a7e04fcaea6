//! How blocks get their ids.
//!
//! The ids of an encrypted deployment are keyed hashes, although its packs are sealed: ids also appear in the control
//! state, in logs and in reports of damage.

use std::fmt;
use std::sync::Arc;

use headwater_model::BlockId;

use crate::sealed::Secret;

/// Derives ids from raw bytes: BLAKE3, keyed if the store is encrypted, so that an id does not confirm a guess of what
/// a block contains. Cheap to clone.
#[derive(Clone, Default)]
pub struct BlockNaming(Option<Arc<Secret>>);

impl BlockNaming {
    /// Ids that are hashed with this key.
    pub(crate) fn keyed(key: Arc<Secret>) -> BlockNaming {
        BlockNaming(Some(key))
    }

    /// The id of a block with these bytes.
    pub fn id(&self, raw: &[u8]) -> BlockId {
        let hash = match &self.0 {
            None => blake3::hash(raw),
            Some(key) => blake3::keyed_hash(key.bytes(), raw),
        };
        BlockId(*hash.as_bytes())
    }

    /// Whether a block with these bytes has this id.
    pub fn fits(&self, id: &BlockId, raw: &[u8]) -> bool {
        self.id(raw) == *id
    }
}

impl fmt::Debug for BlockNaming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "keyed" } else { "plain" })
    }
}
