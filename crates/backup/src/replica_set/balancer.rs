//! The balancer of a sharded cluster: orders for the agent of its config servers, and its reports. What is ordered is
//! decided in `cluster/src/plan/balancer.rs`.

use headwater_cluster::Command;
use headwater_cluster::balancer::{self, BalancerStep, Wanted};
use headwater_daemon_context::submit::submit;
use headwater_protocol::agent::{BalancerCommand, BalancerOrder, BalancerOutcome, BalancerReport};
use headwater_protocol::error::RequestError;

use crate::replica_set::ReplicaSetContext;

impl ReplicaSetContext {
    /// The order for the agent, if there is one.
    pub(crate) fn balancer_order(&self) -> Result<Option<BalancerOrder>, RequestError> {
        let state = self.state()?;
        let order = |(step, wanted)| BalancerOrder {
            step,
            request: match wanted {
                Wanted::Look => BalancerCommand::Look,
                Wanted::Stop => BalancerCommand::Stop,
                Wanted::PutBack(mode) => BalancerCommand::PutBack { mode },
            },
        };
        Ok(balancer::wanted(&state, &self.id).map(order))
    }

    /// Takes the agent's report. One about a step that is over is ignored.
    pub(crate) async fn record_balancer_outcome(&self, report: BalancerReport) -> Result<(), RequestError> {
        let state = self.state()?;
        if balancer::wanted(&state, &self.id).is_none_or(|(step, _)| step != report.step) {
            return Ok(());
        }

        let command = Command::ReportBalancer {
            name: self.id.deployment().clone(),
            step: report.step,
            outcome: match report.outcome {
                BalancerOutcome::Found { mode } => BalancerStep::Found(mode),
                BalancerOutcome::Stopped => BalancerStep::Stopped,
                BalancerOutcome::Failed { why } => BalancerStep::Failed(why),
                BalancerOutcome::PutBack => BalancerStep::PutBack,
            },
        };
        if let Err(error) = submit(&self.ctx.control, command).await {
            // The agent sends its report again, and an error here would interrupt its stream.
            tracing::info!(set = %self.id, "a report about the balancer is rejected: {}", error.message);
        }
        Ok(())
    }
}
