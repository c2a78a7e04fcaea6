//! Checks that what the manifests of a store name exists: the blocks of every image, and the segments of every oplog.

use std::sync::Arc;

use headwater_head::loss::{ImageLoss, Known, Survey};
use headwater_head::{HeadError, Image};
use headwater_host::Host;
use headwater_store::blocks::Blocks;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::repository::Repository;
use headwater_store::sealed::Keyring;

use crate::scan::{StoreContents, objects_of, separate_damage};

/// What [`check_store`] leaves unread, for users.
pub const NOT_READ: [&str; 2] = [
    "the documents: each of their blocks is in the index of a pack, but a flipped bit in one would go undetected",
    "the oplog's entries: a missing or damaged slice among those that are not merged yet would go undetected",
];

/// Adds to `found` what images and oplogs lack. It reads the index of every pack and the nodes above the leaves.
pub async fn check_store(
    host: &Host,
    objects: &Arc<dyn Objects>,
    keyring: &Keyring,
    found: &mut StoreContents,
) -> Result<(), StoreError> {
    for (set, found_set) in &mut found.sets {
        let objects = objects_of(host, objects, keyring, &found.keys, set).await?;
        let repository = Repository::open_to_read(objects, host, set);
        let packs = repository.blocks();
        // The second listing has the packs into which a running cluster has moved blocks during the first.
        packs.load_new_packs().await?;
        packs.load_new_packs().await?;

        let known = |id| match (packs.contains(id), packs.may_lack_packs()) {
            (true, _) => Known::Whole,
            (false, true) => Known::Doubtful,
            (false, false) => Known::Lost,
        };
        let mut survey = Survey::new(packs.clone(), known);

        for (incarnation, contents) in &mut found_set.incarnations {
            for (name, described) in contents.images.iter_mut().filter(|(_, described)| described.is_ok()) {
                // An error of the store ends the check. Damage becomes the description of this image.
                let manifest = separate_damage(repository.images(*incarnation).get(name).await)?;
                let decoded = manifest.and_then(|bytes| Image::decode(&bytes).map_err(|error| error.to_string()));
                let loss = match decoded {
                    Ok(image) => survey.image(&image).await.map_err(store_error)?,
                    Err(detail) => {
                        *described = Err(detail);
                        continue;
                    }
                };
                match loss {
                    ImageLoss::Everything => {
                        *described = Err("the block that lists its collections is lost".to_owned())
                    }
                    ImageLoss::Ranges(ranges) if ranges.is_empty() => {}
                    ImageLoss::Ranges(ranges) => {
                        contents.lost.insert(name.clone(), ranges);
                    }
                }
            }

            if contents.oplog.is_some() {
                match separate_damage(repository.oplog_without_scan(*incarnation).check_structure().await)? {
                    Ok((_, broken)) => contents.broken = broken,
                    Err(detail) => contents.oplog_fault = Some(detail),
                }
            }
        }
    }
    Ok(())
}

fn store_error(error: HeadError) -> StoreError {
    match error {
        HeadError::Store(error) => error,
        other => StoreError::damaged("an image", other),
    }
}
