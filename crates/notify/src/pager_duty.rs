//! PagerDuty: events for its Events API v2. The begin of an alert opens an incident, and its end resolves it.

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_config::channels::Secret;
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_model::AlertKind;
use headwater_protocol::integrity::{AlertEvent, AlertView};
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::{Answer, Endpoint};
use super::text::{one_line, truncated};

/// Longest summary, in characters; PagerDuty truncates longer ones.
const SUMMARY_MAX_CHARS: usize = 1024;
/// Longest deduplication key, in characters; PagerDuty rejects longer ones.
const DEDUP_KEY_MAX_CHARS: usize = 255;
/// How much of an error in plain text is shown. Those of PagerDuty have a few words.
const PLAIN_ERROR_MAX_CHARS: usize = 200;

/// The channel for PagerDuty.
pub struct PagerDuty {
    /// Where events are sent.
    pub endpoint: Endpoint,
    /// The integration key.
    pub key: Secret,
}

impl Channel for PagerDuty {
    fn name(&self) -> &'static str {
        "pagerduty"
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        let send_event = self.endpoint.post(&event(alert, self.key.reveal()), explain);
        if alert.kind != AlertKind::Test {
            return send_event.boxed();
        }

        // A test has no end of its own, so its incident is resolved at once.
        let ended = AlertView {
            event: AlertEvent::End,
            ..alert.clone()
        };
        let send_end = self.endpoint.post(&event(&ended, self.key.reveal()), explain);
        async move {
            send_event.await?;
            send_end.await
        }
        .boxed()
    }
}

/// The event for the begin or the end of an alert.
fn event(alert: &AlertView, key: &str) -> Value {
    let dedup_key = dedup_key(&alert.cluster, &alert.id);
    match alert.event {
        AlertEvent::End => json!({ "routing_key": key, "event_action": "resolve", "dedup_key": dedup_key }),
        AlertEvent::Begin => json!({
            "routing_key": key,
            "event_action": "trigger",
            "dedup_key": dedup_key,
            "client": "Headwater",
            "payload": {
                "summary": truncated(&one_line(&alert.text), SUMMARY_MAX_CHARS),
                "source": one_line(&alert.subject),
                "severity": alert.kind.severity(),
                "timestamp": alert.begun,
                "group": alert.cluster,
                "class": alert.kind,
                "custom_details": {
                    "alert": alert.id,
                    "state": alert.state,
                    "text": alert.text,
                },
            },
        }),
    }
}

/// The key that the begin and the end of an alert share. It contains the cluster's name, since clusters may share an
/// integration. A long key is shortened to its beginning and a hash of the whole.
fn dedup_key(cluster: &str, id: &str) -> String {
    let whole = format!("headwater:{cluster}:{id}");
    if whole.chars().count() <= DEDUP_KEY_MAX_CHARS {
        return whole;
    }

    let hash = blake3::hash(whole.as_bytes()).to_hex();
    let kept = DEDUP_KEY_MAX_CHARS - 1 - hash.len();
    whole.chars().take(kept).chain([':']).chain(hash.chars()).collect()
}

/// PagerDuty's answer to an event that it rejects.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Rejection {
    message: String,
    errors: Vec<String>,
}

