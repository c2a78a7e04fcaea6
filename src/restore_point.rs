//! Formats instants for users, in UTC. [`crate::output`] converts them to the zone of a terminal.

use headwater_model::Ts;
use headwater_protocol::admin::Position;
use jiff::{Timestamp, ZonedDateTime};

/// The time by this machine's clock, in its time zone. `cli::support::typed_time` corrects a time such as `-15m` by the source's clock.
pub fn now() -> ZonedDateTime {
    ZonedDateTime::now()
}

/// A position in both of its forms: `2026-11-22T10:33:11Z,42 (1795343591,42)`.
pub fn position(position: Position) -> String {
    Ts::from(position).in_both_forms()
}

/// A position as one word, for tables: `2026-11-22T10:33:11Z,42`.
pub fn short_position(position: Position) -> String {
    Ts::from(position).dated()
}

/// Milliseconds since 1970 as RFC 3339.
pub fn wall_clock(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms since 1970"), |t| t.to_string())
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;
    use crate::output::times::in_zone;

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
            let printed = in_zone(&position(at), &TimeZone::get(zone).unwrap());
            let words = printed.split(' ');
            for typed in words.chain([printed.as_str(), &short_position(at)]) {
                let read = crate::at::parse(typed, &now());
                assert_eq!(read, Ok(headwater_protocol::admin::At::Position(at)), "{typed}");
            }
        }
    }
}
