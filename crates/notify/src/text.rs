//! The text of a notification, for every channel that people read.

use headwater_model::AlertKind;
use headwater_protocol::integrity::{AlertEvent, AlertView};

/// A notification in plain text. Neither part has line breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// What happened, and to what: all that a phone may show.
    pub title: String,
    /// What is wrong, and what to do.
    pub body: String,
}

/// The text for the begin or the end of an alert.
pub fn notification(alert: &AlertView) -> Notification {
    let subject = one_line(&alert.subject);
    let reason = one_line(&alert.reason);

    let title = match alert.event {
        _ if alert.kind == AlertKind::Test => "Headwater test".to_owned(),
        AlertEvent::Begin => format!("Headwater alert: {subject}"),
        AlertEvent::End => format!("Headwater alert resolved: {subject}"),
    };
    let body = match (alert.event, &alert.ended) {
        (AlertEvent::End, Some(ended)) => format!("It ended at {ended}. It was: {reason}"),
        _ => reason,
    };
    Notification { title, body }
}

/// Replaces every line break and every other control character by a space.
pub fn one_line(text: &str) -> String {
    // Some programs treat these two separators as line breaks, though they are no control characters.
    let is_break = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    let blank = |c: char| if is_break(c) { ' ' } else { c };
    text.chars().map(blank).collect::<String>().trim().to_owned()
}

/// Shortens the text to so many characters. A shortened text ends with `…`.
pub fn truncated(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        None => text.to_owned(),
        Some(_) => text.chars().take(max_chars.saturating_sub(1)).chain(['…']).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{begin, end, test};

    #[test]
    fn a_notification_says_what_is_wrong_where_and_what_to_do() {
        let written = |alert| {
            let notification = notification(&alert);
            (notification.title, notification.body)
        };
        let what = "no agent <1> & *none*: start `headwater agent`";
        assert_eq!(
            written(begin()),
            ("Headwater alert: shop/rs0".to_owned(), what.to_owned())
        );
        assert_eq!(
            written(end()),
            (
                "Headwater alert resolved: shop/rs0".to_owned(),
                format!("It ended at 2026-11-22T10:40:00Z. It was: {what}")
            )
        );
        assert_eq!(written(test()).0, "Headwater test");
    }

    #[test]
    fn texts_are_truncated_between_characters_and_have_no_line_breaks() {
        assert_eq!(truncated("öäü", 3), "öäü");
        assert_eq!(truncated("öäüß", 3), "öä…");
        assert_eq!(one_line("a\r\nBcc: b\u{2028}c\u{85}\n"), "a  Bcc: b c");
    }
}
