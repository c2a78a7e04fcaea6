//! Reads what a store says about the lost cluster. It decides nothing. An error of the store ends it; damage is
//! recorded as a finding.
//!
//! [`scan_store`] reads the newest catalog that is whole, and then the *outline* of the store: a partial listing whose names
//! show the replica sets, incarnations and epochs. It then reads the data keys, the manifests of images, and the range of each
//! oplog. An incarnation may have a *saved listing*, an object with the names of its images, which spares listing them all.
//!
//! In `Result<Result<T, String>, StoreError>`, the inner error is damage, and the outer one ends the scan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_backup::replica_set::blocks::reference;
use headwater_cluster::catalog::{Catalog, CatalogEntry, Directories};
use headwater_cluster::codec::Version;
use headwater_cluster::history::EPOCH_GAP;
use headwater_cluster::{ImageRef, Level};
use headwater_head::{Image, LostRange};
use headwater_host::Host;
use headwater_model::{DeploymentName, Epoch, Incarnation, Optime, ReplicaSetId, WrappedKey};
use headwater_store::catalog::{self, CatalogName};
use headwater_store::images::ImageStore;
use headwater_store::layout::images::{epoch_of, position_of};
use headwater_store::layout::{self, Evidence, prefix};
use headwater_store::markers::{self, Marker};
use headwater_store::objects::{Objects, Part, StoreError};
use headwater_store::oplog_store::{OplogStore, Walked};
use headwater_store::saved_listing::Extent;
use headwater_store::sealed::{Keyring, SealedObjects, record};
use headwater_store::{ownership, release};
use tokio::time::Instant;

use crate::catalog::format::StoredCatalog;
use crate::plan::plan_recovery;

/// How often to check whether the store changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of a store. Deployments are named by their directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreContents {
    /// The cluster that has claimed the store.
    pub claimed: Option<String>,
    /// The catalogs from the newest to the first that is whole; damaged ones with the reason.
    pub catalogs: Vec<(CatalogName, Result<Catalog, String>)>,
    /// The data keys of encrypted deployments.
    pub keys: BTreeMap<DeploymentName, WrappedKey>,
    /// The replica sets that have any object in the store.
    pub sets: BTreeMap<ReplicaSetId, FoundReplicaSet>,
}

/// What the store has of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundReplicaSet {
    /// The highest epoch in the names of fences and images.
    pub epoch: Epoch,
    /// Its incarnations.
    pub incarnations: BTreeMap<Incarnation, FoundIncarnation>,
}

/// What the store has of one incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundIncarnation {
    /// The images by name; damaged ones with the reason.
    pub images: BTreeMap<String, Result<FoundImage, String>>,
    /// The stored oplog is a chain without a gap after the first position, up to the second.
    pub oplog: Option<(Optime, Optime)>,
    /// Stretches that were removed in between, because neither a hold nor the point-in-time window needed them.
    pub oplog_gaps: Vec<(Optime, Optime)>,
    /// Why the oplog cannot be read, or not beyond that range.
    pub oplog_fault: Option<String>,
    /// The documents that images lack, by the name of the image. Only [`super::check_store`] finds them.
    pub lost: BTreeMap<String, Vec<LostRange>>,
    /// The objects of the oplog that are missing or damaged, found in the same way.
    pub broken: Vec<Walked>,
}

/// The contents of an image's manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundImage {
    /// The reference that the control state would have.
    pub image: ImageRef,
    /// The position from which on images of this incarnation are consistent. If `None`, the image must not be restored.
    pub consistent_from: Option<Optime>,
    /// The server version of the source.
    pub source_version: String,
}

