//! Applies the retention policy to the control state: which snapshots stay and why, which oplog is needed, which images
//! may be used.
//!
//! A node that acts on [`plan`] submits a command, and the command is decided here again: in between, a restore may
//! have begun, or a user may have marked the snapshot to be kept.
//!
//! A restore names the image with which it begins in the control state. It is refused there, and planned again, if that
//! image or its oplog has expired since it was planned.
//!
//! The oplog of an incarnation expires in two ways. Its *floor* rises as the point-in-time window moves on. If a hold keeps
//! older oplog, the stretch between the hold and the window is removed instead, and leaves a *gap* `(after, until)`:
//!
//! ```text
//!    expired   |  kept for a hold  |    gap    |  kept for the window  |
//!            floor               after       until                    tip
//! ```
//!
//! An image has two positions: it shows the data as of `at`, and `replay_from` is earlier if a transaction was undecided then.
//! After a new initial sync, the oplog of the ended incarnation expires as a whole: [`is_over`] says that it may, and
//! [`is_expired`] that it has.

use std::collections::BTreeMap;

use headwater_model::{Feature, Incarnation, KeepReason, Optime, Phase, ReplicaSetId, SnapshotId, Ts};

use super::retention_policy::{self, CompletedSnapshot, RecoveryImagePosition, RetentionInputs, RetentionPlan};
use crate::queries::{checkpoints, copies, holds, sharding};
use crate::records::holds::RetainedPeriod;
use crate::records::levels::Level;
use crate::records::replica_sets::ImageRef;
use crate::records::response::{RejectionKind, Response};
use crate::records::restores::RestoreState;
use crate::records::snapshots::{REPAIR, Snapshot};
use crate::records::trash::Item;
use crate::state::State;

/// The images with which running restores of the replica set begin, and the image that waits for other members of its
/// checkpoint.
pub fn used<'a>(state: &'a State, set: &'a ReplicaSetId) -> impl Iterator<Item = &'a ImageRef> {
    let running = state
        .restores
        .values()
        .filter(|restore| restore.state == RestoreState::Running);
    running
        .flat_map(move |restore| restore.pinned(set))
        .chain(checkpoints::images(state, set))
}

/// The images that must stay stored: those of snapshots, also in the trash, the recovery image, window images, and [`used`] ones.
pub fn images<'a>(state: &'a State, set: &'a ReplicaSetId) -> impl Iterator<Item = &'a ImageRef> {
    let of_snapshots = snapshot_images(state, set);
    let of_head = state
        .replica_sets
        .get(set)
        .into_iter()
        .flat_map(|record| record.images());
    of_snapshots.chain(of_head).chain(used(state, set))
}

/// Whether an image is among [`images`], so that the lack of any part of it is damage.
pub fn has_image(state: &State, set: &ReplicaSetId, incarnation: Incarnation, name: &str) -> bool {
    images(state, set).any(|image| image.incarnation == incarnation && image.name == name)
}

/// The images of the complete snapshots of a replica set, also of those in the trash.
fn snapshot_images<'a>(state: &'a State, set: &'a ReplicaSetId) -> impl Iterator<Item = &'a ImageRef> {
    state
        .stored_snapshots(set)
        .filter_map(|(_, snapshot)| snapshot.image.as_ref())
}

/// The last position that a restore can reach from an image: the start of the next gap, or `Optime::LAST` if none follows. If
/// the oplog right after the image is gone, that is the image's own position.
fn last_reachable(state: &State, set: &ReplicaSetId, image: &ImageRef) -> Optime {
    let next_gap = oplog_gaps(state, set, image.incarnation).find(|(_, until)| image.replay_from < *until);
    let end = next_gap.map_or(Optime::LAST, |(after, _)| after);

    let floor = oplog_floor(state, set, image.incarnation);
    let is_before_floor = floor.is_some_and(|floor| image.replay_from < floor);
    if is_before_floor { image.at } else { end.max(image.at) }
}

