//! Checkpoints of sharded clusters, as users request and see them.

use headwater_cluster::checkpoints::{self, BalancerState, Checkpoint, Outcome};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, Snapshot, State};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Incarnation, ReplicaSetId, SnapshotId};
use headwater_protocol::admin::{Position, SnapshotView};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::snapshots::Snapshots;

impl Snapshots {
    /// Requests a snapshot of a whole cluster.
    pub(crate) async fn take_checkpoint(&self, name: &DeploymentName) -> Result<SnapshotView, RequestError> {
        let host = &self.ctx.host;
        let id = headwater_backup::tasks::snapshot::new_id(host).map_err(RequestError::internal)?;
        let command = Command::OpenCheckpoint {
            name: name.clone(),
            id: id.clone(),
            reason: "demand".to_owned(),
            asked_ms: self.ctx.now_ms(),
        };
        submit(&self.ctx.control, command).await?;
        self.snapshot(name, &id).await
    }

    /// The error for a snapshot that is not there, with the reason if its checkpoint failed.
    pub(crate) fn missing_snapshot_error(&self, name: &DeploymentName, id: &SnapshotId) -> RequestError {
        let state = self.ctx.control.state();
        let checkpoint = state.checkpoints.get(name).and_then(|all| all.all.get(id));
        match checkpoint.map(|checkpoint| &checkpoint.outcome) {
            Some(Outcome::Failed(reason)) => {
                let message = format!("snapshot {id} of {name} failed: {reason}");
                RequestError::new(RequestErrorKind::Conflict, message)
            }
            _ => not_found("snapshot", id),
        }
    }
}

/// The open checkpoint of a cluster as a snapshot, with the time of its request for sorting.
pub fn unfinished_snapshot(state: &State, name: &DeploymentName) -> Option<(i64, SnapshotView)> {
    let (id, checkpoint) = checkpoints::open_of(state, name)?;
    let set = checkpoints::config_server_set(state, name)?;
    Some((checkpoint.asked_ms, open_view(set, id, checkpoint)))
}

fn open_view(set: ReplicaSetId, id: &SnapshotId, checkpoint: &Checkpoint) -> SnapshotView {
    let member = |name: &String| ReplicaSetId::new(set.deployment().clone(), name).ok();
    let chosen = checkpoint.chosen.unwrap_or_default();
    SnapshotView {
        id: id.clone(),
        incarnation: Incarnation(0),
        at: checkpoint.at().map(Position::from),
        created: rfc3339(checkpoint.asked_ms),
        complete: false,
        filter: None,
        missing: None,
        logical_bytes: 0,
        stored_bytes: 0,
        documents: 0,
        collections: 0,
        reason: checkpoint.reason.clone(),
        tiers: Vec::new(),
        expires: chosen.expires_ms.map(rfc3339),
        keep: chosen.keep,
        kept_because: Vec::new(),
        keep_reasons: Vec::new(),
        damaged: None,
        members: checkpoint.members.keys().filter_map(member).collect(),
        is_of_member: false,
        possibly_inconsistent: None,
        differed_until: None,
        waits_for: waits_for(checkpoint),
        behind: None,
        replica_set: set,
    }
}

fn waits_for(checkpoint: &Checkpoint) -> Option<String> {
    if checkpoint.quiet == BalancerState::Wanted {
        return Some("the balancer to be stopped".to_owned());
    }
    checkpoint.waits_for.clone()
}

/// Texts about clusters whose newest checkpoint failed or may be inconsistent, and about balancers that are still
/// stopped after a checkpoint.
pub fn problems(state: &State) -> Vec<String> {
    let newest = state.checkpoints.iter().filter_map(|(name, all)| {
        let (id, newest) = all.all.iter().max_by_key(|(_, checkpoint)| checkpoint.sequence())?;
        match &newest.outcome {
            Outcome::Failed(reason) => Some(format!("{name}: snapshot {id} failed: {reason}")),
            Outcome::Sealed => {
                let reason = newest.doubt.as_ref()?;
                Some(format!("{name}: snapshot {id} is possibly inconsistent: {reason}"))
            }
            Outcome::Open => None,
        }
    });

    let stopped_balancers = state.deployments.iter().filter_map(|(name, deployment)| {
        let mode = deployment.balancer.owed.as_ref()?;
        let is_over = checkpoints::open_of(state, name).is_none();
        let text = format!("{name}: the balancer was stopped for a checkpoint and is not yet set back to {mode}");
        is_over.then_some(text)
    });

    newest.chain(stopped_balancers).collect()
}

/// Joins the snapshots of a cluster's members at one checkpoint into one. Each view comes with the time of its request.
pub fn merge_member_snapshots(views: Vec<(i64, SnapshotView)>, state: &State) -> Vec<(i64, SnapshotView)> {
    let mut merged: Vec<(i64, SnapshotView)> = Vec::new();
    for (asked_ms, view) in views {
        let snapshot = state.snapshots.get(&(view.replica_set.clone(), view.id.clone()));
        let Some(at) = snapshot.and_then(|snapshot: &Snapshot| snapshot.checkpoint) else {
            merged.push((asked_ms, view));
            continue;
        };

        let config_set = checkpoints::config_server_set(state, view.replica_set.deployment());
        let mut known = merged.iter_mut().map(|(_, other)| other);
        match known.find(|other| other.id == view.id && !other.members.is_empty()) {
            Some(whole) => {
                whole.logical_bytes += view.logical_bytes;
                whole.stored_bytes += view.stored_bytes;
                whole.documents += view.documents;
                whole.collections += view.collections;
                whole.damaged = whole.damaged.take().or(view.damaged);
                whole.differed_until = whole.differed_until.max(view.differed_until);
                whole.filter = whole.filter.take().or(view.filter);
                match (&mut whole.missing, view.missing) {
                    (Some(known), Some(more)) => known.count += more.count,
                    (known, more) => *known = known.take().or(more),
                }
                whole.members.push(view.replica_set);
            }
            None => merged.push((
                asked_ms,
                SnapshotView {
                    at: Some(at.into()),
                    members: vec![view.replica_set.clone()],
                    replica_set: config_set.unwrap_or(view.replica_set),
                    ..view
                },
            )),
        }
    }
    merged
}
