//! Alerts as users see and acknowledge them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use headwater_actors::notifier::view;
use headwater_cluster::alerts::{self, Alert, AlertInputs, Problem};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_model::AlertKind;
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::integrity::{AlertEvent, AlertView, ChannelTest};

use crate::router::{LONG, Router};
use crate::status::StatusViews;
use crate::survey::Survey;

/// An alert that has not begun yet, because the trouble may pass by itself.
fn pending_alert(state: &State, problem: &Problem, now_ms: i64) -> AlertView {
    let begun_ms = problem.since_ms.unwrap_or(now_ms);
    let alert = Alert::begun(&problem.kind, &problem.subject, &problem.text(), begun_ms);
    AlertView {
        pending: true,
        ..view(state, &problem.id(), &alert)
    }
}

impl StatusViews {
    /// Like [`Alerts::alerts`], from a survey that was already made.
    pub(crate) fn all_alerts(&self, state: &State, survey: &Survey) -> Vec<AlertView> {
        let inputs = survey.alert_inputs(self);
        let now_ms = self.ctx.now_ms();
        let is_open = |id: &str| state.alerts.get(id).is_some_and(|alert| alert.ended_ms.is_none());
        let mut problems = self.problems_now(state, &inputs);

        // An alert whose problem is gone is shown as ended at once, although the leader takes some seconds to record that.
        let planned = alerts::plan(state, &inputs, &problems, now_ms).into_iter();
        let ended_ids: BTreeSet<String> = planned
            .filter_map(|command| match command {
                Command::EndAlert { id, .. } => Some(id),
                _ => None,
            })
            .collect();

        problems.retain(|problem| !is_open(&problem.id()));
        let new = problems.iter().map(|problem| pending_alert(state, problem, now_ms));

        // A problem that has returned is listed as pending, and its earlier alert is left out.
        let is_new = |id: &str| problems.iter().any(|problem| problem.id() == id);
        let known = state.alerts.iter().filter(|(id, _)| !is_new(id));
        let mut known: Vec<(&String, Alert)> = known.map(|(id, alert)| (id, alert.clone())).collect();
        for (_, alert) in known.iter_mut().filter(|(id, _)| ended_ids.contains(*id)) {
            alert.ended_ms = Some(now_ms);
        }
        known.sort_by_key(|(_, alert)| (alert.ended_ms.is_some(), std::cmp::Reverse(alert.begun_ms)));

        new.chain(known.iter().map(|(id, alert)| view(state, id, alert)))
            .collect()
    }

    /// All present troubles, however short they have lasted.
    fn problems_now(&self, state: &State, inputs: &AlertInputs) -> Vec<Problem> {
        let limits = self.ctx.tuning.thresholds.at_once();
        alerts::evaluate(state, inputs, &limits, self.ctx.now_ms())
    }
}

/// Lists and acknowledges alerts.
pub struct Alerts {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) status: Arc<StatusViews>,
}

impl Alerts {
    /// All present troubles and the alerts that ended: open ones first, then the newest.
    pub async fn alerts(&self) -> Result<Vec<AlertView>, RequestError> {
        let state = self.ctx.control.state();
        let survey = self.status.survey_for_user(&state).await?;
        Ok(self.status.all_alerts(&state, &survey))
    }

    /// Records that a user takes care of an alert.
    pub async fn acknowledge(&self, id: &str, message: &str) -> Result<AlertView, RequestError> {
        let control = &self.ctx.control;
        let missing = || RequestError::new(RequestErrorKind::NotFound, format!("there is no alert {id}"));
        let state = control.state();
        let survey = self.status.survey_for_user(&state).await?;

        let found = self
            .status
            .all_alerts(&state, &survey)
            .into_iter()
            .find(|alert| alert.id == id);
        if found.ok_or_else(missing)?.pending {
            // A pending trouble becomes an alert at once, since a user already takes care of it.
            let mut problems = self.status.problems_now(&state, &survey.alert_inputs(&self.status));
            problems.retain(|problem| problem.id() == id);
            for command in alerts::plan(&state, &AlertInputs::default(), &problems, self.ctx.now_ms()) {
                if matches!(&command, Command::BeginAlert { .. }) {
                    submit(control, command).await?;
                }
            }
        }

        let command = Command::AcknowledgeAlert {
            id: id.to_owned(),
            message: message.to_owned(),
        };
        submit(control, command).await?;

        let state = control.state();
        let alert = state.alerts.get(id).map(|alert| view(&state, id, alert));
        alert.ok_or_else(missing)
    }

    /// Lets the leader send a test notification to each of its channels. The answer is empty if it has none.
    pub async fn test_channels(&self) -> Result<Vec<ChannelTest>, RequestError> {
        // If a leader dies after it has sent the test, people get it twice, which does no harm.
        self.router
            .call_leader_across_failover(PeerRequest::TestChannels, LONG)
            .await
    }

    /// Sends a test notification to each channel of this node.
    pub(crate) async fn test_channels_here(&self) -> Vec<ChannelTest> {
        let ctx = &self.ctx;
        let alert = test_alert(&ctx.control.state().cluster, self.ctx.now_ms());
        let tests = ctx.tuning.channels.all.iter().map(|channel| {
            let sending = channel.send(&alert);
            async move {
                ChannelTest {
                    channel: channel.name().to_owned(),
                    error: sending.await.err().map(|error| error.why),
                }
            }
        });

        // Each address of `alerts.email` is a channel here, and users see one with the first error.
        let mut results = join_all(tests).await;
        results.dedup_by(|next, first| {
            let is_same = next.channel == first.channel;
            if is_same && first.error.is_none() {
                first.error = next.error.take();
            }
            is_same
        });
        results
    }
}

/// The notification that shows users whether a channel works.
fn test_alert(cluster: &str, now_ms: i64) -> AlertView {
    let subject = "notifications";
    let reason = "this is a test from `headwater alerts test`; no action is needed";
    AlertView {
        id: AlertKind::Test.to_string(),
        event: AlertEvent::Begin,
        cluster: cluster.to_owned(),
        kind: AlertKind::Test,
        state: None,
        pending: false,
        subject: subject.to_owned(),
        text: Alert::text_of(&AlertKind::Test, subject, reason),
        reason: reason.to_owned(),
        begun: rfc3339(now_ms),
        ended: None,
        acknowledged: None,
        undelivered: None,
    }
}
