//! Conditions that keep a backup from being protected, and their alerts.

use headwater_model::BackupState;

use crate::plan::history::HISTORY_DIFFERS;
use crate::state::State;

/// A condition that keeps a backup from being protected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Condition {
    /// The state in which it puts the backup.
    pub state: BackupState,
    /// The kind of its alert, one of [`crate::alerts::KINDS`].
    pub kind: String,
    /// Since when, milliseconds since 1970, as far as known.
    pub since_ms: Option<i64>,
    /// The reason, with the cure.
    pub reason: String,
}

impl Condition {
    /// A condition whose alert has the kind that belongs to its state.
    pub fn new(state: BackupState, since_ms: Option<i64>, reason: String) -> Self {
        let kind = match state {
            BackupState::Damaged => "damage",
            BackupState::NoAgent => "agent_down",
            BackupState::Stopped => "stopped",
            BackupState::Behind => "oplog_behind",
            _ => BACKUP_PROBLEM,
        };
        Condition {
            state,
            kind: kind.to_owned(),
            since_ms,
            reason,
        }
    }

    /// The condition of a backup whose work fails repeatedly.
    pub fn hindered(since_ms: i64, reason: String) -> Self {
        Condition::problem(BackupState::Behind, Some(since_ms), reason)
    }

    /// A condition whose alert has the kind `backup_problem`, whatever its state.
    pub fn problem(state: BackupState, since_ms: Option<i64>, reason: String) -> Self {
        Condition {
            kind: BACKUP_PROBLEM.to_owned(),
            ..Condition::new(state, since_ms, reason)
        }
    }

    /// The id of its alert. Alerts of the kind `backup_problem` have several causes, which begin and end independently.
    pub fn alert_id(&self, subject: &str) -> String {
        match self.kind.as_str() {
            BACKUP_PROBLEM => format!("{}:{subject}", self.state.name()),
            kind => format!("{kind}:{subject}"),
        }
    }
}

const BACKUP_PROBLEM: &str = "backup_problem";

/// The state that an alert reports; `None` if it is not about the state of a backup.
pub fn state_of(id: &str, kind: &str) -> Option<BackupState> {
    let cause = id.split(':').next()?;
    match kind {
        "damage" | HISTORY_DIFFERS => Some(BackupState::Damaged),
        "agent_down" => Some(BackupState::NoAgent),
        "stopped" => Some(BackupState::Stopped),
        "oplog_behind" => Some(BackupState::Behind),
        BACKUP_PROBLEM => {
            let known = BackupState::ALL.into_iter().find(|state| state.name() == cause);
            // Headwater 0.1.0 had one id for all of them.
            Some(known.unwrap_or(BackupState::Behind))
        }
        _ => None,
    }
}

/// Whether the heartbeat is sent: no backup is unprotected and no channel fails, unless a user knows of it.
pub fn is_all_well(state: &State) -> bool {
    let mut unknown = state
        .alerts
        .iter()
        .filter(|(_, alert)| alert.ended_ms.is_none() && alert.acknowledged.is_none());
    unknown.all(|(id, alert)| alert.kind != "channel_failing" && state_of(id, &alert.kind).is_none())
}

/// The conditions whose alerts are open. After a restart of the daemon these hold until an agent reports again.
pub fn open_conditions(state: &State, subject: &str) -> Vec<Condition> {
    let open = state
        .alerts
        .iter()
        .filter(|(_, alert)| alert.ended_ms.is_none() && alert.subject == subject);
    open.filter_map(|(id, alert)| {
        let reason = alert.text.strip_prefix(&format!("{subject}: "));
        Some(Condition {
            state: state_of(id, &alert.kind)?,
            kind: alert.kind.clone(),
            since_ms: Some(alert.begun_ms),
            reason: reason.unwrap_or(&alert.text).to_owned(),
        })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_says_which_state_it_stands_for() {
        for state in BackupState::ALL.into_iter().filter(|state| !state.is_well()) {
            let condition = Condition::new(state, None, String::new());
            assert_eq!(state_of(&condition.alert_id("shop/rs0"), &condition.kind), Some(state));
        }
        assert_eq!(
            state_of("backup_problem:shop/rs0", BACKUP_PROBLEM),
            Some(BackupState::Behind)
        );
        assert_eq!(state_of("node_down:node 2", "node_down"), None);
    }
}
