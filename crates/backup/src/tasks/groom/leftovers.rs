//! Removes image manifests that the control state does not name, and sync slices of syncs that are over.
//!
//! Manifests are compared under a lock that every writer of an image holds until the control state names its image.
//! Images that this process wrote within the last minute, and whose outcome it does not know, are left alone: the
//! command that publishes them may still arrive. Such a command may also wait in a leader's log while there is no
//! majority, and be committed in the end. Therefore nothing is deleted before a later command was committed.
//!
//! A control state that was set back does not name the later snapshots either, so the history is checked after the listing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::history::{DisagreementKind, StoreName};
use headwater_cluster::{ReplicaSet, State, retention};
use headwater_daemon_context::history;
use headwater_daemon_context::work::WorkError;
use headwater_model::{Feature, Incarnation, Phase, ReplicaSetId, Ts};
use headwater_store::images::ImageListing;
use headwater_store::layout::images::{epoch_of, position_of};
use headwater_store::objects::{StoreError, unless_immutable};
use headwater_store::saved_listing::Extent;

use super::report_removed;
use crate::replica_set::ReplicaSetContext;

/// An image, by its incarnation and name.
pub type ImageName = (Incarnation, String);
/// The images of each incarnation.
pub type Listings = BTreeMap<Incarnation, ImageListing>;

/// How often a listing is saved. A later listing then passes the delete markers of at most 60 recovery images, in two
/// milliseconds.
const SAVE_EVERY_SECONDS: u32 = 3600;

/// The images that may be removed: listed, not known to the control state, and not about to be published. An image that
/// a former owner wrote is never about to be published, since a command with its epoch is rejected.
pub fn plan(
    listed: &BTreeSet<ImageName>,
    known: &BTreeSet<ImageName>,
    being_published: &BTreeSet<ImageName>,
) -> Vec<ImageName> {
    let is_unreferenced = |image: &&ImageName| !known.contains(*image) && !being_published.contains(*image);
    listed.iter().filter(is_unreferenced).cloned().collect()
}

/// The images that the control state names.
pub fn referenced_images(state: &State, set: &ReplicaSetId) -> BTreeSet<ImageName> {
    retention::images(state, set)
        .map(|image| (image.incarnation, image.name.clone()))
        .collect()
}

/// The stored images of each incarnation.
pub async fn listings(set: &ReplicaSetContext, extent: Extent) -> Result<Listings, WorkError> {
    let (state, record) = set.record()?;
    let mut listings = Listings::new();
    for incarnation in (1..=record.incarnation.0).map(Incarnation) {
        if set.without_images.lock().contains(&incarnation) {
            continue;
        }
        let listing = set.repository.images(incarnation).listing(extent).await?;
        if listing.names().next().is_none() && retention::is_long_expired(&state, &set.id, incarnation) {
            set.without_images.lock().insert(incarnation);
        }
        listings.insert(incarnation, listing);
    }
    Ok(listings)
}

/// The listed images that this owner may remove. Images with a later epoch belong to a successor, even if this process
/// has not heard of it yet.
pub fn own_images(set: &ReplicaSetContext, listings: &Listings) -> Result<BTreeSet<ImageName>, WorkError> {
    let own_epoch = set.record()?.1.epoch;
    let mut own_images = BTreeSet::new();
    for (incarnation, listing) in listings {
        let names = listing
            .names()
            .filter(|name| epoch_of(name).is_none_or(|epoch| epoch <= own_epoch));
        own_images.extend(names.map(|name| (*incarnation, name.to_owned())));
    }
    Ok(own_images)
}

/// Whether to save the listing again after images from `first_deleted` on were deleted. That is due if the saved listing still
/// names one of them, or ends long before `settled`, the position before which no more images are written.
fn should_save(saved_before: Option<Ts>, first_deleted: Ts, settled: Ts) -> bool {
    saved_before.is_none_or(|before| {
        first_deleted < before || settled.seconds().saturating_sub(before.seconds()) >= SAVE_EVERY_SECONDS
    })
}

/// Saves the listings of the incarnations in which images were deleted. `record` must be older than the listings.
async fn save(
    set: &ReplicaSetContext,
    record: &ReplicaSet,
    listings: Listings,
    deleted: &[ImageName],
) -> Result<(), WorkError> {
    for (incarnation, mut listing) in listings {
        let deleted_here: Vec<&String> = deleted
            .iter()
            .filter(|image| image.0 == incarnation)
            .map(|(_, name)| name)
            .collect();
        for name in &deleted_here {
            listing.remove(name);
        }

        // No head goes back before its recovery image.
        let settled = if incarnation == record.incarnation {
            record.recovery_image.as_ref().map(|image| image.at.ts)
        } else {
            Some(listing.names().filter_map(position_of).max().unwrap_or(Ts::ZERO))
        };
        if let Some(first) = deleted_here.iter().find_map(|name| position_of(name))
            && let Some(settled) = settled
            && should_save(listing.saved_before(), first, settled)
        {
            let images = set.repository.images(incarnation);
            images.save_listing(&listing, settled).await?;
        }
    }
    Ok(())
}

