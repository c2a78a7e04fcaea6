//! The settings of the channels that notify people of alerts: `alerts.webhook`, `alerts.slack` and so on.
//!
//! Addresses, keys and headers are credentials. Each is held in a [`Secret`], and no error quotes them.

use std::fmt;
use std::net::IpAddr;

use headwater_model::written;
use percent_encoding::percent_decode_str;

use crate::keys;
use crate::settings::{Lookup, SettingsError};

/// Where PagerDuty accepts events, unless the account belongs to another of its service regions.
pub const DEFAULT_PAGER_DUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
/// Letters and digits of a PagerDuty integration key.
const PAGER_DUTY_KEY_CHARS: usize = 32;
/// RFC 5321 requires every mail server to accept this many recipients of one mail.
const RECIPIENTS_MAX: usize = 100;
/// RFC 5321 limits a path to 256 bytes, two of which are its angle brackets.
const ADDRESS_MAX_BYTES: usize = 254;
/// The port where clients submit mail; the connection begins without TLS (RFC 6409).
const SUBMISSION_PORT: u16 = 587;
/// The port where clients submit mail with TLS from the first byte (RFC 8314).
const SUBMISSIONS_PORT: u16 = 465;
/// Headers that Headwater sets itself.
const OWN_HEADERS: [&str; 4] = ["content-length", "content-type", "host", "transfer-encoding"];

/// A text that is a credential or contains one. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text so that it is not shown.
    pub fn new(text: impl Into<String>) -> Self {
        Secret(text.into())
    }

    /// The text, for the connection that needs it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// All channels that are configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channels {
    /// A service that accepts alerts as JSON.
    pub webhook: Option<Webhook>,
    /// The address of an incoming webhook of Slack.
    pub slack: Option<Secret>,
    /// The address of a Workflows webhook of Microsoft Teams.
    pub teams: Option<Secret>,
    /// An integration of PagerDuty.
    pub pager_duty: Option<PagerDuty>,
    /// Recipients of e-mail, and the mail server.
    pub email: Option<Email>,
    /// The address that is called while all is well.
    pub heartbeat: Option<Secret>,
    /// The HTTP proxy for all channels but e-mail, `http(s)://host:port`; `None` for direct connections.
    pub proxy: Option<Secret>,
}

/// A service that accepts alerts as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// Its address.
    pub url: Secret,
    /// Name and value of a header that it requires.
    pub header: Option<(String, Secret)>,
}

/// An integration of PagerDuty that accepts events of its Events API v2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagerDuty {
    /// Where events are sent.
    pub url: Secret,
    /// The integration key, which PagerDuty also calls routing key.
    pub key: Secret,
}

/// How e-mail is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Email {
    /// Addresses of the recipients; at least one.
    pub to: Vec<String>,
    /// Address of the sender.
    pub from: String,
    /// The mail server.
    pub smtp: Smtp,
}

/// A mail server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Smtp {
    /// Its name or IP address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// When the connection is encrypted.
    pub encryption: Encryption,
    /// User and password.
    pub login: Option<(String, Secret)>,
}

/// When the connection to a mail server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// From its first byte.
    Implicit,
    /// By STARTTLS. If the server does not offer it, nothing is sent.
    Required,
    /// By STARTTLS if the server offers it.
    Offered,
}

/// Reads the settings of all channels.
pub(crate) fn channels(lookup: &Lookup<'_>) -> Result<Channels, SettingsError> {
    Ok(Channels {
        webhook: webhook(lookup)?,
        slack: lookup.get(keys::ALERTS_SLACK, None, url)?,
        teams: lookup.get(keys::ALERTS_TEAMS, None, url)?,
        pager_duty: pager_duty(lookup)?,
        email: email(lookup)?,
        heartbeat: lookup.get(keys::ALERTS_HEARTBEAT, None, url)?,
        proxy: lookup.get(keys::ALERTS_WEBHOOK_PROXY, None, proxy)?,
    })
}

