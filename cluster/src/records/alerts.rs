//! Alerts, open or ended.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An alert, open or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// One of [`KINDS`].
    pub kind: String,
    /// A replica set, a deployment or a node.
    pub subject: String,
    /// For people, with the cure.
    pub text: String,
    /// When it began, milliseconds since 1970.
    pub begun_ms: i64,
    /// When it ended.
    pub ended_ms: Option<i64>,
    /// The comment of the user who acknowledged it.
    pub acknowledged: Option<String>,
    /// Whether every channel was notified of its begin.
    #[serde(rename = "begin_told")]
    pub begin_delivered: bool,
    /// Whether every channel was notified of its end.
    #[serde(rename = "end_told")]
    pub end_delivered: bool,
    /// Why the last notification failed.
    #[serde(rename = "untold")]
    pub undelivered: Option<String>,
    /// The recipients that were notified before all were, with `true` if of the end. Since level 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub told: BTreeMap<String, bool>,
    /// Earlier episodes whose end has not reached every channel, the oldest first. Since level 3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Alert>,
}

/// The part of a subject that names its deployment, if it has one.
pub fn deployment_of_subject(subject: &str) -> &str {
    subject.split([':', '/']).next().unwrap_or_default()
}

impl Alert {
    /// A new alert, about which no channel was notified yet.
    pub fn begun(kind: &str, subject: &str, text: &str, begun_ms: i64) -> Self {
        Alert {
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            text: text.to_owned(),
            begun_ms,
            ended_ms: None,
            acknowledged: None,
            begin_delivered: false,
            end_delivered: false,
            undelivered: None,
            told: BTreeMap::new(),
            earlier: Vec::new(),
        }
    }
}

/// The kind of alert that tells of an event, and so has no condition whose end closes it.
pub const COPY_ENDED: &str = "copy_ended";

/// All kinds, each with what it means.
pub const KINDS: [(&str, &str); 20] = [
    ("oplog_behind", "the newest stored oplog entry is too old"),
    ("head_behind", "the head is too far behind the oplog received"),
    ("backup_problem", "a backup cannot continue without intervention"),
    ("snapshot_late", "no snapshot was completed for twice the interval"),
    ("agent_down", "no agent of a deployment is reporting"),
    ("node_down", "a node of the cluster does not answer"),
    ("damage", "stored data is damaged"),
    (
        "history_differs",
        "the control state, the store or a copy was set back or cloned",
    ),
    ("stopped", "a user stopped a deployment"),
    (
        "proof_late",
        "no restore verification succeeded for three times the interval",
    ),
    (
        "loss",
        "much of the data disappeared at the source, or its oplog does not say what changed there",
    ),
    (
        "clocks_differ",
        "the clocks of the source, the agent and the daemon differ",
    ),
    ("trash", "a deletion is pending in the trash"),
    ("lock_expiring", "the object locks of a store are not extended"),
    ("copy_behind", "a second copy lags, fails or is damaged"),
    (COPY_ENDED, "no daemon has a second copy in its settings any more"),
    ("channel_failing", "notifications to a channel fail"),
    ("space_low", "a directory of a daemon is nearly full"),
    ("actor_failing", "a job of a daemon keeps failing or hangs"),
    (
        "unknown_option",
        "the source changed a collection in a way that this release does not know",
    ),
];
