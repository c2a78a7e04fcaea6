//! Mocks of the services that notify people of alerts: Slack, Teams, PagerDuty and a mail server. They listen on this machine
//! only, and accept and refuse messages as the real services do.
//!
//! The tests of the `headwater` program include this file too, so it must not depend on others.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use headwater_host::real::TlsAcceptor;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A secret in the addresses, the header and the passwords of these services. It must not appear in any log.
pub const SECRET: &str = "verysecret";
/// The integration key that the mock of PagerDuty accepts.
pub const PAGER_DUTY_KEY: &str = "0123456789abcdef0123456789abcdef";
/// The user of the mail server, whose password is [`SECRET`].
pub const MAIL_USER: &str = "ops@example.com";
/// User and password, as `AUTH PLAIN` sends them.
const MAIL_LOGIN: &str = "AG9wc0BleGFtcGxlLmNvbQB2ZXJ5c2VjcmV0";
/// How many seconds a busy service asks clients to wait.
pub const PAUSE_SECONDS: u64 = 7;

type Shared<T> = Arc<Mutex<T>>;

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock()
}

/// Services that accept JSON over HTTP, each at its own path: `/slack`, `/teams`, `/pagerduty`, `/heartbeat`, `/hook`, which
/// accepts everything but alerts about `unwelcome`, and `/webhook`, which requires the header `Authorization: Bearer` with [`SECRET`]. Dropping it closes the
/// port.
#[derive(Debug)]
pub struct Services {
    address: SocketAddr,
    state: Shared<Taken>,
    listening: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Taken {
    /// The certificate for TLS; `None` for plain HTTP.
    tls: Option<TlsAcceptor>,
    /// A service that refuses messages because it is busy.
    busy: Option<String>,
    /// A service whose next request fails.
    failing: Option<String>,
    messages: Vec<(String, Value)>,
}

impl Drop for Services {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

impl Services {
    /// Starts the services.
    #[expect(clippy::disallowed_methods, reason = "the listener runs beside the test")]
    pub async fn start() -> Result<Services> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let state = Shared::<Taken>::default();
        let served = state.clone();
        let listening = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Err(error) = accept(&served, stream).await {
                    eprintln!("a call of a service broke: {error}");
                }
            }
        });
        Ok(Services {
            address,
            state,
            listening,
        })
    }

    /// The address of a service, with a secret in it.
    pub fn url(&self, service: &str) -> String {
        format!("http://{}/{service}?token={SECRET}", self.address)
    }

    /// Turns on TLS with this certificate.
    pub fn speak_tls(&self, tls: TlsAcceptor) {
        locked(&self.state).tls = Some(tls);
    }

    /// Answers the next message to this service with an error.
    pub fn fail_next(&self, service: &str) {
        locked(&self.state).failing = Some(service.to_owned());
    }

    /// Lets this service refuse every message because it is busy. With `None`, all services accept messages again.
    pub fn busy(&self, service: Option<&str>) {
        locked(&self.state).busy = service.map(str::to_owned);
    }

    /// The messages that a service has accepted.
    pub fn taken(&self, service: &str) -> Vec<Value> {
        let state = locked(&self.state);
        let messages = state.messages.iter().filter(|(of, _)| of == service);
        messages.map(|(_, message)| message.clone()).collect()
    }
}

async fn accept(state: &Mutex<Taken>, stream: TcpStream) -> Result<()> {
    let tls = locked(state).tls.clone();
    match tls {
        Some(tls) => serve(state, tls.accept(stream).await?).await,
        None => serve(state, stream).await,
    }
}

