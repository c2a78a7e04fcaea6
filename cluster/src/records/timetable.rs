//! When scheduled snapshots are due.
//!
//! A timetable is a grid of instants: an anchor and an interval. The user names a reference time of the day; a change
//! of it never brings the next snapshot forward if that is due within a day. That is the rule of Ops Manager, whose
//! four examples are tests here: <https://www.mongodb.com/docs/ops-manager/current/core/backup-preparations/>.
//!
//! With a time zone that has a name, snapshots keep their times of day when the clocks there change:
//!
//! | interval | over a change of the clocks |
//! |---|---|
//! | whole days, or a part of a day longer than an hour | the local time stays: 02:00 is 02:00 in summer and winter |
//! | any other | the time between two snapshots stays. Hourly ones keep their minute, and 7 hours have no time of day |
//!
//! A local time that the clocks skip is moved by as much as they go forward: 02:30 is 03:30 on that day. Of a local
//! time that comes twice, the first one counts.
//!
//! **Time zones are looked up only to find the next snapshot, and never by `apply`**: governments change them, so that
//! two daemons may know different rules, but all daemons must compute the same control state.

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::{Offset, TimeZone};
use serde::{Deserialize, Serialize};

/// The least interval between snapshots.
pub const INTERVAL_MIN_S: u64 = 60;
/// The greatest: a year.
pub const INTERVAL_MAX_S: u64 = 366 * 86_400;
/// The default: six hours, as in the first versions of Ops Manager.
pub const INTERVAL_DEFAULT_S: u64 = 6 * 3600;

const DAY_MS: i64 = 86_400_000;
const DAY_S: u64 = 86_400;
/// A change postpones the next snapshot by at most a day beyond the interval. The second day is for clocks that differ.
const POSTPONED_MAX_MS: i64 = 2 * DAY_MS;
/// Clocks change by an hour at most, so two snapshots that are further apart than this never swap places.
const CLOCK_CHANGE_S: u64 = 3600;
/// The longest name of a time zone in the IANA database has 32 characters; this is twice as much.
const ZONE_NAME_MAX: usize = 64;

/// A time of the day in a time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceTime {
    /// Minutes after midnight, below 1440.
    pub minute: u16,
    /// Minutes east of UTC, from −1439 to 1439. For a named zone: the offset at the time when the reference time was
    /// set.
    pub offset_minutes: i16,
    /// The name of the zone in the IANA database, such as `Europe/Berlin`; `None` for one whose offset never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// The grid of instants at which snapshots are due. Keep the order of the fields: format 1 needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timetable {
    /// Seconds between two instants, from [`INTERVAL_MIN_S`] to [`INTERVAL_MAX_S`].
    pub interval_s: u64,
    /// The reference time from which the grid was computed, to show it to users.
    pub reference: ReferenceTime,
    /// One instant of the grid, and the first that is due; milliseconds since 1970. It is computed with the offset in
    /// `reference`, also for a named zone.
    pub anchor_ms: i64,
}

/// Settings from which no timetable can be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimetableError {
    /// Too short or too long.
    #[error("the snapshot interval must be {INTERVAL_MIN_S} to {INTERVAL_MAX_S} seconds, not {0}")]
    Interval(u64),
    /// The time of day or the time zone is not valid.
    #[error(
        "the reference time must be a time of day, 00:00 to 23:59, in a time zone such as Europe/Berlin or between \
         -23:59 and +23:59"
    )]
    Reference,
}

/// Checks the seconds between two snapshots.
pub(crate) fn check_interval(seconds: u64) -> Result<(), TimetableError> {
    if (INTERVAL_MIN_S..=INTERVAL_MAX_S).contains(&seconds) {
        Ok(())
    } else {
        Err(TimetableError::Interval(seconds))
    }
}

impl Timetable {
    /// The timetable that holds after a change at `now_ms`; `old` is the one before, if there was one.
    ///
    /// Let N be the next snapshot of the old timetable and R the reference time on the day of the change. The first
    /// snapshot is due at the least R + k × interval, k ≥ 0, that is not before N.
    pub fn changed(
        old: Option<&Timetable>,
        interval_s: u64,
        reference: ReferenceTime,
        now_ms: i64,
    ) -> Result<Timetable, TimetableError> {
        let grid = Timetable::from_reference(interval_s, reference, now_ms)?;
        Ok(grid.starting_at_or_after(old.map_or(now_ms, |old| old.next_on_grid(now_ms))))
    }

