//! Compares the result of a resync with the incarnation before it. No oplog leads from one to the other, so the watch for losses
//! sees nothing of what went meanwhile, or of what a new source lacks.

use std::collections::BTreeSet;

use headwater_cluster::{HoldCause, ImageRef, Predecessor, ReplicaSet, State, Witness};
use headwater_daemon_context::work::WorkError;
use headwater_head::{Head, HeadError, Image};
use headwater_model::{Namespace, ReplicaSetId, Ts};
use headwater_store::objects::StoreError;

use super::expiry_watch::expiry_of;
use crate::loss::Loss;
use crate::loss::census::{Census, Counted};
use crate::replica_set::ReplicaSetContext;
use crate::replica_set::blocks::{blocks, manifest};
use crate::replica_set::holds::{Event, matcher};

/// The collections of a head at one position.
struct Stocktaking {
    at: Ts,
    census: Census,
    /// The collections whose documents the backup lacks.
    partial: BTreeSet<Namespace>,
}

impl Stocktaking {
    fn of(head: &Head) -> Stocktaking {
        let mut census = Census::default();
        let mut partial = BTreeSet::new();
        for collection in head.collections() {
            if collection.is_partial() {
                partial.insert(collection.namespace().as_users_see().into_owned());
            }
            let counted = Counted {
                documents: head.estimate_documents(collection.uuid()).unwrap_or(0),
                shrinks_by_itself: collection.is_capped() || !expiry_of(collection).is_empty(),
                is_derived: head.is_derived(collection.uuid()),
            };
            census.add(collection.namespace(), counted);
        }

        Stocktaking {
            at: head.applied().ts,
            census,
            partial,
        }
    }
}

/// Places a hold on the former incarnation if `new`, the head of a complete initial sync, has lost much of its data.
pub(super) async fn compare(set: &ReplicaSetContext, record: &ReplicaSet, new: &Head) -> Result<(), WorkError> {
    let limits = set.ctx.tuning.loss;
    let Some(predecessor) = record.predecessor else {
        return Ok(());
    };
    if limits.percent == 0 {
        return Ok(());
    }

    // The head may have ended in the middle of a loss, or before it.
    let watched_s = predecessor.watched.seconds().saturating_sub(limits.within_s);
    let Some([early, end]) = read_former(set, record, predecessor, Ts::new(watched_s, 0)).await? else {
        tracing::warn!(set = %set.id, "the resync is not checked for losses, since no image from before it can be read");
        return Ok(());
    };

    let state = set.state()?;
    let now = Stocktaking::of(new);
    let is_purged = matcher(&set.purges(&state));
    let loss = |first: &Stocktaking, last: &Stocktaking| {
        let is_left_out = |name: &Namespace| {
            is_purged(name)
                || !new.filter().includes(name)
                || first.partial.contains(name)
                || last.partial.contains(name)
        };
        let counted = |taken: &Stocktaking| taken.census.clone().without(is_left_out);
        let reason = counted(first).loss(&counted(last), limits, "at the source before the end of a resync")?;
        let loss = Loss {
            before: first.at,
            until: last.at,
            reason,
        };
        Some(Event::of_loss(loss, Witness::ReplicaSet(set.id.set().to_owned())))
    };

    let across = loss(&end, &now).map(|event| Event {
        cause: HoldCause::NewIncarnation,
        ..event
    });
    let mut unwatched = None;
    if !has_loss_after(&state, &set.id, early.at) {
        unwatched = loss(&early, &end);
        if unwatched.is_none() && across.is_none() {
            unwatched = loss(&early, &now);
        }
    }
    for event in unwatched.iter().chain(&across) {
        set.place_hold(event).await?;
    }
    Ok(())
}

fn has_loss_after(state: &State, set: &ReplicaSetId, at: Ts) -> bool {
    let holds = state.holds.get(set.deployment());
    let mut all = holds.into_iter().flat_map(|holds| holds.all.values());
    all.any(|hold| hold.cause == HoldCause::Loss && hold.until() >= at)
}

/// Counts the former incarnation at `early`, or as soon after it as an image allows, and at the end of its readable oplog.
async fn read_former(
    set: &ReplicaSetContext,
    record: &ReplicaSet,
    former: Predecessor,
    early: Ts,
) -> Result<Option<[Stocktaking; 2]>, WorkError> {
    let state = set.state()?;
    let Some(image) = first_image(&state, &set.id, record, former, early) else {
        return Ok(None);
    };
    let stored = match manifest(set, image.incarnation, &image.name).await {
        Err(error) if is_lasting(&error) => return Ok(None),
        stored => stored?,
    };
    let Ok(image) = Image::decode(&stored) else {
        return Ok(None);
    };
    let mut head = match Head::open_part(blocks(set), image, Box::new(|_, _| false)).await {
        Ok(head) => head,
        Err(HeadError::Store(error)) if !is_lasting(&error) => return Err(error.into()),
        Err(_) => return Ok(None),
    };

    let mut at_early = None;
    let mut can_go_on = true;
    for until in [early, Ts::MAX] {
        if can_go_on {
            can_go_on = match replay(set, former, &mut head, until).await {
                Err(error) if is_lasting(&error) => false,
                replayed => replayed?,
            };
        }
        at_early.get_or_insert_with(|| Stocktaking::of(&head));
    }
    Ok(at_early.map(|early| [early, Stocktaking::of(&head)]))
}

/// Damage is a common reason for a resync, and retention may have removed the oplog after an image. Neither must keep the resync
/// from ending, so only errors that pass are worth another attempt.
fn is_lasting(error: &StoreError) -> bool {
    match error {
        StoreError::Damaged { .. }
        | StoreError::NotFound(_)
        | StoreError::Archived(_)
        | StoreError::Immutable { .. }
        | StoreError::Refused { .. } => true,
        StoreError::Full(_)
        | StoreError::Unavailable { .. }
        | StoreError::NotDurable { .. }
        | StoreError::Locked { .. }
        | StoreError::Fenced { .. } => false,
    }
}

/// The newest readable image of the former incarnation up to `early`, or else its oldest.
fn first_image(
    state: &State,
    set: &ReplicaSetId,
    record: &ReplicaSet,
    former: Predecessor,
    early: Ts,
) -> Option<ImageRef> {
    let mut images = Vec::from_iter(&record.window_images);
    for ((_, id), snapshot) in state.snapshots_of(set) {
        images.extend(
            snapshot
                .image
                .iter()
                .filter(|image| state.is_readable(set, Some(id), image)),
        );
    }
    images.retain(|image| image.incarnation == former.incarnation);
    images.sort_by_key(|image| image.at);

    let newest_before = images.iter().rfind(|image| image.at.ts <= early);
    newest_before.or(images.first()).map(|image| (*image).clone())
}

/// Returns `false` if an entry stops the head.
async fn replay(set: &ReplicaSetContext, former: Predecessor, head: &mut Head, until: Ts) -> Result<bool, StoreError> {
    let oplog = set.oplog_to_read(former.incarnation).await?;
    let mut entries = oplog.read(head.applied()).entries(head.applied().ts, until);
    while let Some(of_slice) = entries.next().await? {
        for entry in of_slice {
            if head.apply(entry).is_err() {
                return Ok(false);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(true)
}
