//! Tests every channel with a mock of its service, over real connections on this machine.

#[path = "../../../tests/src/certificates.rs"]
mod certificates;
#[path = "../../../tests/src/notified.rs"]
#[expect(dead_code, reason = "the webhook of the end-to-end tests also speaks TLS, and fails")]
mod notified;

use std::path::Path;
use std::time::Duration;

use headwater_config::{Settings, Sources};
use headwater_daemon_context::channels::NotifyError;
use headwater_host::real::{TlsAcceptor, use_aws_lc};
use headwater_model::{AlertKind, BackupState};
use headwater_protocol::integrity::{AlertEvent, AlertView};

use super::*;
use certificates::Authority;
use notified::{MAIL_USER, MailServer, MailTls, PAGER_DUTY_KEY, PAUSE_SECONDS, SECRET, Services};

/// The begin of an alert whose text means something to HTML, Markdown and mail headers.
pub fn begin() -> AlertView {
    AlertView {
        id: "agent_down:shop/rs0".to_owned(),
        event: AlertEvent::Begin,
        cluster: "c1".to_owned(),
        kind: AlertKind::AgentDown,
        state: Some(BackupState::NoAgent),
        pending: false,
        subject: "shop/rs0".to_owned(),
        text: "shop/rs0: no agent <1> & *none*:\nstart `headwater agent`".to_owned(),
        reason: "no agent <1> & *none*:\nstart `headwater agent`".to_owned(),
        begun: "2026-11-22T10:33:11Z".to_owned(),
        ended: None,
        acknowledged: None,
        undelivered: None,
    }
}

/// The end of the same alert.
pub fn end() -> AlertView {
    AlertView {
        event: AlertEvent::End,
        ended: Some("2026-11-22T10:40:00Z".to_owned()),
        ..begin()
    }
}

/// A test notification.
pub fn test() -> AlertView {
    AlertView {
        id: AlertKind::Test.to_string(),
        kind: AlertKind::Test,
        state: None,
        subject: "notifications".to_owned(),
        text: "notifications: this is a test from `headwater alerts test`; no action is needed".to_owned(),
        reason: "this is a test from `headwater alerts test`; no action is needed".to_owned(),
        ..begin()
    }
}

/// Creates the channels of these settings, given as names and values.
fn channels_of(values: &[(&str, &str)], ca_pem: Option<&[u8]>) -> Vec<Arc<dyn Channel>> {
    let lines = values.iter().map(|(name, value)| format!("  {name}: '{value}'\n"));
    let text = format!("alerts:\n{}", lines.collect::<String>());
    let sources = Sources {
        flags: vec![],
        env: &|_| None,
        exists: &|_| false,
        file: Some(("f", &text)),
    };
    let settings = Settings::resolve(&sources).unwrap();
    let authorities = headwater_host::real::Watched::fixed(ca_pem.map(<[u8]>::to_vec));
    channels(&settings.channels, &authorities, "backup1", &Host::real().unwrap())
        .unwrap()
        .all
}

/// Creates the only channel of these settings.
fn channel(values: &[(&str, &str)], ca_pem: Option<&[u8]>) -> Arc<dyn Channel> {
    let mut all = channels_of(values, ca_pem);
    assert_eq!(all.len(), 1, "{values:?}");
    all.remove(0)
}

#[tokio::test]
async fn every_service_takes_begin_end_and_test() {
    let services = Services::start().await.unwrap();
    let header = format!("Authorization: Bearer {SECRET}");
    let url = |service| services.url(service);
    for (name, settings, messages) in [
        (
            "webhook",
            &[("webhook", url("webhook")), ("webhookHeader", header)][..],
            3,
        ),
        ("slack", &[("slack", url("slack"))], 3),
        ("teams", &[("teams", url("teams"))], 3),
        // A test opens an incident and resolves it.
        (
            "pagerduty",
            &[
                ("pagerDutyUrl", url("pagerduty")),
                ("pagerDutyKey", PAGER_DUTY_KEY.to_owned()),
            ],
            4,
        ),
    ] {
        let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let channel = channel(&settings, None);
        assert_eq!(channel.name(), name);
        for alert in [begin(), end(), test()] {
            assert_eq!(channel.send(&alert).await, Ok(()), "{name}");
        }
        assert_eq!(services.taken(name).len(), messages, "{name}");

        services.busy(Some(name));
        let busy = channel.send(&begin()).await.unwrap_err();
        assert!(busy.why.contains("429") && !busy.why.contains(SECRET), "{busy:?}");
        assert_eq!(busy.pause, Some(Duration::from_secs(PAUSE_SECONDS)));
    }
}

