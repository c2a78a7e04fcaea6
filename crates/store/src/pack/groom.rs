//! Grooming packs: a scan marks the living blocks, a plan selects packs to delete, and their living blocks are copied
//! elsewhere.
//!
//! The caller goes through these steps: [`PackStore::begin_live_scan`]; [`LiveBlockScan::enter`] or [`LiveBlockScan::mark`] for
//! each block in use; [`LiveBlockScan::weigh`], [`plan`] and [`batches`]; and for each batch [`LiveBlockScan::condemn`] and
//! [`LiveBlockScan::remove`]. A pack is *condemned* once no owner may use its blocks any more.
//!
//! Write order: living blocks durable elsewhere → the caller publishes the condemnation, with its epoch → the pack is
//! deleted. Reversed, blocks would be lost by a crash, or by another owner that still uses the old pack's index. A
//! groom that is interrupted before the last step leaves a pack whose living blocks may be stored twice, which the next
//! scan finds. Packs are deleted in batches, each with no more living bytes than one pack holds, so a groom needs no
//! more free space than that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::erasure::Sweep;
use headwater_model::{BlockId, limits};

pub use super::live_blocks::PackWeight;
use super::{PackStore, format};
use crate::blocks::Blocks;
use crate::objects::{StoreError, unless_immutable};

/// When a pack is worth rewriting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// A pack of which less than this is alive is rewritten, in per cent.
    pub living_percent: u64,
    /// Nothing is rewritten until all packs together have this many dead bytes.
    pub dead_min_bytes: u64,
    /// Packs smaller than this are merged if there are many of them, because opening the store reads the end of each.
    pub small_bytes: u64,
}

/// Fewer small packs than this are not merged.
const SMALL_AT_LEAST: usize = 16;

/// One groom of a sweep copies at most this part of all living bytes. With an hour between grooms, a sweep takes up to a day.
const SWEPT_PART: u64 = 24;
/// This much is copied in any case, so a small replica set needs only one groom.
const SWEPT_MIN_BYTES: u64 = 1 << 30;

impl Thresholds {
    /// Removes all dead blocks. 97 per cent and not 100, because the index of a pack counts as dead too.
    pub fn all_dead_blocks() -> Self {
        Thresholds {
            living_percent: 97,
            dead_min_bytes: 0,
            ..Thresholds::default()
        }
    }
}

impl Default for Thresholds {
    /// Rewrites packs that are less than three quarters alive, once 64 MiB are dead.
    fn default() -> Self {
        Thresholds {
            living_percent: 75,
            dead_min_bytes: 64 << 20,
            small_bytes: (limits::PACK_TARGET_BYTES / 4) as u64,
        }
    }
}

/// What a groom will do, and the figures that it is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroomPlan {
    /// Packs to delete, those with the least to copy first.
    pub packs: Vec<PackWeight>,
    /// Bytes that will be copied.
    pub copied_bytes: u64,
    /// Bytes that are freed in the end.
    pub freed_bytes: u64,
    /// Living bytes of all packs.
    pub living_bytes: u64,
    /// Dead bytes of all packs.
    pub dead_bytes: u64,
}

/// Selects the packs to delete.
pub fn plan(weights: &[PackWeight], thresholds: Thresholds) -> GroomPlan {
    plan_including(weights, thresholds, &BTreeSet::new())
}

/// Like [`plan`], with the next part of a sweep if one is due. Also returns its record for when all these packs are condemned.
pub fn plan_with(
    weights: &[PackWeight],
    thresholds: Thresholds,
    sweep: Option<&Sweep>,
    now_ms: i64,
) -> (GroomPlan, Option<Sweep>) {
    let Some(sweep) = sweep else {
        return (plan(weights, thresholds), None);
    };

    // Later packs wait for the next turn, or the sweep of a busy replica set would never end.
    let newest = || weights.iter().map(|pack| pack.key.clone()).max();
    let last_pack = sweep.last_pack.clone().or_else(newest);
    let has_dead_block = |pack: &PackWeight| pack.dead_bytes > format::overhead(pack.living_blocks);
    let is_swept = |pack: &&PackWeight| Some(&pack.key) <= last_pack.as_ref() && has_dead_block(pack);

    let living_bytes: u64 = weights.iter().map(|pack| pack.living_bytes).sum();
    let mut budget = (living_bytes / SWEPT_PART).max(SWEPT_MIN_BYTES);
    let mut chosen = BTreeSet::new();
    let mut is_unfinished = false;
    for pack in weights.iter().filter(is_swept) {
        if budget == 0 {
            is_unfinished = true;
            break;
        }
        budget = budget.saturating_sub(pack.living_bytes);
        chosen.insert(pack.number);
    }

    let next = Sweep {
        since_ms: if sweep.last_pack.is_some() {
            sweep.since_ms
        } else {
            now_ms
        },
        last_pack: if is_unfinished { last_pack } else { None },
    };
    (plan_including(weights, thresholds, &chosen), Some(next))
}

