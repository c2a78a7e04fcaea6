//! Finds the end of a second in an oplog, by the time at which the entries were written. Pure.
//!
//! With right clocks, that is where the positions pass the second, and one slice shows it. After a clock was ahead, the positions
//! stay ahead, and the writes of that second come later in the oplog. Their times rise until the clock is next set back, so a
//! [`Bisection`] finds them. Where the clock has shown one second twice, [`choose`] decides between the two places.

use headwater_model::{ClockStep, Ts, limits, readable};

/// An oplog entry, as far as a search needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Its position.
    pub at: Ts,
    /// The second in which it was written.
    pub written_s: u32,
}

/// Dates consecutive entries. One without a wall-clock time gets that of the next that has one, so that the times still rise.
/// At the end of the oplog, its position counts.
pub fn stamps(entries: &[(Ts, Option<u32>)]) -> Vec<Stamp> {
    let mut stamps = Vec::new();
    let mut next_s = u32::MAX;
    for &(at, recorded_s) in entries.iter().rev() {
        let written_s = recorded_s.unwrap_or(next_s.min(at.seconds()));
        stamps.push(Stamp { at, written_s });
        next_s = written_s;
    }

    stamps.reverse();
    stamps
}

/// Where a second ends in one oplog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The last entry that was written up to its end.
    pub last: Ts,
    /// The entry after that; `None` if the searched oplog ends first.
    pub next: Option<Stamp>,
}

/// Why a time may mean another position than the one that was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The clock has shown the time twice.
    ShownTwice {
        /// Its end at the other occasion.
        other: Ts,
    },
    /// The clock was ahead at that time.
    WasAhead {
        /// The step that corrected it.
        correction: ClockStep,
    },
    /// The oplog has writes that are dated in the future, and no correction is known.
    IsAhead {
        /// By how much.
        seconds: u32,
    },
    /// No cluster time has just the writes that each member made up to that time.
    MembersDiffer {
        /// The first one that has them all.
        later: Ts,
    },
}

impl std::fmt::Display for Doubt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Doubt::ShownTwice { other } => write!(
                f,
                "the source's clock was set back, and showed this time twice; the other point in time is {other}"
            ),
            Doubt::WasAhead { correction } => write!(
                f,
                "the source's clock was about {} ahead at this time, so the data may be that much older; it is right again \
                 from {} on",
                readable::seconds(correction.seconds().into()),
                correction.at
            ),
            Doubt::IsAhead { seconds } => write!(
                f,
                "the source has dated writes {} in the future, so the data may be that much older than this time; choose an \
                 oplog position instead",
                readable::seconds((*seconds).into())
            ),
            Doubt::MembersDiffer { later } => write!(
                f,
                "the clocks and positions of the members disagree about this time, so some earlier writes may be missing; \
                 the point in time {later} has them all, and some later ones"
            ),
        }
    }
}

/// Searches a stretch of oplog whose times rise for the end of a second.
#[derive(Debug)]
pub struct Bisection {
    second: u32,
    /// Where the search began. The first slice is read there, since it has the answer unless a clock was wrong.
    start: Ts,
    /// Everything up to here was written by the end of the second.
    low: Ts,
    /// Everything after this was written later, or lies outside the stretch.
    high: Ts,
    /// The entry after `high`, once it is known to be later.
    next: Option<Stamp>,
}

impl Bisection {
    /// Searches the entries after `start` and up to `end`.
    pub fn new(second: u32, start: Ts, end: Ts) -> Self {
        Bisection {
            second,
            start,
            low: start.min(end),
            high: end,
            next: None,
        }
    }

    /// The search needs the slice that has the entry after this position. `None` once it has ended.
    pub fn wanted(&self) -> Option<Ts> {
        if self.low >= self.high {
            None
        } else if self.low == self.start {
            Some(self.start)
        } else {
            Some(Ts(self.low.0.midpoint(self.high.0)))
        }
    }

    /// Takes the entries of the wanted slice, and the position before them.
    pub fn take(&mut self, mut previous: Ts, entries: &[Stamp]) {
        // An entry is *in time* if it was written by the end of the second. The search ends when one that is in time directly
        // precedes one that is not. If the slice begins with a late entry, only the upper bound may be known.
        let mut is_previous_in_time = previous <= self.low;

        for entry in entries {
            if entry.written_s > self.second && entry.at > self.low {
                self.high = previous;
                self.next = Some(*entry);
                if is_previous_in_time {
                    self.low = previous;
                }
                return;
            }

            is_previous_in_time = true;
            previous = entry.at;
        }
        self.low = previous;
    }

