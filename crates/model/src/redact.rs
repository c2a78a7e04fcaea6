//! Connection strings without their secrets. In doubtful cases too much is hidden, never too little.
//!
//! `Parts::of` finds the secrets. The functions here differ only in how much of the rest their readers need.

mod parts;
mod redactor;

use parts::{Parts, is_secret};
pub use redactor::Redactor;

use crate::limits::FINDING_MAX_BYTES;

const HIDDEN: &str = "***";

/// `mongodb://user:password@host/db?options` as `mongodb://***@host/db`. Options are left out: some carry secrets.
pub fn uri(text: &str) -> String {
    let parts = Parts::of(text);
    match parts.scheme {
        Some(scheme) => format!("{scheme}://{}", without_login(&parts)),
        None => HIDDEN.to_owned(),
    }
}

fn without_login(parts: &Parts<'_>) -> String {
    match (parts.login, parts.address) {
        (_, None) => HIDDEN.to_owned(),
        (Some(_), Some(address)) => format!("{HIDDEN}@{address}"),
        (None, Some(address)) => address.to_owned(),
    }
}

/// An argument of a command that is printed to be run again. A URI, which the program must have accepted, keeps all its options and
/// has `***` for each login and secret.
pub fn argument(text: &str) -> String {
    let parts = Parts::of(text);
    if parts.scheme.is_none_or(|scheme| scheme == "file") {
        return text.to_owned();
    }
    let Some((before_options, _)) = text.split_once('?') else {
        return uri(text);
    };

    let options = parts.options().map(|(name, value)| {
        // The address of a proxy has a login of its own.
        let unescaped = value.replace("%40", "@");
        let inner = Parts::of(&unescaped);
        match inner.login {
            _ if is_secret(name) => format!("{name}={HIDDEN}"),
            Some(_) => format!("{name}={}", without_login(&inner)),
            None => format!("{name}={value}"),
        }
    });
    format!("{}?{}", uri(before_options), Vec::from_iter(options).join("&"))
}

/// Removes the secrets of all connection strings and API keys in a text. JSON stays valid.
pub fn text(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, found, after)) = split_at_uri(rest) {
        // Our own messages use these placeholders to show the form of a login.
        let is_harmless = found.contains("://USER:PASSWORD@HOST") || for_storage(found) == found;
        out.push_str(before);
        out.push_str(&if is_harmless { found.to_owned() } else { uri(found) });
        rest = after;
    }
    without_keys(&(out + rest))
}

/// The reason for a failure as other processes keep it: without secrets, and at most [`FINDING_MAX_BYTES`] long.
pub fn short_reason(reason: &str) -> String {
    let mut reason = text(reason);
    reason.truncate(reason.floor_char_boundary(FINDING_MAX_BYTES));
    reason
}

/// A quick check of a JSON document or a URL before it is decoded. If it is false, [`has_secret`] is false for every part.
pub fn may_have_secret(encoded: &str) -> bool {
    ["://", "hw_", "\\", "%"].iter().any(|sign| encoded.contains(sign))
}

/// Whether a text has an API key, or a connection string with a password.
pub fn has_secret(text: &str) -> bool {
    let mut uris = std::iter::successors(split_at_uri(text), |(_, _, after)| split_at_uri(after));
    let has_password = |found: &str| {
        Parts::of(found).login.is_some_and(|login| login.contains(':')) || found.to_lowercase().contains("password=")
    };
    uris.any(|(_, found, _)| found.starts_with("mongodb") && has_password(found)) || without_keys(text) != text
}

