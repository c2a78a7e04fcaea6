//! The actor that checks all backups, submits the start and end of each alert, and notifies people. What it cannot see, such as
//! a replica set whose owner does not answer, ends no alert, and starts only that of a backup that does not advance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use headwater_backup::replica_set::batching;
use headwater_cluster::Command;
use headwater_cluster::alerts::{self, AlertInputs, ProgressWatch, Standstills};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Task;
use tokio::time::Instant;

use crate::node::Upcall;
use crate::node::failure_detector::Peers;
use crate::notifier::Notifier;
use crate::tree::{ActorSlot, Role, Supervised};

/// How often everything is checked. Ops Manager does so every minute. A large cluster without trouble waits longer, up to
/// the ten seconds of the actor's timer, since a check asks for the status of every replica set.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often the text of an open alert may change. Its reason may name another port or member at every check.
const REWORD_EVERY: Duration = Duration::from_secs(60);
/// How often an external monitoring service is told that all is well. Few such services offer a shorter period.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct AlertMonitor {
    ctx: NodeContext,
    peers: Arc<Peers>,
    progress: ProgressWatch,
    /// The origin of the times in `progress`.
    began: Instant,
    /// Collects the state of all backups of the cluster.
    survey: Upcall<AlertInputs>,
    /// The alerts whose text was changed lately.
    reworded: BTreeMap<String, Instant>,
    notifier: Notifier,
    next_heartbeat: Instant,
    /// The last call of the heartbeat service. The next one replaces it, and so aborts it.
    heartbeat_call: Option<Task<()>>,
}

impl Supervised for AlertMonitor {
    const NAME: &'static str = "alert monitor";
    const ROLE: Role = Role::Auxiliary;
    const FIRST_STEP_AFTER: Duration = CHECK_EVERY;
    type Args = (NodeContext, Arc<Peers>, Upcall<AlertInputs>);
    type Shared = ();

    async fn build((ctx, peers, survey): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(AlertMonitor {
            notifier: Notifier::new(ctx.host.clone(), &ctx.tuning.channels.all),
            next_heartbeat: Instant::now(),
            heartbeat_call: None,
            ctx,
            peers,
            progress: ProgressWatch::default(),
            began: Instant::now(),
            survey,
            reworded: BTreeMap::new(),
        })
    }
}

impl AlertMonitor {
    /// Only a complete check gets here, so the heartbeat also stops if this actor hangs.
    fn send_heartbeat(&mut self) {
        let state = self.ctx.control.state();
        if let Some(heartbeat) = &self.ctx.tuning.channels.heartbeat
            && self.next_heartbeat <= Instant::now()
            && alerts::is_all_well(&state)
            && self.progress.accounts_for_all(&state)
        {
            self.next_heartbeat = Instant::now() + HEARTBEAT_EVERY;
            let call = heartbeat().unwrap_or_else(|error| tracing::warn!("the heartbeat was not sent: {}", error.why));
            self.heartbeat_call.replace(self.ctx.host.spawn(call));
        }
    }
}

impl Work for AlertMonitor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let mut inputs = (self.survey)().await;
        let state = self.ctx.control.state();
        let now_ms = self.ctx.now_ms();
        let running_ms = self.began.elapsed().as_millis() as u64;
        inputs.standstills = Some(Standstills {
            of_backups: self.progress.observe(&state, &inputs, running_ms),
            threshold_s: batching::behind_s(&self.ctx.tuning),
        });
        let problems = alerts::evaluate(&state, &inputs, &self.ctx.tuning.thresholds, now_ms);

        self.reworded.retain(|_, when| when.elapsed() < REWORD_EVERY);
        let mut next = NextStep::After(CHECK_EVERY);
        for command in alerts::plan(&state, &inputs, &problems, now_ms) {
            match &command {
                Command::BeginAlert { id, text, .. } => tracing::warn!(alert = id, "{text}"),
                Command::EndAlert { id, .. } => tracing::info!(alert = id, "an alert ended"),
                Command::RewordAlert { id, .. } if self.reworded.contains_key(id) => continue,
                Command::RewordAlert { id, .. } => drop(self.reworded.insert(id.clone(), Instant::now())),
                _ => {}
            }

            if let Err(error) = submit(&self.ctx.control, command).await {
                next = NextStep::Retry(
                    CHECK_EVERY,
                    format!("an alert could not be recorded: {}", error.message),
                );
            }
        }

        for command in self.notifier.round(&self.ctx.control.state()).await {
            if let Err(error) = submit(&self.ctx.control, command).await {
                return Ok(NextStep::Retry(
                    CHECK_EVERY,
                    format!("a notification could not be recorded: {}", error.message),
                ));
            }
        }

        let is_all_recorded = next == NextStep::After(CHECK_EVERY);
        if is_all_recorded {
            self.peers.record_alert_check();
            self.send_heartbeat();
            if problems.is_empty() {
                next = NextStep::After(CHECK_EVERY * self.ctx.upkeep_intervals());
            }
        }
        Ok(next)
    }
}