fn webhook(lookup: &Lookup<'_>) -> Result<Option<Webhook>, SettingsError> {
    let address = lookup.get(keys::ALERTS_WEBHOOK, None, url)?;
    let header = lookup.get(keys::ALERTS_WEBHOOK_HEADER, None, |text| {
        match (header(text)?, &address) {
            (Some(_), None) => Err("it is only used for alerts.webhook, which is not set".to_owned()),
            (header, _) => Ok(header),
        }
    })?;
    Ok(address.map(|url| Webhook { url, header }))
}

fn pager_duty(lookup: &Lookup<'_>) -> Result<Option<PagerDuty>, SettingsError> {
    let standard = Secret::new(DEFAULT_PAGER_DUTY_URL);
    let url = lookup.get(keys::ALERTS_PAGER_DUTY_URL, standard.clone(), |text| {
        Ok(url(text)?.unwrap_or(standard.clone()))
    })?;
    let key = lookup.get(keys::ALERTS_PAGER_DUTY_KEY, None, pager_duty_key)?;
    Ok(key.map(|key| PagerDuty { url, key }))
}

fn email(lookup: &Lookup<'_>) -> Result<Option<Email>, SettingsError> {
    let to = lookup.get(keys::ALERTS_EMAIL, Vec::new(), addresses)?;
    let require_recipients = |is_set: bool| {
        if is_set && to.is_empty() {
            Err("it is only used for alerts.email, which is not set".to_owned())
        } else {
            Ok(())
        }
    };

    let from = lookup.get(keys::ALERTS_EMAIL_FROM, None, |text| {
        let from = (!text.is_empty()).then(|| address(text)).transpose()?;
        require_recipients(from.is_some()).map(|()| from)
    })?;
    let smtp = lookup.get(keys::ALERTS_SMTP, None, |text| {
        let smtp = (!text.is_empty()).then(|| smtp(text)).transpose()?;
        require_recipients(smtp.is_some()).map(|()| smtp)
    })?;

    // The error cannot point to a setting that is missing, so it points to that of the recipients.
    lookup.get(keys::ALERTS_EMAIL, None, |_| match (&from, &smtp) {
        _ if to.is_empty() => Ok(None),
        (None, _) => Err("set the address of the sender in alerts.emailFrom too".to_owned()),
        (_, None) => Err("set the mail server in alerts.smtp too, for example smtp://mail.example.com:25".to_owned()),
        (Some(from), Some(smtp)) => Ok(Some(Email {
            to: to.clone(),
            from: from.clone(),
            smtp: smtp.clone(),
        })),
    })
}

/// An HTTP address. It may contain a token, so the error does not quote it.
fn url(text: &str) -> Result<Option<Secret>, String> {
    match written::http(text) {
        _ if text.is_empty() => Ok(None),
        Some((scheme, rest)) if !rest.is_empty() && !rest.contains(char::is_whitespace) => {
            Ok(Some(Secret(format!("{scheme}://{rest}"))))
        }
        _ => Err("it must begin with http:// or https://, without spaces".to_owned()),
    }
}

/// `NAME: VALUE`, as RFC 9110 allows names and values.
fn header(text: &str) -> Result<Option<(String, Secret)>, String> {
    if text.is_empty() {
        return Ok(None);
    }

    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    let is_value_char = |c: char| c == ' ' || c.is_ascii_graphic();
    let parts = text.split_once(':').map(|(name, value)| (name.trim(), value.trim()));
    match parts {
        Some((name, _)) if OWN_HEADERS.contains(&name.to_ascii_lowercase().as_str()) => {
            Err(format!("Headwater sets the header {name} itself; use another header"))
        }
        Some((name, value))
            if !name.is_empty()
                && !value.is_empty()
                && name.chars().all(is_name_char)
                && value.chars().all(is_value_char) =>
        {
            Ok(Some((name.to_owned(), Secret::new(value))))
        }
        _ => Err("write NAME: VALUE on one line and in ASCII, for example Authorization: Bearer TOKEN".to_owned()),
    }
}

