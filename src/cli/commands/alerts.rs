//! `headwater alerts`: problems that a user must know of.

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::integrity::{Acknowledge, AlertView, ChannelTest};

use crate::output::{Format, advice, table};

/// List and acknowledge alerts.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater alerts list
  headwater alerts ack damage:shop/rs0 --comment 'resync tonight'
  headwater alerts test\n")]
pub enum Alerts {
    /// List alerts, open ones first
    List,
    /// Acknowledge an alert: show others that it is being worked on
    Ack {
        /// Id of the alert
        id: String,
        /// Comment for other users, such as who is working on it
        #[arg(long, value_name = "TEXT", default_value = "seen")]
        comment: String,
    },
    /// Send a test notification through every configured channel
    Test,
}

impl Alerts {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Alerts::List => {
                let views: Vec<AlertView> = client.get("/api/v1/alerts").await?;
                format.print_with_user_text(&views, |views| list(views))
            }
            Alerts::Ack { id, comment } => {
                let request = Acknowledge { id, comment };
                let view: AlertView = client.post("/api/v1/alerts/ack", &request).await?;
                format.print_with_user_text(&view, |view| list(std::slice::from_ref(view)))
            }
            Alerts::Test => {
                let tests: Vec<ChannelTest> = client.post_empty("/api/v1/alerts/test").await?;
                if !tests.is_empty() {
                    format.print(&tests, |tests| results(tests))?;
                }
                verdict(&tests)
            }
        }
    }
}

/// The text of an alert, and the channels whose notification failed.
pub fn alert_text(view: &AlertView) -> String {
    let text = advice::completed(&view.text);
    match &view.undelivered {
        Some(reason) => format!("{text}; not notified: {reason}"),
        None => text,
    }
}

fn list(views: &[AlertView]) -> String {
    let rows = views.iter().map(|view| {
        vec![
            view.id.clone(),
            view.ended
                .clone()
                .map_or_else(|| "open".to_owned(), |at| format!("ended {at}")),
            view.begun.clone(),
            view.acknowledged.clone().unwrap_or_else(|| "-".to_owned()),
            alert_text(view),
        ]
    });
    table(
        &["alert", "state", "begun", "acknowledged", "what"],
        rows.collect(),
        "No alerts.",
    )
}

fn results(tests: &[ChannelTest]) -> String {
    let rows = tests.iter().map(|test| {
        let result = test.error.clone().unwrap_or_else(|| "sent".to_owned());
        vec![test.channel.clone(), result]
    });
    table(&["channel", "result"], rows.collect(), "")
}

/// Success if there are channels and all of them accepted the test.
fn verdict(tests: &[ChannelTest]) -> Outcome {
    let failed = tests.iter().filter(|test| test.error.is_some()).count();
    match (tests.len(), failed) {
        (0, _) => Err(
            CommandError::new(Exit::Failed, "no channel is configured, so no alert is sent").help(
                "set alerts.webhook, alerts.slack, alerts.teams, alerts.pagerDutyKey or alerts.email for every daemon, and restart them",
            ),
        ),
        (_, 0) => Ok(()),
        (all, failed) => Err(CommandError::new(
            Exit::Failed,
            format!("the test notification failed on {failed} of {all} channels"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_succeeds_only_if_there_are_channels_and_all_took_it() {
        let test = |channel: &str, error: Option<&str>| ChannelTest {
            channel: channel.to_owned(),
            error: error.map(str::to_owned),
        };
        let none = verdict(&[]).unwrap_err();
        assert!(none.help.is_some_and(|help| help.contains("alerts.slack")));
        let both = [test("slack", None), test("email", Some("timed out: check the port"))];
        assert_eq!(verdict(&both[..1]), Ok(()));
        assert_eq!(verdict(&both).unwrap_err().exit, Exit::Failed);
        assert_eq!(
            results(&both),
            "CHANNEL  RESULT\nslack    sent\nemail    timed out: check the port"
        );
    }
}
