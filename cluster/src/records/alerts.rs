//! Alerts, open or ended.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use super::alert_kind::AlertKind;

/// An alert, open or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// Its kind.
    pub kind: AlertKind,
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
    pub fn begun(kind: &AlertKind, subject: &str, text: &str, begun_ms: i64) -> Self {
        Alert {
            kind: kind.clone(),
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