    /// The timetable after a change, from feature level 2 on. A new interval holds at once, so that a mistyped one can
    /// be corrected: the first snapshot is due at the next instant of its grid. The rule of [`Timetable::changed`]
    /// holds only if the interval stays the same, and only for a day: a snapshot that is due later may come earlier.
    pub fn corrected(
        old: &Timetable,
        interval_s: u64,
        reference: ReferenceTime,
        now_ms: i64,
    ) -> Result<Timetable, TimetableError> {
        let grid = Timetable::from_reference(interval_s, reference, now_ms)?;
        if old.interval_s == interval_s {
            let next = old.with_clocks_of(&grid.reference).next_on_grid(now_ms);
            return Ok(grid.starting_at_or_after(next.min(now_ms.saturating_add(DAY_MS))));
        }

        // The grid also extends to before the reference time.
        let into_interval_ms = (now_ms - grid.anchor_ms).rem_euclid(grid.interval_ms());
        let anchor_ms = now_ms.saturating_add(grid.interval_ms() - into_interval_ms);
        Ok(Timetable { anchor_ms, ..grid })
    }

    /// The grid that begins at the reference time on the day of `now_ms`.
    fn from_reference(interval_s: u64, reference: ReferenceTime, now_ms: i64) -> Result<Timetable, TimetableError> {
        check_interval(interval_s)?;
        Ok(Timetable {
            interval_s,
            anchor_ms: reference.on_day_of(now_ms)?,
            reference,
        })
    }

    /// The same local times, if the clocks of the zone have changed since the reference time was set; `reference` has
    /// their present offset.
    fn with_clocks_of(&self, reference: &ReferenceTime) -> Timetable {
        let mut grid = self.clone();
        if grid.reference.zone.is_some() && grid.reference.zone == reference.zone {
            let changed = i64::from(reference.offset_minutes) - i64::from(grid.reference.offset_minutes);
            grid.anchor_ms = grid.anchor_ms.saturating_sub(changed * 60_000);
            grid.reference.offset_minutes = reference.offset_minutes;
        }
        grid
    }

    /// The same grid, beginning with its first instant at or after `ms`.
    fn starting_at_or_after(self, ms: i64) -> Timetable {
        let anchor_ms = self.next_on_grid(ms - 1);
        Timetable { anchor_ms, ..self }
    }

    /// When the first snapshot after `ms` is due. That is never before the anchor, unless a wrong clock has set that.
    pub fn next_after(&self, ms: i64) -> i64 {
        // No change postpones a snapshot this far, so a wrong clock has set the anchor. It is moved back by whole intervals.
        let wait_ms = self.anchor_ms.saturating_sub(ms);
        if wait_ms > self.interval_ms().saturating_add(POSTPONED_MAX_MS) {
            let anchor_ms = ms + wait_ms % self.interval_ms();
            return Timetable {
                anchor_ms,
                ..self.clone()
            }
            .next_after(ms);
        }

        let by_clock = self.zone().and_then(|zone| self.next_by_clock(&zone, ms));
        by_clock.unwrap_or_else(|| self.next_on_grid(ms))
    }

    /// All instants after `ms` at which snapshots are due, without end.
    pub fn after(&self, ms: i64) -> impl Iterator<Item = i64> {
        let grid = self.clone();
        std::iter::successors(Some(grid.next_after(ms)), move |last| Some(grid.next_after(*last)))
    }

    /// The same as [`Timetable::next_after`], but for clocks that never change. `apply` must use only this.
    fn next_on_grid(&self, ms: i64) -> i64 {
        if ms < self.anchor_ms {
            return self.anchor_ms;
        }

        let interval_ms = self.interval_ms();
        let passed = (ms - self.anchor_ms) / interval_ms;
        self.anchor_ms
            .saturating_add(passed.saturating_add(1).saturating_mul(interval_ms))
    }

    /// The named zone whose clocks snapshots follow; `None` if only the time between snapshots counts. A zone that this
    /// program does not know keeps the offset that it had when the reference time was set.
    fn zone(&self) -> Option<TimeZone> {
        let name = self.reference.zone.as_deref()?;
        let interval_s = self.interval_s.max(1);
        let has_times_of_day =
            interval_s.is_multiple_of(DAY_S) || (DAY_S.is_multiple_of(interval_s) && interval_s > CLOCK_CHANGE_S);
        if has_times_of_day {
            TimeZone::get(name).ok()
        } else {
            None
        }
    }

