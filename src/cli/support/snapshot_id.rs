//! Finds the snapshot that a user means: ids are long, and their last part mostly suffices (`db3e` of
//! `20261218T152332Z-db3e`).

use std::collections::BTreeSet;

use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, SnapshotId};
use headwater_protocol::admin::SnapshotView;

/// Completes the id of a snapshot from its last part.
pub async fn full_id(client: &Client, name: &DeploymentName, wanted: SnapshotId) -> Outcome<SnapshotId> {
    let snapshots: Vec<SnapshotView> = client.get(&format!("/api/v1/deployments/{name}/snapshots")).await?;
    by_last_part(&snapshots, wanted)
}

/// Like [`full_id`], for the point in time of a restore, which accepts any end of an id.
pub async fn restorable(client: &Client, name: &DeploymentName, wanted: SnapshotId) -> Outcome<SnapshotId> {
    let snapshots: Vec<SnapshotView> = client.get(&format!("/api/v1/deployments/{name}/snapshots")).await?;
    find_restorable(&snapshots, wanted)
}

/// The snapshot with this id or last part. A shorter end does not suffice, since deletions use this: a mistyped letter must
/// not name another snapshot.
pub fn by_last_part(snapshots: &[SnapshotView], wanted: SnapshotId) -> Outcome<SnapshotId> {
    let last_part = |id: &SnapshotId| id.as_str().rsplit_once('-').map(|(_, last)| last.to_owned());
    only(snapshots.iter(), wanted, |id, wanted| {
        last_part(id).as_deref() == Some(wanted.as_str())
    })
}

/// The complete snapshot whose id ends in `wanted`. `latest` stands for the newest undamaged one.
fn find_restorable(snapshots: &[SnapshotView], wanted: SnapshotId) -> Outcome<SnapshotId> {
    let mut complete = snapshots.iter().filter(|snapshot| snapshot.complete);
    if wanted.as_str() == "latest" && !snapshots.iter().any(|snapshot| snapshot.id == wanted) {
        let latest = complete.rfind(|snapshot| snapshot.damaged.is_none());
        return Ok(latest.map_or(wanted, |snapshot| snapshot.id.clone()));
    }
    only(complete, wanted, |id, wanted| id.as_str().ends_with(wanted.as_str()))
}

/// The only snapshot that fits. If none fits, the text stays as it was typed, and the service reports that there is no such
/// snapshot.
fn only<'a>(
    snapshots: impl Iterator<Item = &'a SnapshotView>,
    wanted: SnapshotId,
    fits: impl Fn(&SnapshotId, &SnapshotId) -> bool,
) -> Outcome<SnapshotId> {
    // The members of a sharded cluster share the id of a snapshot.
    let ids: BTreeSet<&SnapshotId> = snapshots.map(|snapshot| &snapshot.id).collect();
    if ids.contains(&wanted) {
        return Ok(wanted);
    }

    let fitting: Vec<&SnapshotId> = ids.into_iter().filter(|id| fits(id, &wanted)).collect();
    match fitting.as_slice() {
        [] => Ok(wanted),
        [id] => Ok((*id).clone()),
        several => {
            let ids: Vec<String> = several.iter().map(ToString::to_string).collect();
            let error = CommandError::new(
                Exit::Usage,
                format!("several snapshots end in {wanted}: {}", ids.join(", ")),
            );
            Err(error.help("use the full id"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(id: &str, t: u32) -> SnapshotView {
        serde_json::from_value(serde_json::json!({
            "id": id, "replica_set": "shop/rs0", "at": { "t": t, "i": 1 }, "complete": t > 0, "reason": "schedule",
            "created": "", "documents": 0, "logical_bytes": 0, "stored_bytes": 0, "collections": 0, "incarnation": 1,
        }))
        .unwrap()
    }

    #[test]
    fn a_restore_finds_a_snapshot_by_its_end() {
        let snapshots = [
            // Taken while the clocks were ahead, before a resync.
            view("20270328T152332Z-ffff", 9000),
            view("20261218T152332Z-db3e", 5),
            view("20261218T162332Z-0b3e", 9),
            view("20261218T172332Z-aaaa", 0),
        ];
        let found =
            |wanted: &str| find_restorable(&snapshots, SnapshotId::new(wanted).unwrap()).map(|id| id.to_string());
        assert_eq!(found("db3e").unwrap(), "20261218T152332Z-db3e");
        assert_eq!(found("latest").unwrap(), "20261218T162332Z-0b3e");
        assert_eq!(found("aaaa").unwrap(), "aaaa", "it is not complete");
        assert_eq!(found("b3e").unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn everything_else_takes_the_whole_last_part_where_only_one_snapshot_has_it() {
        let snapshots = [
            view("20261218T152332Z-db3e", 5),
            view("20261218T172332Z-aaaa", 0),
            view("20261218T182332Z-aaaa", 8),
        ];
        let found = |wanted: &str| by_last_part(&snapshots, SnapshotId::new(wanted).unwrap()).map(|id| id.to_string());
        assert_eq!(found("db3e").unwrap(), "20261218T152332Z-db3e");
        assert_eq!(found("20261218T172332Z-aaaa").unwrap(), "20261218T172332Z-aaaa");
        assert_eq!(found("aaaa").unwrap_err().exit, Exit::Usage);
        for unchanged in ["b3e", "latest", "other"] {
            assert_eq!(found(unchanged).unwrap(), unchanged);
        }
    }
}
