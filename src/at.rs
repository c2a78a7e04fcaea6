//! Parses the point in time of a restore, as users type it or copy it from the output of this program and `mongosh`.
//!
//! * [`zone`]: dates, times of day and time zones.
//! * [`copied`]: the forms that this program and `mongosh` print.
//!
//! A text that could mean two instants is rejected; the error names both.

mod copied;
mod zone;

use headwater_config::quantity::milliseconds;
use headwater_model::{SnapshotId, Ts};
use headwater_protocol::admin::At;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

/// The forms that `--at` accepts, for messages.
pub const FORMS: &str = "latest, a time such as 15:25, 'yesterday 15:00' or '2026-11-22 10:33' (local, or with a zone), a time ago such \
                         as -15m, a snapshot's id, or an oplog position T,I such as 1795343591,42";

/// Parses an instant. Times ago and times without a date are relative to `now`; times without a zone are in its zone.
pub fn parse(text: &str, now: &ZonedDateTime) -> Result<At, String> {
    let text = unquoted(text);
    if text.eq_ignore_ascii_case("latest") || text.eq_ignore_ascii_case("now") {
        return Ok(At::Latest);
    }
    if let Some(id) = text.strip_prefix("snapshot:") {
        return snapshot(id.trim());
    }

    // Dates that other programs print without a zone are in UTC.
    let in_utc = now.with_time_zone(TimeZone::UTC);
    let (text, now) = copied::date(text).map_or((text, now), |text| (text, &in_utc));
    if let Some(position) = copied::position(text) {
        return Ok(At::Position(position.into()));
    }
    if copied::is_snapshot(text) {
        return snapshot(text);
    }
    if let Some(then) = parse_time_ago(text, now) {
        return then;
    }
    // A time of day is tried before an oplog position, which may have a colon as well: as a position, 15:25 would be in 1970.
    if let Some(then) = zone::point_in_time(text, now) {
        return then.map(|then| At::WallClock(then.as_millisecond()));
    }

    if text.len() == 4 && text.bytes().all(|b| b.is_ascii_digit()) {
        let (hour, minute) = text.split_at(2);
        return Err(format!(
            "{text} may be the time {hour}:{minute} or the end of a snapshot's id: write {hour}:{minute}, or snapshot:{text}"
        ));
    }

    // A text with a colon that would be a position before 1973 was meant as a time of day.
    let is_position = |ts: &Ts| !text.contains(':') || ts.seconds() >= 100_000_000;
    match text.parse::<Ts>().ok().filter(is_position) {
        Some(ts) => Ok(At::Position(ts.into())),
        None => Err(format!("{text:?} is not a point in time; write {FORMS}")),
    }
}

/// A point in time as it was typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Typed {
    /// What it means by this machine's clock.
    pub at: At,
    /// Whether it is a span back from now, which the source's clock must count instead.
    pub is_ago: bool,
}

impl Typed {
    /// See [`parse`].
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<Typed, String> {
        let at = parse(text, now)?;
        let is_ago = parse_time_ago(unquoted(text), now) == Some(Ok(at.clone()));
        Ok(Typed { at, is_ago })
    }
}

impl From<At> for Typed {
    fn from(at: At) -> Typed {
        Typed { at, is_ago: false }
    }
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\'', '`']).trim()
}

fn snapshot(id: &str) -> Result<At, String> {
    SnapshotId::new(id).map(At::Snapshot).map_err(|error| error.to_string())
}

/// Parses `-15m`, `-1.5h` and `15 minutes ago`; `None` for other forms.
fn parse_time_ago(text: &str, now: &ZonedDateTime) -> Option<Result<At, String>> {
    let lower = text.to_lowercase();
    // The names of the zones of Chicago and Santiago end with "ago", too.
    let without_ago = lower
        .strip_suffix("ago")
        .filter(|span| span.ends_with(char::is_whitespace));
    let span = match (lower.strip_prefix('-'), without_ago) {
        (Some(span), _) | (None, Some(span)) => span.trim(),
        (None, None) => return None,
    };

    let Some(ms) = milliseconds(span).ok().or_else(|| duration_in_words_ms(span)) else {
        let message =
            format!("{text:?} is not a duration; write a number with a unit, such as -15m, -1h30m or '2 hours ago'");
        return Some(Err(message));
    };

    let then = i64::try_from(ms)
        .ok()
        .and_then(|ms| now.timestamp().as_millisecond().checked_sub(ms))
        .filter(|then| *then >= 0);
    Some(then.map(At::WallClock).ok_or_else(|| format!("{text} is before 1970")))
}

/// Numbers with units in words: `2 hours`, `an hour and 30 min`, `1.5 h`.
fn duration_in_words_ms(span: &str) -> Option<u64> {
    const UNITS: [(&[&str], f64); 5] = [
        (&["s", "sec", "secs", "second", "seconds"], 1_000.0),
        (&["m", "min", "mins", "minute", "minutes"], 60_000.0),
        (&["h", "hr", "hrs", "hour", "hours"], 3_600_000.0),
        (&["d", "day", "days"], 86_400_000.0),
        (&["w", "week", "weeks"], 604_800_000.0),
    ];
    let spaced = separate_units(span);
    let mut words = spaced.split_whitespace().filter(|word| *word != "and");

    let mut ms = 0.0;
    while let Some(number) = words.next() {
        let number: f64 = match number {
            "a" | "an" | "one" => 1.0,
            digits if digits.starts_with(|c: char| c.is_ascii_digit()) => digits.replace(',', ".").parse().ok()?,
            _ => return None,
        };
        let unit = words.next()?;
        let (_, size) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        ms += number * size;
    }
    (ms > 0.0 && ms < u32::MAX as f64 * 1000.0).then_some(ms as u64)
}

/// Puts a space between a number and its unit.
fn separate_units(span: &str) -> String {
    let mut spaced = String::new();
    for character in span.chars() {
        if character.is_alphabetic() && spaced.ends_with(|last: char| last.is_ascii_digit()) {
            spaced.push(' ');
        }
        spaced.push(character);
    }
    spaced
}

/// An instant as users read it.
pub fn text(at: &At) -> String {
    match at {
        At::Latest => "the newest restorable point in time".to_owned(),
        At::Snapshot(id) => format!("snapshot {id}"),
        At::Position(p) => crate::restore_point::position(*p),
        At::WallClock(ms) => crate::restore_point::wall_clock(*ms),
    }
}

#[cfg(test)]
mod tests;
