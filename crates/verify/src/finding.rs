//! The findings of a check.

use std::collections::BTreeSet;

use headwater_cluster::integrity::DamageKind;
use headwater_model::{BlockId, Incarnation, Optime};

use super::living::ImageUser;

/// The object name for missing blocks that are in no pack.
pub(super) const LOST_PACK: &str = "blocks";

/// An object that is damaged or missing.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    /// The key of the object.
    pub object: String,
    /// The kind of damage.
    pub kind: DamageKind,
    /// A description for users.
    pub detail: String,
    /// The blocks that cannot be read because of it.
    pub lost: BTreeSet<BlockId>,
    /// The stretch of oplog that cannot be read because of it: the entries after the first position, up to the second.
    pub oplog: Option<(Incarnation, Optime, Optime)>,
    /// The snapshots that need it, if they are known already.
    pub needed: Option<ImageUser>,
    /// Whether this is a pack with an unreadable index from which no image misses a block.
    pub is_needless: bool,
}

impl Finding {
    /// A finding about the blocks of a pack.
    pub fn blocks(pack: &str, detail: &str) -> Finding {
        Finding::new(DamageKind::Blocks, pack, detail)
    }

    /// A finding that does not say yet what is lost.
    pub fn new(kind: DamageKind, object: &str, detail: &str) -> Finding {
        Finding {
            object: object.to_owned(),
            kind,
            detail: detail.to_owned(),
            lost: BTreeSet::new(),
            oplog: None,
            needed: None,
            is_needless: false,
        }
    }
}