    /// The grid is in local time, with the fixed offset of the reference time. So `ms` is converted to the local time
    /// that clocks in the zone show, and looked up in the grid; instants of the grid are converted back.
    fn next_by_clock(&self, zone: &TimeZone, ms: i64) -> Option<i64> {
        let offset = self.reference.offset()?;
        let shown = zone.to_datetime(Timestamp::from_millisecond(ms).ok()?);
        let shown_ms = offset.to_timestamp(shown).ok()?.as_millisecond();

        // Begins one interval earlier: where clocks go forward, that instant may still be after `ms`.
        let first = self.next_on_grid(shown_ms.saturating_sub(self.interval_ms()).saturating_sub(1));
        let grid = std::iter::successors(Some(first), |last| Some(self.next_on_grid(*last)));
        let instant = |grid_ms| {
            let shown = offset.to_datetime(Timestamp::from_millisecond(grid_ms).ok()?);
            Some(zone.to_timestamp(shown).ok()?.as_millisecond())
        };
        // Two steps reach `ms`, and a third goes beyond it.
        grid.take(4).filter_map(instant).find(|due| *due > ms)
    }

    fn interval_ms(&self) -> i64 {
        i64::try_from(self.interval_s.max(1).saturating_mul(1000)).unwrap_or(i64::MAX)
    }
}

impl ReferenceTime {
    /// The instant of this time of the day, on the day that `ms` falls on in this zone; milliseconds since 1970.
    fn on_day_of(&self, ms: i64) -> Result<i64, TimetableError> {
        let invalid = |_| TimetableError::Reference;
        if !self.zone.as_deref().is_none_or(is_zone_name) {
            return Err(TimetableError::Reference);
        }

        let hour = self.minute / 60;
        let minute = self.minute % 60;
        let time = Time::new(i8::try_from(hour).unwrap_or(i8::MAX), minute as i8, 0, 0).map_err(invalid)?;
        let offset = self.offset().ok_or(TimetableError::Reference)?;

        let day = offset
            .to_datetime(Timestamp::from_millisecond(ms).map_err(invalid)?)
            .date();
        let local = day.to_datetime(time);
        let instant = offset.to_timestamp(local).map_err(invalid)?;
        Ok(instant.as_millisecond())
    }

    fn offset(&self) -> Option<Offset> {
        Offset::from_seconds(i32::from(self.offset_minutes) * 60).ok()
    }
}