    /// The result, once no slice is wanted.
    pub fn boundary(&self) -> Boundary {
        Boundary {
            last: self.low,
            next: self.next,
        }
    }
}

/// Whether a step forward accounts for a clock that is so far ahead. It may be longer, since a clock often goes wrong at a boot,
/// and the step then includes the outage. One of over twice the length is taken for an outage alone.
fn explains(jump: &ClockStep, ahead_s: u32) -> bool {
    let longest = jump.seconds().saturating_add(limits::CLOCK_STEP_FORWARD_S);
    !jump.is_back() && (jump.seconds() / 2..=longest).contains(&ahead_s)
}

/// The step forward that a step back has undone. Without one, nothing tells whether the clock became right or wrong.
fn corrected_jump<'a>(steps: &'a [ClockStep], back: &ClockStep) -> Option<&'a ClockStep> {
    let earlier = steps.iter().rev().filter(|step| step.at < back.at);
    let mut uncorrected = earlier.take_while(|step| !step.is_back());
    uncorrected.find(|jump| explains(jump, back.seconds()))
}

/// Chooses between the end of a second before the clock was set back, and its end after that step. In doubt the earlier one is
/// safer: a user names a time to get the data from before a mistake.
pub fn choose(
    steps: &[ClockStep],
    back: &ClockStep,
    second: u32,
    before: Boundary,
    after: Boundary,
) -> (Boundary, Option<Doubt>) {
    if before.next.is_none() {
        return (after, None);
    }

    match corrected_jump(steps, back) {
        // The wrong clock skipped that second.
        Some(jump) if second < jump.to_s => (after, None),
        Some(_) => (after, Some(Doubt::ShownTwice { other: before.last })),
        None => (before, Some(Doubt::ShownTwice { other: after.last })),
    }
}

/// The doubt about a second that passed while the clock was ahead. `ahead_s` is how far writes after it are dated in the future.
pub fn while_ahead(steps: &[ClockStep], second: u32, ahead_s: u32) -> Option<Doubt> {
    let was_ahead =
        |back: &&ClockStep| corrected_jump(steps, back).is_some_and(|jump| (jump.from_s..back.to_s).contains(&second));
    if let Some(correction) = steps.iter().filter(|step| step.is_back()).find(was_ahead) {
        return Some(Doubt::WasAhead {
            correction: *correction,
        });
    }

    let jump = steps.iter().rfind(|jump| explains(jump, ahead_s));
    let is_before_the_jump = jump.is_some_and(|jump| second < jump.from_s);
    if ahead_s > limits::CLOCK_STEP_FORWARD_S && !is_before_the_jump {
        return Some(Doubt::IsAhead { seconds: ahead_s });
    }
    None
}

