//! What a deletion makes impossible to restore. It is computed first, for the confirmation and for `--dry-run`.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, KeepReason, ReplicaSetId, SnapshotId};
use headwater_protocol::admin::{DeploymentView, Position, SnapshotView, Timeline, TimelineRange};
use serde::Serialize;

use crate::output::{bytes, counted};
use crate::restore_point;

/// The snapshots of this instant or an earlier one, in milliseconds since 1970. Left out are kept and held ones, and the
/// newest undamaged one of each replica set and of a whole cluster, so that something can always be restored.
pub fn deletable_up_to(views: Vec<SnapshotView>, last_ms: i64) -> Vec<SnapshotView> {
    let mut newest: BTreeMap<ReplicaSetId, _> = BTreeMap::new();
    for view in views.iter().filter(|view| view.is_sound()) {
        // The daemon lists the newest last. After a wrong clock, an earlier incarnation may have later positions.
        newest.insert(view.replica_set.clone(), view.at);
    }

    // A cluster's snapshot is listed under its config servers, which may have a later one of their own.
    let newest_whole = views.iter().rfind(|view| view.is_sound() && !view.is_of_member);
    let newest_whole = newest_whole.map(|view| view.id.clone());

    let is_deletable = |view: &SnapshotView| {
        let is_old = view.at.is_some_and(|at| i64::from(at.t) * 1000 <= last_ms);
        let is_held = view.reasons_to_keep().any(|(reason, _)| reason == KeepReason::Hold);
        let is_newest = newest.get(&view.replica_set) == Some(&view.at) || newest_whole.as_ref() == Some(&view.id);
        is_old && view.complete && !view.keep && !is_held && !is_newest
    };
    views.into_iter().filter(is_deletable).collect()
}

/// What will happen, in a sentence for the confirmation.
pub fn deletion_text(name: &DeploymentName, deleted: &[SnapshotView]) -> String {
    let data: u64 = deleted.iter().map(|view| view.logical_bytes).sum();
    let ids: Vec<&str> = deleted.iter().map(|view| view.id.as_str()).collect();
    let last = deleted.iter().filter_map(|view| view.at).max();
    format!(
        "{} of {name} will be deleted, up to that of {} ({} of data): {}.",
        counted(deleted.len(), "snapshot"),
        last.map_or_else(String::new, restore_point::position),
        bytes(data),
        ids.join(", ")
    )
}

/// Instants of a replica set that can no longer be restored after a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lost {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// The first one.
    pub from: Position,
    /// The last one; `None` if `before` says where they end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Position>,
    /// The first instant that can still be restored, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Position>,
}

/// The points in time that cannot be restored without these snapshots. Each needs a snapshot at or before it, from which the oplog
/// is replayed. A replay cannot cross a repair, so the points after a repair need its snapshot or a later one.
pub fn lost(timeline: &Timeline, deleted: &[&SnapshotId]) -> Vec<Lost> {
    let mut lost = Vec::new();

    // A snapshot that is older than the oplog is the only way to its point in time.
    for view in &timeline.snapshots {
        let has_oplog = timeline.ranges.iter().any(|range| is_in_range(view, range));
        if let Some(at) = view.at
            && deleted.contains(&&view.id)
            && view.is_sound()
            && !has_oplog
        {
            lost.push(Lost {
                replica_set: view.replica_set.clone(),
                from: at,
                to: Some(at),
                before: None,
            });
        }
    }

    for range in &timeline.ranges {
        lost.extend(lost_in_range(timeline, range, deleted));
    }
    lost
}

/// A loss begins at the start of the range or at a deleted repair, and lasts until the next usable snapshot that stays.
fn lost_in_range(timeline: &Timeline, range: &TimelineRange, deleted: &[&SnapshotId]) -> Vec<Lost> {
    let snapshots = timeline.snapshots.iter().filter(|view| is_in_range(view, range));
    let (gone, staying): (Vec<_>, Vec<_>) = snapshots.partition(|view| deleted.contains(&&view.id));
    let repairs = gone
        .iter()
        .filter(|view| view.reason == "repair")
        .filter_map(|view| view.at);

    let mut lost = Vec::new();
    for from in std::iter::once(range.range.from).chain(repairs) {
        // In an intact range, the points after a damaged snapshot are replayed from an earlier one. If it is at `from`, the range
        // shows that its damage is in another member of its cluster.
        let bases = staying
            .iter()
            .filter(|view| view.is_sound() || range.damaged || view.at == Some(from));
        let next_snapshot = bases.filter_map(|view| view.at).filter(|at| *at >= from).min();
        if next_snapshot != Some(from) {
            lost.push(Lost {
                replica_set: range.replica_set.clone(),
                from,
                to: next_snapshot.is_none().then_some(range.range.to),
                before: next_snapshot,
            });
        }
    }
    lost.dedup_by_key(|lost| lost.before);
    lost
}