/// The complete snapshots of a replica set, as the policy needs them.
fn completed_snapshots<'a>(
    state: &State,
    set: &ReplicaSetId,
    level: Level,
    snapshots: impl Iterator<Item = (&'a SnapshotId, &'a Snapshot)>,
) -> Vec<CompletedSnapshot> {
    let plans_by_reach = level.has(Feature::RetentionByReach);
    let complete = snapshots.filter_map(|(id, snapshot)| Some((id, snapshot, snapshot.image.as_ref()?)));
    complete
        .map(|(id, snapshot, image)| CompletedSnapshot {
            id: id.clone(),
            incarnation: image.incarnation,
            at: image.at,
            replay_from: image.replay_from,
            expires_ms: snapshot.expires_ms,
            keep: snapshot.keep,
            is_repair: snapshot.reason == REPAIR,
            is_incomplete: snapshot.missing() > 0,
            leads_to: plans_by_reach.then(|| last_reachable(state, set, image)),
            in_use: used(state, set).any(|used| (used.incarnation, &used.name) == (image.incarnation, &image.name)),
        })
        .collect()
}

/// The snapshots that a replica set would have without the deletions in the trash.
fn snapshots_before_deletions(state: &State, set: &ReplicaSetId, level: Level) -> Vec<CompletedSnapshot> {
    let mut all: BTreeMap<_, _> = state
        .stored_snapshots(set)
        .map(|(id, snapshot)| (id, snapshot.clone()))
        .collect();
    for item in state.trashed_of(set.deployment()) {
        if let Item::Expiry { id, keep, expires_ms } = item
            && let Some(snapshot) = all.get_mut(id)
        {
            snapshot.extend(*keep, *expires_ms);
        }
    }
    completed_snapshots(state, set, level, all.iter().map(|(id, snapshot)| (*id, snapshot)))
}

/// What the planner needs of a replica set, by the rules of a feature level. The head of a removed shard follows no source.
fn inputs_of(state: &State, set: &ReplicaSetId, level: Level) -> Option<RetentionInputs> {
    let record = state.replica_sets.get(set)?;
    let deployment = state.deployments.get(set.deployment())?;
    let is_removed = sharding::member_of(state, set).is_some_and(|member| member.removed);
    let recovery_image = if record.phase == Phase::Complete {
        record.recovery_image.as_ref()
    } else {
        None
    };

    let mut inputs = RetentionInputs {
        incarnation: record.incarnation,
        ended: Vec::new(),
        head: recovery_image.map(|image| RecoveryImagePosition {
            at: image.at,
            replay_from: image.replay_from,
        }),
        newest: recovery_image.map(|image| image.at),
        follows: deployment.active && !is_removed,
        keeps_repairs_by_reach: level.has(Feature::RepairsByReach),
    };

    if level.has(Feature::RetentionByReach) {
        let ended = (1..record.incarnation.0).map(Incarnation);
        inputs.ended = ended.filter(|ended| !is_expired(state, set, *ended)).collect();
        let positions = snapshot_images(state, set).map(|image| image.at);
        inputs.newest = inputs.newest.or_else(|| positions.max());
    }
    Some(inputs)
}

/// The retention plan of a replica set; `None` if the replica set is not known.
pub fn plan(state: &State, set: &ReplicaSetId, now_ms: i64) -> Option<RetentionPlan> {
    plan_at_level(state, set, Level::OWN, now_ms)
}