/// The text before the first URI, the URI, and the text after it.
fn split_at_uri(text: &str) -> Option<(&str, &str, &str)> {
    let start = text.match_indices("://").find_map(|(at, _)| {
        let mut schemes = ["mongodb", "mongodb+srv", "http", "https"].into_iter();
        schemes.find_map(|scheme| text[..at].strip_suffix(scheme).map(str::len))
    })?;

    let (before, rest) = text.split_at(start);
    let word = rest
        .split(|c: char| c.is_whitespace() || c.is_control() || c == '"')
        .next()?;
    // A password may contain punctuation. A backslash at the end escapes the closing quote.
    let found = word.trim_end_matches(['\'', '`', ')', ';', ',', ':', '\\']);
    Some((before, found, &rest[found.len()..]))
}

/// Shows `hw_ID_SECRET` as `hw_ID_***`.
fn without_keys(text: &str) -> String {
    let mut parts = text.split("hw_");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        out.push_str("hw_");
        out.push_str(hide_key_secret(part).as_deref().unwrap_or(part));
    }
    out
}

/// Hides the secret of a text that begins with `ID_SECRET`. Returns `None` for any other text.
fn hide_key_secret(text: &str) -> Option<String> {
    /// Half the digits of a secret: a message may quote a truncated key, and a name rarely has so many.
    const SECRET_DIGITS: usize = 32;

    let (id, secret) = text.split_once('_')?;
    let rest = secret.trim_start_matches(|c: char| c.is_ascii_hexdigit());
    let is_key = id.len() == 8 && secret.len() - rest.len() >= SECRET_DIGITS;
    is_key.then(|| format!("{id}_***{rest}"))
}

/// The hosts of a connection string, which a user types to confirm; empty if they cannot be determined.
pub fn hosts(text: &str) -> String {
    let parts = Parts::of(text);
    let address = parts.scheme.and(parts.address).unwrap_or_default();
    match address.split('/').next() {
        Some(HIDDEN) | None => String::new(),
        Some(hosts) => hosts.to_owned(),
    }
}

/// Options without secrets, in lower case.
const HARMLESS_OPTIONS: [&str; 22] = [
    "appname",
    "authmechanism",
    "authsource",
    "compressors",
    "connecttimeoutms",
    "directconnection",
    "loadbalanced",
    "maxpoolsize",
    "minpoolsize",
    "readconcernlevel",
    "readpreference",
    "replicaset",
    "retryreads",
    "serverselectiontimeoutms",
    "sockettimeoutms",
    "srvservicename",
    "ssl",
    "tls",
    "tlsallowinvalidcertificates",
    "tlscafile",
    "tlscertificatekeyfile",
    "tlsinsecure",
];

/// What of a connection string may be stored where others could read it: all of it if it contains no secret, otherwise
/// the output of [`uri`], marked so that [`is_withheld`] recognises it.
pub fn for_storage(text: &str) -> String {
    let redacted = uri(text);
    let before_options = text.split('?').next().unwrap_or_default();
    let is_harmless = |(name, _): (&str, &str)| HARMLESS_OPTIONS.contains(&name.to_lowercase().as_str());
    let options_are_harmless = Parts::of(text).options().all(is_harmless);
    if options_are_harmless && !text.contains('@') && redacted == before_options {
        return text.to_owned();
    }

    match redacted.split_once("://") {
        Some((scheme, rest)) if !rest.starts_with("***") => format!("{scheme}://***@{rest}"),
        _ => redacted,
    }
}