fn is_in_range(view: &SnapshotView, range: &TimelineRange) -> bool {
    // The snapshot of a sharded cluster carries the incarnation of its first member only.
    let is_own_snapshot = view.replica_set == range.replica_set && view.incarnation == range.incarnation;
    let covers_set = is_own_snapshot || view.members.contains(&range.replica_set);
    let is_within = view
        .at
        .is_some_and(|at| (range.range.from..=range.range.to).contains(&at));
    view.complete && covers_set && is_within
}

/// The result of [`lost`], as a sentence.
pub fn lost_text(lost: &[Lost]) -> String {
    let describe = |lost: &Lost| {
        let until = match (lost.to, lost.before) {
            (Some(to), _) if to == lost.from => {
                return format!("{} at {}", lost.replica_set, restore_point::position(to));
            }
            (_, Some(before)) => format!("before {}", restore_point::position(before)),
            (to, None) => to.map_or_else(|| "its end".to_owned(), restore_point::position),
        };
        format!(
            "{} from {} to {until}",
            lost.replica_set,
            restore_point::position(lost.from)
        )
    };

    match lost {
        [] => "Every point in time that can be restored now stays restorable.".to_owned(),
        lost => {
            let parts: Vec<String> = lost.iter().map(describe).collect();
            format!(
                "These points in time can no longer be restored afterwards: {}.",
                parts.join("; ")
            )
        }
    }
}

/// What is lost with a whole deployment, as data and as sentences.
pub fn of_removal(name: &DeploymentName, timeline: &Timeline) -> (Vec<Lost>, String) {
    let ids: Vec<&SnapshotId> = timeline.snapshots.iter().map(|view| &view.id).collect();
    let lost = lost(timeline, &ids);
    let data: u64 = timeline.snapshots.iter().map(|view| view.logical_bytes).sum();

    let snapshots = match ids.len() {
        0 => "There is no snapshot of it.".to_owned(),
        count => format!("It has {} ({} of data).", counted(count, "snapshot"), bytes(data)),
    };
    let then = match lost.as_slice() {
        [] => String::new(),
        lost => format!(" {}", lost_text(lost)),
    };
    let about = format!("{name} and every snapshot of it will be removed. {snapshots}{then}");
    (lost, about)
}