async fn serve(state: &Mutex<Taken>, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut head, mut length) = (String::new(), 0);
    while stream.read_line(&mut head).await? > 2 {
        let line = head.lines().last().unwrap_or_default().to_ascii_lowercase();
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    let path = head.split(' ').nth(1).and_then(|path| path.split('?').next());
    let service = path.context("no path")?.trim_start_matches('/').to_owned();
    let (status, said) = {
        let mut state = locked(state);
        let fails = state.failing.take_if(|failing| *failing == service).is_some();
        match state.busy.as_ref() == Some(&service) {
            _ if fails => (500, "trouble".to_owned()),
            true => (429, "rate_limited".to_owned()),
            false => {
                let message = serde_json::from_slice(&body).unwrap_or_default();
                let answer = answer(&service, &head, &message);
                if answer.0 < 300 {
                    state.messages.push((service, message));
                }
                answer
            }
        }
    };
    let pause = match status {
        429 => format!("retry-after: {PAUSE_SECONDS}\r\n"),
        _ => String::new(),
    };
    let length = said.len();
    let answer = format!("HTTP/1.1 {status} x\r\n{pause}content-length: {length}\r\nconnection: close\r\n\r\n{said}");
    stream.write_all(answer.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}

/// The status and text with which the real service answers this message.
fn answer(service: &str, head: &str, message: &Value) -> (u16, String) {
    let said = |status, said: &str| (status, said.to_owned());
    let is_text = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty());
    match service {
        "hook" if message["subject"] == "unwelcome" => said(400, ""),
        "hook" | "heartbeat" => said(200, ""),
        "webhook" if head.contains(&format!("uthorization: Bearer {SECRET}\r\n")) => said(200, ""),
        "webhook" => said(401, ""),
        "slack" if !message.is_object() => said(400, "invalid_payload"),
        "slack" if !is_text(&message["text"]) => said(400, "no_text"),
        "slack" => said(200, "ok"),
        "teams" => {
            let card = &message["attachments"][0];
            let is_card = card["contentType"] == "application/vnd.microsoft.card.adaptive"
                && card["content"]["type"] == "AdaptiveCard"
                && message["type"] == "message";
            said(if is_card { 202 } else { 400 }, "")
        }
        "pagerduty" => {
            let faults = pager_duty_faults(message);
            let answer = if faults.is_empty() {
                json!({ "status": "success", "message": "Event processed", "dedup_key": message["dedup_key"] })
            } else {
                json!({ "status": "invalid event", "message": "Event object is invalid", "errors": faults })
            };
            (if faults.is_empty() { 202 } else { 400 }, answer.to_string())
        }
        _ => said(404, "no_service"),
    }
}

fn pager_duty_faults(event: &Value) -> Vec<&'static str> {
    let length = |value: &Value| value.as_str().map_or(0, |text| text.chars().count());
    let payload = &event["payload"];
    let is_trigger = event["event_action"] == "trigger";
    let severities = ["critical", "error", "warning", "info"];
    let checks = [
        (event["routing_key"] == PAGER_DUTY_KEY, "'routing_key' is invalid"),
        (
            is_trigger || event["event_action"] == "resolve",
            "'event_action' is invalid",
        ),
        (
            (1..=255).contains(&length(&event["dedup_key"])),
            "'dedup_key' is invalid",
        ),
        (
            !is_trigger || length(&payload["summary"]) > 0,
            "'payload.summary' is missing",
        ),
        (
            !is_trigger || length(&payload["source"]) > 0,
            "'payload.source' is missing",
        ),
        (
            !is_trigger || severities.iter().any(|known| payload["severity"] == *known),
            "'payload.severity' is invalid",
        ),
    ];
    let faults = checks.into_iter().filter(|(is_well, _)| !is_well);
    faults.map(|(_, fault)| fault).collect()
}

/// An accepted mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The recipients in the envelope.
    pub to: Vec<String>,
    /// Headers and body, as received.
    pub text: String,
    /// Whether it was received over TLS.
    pub is_encrypted: bool,
}

/// When a mail server uses TLS.
#[derive(Clone, Debug)]
pub enum MailTls {
    /// Never.
    None,
    /// From the first byte.
    Implicit(TlsAcceptor),
    /// After STARTTLS.
    Offered(TlsAcceptor),
}

