//! Operators for dates.

use headwater_oplog::raw::kind;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan, ZonedDateTime};

use crate::error::{ON_A_SERVER, Result, invalid, quoted, unsupported};
use crate::owned::Value;
use crate::{Context, QueryError};

pub const ISO_FORMAT: &str = "%Y-%m-%dT%H:%M:%S.%LZ";

/// The time in a date, a timestamp or an ObjectId.
pub fn milliseconds(date: &Value) -> Result<i64> {
    let seconds = match date.kind {
        kind::OBJECT_ID => date
            .bytes
            .first_chunk()
            .map(|bytes| i64::from(i32::from_be_bytes(*bytes))),
        _ => date.element().timestamp().map(|timestamp| (timestamp >> 32) as i64),
    };
    date.as_date()
        .or(seconds.map(|seconds| seconds * 1000))
        .ok_or_else(|| date.type_error("a date"))
}

fn out_of_range(_: jiff::Error) -> QueryError {
    unsupported("a date beyond the year 9999", ON_A_SERVER)
}

/// A date in a time zone, or in UTC if that is missing.
pub fn in_time_zone(date: &Value, zone: &Value) -> Result<ZonedDateTime> {
    let zone = if zone.is_missing() {
        TimeZone::UTC
    } else {
        time_zone(zone.text()?)?
    };
    let timestamp = Timestamp::from_millisecond(milliseconds(date)?).map_err(out_of_range)?;
    Ok(timestamp.to_zoned_datetime(zone))
}

/// Parses an offset such as `+01`, `-0130` or `+01:30`.
fn fixed_offset(text: &str) -> Option<Offset> {
    let digits = text.strip_prefix(['+', '-'])?.replacen(':', "", 1);
    let number = i32::from(digits.parse::<u16>().ok()?);
    let minutes = match digits.len() {
        2 => number * 60,
        4 => number / 100 * 60 + number % 100,
        _ => return None,
    };

    let sign = if text.starts_with('-') { -1 } else { 1 };
    Offset::from_seconds(sign * minutes * 60).ok()
}

fn time_zone(name: &str) -> Result<TimeZone> {
    // The library ignores the case of a name, and the server does not.
    let named = || TimeZone::get(name).ok().filter(|zone| zone.iana_name() == Some(name));
    let zone = fixed_offset(name).map(TimeZone::fixed).or_else(named);
    zone.ok_or_else(|| {
        invalid(format!(
            "{} is not a time zone such as \"Europe/Berlin\" or \"+01:00\"",
            quoted(name)
        ))
    })
}

/// Whether the result is null because of an argument. The first one is the date; the others are options, which may be missing.
fn has_null(arguments: &[Value]) -> bool {
    arguments[0].is_nullish() || arguments.iter().any(|value| value.kind == kind::NULL)
}

/// An operator such as `$year`, whose arguments are a date and an optional time zone.
pub fn part(arguments: &[Value], part: fn(&ZonedDateTime) -> i16) -> Result<Value> {
    if has_null(arguments) {
        return Ok(Value::null());
    }

    let time = in_time_zone(&arguments[0], arguments.get(1).unwrap_or(&Value::missing()))?;
    Ok(i32::from(part(&time)).into())
}

/// `$dateToString`.
pub fn to_string(arguments: &[Value], context: &Context) -> Result<Value> {
    match arguments {
        [date, zone, _, on_null] if date.is_nullish() && !on_null.is_missing() => {
            // An invalid time zone is an error even without a date.
            if !zone.is_nullish() {
                time_zone(zone.text()?)?;
            }
            on_null.field("value")
        }
        [date, zone, format, _] if !has_null(arguments) => {
            let time = in_time_zone(date, zone)?;
            let format = if format.is_missing() {
                default_format(zone, context)?
            } else {
                format.text()?
            };
            format_date(&time, format)
        }
        _ => Ok(Value::null()),
    }
}

/// From MongoDB 8.0 on, the default format ends in Z only for "UTC" or an offset of zero, and not for aliases such as GMT.
fn default_format(zone: &Value, context: &Context) -> Result<&'static str> {
    let is_utc =
        zone.is_missing() || zone.text()? == "UTC" || zone.text()?.chars().all(|character| "+-0:".contains(character));
    Ok(if is_utc || !context.is_version_at_least(8, 0) {
        ISO_FORMAT
    } else {
        ISO_FORMAT.trim_end_matches('Z')
    })
}

