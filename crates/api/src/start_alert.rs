//! The alert of a process that cannot begin its work. Such a process has no control state, so the alert is kept in a state of its
//! own, which the caller carries from one start to the next.

use std::sync::Arc;

use headwater_actors::notifier::Notifier;
use headwater_cluster::alerts::{Alert, Problem};
use headwater_cluster::{Command, Level, State, apply};
use headwater_daemon_context::channels::Channel;
use headwater_host::Host;
use headwater_model::AlertKind;

/// Stands for the cluster's id in notifications, which the process may be unable to read.
const UNKNOWN_CLUSTER: &str = "unknown";

/// The alert `cannot_start`, and its way to the channels.
pub struct StartAlert {
    host: Host,
    id: String,
    subject: String,
    state: State,
    notifier: Notifier,
}

impl StartAlert {
    /// Continues the `earlier` alert of the process that `subject` names. That alert keeps its own subject, since a container
    /// may have another name at each start.
    pub fn new(host: &Host, channels: &[Arc<dyn Channel>], subject: String, earlier: Option<Alert>) -> StartAlert {
        let subject = earlier.as_ref().map_or(subject, |alert| alert.subject.clone());
        let id = Problem::of(AlertKind::CannotStart, subject.clone(), "").id();

        let mut state = State {
            cluster: UNKNOWN_CLUSTER.to_owned(),
            level: Level::OWN,
            ..State::default()
        };
        if let Some(alert) = earlier {
            state.alerts.insert(id.clone(), alert);
        }

        StartAlert {
            host: host.clone(),
            id,
            subject,
            state,
            notifier: Notifier::new(host.clone(), channels),
        }
    }

    /// Opens the alert, unless it is open.
    pub fn begin(&mut self, reason: &str) {
        let problem = Problem::of(AlertKind::CannotStart, self.subject.clone(), reason);
        apply(&mut self.state, &problem.begin_alert(self.host.clock.now_ms()));
    }

    /// Ends the alert, if it is open.
    pub fn end(&mut self) {
        let end = Command::EndAlert {
            id: self.id.clone(),
            ended_ms: self.host.clock.now_ms(),
        };
        apply(&mut self.state, &end);
    }

    /// Sends the channels what they lack, unless they pause after a failure.
    pub async fn notify(&mut self) {
        for command in self.notifier.round(&self.state).await {
            apply(&mut self.state, &command);
        }
    }

    /// The alert, until every channel knows of its end.
    pub fn unresolved(&self) -> Option<&Alert> {
        self.state.alerts.get(&self.id).filter(|alert| !alert.end_delivered)
    }

    /// Whether every channel knows the present.
    pub fn is_delivered(&self) -> bool {
        self.unresolved()
            .is_none_or(|alert| alert.begin_delivered && alert.ended_ms.is_none())
    }
}