/// A mail server that accepts mail only from [`MAIL_USER`], and to everyone except `nobody@example.com`. Dropping it closes
/// the port.
#[derive(Debug)]
pub struct MailServer {
    address: SocketAddr,
    mails: Shared<Vec<Mail>>,
    listening: JoinHandle<()>,
}

impl Drop for MailServer {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

impl MailServer {
    /// Starts the server.
    #[expect(clippy::disallowed_methods, reason = "the listener runs beside the test")]
    pub async fn start(tls: MailTls) -> Result<MailServer> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let mails = Shared::<Vec<Mail>>::default();
        let taken = mails.clone();
        let listening = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Err(error) = talk(&taken, &tls, stream).await {
                    eprintln!("a conversation with the mail server broke: {error}");
                }
            }
        });
        Ok(MailServer {
            address,
            mails,
            listening,
        })
    }

    /// Its host and port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The accepted mails.
    pub fn mails(&self) -> Vec<Mail> {
        locked(&self.mails).clone()
    }
}

async fn talk(mails: &Mutex<Vec<Mail>>, tls: &MailTls, stream: TcpStream) -> Result<()> {
    match tls {
        MailTls::None => converse(mails, stream, true, false, false).await.map(drop),
        MailTls::Implicit(tls) => {
            let stream = tls.accept(stream).await?;
            converse(mails, stream, true, false, true).await.map(drop)
        }
        MailTls::Offered(tls) => match converse(mails, stream, true, true, false).await? {
            Some(stream) => {
                let stream = tls.accept(stream).await?;
                converse(mails, stream, false, false, true).await.map(drop)
            }
            None => Ok(()),
        },
    }
}

/// Handles SMTP until the client disconnects. If the client wants TLS, returns the connection.
async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    mails: &Mutex<Vec<Mail>>,
    stream: S,
    greets: bool,
    offers_tls: bool,
    is_encrypted: bool,
) -> Result<Option<S>> {
    let mut stream = BufReader::new(stream);
    if greets {
        stream.write_all(b"220 localhost ESMTP\r\n").await?;
    }
    let (mut is_known, mut to) = (false, Vec::new());
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(None);
        }
        let line = line.trim_end();
        let answer = match line.split([' ', ':']).next().unwrap_or_default() {
            "EHLO" if offers_tls => "250-localhost\r\n250-AUTH PLAIN\r\n250 STARTTLS",
            "EHLO" => "250-localhost\r\n250 AUTH PLAIN",
            "STARTTLS" if offers_tls => {
                stream.write_all(b"220 go on\r\n").await?;
                return Ok(Some(stream.into_inner()));
            }
            "AUTH" if line == format!("AUTH PLAIN {MAIL_LOGIN}") => {
                is_known = true;
                "235 welcome"
            }
            "AUTH" => "535 5.7.8 authentication failed",
            "MAIL" if is_known => "250 ok",
            "MAIL" => "530 5.7.0 authentication required",
            "RCPT" if line.contains("<nobody@example.com>") => "550 5.1.1 no such user",
            "RCPT" => {
                let address = line.split(['<', '>']).nth(1).context("no recipient")?;
                to.push(address.to_owned());
                "250 ok"
            }
            "DATA" => {
                stream.write_all(b"354 end with a dot\r\n").await?;
                let mut text = String::new();
                while !text.ends_with("\r\n.\r\n") {
                    if stream.read_line(&mut text).await? == 0 {
                        bail!("a mail has no end");
                    }
                }
                text.truncate(text.len() - 3);
                locked(mails).push(Mail {
                    to: std::mem::take(&mut to),
                    text,
                    is_encrypted,
                });
                "250 queued"
            }
            "QUIT" => {
                stream.write_all(b"221 bye\r\n").await?;
                return Ok(None);
            }
            _ => "500 unknown command",
        };
        stream.write_all(format!("{answer}\r\n").as_bytes()).await?;
    }
}