/// Selects the packs with these numbers, and those that are worth it.
fn plan_including(weights: &[PackWeight], thresholds: Thresholds, numbers: &BTreeSet<u32>) -> GroomPlan {
    let living_bytes = weights.iter().map(|pack| pack.living_bytes).sum();
    let dead_bytes: u64 = weights.iter().map(|pack| pack.dead_bytes).sum();

    let size = |pack: &PackWeight| pack.living_bytes + pack.dead_bytes;
    let is_small = |pack: &PackWeight| size(pack) < thresholds.small_bytes;
    let many_small = weights.iter().filter(|pack| is_small(pack)).count() >= SMALL_AT_LEAST;
    let is_worth_rewriting = |pack: &&PackWeight| {
        let mostly_dead = pack.living_blocks == 0 || pack.living_bytes * 100 < size(pack) * thresholds.living_percent;
        let pays = (mostly_dead && dead_bytes >= thresholds.dead_min_bytes) || (many_small && is_small(pack));
        pays || numbers.contains(&pack.number)
    };

    let mut packs: Vec<PackWeight> = weights.iter().filter(is_worth_rewriting).cloned().collect();
    packs.sort_by_key(|pack| (pack.living_bytes, pack.number));
    GroomPlan {
        copied_bytes: packs.iter().map(|pack| pack.living_bytes).sum(),
        freed_bytes: packs.iter().map(|pack| pack.dead_bytes).sum(),
        living_bytes,
        dead_bytes,
        packs,
    }
}

/// Divides a plan's packs into batches of at most `packs` packs and at most `living_bytes` to copy. A pack with more
/// than that is a batch of its own. Packs with nothing to copy share no batch with others, so they need no free space.
pub fn batches(plan: &GroomPlan, living_bytes: u64, packs: usize) -> Vec<Vec<PackWeight>> {
    let mut batches: Vec<Vec<PackWeight>> = Vec::new();
    let mut filled = 0;
    for pack in &plan.packs {
        let fits = filled + pack.living_bytes <= living_bytes;
        let is_first_to_copy = filled == 0 && pack.living_bytes > 0;
        match batches.last_mut() {
            Some(batch) if fits && batch.len() < packs && !is_first_to_copy => {
                batch.push(pack.clone());
                filled += pack.living_bytes;
            }
            _ => {
                batches.push(vec![pack.clone()]);
                filled = pack.living_bytes;
            }
        }
    }
    batches
}

fn numbers(packs: &[PackWeight]) -> BTreeSet<u32> {
    packs.iter().map(|pack| pack.number).collect()
}

/// A running scan for living blocks; dropping it ends the scan.
pub struct LiveBlockScan {
    store: Arc<PackStore>,
}

impl Drop for LiveBlockScan {
    fn drop(&mut self) {
        self.store.inner.state().end_live_scan();
    }
}

impl PackStore {
    /// Begins a scan for living blocks: from now on, every block that is put or looked up counts as alive. `None` while
    /// another one runs.
    pub async fn begin_live_scan(self: &Arc<Self>) -> Result<Option<LiveBlockScan>, StoreError> {
        self.load_all_packs().await?;
        let begun = self.inner.state().begin_live_scan();
        Ok(begun.then(|| LiveBlockScan { store: self.clone() }))
    }

    /// The stored bytes of the packs in use. This makes no request.
    pub fn known_bytes(&self) -> u64 {
        let packs = self.inner.state().packs_with_sizes();
        packs.iter().map(|(_, size)| size).sum()
    }

    /// The number of packs, and their stored bytes.
    pub async fn stored_size(&self) -> Result<(u64, u64), StoreError> {
        let packs = self.packs().await?;
        Ok((packs.len() as u64, packs.iter().map(|pack| pack.size).sum()))
    }

    /// Deletes packs that were condemned before this store was opened, or whose removal was interrupted. Returns those that are
    /// gone: the store may not allow deleting all of them yet.
    pub async fn remove_condemned(&self, keys: &[String]) -> Result<Vec<String>, StoreError> {
        let mut gone = Vec::new();
        for key in keys {
            if !key.starts_with(&self.inner.directory) {
                return Err(StoreError::refused(key, "it is not a pack of this replica set"));
            }
            let number = self.inner.state().number_of(key);
            if let Some(number) = number
                && !self.inner.state().are_empty_now(&BTreeSet::from([number]))
            {
                return Err(StoreError::refused(key, "it still has live blocks"));
            }
            gone.extend(self.delete(key).await?);
        }
        Ok(gone)
    }