#[tokio::test]
async fn a_refusal_names_its_cure_and_no_secrets() {
    let services = Services::start().await.unwrap();
    let wrong_key = PAGER_DUTY_KEY.replace('0', "9");
    for (settings, cure) in [
        (&[("webhook", services.url("webhook"))][..], "alerts.webhookHeader"),
        (&[("slack", services.url("gone"))], "create a new incoming webhook"),
        (&[("teams", services.url("gone"))], "alerts.teams"),
        (
            &[
                ("pagerDutyUrl", services.url("pagerduty")),
                ("pagerDutyKey", wrong_key.clone()),
            ],
            "alerts.pagerDutyKey",
        ),
    ] {
        let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let NotifyError { why, pause, .. } = channel(&settings, None).send(&begin()).await.unwrap_err();
        assert!(why.contains(cure) && pause.is_none(), "{why}");
        assert!(!why.contains(SECRET) && !why.contains(&wrong_key), "{why}");
    }
}

/// Sends an alert by e-mail through this server, whose certificate is trusted by `ca_pem`.
async fn mailed(scheme: &str, server: &MailServer, to: &str, password: &str, ca_pem: &[u8]) -> Result<(), NotifyError> {
    let smtp = format!("{scheme}://{MAIL_USER}:{password}@{}", server.address());
    let settings = [("email", to), ("emailFrom", "backup@example.com"), ("smtp", &smtp)];
    let all = channels_of(&settings, Some(ca_pem));
    assert_eq!(all.len(), to.split(',').count());
    for channel in all {
        channel.send(&begin()).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_mail_server_takes_mail_with_and_without_tls() {
    use_aws_lc();
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path()).unwrap();
    let certificate = authority.sign("mail").unwrap();
    let tls = || TlsAcceptor::open(&certificate.cert, &certificate.key).unwrap();
    let read = |file: &Path| std::fs::read(file).unwrap();
    let trusted = read(&authority.file());
    let stranger = tempfile::tempdir().unwrap();
    let untrusted = read(&Authority::new(stranger.path()).unwrap().file());

    for (scheme, spoken, is_encrypted) in [
        ("smtp", MailTls::None, false),
        ("smtp", MailTls::Offered(tls()), true),
        ("smtps", MailTls::Implicit(tls()), true),
    ] {
        let server = MailServer::start(spoken).await.unwrap();
        let to = "a@example.com,b@example.com";
        assert_eq!(mailed(scheme, &server, to, SECRET, &trusted).await, Ok(()));
        let recipients = Vec::from_iter(server.mails().into_iter().map(|mail| mail.to));
        assert_eq!(recipients, [["a@example.com"], ["b@example.com"]]);
        let mail = server.mails().remove(0);
        assert_eq!(mail.is_encrypted, is_encrypted);
        assert!(
            mail.text.contains("Subject: Headwater alert: shop/rs0"),
            "{}",
            mail.text
        );

        let refused = mailed(scheme, &server, to, "wrong", &trusted).await.unwrap_err().why;
        assert!(
            refused.contains("USER and PASSWORD") && !refused.contains("wrong"),
            "{refused}"
        );
        let refused = mailed(scheme, &server, "nobody@example.com", SECRET, &trusted).await;
        let refused = refused.unwrap_err().why;
        assert!(
            refused.contains("no such user") && refused.contains("alerts.email"),
            "{refused}"
        );
        if is_encrypted {
            let refused = mailed(scheme, &server, to, SECRET, &untrusted).await.unwrap_err().why;
            assert!(
                refused.contains("certificate") && refused.contains("net.tls.caFile"),
                "{refused}"
            );
        }
        assert_eq!(server.mails().len(), 2);
    }
}
