//! A problem, from its detection to its alert.

use std::cmp::Ordering;

use headwater_model::{BackupState, limits};

use crate::command::Command;
use crate::records::alerts::{Alert, AlertKind};
use crate::state::State;
use crate::text::shorten;

/// Something that is wrong now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its kind.
    pub kind: AlertKind,
    /// The state in which it puts a backup; `Protected` if it concerns none.
    pub state: BackupState,
    /// A replica set, a deployment, a node or a store. [`Problem::new`] leaves it empty, and [`Problem::about`] sets it.
    pub subject: String,
    /// Replaces the subject in the id of the alert. An empty key means that the cluster has only one alert of this kind.
    pub key: Option<String>,
    /// Since when, milliseconds since 1970, as far as known.
    pub since_ms: Option<i64>,
    /// The reason, with advice.
    pub reason: String,
}

impl Problem {
    /// A problem that does not change the state of a backup.
    pub fn of(kind: AlertKind, subject: String, reason: &str) -> Self {
        Problem {
            kind,
            subject,
            ..Problem::new(BackupState::Protected, None, reason.to_owned())
        }
    }

    /// A problem of a backup, of the kind that belongs to its state.
    pub fn new(state: BackupState, since_ms: Option<i64>, reason: String) -> Self {
        let kind = match state {
            BackupState::Damaged => AlertKind::Damage,
            BackupState::NoAgent => AlertKind::AgentDown,
            BackupState::Stopped => AlertKind::Stopped,
            BackupState::Behind => AlertKind::OplogBehind,
            _ => AlertKind::BackupProblem,
        };
        Problem {
            kind,
            state,
            subject: String::new(),
            key: None,
            since_ms,
            reason,
        }
    }

    /// The problem of a backup whose work fails repeatedly.
    pub fn hindered(since_ms: i64, reason: String) -> Self {
        Problem::general(BackupState::Behind, Some(since_ms), reason)
    }

    /// A problem of the kind `backup_problem`, whatever its state.
    pub fn general(state: BackupState, since_ms: Option<i64>, reason: String) -> Self {
        Problem {
            kind: AlertKind::BackupProblem,
            ..Problem::new(state, since_ms, reason)
        }
    }

    /// The same problem with its subject.
    pub fn about(&self, subject: impl ToString) -> Self {
        Problem {
            subject: subject.to_string(),
            ..self.clone()
        }
    }

    /// The id of its alert. Alerts of the kind `backup_problem` have several causes, which begin and end independently.
    pub fn id(&self) -> String {
        let key = self.key.as_ref().unwrap_or(&self.subject);
        match &self.kind {
            AlertKind::BackupProblem => format!("{}:{key}", self.state.name()),
            kind if key.is_empty() => kind.to_string(),
            kind => format!("{kind}:{key}"),
        }
    }

    /// The text of its alert, for people.
    pub fn text(&self) -> String {
        Alert::text_of(&self.kind, &self.subject, &self.reason)
    }

    /// The command that opens its alert.
    pub fn begin_alert(&self, begun_ms: i64) -> Command {
        Command::BeginAlert {
            id: self.id(),
            kind: self.kind.clone(),
            subject: self.subject.clone(),
            text: shorten(&self.text(), limits::PROBLEM_MAX_BYTES),
            begun_ms,
        }
    }

    /// The worst comes first.
    pub fn by_severity(&self, other: &Problem) -> Ordering {
        fn key(problem: &Problem) -> (BackupState, &str, Option<i64>, &str) {
            (problem.state, problem.kind.name(), problem.since_ms, &problem.reason)
        }
        key(self).cmp(&key(other))
    }
}

/// The state that an alert reports; `None` if it is not about the state of a backup.
pub fn state_of(id: &str, alert: &Alert) -> Option<BackupState> {
    match alert.kind {
        AlertKind::Damage | AlertKind::HistoryDiffers => Some(BackupState::Damaged),
        AlertKind::AgentDown => Some(BackupState::NoAgent),
        AlertKind::Stopped => Some(BackupState::Stopped),
        AlertKind::OplogBehind | AlertKind::Stalled => Some(BackupState::Behind),
        AlertKind::BackupProblem => {
            let id_in = |state| Problem::general(state, None, String::new()).about(&alert.subject).id();
            let known = BackupState::ALL.into_iter().find(|state| id_in(*state) == id);
            // Headwater 0.1.0 had one id for all of them.
            Some(known.unwrap_or(BackupState::Behind))
        }
        AlertKind::HeadBehind
        | AlertKind::SnapshotLate
        | AlertKind::NodeDown
        | AlertKind::NodeUnable
        | AlertKind::KeyMissing
        | AlertKind::KitOutdated
        | AlertKind::VerificationLate
        | AlertKind::DrillFailed
        | AlertKind::DrillLate
        | AlertKind::Loss
        | AlertKind::ClocksDiffer
        | AlertKind::Trash
        | AlertKind::FloorLowering
        | AlertKind::LockExpiring
        | AlertKind::StoreUnsafe
        | AlertKind::CopyBehind
        | AlertKind::CopyEnded
        | AlertKind::FollowerBehind
        | AlertKind::KeyFileOutdated
        | AlertKind::ClockJumped
        | AlertKind::ChannelFailing
        | AlertKind::SpaceLow
        | AlertKind::ActorFailing
        | AlertKind::UnknownOption
        | AlertKind::AccountsUnreadable
        | AlertKind::SourceIgnored
        | AlertKind::CannotStart
        | AlertKind::NoLeader
        | AlertKind::Test
        | AlertKind::Other(_) => None,
    }
}

/// Whether every backup is protected, every master key can be had and every channel works, apart from acknowledged alerts. Only then is the heartbeat sent.
pub fn is_all_well(state: &State) -> bool {
    let mut unacknowledged = state
        .alerts
        .iter()
        .filter(|(_, alert)| alert.ended_ms.is_none() && alert.acknowledged.is_none());
    let is_grave = |kind: &AlertKind| matches!(kind, AlertKind::ChannelFailing | AlertKind::KeyMissing);
    unacknowledged.all(|(id, alert)| !is_grave(&alert.kind) && state_of(id, alert).is_none())
}

/// The problems of a backup whose alerts are open. After a restart of the daemon these hold until an agent reports again.
pub fn open_problems(state: &State, subject: &str) -> Vec<Problem> {
    let open = state
        .alerts
        .iter()
        .filter(|(_, alert)| alert.ended_ms.is_none() && alert.subject == subject);
    open.filter_map(|(id, alert)| {
        Some(Problem {
            kind: alert.kind.clone(),
            ..Problem::new(state_of(id, alert)?, Some(alert.begun_ms), alert.reason().to_owned())
        })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_says_which_state_it_stands_for() {
        let alert = |kind: &AlertKind| Alert::begun(kind, "shop/rs0", "", 0);
        for state in BackupState::ALL.into_iter().filter(|state| !state.is_well()) {
            let problem = Problem::new(state, None, String::new()).about("shop/rs0");
            assert_eq!(state_of(&problem.id(), &alert(&problem.kind)), Some(state));
        }
        assert_eq!(
            state_of("backup_problem:shop/rs0", &alert(&AlertKind::BackupProblem)),
            Some(BackupState::Behind)
        );
        assert_eq!(state_of("node_down:node 2", &alert(&AlertKind::NodeDown)), None);
    }
}
