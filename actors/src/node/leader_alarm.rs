//! The actor that notifies people while this daemon has no leader, or its alert monitor fails. No alert can be committed then,
//! so these are kept in a state of their own, in memory. The node keeps a copy, so that a rebuilt actor still resolves
//! the incident.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::Problem;
use headwater_cluster::{Command, Level, State, alerts, apply};
use headwater_model::AlertKind;
use headwater_node::work::{NextStep, Work, WorkError};
use tokio::time::Instant;

use crate::leader::AlertMonitor;
use crate::node::Node;
use crate::notifier::Notifier;
use crate::tree::{ActorSlot, Role, Supervised};

/// How often the actor looks for a leader: a fraction of the shortest `alerts.nodeDown`.
const CHECK_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct LeaderAlarm {
    node: Node,
    /// When this daemon last had a leader.
    last_had_leader: Instant,
    own_state: State,
    notifier: Notifier,
}

impl Supervised for LeaderAlarm {
    const NAME: &'static str = "leader alarm";
    const ROLE: Role = Role::Auxiliary;
    type Args = Node;
    type Shared = ();

    async fn build(node: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let ctx = &node.ctx;
        let alerts = node.own_alerts.lock().clone();
        Ok(LeaderAlarm {
            last_had_leader: Instant::now(),
            own_state: State {
                cluster: ctx.tuning.cluster.clone(),
                level: Level::OWN,
                alerts,
                ..State::default()
            },
            notifier: Notifier::new(ctx.host.clone(), &ctx.tuning.channels.all),
            node,
        })
    }
}

impl LeaderAlarm {
    /// Begins or ends the alert that the alert monitor fails, which that actor cannot send itself.
    fn watch_alert_monitor(&mut self) {
        let ctx = &self.node.ctx;
        let error = self.node.tree.failing_auxiliaries().remove(AlertMonitor::NAME);

        let problem = alerts::actor_failing(ctx.node, AlertMonitor::NAME, error.as_deref().unwrap_or_default());
        let command = match error {
            Some(_) => problem.begin_alert(ctx.now_ms()),
            None => Command::EndAlert {
                id: problem.id(),
                ended_ms: ctx.now_ms(),
            },
        };
        apply(&mut self.own_state, &command);
    }
}

impl Work for LeaderAlarm {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.watch_alert_monitor();

        let ctx = &self.node.ctx;
        // All daemons use the same id, so that PagerDuty opens one incident.
        let id = AlertKind::NoLeader.to_string();
        if ctx.control.leader().is_some() {
            self.last_had_leader = Instant::now();
            apply(
                &mut self.own_state,
                &Command::EndAlert {
                    id,
                    ended_ms: ctx.now_ms(),
                },
            );
        } else if self.last_had_leader.elapsed().as_secs() >= ctx.tuning.thresholds.node_down_s {
            let text = format!(
                "node {} cannot find a leader, so backups are at risk and other alerts may not be sent: start the other \
                 daemons, or check the network between them. If most are permanently lost, see \
                 `headwater explain runbook lost-backup-machine`",
                ctx.node
            );
            let problem = Problem {
                key: Some(String::new()),
                ..Problem::of(AlertKind::NoLeader, "the cluster".to_owned(), &text)
            };
            let begun_ms = ctx.now_ms() - self.last_had_leader.elapsed().as_millis() as i64;
            apply(&mut self.own_state, &problem.begin_alert(begun_ms));
        }

        // The node's copy gets the alert before any channel does, so that a rebuilt actor can end it.
        self.node.own_alerts.lock().clone_from(&self.own_state.alerts);
        for command in self.notifier.round(&self.own_state).await {
            apply(&mut self.own_state, &command);
        }
        self.node.own_alerts.lock().clone_from(&self.own_state.alerts);
        Ok(NextStep::After(CHECK_EVERY))
    }
}
