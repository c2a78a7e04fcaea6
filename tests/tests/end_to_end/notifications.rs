//! A real daemon notifies people of alerts through every configured channel.

use anyhow::{Result, ensure};
use headwater_tests::notified::{MAIL_USER, MailServer, MailTls, PAGER_DUTY_KEY, SECRET, Services};
use headwater_tests::{Headwater, TestEnvironment, ThreeDaemons, until};
use serde_json::Value;

mod starts;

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

/// The events of one alert that a service has accepted.
fn events(services: &Services, service: &str, id: &str) -> Vec<String> {
    let own = services
        .taken(service)
        .into_iter()
        .filter(|message| message.to_string().contains(&format!("{id}\"")));
    own.filter_map(|message| {
        Some(
            message["event"]
                .as_str()
                .or(message["event_action"].as_str())?
                .to_owned(),
        )
    })
    .collect()
}

async fn until_told(services: &Services, service: &str, id: &str, wanted: &[&str]) -> Result<()> {
    let what = format!("{service} to be told {wanted:?} of {id}");
    let told = until(&what, || async {
        Ok(Some(events(services, service, id)).filter(|told| told.len() >= wanted.len()))
    });
    let told = told.await?;
    ensure!(told == wanted, "{service} was told {told:?} of {id}");
    Ok(())
}

async fn add_stopped(headwater: &Headwater, name: &str) -> Result<()> {
    let source = format!("mongodb://127.0.0.1:{}/?replicaSet={name}", headwater.port());
    headwater.json(&["deployment", "add", name, "--uri", &source]).await?;
    headwater.json(&["deployment", "stop", name]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_episode_pages_nobody_and_a_rejected_message_or_address_holds_up_no_other() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (services, mails) = (Services::start().await?, MailServer::start(MailTls::None).await?);
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_ALERTS_WEBHOOK", &services.url("hook"))
        .with_env("HEADWATER_ALERTS_PAGER_DUTY_KEY", PAGER_DUTY_KEY)
        .with_env("HEADWATER_ALERTS_PAGER_DUTY_URL", &services.url("pagerduty"))
        .with_env("HEADWATER_ALERTS_EMAIL", "nobody@example.com,dba@example.com")
        .with_env("HEADWATER_ALERTS_EMAIL_FROM", "backup@example.com")
        .with_env(
            "HEADWATER_ALERTS_SMTP",
            &format!("smtp://{MAIL_USER}:{SECRET}@{}", mails.address()),
        );
    headwater.start_daemon().await?;
    let id = "stopped:shop";
    services.busy(Some("hook"));
    add_stopped(&headwater, "shop").await?;
    until_told(&services, "pagerduty", id, &["trigger"]).await?;
    headwater.json(&["deployment", "restart", "shop"]).await?;
    until_told(&services, "pagerduty", id, &["trigger", "resolve"]).await?;
    // A channel gets its next notification only after the last one is recorded.
    add_stopped(&headwater, "unwelcome").await?;
    until_told(&services, "pagerduty", "stopped:unwelcome", &["trigger"]).await?;

    headwater.daemon()?.kill()?;
    headwater.start_daemon().await?;
    headwater.json(&["deployment", "stop", "shop"]).await?;
    until_told(&services, "pagerduty", id, &["trigger", "resolve", "trigger"]).await?;
    services.busy(None);
    until_told(&services, "hook", id, &["end", "begin"]).await?;
    let mails = mails.mails();
    ensure!(
        mails
            .iter()
            .any(|mail| mail.to == ["dba@example.com"] && mail.text.contains(id)),
        "{mails:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_daemons_notifies_by_itself() -> Result<()> {
    let (env, services) = (TestEnvironment::new().await?, Services::start().await?);
    let headwater = env
        .headwater()?
        .with_env("HEADWATER_ALERTS_WEBHOOK", &services.url("hook"))
        .with_env("HEADWATER_ALERTS_HEARTBEAT", &services.url("heartbeat"))
        .with_env("HEADWATER_ALERTS_NODE_DOWN", "10s");
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    trio.until_whole().await?;
    let leader = trio.leader().await?;
    trio.daemon((leader + 1) % 3)?.kill()?;
    trio.daemon(leader)?.kill()?;
    until_told(&services, "hook", "no_leader", &["begin"]).await?;
    let beats = services.taken("heartbeat").len();
    trio.launch_daemon(leader)?;
    until("the end of the alert, and a heartbeat", || async {
        let has_ended = events(&services, "hook", "no_leader").contains(&"end".to_owned());
        Ok((has_ended && services.taken("heartbeat").len() > beats).then_some(()))
    })
    .await
}