/// Whether an image was written after a disagreement with the store began, so that it is no snapshot of the other history.
fn belongs_to_own_history(state: &State, name: &str) -> bool {
    let disagreement = state.history.disagreement(&StoreName::First).zip(epoch_of(name));
    disagreement
        .is_some_and(|(found, epoch)| found.kind != DisagreementKind::OtherWriter && epoch > found.last_foreign_epoch)
}

/// Removes unreferenced images.
pub async fn remove_images(set: &ReplicaSetContext, extent: Extent) -> Result<(), WorkError> {
    let (state, record) = set.record()?;
    let mut deleted = Vec::new();
    let listings = {
        // No image is between its writing and its publishing while this lock is held, so an image is either known by
        // now or not needed.
        let _gate = set.images.write().await;
        // The order matters: list first, then read the control state. Otherwise an image that is published in between
        // would look unreferenced.
        let listings = listings(set, extent).await?;
        let listed = own_images(set, &listings)?;
        let being_published = set.recent_images();
        let left_over = || -> Result<Vec<ImageName>, WorkError> {
            let state = set.state()?;
            Ok(plan(&listed, &referenced_images(&state, &set.id), &being_published))
        };

        if !left_over()?.is_empty() {
            wait_for_raft_commit(set).await?;
            let agrees = history::agrees(&set.ctx, Duration::ZERO).await?;
            let state = set.state()?;
            let may_go = |(_, name): &ImageName| agrees || belongs_to_own_history(&state, name);
            for (incarnation, name) in left_over()?.into_iter().filter(may_go) {
                // They are sorted by age, so a retention rule that keeps one keeps the rest.
                if unless_immutable(set.repository.images(incarnation).delete(&name).await)?.is_none() {
                    break;
                }
                deleted.push((incarnation, name));
            }
        }
        listings
    };

    if state.has(Feature::SavedListings) {
        save(set, &record, listings, &deleted).await?;
    }
    Ok(())
}

/// Removes unreferenced images and slices. `emptied` lists the ended incarnations whose sync slices are known to be gone.
pub async fn remove(
    set: &Arc<ReplicaSetContext>,
    emptied: &mut BTreeSet<Incarnation>,
    extent: Extent,
) -> Result<(), WorkError> {
    remove_images(set, extent).await?;

    let (_, record) = set.record()?;
    for incarnation in (1..record.incarnation.0).map(Incarnation) {
        if !emptied.contains(&incarnation)
            && is_removed(set.repository.sync_without_scan(incarnation).remove_all().await)?
        {
            emptied.insert(incarnation);
        }
    }

    if record.phase == Phase::Complete {
        is_removed(set.stores(record.incarnation).await?.sync.remove_all().await)?;
    }
    Ok(())
}

/// Whether sync slices are gone. If the store keeps them, or has no space for the record of their removal, the groom goes on.
fn is_removed(outcome: Result<(), StoreError>) -> Result<bool, StoreError> {
    match outcome {
        Err(StoreError::Full(_)) => Ok(false),
        outcome => Ok(unless_immutable(outcome)?.is_some()),
    }
}

/// Commits an empty command. A command that publishes an image may wait in a log for as long as there is no majority,
/// and be committed at last. Once a later command is committed, the earlier one is applied here, too, or never will be.
async fn wait_for_raft_commit(set: &ReplicaSetContext) -> Result<(), WorkError> {
    let (_, record) = set.record()?;
    report_removed(set, &record, &[]).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(positions: &[u64]) -> BTreeSet<ImageName> {
        positions.iter().map(|at| (Incarnation(1), at.to_string())).collect()
    }

    #[test]
    fn a_listing_is_saved_when_it_names_a_deleted_image_or_is_an_hour_old() {
        let at = |seconds| Ts::new(seconds, 1);
        assert!(should_save(None, at(10), at(70)));
        assert!(should_save(Some(at(70)), at(10), at(130)));
        assert!(!should_save(Some(at(70)), at(70), at(3669)));
        assert!(should_save(Some(at(70)), at(3610), at(3670)));
    }

    #[test]
    fn an_image_that_is_not_known_goes_unless_it_may_still_become_known() {
        let removed = plan(&set(&[1, 2, 3]), &set(&[1, 9]), &set(&[2]));
        assert_eq!(removed, [(Incarnation(1), "3".to_owned())]);
    }
}
