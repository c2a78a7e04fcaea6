//! Marks the blocks of images as live: first those that are needed, then those of as many window images as their budget allows.
//!
//! Images share blocks, so only this order shows what a window image costs. Order of dropping one: command, deletion of its
//! manifest, and only then its blocks count as dead.

use std::collections::BTreeSet;

use headwater_cluster::integrity::CheckKind;
use headwater_cluster::{ImageRef, retention};
use headwater_daemon_context::read_damage::suspect;
use headwater_daemon_context::work::WorkError;
use headwater_head::live_blocks::{LiveBlockMarker, visit};
use headwater_head::{HeadError, Image};
use headwater_model::{BlockId, Feature, limits};
use headwater_store::objects::StoreError;
use headwater_store::pack::groom::LiveBlockScan;
use headwater_store::saved_listing::Extent;

use super::leftovers::{ImageName, listings, own_images, referenced_images, remove_images};
use crate::replica_set::ReplicaSetContext;
use crate::replica_set::blocks::{blocks, manifest};
use crate::tasks::window_images;

/// Marks every stored image but those that are only window images. Returns these, the most useful first.
pub async fn mark_needed(set: &ReplicaSetContext, scan: &mut LiveBlockScan) -> Result<Vec<ImageName>, WorkError> {
    let stored = stored_images(set).await?;
    let optional = optional_images(set)?;
    for image in &stored {
        if !optional.contains(image) {
            mark(set, image, scan).await?;
        }
    }
    Ok(optional)
}

/// Marks the window images that fit into their budget, and drops the others. Returns the bytes that the marked ones add.
///
/// The caller must not hold an unpublished image, since removing manifests waits for that.
pub async fn mark_window_images(
    set: &ReplicaSetContext,
    scan: &mut LiveBlockScan,
    images: Vec<ImageName>,
    is_dry_run: bool,
) -> Result<u64, WorkError> {
    let budget = if !set.state()?.has(Feature::WindowImageBudget) {
        u64::MAX
    } else if window_images::why_unwanted(set).is_some() {
        0
    } else {
        budget(set.ctx.tuning.window_image_budget_bytes, scan.living_bytes())
    };

    let mut kept_bytes = 0;
    let mut unmarked = BTreeSet::new();
    let mut met_damage = false;
    for image in images {
        match added_bytes(set, &image, scan).await? {
            Some(bytes) if kept_bytes + bytes <= budget => {
                mark(set, &image, scan).await?;
                kept_bytes += bytes;
            }
            added => {
                met_damage |= added.is_none();
                unmarked.insert(image);
            }
        }
    }
    if is_dry_run || unmarked.is_empty() {
        return Ok(kept_bytes);
    }

    if met_damage {
        window_images::drop_after_damage(set).await?;
    } else {
        let names = unmarked.iter().map(|(_, name)| name.clone()).collect();
        window_images::drop_named(set, names).await?;
    }
    remove_images(set, Extent::Whole).await?;

    // A restore may have begun with one of them meanwhile, or the store may not allow deleting its manifest yet.
    let still_stored = stored_images(set).await?;
    for image in still_stored.intersection(&unmarked) {
        kept_bytes += added_bytes(set, image, scan).await?.unwrap_or(0);
        mark(set, image, scan).await?;
    }
    Ok(kept_bytes)
}

/// The bytes that window images may add to the `needed_bytes` of all other images.
fn budget(configured: Option<u64>, needed_bytes: u64) -> u64 {
    let share = needed_bytes * limits::WINDOW_IMAGE_BUDGET_PERCENT / 100;
    configured.unwrap_or(share.max(limits::WINDOW_IMAGE_BUDGET_MIN_BYTES))
}

async fn stored_images(set: &ReplicaSetContext) -> Result<BTreeSet<ImageName>, WorkError> {
    // List the store first, then read the control state. An image that is published in between is then in one of the
    // two, or younger than the count.
    let mut images = own_images(set, &listings(set, Extent::Whole).await?)?;
    images.extend(referenced_images(&*set.state()?, &set.id));
    Ok(images)
}

