//! The leader's work for the trash: it sets the delay, counts it, and deletes the objects of purged deployments.
//!
//! Write order of a purge: command, objects, wrapped data key, command that they are gone. Another leader continues where
//! this one was interrupted.

use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use headwater_cluster::trash::{self, DELAY_DEFAULT_S, Remains, Span, TrashCommand};
use headwater_cluster::{Command, Level, State};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::agent::Refusal;
use headwater_store::objects::{Objects, Part, StoreError};
use headwater_store::sealed::record;
use headwater_store::{release, repository};
use tokio::time::Instant;

use crate::base::context::NodeContext;
use crate::base::needs::needs;
use crate::base::submit::submit;
use crate::base::work::{Fault, NextStep, Work};
use crate::history;

/// How often the trash is checked. That takes the control state only.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. A key without the right to delete fails every time, and each attempt is billed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Objects that one step deletes, in a few seconds on a bucket. Delays are counted between two steps.
const DELETED_PER_STEP: usize = 512;
/// Deletions in flight: few enough to leave the store's connections to the backups.
const DELETED_AT_ONCE: usize = 8;

/// Gives a new cluster its delay, and the feature level that this needs, before it serves a request. A cluster is new until
/// its first node has reported a start, so a founder that crashes here does it again, and an upgraded cluster never does.
pub async fn protect_new_cluster(ctx: &NodeContext) -> Result<(), Refusal> {
    let (state, level) = (ctx.control.state(), ctx.tuning.program.level);
    let is_new = state
        .nodes
        .iter()
        .map(|(id, node)| (*id, node.start))
        .eq([(ctx.node, 0)]);
    if !is_new || state.recoveries > 0 || !state.deployments.is_empty() || level < Level::THIRD {
        return Ok(());
    }
    loop {
        match release::announce(ctx.objects.as_ref(), &needs(level)).await {
            Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store does not answer yet: {error}"),
            announced => break announced?,
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    let (nodes, seconds) = (
        [ctx.node].into(),
        ctx.tuning.deletion_delay_s.unwrap_or(DELAY_DEFAULT_S),
    );
    submit(&ctx.control, Command::RaiseLevel { level, nodes }).await?;
    submit(&ctx.control, Command::Trash(TrashCommand::SetDelay { seconds }))
        .await
        .map(drop)
}

/// Deletes the objects of a deployment that the control state no longer knows.
pub struct Eraser {
    directory: DeploymentName,
    remains: Remains,
    listed: Vec<String>,
    /// Whether the manifests and segments of the oplogs are being deleted, which show a bucket where the slices begin.
    is_last_round: bool,
}

impl Eraser {
    /// Makes no request yet.
    pub fn new(directory: DeploymentName, remains: Remains) -> Eraser {
        Eraser {
            directory,
            remains,
            listed: Vec::new(),
            is_last_round: false,
        }
    }

    /// Deletes some objects, and returns whether all are gone. It lists until it finds none, since the last owner may have
    /// written some more.
    pub async fn step(&mut self, objects: &dyn Objects) -> Result<bool, StoreError> {
        if self.listed.is_empty() {
            self.listed = self.next_round(objects).await?;
        }
        if self.listed.is_empty() {
            if let Some(key) = self.remains.key {
                record::remove(objects, &self.directory, key).await?;
            }
            return Ok(true);
        }
        let rest = self.listed.len().saturating_sub(DELETED_PER_STEP);
        let deletions: Vec<_> = self.listed[rest..].iter().map(|key| objects.delete(key)).collect();
        stream::iter(deletions)
            .buffered(DELETED_AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.listed.truncate(rest);
        Ok(false)
    }

    async fn next_round(&mut self, objects: &dyn Objects) -> Result<Vec<String>, StoreError> {
        let mut keys = Vec::new();
        for set in &self.remains.sets {
            let set = ReplicaSetId::new(self.directory.clone(), set).map_err(|e| StoreError::refused(set, e))?;
            let prefix = repository::prefix(&set);
            match objects.list_part(&prefix, Part::Live).await {
                // This listing passes every delete marker, and may never end. It could find only stray slices.
                Err(error @ StoreError::Unavailable { .. })
                    if self.is_last_round && objects.bills_requests(&prefix) =>
                {
                    tracing::warn!(%set, %error, "the erased directory cannot be listed once more, so a stray oplog slice may stay");
                }
                listed => keys.extend(listed?.into_iter().map(|object| object.key)),
            }
        }
        let goes_last = |key: &String| matches!(key.rsplit('/').nth(1), Some("manifest" | "segment"));
        self.is_last_round = keys.iter().all(goes_last);
        keys.retain(|key| self.is_last_round || !goes_last(key));
        Ok(keys)
    }
}

/// The work of the leader's trash keeper.
pub struct TrashWork {
    ctx: NodeContext,
    /// The span that is being measured, and its start.
    measuring: Option<(Span, Instant)>,
    eraser: Option<Eraser>,
}

impl TrashWork {
    /// Starts without memory, so time that was measured and not counted yet is lost.
    pub fn new(ctx: NodeContext) -> TrashWork {
        TrashWork {
            ctx,
            measuring: None,
            eraser: None,
        }
    }

    fn span(&mut self, state: &State) -> Span {
        let fresh = Span {
            round: state.deletions.round,
            last_id: state.deletions.last_id,
            elapsed_ms: 0,
        };
        self.measuring.take_if(|(span, _)| span.round != fresh.round);
        let (span, since) = *self.measuring.get_or_insert((fresh, Instant::now()));
        let elapsed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(0);
        Span { elapsed_ms, ..span }
    }

    async fn tend(&mut self) -> Result<Duration, Refusal> {
        let state = self.ctx.control.state();
        if let Some(command) = trash::plan(&state, self.ctx.tuning.deletion_delay_s, self.span(&state)) {
            submit(&self.ctx.control, Command::Trash(command)).await?;
            // The next span starts now, and not a pause later.
            self.span(&self.ctx.control.state());
        }
        let Some((directory, remains)) = state.deletions.erasing.first_key_value() else {
            return Ok(CHECK_EVERY);
        };
        if !history::agrees(&self.ctx, history::RECENT).await? {
            return Ok(RETRY_AFTER);
        }
        let eraser = self
            .eraser
            .get_or_insert_with(|| Eraser::new(directory.clone(), remains.clone()));
        if eraser.step(self.ctx.objects.as_ref()).await? {
            let directory = eraser.directory.clone();
            self.eraser = None;
            tracing::info!(%directory, "the objects of a removed deployment are deleted");
            submit(&self.ctx.control, Command::Trash(TrashCommand::Erased { directory })).await?;
        }
        Ok(Duration::ZERO)
    }
}

impl Work for TrashWork {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        Ok(match self.tend().await {
            Ok(pause) => NextStep::After(pause),
            Err(refusal) => NextStep::Retry(
                RETRY_AFTER,
                format!("the trash cannot be emptied; trying again: {}", refusal.message),
            ),
        })
    }
}
