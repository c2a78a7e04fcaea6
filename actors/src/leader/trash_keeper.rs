//! The actor for the trash: it sets the deletion delay, counts it down, and deletes the objects of purged deployments.
//!
//! A purge is recorded first. Then the objects are deleted, the wrapped data key last, and `TrashCommand::Erased` records that
//! they are gone. So another leader can continue where this one was interrupted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::trash::{self, DELAY_DEFAULT_S, Span, TrashCommand};
use headwater_cluster::{Command, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::eraser::Eraser;
use headwater_daemon_context::history;
use headwater_daemon_context::needs::needs;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::Feature;
use headwater_protocol::error::RequestError;
use headwater_store::objects::StoreError;
use headwater_store::release;
use tokio::time::Instant;

use crate::tree::{ActorSlot, Role, Supervised};

/// How often the trash is checked. The check reads only the control state.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. A key without the right to delete fails every time, and each attempt is billed.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Gives a new cluster its deletion delay, and the feature level for it, before it serves a request. A cluster is new until
/// its first node has reported a start, so a founder that crashes here does it again, and an upgraded cluster never does.
pub async fn protect_new_cluster(ctx: &NodeContext) -> Result<(), RequestError> {
    let state = ctx.control.state();
    let level = ctx.tuning.program.level;
    let is_new = state
        .nodes
        .iter()
        .map(|(id, node)| (*id, node.start))
        .eq([(ctx.node, 0)]);
    if !is_new || state.recoveries > 0 || !state.deployments.is_empty() || !level.has(Feature::Trash) {
        return Ok(());
    }

    loop {
        match release::announce(ctx.objects.as_ref(), &needs(level)).await {
            Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store does not answer yet: {error}"),
            announced => break announced?,
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }

    let nodes = [ctx.node].into();
    let seconds = ctx.tuning.deletion_delay_s.unwrap_or(DELAY_DEFAULT_S);
    submit(&ctx.control, Command::RaiseLevel { level, nodes }).await?;
    submit(&ctx.control, Command::Trash(TrashCommand::SetDelay { seconds })).await?;
    if let Some(command) = trash::plan_floor(&ctx.control.state(), ctx.tuning.floor) {
        submit(&ctx.control, Command::Trash(command)).await?;
    }
    Ok(())
}

pub(crate) struct TrashKeeper {
    ctx: NodeContext,
    /// The span that is being measured, and its start.
    measuring: Option<(Span, Instant)>,
    /// One for each purged deployment. One that fails goes to the back, so that it holds up no other.
    erasers: VecDeque<Eraser>,
}

impl TrashKeeper {
    /// Starts without memory, so time that was measured and not counted yet is lost.
    pub fn new(ctx: NodeContext) -> TrashKeeper {
        TrashKeeper {
            ctx,
            measuring: None,
            erasers: VecDeque::new(),
        }
    }

    /// The time that this leader has measured in the present round of the trash. A new round starts a new measurement.
    fn measure_span(&mut self, state: &State) -> Span {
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

    async fn count_and_erase(&mut self) -> Result<Duration, RequestError> {
        let state = self.ctx.control.state();
        let of_delays = trash::plan(&state, self.ctx.tuning.deletion_delay_s, self.measure_span(&state));
        if let Some(command) = trash::plan_floor(&state, self.ctx.tuning.floor).or(of_delays) {
            submit(&self.ctx.control, Command::Trash(command)).await?;
            // The next span starts now, and not a pause later.
            self.measure_span(&self.ctx.control.state());
        }
        self.erase(&state).await
    }

    /// Deletes some objects of a purged deployment, and returns the pause before the next step.
    async fn erase(&mut self, state: &State) -> Result<Duration, RequestError> {
        let erasing = &state.deletions.erasing;
        self.erasers.retain(|eraser| erasing.contains_key(&eraser.directory));
        for (directory, remains) in erasing {
            if !self.erasers.iter().any(|eraser| eraser.directory == *directory) {
                self.erasers.push_back(Eraser::new(directory.clone(), remains.clone()));
            }
        }

        let Some(eraser) = self.erasers.front_mut() else {
            return Ok(CHECK_EVERY);
        };
        if !history::agrees(&self.ctx, history::RECENT).await? {
            return Ok(RETRY_AFTER);
        }

        let directory = eraser.directory.clone();
        let is_erased = eraser.step(self.ctx.objects.as_ref()).await;
        if is_erased.is_err() {
            self.erasers.rotate_left(1);
        }
        if is_erased? {
            self.erasers.pop_front();
            tracing::info!(%directory, "the objects of a removed deployment are deleted");
            submit(&self.ctx.control, Command::Trash(TrashCommand::Erased { directory })).await?;
        }
        Ok(Duration::ZERO)
    }
}

impl Supervised for TrashKeeper {
    const NAME: &'static str = "trash keeper";
    const ROLE: Role = Role::Auxiliary;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(TrashKeeper::new(ctx))
    }
}

impl Work for TrashKeeper {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.count_and_erase().await {
            Ok(pause) => NextStep::After(pause),
            Err(error) => NextStep::Retry(
                RETRY_AFTER,
                format!("the trash cannot be emptied; trying again: {}", error.message),
            ),
        })
    }
}
