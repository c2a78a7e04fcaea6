//! The blocks and images of one replica set in a copy: they are added, scrubbed and groomed.
//!
//! A *scrub* reads packs to find damage, and heals it from the first store. A *groom* marks the blocks that the images need as
//! *live*, and moves them out of packs that are mostly dead. Both together are *maintenance*. Neither deletes a pack itself.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use headwater_cluster::ImageRef;
use headwater_cluster::grooms::PACKS_PER_COMMAND;
use headwater_cluster::integrity::Counts;
use headwater_head::live_blocks::{LiveBlockMarker, visit};
use headwater_head::{HeadError, Image};
use headwater_model::erasure::Sweep;
use headwater_model::{BlockId, Incarnation, limits};
use headwater_store::blocks::Blocks;
use headwater_store::objects::{ObjectMeta, StoreError, unless_immutable};
use headwater_store::pack::PackStore;
use headwater_store::pack::groom::{self, Thresholds};
use headwater_store::repository::Repository;

/// Collects the blocks that a store lacks. Looking a block up also marks it as live for a running scan.
struct Missing<'a> {
    store: &'a PackStore,
    ids: Vec<BlockId>,
}

impl LiveBlockMarker for Missing<'_> {
    fn leaf(&mut self, id: BlockId) -> Result<(), StoreError> {
        if !self.store.contains(id) {
            self.ids.push(id);
        }
        Ok(())
    }

    /// Always descends, since after an interrupted transfer the store may have a node without its children.
    fn node(&mut self, id: BlockId) -> Result<bool, StoreError> {
        self.leaf(id).map(|()| true)
    }
}

/// Whether an error is about the stored bytes, so that repeating the request does not help.
pub fn is_damage(error: &HeadError) -> bool {
    match error {
        HeadError::Store(error) => matches!(error, StoreError::Damaged { .. } | StoreError::NotFound(_)),
        _ => true,
    }
}

/// A replica set in both stores. The copy is opened for writing, under an epoch of its own.
pub struct Pair {
    pub first: Repository,
    pub copy: Repository,
}

/// The result of maintenance.
#[derive(Default)]
pub struct Maintained {
    /// Packs whose live blocks are durable elsewhere. They may be deleted once a catalog has condemned them.
    pub condemned: Vec<String>,
    /// What stays damaged.
    pub damage: Vec<String>,
    /// What was damaged, and is healed.
    pub healed: Vec<String>,
    /// What was read.
    pub counts: Counts,
    /// The new record of the sweep, if the groom has advanced one.
    pub sweep: Option<Sweep>,
}

/// The share of the stored objects that a scrub reads. The name of an object gives it a *turn*: one day of each cycle.
#[derive(Clone)]
pub struct Share {
    turns: BTreeSet<u64>,
    cycle_days: u64,
}

impl Share {
    /// The objects whose turn is on one of these days, in a cycle of `cycle_days`.
    pub fn of_days(days: Range<u64>, cycle_days: u64) -> Share {
        let turns = days.take(cycle_days as usize).map(|day| day % cycle_days).collect();
        Share { turns, cycle_days }
    }

    /// Everything.
    pub fn all() -> Share {
        Share::of_days(0..1, 1)
    }

    /// Whether it includes the object of this name.
    pub fn has(&self, name: &str) -> bool {
        let turn = name.bytes().map(u64::from).sum::<u64>().checked_rem(self.cycle_days);
        turn.is_some_and(|turn| self.turns.contains(&turn))
    }
}

impl Pair {
    /// Copies the blocks of an image that the copy lacks, and then its manifest. `suspect_first` gets the failed reads of the
    /// first store, and no error of the copy.
    pub async fn transfer(&self, image: &ImageRef, suspect_first: impl Fn(&StoreError)) -> Result<(), HeadError> {
        let read = self.first.images(image.incarnation).get(&image.name).await;
        if let Err(error) = &read {
            suspect_first(error);
        }
        let manifest = read?;

        let source: Arc<dyn Blocks> = self.first.blocks().clone();
        let mut missing = Missing {
            store: self.copy.blocks(),
            ids: Vec::new(),
        };
        let visited = visit(&source, &Image::decode(&manifest)?, &mut missing).await;
        if let Err(HeadError::Store(error)) = &visited {
            suspect_first(error);
        }
        visited?;

        // The visit goes from the last key to the first, and restores read the other way.
        missing.ids.reverse();
        let lost = self.copy.blocks().take_from(self.first.blocks(), &missing.ids).await?;
        if let Some(id) = lost.first() {
            let error = StoreError::damaged(&format!("block {id}"), "the primary store has lost it");
            suspect_first(&error);
            return Err(error.into());
        }

        let images = self.copy.images(image.incarnation);
        Ok(images.replace(&image.name, &manifest).await?)
    }

