//! Recognises the time stamps that frameworks set with every update. Pure.
//!
//! Their names and types differ, so the value decides: a stamp is about the time of the write that set it.

use std::ops::RangeInclusive;

use headwater_model::Ts;
use headwater_oplog::raw::{Element, kind};
use jiff::tz::Offset;

use super::arrays::Value;

/// The clock of an application differs from the server's, and a script may read it once for all its writes.
const TOLERANCE_SECONDS: i64 = 300;
/// Some applications store local time as if it were UTC. So many offsets are possible that each must fit more closely.
const LOCAL_TOLERANCE_SECONDS: i64 = 60;
/// The offsets of time zones, in quarters of an hour.
const ZONES: RangeInclusive<i64> = -48..=56;
/// The seconds of the years 2001 to 2106. A number falls into this range in at most one unit, such as milliseconds.
const PLAUSIBLE_SECONDS: RangeInclusive<i64> = 1_000_000_000..=u32::MAX as i64;

/// The numbers by which frameworks count the updates of a document. A plain `version` is often data.
const REVISIONS: [&[u8]; 3] = [b"__v", b"_version", b"lock_version"];

/// The time in which a write happened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub first: Ts,
    pub last: Ts,
}

impl Period {
    pub fn at(at: Ts) -> Period {
        Period { first: at, last: at }
    }

    /// Whether a value is a time of this period, in the time zone that is `zone` quarters of an hour ahead of UTC.
    fn has(self, value: Value<'_>, zone: i64) -> bool {
        let tolerance = match zone {
            0 => TOLERANCE_SECONDS,
            _ if is_number(value) => return false,
            _ => LOCAL_TOLERANCE_SECONDS,
        };
        let near = i64::from(self.first.seconds()) - tolerance..=i64::from(self.last.seconds()) + tolerance;
        seconds(value).is_some_and(|seconds| near.contains(&(seconds - zone * 900)))
    }
}

/// Whether each of these writes set the field `name` to its own time, or to a new revision. The writes are in order.
pub(super) fn are_stamps(name: &[u8], writes: &[(Value<'_>, Period)]) -> bool {
    // An entity tag is renewed together with the stamp, and any new value serves.
    if name == b"_etag" {
        return writes.iter().all(|(value, _)| value.0 == kind::STRING);
    }
    // Beanie writes a new UUID with every update.
    if name == b"revision_id" {
        return writes.iter().all(|(value, _)| value.0 == kind::BINARY);
    }
    if REVISIONS.contains(&name) {
        let numbers = writes
            .iter()
            .map(|&((kind, value), _)| Element { kind, name, value }.number());
        return numbers
            .collect::<Option<Vec<_>>>()
            .is_some_and(|numbers| numbers.is_sorted());
    }

    let fits = |zone| writes.iter().all(|(value, period)| period.has(*value, zone));
    writes.iter().all(|(value, _)| seconds(*value).is_some()) && (fits(0) || ZONES.into_iter().any(fits))
}

/// Whether a write lowered a value, which no stamp does. `expiresAt` is data, even if a mistake sets it to the present.
pub(super) fn is_set_back(name: &[u8], old: Value<'_>, new: Value<'_>) -> bool {
    if REVISIONS.contains(&name) {
        let [old, new] = [old, new].map(|(kind, value)| Element { kind, name, value }.number());
        return old > new;
    }

    seconds(old)
        .zip(seconds(new))
        .is_some_and(|(old, new)| old > new + TOLERANCE_SECONDS)
}

fn is_number(value: Value<'_>) -> bool {
    matches!(value.0, kind::INT32 | kind::INT64 | kind::DOUBLE)
}

/// The Unix time that a value can mean.
fn seconds((kind, value): Value<'_>) -> Option<i64> {
    let element = Element { kind, name: b"", value };
    match kind {
        kind::DATE => Some(i64::from_le_bytes(value.try_into().ok()?) / 1000),
        kind::TIMESTAMP => Some(Ts(element.timestamp()?).seconds().into()),
        kind::DOUBLE => seconds_from_number(f64::from_le_bytes(value.try_into().ok()?) as i64),
        kind::STRING => seconds_from_text(element.str()?),
        _ => seconds_from_number(element.number()?),
    }
}

fn seconds_from_number(number: i64) -> Option<i64> {
    let in_each_unit = [1, 1_000, 1_000_000, 1_000_000_000].map(|unit| number / unit);
    in_each_unit
        .into_iter()
        .find(|seconds| PLAUSIBLE_SECONDS.contains(seconds))
}

fn seconds_from_text(text: &str) -> Option<i64> {
    // A date without a time of day is no stamp.
    if !text.contains(':') {
        return None;
    }

    let without_zone = || Offset::UTC.to_timestamp(text.parse().ok()?).ok();
    let of_http = || Some(jiff::fmt::rfc2822::parse(text).ok()?.timestamp());
    let time = text
        .parse::<jiff::Timestamp>()
        .ok()
        .or_else(without_zone)
        .or_else(of_http)?;
    Some(time.as_second())
}
