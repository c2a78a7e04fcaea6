//! Formatted amounts, for tables of the command line and messages of the daemon.

/// A number of bytes in a suitable unit.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if count < 1024 {
        return format!("{count} B");
    }

    let mut value = count as f64;
    let mut shown = "B";
    for unit in UNITS {
        value /= 1024.0;
        shown = unit;
        // Rounding must not show 1024.0 of a unit.
        if value < 1023.95 {
            break;
        }
    }
    format!("{value:.1} {shown}")
}

/// A number of seconds in a suitable unit.
pub fn seconds(count: u64) -> String {
    match count {
        0..120 => format!("{count} s"),
        120..7200 => format!("{} min", count / 60),
        7200..172_800 => format!("{} h", count / 3600),
        _ => format!("{} d", count / 86_400),
    }
}

/// The first of `count` names, and how many are left out.
pub fn some_of(names: impl IntoIterator<Item = impl ToString>, count: usize) -> String {
    let named = names.into_iter().take(crate::limits::COLLECTIONS_NAMED);
    let named = Vec::from_iter(named.map(|name| name.to_string()));
    match count.saturating_sub(named.len()) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_shown_in_units_of_their_size() {
        for (count, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_048_575, "1.0 MiB"),
            (3 << 20, "3.0 MiB"),
            (u64::MAX, "16384.0 PiB"),
        ] {
            assert_eq!(bytes(count), text);
        }
        for (count, text) in [(1, "1 s"), (150, "2 min"), (7200, "2 h"), (200_000, "2 d")] {
            assert_eq!(seconds(count), text);
        }
    }
}