    /// Reads a share of the packs. Returns the damaged ones, whose blocks are then in other packs as far as either store has them.
    pub async fn scrub(&self, share: &Share, done: &mut Maintained) -> Result<Vec<String>, StoreError> {
        let store = self.copy.blocks();
        let mut damaged = Vec::new();
        store.load_all_packs().await?;
        let unreadable = store.damaged_packs();
        let is_due = |pack: &ObjectMeta| share.has(&pack.key) && !unreadable.contains(&pack.key);

        for pack in store.packs().await?.into_iter().filter(is_due) {
            done.counts.objects += 1;
            done.counts.bytes += pack.size;
            let verdict = store.verify_pack(&pack.key).await?;
            if verdict.is_none_or(|verdict| verdict.is_sound()) {
                continue;
            }

            tracing::warn!(
                pack = pack.key,
                "a pack of a copy is damaged, and is healed from the primary store"
            );
            // The first repair moves the blocks that the copy can still read. The second one confirms that none is left in the
            // pack.
            let lost = Vec::from_iter(store.repair(&store.plan_repair(&pack.key).await?).await?);
            let lost_in_both = store.take_from(self.first.blocks(), &lost).await?;
            store.give_up(&lost_in_both);
            if store.repair(&store.plan_repair(&pack.key).await?).await?.is_empty() {
                done.healed.push(format!("blocks of {}", pack.key));
                damaged.push(pack.key);
            }
        }
        Ok(damaged)
    }

    /// Marks the blocks of an image as live, reading only the copy.
    async fn mark(&self, image: &ImageRef, marks: &mut dyn LiveBlockMarker) -> Result<(), HeadError> {
        let manifest = self.copy.images(image.incarnation).get(&image.name).await?;
        let blocks: Arc<dyn Blocks> = self.copy.blocks().clone();
        visit(&blocks, &Image::decode(&manifest)?, marks).await
    }

    /// Completes these images from the first store, deletes all others, and empties the packs that are
    /// mostly dead, or that a `sweep` takes. While an image stays damaged, no block is known to be dead.
    pub async fn groom(
        &self,
        images: &[ImageRef],
        thresholds: Thresholds,
        sweep: Option<&Sweep>,
        now_ms: i64,
        done: &mut Maintained,
    ) -> Result<(), HeadError> {
        let store = self.copy.blocks();
        let Some(mut scan) = store.begin_live_scan().await? else {
            return Ok(());
        };

        done.counts.images = images.len() as u64;
        for image in images {
            // A damaged image is transferred again, which also marks its blocks: see `Missing`.
            let marked = match self.mark(image, &mut scan).await {
                Err(error) if is_damage(&error) => match self.transfer(image, |_| {}).await {
                    Ok(()) => {
                        done.healed.push(format!("a part of its snapshot at {}", image.at.ts));
                        Ok(())
                    }
                    // The image cannot be healed, so the original damage is reported.
                    Err(transfer_error) if is_damage(&transfer_error) => Err(error),
                    Err(transfer_error) => Err(transfer_error),
                },
                marked => marked,
            };
            match marked {
                Err(error) if is_damage(&error) => done
                    .damage
                    .push(format!("its snapshot at {} is damaged: {error}", image.at.ts)),
                marked => marked?,
            }
        }

        self.delete_other_images(images).await?;
        if !done.damage.is_empty() {
            return Ok(());
        }

        done.condemned = store.damaged_packs();
        let (plan, swept) = groom::plan_with(&scan.weigh().await?, thresholds, sweep, now_ms);
        for batch in groom::batches(&plan, limits::PACK_TARGET_BYTES as u64, PACKS_PER_COMMAND) {
            match scan.condemn(&batch).await {
                // The packs so far make room for the next groom.
                Err(StoreError::Full(_)) if !done.condemned.is_empty() => return Ok(()),
                moved => _ = moved?,
            }
            done.condemned.extend(batch.into_iter().map(|pack| pack.key));
        }
        done.sweep = swept;
        Ok(())
    }

    /// Deletes the manifests that are neither among `kept` nor in the first store.
    async fn delete_other_images(&self, kept: &[ImageRef]) -> Result<(), StoreError> {
        let newest = kept.iter().map(|image| image.incarnation.0).max().unwrap_or(0);
        for incarnation in (1..=newest).map(Incarnation) {
            let stored = self.copy.images(incarnation);
            let listed = stored.list().await?;
            // An image that the first store has may yet be copied under the same name, which a late deletion would hit.
            let of_first = self.first.images(incarnation).list().await?;

            for name in &listed {
                if of_first.contains(name) || kept.iter().any(|image| image.name == *name) {
                    continue;
                }
                if unless_immutable(stored.delete(name).await)?.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}
