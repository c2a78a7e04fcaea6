//! Alerts, open or ended.
//!
//! An alert can begin again under the same id. Each occurrence, from its start to its end, is an *episode*. Every channel
//! gets one notification of the start and one of the end.

use std::collections::BTreeMap;

pub use headwater_model::AlertKind;
use serde::{Deserialize, Serialize};

/// Stands between the subject and the reason of a stored text.
const SEPARATOR: &str = ": ";

/// An alert, open or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// Its kind.
    pub kind: AlertKind,
    /// A replica set, a deployment or a node.
    pub subject: String,
    /// For people, with the fix. Every format stores the subject and the reason in this one field: see [`Alert::reason`].
    pub text: String,
    /// When it began, milliseconds since 1970.
    pub begun_ms: i64,
    /// When it ended.
    pub ended_ms: Option<i64>,
    /// The comment of the user who acknowledged it; `None` until someone does.
    pub acknowledged: Option<String>,
    /// Whether every channel was notified of its begin.
    #[serde(rename = "begin_told")]
    pub begin_delivered: bool,
    /// Whether every channel was notified of its end.
    #[serde(rename = "end_told")]
    pub end_delivered: bool,
    /// The error of the last notification; `None` if that was delivered.
    #[serde(rename = "untold")]
    pub undelivered: Option<String>,
    /// What each recipient was told while others were still waiting: `false` for only the start, and `true` for the end.
    /// `begin_delivered` and `end_delivered` take over once all have a notification. Since level 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub told: BTreeMap<String, bool>,
    /// Earlier episodes whose end has not reached every channel, the oldest first. Since level 3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Alert>,
}

/// The part of a subject that names its deployment, if it has one: `shop` of the replica set `shop/rs0`.
pub fn deployment_of_subject(subject: &str) -> &str {
    subject.split([':', '/']).next().unwrap_or_default()
}

impl Alert {
    /// Encodes a subject and a reason as the stored text.
    pub fn text_of(kind: &AlertKind, subject: &str, reason: &str) -> String {
        match kind {
            // This reason continues the sentence of its subject: "node 2 at HOST does not answer".
            AlertKind::NodeDown => format!("{subject} {reason}"),
            _ => format!("{subject}{SEPARATOR}{reason}"),
        }
    }

    /// Decodes the reason of [`Alert::text_of`]. A text whose subject is part of its sentence is returned whole.
    pub fn reason(&self) -> &str {
        let rest = self.text.strip_prefix(&self.subject);
        rest.and_then(|rest| rest.strip_prefix(SEPARATOR)).unwrap_or(&self.text)
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_text_gives_its_reason_back() {
        let reason = |kind: AlertKind, subject: &str, reason: &str| {
            let alert = Alert::begun(&kind, subject, &Alert::text_of(&kind, subject, reason), 0);
            alert.reason().to_owned()
        };
        assert_eq!(reason(AlertKind::Damage, "a: b", "a: b: lost"), "a: b: lost");
        assert_eq!(reason(AlertKind::NodeDown, "node 2", "is down"), "node 2 is down");
    }
}
