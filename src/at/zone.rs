//! Dates, times of day and time zones, as people write them.
//!
//! A text that is not ISO 8601 is read word by word, in any order. Each word sets one of the [`Parts`]: `yesterday 3:25pm CET`
//! gives a day, a time, `pm` and a zone. A missing zone is the local one, and a missing date the latest that is not in the future.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{Disambiguation, Offset, TimeZone};
use jiff::{Timestamp, ToSpan, ZonedDateTime};

/// The parts of an instant, collected word by word.
#[derive(Default)]
struct Parts {
    day: Option<Day>,
    /// Monday is 0.
    weekday: Option<i8>,
    /// The month, if it was written as a word.
    month: Option<i8>,
    /// The day and the year beside such a month, in the order of the text.
    numbers: Vec<i16>,
    /// Whether any word names a month. Without one, a number alone is no part of a date.
    has_month: bool,
    time: Option<Time>,
    /// False for `am`, true for `pm`.
    is_pm: Option<bool>,
    zone: Option<TimeZone>,
}

/// A day, in the time zone of the instant.
#[derive(Clone, Copy)]
enum Day {
    Date(Date),
    /// So many days ago: 0 for today, 1 for yesterday.
    Ago(i8),
}

/// Parses an instant; `None` if the text does not begin with a date or a time.
pub(super) fn point_in_time(text: &str, now: &ZonedDateTime) -> Option<Result<Timestamp, String>> {
    // This program adds ", to its end" to the end of a second. Up to 0.4.0, it printed an instant in two zones with " = " between them.
    let text = text.trim_end_matches(", to its end");
    let text = text.rsplit_once(" = ").map_or(text, |(_, other)| other);
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Some(Ok(instant));
    }
    if let Ok(instant) = text.parse::<ZonedDateTime>() {
        // Without an offset, a time can mean two instants where the clocks were set back.
        let strict = DateTimeParser::new()
            .disambiguation(Disambiguation::Reject)
            .parse_zoned_datetime(text);
        return Some(strict.map_or_else(
            |_| unambiguous(instant.datetime(), instant.time_zone()),
            |instant| Ok(instant.timestamp()),
        ));
    }

    // `3 pm` is one word.
    let text = text
        .replace(" am", "am")
        .replace(" pm", "pm")
        .replace(" AM", "am")
        .replace(" PM", "pm");
    let words: Vec<&str> = text.split([' ', ',', '\t']).filter(|word| !word.is_empty()).collect();

    let mut parts = Parts {
        has_month: words.iter().any(|word| month(&word.to_lowercase()).is_some()),
        ..Parts::default()
    };
    let mut has_parts = false;
    for word in words {
        match parts.add_word(word, now) {
            Ok(true) => has_parts = true,
            // The first word belongs to no date, so the text is something else.
            Ok(false) if !has_parts => return None,
            Ok(false) => {
                return Some(Err(format!(
                    "{word:?} in {text:?} is not part of a time; write it as 2026-11-22 15:25"
                )));
            }
            Err(error) => return Some(Err(error)),
        }
    }
    has_parts.then(|| parts.into_timestamp(&text, now))
}

/// Stores a part of the instant; `Err` if it was given before. `Ok` is always `true`, so that `add_word` can return it.
fn set_once<T>(part: &mut Option<T>, value: T, word: &str) -> Result<bool, String> {
    match part.replace(value) {
        None => Ok(true),
        Some(_) => Err(format!(
            "{word:?} repeats an earlier part; write one time, such as '2026-11-22 15:25'"
        )),
    }
}

impl Parts {
    /// Parses a word; `false` if it is no part of a date, a time or a zone.
    fn add_word(&mut self, word: &str, now: &ZonedDateTime) -> Result<bool, String> {
        let lower = word.to_lowercase();
        if let Some(day) = day(&lower)? {
            return set_once(&mut self.day, day, word);
        }

        // ISO 8601 joins the date and the time with a `T`.
        if let Some((first, rest)) = lower.split_once('t')
            && let Ok(Some(day)) = day(first)
        {
            return set_once(&mut self.day, day, word).and_then(|_| self.add_word(rest, now));
        }
        if let Some((time, rest)) = time(&lower) {
            return match (set_once(&mut self.time, time, word)?, rest) {
                (_, "") => Ok(true),
                (_, rest) => self.add_word(rest, now),
            };
        }

        if let Some(month) = month(&lower) {
            return set_once(&mut self.month, month, word);
        }
        if matches!(&lower[..], "am" | "pm") {
            return set_once(&mut self.is_pm, lower == "pm", word);
        }
        if let Some(zone) = zone(word, now)? {
            return set_once(&mut self.zone, zone, word);
        }

        if let Some(digits) = lower.strip_suffix("am").or(lower.strip_suffix("pm")) {
            let hour = digits.parse::<i8>().ok().and_then(|hour| Time::new(hour, 0, 0, 0).ok());
            let Some(hour) = hour else { return Ok(false) };
            set_once(&mut self.is_pm, lower.ends_with("pm"), word)?;
            return set_once(&mut self.time, hour, word);
        }
        if self.has_month
            && let Ok(number) = lower.trim_end_matches('.').parse::<i16>()
        {
            self.numbers.push(number);
            return Ok(true);
        }

        match (0..)
            .zip(WEEKDAYS)
            .find(|(_, day)| lower.len() >= 3 && day.starts_with(&lower))
        {
            Some((weekday, _)) => set_once(&mut self.weekday, weekday, word),
            None => Ok(lower == "at"),
        }
    }