/// Reads everything but blocks and oplog entries, of all deployments or `only` of one. Objects with unknown names are
/// ignored. Fails with [`StoreError::Locked`] if the keyring lacks the master key of such a deployment.
pub async fn scan_store(
    host: &Host,
    objects: &Arc<dyn Objects>,
    keyring: &Keyring,
    only: Option<&DeploymentName>,
) -> Result<StoreContents, StoreError> {
    release::check(objects.as_ref(), Level::OWN.0, &Version::OWN.to_string()).await?;
    let mut found = StoreContents {
        claimed: separate_damage(ownership::owner(objects.as_ref()).await)?
            .ok()
            .flatten(),
        ..StoreContents::default()
    };

    for name in catalog::list(objects.as_ref()).await? {
        let read = match separate_damage(catalog::read::<StoredCatalog>(objects.as_ref(), name).await)? {
            Ok(stored) => decrypt_catalog(objects.as_ref(), keyring, limit_to_deployment(stored, only)).await?,
            Err(detail) => Err(detail),
        };
        let is_whole = read.is_ok();
        found.catalogs.push((name, read));
        if is_whole {
            break;
        }
    }

    let catalog = found.catalogs.last().and_then(|(_, read)| read.as_ref().ok());
    let pieces = catalog.map_or(&[][..], |catalog| &catalog.pieces);
    let directory = only.map_or_else(
        || layout::REPLICA_SETS.to_owned(),
        |name| layout::deployment(Directories::of(pieces).directory(name)),
    );
    let outline = objects.list_part(&directory, Part::Outline).await?;
    let mut with_saved_listing = Vec::new();
    for object in &outline {
        with_saved_listing.extend(record_object(&mut found.sets, &object.key));
    }

    // What is left of a deployment that was being erased does not come back.
    for piece in pieces {
        if let CatalogEntry::Erasing { directory, .. } = piece {
            found.sets.retain(|set, _| set.deployment() != directory);
        }
    }

    let deployments: BTreeSet<DeploymentName> = found.sets.keys().map(|set| set.deployment().clone()).collect();
    for name in deployments {
        let key = key_of(objects.as_ref(), &found, &name).await?;
        found.keys.extend(key.map(|wrapped| (name, wrapped)));
    }

    // The saved listing and what follows it usually suffice. The whole directory is listed only if something seems lost.
    for extent in [Extent::Recent, Extent::Whole] {
        for (set, found_set) in &mut found.sets {
            let objects = &objects_of(host, objects, keyring, &found.keys, set).await?;
            for (incarnation, contents) in &mut found_set.incarnations {
                let images = ImageStore::new(objects.clone(), &prefix(set), set, *incarnation, None);
                if extent == Extent::Recent {
                    read_incarnation(objects, &images, set, *incarnation, contents).await?;
                }
                if with_saved_listing.contains(&(set.clone(), *incarnation)) {
                    add_listed_images(&images, extent, contents).await?;
                }
            }

            let images = found_set
                .incarnations
                .values()
                .flat_map(|contents| contents.images.keys());
            let epochs = images.filter_map(|name| epoch_of(name));
            found_set.epoch = epochs.fold(found_set.epoch, Epoch::max);
        }
        if with_saved_listing.is_empty() || is_as_catalogued(&found) {
            break;
        }
    }
    Ok(found)
}

/// Whether the images that were found suffice: nothing is lost, and no daemon has worked on without writing catalogs.
fn is_as_catalogued(found: &StoreContents) -> bool {
    let Some((_, Ok(catalog))) = found.catalogs.first() else {
        return false;
    };
    let is_known = |found_set: &FoundReplicaSet| found_set.epoch.0 <= catalog.last_epoch.0.saturating_add(EPOCH_GAP);
    found.sets.values().all(is_known) && plan_recovery(found, 0).is_ok_and(|plan| plan.report.losses.is_empty())
}

/// Adds the images of an incarnation that has a saved listing, since the outline of the store may lack them.
async fn add_listed_images(
    images: &ImageStore,
    extent: Extent,
    contents: &mut FoundIncarnation,
) -> Result<(), StoreError> {
    for name in images.listing(extent).await?.names() {
        if !contents.images.contains_key(name) {
            match images.get(name).await {
                Err(StoreError::NotFound(_)) => {}
                read => _ = contents.images.insert(name.to_owned(), decode_image(name, read)?),
            }
        }
    }
    Ok(())
}

/// The objects of a replica set, decrypted if its deployment has one of these keys.
pub(super) async fn objects_of(
    host: &Host,
    objects: &Arc<dyn Objects>,
    keyring: &Keyring,
    keys: &BTreeMap<DeploymentName, WrappedKey>,
    set: &ReplicaSetId,
) -> Result<Arc<dyn Objects>, StoreError> {
    let Some(wrapped) = keys.get(set.deployment()) else {
        return Ok(objects.clone());
    };
    let key = keyring.open(set.deployment(), wrapped).await?;
    Ok(Arc::new(SealedObjects::new(objects.clone(), key, host.entropy.clone())))
}

