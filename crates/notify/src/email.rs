//! E-mail: one plain-text mail, sent by SMTP to each recipient by itself, so that a rejected address holds up no other.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_config::channels::{self, Encryption, Smtp};
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_host::WallClock;
use headwater_host::real::{Authorities, Watched};
use headwater_model::AlertKind;
use headwater_protocol::integrity::{AlertEvent, AlertView};
use lettre::address::{Address, Envelope};
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};

use super::http::with_advice;
use super::text::{Notification, notification, one_line, truncated};

/// How long sending a mail may take in all. Many servers greet a client only after several seconds, since senders of spam do
/// not wait.
const DEADLINE: Duration = Duration::from_secs(30);
/// Longest subject, in characters: a little more than lists of mails show.
const SUBJECT_MAX_CHARS: usize = 150;

/// The channel for one e-mail address.
pub struct Email {
    server: Watched<AsyncSmtpTransport<Tokio1Executor>>,
    from: Mailbox,
    /// All addresses, for the header.
    to: Vec<Mailbox>,
    recipient: Address,
    clock: Arc<dyn WallClock>,
}

impl Email {
    /// Creates one channel for each recipient; none connects yet. With TLS, the mail server needs a certificate of an authority that the
    /// system trusts, or of one of `authorities`.
    pub fn for_recipients(
        settings: &channels::Email,
        authorities: &Authorities,
        own_name: &str,
        clock: &Arc<dyn WallClock>,
    ) -> anyhow::Result<Vec<Self>> {
        let mailbox = |setting: &str, name: Option<&str>, address: &str| -> anyhow::Result<Mailbox> {
            let address = address
                .parse()
                .with_context(|| format!("{setting}: {address} is not an e-mail address"))?;
            Ok(Mailbox::new(name.map(str::to_owned), address))
        };
        let to = settings.to.iter().map(|address| mailbox("alerts.email", None, address));
        let to: Vec<Mailbox> = to.collect::<Result<_, _>>()?;

        let smtp = settings.smtp.clone();
        let own_name = own_name.to_owned();
        let server = authorities.map(move |pem| server(&smtp, pem.as_deref(), &own_name));
        let server = server.context("alerts.smtp cannot be used")?;
        let from = mailbox("alerts.emailFrom", Some("Headwater"), &settings.from)?;

        let channel = |recipient: &Mailbox| Email {
            server: server.clone(),
            from: from.clone(),
            to: to.clone(),
            recipient: recipient.email.clone(),
            clock: clock.clone(),
        };
        Ok(to.iter().map(channel).collect())
    }
}

impl Channel for Email {
    fn name(&self) -> &'static str {
        "email"
    }

    fn recipient(&self) -> &str {
        self.recipient.as_ref()
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(self.clock.now_ms().unsigned_abs());
        let mail = mail(alert, &self.from, &self.to, now);
        let envelope = Envelope::new(Some(self.from.email.clone()), vec![self.recipient.clone()]);
        let server = self.server.clone();

        async move {
            let (mail, envelope) = mail
                .and_then(|mail| Ok((mail.formatted(), envelope?)))
                .map_err(|error| format!("the mail cannot be written: {error}"))?;
            let server = server.current().await;
            // The library limits each step only, so a slow server could take several times as long.
            match tokio::time::timeout(DEADLINE, server.send_raw(&envelope, &mail)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(explain(error.status().map(u16::from), &error.to_string()).into()),
                Err(_) => Err(explain(None, "timed out").into()),
            }
        }
        .boxed()
    }
}

/// How the mail server is reached.
fn server(
    smtp: &Smtp,
    ca_pem: Option<&[u8]>,
    own_name: &str,
) -> Result<AsyncSmtpTransport<Tokio1Executor>, lettre::transport::smtp::Error> {
    let mut tls = TlsParameters::builder(smtp.host.clone());
    if let Some(pem) = ca_pem {
        tls = tls.add_root_certificate(Certificate::from_pem(pem)?);
    }
    let tls = tls.build_rustls()?;

    let mut server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(smtp.host.as_str())
        .port(smtp.port)
        .timeout(Some(DEADLINE))
        .tls(match smtp.encryption {
            Encryption::Implicit => Tls::Wrapper(tls),
            Encryption::Required => Tls::Required(tls),
            Encryption::Offered => Tls::Opportunistic(tls),
        });

    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    if is_name(own_name) {
        server = server.hello_name(ClientId::Domain(own_name.to_owned()));
    }
    if let Some((user, password)) = &smtp.login {
        server = server.credentials(Credentials::new(user.clone(), password.reveal().to_owned()));
    }
    Ok(server.build())
}

