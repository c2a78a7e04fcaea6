//! What a restore can start from: images, and stretches of oplog without a gap.

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{ImageRef, ReplicaSet, Snapshot, State as ControlState, retention};
use headwater_model::{Incarnation, Optime, Phase, ReplicaSetId, SnapshotId, Ts};
use headwater_point_in_time::plan::{Base, ContiguousRange, Plan};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::objects::StoreError;

/// The images that a restore may begin with, of all incarnations, oldest first. Those that lack some documents are
/// among them.
pub fn bases(state: &ControlState, set: &ReplicaSetId, record: &ReplicaSet) -> Vec<Base> {
    let snapshots = state.snapshots_of(set).filter_map(|((_, id), snapshot)| {
        let image = snapshot.image.as_ref()?;
        Some((base_of(id, snapshot, image), image))
    });

    // In a second copy the recovery image may be that of a checkpoint, which counts only at the checkpoint time.
    let is_checkpoint = |image: &ImageRef| {
        state
            .snapshots_of(set)
            .any(|(_, snapshot)| snapshot.checkpoint.is_some() && snapshot.image.as_ref() == Some(image))
    };
    let recovery_image = record
        .recovery_image
        .iter()
        .filter(|image| record.phase == Phase::Complete && !is_checkpoint(image));

    let all = snapshots.chain(recovery_image.map(|image| (base(None, image), image)));
    let usable = all
        .filter(|(base, image)| state.is_readable(set, base.snapshot.as_ref(), image))
        .map(|(base, _)| Base {
            damaged_objects: state.damaged_packs(set, base.snapshot.as_ref()).len(),
            ..base
        });
    let mut bases: Vec<Base> = usable.collect();
    bases.sort_by_key(|base| (base.incarnation, base.at));
    bases
}

/// The same plan from the newest window image on its way. Its oplog has no gap and no repair, so the result is the same.
/// [`crate::fallback`] undoes this if that image is damaged.
pub fn shortened(state: &ControlState, set: &ReplicaSetId, plan: Plan) -> Plan {
    if state.has_damaged_images(set) {
        return plan;
    }

    let record = state.replica_sets.get(set);
    match record.and_then(|record| last_on_the_way(&record.window_images, &plan.base, plan.until)) {
        Some(image) => {
            tracing::trace!(target: "mark", "window: an image shortened a replay");
            Plan {
                base: base(None, image),
                ..plan
            }
        }
        None => plan,
    }
}

fn last_on_the_way<'a>(images: &'a [ImageRef], from: &Base, until: Ts) -> Option<&'a ImageRef> {
    let is_between = |image: &&ImageRef| from.at.ts < image.at.ts && image.at.ts <= until;
    images
        .iter()
        .filter(is_between)
        .rfind(|image| image.incarnation == from.incarnation)
}

/// The base for a snapshot's image. The image of a checkpoint includes the transactions that commit at the checkpoint
/// time, so it counts as an image of that time and not of its last entry.
fn base_of(id: &SnapshotId, snapshot: &Snapshot, image: &ImageRef) -> Base {
    let base = base(Some(id.clone()), image);
    let at = snapshot
        .checkpoint
        .map_or(base.at, |time| Optime::new(time, base.at.term));
    Base { at, ..base }
}

/// The base for an image that is kept for a restore. If it belongs to a checkpoint, it counts as an image of the
/// checkpoint time; otherwise oplog up to that time would be needed.
pub fn base_of_restore(set: &ReplicaSetContext, image: &ImageRef) -> Result<Base, RequestError> {
    let state = set.state()?;
    let mut snapshots = state.snapshots_of(&set.id);
    let snapshot = snapshots.find(|(_, snapshot)| snapshot.image.as_ref() == Some(image));
    Ok(match snapshot {
        Some(((_, id), snapshot)) => base_of(id, snapshot, image),
        None => base(None, image),
    })
}

fn base(snapshot: Option<SnapshotId>, image: &ImageRef) -> Base {
    Base {
        name: image.name.clone(),
        snapshot,
        incarnation: image.incarnation,
        at: image.at,
        documents: image.documents,
        bytes: image.logical_bytes,
        damaged_objects: 0,
    }
}

/// The stretch of an incarnation's oplog that is stored without a gap and is not released. The command that releases oplog is
/// applied before anything is deleted. An oplog that is too damaged to open gives `None`: snapshots can be restored without it.
pub async fn oplog_range(
    set: &ReplicaSetContext,
    state: &ControlState,
    incarnation: Incarnation,
) -> Result<Option<ContiguousRange>, RequestError> {
    if retention::is_expired(state, &set.id, incarnation) {
        return Ok(None);
    }

    let oplog = match set.oplog_to_read(incarnation).await {
        Err(StoreError::Damaged { key, detail }) => {
            tracing::trace!(target: "mark", "restore: the oplog is too damaged to open");
            tracing::warn!(set = %set.id, key, detail, "an oplog is damaged; nothing of it is offered");
            return Ok(None);
        }
        oplog => oplog?,
    };

    let floor = retention::oplog_floor(state, &set.id, incarnation).unwrap_or(Optime::ZERO);
    let range = oplog.range().filter(|(_, tip)| floor <= *tip);
    Ok(range.map(|(start, tip)| ContiguousRange {
        incarnation,
        start: start.max(floor),
        tip,
    }))
}

/// The images and gapless stretches of oplog of a replica set, over all incarnations.
pub async fn inventory(
    set: &ReplicaSetContext,
) -> Result<(Vec<Base>, Vec<ContiguousRange>, Incarnation), RequestError> {
    let (state, record) = set.record()?;
    let mut ranges = Vec::new();
    for incarnation in (1..=record.incarnation.0).map(Incarnation) {
        let whole = oplog_range(set, &state, incarnation).await?;
        ranges.extend(undamaged(&state, &set.id, whole));
    }
    Ok((bases(&state, &set.id, &record), ranges, record.incarnation))
}