/// A catalog without the other deployments.
fn limit_to_deployment(mut stored: StoredCatalog, only: Option<&DeploymentName>) -> StoredCatalog {
    if let Some(only) = only {
        let only = &Directories::of(&stored.plain.pieces).directory(only).clone();
        stored
            .plain
            .pieces
            .retain(|piece| piece.deployment().is_none_or(|name| name == only));
        stored.sealed.retain(|name, _| name == only);
    }
    stored
}

/// Decrypts a catalog; the inner error says what is wrong with it.
async fn decrypt_catalog(
    objects: &dyn Objects,
    keyring: &Keyring,
    stored: StoredCatalog,
) -> Result<Result<Catalog, String>, StoreError> {
    let mut whole = stored.plain;
    for (name, part) in stored.sealed {
        let written = separate_damage(record::read(objects, &name).await)?.unwrap_or_default();
        let key = keyring.open(&name, &newest_wrapping(part.key.clone(), written)).await?;
        match part.open(&name, &key) {
            Ok(pieces) => whole.pieces.extend(pieces),
            Err(detail) => return Ok(Err(format!("its entry for {name}: {detail}"))),
        }
    }
    Ok(Ok(whole))
}

/// A data key as the newest master key wraps it. After a rotation, the records `written` in the store may be ahead of the
/// catalog.
fn newest_wrapping(key: WrappedKey, written: Vec<WrappedKey>) -> WrappedKey {
    let mut newer = written.into_iter();
    newer
        .find(|wrapped| wrapped.key == key.key && wrapped.revision > key.revision)
        .unwrap_or(key)
}

/// The data key of a deployment: the one that the catalog names, in its newest wrapping. Without a catalog, the one in the store.
async fn key_of(
    objects: &dyn Objects,
    found: &StoreContents,
    name: &DeploymentName,
) -> Result<Option<WrappedKey>, StoreError> {
    let catalog = found.catalogs.last().and_then(|(_, read)| read.as_ref().ok());
    let named = catalog.and_then(|catalog| {
        catalog.pieces.iter().find_map(|piece| match piece {
            CatalogEntry::Deployment { name: of, deployment } if of == name => Some(deployment.key.clone()),
            _ => None,
        })
    });

    let mut written = separate_damage(record::read(objects, name).await)?.unwrap_or_default();
    Ok(match named {
        // No catalog names the deployment.
        None => written.pop(),
        // The catalog says that it is not encrypted.
        Some(None) => None,
        Some(Some(key)) => Some(newest_wrapping(key, written)),
    })
}

