//! What an open checkpoint requires of the members of its cluster, and which snapshots belong together.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Incarnation, Phase, ReplicaSetId, SnapshotId, Ts};

use super::sharding;
use crate::records::checkpoints::{Checkpoint, Outcome, Part};
use crate::records::replica_sets::ImageRef;
use crate::records::sharding::Role;
use crate::state::State;

/// How far the head of a replica set may apply the oplog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyLimit {
    /// As far as it can.
    Free,
    /// No further than it has: the member's no-op entry is not known yet.
    Here,
    /// Up to the member's own no-op entry: the checkpoint time is there or later.
    UpTo(Ts),
    /// Up to the checkpoint time, where this attempt at this checkpoint needs an image.
    CheckpointTime(SnapshotId, u32, Ts),
}

/// The open checkpoint of a deployment.
pub fn open_of<'a>(state: &'a State, name: &DeploymentName) -> Option<(&'a SnapshotId, &'a Checkpoint)> {
    let all = &state.checkpoints.get(name)?.all;
    all.iter().find(|(_, checkpoint)| checkpoint.outcome == Outcome::Open)
}

/// The part of a replica set in an open checkpoint, if members have to act for it now.
fn part_of<'a>(state: &'a State, set: &ReplicaSetId) -> Option<(&'a SnapshotId, &'a Checkpoint, &'a Part)> {
    let (id, checkpoint) = open_of(state, set.deployment())?;
    let part = checkpoint.members.get(set.set())?;
    checkpoint.concerns_members().then_some((id, checkpoint, part))
}

/// How far the head of a replica set may apply the oplog.
pub fn bound(state: &State, set: &ReplicaSetId) -> ApplyLimit {
    match part_of(state, set) {
        None => ApplyLimit::Free,
        Some((_, _, part)) if part.image.is_some() => ApplyLimit::Free,
        Some((id, checkpoint, part)) => match (checkpoint.at(), part.noop) {
            (Some(at), _) => ApplyLimit::CheckpointTime(id.clone(), checkpoint.attempt, at),
            (None, Some(noop)) => ApplyLimit::UpTo(noop),
            (None, None) => ApplyLimit::Here,
        },
    }
}

/// A no-op entry that an agent should write to the oplog of its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedNoop {
    /// The checkpoint.
    pub checkpoint: SnapshotId,
    /// The attempt.
    pub attempt: u32,
    /// The earliest position at which the entry counts.
    pub at_least: Ts,
}

/// The no-op entry that the agent of a replica set should write. `tip` is the last stored oplog entry.
pub fn wanted_noop(state: &State, set: &ReplicaSetId, tip: Ts) -> Option<WantedNoop> {
    let (id, checkpoint, part) = part_of(state, set)?;
    let noop = |at_least| WantedNoop {
        checkpoint: id.clone(),
        attempt: checkpoint.attempt,
        at_least,
    };
    match (part.noop, checkpoint.at()) {
        (None, _) => Some(noop(Ts::ZERO)),
        // An idle member writes no oplog, which would therefore never reach the checkpoint time without another no-op
        // entry.
        (Some(_), Some(at)) if tip < at && part.image.is_none() => Some(noop(at)),
        _ => None,
    }
}

/// The image of a replica set in the open checkpoint. Nothing else in the control state names it yet.
pub fn images<'a>(state: &'a State, set: &ReplicaSetId) -> Option<&'a ImageRef> {
    let (_, _, part) = part_of(state, set)?;
    let (image, _) = part.image.as_ref()?;
    Some(image)
}

/// The replica set of the config servers, which acts for the whole cluster where one member must.
pub fn config_server_set(state: &State, name: &DeploymentName) -> Option<ReplicaSetId> {
    let sharding = state.deployments.get(name)?.sharding.as_ref()?;
    let mut members = sharding.members.iter();
    let (set, _) = members.find(|(_, member)| member.role == Role::ConfigServers)?;
    ReplicaSetId::new(name.clone(), set).ok()
}

/// The snapshots that belong together with this one, itself included: those of all members of a cluster at one
/// checkpoint.
pub fn sharded_members(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> Vec<(ReplicaSetId, SnapshotId)> {
    let key = (set.clone(), id.clone());
    let of_checkpoint = |key: &(ReplicaSetId, SnapshotId)| {
        let snapshot = state.snapshots.get(key);
        snapshot.is_some_and(|snapshot| snapshot.checkpoint.is_some())
    };
    if !of_checkpoint(&key) {
        return vec![key];
    }

    let together = |other: &&(ReplicaSetId, SnapshotId)| other.1 == *id && of_checkpoint(other);
    let keys = state.snapshots_of_deployment(set.deployment()).map(|(key, _)| key);
    keys.filter(together).cloned().collect()
}

/// Whether checkpoints of its cluster take the snapshots of a replica set, which then has no timetable of its own.
pub fn has_shared_checkpoints(state: &State, set: &ReplicaSetId) -> bool {
    sharding::member_of(state, set).is_some()
}

/// The present members with their incarnations, if the initial sync of all of them is complete. The error is the
/// reason for users.
pub(crate) fn ready_members(state: &State, name: &DeploymentName) -> Result<BTreeMap<String, Incarnation>, String> {
    let Some(deployment) = state.deployments.get(name) else {
        return Err(format!("there is no deployment {name}"));
    };
    let Some(sharding) = &deployment.sharding else {
        return Err(format!("{name} is not a sharded cluster"));
    };
    if !deployment.active {
        return Err(format!("{name} is stopped; restart it first"));
    }

    let mut members = BTreeMap::new();
    for (set, _) in sharding.present() {
        let id = ReplicaSetId::new(name.clone(), set);
        let record = id.ok().and_then(|id| state.replica_sets.get(&id));
        match record {
            Some(record) if record.phase == Phase::Complete => members.insert(set.clone(), record.incarnation),
            Some(record) => {
                return Err(format!(
                    "{name}/{set} is {}; a checkpoint can be taken once the initial sync of every member is complete",
                    record.phase.text()
                ));
            }
            None => return Err(format!("no agent has reached {name}/{set} yet")),
        };
    }
    Ok(members)
}