/// The window images that nothing else uses, the most useful first.
fn optional_images(set: &ReplicaSetContext) -> Result<Vec<ImageName>, WorkError> {
    let (state, record) = set.record()?;
    let name = |image: &ImageRef| (image.incarnation, image.name.clone());
    let of_snapshots = state
        .stored_snapshots(&set.id)
        .filter_map(|(_, snapshot)| snapshot.image.as_ref());
    let needed = Vec::from_iter(
        of_snapshots
            .chain(&record.recovery_image)
            .chain(retention::used(&state, &set.id)),
    );
    let needed_names = BTreeSet::from_iter(needed.iter().copied().map(name));

    let optional = record
        .window_images
        .iter()
        .filter(|image| !needed_names.contains(&name(image)));
    Ok(spread(
        optional.map(|image| (image.at.ts.seconds(), name(image))).collect(),
        needed.iter().map(|image| image.at.ts.seconds()).collect(),
    ))
}

/// Orders images, each given with its second. The next one is always the farthest from those before it and from the seconds in
/// `taken`, so the list can be cut anywhere and stays evenly spread.
fn spread<T>(mut images: Vec<(u32, T)>, mut taken: Vec<u32>) -> Vec<T> {
    let mut ordered = Vec::new();
    loop {
        let distance = |index: &usize| taken.iter().map(|second| second.abs_diff(images[*index].0)).min();
        let Some(farthest) = (0..images.len()).max_by_key(distance) else {
            return ordered;
        };

        let (second, image) = images.remove(farthest);
        taken.push(second);
        ordered.push(image);
    }
}

async fn mark(set: &ReplicaSetContext, image: &ImageName, scan: &mut LiveBlockScan) -> Result<(), HeadError> {
    let marked = walk(set, image, scan).await;
    // Leaves are not read, so nothing else reports a missing one.
    if let Err(HeadError::Store(error @ StoreError::NotFound(_))) = &marked {
        suspect(&set.ctx, &set.id, error, CheckKind::Structure);
    }
    marked
}

/// The bytes that marking an image would add; `None` if it is damaged.
async fn added_bytes(
    set: &ReplicaSetContext,
    image: &ImageName,
    scan: &LiveBlockScan,
) -> Result<Option<u64>, HeadError> {
    let mut unmarked = Unmarked { scan, bytes: 0 };
    match walk(set, image, &mut unmarked).await {
        Ok(()) => Ok(Some(unmarked.bytes)),
        Err(error) if error.is_loss() => Ok(None),
        Err(error) => Err(error),
    }
}

async fn walk(set: &ReplicaSetContext, image: &ImageName, marker: &mut dyn LiveBlockMarker) -> Result<(), HeadError> {
    let (incarnation, name) = image;
    let image = Image::decode(&manifest(set, *incarnation, name).await?)?;
    visit(&blocks(set), &image, marker).await
}

/// Sums the blocks that have no mark.
struct Unmarked<'a> {
    scan: &'a LiveBlockScan,
    bytes: u64,
}

impl LiveBlockMarker for Unmarked<'_> {
    fn leaf(&mut self, id: BlockId) -> Result<(), StoreError> {
        self.node(id).map(drop)
    }

    fn node(&mut self, id: BlockId) -> Result<bool, StoreError> {
        let bytes = self.scan.unmarked_bytes(id)?;
        self.bytes += bytes;
        Ok(bytes > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_budget_follows_the_size_of_the_backup() {
        assert_eq!(budget(None, 400 << 30), 200 << 30);
        assert_eq!(budget(None, 4 << 20), 1 << 30);
        assert_eq!(budget(Some(5), 400 << 30), 5);
    }

    #[test]
    fn each_further_image_halves_the_longest_replay() {
        let images = Vec::from_iter((1..8).map(|second| (second, second)));
        assert_eq!(spread(images, vec![0, 8]), [4, 6, 2, 7, 5, 3, 1]);
    }
}