/// The mail for the begin or the end of an alert. Mail programs show both as one conversation.
fn mail(alert: &AlertView, from: &Mailbox, to: &[Mailbox], now: SystemTime) -> Result<Message, lettre::error::Error> {
    let Notification { title, body } = notification(alert);
    let subject = match alert.kind {
        AlertKind::Test => title.clone(),
        _ => truncated(&format!("{title}: {body}"), SUBJECT_MAX_CHARS),
    };
    let begin = message_id(alert, "begin", from);
    let end = message_id(alert, "end", from);

    let mut mail = Message::builder()
        .from(from.clone())
        .subject(subject)
        .date(now)
        // With this header, automatic replies such as "out of office" are not sent.
        .raw_header(HeaderValue::new(
            HeaderName::new_from_ascii_str("Auto-Submitted"),
            "auto-generated".to_owned(),
        ));
    for recipient in to {
        mail = mail.to(recipient.clone());
    }
    mail = match alert.event {
        AlertEvent::Begin => mail.message_id(Some(begin)),
        AlertEvent::End => mail.message_id(Some(end)).in_reply_to(begin.clone()).references(begin),
    };

    let facts = format!(
        "Alert: {}\nSince: {}\nCluster: {}\n\n`headwater alerts list` shows all alerts.",
        one_line(&alert.id),
        alert.begun,
        one_line(&alert.cluster)
    );
    mail.singlepart(SinglePart::plain(format!("{title}\n\n{body}\n\n{facts}")))
}

/// The id of a mail. A mail that is sent again has the same one, so that mail programs can drop the copy.
fn message_id(alert: &AlertView, event: &str, from: &Mailbox) -> String {
    let what = format!("{}\n{}\n{}", alert.cluster, alert.id, alert.begun);
    let hash = blake3::hash(what.as_bytes()).to_hex();
    format!("<{event}.{}@{}>", &hash[..32], from.email.domain())
}

/// What went wrong, with a fix if one is known. `status` is the code that the mail server answered.
fn explain(status: Option<u16>, cause: &str) -> String {
    let cause = one_line(cause);
    let fix = match status {
        Some(530 | 534 | 535 | 538) => "check USER and PASSWORD in alerts.smtp",
        Some(550 | 551 | 553 | 554) => {
            "check whether the server accepts the addresses in alerts.email and alerts.emailFrom"
        }
        _ if cause.contains("timed out") => {
            "check host and port in alerts.smtp, and write smtps:// if that port uses implicit TLS"
        }
        _ if cause.contains("corrupt message") => "write smtp:// instead of smtps:// if that port begins without TLS",
        _ if cause.contains("STARTTLS") => {
            "no password is sent without TLS: write smtps:// and the port that uses implicit TLS, or omit the user \
             and password"
        }
        _ => return with_advice(&cause),
    };
    format!("{cause}: {fix}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{begin, end};

    fn written(alert: &AlertView) -> String {
        let from = Mailbox::new(Some("Headwater".to_owned()), "backup@example.com".parse().unwrap());
        let to = ["a@example.com", "b@example.com"].map(|to| Mailbox::new(None, to.parse().unwrap()));
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_795_343_591);
        let mail = mail(alert, &from, &to, now).unwrap().formatted();
        String::from_utf8(mail).unwrap().replace("\r\n", "\n")
    }

    #[test]
    fn a_mail_says_everything_and_its_end_belongs_to_its_begin() {
        let begun = "From: Headwater <backup@example.com>
Subject: Headwater alert: shop/rs0: no agent <1> & *none*: start `headwater
 agent`
Date: Sun, 22 Nov 2026 10:33:11 +0000
Auto-Submitted: auto-generated
To: a@example.com, b@example.com
Message-ID: <begin.25064160e7359caf748c467778f4c587@example.com>
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: 7bit

Headwater alert: shop/rs0

no agent <1> & *none*: start `headwater agent`

Alert: agent_down:shop/rs0
Since: 2026-11-22T10:33:11Z
Cluster: c1

`headwater alerts list` shows all alerts.
";
        assert_eq!(written(&begin()), begun);
        let over = written(&end());
        for line in [
            "Subject: Headwater alert resolved: shop/rs0: It ended at",
            "Message-ID: <end.25064160e7359caf748c467778f4c587@example.com>",
            "In-Reply-To: <begin.25064160e7359caf748c467778f4c587@example.com>",
            "References: <begin.25064160e7359caf748c467778f4c587@example.com>",
        ] {
            assert!(over.lines().any(|found| found.starts_with(line)), "{line}\n\n{over}");
        }
    }

    #[test]
    fn line_breaks_in_texts_add_no_headers() {
        let mut alert = begin();
        for text in [
            &mut alert.subject,
            &mut alert.text,
            &mut alert.reason,
            &mut alert.id,
            &mut alert.cluster,
        ] {
            *text = "x\r\nBcc: thief@example.com\r\n\r\nbody\n.\n".to_owned();
        }
        let mail = written(&alert);
        let (headers, _) = mail.split_once("\n\n").unwrap();
        let names = headers.lines().filter(|line| !line.starts_with(' '));
        let names: Vec<_> = names.map(|line| line.split(':').next().unwrap()).collect();
        assert!(!names.contains(&"Bcc") && names.contains(&"Subject"), "{headers}");
    }

    #[test]
    fn an_error_of_a_mail_server_is_shown_with_its_cure() {
        for (status, cause, fix) in [
            (Some(535), "authentication failed", "USER and PASSWORD"),
            (Some(550), "no such user", "alerts.email"),
            (None, "timed out", "smtps://"),
            (
                None,
                "STARTTLS is not supported on this server",
                "no password is sent without TLS",
            ),
            (None, "received corrupt message of type InvalidContentType", "smtp://"),
            (None, "invalid peer certificate: UnknownIssuer", "net.tls.caFile"),
        ] {
            let reason = explain(status, cause);
            assert!(reason.starts_with(cause) && reason.contains(fix), "{reason}");
        }
        assert_eq!(explain(Some(451), "try again\r\nlater"), "try again  later");
    }
}
