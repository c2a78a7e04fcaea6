//! Repair of a damaged pack: blocks of which an intact copy exists are stored again.
//!
//! First a plan says where each block can be read: in memory, in another pack, or in the damaged pack itself if only
//! its index is broken. Write order: blocks durable in new packs → the caller publishes the condemnation of the damaged
//! pack, with its epoch → it is deleted, as in a groom and for the same reason. It is deleted only if no block is lost;
//! otherwise it is kept, because another tool may be able to read more of it. A lost block counts as absent when it is
//! put again, so that a writer that still has it repairs the store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use headwater_model::BlockId;

use super::state::BlockState;
use super::{PackStore, format, open};
use crate::blocks::Blocks;
use crate::objects::{ObjectMeta, StoreError};

/// Where the blocks of a damaged pack can be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairPlan {
    /// The pack.
    pub pack: String,
    /// Blocks that are in memory.
    pub in_memory: BTreeSet<BlockId>,
    /// Blocks that are also stored in another pack.
    pub elsewhere: BTreeMap<BlockId, (String, Range<u64>)>,
    /// Blocks that can still be read from the damaged pack.
    pub in_place: BTreeSet<BlockId>,
    /// Blocks of which no intact copy was found.
    pub lost: BTreeSet<BlockId>,
}

impl RepairPlan {
    /// Whether nothing is lost.
    pub fn is_intact(&self) -> bool {
        self.lost.is_empty()
    }
}

impl PackStore {
    /// Finds out where the blocks of a pack can be read. Changes nothing.
    pub async fn plan_repair(&self, pack: &str) -> Result<RepairPlan, StoreError> {
        let mut plan = RepairPlan {
            pack: pack.to_owned(),
            ..RepairPlan::default()
        };
        for id in self.blocks_in(pack) {
            if self.read_in_place(id, pack).await?.is_some() {
                plan.in_place.insert(id);
            } else if self.is_cached_intact(id) {
                plan.in_memory.insert(id);
            } else {
                plan.lost.insert(id);
            }
        }

        if !plan.lost.is_empty() {
            self.find_duplicates(&mut plan, self.packs().await?).await?;
        }
        Ok(plan)
    }

    fn is_cached_intact(&self, id: BlockId) -> bool {
        let cached = self.inner.cache().get(&id);
        cached.is_some_and(|raw| self.inner.naming.fits(&id, &raw))
    }

    /// A block's stored bytes in this pack, if they are intact.
    async fn read_in_place(&self, id: BlockId, pack: &str) -> Result<Option<Bytes>, StoreError> {
        let block_state = self.inner.state().find(&id);
        match block_state {
            // An earlier attempt, or a groom, has already read it into memory.
            Some(BlockState::Pending(stored)) => Ok(Some(stored)),
            Some(BlockState::Packed { key, range }) if key == pack => self.read_if_intact(id, &key, range).await,
            _ => Ok(None),
        }
    }

