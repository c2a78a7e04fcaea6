//! Plans the daily scrub, which reads and verifies a part of the store. Decides, never acts.
//!
//! A scrub cycle reads every pack once within [`ScrubSchedule::cycle_days`] days, one part a day. Each daily scrub also
//! reads all oplog that has arrived since the last one, because oplog may expire before its turn would come. The first
//! scrub is due a day after the cycle began.

use crate::records::integrity::{CheckKind, Comparison, Integrity, ScrubCycle};
use crate::times::is_misdated;

const DAY_MS: i64 = 86_400_000;
/// Longer cycles are cut to a hundred years, so that their milliseconds cannot overflow.
const CYCLE_MAX_DAYS: i64 = 36_500;

/// How quickly the whole store is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubSchedule {
    /// Days in which every pack is read once. 0 reads nothing.
    pub cycle_days: u64,
}

impl Default for ScrubSchedule {
    /// A week, as Ops Manager's integrity check.
    fn default() -> Self {
        ScrubSchedule { cycle_days: 7 }
    }
}

/// What the scrub should do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubStep {
    /// Begin a cycle: none is known, the last one has ended, or the clock was set back.
    Begin,
    /// Read packs with this many bytes in all, and the oplog that is new.
    Read {
        /// The number of bytes; it may be exceeded by less than one pack.
        bytes: u64,
    },
    /// Do nothing before this instant.
    Wait {
        /// Milliseconds since 1970.
        until_ms: i64,
    },
    /// Never scrub.
    Off,
}

/// Decides from the progress of the cycle, the bytes of all packs, and the time.
pub fn due(cycle: Option<&ScrubCycle>, packs_bytes: u64, schedule: ScrubSchedule, now_ms: i64) -> ScrubStep {
    if schedule.cycle_days == 0 {
        return ScrubStep::Off;
    }
    let Some(cycle) = cycle.filter(|cycle| cycle.begun_ms <= now_ms.saturating_add(DAY_MS)) else {
        return ScrubStep::Begin;
    };

    let days = i64::try_from(schedule.cycle_days)
        .unwrap_or(i64::MAX / DAY_MS)
        .min(CYCLE_MAX_DAYS);
    let ends_ms = cycle.begun_ms.saturating_add(days * DAY_MS);
    if cycle.whole && now_ms >= ends_ms {
        return ScrubStep::Begin;
    }

    let day = (now_ms - cycle.begun_ms).div_euclid(DAY_MS);
    let day_begins_ms = cycle.begun_ms + day * DAY_MS;
    let read_today = cycle
        .last_scrub_ms
        .is_some_and(|last| last >= day_begins_ms && !is_misdated(last, now_ms));
    if day < 1 || read_today {
        return ScrubStep::Wait {
            until_ms: day_begins_ms + DAY_MS,
        };
    }

    // By day 3 of 7, three sevenths of the bytes must be read. So the next scrub makes up for a missed day.
    let due_bytes = if day >= days {
        packs_bytes
    } else {
        (u128::from(packs_bytes) * day as u128).div_ceil(days as u128) as u64
    };
    ScrubStep::Read {
        bytes: due_bytes.saturating_sub(cycle.bytes),
    }
}

/// When the next replay check is due, milliseconds since 1970. `None`: never.
pub fn verification_due(known: &Integrity, interval_s: u64, now_ms: i64) -> Option<i64> {
    next_due(known, interval_s, now_ms, |kind| {
        matches!(kind, CheckKind::RestoreVerification(_))
    })
}

/// When the next comparison with the source is due, milliseconds since 1970. `None`: never.
pub fn comparison_due(known: &Integrity, interval_s: u64, now_ms: i64) -> Option<i64> {
    next_due(known, interval_s, now_ms, |kind| {
        matches!(kind, CheckKind::Source { .. })
    })
}

/// One interval after the last check of such a kind was requested, or after the scrub cycle began if there was none.
fn next_due(known: &Integrity, interval_s: u64, now_ms: i64, is_wanted: impl Fn(&CheckKind) -> bool) -> Option<i64> {
    if interval_s == 0 {
        return None;
    }

    let last = known
        .checks
        .values()
        .rfind(|check| is_wanted(&check.kind))
        .map(|check| check.asked_ms);
    let last = last.or_else(|| known.scrub_cycle.as_ref().map(|cycle| cycle.begun_ms))?;

    if is_misdated(last, now_ms) {
        return Some(now_ms);
    }
    Some(last.saturating_add(i64::try_from(interval_s.saturating_mul(1000)).unwrap_or(i64::MAX)))
}

