//! Slack: one message to an incoming webhook.
//!
//! The message has no blocks, so that Slack shows the same text in the conversation and in the notification on a phone.

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_protocol::integrity::AlertView;
use serde_json::{Value, json};

use super::http::{Answer, Endpoint};
use super::text::{Notification, notification, truncated};

/// Slack asks for less than 4,000 characters, counted after escaping.
const TEXT_MAX_CHARS: usize = 3_500;

/// The channel for Slack.
pub struct Slack(pub Endpoint);

impl Channel for Slack {
    fn name(&self) -> &'static str {
        "slack"
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        self.0.post(&message(alert), explain).boxed()
    }
}

/// The payload for an incoming webhook. Without `mrkdwn`, asterisks and the like in texts of users stay as they are.
fn message(alert: &AlertView) -> Value {
    let Notification { title, body } = notification(alert);
    json!({ "text": escape_and_shorten(&format!("{title}\n{body}")), "mrkdwn": false })
}

/// Escapes the three characters that have a meaning in Slack, as in `<!channel>`. A text that is too long is shortened, but
/// never within an escape.
fn escape_and_shorten(text: &str) -> String {
    let escape = |c: char| match c {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        c => c.to_string(),
    };

    let mut length = 0;
    let fitting = text.chars().take_while(|c| {
        length += escape(*c).chars().count();
        length < TEXT_MAX_CHARS
    });
    let fitting = fitting.count();

    let short = if fitting < text.chars().count() {
        truncated(text, fitting + 1)
    } else {
        text.to_owned()
    };
    short.chars().map(escape).collect()
}

/// Explains an error. Slack answers errors with a short code.
fn explain(answer: &Answer) -> String {
    let code = answer.text.as_str();
    let fix = match code {
        "invalid_token" | "no_active_hooks" | "no_service" | "no_service_id" | "no_team" | "team_disabled" => {
            "create a new incoming webhook in Slack and set its address in alerts.slack"
        }
        "channel_is_archived" | "channel_not_found" | "user_not_found" => {
            "create an incoming webhook for another conversation and set its address in alerts.slack"
        }
        "action_prohibited" | "posting_to_general_channel_denied" => {
            "an administrator of the Slack workspace must allow it, or choose another conversation"
        }
        "" => return format!("it answered {}", answer.status),
        _ => return format!("it answered {}, {code}", answer.status),
    };
    format!("it answered {code}: {fix}")
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use super::*;
    use crate::tests::{begin, end, test};

    #[test]
    fn a_message_is_escaped_and_begins_with_the_subject() {
        let expected = json!({
            "text": "Headwater alert: shop/rs0\nno agent &lt;1&gt; &amp; *none*: start `headwater agent`",
            "mrkdwn": false,
        });
        assert_eq!(message(&begin()), expected);
        let expected = json!({
            "text": "Headwater alert resolved: shop/rs0\nIt ended at 2026-11-22T10:40:00Z. It was: no agent &lt;1&gt; \
                     &amp; *none*: start `headwater agent`",
            "mrkdwn": false,
        });
        assert_eq!(message(&end()), expected);
        let expected = json!({
            "text": "Headwater test\nthis is a test from `headwater alerts test`; no action is needed",
            "mrkdwn": false,
        });
        assert_eq!(message(&test()), expected);
    }

    #[test]
    fn a_long_text_is_truncated_but_never_within_an_escape() {
        let text = escape_and_shorten(&"<".repeat(2_000));
        assert!(
            text.chars().count() <= TEXT_MAX_CHARS && text.len() > TEXT_MAX_CHARS - 10,
            "{}",
            text.len()
        );
        assert_eq!(text.replace("&lt;", ""), "…");
        assert_eq!(
            escape_and_shorten(&"a".repeat(TEXT_MAX_CHARS - 1)),
            "a".repeat(TEXT_MAX_CHARS - 1)
        );
    }

    #[test]
    fn an_error_of_slack_is_shown_with_its_cure() {
        let explain = |status, code: &str| explain(&Answer::new(status, code));
        let gone = explain(StatusCode::NOT_FOUND, "no_service");
        assert!(
            gone.starts_with("it answered no_service: create a new incoming webhook"),
            "{gone}"
        );
        assert_eq!(
            explain(StatusCode::BAD_REQUEST, "invalid_payload"),
            "it answered 400 Bad Request, invalid_payload"
        );
        assert_eq!(explain(StatusCode::BAD_GATEWAY, ""), "it answered 502 Bad Gateway");
    }
}
