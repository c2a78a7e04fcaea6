//! Snapshots, as users request and delete them.

use std::sync::Arc;

use headwater_backup::replica_set::catch_up::Patience;
use headwater_cluster::{Command, holds};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::{submit, submit_by};
use headwater_model::{DeploymentName, KeyName, Phase, ReplicaSetId, SnapshotId};
use headwater_protocol::admin::{Behind, SnapshotView};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::present::Presence;
use crate::status::StatusViews;

/// Takes, lists and deletes snapshots.
pub struct Snapshots {
    pub(crate) ctx: NodeContext,
    pub(crate) present: Arc<Presence>,
    pub(crate) status: Arc<StatusViews>,
}

impl Snapshots {
    /// All snapshots, oldest first.
    pub async fn snapshots(&self, name: &DeploymentName) -> Result<Vec<SnapshotView>, RequestError> {
        self.ctx.known(name)?;
        Ok(self.status.snapshot_views(name))
    }

    /// Requests a snapshot; [`Snapshots::snapshot`] shows when it is complete. With `current` it is rejected unless it will
    /// have every confirmed write. A checkpoint always has, since it begins with an entry at the source.
    pub async fn take_snapshot(&self, name: &DeploymentName, current: bool) -> Result<SnapshotView, RequestError> {
        self.ctx.known(name)?;
        let deployments = &self.ctx.control.state().deployments;
        if deployments.get(name).is_some_and(|known| known.sharding.is_some()) {
            return self.take_checkpoint(name).await;
        }

        let set = self.ctx.only_set(name)?;
        let behind = self.behind_for_snapshot(&set, current).await;
        if current && let Some(behind) = &behind {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                format!("no snapshot of {name} was taken: {behind}"),
            ));
        }

        let state = self.ctx.control.state();
        let id = headwater_backup::tasks::snapshot::next_id(&self.ctx.host, &state, &set);
        let id = id.map_err(RequestError::internal)?;
        let record = state
            .replica_sets
            .get(&set)
            .ok_or_else(|| not_found("replica set", &set))?;
        let command = Command::RequestSnapshot {
            set: set.clone(),
            id: id.clone(),
            incarnation: record.incarnation,
            reason: "demand".into(),
            asked_ms: self.ctx.now_ms(),
        };
        submit(&self.ctx.control, command).await?;

        let view = self.snapshot(name, &id).await?;
        Ok(SnapshotView { behind, ..view })
    }

    /// Lets the backup catch up, and returns how far a snapshot would still be behind the source.
    async fn behind_for_snapshot(&self, set: &ReplicaSetId, current: bool) -> Option<Behind> {
        // A scan that has not ended yet will end after every write so far, and the snapshot waits for it.
        if self.ctx.control.state().replica_sets.get(set)?.phase <= Phase::Transferring {
            return None;
        }
        let patience = if current { Patience::Long } else { Patience::Brief };
        let present = self.present.present(set.deployment(), Some(set.set()), patience).await;
        present.behind(present.stored)
    }

    /// One snapshot.
    pub async fn snapshot(&self, name: &DeploymentName, id: &SnapshotId) -> Result<SnapshotView, RequestError> {
        let found = self
            .snapshots(name)
            .await?
            .into_iter()
            .find(|snapshot| snapshot.id == *id);
        found.ok_or_else(|| self.missing_snapshot_error(name, id))
    }

    /// Deletes a snapshot; a groom removes its image once it has left the trash. The last restorable snapshot of a
    /// deployment is deleted only with `force`.
    pub async fn delete_snapshot(
        &self,
        name: &DeploymentName,
        id: &SnapshotId,
        force: bool,
        by: &KeyName,
    ) -> Result<(), RequestError> {
        let snapshot = self.snapshot(name, id).await?;
        let set = snapshot.members.first().unwrap_or(&snapshot.replica_set).clone();
        // The command checks this too, but not during an upgrade; and `--force` would be the wrong advice.
        holds::check_not_held(&self.ctx.control.state(), &set, id)
            .map_err(|message| RequestError::new(RequestErrorKind::Conflict, message))?;

        if !force && snapshot.is_last_sound(&self.snapshots(name).await?) {
            let consequence = if snapshot.members.is_empty() {
                "nothing can be restored"
            } else {
                "no snapshot has the whole cluster"
            };
            let message = format!(
                "snapshot {id} is the last restorable point of {name}: without it {consequence}. To \
                 delete it anyway: `headwater snapshot delete {name} {id} --force`"
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        if !snapshot.complete && !snapshot.members.is_empty() {
            let message = format!("snapshot {id} of {name} is being taken; wait until it is complete or has failed");
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let command = Command::DropSnapshot { set, id: id.clone() };
        submit_by(&self.ctx, by, command).await.map(drop)
    }
}
