//! Formats instants for users.

use headwater_model::Ts;
use headwater_protocol::admin::Position;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

/// The time from which `-15m` is counted, by this machine's clock and in its time zone. The service learns the source's time
/// only from its oplog.
pub fn now() -> Zoned {
    Zoned::now()
}

/// A position in both of its forms: `2026-11-22T10:33:11Z,42 (1795343591,42)`.
pub fn position(position: Position) -> String {
    Ts::from(position).in_both_forms()
}

/// A position as one word, for tables: `2026-11-22T10:33:11Z,42`.
pub fn short_position(position: Position) -> String {
    Ts::from(position).dated()
}

/// Like [`position`], preceded by the same position in this machine's zone if that is not UTC.
pub fn position_here(at: Position) -> String {
    position_in_zone(at, &TimeZone::system())
}

fn position_in_zone(at: Position, zone: &TimeZone) -> String {
    let time = Timestamp::from_second(at.t.into()).unwrap_or_default();
    let offset = zone.to_offset(time);
    if offset.is_zero() {
        return position(at);
    }

    let local = time.display_with_offset(offset);
    match at.i {
        u32::MAX => format!("{local} = {}", position(at)),
        ordinal => format!("{local},{ordinal} = {}", position(at)),
    }
}

/// Milliseconds since 1970, in this machine's time zone and in UTC.
pub fn wall_clock_here(ms: i64) -> String {
    here(&wall_clock(ms), ms, &TimeZone::system())
}

/// Milliseconds since 1970, in a time zone and in UTC.
pub fn in_zone(ms: i64, zone: &TimeZone) -> String {
    here(&wall_clock(ms), ms, zone)
}

fn here(shown: &str, ms: i64, zone: &TimeZone) -> String {
    let local = Timestamp::from_millisecond(ms).map(|instant| instant.to_zoned(zone.clone()));
    match local {
        Ok(local) if local.offset().seconds() != 0 => format!("{} = {shown}", local.strftime("%Y-%m-%d %H:%M:%S %Z")),
        _ => shown.to_owned(),
    }
}

/// Milliseconds since 1970 as RFC 3339.
pub fn wall_clock(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms since 1970"), |t| t.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_shown_with_its_time() {
        assert_eq!(
            position(Position {
                t: 1_795_343_591,
                i: 42
            }),
            "2026-11-22T10:33:11Z,42 (1795343591,42)"
        );
        let end = Position {
            t: 1_795_343_591,
            i: u32::MAX,
        };
        assert_eq!(position(end), "2026-11-22T10:33:11Z, to its end");
        assert_eq!(wall_clock(1_795_343_591_500), "2026-11-22T10:33:11.5Z");
    }

    #[test]
    fn a_printed_position_and_each_word_of_it_mean_that_position() {
        let at = Position::from(Ts::new(1_795_343_591, 42));
        for zone in ["UTC", "Europe/Berlin", "America/St_Johns"] {
            let printed = position_in_zone(at, &TimeZone::get(zone).unwrap());
            let words = printed.split(' ').filter(|word| *word != "=");
            for typed in words.chain([printed.as_str(), &short_position(at)]) {
                let read = crate::at::parse(typed, &now());
                assert_eq!(read, Ok(headwater_protocol::admin::At::Position(at)), "{typed}");
            }
        }
    }

    #[test]
    fn an_instant_is_shown_in_the_time_zone_of_the_user_as_well() {
        let shown = |zone| here("2026-11-22T10:33:11Z", 1_795_343_591_000, &TimeZone::get(zone).unwrap());
        assert_eq!(shown("Europe/Berlin"), "2026-11-22 11:33:11 CET = 2026-11-22T10:33:11Z");
        assert_eq!(shown("Europe/London"), "2026-11-22T10:33:11Z");
    }
}
