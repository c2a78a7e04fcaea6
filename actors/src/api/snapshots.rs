//! Snapshots, as users request and delete them.

use headwater_cluster::Command;
use headwater_model::{DeploymentName, Phase, ReplicaSetId, SnapshotId};
use headwater_protocol::admin::{Behind, SnapshotView};
use headwater_protocol::agent::{Refusal, RefusalKind};

use crate::api::backup::Backup;
use crate::base::error::not_found;
use crate::base::submit::submit;
use crate::replica_set::catch_up::Patience;

impl Backup {
    /// All snapshots, oldest first.
    pub async fn snapshots(&self, name: &DeploymentName) -> Result<Vec<SnapshotView>, Refusal> {
        self.known(name)?;
        Ok(self.snapshot_views(name))
    }

    /// Requests a snapshot; [`Backup::snapshot`] shows when it is complete. With `current` it is rejected unless it will
    /// have every confirmed write. A checkpoint always has, since it begins with an entry at the source.
    pub async fn take_snapshot(&self, name: &DeploymentName, current: bool) -> Result<SnapshotView, Refusal> {
        self.known(name)?;
        let deployments = &self.node.ctx.control.state().deployments;
        if deployments.get(name).is_some_and(|known| known.sharding.is_some()) {
            return self.take_checkpoint(name).await;
        }
        let set = self.only_set(name)?;
        let behind = self.behind_for_snapshot(&set, current).await;
        if let (Some(behind), true) = (&behind, current) {
            return Err(Refusal::new(
                RefusalKind::Conflict,
                format!("no snapshot of {name} was taken: {behind}"),
            ));
        }
        let host = &self.node.ctx.host;
        let id = crate::tasks::snapshot::new_id(host).map_err(Refusal::internal)?;
        let state = self.node.ctx.control.state();
        let record = state
            .replica_sets
            .get(&set)
            .ok_or_else(|| not_found("replica set", &set))?;
        let command = Command::RequestSnapshot {
            set: set.clone(),
            id: id.clone(),
            incarnation: record.incarnation,
            reason: "demand".into(),
            asked_ms: self.now_ms(),
        };
        submit(&self.node.ctx.control, command).await?;
        if let Ok(owned) = self.node.set(&set).await {
            owned.snapshot_waker.wake();
        }
        let view = self.snapshot(name, &id).await?;
        Ok(SnapshotView { behind, ..view })
    }

    async fn behind_for_snapshot(&self, set: &ReplicaSetId, current: bool) -> Option<Behind> {
        // A scan that has not ended yet will end after every write so far, and the snapshot waits for it.
        if self.node.ctx.control.state().replica_sets.get(set)?.phase <= Phase::Transferring {
            return None;
        }
        let patience = if current { Patience::Long } else { Patience::Brief };
        let present = self.present(set.deployment(), Some(set.set()), patience).await;
        present.behind(present.stored)
    }

    /// One snapshot.
    pub async fn snapshot(&self, name: &DeploymentName, id: &SnapshotId) -> Result<SnapshotView, Refusal> {
        let found = self.snapshots(name).await?.into_iter().find(|s| s.id == *id);
        found.ok_or_else(|| self.checkpoint_failed(name, id))
    }

    /// Deletes a snapshot; its image is removed at the next groom. The last restorable snapshot of a deployment is
    /// deleted only with `force`.
    pub async fn delete_snapshot(&self, name: &DeploymentName, id: &SnapshotId, force: bool) -> Result<(), Refusal> {
        let snapshot = self.snapshot(name, id).await?;
        let is_sound = |snapshot: &SnapshotView| snapshot.complete && snapshot.damaged.is_none();
        if is_sound(&snapshot) && !force {
            let others = self.snapshots(name).await?;
            if !others.iter().any(|other| other.id != *id && is_sound(other)) {
                let message = format!(
                    "snapshot {id} is the last restorable point of {name}: without it nothing can be restored. To delete it all the \
                     same: `headwater snapshot delete {name} {id} --force`"
                );
                return Err(Refusal::new(RefusalKind::Conflict, message));
            }
        }
        if !snapshot.complete && !snapshot.members.is_empty() {
            let message = format!("snapshot {id} of {name} is being taken; wait until it is complete or has failed");
            return Err(Refusal::new(RefusalKind::Conflict, message));
        }
        let command = Command::DropSnapshot {
            set: snapshot.members.into_iter().next().unwrap_or(snapshot.replica_set),
            id: id.clone(),
        };
        submit(&self.node.ctx.control, command).await.map(|_| ())
    }
}
