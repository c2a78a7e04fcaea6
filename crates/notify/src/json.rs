//! The JSON webhook: sends an alert as `headwater alerts list --output json` shows it, for programs of the user.

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_protocol::integrity::AlertView;

use super::http::{Answer, Endpoint};

/// The channel for the JSON webhook.
pub struct Json(pub Endpoint);

impl Channel for Json {
    fn name(&self) -> &'static str {
        "webhook"
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        self.0.post(alert, explain).boxed()
    }
}

/// The error leaves out the text of the answer, in which an unknown service may repeat the secret header.
fn explain(answer: &Answer) -> String {
    let fix = match answer.status.as_u16() {
        401 | 403 => ": set the header that it asks for in alerts.webhookHeader",
        _ => "",
    };
    format!("it answered {}{fix}", answer.status)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::tests::begin;

    #[test]
    fn the_webhook_gets_the_fields_that_it_always_had() {
        let expected = json!({
            "id": "agent_down:shop/rs0",
            "event": "begin",
            "cluster": "c1",
            "kind": "agent_down",
            "state": "no_agent",
            "pending": false,
            "subject": "shop/rs0",
            "text": "shop/rs0: no agent <1> & *none*:\nstart `headwater agent`",
            "reason": "no agent <1> & *none*:\nstart `headwater agent`",
            "begun": "2026-11-22T10:33:11Z",
            "ended": null,
            "acknowledged": null,
        });
        assert_eq!(serde_json::to_value(begin()).unwrap(), expected);
    }
}