    fn into_timestamp(self, text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
        let zone = self.zone.clone().unwrap_or_else(|| now.time_zone().clone());
        let today = now.with_time_zone(zone.clone()).date();
        let date = self
            .date(today)
            .map_err(|error| format!("{text:?} {error}; write it as 2026-11-22"))?;

        let Some(time) = self.time else {
            let day = date.unwrap_or(today);
            return Err(format!("{text:?} is a whole day; add a time, such as '{day} 15:25'"));
        };
        let time = on_24_hour_clock(time, self.is_pm).ok_or_else(|| format!("{text:?} has no valid time of day"))?;

        match date {
            Some(date) => unambiguous(date.to_datetime(time), &zone),
            // Without a date, the last time that clocks showed this.
            None => match unambiguous(today.to_datetime(time), &zone) {
                Ok(instant) if instant <= now.timestamp() => Ok(instant),
                Ok(_) => unambiguous(today.saturating_sub(1.day()).to_datetime(time), &zone),
                error => error,
            },
        }
    }

    /// The date, if one was given.
    fn date(&self, today: Date) -> Result<Option<Date>, &'static str> {
        let date = match (self.day, self.month) {
            (Some(_), Some(_)) => return Err("has two dates"),
            (Some(Day::Date(date)), None) => Some(date),
            (Some(Day::Ago(days)), None) => Some(today.saturating_sub(i64::from(days).days())),
            (None, Some(month)) => Some(self.date_in_words(month, today).ok_or("has an incomplete date")?),
            (None, None) => None,
        };

        let Some(weekday) = self.weekday else { return Ok(date) };
        match date {
            Some(date) if date.weekday().to_monday_zero_offset() == weekday => Ok(Some(date)),
            Some(_) => Err("has a day of the week that does not match its date"),
            // The last such weekday, which may be today.
            None => {
                let ago = (today.weekday().to_monday_zero_offset() - weekday).rem_euclid(7);
                Ok(Some(today.saturating_sub(i64::from(ago).days())))
            }
        }
    }

    /// `18 Dec 2026`, `Dec 18`.
    fn date_in_words(&self, month: i8, today: Date) -> Option<Date> {
        let (day, year) = match self.numbers[..] {
            [day] => (day, None),
            [day, year] if year >= 1970 => (day, Some(year)),
            [year, day] if year >= 1970 => (day, Some(year)),
            _ => return None,
        };

        let day = i8::try_from(day).ok()?;
        match year {
            Some(year) => Date::new(year, month, day).ok(),
            None => {
                let this_year = Date::new(today.year(), month, day).ok()?;
                if this_year <= today {
                    Some(this_year)
                } else {
                    Date::new(today.year() - 1, month, day).ok()
                }
            }
        }
    }
}

const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

fn month(word: &str) -> Option<i8> {
    let word = word.trim_end_matches('.');
    let index = MONTHS
        .iter()
        .position(|month| word.len() >= 3 && month.starts_with(word))?;
    i8::try_from(index + 1).ok()
}

/// `today`, `2026-11-22`, `2026/11/22`, `22.11.2026`, `22/11/2026` where the day cannot be a month.
fn day(word: &str) -> Result<Option<Day>, String> {
    match word {
        "today" => return Ok(Some(Day::Ago(0))),
        "yesterday" => return Ok(Some(Day::Ago(1))),
        _ => {}
    }

    let Some(separator) = ['-', '/', '.']
        .into_iter()
        .find(|separator| word.matches(*separator).count() == 2)
    else {
        return Ok(None);
    };
    let numbers: Option<Vec<i16>> = word.split(separator).map(|part| part.parse().ok()).collect();
    let Some([first, second, third]) = numbers
        .as_deref()
        .and_then(|numbers| <[i16; 3]>::try_from(numbers).ok())
    else {
        return Ok(None);
    };

    let date_of =
        |year: i16, month: i16, day: i16| Date::new(year, i8::try_from(month).ok()?, i8::try_from(day).ok()?).ok();
    let no_such_day = || format!("there is no day {word:?}; write it as 2026-11-22");
    // The year has four digits. If it comes last, dots or a number above 12 decide which of the others is the day.
    let (year, month, day) = match (first, second, third) {
        (1000.., ..) => (first, second, third),
        (_, _, ..1000) => return Ok(None),
        _ if separator == '.' || first > 12 => (third, second, first),
        _ if second > 12 || first == second => (third, first, second),
        _ => {
            let readings = [date_of(third, second, first), date_of(third, first, second)];
            let [Some(one), Some(other)] = readings else {
                return Err(no_such_day());
            };
            return Err(format!("{word:?} may be {one} or {other}: write one of these"));
        }
    };
    date_of(year, month, day)
        .map(|date| Some(Day::Date(date)))
        .ok_or_else(no_such_day)
}