pub fn format_date(time: &ZonedDateTime, format: &str) -> Result<Value> {
    let mut text = String::new();
    let mut characters = format.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            text.push(character);
            continue;
        }
        text += &match characters.next() {
            Some('Y' | 'G') if time.year() < 0 => return Err(invalid("the year is negative")),
            Some('b' | 'B') => return Err(unsupported("the name of a month in a format", "use %m")),
            Some('L') => format!("{:03}", time.millisecond()),
            Some('w') => time.weekday().to_sunday_one_offset().to_string(),
            Some('Z') => (time.offset().seconds() / 60).to_string(),
            Some(specifier) if "YmdHMSjuUVGz%".contains(specifier) => {
                time.strftime(&format!("%{specifier}")).to_string()
            }
            _ => {
                return Err(invalid(format!(
                    "the format {} has an unknown specifier",
                    quoted(format)
                )));
            }
        };
    }
    Ok(text.as_str().into())
}

/// `$dateTrunc`.
pub fn truncate(arguments: &[Value]) -> Result<Value> {
    let [date, unit, zone, bin_size, start_of_week] = arguments else {
        return Ok(Value::null());
    };
    // The last argument, `startOfWeek`, is ignored for all other units, even if it is null.
    let used = if unit.text() == Ok("week") {
        arguments
    } else {
        &arguments[..4]
    };
    if has_null(used) {
        return Ok(Value::null());
    }

    let time = in_time_zone(date, zone)?;
    let unit = unit.text()?;
    let bin_size = if bin_size.is_missing() {
        1
    } else {
        bin_size.small_integer()?
    };

    if bin_size >= 1
        && let Some(unit_ms) = fixed_length_ms(unit)
    {
        // The server counts bins from this day.
        let origin_ms = start_of_day_ms(jiff::civil::date(2000, 1, 1), time.time_zone())?;
        let date_ms = milliseconds(date)?;
        return Ok(Value::date(
            date_ms - (date_ms - origin_ms).rem_euclid(unit_ms * bin_size),
        ));
    }
    if bin_size != 1 {
        return Err(unsupported(
            "this binSize of $dateTrunc",
            "give a positive number of hours",
        ));
    }

    let day = time.date();
    let first_day_of_bin = match unit {
        "day" => day,
        "week" => {
            let days_into_week = (day.weekday().to_sunday_zero_offset() - weekday(start_of_week)?).rem_euclid(7);
            day.saturating_sub(days_into_week.days())
        }
        "month" => day.first_of_month(),
        "quarter" => day.first_of_month().saturating_sub(((day.month() - 1) % 3).months()),
        "year" => day.first_of_year(),
        _ => return Err(invalid(format!("{} is not a unit of time", quoted(unit)))),
    };
    start_of_day_ms(first_day_of_bin, time.time_zone()).map(Value::date)
}

/// The length of a unit that does not depend on the calendar.
fn fixed_length_ms(unit: &str) -> Option<i64> {
    match unit {
        "millisecond" => Some(1),
        "second" => Some(1000),
        "minute" => Some(60_000),
        "hour" => Some(3_600_000),
        _ => None,
    }
}

fn start_of_day_ms(day: jiff::civil::Date, zone: &TimeZone) -> Result<i64> {
    let start = day.to_zoned_datetime(zone.clone()).map_err(out_of_range)?;
    Ok(start.timestamp().as_millisecond())
}

/// The number of a day of the week. Sunday is 0, and the default.
fn weekday(name: &Value) -> Result<i8> {
    let name = if name.is_missing() { "sun" } else { name.text()? }.to_ascii_lowercase();
    let days = [
        "sunday",
        "monday",
        "tuesday",
        "wednesday",
        "thursday",
        "friday",
        "saturday",
    ];
    let found = days.iter().position(|day| name == *day || name == day[..3]);
    found
        .map(|day| day as i8)
        .ok_or_else(|| invalid(format!("{} is not a day of the week", quoted(name))))
}
