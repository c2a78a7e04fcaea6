//! Shows times in one zone. Pure.
//!
//! Daemons do not know the user's zone, and write UTC into their errors and alerts. So all text is made with UTC, and converted when
//! it is printed.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Converts every word that is a UTC time. A document or a quoted string is the user's data, so the rest of its line stays as it is.
pub fn in_zone(text: &str, zone: &TimeZone) -> String {
    let mut shown = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (prose, data) = line.split_at(line.find(['{', '"']).unwrap_or(line.len()));
        for word in prose.split_inclusive([' ', '(']) {
            shown += convert_word(word, zone).as_deref().unwrap_or(word);
        }
        shown += data;
    }
    shown
}

fn convert_word(word: &str, zone: &TimeZone) -> Option<String> {
    let (written, rest) = word.split_at(word.find('Z')? + 1);
    // The id of a snapshot begins with a time without colons, and a file's name may go on after one.
    if !written.contains(':') || rest.contains(char::is_alphabetic) {
        return None;
    }

    let time: Timestamp = written.parse().ok()?;
    let offset = zone.to_offset(time);
    if offset.is_zero() {
        return None;
    }
    Some(format!("{}{rest}", time.display_with_offset(offset)))
}

/// Two seconds since 1970 as a range that repeats neither date nor zone: `2026-12-18 15:25:03–15:25:07+01:00`.
pub fn range(first: u32, last: u32, zone: &TimeZone) -> String {
    let zoned = |second: u32| {
        Timestamp::from_second(second.into())
            .unwrap_or_default()
            .to_zoned_datetime(zone.clone())
    };
    let first = zoned(first);
    let last = zoned(last);

    let text = if first == last {
        first.strftime("%F %T%:z").to_string()
    } else if first.date() == last.date() && first.offset() == last.offset() {
        format!("{}–{}", first.strftime("%F %T"), last.strftime("%T%:z"))
    } else {
        format!("{}–{}", first.strftime("%F %T%:z"), last.strftime("%F %T%:z"))
    };
    text.replace("+00:00", "Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn berlin() -> TimeZone {
        TimeZone::get("Europe/Berlin").unwrap()
    }

    #[test]
    fn the_times_in_a_sentence_get_the_offset_of_their_date() {
        let text = "2027-01-01T12:15:20Z is too late (2026-07-01T23:00:00Z,4).\nsince 2027-01-01T12:15:20.5Z: no agent";
        assert_eq!(
            in_zone(text, &berlin()),
            "2027-01-01T13:15:20+01:00 is too late (2026-07-02T01:00:00+02:00,4).\nsince 2027-01-01T13:15:20.5+01:00: no agent"
        );
        assert_eq!(in_zone(text, &TimeZone::UTC), text);
    }

    #[test]
    fn ids_paths_and_documents_keep_their_times() {
        for text in [
            "20261218T152332Z-1234",
            "s3://backups?asOf=2026-03-01T09:30:00Z",
            "./2026-03-01T09:30:00Z 2026-03-01T09:30:00Z.archive",
            "--filter '{note: 'sent 2026-03-01T09:30:00Z'}'",
            "_id \"Zoë 2026-03-01T09:30:00Z\"",
        ] {
            assert_eq!(in_zone(text, &berlin()), text);
        }
    }

    #[test]
    fn a_range_shows_its_zone_and_both_offsets_when_the_clocks_change() {
        assert_eq!(range(3, 3, &TimeZone::UTC), "1970-01-01 00:00:03Z");
        assert_eq!(range(3, 7, &berlin()), "1970-01-01 01:00:03–01:00:07+01:00");

        let change = "2026-10-25T01:00:00Z".parse::<Timestamp>().unwrap().as_second() as u32;
        assert_eq!(
            range(change - 1, change, &berlin()),
            "2026-10-25 02:59:59+02:00–2026-10-25 02:00:00+01:00"
        );
    }
}