/// What a resync means, in sentences. Nothing is lost by it.
pub fn of_resync(view: &DeploymentView) -> String {
    let newest = view.replica_sets.iter().filter_map(|set| set.last_snapshot.as_ref());
    let data: u64 = newest.map(|snapshot| snapshot.logical_bytes).sum();
    let size = match data {
        0 => String::new(),
        data => format!(" ({} in the newest snapshot)", bytes(data)),
    };
    format!(
        "The whole source of {}{size} will be read again. Newer points in time cannot be restored until that \
         finishes. Existing backups stay restorable.",
        view.name
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(id: &str, t: u32, change: serde_json::Value) -> SnapshotView {
        let mut view = serde_json::json!({
            "id": id, "replica_set": "shop/rs0", "incarnation": 1, "at": { "t": t, "i": 1 },
            "created": "2026-11-22T10:33:11Z", "complete": true, "logical_bytes": 1, "stored_bytes": 1, "documents": 1,
            "collections": 1, "reason": "schedule",
        });
        for (name, value) in change.as_object().unwrap() {
            view[name] = value.clone();
        }
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn instants_before_the_next_snapshot_are_lost_with_the_first_one() {
        let same = || serde_json::json!({});
        let timeline: Timeline = serde_json::from_value(serde_json::json!({
            "ranges": [{ "replica_set": "shop/rs0", "incarnation": 1, "range": { "from": { "t": 10, "i": 1 }, "to": { "t": 50, "i": 1 } } }],
            "snapshots": [snapshot("a", 10, same()), snapshot("b", 20, same()), snapshot("c", 30, same()),
                snapshot("old", 5, same()), snapshot("r", 25, serde_json::json!({ "reason": "repair" }))],
        }))
        .unwrap();
        let lost = |ids: &[&str]| {
            let ids: Vec<SnapshotId> = ids.iter().map(|id| SnapshotId::new(id).unwrap()).collect();
            lost_text(&lost(&timeline, &ids.iter().collect::<Vec<_>>()))
        };
        assert!(lost(&["b", "c"]).starts_with("Every point in time"));
        assert!(lost(&["a"]).contains("from 1970-01-01T00:00:10Z,1 (10,1) to before 1970-01-01T00:00:20Z,1 (20,1)"));
        assert!(lost(&["old"]).contains("shop/rs0 at 1970-01-01T00:00:05Z,1 (5,1)"));
        assert!(lost(&["r"]).contains("(25,1) to before 1970-01-01T00:00:30Z,1 (30,1)"));
        assert!(lost(&["a", "b", "r", "c"]).contains("to 1970-01-01T00:00:50Z,1 (50,1)"));
    }

    #[test]
    fn a_damaged_snapshot_does_not_take_the_place_of_a_sound_one() {
        let sound = || serde_json::json!({});
        let damaged = serde_json::json!({ "damaged": "pack 7" });
        let mut timeline: Timeline = serde_json::from_value(serde_json::json!({
            "ranges": [{ "replica_set": "shop/rs0", "incarnation": 1, "range": { "from": { "t": 10, "i": 1 }, "to": { "t": 50, "i": 1 } } }],
            "snapshots": [snapshot("a", 10, sound()), snapshot("b", 20, damaged), snapshot("c", 30, sound())],
        }))
        .unwrap();
        let lost_seconds = |timeline: &Timeline, id: &str| {
            let lost = lost(timeline, &[&SnapshotId::new(id).unwrap()]);
            Vec::from_iter(lost.iter().map(|lost| (lost.from.t, lost.before.unwrap().t)))
        };
        assert_eq!(lost_seconds(&timeline, "a"), [(10, 30)]);
        assert!(lost_seconds(&timeline, "b").is_empty());

        timeline.snapshots[0].damaged = Some("pack 7".to_owned());
        assert!(lost_seconds(&timeline, "c").is_empty());

        timeline.ranges[0].damaged = true;
        assert_eq!(lost_seconds(&timeline, "a"), [(10, 20)]);
    }

    #[test]
    fn with_a_deployment_everything_that_can_be_restored_is_lost() {
        let timeline: Timeline = serde_json::from_value(serde_json::json!({
            "ranges": [{ "replica_set": "shop/rs0", "incarnation": 1, "range": { "from": { "t": 10, "i": 1 }, "to": { "t": 50, "i": 1 } } }],
            "snapshots": [snapshot("a", 10, serde_json::json!({}))],
        }))
        .unwrap();
        let (lost, about) = of_removal(&"shop".parse().unwrap(), &timeline);
        assert_eq!((lost.len(), lost[0].to), (1, Some(Position { t: 50, i: 1 })));
        crate::cli::texts::assert_snapshot("plan-remove", &about);
    }

    #[test]
    fn the_last_sound_snapshot_is_known() {
        let same = || serde_json::json!({});
        let damaged = || serde_json::json!({ "damaged": "pack 7" });
        for (others, is_last) in [
            (vec![], true),
            (vec![snapshot("b", 20, damaged())], true),
            (vec![snapshot("b", 20, same())], false),
        ] {
            let all = [vec![snapshot("a", 10, same())], others].concat();
            assert_eq!(all[0].is_last_sound(&all), is_last);
        }
        assert!(!snapshot("a", 10, damaged()).is_last_sound(&[]), "it was none");
    }

    #[test]
    fn the_old_ones_go_but_for_kept_ones_and_the_newest_sound_one() {
        let same = || serde_json::json!({});
        let all = vec![
            snapshot("misdated", 9000, same()),
            snapshot("old", 10, same()),
            snapshot("kept", 11, serde_json::json!({ "keep": true })),
            snapshot("held", 9, serde_json::json!({ "kept_because": ["a hold keeps it"] })),
            snapshot("waits", 0, serde_json::json!({ "complete": false, "at": null })),
            snapshot("sound", 20, same()),
            snapshot("damaged", 30, serde_json::json!({ "damaged": "pack 7" })),
            snapshot("other", 5, serde_json::json!({ "replica_set": "shop/rs1" })),
        ];
        for (last_ms, expected) in [(9_999, vec![]), (10_000, vec!["old"]), (99_000, vec!["old", "damaged"])] {
            let going = deletable_up_to(all.clone(), last_ms);
            let ids: Vec<&str> = going.iter().map(|view| view.id.as_str()).collect();
            assert_eq!(ids, expected, "up to {last_ms}");
        }
    }

    #[test]
    fn the_snapshot_of_a_member_does_not_replace_that_of_its_cluster() {
        let all = vec![
            snapshot(
                "cluster",
                10,
                serde_json::json!({ "members": ["shop/rs0", "shop/rs1"] }),
            ),
            snapshot("member", 20, serde_json::json!({ "is_of_member": true })),
        ];
        assert!(all[0].is_last_sound(&all));
        assert!(!all[1].is_last_sound(&all));
        assert!(deletable_up_to(all, 99_000).is_empty());
    }
}