/// The image that a plan begins with, as the control state names it. It fails if it has expired since.
pub fn image_ref(set: &ReplicaSetContext, base: &Base) -> Result<ImageRef, RequestError> {
    let (state, record) = set.record()?;
    let snapshots = state.snapshots_of(&set.id);
    let images = snapshots.filter_map(|(_, snapshot)| snapshot.image.as_ref());
    let mut images = images.chain(record.images());
    let found = images.find(|image| (image.incarnation, &image.name) == (base.incarnation, &base.name));
    found.cloned().ok_or_else(|| {
        let message = format!(
            "the image {} expired while the restore was planned; try again",
            base.name
        );
        RequestError::new(RequestErrorKind::ImageExpired, message)
    })
}

/// The parts of a stretch that can be replayed from their begin to their end.
pub fn undamaged(state: &ControlState, set: &ReplicaSetId, whole: Option<ContiguousRange>) -> Vec<ContiguousRange> {
    whole.map_or_else(Vec::new, |whole| subtract_gaps(whole, &missing_oplog(state, set)))
}

/// The stretches of the oplog that are known to be damaged, or were removed between a hold and the point-in-time window.
/// The position of a repair counts too, since its entry lacks what the repair changed, and so does an entry
/// that the head cannot apply, with all later ones.
/// Each gap is its incarnation, the last entry before it, and its own last entry.
fn missing_oplog(state: &ControlState, set: &ReplicaSetId) -> Vec<(Incarnation, Optime, Optime)> {
    let damages = state
        .integrity_of(set)
        .into_iter()
        .flat_map(|integrity| integrity.damage.values());
    let damaged = damages.filter_map(|damage| damage.oplog);

    let removed = state.oplog_gaps.iter().filter(|((id, _), _)| id == set);
    let removed =
        removed.flat_map(|((_, incarnation), gaps)| gaps.iter().map(|(after, until)| (*incarnation, *after, *until)));

    let repaired = state.repairs_of(set).iter().map(|repair| {
        let before = Optime::new(Ts(repair.at.ts.0.saturating_sub(1)), repair.at.term);
        (repair.incarnation, before, repair.at)
    });

    let stops = state
        .replica_sets
        .get(set)
        .into_iter()
        .flat_map(|record| &record.head_stops);
    let stopped = stops.map(|stop| (stop.incarnation, stop.after, Optime::new(Ts::MAX, i64::MAX)));
    damaged.chain(removed).chain(repaired).chain(stopped).collect()
}

/// What remains of a stretch without the lost parts: before the first, between them, and after the last.
fn subtract_gaps(whole: ContiguousRange, lost: &[(Incarnation, Optime, Optime)]) -> Vec<ContiguousRange> {
    let mut lost: Vec<_> = lost
        .iter()
        .filter(|(incarnation, _, until)| *incarnation == whole.incarnation && *until > whole.start)
        .collect();
    lost.sort_by_key(|(_, after, _)| *after);

    let mut remaining = Vec::new();
    let mut start = whole.start;
    for (_, after, until) in lost {
        // The control state may be ahead of what this node has seen of the store.
        let tip = whole.tip.min(*after);
        if tip >= start {
            remaining.push(ContiguousRange { start, tip, ..whole });
        }
        start = start.max(*until);
    }
    if start <= whole.tip {
        remaining.push(ContiguousRange { start, ..whole });
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_begins_with_the_last_window_image_on_its_way() {
        let image = |incarnation, second| ImageRef {
            name: format!("image {second}"),
            incarnation: Incarnation(incarnation),
            at: Optime::new(Ts::new(second, 1), 1),
            replay_from: Optime::ZERO,
            documents: 0,
            collections: 0,
            logical_bytes: 0,
            coverage: Default::default(),
        };
        let images = [image(1, 3), image(1, 504), image(1, 1004), image(2, 1200)];
        let begins = |second| {
            let found = last_on_the_way(&images, &base(None, &image(1, 5)), Ts::new(second, 1));
            found.map(|image| image.at.ts.seconds())
        };
        assert_eq!(
            [503, 504, 1003, 1300].map(begins),
            [None, Some(504), Some(504), Some(1004)]
        );
    }

    #[test]
    fn damage_splits_a_range_in_two() {
        let at = |n: u64| Optime::new(Ts(n), 1);
        let range = |start, tip| ContiguousRange {
            incarnation: Incarnation(1),
            start: at(start),
            tip: at(tip),
        };
        let lost = |after, until| (Incarnation(1), at(after), at(until));
        for (damage, left) in [
            (vec![], vec![range(10, 50)]),
            (vec![lost(20, 30)], vec![range(10, 20), range(30, 50)]),
            (
                vec![lost(30, 40), lost(15, 20)],
                vec![range(10, 15), range(20, 30), range(40, 50)],
            ),
            (vec![lost(20, 30), lost(25, 35)], vec![range(10, 20), range(35, 50)]),
            (vec![lost(5, 15)], vec![range(15, 50)]),
            (vec![lost(59, 60), lost(69, 70)], vec![range(10, 50)]),
            (vec![lost(10, 50)], vec![range(10, 10), range(50, 50)]),
            (vec![lost(1, 5), (Incarnation(2), at(20), at(30))], vec![range(10, 50)]),
        ] {
            assert_eq!(subtract_gaps(range(10, 50), &damage), left, "{damage:?}");
        }
    }
}