    /// Deletes a pack and returns its key; `None` if the store does not allow that yet.
    async fn delete(&self, key: &str) -> Result<Option<String>, StoreError> {
        self.inner.check_fence().await?;
        // The pack has no living blocks. Forget it before the delete: even a failed delete may remove it, and no check
        // may then miss it.
        self.inner.state().forget(key);
        Ok(unless_immutable(self.inner.objects.delete(key).await)?.map(|()| key.to_owned()))
    }
}

impl LiveBlockScan {
    /// Marks a block that something living refers to. An unknown block is an error: a groom that does not know all
    /// living blocks must stop.
    pub fn mark(&self, id: BlockId) -> Result<(), StoreError> {
        // During a scan, a lookup marks the block.
        if self.store.inner.state().contains(&id) {
            Ok(())
        } else {
            Err(self.unknown(id))
        }
    }

    /// Marks a block that has children; returns whether these have to be marked.
    pub fn enter(&self, id: BlockId) -> Result<bool, StoreError> {
        let entered = self.store.inner.state().enter(&id);
        entered.ok_or_else(|| self.unknown(id))
    }

    /// How many stored bytes a mark on this block would add to the living ones. It marks nothing.
    pub fn unmarked_bytes(&self, id: BlockId) -> Result<u64, StoreError> {
        let bytes = self.store.inner.state().unmarked_bytes(&id);
        bytes.ok_or_else(|| self.unknown(id))
    }

    /// The stored bytes of the blocks that are alive by the marks so far.
    pub fn living_bytes(&self) -> u64 {
        self.store.inner.state().living().iter().map(|(bytes, _)| bytes).sum()
    }

    fn unknown(&self, id: BlockId) -> StoreError {
        StoreError::NotFound(format!("{}block {id}", self.store.inner.directory))
    }

    /// How much of each pack is alive by the marks so far. Packs with lost blocks are left out: they are kept, because
    /// another tool may be able to read more of them.
    pub async fn weigh(&self) -> Result<Vec<PackWeight>, StoreError> {
        let listed = self.store.packs().await?;
        let sizes: BTreeMap<String, u64> = listed.into_iter().map(|object| (object.key, object.size)).collect();

        let state = self.store.inner.state();
        let living = state.living();
        let damaged = state.packs_with_lost_blocks();
        let intact = (0..).zip(living).filter(|(number, _)| !damaged.contains(number));
        let weights = intact.filter_map(|(number, (living_bytes, living_blocks))| {
            let key = state.packs.get(number as usize)?.clone();
            let size = *sizes.get(&key)?;
            Some(PackWeight {
                key,
                number,
                living_bytes,
                living_blocks,
                dead_bytes: size.saturating_sub(living_bytes),
            })
        });
        Ok(weights.collect())
    }

    /// Makes every living block of the packs durable elsewhere. Afterwards no block is located in them, and they may be
    /// deleted once the caller has published that they are condemned. Returns the bytes copied.
    pub async fn condemn(&self, packs: &[PackWeight]) -> Result<u64, StoreError> {
        let inner = &self.store.inner;
        let mut living: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for (id, at) in inner.state().condemn(&numbers(packs)) {
            living.entry(at.pack).or_default().push((id, at));
        }

        let mut copied = 0;
        let mut moved = Vec::new();
        for pack in packs {
            let Some(living) = living.remove(&pack.number) else {
                continue;
            };
            let bytes = inner.objects.get(&pack.key).await?;
            for (id, at) in living {
                let range = at.offset as usize..(at.offset as usize).saturating_add(at.stored as usize);
                let Some(stored) = bytes.get(range).map(Bytes::copy_from_slice) else {
                    return Err(StoreError::damaged(&pack.key, "it is shorter than its index says"));
                };
                format::unpack_block(&inner.naming, id, &stored).map_err(|error| {
                    inner.state().record_read_error(id, pack.key.clone());
                    StoreError::damaged(&pack.key, error)
                })?;
                copied += stored.len() as u64;
                moved.push((id, stored));
            }
        }

        // Packs without a living block need no write, so even a store without a reserve can delete them.
        if copied > 0 {
            inner.state().close_moved(moved);
            self.store.flush_groom_packs().await?;
        }

        // A failed repair may have moved the blocks of a pack into the open pack, which is only in memory. Such a *drained*
        // pack looks empty, but has the only durable copy until the next flush.
        let is_drained = packs.iter().any(|pack| inner.state().drained.contains(&pack.key));
        let is_emptied = inner.state().are_empty_now(&numbers(packs));
        if is_emptied && !is_drained {
            return Ok(copied);
        }

        self.store.flush().await?;
        if inner.state().are_empty_now(&numbers(packs)) {
            Ok(copied)
        } else {
            let key = packs.first().map_or("", |pack| &pack.key);
            Err(StoreError::refused(
                key,
                "some of its live blocks were not copied to other packs; groom again",
            ))
        }
    }

