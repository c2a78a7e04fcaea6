//! The actor that notifies people while this daemon has no leader that checks the backups, or its alert monitor fails. No alert can
//! be committed then, so these are kept in a state of their own, in memory. The node keeps a copy, so that a rebuilt actor still
//! resolves the incident.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::Problem;
use headwater_cluster::{Command, Level, State, alerts, apply};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::{AlertKind, Feature};
use tokio::time::Instant;

use crate::leader::AlertMonitor;
use crate::node::Node;
use crate::notifier::Notifier;
use crate::tree::{ActorSlot, Role, Supervised};

/// How often the actor looks for a leader: a fraction of the shortest `alerts.nodeDown`.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The least time without a check of the backups that counts. A check may wait for slow owners and commits.
const UNCHECKED_MIN: Duration = Duration::from_secs(120);

pub(crate) struct LeaderAlarm {
    node: Node,
    /// When this daemon last had a leader.
    last_had_leader: Instant,
    /// When a leader last checked the backups, as far as is known here.
    last_checked: Instant,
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
            last_checked: Instant::now(),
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

    /// Begins or ends the alert that no leader looks after the backups.
    fn watch_leader(&mut self) {
        let Node { ctx, peers, .. } = &self.node;
        let now = Instant::now();
        let leader = peers.reached_leader();
        if let Some(leader) = leader {
            self.last_had_leader = now;
            if !peers.supports(leader, Feature::AlertChecks) {
                self.last_checked = now;
            }
        }
        self.last_checked = peers
            .alerts_checked_at()
            .map_or(self.last_checked, |at| at.max(self.last_checked));

        let threshold = Duration::from_secs(ctx.tuning.thresholds.node_down_s);
        let is_leaderless = leader.is_none() && now - self.last_had_leader >= threshold;
        let (since, text) = if is_leaderless && ctx.control.disk_hangs() {
            let text = format!(
                "node {} cannot follow a leader, so it would not learn of other alerts: an fsync in its directory does not end. \
                 Check its disk, and see `headwater cluster status`",
                ctx.node
            );
            (self.last_had_leader, text)
        } else if is_leaderless {
            let text = format!(
                "node {} cannot find a leader, so backups are at risk and other alerts may not be sent: start the other \
                 daemons, or check the network between them. If most are permanently lost, see \
                 `headwater explain runbook lost-backup-machine`",
                ctx.node
            );
            (self.last_had_leader, text)
        } else if now - self.last_checked >= threshold.max(UNCHECKED_MIN) {
            let text = format!(
                "node {} knows of no leader that checks the backups, so other alerts may not be sent: check the disks of the \
                 daemons and the network between them, and see `headwater cluster status`",
                ctx.node
            );
            (self.last_checked, text)
        } else {
            if leader.is_some() {
                let id = AlertKind::NoLeader.to_string();
                let ended_ms = ctx.now_ms();
                apply(&mut self.own_state, &Command::EndAlert { id, ended_ms });
            }
            return;
        };

        // All daemons use the same id, so that PagerDuty opens one incident.
        let problem = Problem {
            key: Some(String::new()),
            ..Problem::of(AlertKind::NoLeader, "the cluster".to_owned(), &text)
        };
        let begun_ms = ctx.now_ms() - (now - since).as_millis() as i64;
        apply(&mut self.own_state, &problem.begin_alert(begun_ms));
    }
}

impl Work for LeaderAlarm {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.watch_alert_monitor();
        self.watch_leader();

        // The node's copy gets the alert before any channel does, so that a rebuilt actor can end it.
        self.node.own_alerts.lock().clone_from(&self.own_state.alerts);
        for command in self.notifier.round(&self.own_state).await {
            apply(&mut self.own_state, &command);
        }
        self.node.own_alerts.lock().clone_from(&self.own_state.alerts);
        Ok(NextStep::After(CHECK_EVERY))
    }
}
