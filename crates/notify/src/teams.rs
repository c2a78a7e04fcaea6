//! Microsoft Teams: a message with one Adaptive Card to a webhook of Workflows.

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_protocol::integrity::{AlertEvent, AlertView};
use serde_json::{Value, json};

use super::http::{Answer, Endpoint};
use super::text::{Notification, notification};

/// The channel for Microsoft Teams.
pub struct Teams(pub Endpoint);

impl Channel for Teams {
    fn name(&self) -> &'static str {
        "teams"
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        self.0.post(&message(alert), explain).boxed()
    }
}

/// The body for a webhook of Workflows. The text is in `TextRun`s, which show Markdown as it is written; a `TextBlock` would
/// format it.
fn message(alert: &AlertView) -> Value {
    let Notification { title, body } = notification(alert);
    let colour = match alert.event {
        AlertEvent::Begin => "Attention",
        AlertEvent::End => "Good",
    };
    let title = json!({ "type": "TextRun", "text": title, "weight": "Bolder", "size": "Medium", "color": colour });
    let body = json!({ "type": "TextRun", "text": body });

    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "msteams": { "width": "Full" },
        "body": [
            { "type": "RichTextBlock", "inlines": [title] },
            { "type": "RichTextBlock", "inlines": [body] },
        ],
    });

    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": card,
        }],
    })
}

fn explain(answer: &Answer) -> String {
    let fix = match answer.status.as_u16() {
        400 | 401 | 403 | 404 | 410 => {
            ": check in Teams that the workflow exists and is turned on, and set the address that it shows in alerts.teams"
        }
        _ => "",
    };
    format!("it answered {}{fix}", answer.status)
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use super::*;
    use crate::tests::{begin, end};

    #[test]
    fn a_card_has_the_text_as_it_is() {
        let card = |title: &str, colour: &str, body: &str| {
            json!({
                "type": "message",
                "attachments": [{
                    "contentType": "application/vnd.microsoft.card.adaptive",
                    "contentUrl": null,
                    "content": {
                        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                        "type": "AdaptiveCard",
                        "version": "1.4",
                        "msteams": { "width": "Full" },
                        "body": [
                            { "type": "RichTextBlock", "inlines": [
                                { "type": "TextRun", "text": title, "weight": "Bolder", "size": "Medium", "color": colour },
                            ] },
                            { "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": body }] },
                        ],
                    },
                }],
            })
        };
        let what = "no agent <1> & *none*: start `headwater agent`";
        assert_eq!(message(&begin()), card("Headwater alert: shop/rs0", "Attention", what));
        let over = format!("It ended at 2026-11-22T10:40:00Z. It was: {what}");
        assert_eq!(
            message(&end()),
            card("Headwater alert resolved: shop/rs0", "Good", &over)
        );
    }

    #[test]
    fn an_error_about_a_deleted_workflow_names_the_cure() {
        let gone = explain(&Answer::new(StatusCode::NOT_FOUND, "{}"));
        assert!(gone.contains("404") && gone.contains("alerts.teams"), "{gone}");
    }
}