/// Whether this may be the name of a zone. Whether the zone exists is checked before the command is submitted, since
/// daemons may know different zones.
fn is_zone_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '-' | '+');
    (1..=ZONE_NAME_MAX).contains(&name.len()) && name.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn utc(hour: u16) -> ReferenceTime {
        ReferenceTime {
            minute: hour * 60,
            ..ReferenceTime::default()
        }
    }

    /// With the offset of winter.
    fn berlin(hour: u16, minute: u16) -> ReferenceTime {
        ReferenceTime {
            minute: hour * 60 + minute,
            offset_minutes: 60,
            zone: Some("Europe/Berlin".to_owned()),
        }
    }

    fn next(interval_s: u64, reference: ReferenceTime, since: &str, from: &str, count: usize) -> Vec<String> {
        let timetable = Timetable::changed(None, interval_s, reference, ms(since)).unwrap();
        let after = timetable.after(ms(from)).take(count);
        after
            .map(|ms| Timestamp::from_millisecond(ms).unwrap().to_string())
            .collect()
    }

    #[test]
    fn with_a_named_zone_the_local_time_stays_when_the_clocks_change() {
        let winter = "2026-01-10T12:00:00Z";
        // Clocks go from 02:00 to 03:00 on 2026-03-29, and from 03:00 to 02:00 on 2026-10-25.
        for (interval_s, reference, from, expected) in [
            (
                DAY_S,
                berlin(4, 0),
                "2026-03-27T12:00:00Z",
                ["2026-03-28T03:00:00Z", "2026-03-29T02:00:00Z", "2026-03-30T02:00:00Z"],
            ),
            // 02:30 is skipped once, and comes twice once.
            (
                DAY_S,
                berlin(2, 30),
                "2026-03-27T12:00:00Z",
                ["2026-03-28T01:30:00Z", "2026-03-29T01:30:00Z", "2026-03-30T00:30:00Z"],
            ),
            (
                DAY_S,
                berlin(2, 30),
                "2026-10-23T12:00:00Z",
                ["2026-10-24T00:30:00Z", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"],
            ),
            (
                SIX_HOURS,
                berlin(2, 0),
                "2026-10-24T17:00:00Z",
                ["2026-10-24T18:00:00Z", "2026-10-25T00:00:00Z", "2026-10-25T07:00:00Z"],
            ),
            // No hourly snapshot is left out, and none comes twice.
            (
                3600,
                berlin(2, 15),
                "2026-10-24T23:30:00Z",
                ["2026-10-25T00:15:00Z", "2026-10-25T01:15:00Z", "2026-10-25T02:15:00Z"],
            ),
        ] {
            assert_eq!(
                next(interval_s, reference, winter, from, 3),
                expected,
                "{interval_s} from {from}"
            );
        }
        // An interval of seven hours has no time of day to keep.
        let seven = next(7 * 3600, berlin(2, 0), winter, "2026-03-28T12:00:00Z", 6);
        let points_in_time: Vec<i64> = seven.iter().map(|text| ms(text)).collect();
        assert!(
            points_in_time.windows(2).all(|two| two[1] - two[0] == 7 * 3_600_000),
            "{seven:?}"
        );
    }

    #[test]
    fn through_a_whole_year_snapshots_are_never_further_apart_than_their_interval_and_an_hour() {
        for interval_s in [60, 3600, 5400, 7200, 3 * 3600, SIX_HOURS, 7 * 3600, DAY_S, 3 * DAY_S] {
            for minute in [0, 30, 119, 120, 150, 180, 1439] {
                let reference = berlin(minute / 60, minute % 60);
                let timetable = Timetable::changed(None, interval_s, reference, ms("2026-01-01T00:00:00Z")).unwrap();
                for begin in ["2026-03-28T12:00:00Z", "2026-10-24T12:00:00Z"] {
                    let mut last = timetable.next_after(ms(begin));
                    while last < ms(begin) + 2 * DAY_MS {
                        let next = timetable.next_after(last);
                        let apart_s = (next - last) / 1000;
                        let interval_s = interval_s as i64;
                        assert!(
                            apart_s > 0 && (apart_s - interval_s).abs() <= 3600,
                            "{interval_s}, {minute}: {apart_s}"
                        );
                        last = next;
                    }
                }
            }
        }
    }

    #[test]
    fn the_reference_time_moves_in_summer_as_in_winter() {
        let winter = Timetable::changed(None, DAY_S, berlin(4, 0), ms("2026-01-10T12:00:00Z")).unwrap();
        let summer = ReferenceTime {
            offset_minutes: 120,
            ..berlin(3, 0)
        };
        // The next one is due at 04:00, 02:00 UTC; 03:00 of that day would bring it forward.
        let now = ms("2026-07-10T12:00:00Z");
        assert_eq!(winter.next_after(now), ms("2026-07-11T02:00:00Z"));
        let moved = Timetable::corrected(&winter, DAY_S, summer, now).unwrap();
        assert_eq!(moved.next_after(now), ms("2026-07-12T01:00:00Z"));
    }

    #[test]
    fn a_zone_that_is_not_known_here_keeps_its_offset_and_a_wrong_name_is_refused() {
        let named = |zone: &str| ReferenceTime {
            zone: Some(zone.to_owned()),
            ..berlin(4, 0)
        };
        let unknown = next(
            DAY_S,
            named("Europe/Atlantis"),
            "2026-01-10T12:00:00Z",
            "2026-07-10T12:00:00Z",
            1,
        );
        assert_eq!(unknown, ["2026-07-11T03:00:00Z"]);
        for wrong in ["", "Europe Berlin", &"x".repeat(65)] {
            assert_eq!(
                Timetable::changed(None, DAY_S, named(wrong), 0),
                Err(TimetableError::Reference)
            );
        }
    }

    const SIX_HOURS: u64 = 6 * 3600;

    #[test]
    fn a_new_interval_holds_at_once_and_a_mistyped_one_can_be_corrected() {
        let now = "2026-12-18T15:21:00Z";
        let six_hours = Timetable::changed(None, SIX_HOURS, utc(0), ms("2026-12-18T12:00:00Z")).unwrap();
        let mut timetable = six_hours.clone();
        for (interval_s, next) in [
            (3600, "2026-12-18T16:00:00Z"),
            (60, "2026-12-18T15:22:00Z"),
            (30 * 86_400, "2027-01-17T00:00:00Z"),
            (3600, "2026-12-18T16:00:00Z"),
        ] {
            timetable = Timetable::corrected(&timetable, interval_s, utc(0), ms(now)).unwrap();
            assert_eq!(timetable.next_after(ms(now)), ms(next), "{interval_s}");
        }
        let later = Timetable::corrected(&six_hours, 3600, utc(19), ms(now)).unwrap();
        assert_eq!(later.next_after(ms(now)), ms("2026-12-18T16:00:00Z"));
        // If only the reference time changes: not before the next snapshot so far, which may be a month away.
        let monthly = Timetable::corrected(&six_hours, 30 * 86_400, utc(0), ms(now)).unwrap();
        let moved = Timetable::corrected(&monthly, 30 * 86_400, utc(4), ms(now)).unwrap();
        assert!(moved.next_after(ms(now)) <= ms("2027-01-17T04:00:00Z"));
        let moved = Timetable::corrected(&six_hours, SIX_HOURS, utc(19), ms(now)).unwrap();
        assert_eq!(moved.next_after(ms(now)), ms("2026-12-18T19:00:00Z"));
    }

    #[test]
    fn a_change_of_the_reference_time_never_brings_the_next_snapshot_forward() {
        // (change at, new reference hour, first snapshot after it); the old reference is 12:00.
        let vectors = [
            ("2026-03-10T08:00:00Z", 10, "2026-03-10T16:00:00Z"),
            ("2026-03-10T23:00:00Z", 10, "2026-03-11T04:00:00Z"),
            ("2026-03-10T08:00:00Z", 19, "2026-03-10T19:00:00Z"),
            ("2026-03-10T20:00:00Z", 19, "2026-03-11T01:00:00Z"),
        ];
        for (change, hour, first) in vectors {
            let old = Timetable::changed(None, SIX_HOURS, utc(12), ms("2026-03-01T00:00:00Z")).unwrap();
            let new = Timetable::changed(Some(&old), SIX_HOURS, utc(hour), ms(change)).unwrap();
            assert_eq!(new.next_after(ms(change)), ms(first), "{change} to {hour}:00");
        }
    }

    #[test]
    fn whatever_is_changed_the_next_snapshot_is_not_before_it_would_have_been() {
        let start = ms("2026-03-01T00:00:00Z");
        for interval in [60, 3600, 7 * 3600, SIX_HOURS, 36 * 3600] {
            for minute in (0..1440).step_by(77) {
                for change_h in 0..60 {
                    let now = start + change_h * 3_601_000;
                    let old = Timetable::changed(None, SIX_HOURS, utc(12), start).unwrap();
                    let reference = ReferenceTime {
                        minute,
                        offset_minutes: 330,
                        ..ReferenceTime::default()
                    };
                    let new = Timetable::changed(Some(&old), interval, reference, now).unwrap();
                    let (before, after) = (old.next_after(now), new.next_after(now));
                    assert!(after >= before && after > now);
                    assert!(after - before <= 1000 * (interval as i64).max(86_400));
                }
            }
        }
    }

    #[test]
    fn the_reference_time_is_one_of_its_zone() {
        let reference = ReferenceTime {
            minute: 150,
            offset_minutes: -300,
            ..ReferenceTime::default()
        };
        let table = Timetable::changed(None, 86_400, reference, ms("2026-03-10T03:00:00Z")).unwrap();
        // 03:00 UTC is 22:00 of the day before there; 02:30 of that day is past, so it is the next one's.
        let next: Vec<i64> = table.after(ms("2026-03-10T03:00:00Z")).take(2).collect();
        assert_eq!(next, [ms("2026-03-10T07:30:00Z"), ms("2026-03-11T07:30:00Z")]);
    }

    #[test]
    fn settings_that_make_no_timetable_are_refused() {
        for interval in [0, 59, INTERVAL_MAX_S + 1] {
            let refused = Timetable::changed(None, interval, utc(0), 0);
            assert_eq!(refused, Err(TimetableError::Interval(interval)));
        }
        for reference in [
            utc(24),
            ReferenceTime {
                minute: 0,
                offset_minutes: i16::MAX,
                ..ReferenceTime::default()
            },
        ] {
            assert_eq!(
                Timetable::changed(None, 60, reference, 0),
                Err(TimetableError::Reference)
            );
        }
    }
}
