//! The actor that opens the checkpoints of sharded clusters when they are due, and fails those that cannot be completed. What
//! to do is decided in `cluster/src/plan/checkpoints.rs`; the images are written by `OplogApply`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_backup::tasks::snapshot::new_id;
use headwater_cluster::Command;
use headwater_cluster::checkpoints::{self, Stage};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::{DeploymentName, SnapshotId};
use tokio::time::Instant;

use crate::leader::{Leadership, submit_plan};
use crate::tree::{ActorSlot, Role, Supervised};

/// How often it plans without a message: checkpoints become due, and their stages time out, by time alone.
const PLAN_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct CheckpointCoordinator {
    ctx: NodeContext,
    leadership: Arc<Leadership>,
    /// The stage of each open checkpoint, and since when this node has seen it there: the clocks of nodes differ.
    open: BTreeMap<(DeploymentName, SnapshotId), (Stage, Instant)>,
}

impl Supervised for CheckpointCoordinator {
    const NAME: &'static str = "checkpoint coordinator";
    const ROLE: Role = Role::Vital;
    type Args = (NodeContext, Arc<Leadership>);
    type Shared = ();

    async fn build((ctx, leadership): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let open = BTreeMap::new();
        Ok(CheckpointCoordinator { ctx, leadership, open })
    }
}

impl CheckpointCoordinator {
    fn plan(&mut self) -> Vec<Command> {
        let state = self.ctx.control.state();
        let open = state.checkpoints.keys().filter_map(|name| {
            let (id, checkpoint) = checkpoints::open_of(&state, name)?;
            let key = (name.clone(), id.clone());
            let stage = checkpoint.stage();
            let same = self.open.get(&key).filter(|(known, _)| *known == stage);
            let since = same.map_or_else(Instant::now, |(_, since)| *since);
            Some((key, (stage, since)))
        });
        self.open = open.collect();

        let stage_ms = |name: &DeploymentName, id: &SnapshotId| {
            let known = self.open.get(&(name.clone(), id.clone()));
            known.map_or(0, |(_, since)| {
                i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX)
            })
        };
        checkpoints::plan(&state, self.ctx.now_ms(), stage_ms, || new_id(&self.ctx.host).ok())
    }
}

impl Work for CheckpointCoordinator {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        if self.leadership.leads_for().is_none() {
            return Ok(NextStep::After(PLAN_EVERY));
        }

        for command in self.plan() {
            match &command {
                Command::FailCheckpoint { name, id, why } => {
                    tracing::warn!(deployment = %name, checkpoint = %id, "a checkpoint failed: {why}");
                }
                Command::ResumeCheckpoint { name, id, attempt, .. } => {
                    tracing::info!(deployment = %name, checkpoint = %id, attempt, "a checkpoint is tried again");
                }
                Command::ReportBalancer { name, outcome, .. } => {
                    tracing::warn!(deployment = %name, ?outcome, "a checkpoint continues although the balancer is not stopped");
                }
                Command::OpenCheckpoint { name, id, .. } => {
                    tracing::info!(deployment = %name, checkpoint = %id, "a checkpoint begins");
                }
                _ => {}
            }

            if let Err(error) = submit_plan(&self.ctx.control, vec![command]).await {
                return Ok(NextStep::Retry(PLAN_EVERY, error));
            }
        }
        Ok(NextStep::After(PLAN_EVERY))
    }
}
