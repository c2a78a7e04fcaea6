//! Instants as text, and dates that a wrong clock has left.

use headwater_model::limits::DATE_AHEAD_MAX_MS;
use jiff::Timestamp;

/// Whether the date of a past event lies in the future, since a clock is wrong or has been. No work may wait for such a date.
pub fn is_misdated(date_ms: i64, now_ms: i64) -> bool {
    date_ms.saturating_sub(now_ms) > DATE_AHEAD_MAX_MS
}

fn timestamp(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// RFC 3339 in UTC, to the second: `2026-11-22T10:33:11Z`.
pub fn rfc3339(ms: i64) -> String {
    timestamp(ms).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// The same without punctuation, for names: `20261122T103311Z`.
pub fn compact(ms: i64) -> String {
    timestamp(ms).strftime("%Y%m%dT%H%M%SZ").to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn instants_are_written_in_utc() {
        assert_eq!(super::rfc3339(1_795_343_591_999), "2026-11-22T10:33:11Z");
        assert_eq!(super::compact(1_795_343_591_999), "20261122T103311Z");
    }
}