    /// Deletes condemned packs, and returns those that are gone.
    pub async fn remove(&self, packs: &[PackWeight]) -> Result<Vec<String>, StoreError> {
        if !self.store.inner.state().are_empty_now(&numbers(packs)) {
            let key = packs.first().map_or("", |pack| &pack.key);
            return Err(StoreError::refused(key, "it still has live blocks"));
        }

        let mut gone = Vec::new();
        for pack in packs {
            gone.extend(self.store.delete(&pack.key).await?);
        }
        Ok(gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(number: u32, living_bytes: u64, dead_bytes: u64) -> PackWeight {
        PackWeight {
            key: format!("p{number}"),
            number,
            living_bytes,
            living_blocks: living_bytes,
            dead_bytes,
        }
    }

    #[test]
    fn a_sweep_takes_every_pack_with_a_dead_block_in_parts_and_ends() {
        let weight = |number: u32, dead_bytes| PackWeight {
            key: format!("p{number:03}"),
            living_blocks: 10,
            ..pack(number, SWEPT_MIN_BYTES / 2, format::overhead(10) + dead_bytes)
        };
        let mut weights = Vec::from_iter((0..10).map(|number| weight(number, u64::from(number % 2))));
        assert!(plan(&weights, Thresholds::default()).packs.is_empty());

        let mut sweep = Sweep::counting_from(1);
        for (now_ms, expected) in [(5, &[1, 3][..]), (6, &[5, 7]), (7, &[9])] {
            let (plan, next) = plan_with(&weights, Thresholds::default(), Some(&sweep), now_ms);
            assert_eq!(Vec::from_iter(numbers(&plan.packs)), expected);

            // The blocks of a busy replica set die in the new packs too.
            weights.retain(|pack| !expected.contains(&pack.number));
            weights.push(weight(100 + now_ms as u32, 1));
            sweep = next.unwrap();
        }
        assert_eq!(sweep, Sweep::counting_from(5));
    }

    #[test]
    fn packs_go_that_are_mostly_dead_the_cheapest_first() {
        let weights = [
            pack(0, 90, 10),
            pack(1, 50, 50),
            pack(2, 0, 100),
            pack(3, 10, 90),
            pack(4, 75, 25),
        ];
        let all = Thresholds {
            living_percent: 75,
            dead_min_bytes: 100,
            small_bytes: 0,
        };
        let plan = plan(&weights, all);
        assert_eq!(plan.packs.iter().map(|p| p.number).collect::<Vec<_>>(), [2, 3, 1]);
        assert_eq!((plan.copied_bytes, plan.freed_bytes), (60, 240));
        assert_eq!((plan.living_bytes, plan.dead_bytes), (225, 275));
        let lazy = Thresholds {
            dead_min_bytes: 276,
            ..all
        };
        assert_eq!(super::plan(&weights, lazy).packs, []);
    }

    #[test]
    fn small_packs_are_written_together_when_there_are_many() {
        let thresholds = Thresholds {
            living_percent: 75,
            dead_min_bytes: 1,
            small_bytes: 50,
        };
        let few: Vec<PackWeight> = (0..15).map(|n| pack(n, 10, 0)).chain([pack(15, 100, 0)]).collect();
        assert_eq!(super::plan(&few, thresholds).packs, []);
        let many: Vec<PackWeight> = (0..16).map(|n| pack(n, 10, 0)).chain([pack(16, 100, 0)]).collect();
        assert_eq!(super::plan(&many, thresholds).packs.len(), 16);
    }

    #[test]
    fn a_batch_copies_no_more_than_a_pack_holds() {
        let plan = GroomPlan {
            packs: [0, 0, 0, 30, 60, 60, 200, 10]
                .into_iter()
                .map(|living| pack(0, living, 1))
                .collect(),
            ..GroomPlan::default()
        };
        let sizes = |packs| {
            let batches = batches(&plan, 100, packs);
            batches.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(64), [3, 2, 1, 1, 1]);
        assert_eq!(sizes(2), [2, 1, 2, 1, 1, 1]);
        assert!(super::batches(&GroomPlan::default(), 100, 1).is_empty());
    }
}