fn pager_duty_key(text: &str) -> Result<Option<Secret>, String> {
    match text {
        "" => Ok(None),
        key if key.len() == PAGER_DUTY_KEY_CHARS && key.chars().all(|c| c.is_ascii_alphanumeric()) => {
            Ok(Some(Secret::new(key)))
        }
        _ => Err(format!(
            "an integration key has {PAGER_DUTY_KEY_CHARS} letters and digits: copy it from the service's integration \"Events API V2\""
        )),
    }
}

/// One e-mail address without a display name.
fn address(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| !c.is_whitespace() && !c.is_control() && !"<>()[]\\,;:\"@".contains(c);
    let is_valid = text.split_once('@').is_some_and(|(user, domain)| {
        let is_valid_part = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
        is_valid_part(user) && is_valid_part(domain) && text.len() <= ADDRESS_MAX_BYTES
    });
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "{text:?} is not an e-mail address; use, for example, backup@example.com"
        ))
    }
}

/// Addresses, separated by commas or spaces.
fn addresses(text: &str) -> Result<Vec<String>, String> {
    let parts = text.split([',', ';', ' ', '\t', '\n']).filter(|part| !part.is_empty());
    let found = parts.map(address).collect::<Result<Vec<_>, _>>()?;
    if found.len() > RECIPIENTS_MAX {
        Err(format!(
            "there are more than {RECIPIENTS_MAX} addresses, which mail servers reject: use a mailing list"
        ))
    } else {
        Ok(found)
    }
}

/// `smtp(s)://USER:PASSWORD@HOST:PORT`. It may contain a password, so the error does not quote it.
fn smtp(text: &str) -> Result<Smtp, String> {
    let usage = || {
        "write smtp://HOST:PORT or smtp://USER:PASSWORD@HOST:PORT, or smtps:// for a port that starts with TLS; in user and \
         password write %25 for % and %3A for :"
            .to_owned()
    };

    let (scheme, rest) = text.split_once("://").ok_or_else(usage)?;
    let (is_implicit, default_port) = match scheme.to_ascii_lowercase().as_str() {
        "smtp" => (false, SUBMISSION_PORT),
        "smtps" => (true, SUBMISSIONS_PORT),
        _ => return Err(usage()),
    };

    // User names are often e-mail addresses, so the last @ is the one before the host.
    let (login, server) = match rest.trim_end_matches('/').rsplit_once('@') {
        Some((login, server)) => (Some(self::login(login).ok_or_else(usage)?), server),
        None => (None, rest.trim_end_matches('/')),
    };

    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => {
            (host, port.parse().ok().filter(|port| *port > 0).ok_or_else(usage)?)
        }
        _ => (server, default_port),
    };

    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = match in_brackets {
        Some(in_brackets) if in_brackets.parse::<IpAddr>().is_ok() => in_brackets,
        None if !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/?#:[]".contains(c)) => host,
        _ => return Err(usage()),
    };

    Ok(Smtp {
        host: host.to_owned(),
        port,
        encryption: match (is_implicit, &login) {
            (true, _) => Encryption::Implicit,
            // A password must not cross the network without TLS.
            (false, Some(_)) if !is_loopback(host) => Encryption::Required,
            (false, _) => Encryption::Offered,
        },
        login,
    })
}

/// `USER:PASSWORD`, percent-encoded.
fn login(text: &str) -> Option<(String, Secret)> {
    let decode = |part: &str| {
        let text = percent_decode_str(part).decode_utf8().ok()?.into_owned();
        (!text.is_empty() && !text.contains(char::is_control)).then_some(text)
    };
    let (user, password) = text.split_once(':')?;
    Some((decode(user)?, Secret(decode(password)?)))
}

