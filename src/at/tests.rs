use headwater_protocol::admin::Position;
use jiff::tz::TimeZone;

use super::*;

/// Half past eleven in the morning of a Sunday in Berlin.
fn now() -> ZonedDateTime {
    let berlin = TimeZone::get("Europe/Berlin").unwrap();
    let instant: jiff::Timestamp = "2026-11-22T10:33:11.500Z".parse().unwrap();
    instant.to_zoned_datetime(berlin)
}

fn at(instant: &str) -> At {
    At::WallClock(instant.parse::<jiff::Timestamp>().unwrap().as_millisecond())
}

#[test]
fn times_are_understood_as_people_write_them() {
    for (text, instant) in [
        ("2026-11-22T10:33:11.5Z", "2026-11-22T10:33:11.5Z"),
        ("2026-11-22T11:33:11.5+01:00", "2026-11-22T10:33:11.5Z"),
        ("2026-11-22 10:33:11.5Z", "2026-11-22T10:33:11.5Z"),
        ("2026-11-22T09:33:11", "2026-11-22T08:33:11Z"),
        ("2026-11-20 15:20", "2026-11-20T14:20:00Z"),
        ("2026-11-20, 15:20", "2026-11-20T14:20:00Z"),
        ("2026-11-20T15:20", "2026-11-20T14:20:00Z"),
        ("2026/11/20 15:20", "2026-11-20T14:20:00Z"),
        ("20.11.2026 15:20", "2026-11-20T14:20:00Z"),
        ("20/11/2026 15:20", "2026-11-20T14:20:00Z"),
        ("11/20/2026 3:20 pm", "2026-11-20T14:20:00Z"),
        ("2026-11-20 15:20 UTC", "2026-11-20T15:20:00Z"),
        ("2026-11-20 15:20 CET", "2026-11-20T14:20:00Z"),
        ("2026-11-20 15:20 +0100", "2026-11-20T14:20:00Z"),
        ("2026-11-20 15:20 UTC+1", "2026-11-20T14:20:00Z"),
        ("2026-11-20 15:20 America/New_York", "2026-11-20T20:20:00Z"),
        ("2026-11-20 15:20:05 -05:30", "2026-11-20T20:50:05Z"),
        ("2026-07-20 15:20", "2026-07-20T13:20:00Z"),
        ("Fri Nov 20 15:20:00 CET 2026", "2026-11-20T14:20:00Z"),
        ("Nov 20 15:20:00", "2026-11-20T14:20:00Z"),
        ("20 December 15:20", "2025-12-20T14:20:00Z"),
        ("yesterday 15:00", "2026-11-21T14:00:00Z"),
        ("15:25 yesterday", "2026-11-21T14:25:00Z"),
        ("friday 15:00", "2026-11-20T14:00:00Z"),
        ("sunday 9:00", "2026-11-22T08:00:00Z"),
        ("today 00:30 Asia/Tokyo", "2026-11-21T15:30:00Z"),
        (r#"ISODate("2026-11-22T10:33:11Z")"#, "2026-11-22T10:33:11Z"),
        (r#"{"$date":"2026-11-22T10:33:11Z"}"#, "2026-11-22T10:33:11Z"),
        (r#"ISODate("2026-11-22T10:33:11")"#, "2026-11-22T10:33:11Z"),
        (r#"{"$date":"2026-11-22T10:33:11"}"#, "2026-11-22T10:33:11Z"),
        ("2026-11-20 15:20 America/Chicago", "2026-11-20T21:20:00Z"),
        ("2026-10-25T02:30+01:00[Europe/Berlin]", "2026-10-25T01:30:00Z"),
        ("today at 9:15", "2026-11-22T08:15:00Z"),
        ("9:15", "2026-11-22T08:15:00Z"),
        ("15:25", "2026-11-21T14:25:00Z"),
        ("'15:25'", "2026-11-21T14:25:00Z"),
        ("15:25:30", "2026-11-21T14:25:30Z"),
        ("15:25:60", "2026-11-21T14:25:59Z"),
        ("15:25 +5:30", "2026-11-22T09:55:00Z"),
        ("3:25pm", "2026-11-21T14:25:00Z"),
        ("3pm", "2026-11-21T14:00:00Z"),
        ("12 am", "2026-11-21T23:00:00Z"),
        ("09:15Z", "2026-11-22T09:15:00Z"),
        ("-15m", "2026-11-22T10:18:11.5Z"),
        ("-1h30m", "2026-11-22T09:03:11.5Z"),
        ("-2d", "2026-11-20T10:33:11.5Z"),
        ("-2min", "2026-11-22T10:31:11.5Z"),
        ("-0.5h", "2026-11-22T10:03:11.5Z"),
        ("-0s", "2026-11-22T10:33:11.5Z"),
        ("2 hours ago", "2026-11-22T08:33:11.5Z"),
        ("2m ago", "2026-11-22T10:31:11.5Z"),
        ("an hour and 30 minutes ago", "2026-11-22T09:03:11.5Z"),
        ("2026-11-22T10:33:11Z, to its end", "2026-11-22T10:33:11Z"),
        ("2026-11-22 11:33:11 CET = 2026-11-22T10:33:11Z", "2026-11-22T10:33:11Z"),
    ] {
        assert_eq!(parse(text, &now()), Ok(at(instant)), "{text}");
    }
}

#[test]
fn the_present_abbreviation_of_a_place_means_its_present_offset() {
    let santiago = now().with_time_zone(TimeZone::get("America/Santiago").unwrap());
    // Clocks show -03 there in November, and -04 in July.
    assert_eq!(parse("2026-07-20 15:20 -03", &santiago), Ok(at("2026-07-20T18:20:00Z")));
    assert_eq!(parse("2026-07-20 15:20", &santiago), Ok(at("2026-07-20T19:20:00Z")));
}

#[test]
fn what_is_copied_from_output_is_understood() {
    let position = At::Position(Position {
        t: 1_795_343_591,
        i: 42,
    });
    for text in [
        "1795343591,42",
        "1795343591:42",
        "(1795343591,42)",
        "2026-11-22T10:33:11Z,42",
        "2026-11-22 10:33:11 UTC,42",
        "2026-11-22 07:03:11 -03:30,42",
        "2026-11-22T10:33:11Z (1795343591,42)",
        "Timestamp({ t: 1795343591, i: 42 })",
        "Timestamp(1795343591, 42)",
        r#"{"$timestamp":{"t":1795343591,"i":42}}"#,
        r#"{"$timestamp":{"i":42,"t":1795343591}}"#,
        r#"{"t":1795343591,"i":42}"#,
    ] {
        assert_eq!(parse(text, &now()), Ok(position.clone()), "{text}");
    }
    for (text, id) in [
        ("snapshot:snap-7f3", "snap-7f3"),
        ("snapshot:db3e", "db3e"),
        ("20261218T152332Z-db3e", "20261218T152332Z-db3e"),
        ("db3e", "db3e"),
    ] {
        assert_eq!(
            parse(text, &now()),
            Ok(At::Snapshot(SnapshotId::new(id).unwrap())),
            "{text}"
        );
    }
    for text in ["latest", "LATEST", "now"] {
        assert_eq!(parse(text, &now()), Ok(At::Latest));
    }
}

#[test]
fn what_could_mean_two_instants_is_refused_with_both() {
    for (text, readings) in [
        ("3/4/2026 15:00", &["2026-04-03", "2026-03-04"][..]),
        ("2026-10-25 02:30", &["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"]),
        (
            "2026-10-25T02:30[Europe/Berlin]",
            &["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"],
        ),
        ("2026-03-29 02:30", &["daylight saving time skipped"]),
        ("2026-11-20 15:20 CST", &["America/Chicago", "Asia/Shanghai"]),
        ("yesterday", &["whole day", "2026-11-21 15:25"]),
        ("2026-11-20", &["whole day", "2026-11-20 15:25"]),
    ] {
        let error = parse(text, &now()).unwrap_err();
        assert!(
            readings.iter().all(|reading| error.contains(reading)),
            "{text}: {error}"
        );
    }
}

#[test]
fn what_is_no_instant_is_refused_with_the_forms_there_are() {
    for wrong in [
        "",
        "soon",
        "-",
        "-15",
        "15m",
        "1525",
        "25:00",
        "15:25:61",
        "15:25 +01:60",
        "15:25 +1:5",
        "15:25 +0:1:0:0",
        "snapshot:",
        "snapshot:a/b",
        "1795343591",
        "-9999999w",
        "2026-13-01T00:00:00Z",
        "2026-11-31 15:00",
        "2026-11-20 15:00 Europe/Atlantis",
        "2026-11-20 15:00 or so",
        "13:00 pm",
        "0:30 am",
        "18 Nov 25 10:00",
        "2026-11-20 10:00 12:00",
        "Thu Nov 20 15:20",
        "2026-11-22 15:20 UTC+5½",
    ] {
        let error = parse(wrong, &now()).unwrap_err();
        assert!(!error.is_empty(), "{wrong:?}");
    }
    assert!(parse("1525", &now()).unwrap_err().contains("15:25"));
    assert!(parse("soon", &now()).unwrap_err().contains("15:25"));
}
