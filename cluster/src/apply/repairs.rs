//! A head that differed from its source was repaired.

use headwater_model::{Epoch, ReplicaSetId, limits};

use super::replica_sets::{self, check_epoch, check_image, check_incarnation};
use super::{integrity, snapshots};
use crate::records::integrity::{Repair, RepairedImage};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::snapshots::{REPAIR, Snapshot};
use crate::state::State;
use crate::text::shorten;

/// The image becomes a snapshot and the recovery image at once. With only one of them, either a restore or the next
/// owner would begin before the repair, and lose it.
pub(crate) fn publish(state: &mut State, set: &ReplicaSetId, epoch: Epoch, repaired: &RepairedImage) -> Answer {
    let image = &repaired.image;
    check_image(image)?;
    let known = replica_sets::find(state, set)?;
    check_incarnation(set, known, image.incarnation)?;
    check_epoch(set, known, epoch)?;

    let key = (set.clone(), repaired.snapshot.clone());
    match state.snapshots.get(&key) {
        Some(existing) if existing.image.as_ref() == Some(image) => return Ok(Response::Done),
        Some(_) => {
            let message = format!("{set} has another snapshot with the id {}", repaired.snapshot);
            return Err(Response::refused(RejectionKind::Conflict, message));
        }
        None => {}
    }
    if !state.may_repair_at(set, image.at.ts) {
        let message = format!(
            "a repair of {set} must come after all its images, and {} does not",
            image.at
        );
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let id = &repaired.snapshot;
    let at_ms = repaired.completed_ms;
    state
        .snapshots
        .insert(key, Snapshot::requested(image.incarnation, REPAIR, at_ms));
    snapshots::complete(state, set, id, epoch, image, repaired.stored_bytes, at_ms)?;
    integrity::record_head_image(state, set, id);
    replica_sets::find(state, set)?.recovery_image = Some(image.clone());

    // The copy of a collection that joins the backup is published in the same way, but does not count as a repair.
    if repaired.is_copy {
        return Ok(Response::Done);
    }
    let repairs = &mut state.integrity.get_or_default(set).repairs;
    if repairs.len() >= limits::REPAIRS_KEPT_PER_SET {
        repairs.remove(0);
    }
    repairs.push(Repair {
        incarnation: image.incarnation,
        at: image.at,
        example: shorten(&repaired.example, limits::FINDING_MAX_BYTES),
    });
    Ok(Response::Done)
}
