//! Waits until the stored oplog has every write that the source has confirmed, or finds out why it cannot.
//!
//! A *probe* asks the agent for the newest position that a majority of the source has confirmed. It is repeated until that is at
//! least `at_least`. The position then stays fixed, so a busy source does not prolong the wait.

use std::time::Duration;

use headwater_cluster::sharding::member_of;
use headwater_cluster::{ReplicaSet, State};
use headwater_model::{Phase, Ts};
use headwater_protocol::error::RequestError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::live_status::AgentReport;

/// Pause between two looks at the agent's answer and at the tip: a tenth of the time in which an agent gathers a slice.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// An agent that has not reported for so long is not waited for. One whose source is silent reports every five seconds.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(10);
const NO_AGENT: &str = "no agent reports from the source; start one, or check that it reaches the source";

/// How long to wait for the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Patience {
    /// Briefly, and not at all after a fault of the source: the answer must come when the source is gone.
    Brief,
    /// Also through an election at the source.
    Long,
}

impl Patience {
    /// The longest wait.
    pub fn limit(self) -> Duration {
        Duration::from_secs(match self {
            Patience::Brief => headwater_model::limits::PRESENT_WAIT_SECONDS,
            Patience::Long => headwater_model::limits::CURRENT_WAIT_SECONDS,
        })
    }
}

/// How far a backup has caught up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CaughtUp {
    /// The end of the oplog that is stored and can be applied.
    pub stored: Option<Ts>,
    /// No write that was confirmed before the request has a later position; `None` if the source could not be asked.
    pub confirmed: Option<Ts>,
    /// Why not everything up to there can be restored, for people.
    pub obstacle: Option<String>,
}

impl ReplicaSetContext {
    /// Waits until every confirmed write is stored, and the oplog up to `at_least` too.
    pub async fn catch_up(&self, at_least: Ts, patience: Patience) -> Result<CaughtUp, RequestError> {
        let began = Instant::now();
        let mut probe = self.probes.ask(at_least);
        let mut confirmed = None;
        loop {
            let (state, record) = self.record()?;
            if confirmed.is_none()
                && let Some(answer) = self.probes.answer(probe)
            {
                confirmed = answer.confirmed.filter(|at| *at >= at_least);
                if confirmed.is_none() {
                    probe = self.probes.ask(at_least);
                }
            }

            // Nothing after an entry that has stopped the head can be restored, even if it is stored.
            let stored = match record.head_stop() {
                Some(stop) => Some(stop.after.ts),
                None => self.tip(record.incarnation).await?.map(|tip| tip.ts),
            };
            let report = self.live_status.last_report();
            let lasting_obstacle = self.lasting_obstacle(&state, &record, &report, patience);
            let is_caught_up = confirmed.is_some() && stored >= confirmed;

            let obstacle = if is_caught_up && record.phase == Phase::Complete {
                None
            } else if is_caught_up {
                Some("an initial sync is in progress".to_owned())
            } else if lasting_obstacle.is_some() {
                lasting_obstacle
            } else if began.elapsed() >= patience.limit() {
                Some(why_late(&report, began, confirmed))
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            return Ok(CaughtUp {
                stored,
                confirmed,
                obstacle,
            });
        }
    }

    /// Why waiting would not help.
    fn lasting_obstacle(
        &self,
        state: &State,
        record: &ReplicaSet,
        report: &AgentReport,
        patience: Patience,
    ) -> Option<String> {
        let is_active = state
            .deployments
            .get(self.id.deployment())
            .is_some_and(|deployment| deployment.active);

        if !is_active || member_of(state, &self.id).is_some_and(|member| member.removed) {
            Some("the backup is stopped".to_owned())
        } else if let Some(stop) = record.head_stop() {
            Some(stop.reason.clone())
        } else if let (Some(fault), Patience::Brief) = (&report.fault, patience) {
            Some(fault.to_string())
        } else if report.received.unwrap_or(self.opened).elapsed() > GONE_AFTER {
            match &report.fault {
                Some(fault) => Some(fault.to_string()),
                None => Some(NO_AGENT.to_owned()),
            }
        } else {
            None
        }
    }
}

/// Why the backup has not caught up since `began`.
fn why_late(report: &AgentReport, began: Instant, confirmed: Option<Ts>) -> String {
    match (&report.fault, confirmed, &report.only_secondary) {
        (Some(fault), ..) => fault.to_string(),
        _ if report.received < Some(began) => NO_AGENT.to_owned(),
        (_, None, _) => "no primary of the source answers the agent".to_owned(),
        (_, Some(at), Some(member)) => format!("the source is at {at}, but the agent reads only {member}, which lags"),
        (_, Some(at), None) => {
            format!("the source is at {at}, and those changes are not stored yet; see `headwater status`")
        }
    }
}