fn explain(answer: &Answer) -> String {
    let reasons = match serde_json::from_str(&answer.text) {
        Ok(Rejection { message, errors }) => [vec![message], errors].concat(),
        // The page of a proxy says no more than its status.
        Err(_) if answer.text.trim_start().starts_with('<') => Vec::new(),
        Err(_) => vec![truncated(&answer.text, PLAIN_ERROR_MAX_CHARS)],
    };
    let reasons: Vec<_> = reasons
        .iter()
        .map(|reason| one_line(reason))
        .filter(|reason| !reason.is_empty())
        .collect();
    let reasons = reasons.join(", ");

    let error = if reasons.is_empty() {
        format!("it answered {}", answer.status)
    } else {
        format!("it answered {}, {reasons}", answer.status)
    };
    if answer.status == 403 || reasons.replace('_', " ").contains("routing key") {
        format!("{error}: copy the integration key of an \"Events API V2\" integration to alerts.pagerDutyKey")
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use super::*;
    use crate::tests::{begin, end};

    #[test]
    fn the_begin_triggers_what_the_end_resolves() {
        let trigger = json!({
            "routing_key": "KEY",
            "event_action": "trigger",
            "dedup_key": "headwater:c1:agent_down:shop/rs0",
            "client": "Headwater",
            "payload": {
                "summary": "shop/rs0: no agent <1> & *none*: start `headwater agent`",
                "source": "shop/rs0",
                "severity": "error",
                "timestamp": "2026-11-22T10:33:11Z",
                "group": "c1",
                "class": "agent_down",
                "custom_details": {
                    "alert": "agent_down:shop/rs0",
                    "state": "no_agent",
                    "text": "shop/rs0: no agent <1> & *none*:\nstart `headwater agent`",
                },
            },
        });
        assert_eq!(event(&begin(), "KEY"), trigger);
        let resolve = json!({
            "routing_key": "KEY",
            "event_action": "resolve",
            "dedup_key": "headwater:c1:agent_down:shop/rs0",
        });
        assert_eq!(event(&end(), "KEY"), resolve);
    }

    #[test]
    fn long_texts_keep_to_the_limits_and_long_keys_stay_different() {
        let long = AlertView {
            text: "ö".repeat(2000),
            ..begin()
        };
        let event = event(&long, "KEY");
        let summary = event["payload"]["summary"].as_str().unwrap();
        assert_eq!(summary.chars().count(), 1024);
        let key = |end: &str| dedup_key("c1", &format!("{}{end}", "ö".repeat(300)));
        assert_eq!(key("a").chars().count(), 255);
        assert_eq!(key("a"), key("a"));
        assert_ne!(key("a"), key("b"));
    }

    #[test]
    fn every_kind_of_alert_has_a_severity() {
        let expected = [
            ("oplog_behind", "error"),
            ("head_behind", "warning"),
            ("backup_problem", "error"),
            ("snapshot_late", "warning"),
            ("agent_down", "error"),
            ("node_down", "error"),
            ("damage", "critical"),
            ("history_differs", "critical"),
            ("stopped", "warning"),
            ("proof_late", "warning"),
            ("loss", "critical"),
            ("clocks_differ", "warning"),
            ("trash", "warning"),
            ("lock_expiring", "warning"),
            ("store_unsafe", "error"),
            ("copy_behind", "warning"),
            ("copy_ended", "warning"),
            ("key_file_outdated", "warning"),
            ("clock_jumped", "warning"),
            ("channel_failing", "warning"),
            ("space_low", "warning"),
            ("actor_failing", "warning"),
            ("unknown_option", "warning"),
            ("no_leader", "error"),
            ("test", "info"),
            ("of_a_newer_daemon", "error"),
        ];
        for (name, severity) in expected {
            let kind = serde_json::from_value(json!(name)).unwrap();
            let event = event(&AlertView { kind, ..begin() }, "KEY");
            assert_eq!(event["payload"]["class"], name);
            assert_eq!(event["payload"]["severity"], severity, "{name}");
        }
    }

    #[test]
    fn an_error_about_a_wrong_key_names_the_cure() {
        let said = r#"{"status":"invalid event","message":"Event object is invalid","errors":["Length of 'routing_key' is incorrect"]}"#;
        let error = explain(&Answer::new(StatusCode::BAD_REQUEST, said));
        assert!(
            error.starts_with("it answered 400 Bad Request, Event object is invalid, Length of"),
            "{error}"
        );
        assert!(error.contains("alerts.pagerDutyKey"), "{error}");
        let error = explain(&Answer::new(StatusCode::BAD_REQUEST, "Invalid routing key\n"));
        assert!(
            error.contains("Request, Invalid routing key: copy the integration key"),
            "{error}"
        );
        let error = explain(&Answer::new(StatusCode::BAD_GATEWAY, "<html>"));
        assert_eq!(error, "it answered 502 Bad Gateway");
    }
}