/// The plan by the rules of a feature level. The rules of a later level only keep more. A command is decided by the rules of the
/// cluster's level, since older daemons must come to the same result.
fn plan_at_level(state: &State, set: &ReplicaSetId, level: Level, now_ms: i64) -> Option<RetentionPlan> {
    let inputs = inputs_of(state, set, level)?;
    let deployment = state.deployments.get(set.deployment())?;
    let window_hours = deployment.schedule.retention.point_in_time_window_hours;
    let holds: Vec<RetainedPeriod> = holds::active(state, set.deployment())
        .map(|(_, hold)| hold.retained_period())
        .collect();
    let listed = completed_snapshots(
        state,
        set,
        level,
        state.snapshots_of(set).map(|((_, id), snapshot)| (id, snapshot)),
    );
    let mut plan = retention_policy::plan(&inputs, window_hours, &listed, &holds, now_ms);

    // Deletions in the trash can be taken back, so whatever a plan without them would keep stays too.
    if state.trashed_of(set.deployment()).next().is_some() {
        let holds: Vec<RetainedPeriod> = state
            .binding_holds(set.deployment())
            .map(|hold| hold.retained_period())
            .collect();
        let window_hours = state.longest_window(set.deployment());
        let all = snapshots_before_deletions(state, set, level);
        plan.keep_for_trash(&retention_policy::plan(&inputs, window_hours, &all, &holds, now_ms));
    }

    // A snapshot also stays while a second copy waits for it.
    let awaited = plan
        .dropped
        .extract_if(.., |id| copies::awaits_snapshot(state, set, id, now_ms));
    plan.kept.extend(awaited.map(|id| (id, [KeepReason::Copy].into())));

    keep_oplog_in_use(&mut plan, state, set, inputs.incarnation, now_ms);
    Some(plan)
}

/// Keeps all oplog after the image of a restore, however far the restore reads, and all that a copy has yet to get.
fn keep_oplog_in_use(
    plan: &mut RetentionPlan,
    state: &State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    now_ms: i64,
) {
    let copied_to = copies::awaits_oplog(state, set, incarnation, now_ms);
    let images = used(state, set).filter(|image| image.incarnation == incarnation);
    let starts = images.map(|image| image.replay_from.min(image.at));
    let Some(read_from) = starts.chain(copied_to).min() else {
        return;
    };

    plan.oplog_needed_from = plan.oplog_needed_from.map(|from| from.min(read_from));
    for (_, until) in &mut plan.oplog_unneeded {
        *until = read_from.min(*until);
    }
    plan.oplog_unneeded.retain(|(after, until)| after < until);
}

/// Whether the oplog of an ended incarnation may expire: the present incarnation can be restored, all of the ended one,
/// whose last entry is `tip`, is older than the window, and no hold, restore or copy needs it.
pub fn is_over(state: &State, set: &ReplicaSetId, incarnation: Incarnation, tip: Optime, now_ms: i64) -> bool {
    let Some(record) = state.replica_sets.get(set) else {
        return false;
    };
    let Some(inputs) = inputs_of(state, set, state.level) else {
        return false;
    };

    let window_ms = i64::from(state.longest_window(set.deployment())) * 3_600_000;
    let retention_now_ms = inputs.retention_now_ms(now_ms);
    let of_present = |snapshot: &Snapshot| {
        let image = snapshot.image.as_ref();
        image.is_some_and(|image| image.incarnation == record.incarnation)
    };
    let has_snapshot = state.snapshots_of(set).any(|(_, snapshot)| of_present(snapshot));

    // A hold needs this oplog if a snapshot of the incarnation precedes the hold, and the oplog reaches the held period.
    let tip_ms = i64::from(tip.ts.seconds()) * 1000;
    let own_images = snapshot_images(state, set).filter(|image| image.incarnation == incarnation);
    let first_snapshot = own_images.map(|image| image.at.ts).min();
    let is_held = state
        .binding_holds(set.deployment())
        .any(|hold| tip_ms >= hold.retained_period().from_ms && first_snapshot.is_some_and(|first| first <= hold.at));

    let is_superseded = incarnation < record.incarnation && record.phase == Phase::Complete && has_snapshot;
    let is_before_window = tip_ms < retention_now_ms.saturating_sub(window_ms);
    let is_copied = copies::awaits_oplog(state, set, incarnation, now_ms).is_none_or(|after| after >= tip);
    let is_in_use = used(state, set).any(|image| image.incarnation == incarnation);
    is_superseded && is_before_window && is_copied && !is_held && !is_in_use
}

