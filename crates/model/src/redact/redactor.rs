//! Removes credentials from messages for people.

use super::HIDDEN;
use super::parts::Parts;

/// Replaces the secrets of one connection string wherever they occur.
#[derive(Clone)]
pub struct Redactor {
    /// Replaced wherever they occur.
    secrets: Vec<String>,
    /// Replaced only where no letter or digit joins them to the text around them; in lower case.
    pieces: Vec<String>,
}

/// Characters at which the driver splits a connection string. If a password contains one, the driver takes pieces of it
/// for other fields, and quotes them in its errors.
const SEPARATORS: [char; 11] = [':', '/', '?', '#', '[', ']', '@', ',', '&', '=', '%'];

impl Redactor {
    /// Collects the secrets of this connection string: what is between `://` and the last `@`, and secret options.
    pub fn of_uri(uri: &str) -> Self {
        let parts = Parts::of(uri);
        let mut secrets = Vec::new();
        let mut pieces = Vec::new();
        if let Some(login) = parts.login {
            if let Some((_, password)) = login.split_once(':') {
                secrets.push(password.to_owned());
                secrets.push(percent_decode(password));
                pieces.extend(pieces_of(password));
                pieces.extend(pieces_of(&percent_decode(password)));
                // The driver also quotes a single character that it takes for a database name.
                let punctuation = password.chars().filter(|c| !c.is_alphanumeric());
                secrets.extend(punctuation.map(|c| format!("database name: {c}")));
            }
            secrets.push(login.to_owned());
        }

        for value in parts.secret_values() {
            secrets.push(value.to_owned());
            secrets.push(percent_decode(value));
        }
        secrets.push(uri.to_owned());

        Redactor {
            secrets: longest_first(secrets),
            pieces: longest_first(pieces),
        }
    }

    /// The text without the secrets.
    pub fn clean(&self, text: &str) -> String {
        let text = self
            .secrets
            .iter()
            .fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN));
        self.pieces.iter().fold(text, |text, piece| without_piece(&text, piece))
    }
}

/// Sorts the longest first; otherwise a secret that contains another one would be replaced only in part.
fn longest_first(mut secrets: Vec<String>) -> Vec<String> {
    secrets.retain(|secret| !secret.is_empty());
    secrets.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
    secrets.dedup();
    secrets
}

/// The pieces of a password that the driver may quote, in lower case, both as written and percent-decoded.
fn pieces_of(password: &str) -> Vec<String> {
    let without_percent = |c: char| c != '%' && SEPARATORS.contains(&c);
    let pieces = password.split(SEPARATORS).map(str::to_owned);
    let decoded = password.split(without_percent).map(percent_decode);
    pieces.chain(decoded).map(|piece| piece.to_ascii_lowercase()).collect()
}

/// Replaces a piece that no letter or digit joins to the text around it, ignoring case.
fn without_piece(text: &str, piece: &str) -> String {
    let lowercase = text.to_ascii_lowercase();
    let is_joined =
        |a: Option<char>, b: Option<char>| a.is_some_and(char::is_alphanumeric) && b.is_some_and(char::is_alphanumeric);

    let mut out = String::new();
    let mut copied_until = 0;
    for (at, found) in lowercase.match_indices(piece) {
        let end = at + found.len();
        let before = text[..at].chars().next_back();
        let after = text[end..].chars().next();
        if !is_joined(before, piece.chars().next()) && !is_joined(piece.chars().next_back(), after) {
            out.push_str(&text[copied_until..at]);
            out.push_str(HIDDEN);
            copied_until = end;
        }
    }
    out + &text[copied_until..]
}

fn percent_decode(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    let bytes = text.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] == b'%'
            && let Some(digits) = text.get(at + 1..at + 3)
            && let Ok(byte) = u8::from_str_radix(digits, 16)
        {
            out.push(byte);
            at += 3;
        } else {
            out.push(bytes[at]);
            at += 1;
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_of_the_password_and_no_connection_string_survives() {
        let uri = "mongodb://ann:p%40ss/word@h1:1,h2:2/?replicaSet=rs";
        let redactor = Redactor::of_uri(uri);
        let message = format!("cannot use {uri}: login ann:p%40ss/word with p@ss/word was wrong");
        let clean = redactor.clean(&message);
        assert!(!clean.contains("p%40ss") && !clean.contains("p@ss"), "{clean}");
    }

    #[test]
    fn secrets_among_the_options_are_hidden_too() {
        let uri =
            "mongodb://h/?tlsCertificateKeyFilePassword=s3%21&authMechanismProperties=AWS_SESSION_TOKEN:tok&ssl=true";
        let clean = Redactor::of_uri(uri).clean("key file with s3! or s3%21 and AWS_SESSION_TOKEN:tok over ssl=true");
        assert_eq!(clean, "key file with *** or *** and *** over ssl=true");
    }

    #[test]
    fn a_piece_is_hidden_only_where_it_stands_alone() {
        let redactor = Redactor::of_uri("mongodb://admin:a?on@h/");
        let clean = redactor.clean("not authorized on admin: connection to A:1 failed");
        assert_eq!(clean, "not authorized *** admin: connection to ***:1 failed");
    }

    #[test]
    fn messages_without_secrets_stay_as_they_are() {
        let redactor = Redactor::of_uri("mongodb://h1:1/?replicaSet=rs");
        assert_eq!(
            redactor.clean("connection refused by h1:1"),
            "connection refused by h1:1"
        );
    }
}