    async fn read_if_intact(&self, id: BlockId, key: &str, range: Range<u64>) -> Result<Option<Bytes>, StoreError> {
        match self.inner.objects.get_range(key, range).await {
            Ok(stored) => {
                let intact = format::unpack_block(&self.inner.naming, id, &stored).is_ok();
                Ok(intact.then_some(stored))
            }
            Err(StoreError::NotFound(_) | StoreError::Damaged { .. }) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// Reads a block that is damaged in `pack` from another one: during a groom or a repair it is stored twice, and a
    /// reader's index may refer to the damaged copy.
    pub(super) async fn read_from_other_pack(&self, id: BlockId, pack: &str) -> Result<Option<Bytes>, StoreError> {
        let mut plan = RepairPlan {
            pack: pack.to_owned(),
            lost: BTreeSet::from([id]),
            ..RepairPlan::default()
        };
        let mut others = self.packs().await?;
        others.retain(|other| self.inner.state().may_have_copies(&other.key));
        self.find_duplicates(&mut plan, others).await?;

        let Some((key, range)) = plan.elsewhere.remove(&id) else {
            return Ok(None);
        };
        let stored = self.read_if_intact(id, &key, range).await?;
        Ok(stored.and_then(|stored| format::unpack_block(&self.inner.naming, id, &stored).ok()))
    }

    /// Looks for the lost blocks of a plan in other packs: an interrupted groom leaves blocks that are stored
    /// twice.
    async fn find_duplicates(&self, plan: &mut RepairPlan, packs: Vec<ObjectMeta>) -> Result<(), StoreError> {
        for other in packs.into_iter().filter(|other| other.key != plan.pack) {
            let (key, open::IndexRead::Intact(entries)) = open::read_index(&self.inner, other).await? else {
                continue;
            };
            for entry in entries {
                if plan.lost.contains(&entry.id) && self.read_if_intact(entry.id, &key, entry.range()).await?.is_some()
                {
                    plan.lost.remove(&entry.id);
                    plan.elsewhere.insert(entry.id, (key.clone(), entry.range()));
                }
            }
            if plan.lost.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Carries out a plan, and returns the lost blocks: those of the plan, and those that can no longer be read where
    /// the plan found them. If there are none, no block is located in the pack any more: the caller publishes that it
    /// is condemned, and then removes it with [`PackStore::remove_condemned`].
    pub async fn repair(&self, plan: &RepairPlan) -> Result<BTreeSet<BlockId>, StoreError> {
        let Some(fence) = &self.inner.fence else {
            return Err(StoreError::refused(
                &plan.pack,
                "opened to read; open it with an epoch to repair",
            ));
        };
        fence.check().await?;

        let mut lost = plan.lost.clone();
        for (id, (key, range)) in &plan.elsewhere {
            match self.read_if_intact(*id, key, range.clone()).await? {
                Some(stored) => self.put_again(*id, stored),
                None => _ = lost.insert(*id),
            }
        }

        for id in &plan.in_memory {
            let raw = self.inner.cache().get(id);
            match raw.filter(|raw| self.inner.naming.fits(id, raw)) {
                Some(raw) => self.put_again(*id, headwater_block::stored::pack(&raw)),
                None => _ = lost.insert(*id),
            }
        }

        // Intact blocks of the damaged pack are copied only if the pack can be deleted.
        if lost.is_empty() {
            for id in &plan.in_place {
                match self.read_in_place(*id, &plan.pack).await? {
                    Some(stored) => self.put_again(*id, stored),
                    None => _ = lost.insert(*id),
                }
            }
        }

        self.flush().await?;
        if !lost.is_empty() {
            self.inner.state().lost.extend(lost.iter().copied());
        }
        Ok(lost)
    }

    /// The lost blocks that were not stored again since.
    pub fn lost(&self) -> BTreeSet<BlockId> {
        self.inner.state().lost.clone()
    }

    /// Records that these blocks cannot be read, so that they are stored again when they are put.
    pub fn add_lost(&self, lost: impl IntoIterator<Item = BlockId>) {
        self.inner.state().lost.extend(lost);
    }

    /// Forgets where lost blocks are that no image needs, so that the rest of their pack can be repaired. They stay among
    /// the [`PackStore::lost`] ones, since the head may still refer to them.
    pub fn give_up(&self, lost: &BTreeSet<BlockId>) {
        let mut state = self.inner.state();
        // One that is no longer lost was stored again meanwhile.
        for id in lost.intersection(&state.lost.clone()) {
            state.unlink(id);
        }
    }

    /// Finds the lost blocks of a damaged pack again, after the store was opened by a new process.
    pub async fn load_lost_blocks(&self, pack: &str) -> Result<(), StoreError> {
        let plan = self.plan_repair(pack).await?;
        self.inner.state().lost.extend(plan.lost);
        Ok(())
    }

    /// Moves a block into the open pack. Its old pack counts as *drained* until that is durable, so that no groom deletes it
    /// earlier.
    fn put_again(&self, id: BlockId, stored: Bytes) {
        let mut state = self.inner.state();
        if let Some(BlockState::Packed { key, .. }) = state.find(&id) {
            state.drained.insert(key);
        }
        state.unlink(&id);
        state.add_again(id, stored);
    }
}