/// Where the last comparison with the source ended.
pub fn last_comparison(known: &Integrity) -> Option<&Comparison> {
    let mut ended = known.checks.values().rev().filter(|check| !check.is_running());
    ended.find_map(|check| check.standing.comparison.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::integrity::{Check, CheckProgress};

    fn cycle(bytes: u64, whole: bool, scrub_day: Option<i64>) -> ScrubCycle {
        ScrubCycle {
            begun_ms: 1000,
            bytes,
            whole,
            last_scrub_ms: scrub_day.map(|day| 1000 + day * DAY_MS),
            ..ScrubCycle::default()
        }
    }

    fn at(day: i64) -> i64 {
        1000 + day * DAY_MS
    }

    #[test]
    fn a_seventh_is_read_a_day_and_everything_within_a_week() {
        let week = ScrubSchedule::default();
        let wait = |day| ScrubStep::Wait { until_ms: at(day) };
        let read = |bytes| ScrubStep::Read { bytes };
        for (so_far, now_ms, want) in [
            (None, at(0), ScrubStep::Begin),
            (Some(cycle(0, false, None)), at(0), wait(1)),
            (Some(cycle(0, false, None)), at(1) - 1, wait(1)),
            (Some(cycle(0, false, None)), at(1), read(100)),
            (Some(cycle(100, false, Some(1))), at(1) + 5, wait(2)),
            (Some(cycle(100, false, Some(1))), at(2), read(100)),
            // Days on which the node was down are made up for.
            (Some(cycle(100, false, Some(1))), at(5), read(400)),
            (Some(cycle(600, false, Some(6))), at(7), read(100)),
            (Some(cycle(700, true, Some(6))), at(6) + 9, wait(7)),
            (Some(cycle(700, true, Some(7))), at(7) + 9, ScrubStep::Begin),
            // The node was away for longer than a whole cycle: the rest is read at once.
            (Some(cycle(100, false, Some(1))), at(30), read(600)),
            // The clock was set back by more than a day.
            (Some(cycle(100, false, Some(1))), at(-2), ScrubStep::Begin),
            (Some(cycle(100, false, Some(1))), at(0) - 5, wait(0)),
        ] {
            assert_eq!(due(so_far.as_ref(), 700, week, now_ms), want, "{so_far:?} {now_ms}");
        }
        assert_eq!(due(None, 700, ScrubSchedule { cycle_days: 0 }, at(3)), ScrubStep::Off);
        assert_eq!(
            due(
                Some(&cycle(0, false, None)),
                700,
                ScrubSchedule { cycle_days: 1 },
                at(1)
            ),
            ScrubStep::Read { bytes: 700 }
        );
    }

    #[test]
    fn a_restore_verification_is_due_an_interval_after_the_last() {
        let mut known = Integrity::default();
        assert_eq!(verification_due(&known, 60, 0), None, "nothing was looked at yet");
        known.scrub_cycle = Some(cycle(0, false, None));
        assert_eq!(verification_due(&known, 60, 0), Some(61_000));
        assert_eq!(verification_due(&known, 0, 0), None);
        for (number, asked_ms) in [(1, 90_000), (2, 70_000)] {
            let check = Check {
                token: number,
                kind: CheckKind::RestoreVerification(None),
                snapshot: None,
                asked_ms,
                standing: CheckProgress::default(),
            };
            known.checks.insert(number, check);
        }
        assert_eq!(
            verification_due(&known, 60, 0),
            Some(130_000),
            "the number decides which check is the last"
        );

        known.checks.get_mut(&2).unwrap().asked_ms = at(100);
        assert_eq!(verification_due(&known, 60, at(1)), Some(at(1)), "the clock was ahead");
    }

    #[test]
    fn a_scrub_with_a_date_in_the_future_holds_up_no_other() {
        let step = due(Some(&cycle(0, false, Some(100))), 700, ScrubSchedule::default(), at(1));
        assert_eq!(step, ScrubStep::Read { bytes: 100 });
    }

    #[test]
    fn a_store_that_grows_is_still_read_to_its_end() {
        let (mut packs, mut read, mut scrub_day) = (1000_u64, 0_u64, None);
        for day in 0..7 {
            packs += 500;
            let so_far = cycle(read, false, scrub_day);
            if let ScrubStep::Read { bytes } = due(Some(&so_far), packs, ScrubSchedule::default(), at(day)) {
                read += bytes;
                scrub_day = Some(day);
            }
        }
        let last = due(
            Some(&cycle(read, false, scrub_day)),
            packs,
            ScrubSchedule::default(),
            at(7),
        );
        assert_eq!(last, ScrubStep::Read { bytes: packs - read });
    }
}
