//! Durations and byte counts as people write them: `6h`, `1h30m`, `200ms`, `96MiB`.

/// A text that is not a valid quantity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    /// Not a duration.
    #[error("{0:?} is not a duration; write numbers with units ms, s, m, h, d or w, for example 6h or 1h30m")]
    Duration(String),
    /// Not a byte count.
    #[error("{0:?} is not a byte count; write a number with a unit such as MiB or MB, for example 96MiB")]
    Bytes(String),
}

const TIME_UNITS: [(&str, u64); 6] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];
const BYTE_UNITS: [(&str, u64); 8] = [
    ("", 1),
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
];

fn unit(units: &[(&str, u64)], name: &str) -> Option<u64> {
    units
        .iter()
        .find(|(n, _)| n.eq_ignore_ascii_case(name))
        .map(|(_, size)| *size)
}

/// Parses a duration into milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, InvalidQuantity> {
    sum_of_parts(text.trim()).ok_or_else(|| InvalidQuantity::Duration(text.to_owned()))
}

/// Adds up parts such as `1h` and `30m`. Each unit must be smaller than the one before, and there must be at least one.
fn sum_of_parts(mut rest: &str) -> Option<u64> {
    let mut sum = 0_u64;
    let mut previous_unit_ms = u64::MAX;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let (number, tail) = rest.split_at(digits);
        let tail = tail.trim_start();
        let letters = tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len());
        let (name, tail) = tail.split_at(letters);

        let size = unit(&TIME_UNITS, name).filter(|size| *size < previous_unit_ms)?;
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(size)?)?;
        previous_unit_ms = size;
        rest = tail.trim_start();
    }
    (previous_unit_ms != u64::MAX).then_some(sum)
}

/// Parses a byte count.
pub fn bytes(text: &str) -> Result<u64, InvalidQuantity> {
    let trimmed = text.trim();
    let digits = trimmed.find(|c: char| !c.is_ascii_digit()).unwrap_or(trimmed.len());
    let (number, name) = trimmed.split_at(digits);
    number
        .parse::<u64>()
        .ok()
        .and_then(|n| n.checked_mul(unit(&BYTE_UNITS, name.trim())?))
        .ok_or_else(|| InvalidQuantity::Bytes(text.to_owned()))
}

/// Writes milliseconds in the format that [`milliseconds`] reads.
pub fn duration_text(mut ms: u64) -> String {
    if ms == 0 {
        return "0s".to_owned();
    }

    let mut out = String::new();
    for (name, size) in TIME_UNITS.iter().rev().filter(|(name, _)| *name != "w") {
        if ms >= *size {
            out.push_str(&format!("{}{name}", ms / size));
            ms %= size;
        }
    }
    out
}

/// Parses a number of units, or a time such as `2d`.
fn units(text: &str, unit: &str, unit_ms: u64) -> Result<u32, String> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }

    let ms = milliseconds(text).map_err(|error| error.to_string())?;
    match u32::try_from(ms / unit_ms) {
        Ok(count) if ms % unit_ms == 0 => Ok(count),
        _ => Err(format!("{text} is not a whole number of {unit}")),
    }
}

/// Parses a whole number of hours.
pub fn hours(text: &str) -> Result<u32, String> {
    units(text, "hours", 3_600_000)
}

/// Parses a whole number of days.
pub fn days(text: &str) -> Result<u32, String> {
    units(text, "days", 86_400_000)
}

/// Parses a whole number of weeks.
pub fn weeks(text: &str) -> Result<u32, String> {
    units(text, "weeks", 7 * 86_400_000)
}

/// Parses a number of months. A month has no fixed length, so other times cannot have this unit.
pub fn months(text: &str) -> Result<u32, String> {
    let count = text.trim().strip_suffix("mo").unwrap_or(text).trim().parse();
    count.map_err(|_| format!("{text:?} is not a number of months, such as 13 or 13mo"))
}

/// Parses a number of years.
pub fn years(text: &str) -> Result<u32, String> {
    let count = text.trim().strip_suffix('y').unwrap_or(text).trim().parse();
    count.map_err(|_| format!("{text:?} is not a number of years, such as 7 or 7y"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        for (text, ms) in [
            ("6h", 21_600_000),
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("200ms", 200),
            ("0s", 0),
            ("2d", 172_800_000),
            ("1w", 604_800_000),
            (" 5M ", 300_000),
            ("6 H", 21_600_000),
        ] {
            assert_eq!(milliseconds(text), Ok(ms), "{text}");
        }
        for wrong in [
            "",
            "6",
            "h",
            "-6h",
            "6y",
            "1m1h",
            "1h1h",
            "6h!",
            "99999999999999999999h",
            "999999999999999w",
        ] {
            assert!(milliseconds(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn byte_counts_are_read_as_people_write_them() {
        for (text, count) in [
            ("1024", 1024),
            ("96MiB", 96 << 20),
            ("4 mib", 4 << 20),
            ("1GiB", 1 << 30),
            ("7B", 7),
            ("50MB", 50_000_000),
            ("2 gb", 2_000_000_000),
        ] {
            assert_eq!(bytes(text), Ok(count), "{text}");
        }
        for wrong in ["", "MiB", "96M", "-1", "1.5MiB", "99999999999GiB"] {
            assert!(bytes(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_duration_reads_back_what_it_writes() {
        for ms in [0, 1, 200, 1_000, 5_400_000, 21_600_000, 90_061_001, 1_209_600_000] {
            assert_eq!(milliseconds(&duration_text(ms)), Ok(ms));
        }
        assert_eq!(duration_text(5_400_000), "1h30m");
    }
}