/// Separates damage from errors: a damaged or missing object is a finding, anything else is an error.
pub(super) fn separate_damage<T>(read: Result<T, StoreError>) -> Result<Result<T, String>, StoreError> {
    match read {
        Ok(value) => Ok(Ok(value)),
        Err(error @ (StoreError::Damaged { .. } | StoreError::NotFound(_))) => Ok(Err(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Records what the name of an object shows. If it is the saved listing of the images of an incarnation, it returns that.
fn record_object(sets: &mut BTreeMap<ReplicaSetId, FoundReplicaSet>, key: &str) -> Option<(ReplicaSetId, Incarnation)> {
    let (id, evidence) = layout::evidence(key)?;
    let found_set = sets.entry(id.clone()).or_default();
    match evidence? {
        Evidence::Epoch(epoch) => found_set.epoch = found_set.epoch.max(epoch),
        Evidence::Incarnation(incarnation) => {
            found_set.incarnations.entry(incarnation).or_default();
        }
        Evidence::Image(incarnation, name) => {
            let images = &mut found_set.incarnations.entry(incarnation).or_default().images;
            // `read_incarnation` replaces this placeholder.
            images.insert(name.to_owned(), Err("it was not read".to_owned()));
        }
        Evidence::ListedImages(incarnation) => {
            found_set.incarnations.entry(incarnation).or_default();
            return Some((id, incarnation));
        }
    }
    None
}

/// Reads the manifests of the images that the outline has shown, and the range of the oplog.
async fn read_incarnation(
    objects: &Arc<dyn Objects>,
    images: &ImageStore,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    contents: &mut FoundIncarnation,
) -> Result<(), StoreError> {
    for (name, image) in &mut contents.images {
        *image = decode_image(name, images.get(name).await)?;
    }

    let oplog = OplogStore::open(objects.clone(), &prefix(set), set, incarnation).await;
    match separate_damage(oplog)? {
        Ok(oplog) => {
            contents.oplog = oplog.range();
            contents.oplog_gaps = oplog.gaps();
            contents.oplog_fault = oplog.broken_end();
        }
        Err(detail) => contents.oplog_fault = Some(detail),
    }
    Ok(())
}

/// What a manifest says; the inner error says what is wrong with it.
fn decode_image(name: &str, manifest: Result<Bytes, StoreError>) -> Result<Result<FoundImage, String>, StoreError> {
    let image =
        separate_damage(manifest)?.and_then(|manifest| Image::decode(&manifest).map_err(|error| error.to_string()));
    Ok(image.map(|image| FoundImage {
        image: reference(name.to_owned(), &image),
        consistent_from: image.consistent_from,
        source_version: image.source_version,
    }))
}

/// Watches the store for `patience`, and returns the first object that another process writes meanwhile: then the
/// cluster still runs. It *knocks* with an object of its own, so that a leader that has nothing to store writes too.
pub async fn detect_running_cluster(
    objects: &dyn Objects,
    found: &StoreContents,
    token: u64,
    patience: Duration,
) -> Result<Option<String>, StoreError> {
    let end = Instant::now() + patience;
    let before = &volatile_objects(objects, found).await?;

    // If the knock cannot be written, a leader takes longer to show itself. A patience of zero never waits.
    let watch = |extra_wait: Duration| async move {
        let end = if patience.is_zero() { end } else { end + extra_wait };
        while Instant::now() < end {
            tokio::time::sleep(POLL_INTERVAL.min(end - Instant::now())).await;
            if let Some(new) = volatile_objects(objects, found).await?.difference(before).next() {
                return Ok(Some(new.clone()));
            }
        }
        Ok(None)
    };
    markers::while_knocking(objects, token, watch).await
}

/// Waits until the store has a newer catalog than the one that was found, for `patience` at most.
pub async fn await_newer_catalog(
    objects: &dyn Objects,
    found: &StoreContents,
    patience: Duration,
) -> Result<(), StoreError> {
    let end = Instant::now() + patience;
    let known = found.catalogs.first().map(|(name, _)| name);
    while catalog::list(objects).await?.first() <= known && Instant::now() < end {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The names of the objects that a running cluster writes all the time.
async fn volatile_objects(objects: &dyn Objects, found: &StoreContents) -> Result<BTreeSet<String>, StoreError> {
    let mut keys = BTreeSet::from_iter(catalog::list(objects).await?.into_iter().map(CatalogName::key));
    let markers = match found.claimed.as_ref().zip(found.catalogs.first()) {
        Some((cluster, (catalog, _))) => markers::list_from(objects, cluster, catalog.index).await?,
        None => markers::list(objects).await?,
    };
    keys.extend(markers.iter().map(Marker::key));

    let mut listed = Vec::new();
    for (set, found_set) in &found.sets {
        let prefix = prefix(set);
        listed.extend(objects.list(&layout::fences::directory(&prefix)).await?);
        if let Some((newest, contents)) = found_set.incarnations.last_key_value() {
            listed.extend(objects.list(&layout::sync::directory(&prefix, *newest)).await?);

            // New images and slices sort after those that the scan has found, so only the ends of their directories are listed.
            let images = layout::images::directory(&prefix, *newest);
            let last_image = contents.images.keys().filter_map(|name| position_of(name)).max();
            let start = layout::images::key(&images, &layout::images::names_from(last_image.unwrap_or_default()));
            listed.extend(objects.list_part(&images, Part::After(&start)).await?);

            let oplog = layout::oplog::directory(&prefix, *newest);
            let start = layout::oplog::slices_from(&oplog, contents.oplog.map_or(0, |(_, tip)| tip.ts.seconds()));
            listed.extend(objects.list_part(&oplog, Part::After(&start)).await?);
        }
    }
    keys.extend(listed.into_iter().map(|object| object.key));
    Ok(keys)
}