/// The time of day at the beginning of a word, and the rest: a zone, or `pm`.
fn time(word: &str) -> Option<(Time, &str)> {
    let end = word
        .find(|c: char| !c.is_ascii_digit() && !matches!(c, ':' | '.'))
        .unwrap_or(word.len());
    let (digits, rest) = word.split_at(end);
    let (clock, fraction) = digits.split_once('.').unwrap_or((digits, "0"));
    let parts: Vec<i8> = clock.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let (hour, minute, second) = match parts[..] {
        [hour, minute] if !digits.contains('.') => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };

    let nanoseconds = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    // A leap second counts as the last second of its minute.
    let second = if second == 60 { 59 } else { second };
    Some((Time::new(hour, minute, second, nanoseconds).ok()?, rest))
}

/// The time of day that `3:25 pm` means; `None` for an impossible one, such as `15:25 pm`.
fn on_24_hour_clock(time: Time, is_pm: Option<bool>) -> Option<Time> {
    let hour = match (is_pm, time.hour()) {
        (None, hour) => hour,
        (Some(_), 0 | 13..) => return None,
        (Some(true), hour) => hour % 12 + 12,
        (Some(false), hour) => hour % 12,
    };
    time.with().hour(hour).build().ok()
}

/// Abbreviations that have one offset everywhere.
const ABBREVIATIONS: [(&str, i8); 18] = [
    ("Z", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("JST", 9),
    ("KST", 9),
    ("EST", -5),
    ("EDT", -4),
    ("CDT", -5),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];
/// Abbreviations of several time zones, with unambiguous names to suggest.
const AMBIGUOUS_ABBREVIATIONS: [(&str, &str); 4] = [
    ("CST", "America/Chicago or Asia/Shanghai"),
    ("IST", "Asia/Kolkata, Europe/Dublin or Asia/Jerusalem"),
    ("BST", "Europe/London or Asia/Dhaka"),
    ("MST", "America/Denver or Asia/Kuala_Lumpur"),
];

fn zone(word: &str, now: &ZonedDateTime) -> Result<Option<TimeZone>, String> {
    let upper = word.to_uppercase();
    if let Some((_, hours)) = ABBREVIATIONS.iter().find(|(name, _)| *name == upper) {
        return Ok(Some(TimeZone::fixed(Offset::constant(*hours))));
    }
    if now.strftime("%Z").to_string() == upper {
        // The abbreviation has an offset of its own, so the present one holds even for a date in the other half of the year.
        return Ok(Some(TimeZone::fixed(now.offset())));
    }
    if let Some((_, names)) = AMBIGUOUS_ABBREVIATIONS.iter().find(|(name, _)| *name == upper) {
        return Err(format!(
            "{word} is an ambiguous time zone: write {names}, or an offset such as +01:00"
        ));
    }

    if let Some(offset) = upper
        .strip_prefix("UTC")
        .or(upper.strip_prefix("GMT"))
        .unwrap_or(&upper)
        .strip_prefix(['+', '-'])
    {
        if !offset.bytes().all(|b| b.is_ascii_digit() || b == b':') {
            return Ok(None);
        }

        let (hours, minutes) = match offset.split_once(':') {
            None if offset.len() == 4 => offset.split_at(2),
            parts => parts.unwrap_or((offset, "00")),
        };
        if !matches!(hours.len(), 1 | 2) || minutes.len() != 2 {
            return Ok(None);
        }
        let (Ok(hours), Ok(minutes @ ..60)) = (hours.parse::<i32>(), minutes.parse::<i32>()) else {
            return Ok(None);
        };

        let seconds = (hours * 60 + minutes) * 60;
        let seconds = if upper.contains('-') { -seconds } else { seconds };
        return Ok(Offset::from_seconds(seconds).ok().map(TimeZone::fixed));
    }

    let name = word.trim_matches(['[', ']', '(', ')']);
    if name.contains('/') {
        TimeZone::get(name)
            .map(Some)
            .map_err(|_| format!("there is no time zone {name:?}"))
    } else {
        Ok(None)
    }
}

/// The instant at which clocks showed this. In spring an hour is skipped, in autumn one comes twice.
fn unambiguous(shown: DateTime, zone: &TimeZone) -> Result<Timestamp, String> {
    let instant = zone.to_ambiguous_zoned_datetime(shown);
    if let Ok(instant) = instant.clone().unambiguous() {
        return Ok(instant.timestamp());
    }

    match (instant.clone().earlier(), instant.later()) {
        (Ok(earlier), Ok(later)) if earlier.datetime() == later.datetime() => Err(format!(
            "{shown} occurred twice that day: write {} or {}",
            earlier.timestamp(),
            later.timestamp()
        )),
        _ => Err(format!(
            "{shown} does not exist: daylight saving time skipped that hour"
        )),
    }
}