/// Whether [`for_storage`] removed secrets from this connection string, so that it cannot be used to connect.
pub fn is_withheld(text: &str) -> bool {
    text.split_once("://").map_or(text, |(_, rest)| rest).starts_with("***")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_check_passes_no_secret_in_any_encoding() {
        let uris = ["mongodb://u:p@h", r"mongodb:\/\/u:p@h", "mongodb%3A%2F%2Fu:p@h"].map(str::to_owned);
        let keys = ["hw_", r"hw\u005f", "h%77_"].map(|start| format!("{start}01234567_{}", "a".repeat(64)));
        assert!(has_secret(&uris[0]) && has_secret(&keys[0]));
        for encoded in uris.iter().chain(&keys) {
            assert!(may_have_secret(encoded), "{encoded}");
        }
        assert!(!may_have_secret(r#"{"agent":"a1","members":["db-1:27017"]}"#));
    }

    #[test]
    fn text_is_shown_without_the_secrets_in_it() {
        for (said, shown) in [
            ("no address here; really", "no address here; really"),
            (
                "cannot reach mongodb://u:p@h/d?x=secret; retry",
                "cannot reach mongodb://***@h/d; retry",
            ),
            (
                "a 'mongodb+srv://u:p@h' and http://t@x/y?k=1",
                "a 'mongodb+srv://***@h' and http://***@x/y",
            ),
        ] {
            assert_eq!(text(said), shown);
        }
    }

    #[test]
    fn only_secrets_are_removed_whatever_surrounds_them() {
        let key = format!("key hw_0123abcd_{}.", "f".repeat(64));
        for (said, shown) in [
            ("(mongodb://u:a')b;c@h)", "(mongodb://***@h)"),
            (
                r#"{"m":"\"mongodb://h/?proxyPassword=p\""}"#,
                r#"{"m":"\"mongodb://h/\""}"#,
            ),
            (&key, "key hw_0123abcd_***."),
        ] {
            assert_eq!(text(said), shown);
            assert!(has_secret(said) && !has_secret(shown), "{said}");
        }
        for open in [
            "mongodb://USER:PASSWORD@HOST:PORT/?OPTIONS",
            "mongodb://h/?tls=true",
            "https://",
            "hw_é_1",
        ] {
            assert_eq!(text(open), open);
        }
    }

    #[test]
    fn no_secret_of_a_connection_string_is_shown() {
        for (text, shown) in [
            ("mongodb://h:27017", "mongodb://h:27017"),
            ("mongodb://u:secret@h1,h2/db", "mongodb://***@h1,h2/db"),
            ("mongodb://u:s%40secret@h/?authSource=admin", "mongodb://***@h/"),
            ("mongodb://u:p/secret@h/db", "mongodb://***@h/db"),
            ("mongodb://u:p@secret@h/db", "mongodb://***@h/db"),
            ("mongodb://u:p?secret@h/db", "mongodb://***"),
            ("mongodb://h/db?tlsCertificateKeyFilePassword=secret", "mongodb://h/db"),
            ("mongodb://h/?authMechanismProperties=X:a@secret", "mongodb://***"),
            (
                "mongodb+srv://u:secret@cluster.example",
                "mongodb+srv://***@cluster.example",
            ),
            ("u:secret@h", "***"),
        ] {
            assert_eq!(uri(text), shown, "{text}");
            assert!(!uri(text).contains("secret"));
        }
    }

    #[test]
    fn only_a_connection_string_without_secrets_is_shown_whole() {
        for (text, stored) in [
            ("mongodb://h:27017", "mongodb://h:27017"),
            (
                "mongodb://h1,h2/?replicaSet=rs0&tls=true",
                "mongodb://h1,h2/?replicaSet=rs0&tls=true",
            ),
            ("mongodb://u:secret@h/?replicaSet=rs0", "mongodb://***@h/"),
            ("mongodb://h/?tlsCertificateKeyFilePassword=secret", "mongodb://***@h/"),
            ("mongodb://h/?unheardOf=secret", "mongodb://***@h/"),
            ("mongodb://u:p?secret@h/", "mongodb://***"),
            ("u:secret@h", "***"),
        ] {
            assert_eq!(for_storage(text), stored, "{text}");
            assert_eq!(is_withheld(stored), stored != text, "{text}");
        }
    }

    #[test]
    fn the_hosts_are_what_a_user_confirms() {
        assert_eq!(hosts("mongodb://u:p@h1:1,h2:2/db?x=y"), "h1:1,h2:2");
        assert_eq!(hosts("mongodb://h"), "h");
        assert_eq!(hosts("mongodb://u:p?q@h"), "");
    }
}
