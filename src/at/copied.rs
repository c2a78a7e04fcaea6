//! Instants in the forms that this program and `mongosh` print.

use headwater_model::Ts;

/// An oplog position in an unmistakable form: `2026-11-22T10:33:11Z,42 (1795343591,42)` as this program prints it,
/// `Timestamp({ t: …, i: … })` and `Timestamp(…, …)` as `mongosh` does, `{"$timestamp":{"i":…,"t":…}}`.
pub(super) fn position(text: &str) -> Option<Ts> {
    if let Some(position) = dated_position(text) {
        return Some(position);
    }

    let inner = match text.strip_suffix(')').and_then(|rest| rest.rsplit_once('(')) {
        Some((_, inner)) => inner,
        None if text.starts_with('{') => text,
        None => return None,
    };
    // In JSON, a field "time" may follow the position. Its digits must not count.
    let inner = inner.split("\"time\"").next().unwrap_or(inner);
    let words = inner
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());

    let mut names = Vec::new();
    let mut numbers = Vec::new();
    for word in words {
        match word.parse::<u32>() {
            Ok(number) => numbers.push(number),
            Err(_) => names.push(word),
        }
    }

    match (names.as_slice(), numbers.as_slice()) {
        ([.., "i", "t"], [i, t]) => Some(Ts::new(*t, *i)),
        ([] | [.., "t", "i"], [t, i]) => Some(Ts::new(*t, *i)),
        _ => None,
    }
}

/// A position whose seconds are written as a time: `2026-11-22T10:33:11Z,42`, or `2026-11-22 11:33:11 +01:00,42` from the console.
/// The zone is required, since a comma directly after the seconds begins their fraction.
fn dated_position(text: &str) -> Option<Ts> {
    let (time, ordinal) = text.rsplit_once(',')?;
    let time = time.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let time: jiff::Timestamp = time.parse().ok()?;

    let seconds = u32::try_from(time.as_second()).ok()?;
    Some(Ts::new(seconds, ordinal.trim().parse().ok()?))
}

/// The time within `ISODate("…")` and `{"$date":"…"}`.
pub(super) fn date(text: &str) -> Option<&str> {
    let within = text.strip_prefix("ISODate(").and_then(|rest| rest.strip_suffix(')'));
    let within = within.or_else(|| {
        text.strip_prefix('{')?
            .strip_suffix('}')?
            .trim()
            .trim_matches('"')
            .strip_prefix("$date")?
            .split_once(':')
            .map(|(_, time)| time)
    });
    within.map(|time| time.trim().trim_matches(['"', '\'']))
}

/// Whether the text is a snapshot's id, such as `20261218T152332Z-db3e`, or its end, `db3e`.
pub(super) fn is_snapshot(text: &str) -> bool {
    let is_suffix = |end: &str| end.len() == 4 && end.bytes().all(|b| b.is_ascii_hexdigit());
    let is_time = |time: &str| time.len() == 16 && time.ends_with('Z') && time.as_bytes()[8] == b'T';
    match text.rsplit_once('-') {
        Some((time, end)) => is_time(time) && is_suffix(end),
        // Four digits may be a time of day or a year.
        None => is_suffix(text) && !text.bytes().all(|b| b.is_ascii_digit()),
    }
}