/// Whether data sent to a host stay on this machine.
fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// `HOST:PORT`, with or without `http://`. It may contain a password, so the error does not quote it.
fn proxy(text: &str) -> Result<Option<Secret>, String> {
    if text.is_empty() {
        return Ok(None);
    }

    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let scheme = scheme.to_ascii_lowercase();
    let rest = rest.trim_end_matches('/');

    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    let has_port = host
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0));
    let is_only_authority =
        !rest.contains(|c: char| c.is_whitespace() || matches!(c, '/' | '?' | '#')) && rest.matches('@').count() < 2;

    if matches!(scheme.as_str(), "http" | "https") && has_port && is_only_authority {
        Ok(Some(Secret(format!("{scheme}://{rest}"))))
    } else {
        Err(
        "write http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with % and two hexadecimal digits for / ? # @ : % in the password"
            .to_owned(),
    )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sources};

    const PAGER_DUTY_KEY: &str = "0123456789abcdef0123456789ABCDEF";

    /// Settings of the section `alerts`, as name and value.
    fn with(values: &[(&str, &str)]) -> Result<Channels, String> {
        let lines = values.iter().map(|(name, value)| format!("  {name}: '{value}'\n"));
        let text = format!("alerts:\n{}", lines.collect::<String>());
        let sources = Sources {
            flags: vec![],
            env: &|_| None,
            exists: &|_| false,
            file: Some(("f", &text)),
        };
        let settings = Settings::resolve(&sources).map_err(|error| error.to_string())?;
        let shown = format!("{settings:?}");
        assert!(!shown.contains("secret"), "{shown}");
        Ok(settings.channels)
    }

    #[test]
    fn a_proxy_is_taken_with_its_password_which_is_never_shown() {
        for (written, url) in [
            ("proxy:3128", "http://proxy:3128"),
            ("HTTP://proxy:3128/", "http://proxy:3128"),
            ("https://u:secret%40@[::1]:3128", "https://u:secret%40@[::1]:3128"),
        ] {
            let channels = with(&[("webhookProxy", written)]).unwrap();
            assert_eq!(channels.proxy.unwrap().reveal(), url);
        }
        assert_eq!(with(&[("webhookProxy", "")]).unwrap().proxy, None);
        for wrong in [
            "http://u:secret@proxy",
            "http://u:sec/ret@proxy:1",
            "http://u:sec@ret@proxy:1",
            "socks5://u:secret@proxy:1",
            "http://proxy:1/secret",
        ] {
            let error = with(&[("webhookProxy", wrong)]).unwrap_err();
            assert!(error.contains("http://HOST:PORT") && !error.contains("ret@"), "{error}");
        }
    }

    #[test]
    fn every_channel_is_read_and_none_shows_its_secret() {
        let channels = with(&[
            ("webhook", "https://hook/secret"),
            ("webhookHeader", "Authorization:  Bearer secret:1 "),
            ("slack", "https://slack/secret"),
            ("teams", "HTTPS://teams/secret"),
            ("pagerDutyKey", PAGER_DUTY_KEY),
            ("email", "a@example.com, b@example.com"),
            ("emailFrom", "backup@example.com"),
            ("smtp", "smtp://ops@example.com:secret%3A%25@mail.example.com"),
        ])
        .unwrap();
        let webhook = channels.webhook.unwrap();
        assert_eq!(webhook.url.reveal(), "https://hook/secret");
        assert_eq!(
            webhook.header,
            Some(("Authorization".to_owned(), Secret::new("Bearer secret:1")))
        );
        assert_eq!(channels.slack, Some(Secret::new("https://slack/secret")));
        assert_eq!(channels.teams, Some(Secret::new("https://teams/secret")));
        let pager_duty = channels.pager_duty.unwrap();
        assert_eq!(pager_duty.url.reveal(), DEFAULT_PAGER_DUTY_URL);
        assert_eq!(pager_duty.key.reveal(), PAGER_DUTY_KEY);
        let email = channels.email.unwrap();
        assert_eq!(email.to, ["a@example.com", "b@example.com"]);
        assert_eq!(
            email.smtp,
            Smtp {
                host: "mail.example.com".to_owned(),
                port: 587,
                encryption: Encryption::Required,
                login: Some(("ops@example.com".to_owned(), Secret::new("secret:%"))),
            }
        );
    }

    #[test]
    fn a_password_leaves_this_machine_only_encrypted() {
        for (written, host, port, encryption) in [
            ("smtp://mail:25", "mail", 25, Encryption::Offered),
            ("smtp://u:p@mail:25", "mail", 25, Encryption::Required),
            ("smtp://u:p@localhost:25", "localhost", 25, Encryption::Offered),
            ("smtp://u:p@[::1]", "::1", 587, Encryption::Offered),
            ("smtp://u:p@127.0.0.1:1025/", "127.0.0.1", 1025, Encryption::Offered),
            ("smtp://u:p@10.0.0.1:25", "10.0.0.1", 25, Encryption::Required),
            ("SMTPS://u:p@mail", "mail", 465, Encryption::Implicit),
        ] {
            let smtp = smtp(written).unwrap();
            assert_eq!(
                (smtp.host.as_str(), smtp.port, smtp.encryption),
                (host, port, encryption),
                "{written}"
            );
        }
    }

    #[test]
    fn a_channel_that_cannot_work_is_refused_with_its_cure_and_without_its_secret() {
        let email = ("email", "a@example.com");
        let from = ("emailFrom", "b@example.com");
        for (values, cure) in [
            (
                &[("slack", "hooks.slack.com/secret")][..],
                "must begin with http:// or https://",
            ),
            (&[("teams", "ftp://secret")], "must begin with http:// or https://"),
            (
                &[("webhookHeader", "Authorization: secret")],
                "only used for alerts.webhook, which is not set",
            ),
            (
                &[("webhook", "http://h"), ("webhookHeader", "secret")],
                "write NAME: VALUE",
            ),
            (
                &[("webhook", "http://h"), ("webhookHeader", "A: secrét")],
                "write NAME: VALUE",
            ),
            (
                &[("webhook", "http://h"), ("webhookHeader", "Host: secret")],
                "use another header",
            ),
            (&[("pagerDutyKey", "secret")], "32 letters and digits"),
            (&[("email", "ops")], "\"ops\" is not an e-mail address"),
            (&[email], "alerts.emailFrom too"),
            (&[email, from], "alerts.smtp too"),
            (&[from], "only used for alerts.email, which is not set"),
            (
                &[("smtp", "smtp://mail")],
                "only used for alerts.email, which is not set",
            ),
            (&[email, from, ("smtp", "secret@mail")], "write smtp://HOST:PORT"),
            (&[email, from, ("smtp", "smtp://secret@mail")], "write smtp://HOST:PORT"),
            (
                &[email, from, ("smtp", "smtp://u:secret@mail:0")],
                "write smtp://HOST:PORT",
            ),
            (&[email, from, ("smtp", "smtp://u:secret@")], "write smtp://HOST:PORT"),
        ] {
            let error = with(values).unwrap_err();
            assert!(error.starts_with("f:") && error.contains(cure), "{error}");
            assert!(!error.contains("secr"), "{error}");
        }
    }

    #[test]
    fn recipients_are_taken_as_people_write_them_and_only_as_many_as_servers_take() {
        assert_eq!(addresses("a@b;c@d e@f,").unwrap(), ["a@b", "c@d", "e@f"]);
        for wrong in ["a@b@c", "@b", "a@", "<a@b>", "a\u{7}@b"] {
            assert!(addresses(wrong).is_err(), "{wrong:?}");
        }
        assert!(addresses(&"a@b,".repeat(100)).is_ok());
        assert!(addresses(&"a@b,".repeat(101)).unwrap_err().contains("mailing list"));
    }
}
