//! Recovery images are kept for the point-in-time window, and expire with its oplog.

use std::collections::BTreeSet;

use headwater_model::{Epoch, Incarnation, Optime, ReplicaSetId, limits};

use super::replica_sets::{check_epoch, find};
use crate::records::replica_sets::{Coverage, ImageRef};
use crate::records::response::{Answer, Response};
use crate::state::State;

/// Keeps the recovery image, unless another one has replaced it or anything is damaged.
pub(crate) fn keep(state: &mut State, set: &ReplicaSetId, epoch: Epoch, name: &str) -> Answer {
    let is_damaged = state.has_damaged_images(set);
    let record = find(state, set)?;
    check_epoch(set, record, epoch)?;

    let is_new = record.window_images.iter().all(|kept| kept.name != name);
    if is_new
        && !is_damaged
        && let Some(image) = record.recovery_image.clone()
        && image.name == name
    {
        // The coverage is left out, since the record must fit into a command. The manifest of the image still has it.
        let coverage = Coverage::default();
        record.window_images.push(ImageRef { coverage, ..image });
        thin_out(&mut record.window_images);
    }
    Ok(Response::Done)
}

/// Beyond the limit, removes the image whose neighbours are closest, so that the others stay evenly spread.
fn thin_out(images: &mut Vec<ImageRef>) {
    let gap = |n: &usize| images[n + 1].at.ts.seconds().abs_diff(images[n - 1].at.ts.seconds());
    if limits::WINDOW_IMAGES_MAX.is_exceeded_by(images.len())
        && let Some(closest) = (1..images.len() - 1).min_by_key(gap)
    {
        images.remove(closest);
    }
}

pub(crate) fn remove(state: &mut State, set: &ReplicaSetId, epoch: Epoch, only: Option<&BTreeSet<String>>) -> Answer {
    let record = find(state, set)?;
    check_epoch(set, record, epoch)?;
    match only {
        Some(names) => record.window_images.retain(|image| !names.contains(&image.name)),
        None => record.window_images.clear(),
    }
    Ok(Response::Done)
}

/// Removes the images after which the oplog has expired.
pub(super) fn expire(state: &mut State, set: &ReplicaSetId, incarnation: Incarnation, after: Optime, until: Optime) {
    if let Some(record) = state.replica_sets.get_mut(set) {
        let has_expired = |image: &ImageRef| image.incarnation == incarnation && (after..until).contains(&image.at);
        record.window_images.retain(|image| !has_expired(image));
    }
}
