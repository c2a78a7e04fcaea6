//! A real daemon notifies people of alerts through every configured channel.

use anyhow::{Result, ensure};
use headwater_tests::notified::{MAIL_USER, MailServer, MailTls, PAGER_DUTY_KEY, SECRET, Services};
use headwater_tests::{TestEnvironment, until};
use serde_json::Value;

/// Number of messages about the stopped deployment that each channel received.
fn about_stop(services: &Services, mails: &MailServer) -> Vec<(&'static str, usize)> {
    let count = |service, text: &str| {
        let taken = services.taken(service);
        taken
            .iter()
            .filter(|message| message.to_string().contains(text))
            .count()
    };
    let mails = mails.mails();
    vec![
        ("webhook", count("webhook", "\"stopped:shop\"")),
        ("slack", count("slack", "Headwater alert: shop")),
        ("teams", count("teams", "Headwater alert: shop")),
        ("pagerduty", count("pagerduty", ":stopped:shop\"")),
        (
            "email",
            mails.iter().filter(|mail| mail.text.contains("stopped:shop")).count(),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_that_fails_is_named_and_gets_its_notification_later_while_the_others_get_it_once() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (services, mails) = (Services::start().await?, MailServer::start(MailTls::None).await?);
    let mut headwater = env.headwater()?;
    for (setting, value) in [
        ("WEBHOOK", services.url("webhook")),
        ("WEBHOOK_HEADER", format!("Authorization: Bearer {SECRET}")),
        ("SLACK", services.url("slack")),
        ("TEAMS", services.url("teams")),
        ("PAGER_DUTY_KEY", PAGER_DUTY_KEY.to_owned()),
        ("PAGER_DUTY_URL", services.url("pagerduty")),
        ("EMAIL", "dba@example.com".to_owned()),
        ("EMAIL_FROM", "backup@example.com".to_owned()),
        ("SMTP", format!("smtp://{MAIL_USER}:{SECRET}@{}", mails.address())),
    ] {
        headwater = headwater.with_env(&format!("HEADWATER_ALERTS_{setting}"), &value);
    }
    headwater.start_daemon().await?;
    let tested = headwater.run(["alerts", "test"]).await?;
    let sent = tested.stdout.lines().filter(|line| line.ends_with(" sent")).count();
    ensure!(tested.code == 0 && sent == 5, "{tested:?}");

    // No server is needed, since no agent is running.
    let source = format!("mongodb://127.0.0.1:{}/", headwater.port());
    headwater.json(&["deployment", "add", "shop", "--uri", &source]).await?;
    services.busy(Some("slack"));
    headwater.json(&["deployment", "stop", "shop"]).await?;
    let undelivered = |alerts: &Value| {
        let alerts = alerts.as_array()?;
        let stopped = alerts.iter().find(|alert| alert["id"] == "stopped:shop")?;
        Some(stopped["untold"].as_str().map(str::to_owned))
    };
    let why = headwater
        .until("a channel that fails", &["alerts", "list"], |alerts| {
            undelivered(alerts)?
        })
        .await?;
    ensure!(why.starts_with("slack: it answered 429") && !why.contains(';'), "{why}");
    let tested = headwater.run(["alerts", "test"]).await?;
    ensure!(
        tested.code == 1 && tested.stdout.contains("429") && tested.stderr.contains("1 of 5"),
        "{tested:?}"
    );

    services.busy(None);
    until("the channel to be notified", || async {
        let all_have_it = about_stop(&services, &mails).iter().all(|(_, count)| *count > 0);
        Ok(all_have_it.then_some(()))
    })
    .await?;
    let is_delivered = |alerts: &Value| undelivered(alerts)?.is_none().then_some(());
    headwater
        .until("the reason to be gone", &["alerts", "list"], is_delivered)
        .await?;
    let counts = about_stop(&services, &mails);
    ensure!(counts.iter().all(|(_, count)| *count == 1), "{counts:?}");

    let log = std::fs::read_to_string(headwater.log("daemon"))?;
    ensure!(
        !log.contains(SECRET) && !log.contains(PAGER_DUTY_KEY),
        "a secret is in the log"
    );
    Ok(())
}