/// The position up to which the oplog of an incarnation has expired; `None` if none has.
pub fn oplog_floor(state: &State, set: &ReplicaSetId, incarnation: Incarnation) -> Option<Optime> {
    state.oplog_starts.get(&(set.clone(), incarnation)).copied()
}

/// Oplog of an incarnation that was removed although earlier oplog is still there, oldest first. For each
/// `(after, until)`, the entries after `after` and up to `until` are gone, or are being deleted.
pub fn oplog_gaps<'a>(
    state: &'a State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
) -> impl Iterator<Item = (Optime, Optime)> + use<'a> {
    let gaps = state.oplog_gaps.get(&(set.clone(), incarnation));
    gaps.into_iter().flatten().map(|(after, until)| (*after, *until))
}

/// Whether all of an ended incarnation has expired: whatever is stored of it is no longer needed, also if a delayed
/// write stores it only now.
pub fn is_expired(state: &State, set: &ReplicaSetId, incarnation: Incarnation) -> bool {
    oplog_floor(state, set, incarnation) == Some(Optime::LAST)
}

/// Whether the next incarnation has expired too, so that no delayed write of this one can arrive any more.
pub fn is_long_expired(state: &State, set: &ReplicaSetId, incarnation: Incarnation) -> bool {
    is_expired(state, set, incarnation) && is_expired(state, set, Incarnation(incarnation.0 + 1))
}

/// Rejects a restore to `target` that would begin with an expired image, replay across a repair, or need expired oplog.
pub fn check_usable(state: &State, set: &ReplicaSetId, image: &ImageRef, target: Ts) -> Result<(), Response> {
    let is_same = |other: &ImageRef| (other.incarnation, &other.name) == (image.incarnation, &image.name);
    let snapshots = state.snapshots_of(set);
    let is_kept = snapshots
        .filter_map(|(_, snapshot)| snapshot.image.as_ref())
        .any(is_same)
        || state
            .replica_sets
            .get(set)
            .is_some_and(|record| record.images().any(is_same));
    if !is_kept {
        let message = format!(
            "the image {} of {set} expired meanwhile; plan the restore again",
            image.name
        );
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let mut repairs = state.repairs_of(set).iter();
    if repairs.any(|repair| repair.incarnation == image.incarnation && image.at < repair.at && repair.at.ts <= target) {
        let message = format!("{set} was repaired meanwhile; plan the restore again");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let floor = oplog_floor(state, set, image.incarnation);
    let is_before_floor = floor.is_some_and(|floor| image.at < floor);
    let mut gaps = oplog_gaps(state, set, image.incarnation);
    let crosses_gap = gaps.any(|(after, until)| image.at < until && after.ts < target);
    let needs_oplog = target > image.at.ts;
    if needs_oplog && (is_before_floor || crosses_gap) {
        let message = format!(
            "the oplog of {set} after {} was removed; choose another point in time",
            image.at
        );
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }
    Ok(())
}

/// The plan of the first member that still needs its snapshot of a checkpoint, or else of the last member: these
/// snapshots expire together.
pub(crate) fn plan_member_retention(
    state: &State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    level: Level,
    now_ms: i64,
) -> RetentionPlan {
    let mut member_plan = RetentionPlan::default();
    for (member, _) in checkpoints::sharded_members(state, set, id) {
        member_plan = plan_at_level(state, &member, level, now_ms).unwrap_or_default();
        if !member_plan.dropped.contains(id) {
            break;
        }
    }
    member_plan
}

/// Whether a snapshot may expire: neither its replica set nor the other members of its checkpoint need it any more.
pub fn may_expire(state: &State, set: &ReplicaSetId, id: &SnapshotId, now_ms: i64) -> bool {
    plan_member_retention(state, set, id, Level::OWN, now_ms)
        .dropped
        .contains(id)
}