/// The cluster time at which a second ends, from its end at each member. It includes no write that any member made later.
pub fn of_members(members: &[Boundary]) -> (Ts, Option<Doubt>) {
    let last_in_time = members.iter().map(|member| member.last).max().unwrap_or_default();
    let first_later = members.iter().filter_map(|member| Some(member.next?.at)).min();

    match first_later {
        Some(first_later) if first_later <= last_in_time => {
            let doubt = Doubt::MembersDiffer { later: last_in_time };
            (Ts(first_later.0.saturating_sub(1)), Some(doubt))
        }
        _ => (last_in_time, None),
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Incarnation;
    use proptest::prelude::*;

    use super::*;

    fn step(at: Ts, from_s: u32, to_s: u32) -> ClockStep {
        ClockStep {
            incarnation: Incarnation(1),
            at,
            from_s,
            to_s,
        }
    }

    fn between(last: Ts, next: Ts) -> Boundary {
        let next = Some(Stamp {
            at: next,
            written_s: u32::MAX,
        });
        Boundary { last, next }
    }

    proptest! {
        #[test]
        fn a_bisection_finds_what_a_scan_finds(
            pauses in prop::collection::vec(0..4_u32, 1..200),
            jump_at in 0..200_usize,
            ahead_s in prop_oneof![Just(0), 1..400_u32],
            slice_length in 1..9_usize,
            second in 1000..1400_u32,
        ) {
            let origin = Ts::new(999, 1);
            let mut oplog = Vec::<Stamp>::new();
            let mut now = 1000;
            for (index, pause) in pauses.iter().enumerate() {
                now += pause;
                let shown = if index == jump_at { now + ahead_s } else { now };
                let previous = oplog.last().map_or(origin, |last| last.at);
                let at = Ts::new(shown, 1).max(Ts(previous.0 + 1));
                oplog.push(Stamp { at, written_s: now });
            }
            let before = |index: usize| index.checked_sub(1).map_or(origin, |index| oplog[index].at);

            let mut search = Bisection::new(second, Ts::end_of_second(second), before(oplog.len()));
            let mut reads = 0;
            while let Some(after) = search.wanted() {
                let first = oplog.partition_point(|entry| entry.at <= after) / slice_length * slice_length;
                search.take(before(first), &oplog[first..oplog.len().min(first + slice_length)]);
                reads += 1;
            }

            let in_time = oplog.partition_point(|entry| entry.written_s <= second);
            let scanned = Boundary { last: before(in_time), next: oplog.get(in_time).copied() };
            prop_assert_eq!(search.boundary(), scanned);
            let most_reads = if ahead_s == 0 { 1 } else { 24 };
            prop_assert!(reads <= most_reads);
        }
    }

    #[test]
    fn an_entry_without_a_time_is_as_late_as_the_next_one() {
        let times = [Some(100), None, None, Some(300), None];
        let entries = Vec::from_iter((1..).map(|ordinal| Ts::new(7300, ordinal)).zip(times));

        let dated = Vec::from_iter(stamps(&entries).iter().map(|stamp| stamp.written_s));
        assert_eq!(dated, [100, 300, 300, 300, 7300]);
    }

    #[test]
    fn a_clock_that_was_ahead_for_a_minute_leaves_doubt_about_two_minutes() {
        let jump = step(Ts::new(8200, 1), 1000, 8200);
        let back = step(Ts::new(8260, 2), 8260, 1060);
        let steps = [jump, back];
        let before = between(Ts(1), Ts(2));
        let after = between(Ts(8), Ts(9));

        let doubts = [999, 1030, 1060].map(|second| while_ahead(&steps, second, 0));
        assert_eq!(doubts, [None, Some(Doubt::WasAhead { correction: back }), None]);

        assert_eq!(choose(&steps, &back, 1060, before, after), (after, None));
        let twice = Some(Doubt::ShownTwice { other: before.last });
        assert_eq!(choose(&steps, &back, 8230, before, after), (after, twice));
    }

    #[test]
    fn a_clock_that_falls_behind_does_not_move_earlier_times() {
        let outage = step(Ts::new(500, 1), 400, 500);
        let back = step(Ts::new(8260, 2), 8260, 1060);
        let before = between(Ts(1), Ts(2));
        let after = between(Ts(8), Ts(9));

        let twice = Some(Doubt::ShownTwice { other: after.last });
        assert_eq!(choose(&[outage, back], &back, 2000, before, after), (before, twice));
        assert_eq!(while_ahead(&[outage, back], 450, 0), None);
    }

    #[test]
    fn a_clock_that_is_still_ahead_puts_the_times_since_its_jump_in_doubt() {
        let jump = step(Ts::new(8200, 1), 1000, 8200);
        let ahead = Some(Doubt::IsAhead { seconds: 7190 });

        assert_eq!(while_ahead(&[jump], 999, 7190), None);
        assert_eq!(while_ahead(&[jump], 1005, 7190), ahead);
        assert_eq!(while_ahead(&[], 999, 7190), ahead);
    }

    #[test]
    fn a_cluster_time_includes_no_later_write_of_any_member() {
        let busy = between(Ts(7), Ts(8));
        assert_eq!(of_members(&[between(Ts(3), Ts(9)), busy]), (Ts(7), None));

        let doubt = Some(Doubt::MembersDiffer { later: Ts(7) });
        assert_eq!(of_members(&[between(Ts(3), Ts(5)), busy]), (Ts(4), doubt));
    }
}
