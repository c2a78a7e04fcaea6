//! Finds two independent ways to build one instant, for a replay check. Pure.
//!
//! The near way starts from the newest image at or before the instant. The far way starts from the next older image and replays
//! the oplog in between. Both must give the same data; otherwise the updates of the head or the replay are wrong.

use headwater_model::{Incarnation, Ts};

use super::{Base, ContiguousRange, Plan, reach};

/// The two plans for one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerificationPlans {
    /// The plan that starts from the newest image.
    pub near: Plan,
    /// The plan that starts from the image before it.
    pub far: Plan,
}

/// The two ways to build an instant; `None` if there are not two.
pub fn verification_plans(
    bases: &[Base],
    ranges: &[ContiguousRange],
    current: Incarnation,
    at: Ts,
) -> Option<VerificationPlans> {
    let mut reaching: Vec<&Base> = bases
        .iter()
        .filter(|base| base.incarnation == current && base.at.ts <= at && at <= reach(base, ranges))
        .collect();
    reaching.sort_by_key(|base| std::cmp::Reverse(base.at));
    let near = *reaching.first()?;
    let far = *reaching.iter().find(|base| base.at < near.at)?;

    let plan = |base: &Base| Plan {
        base: base.clone(),
        until: at,
        verbatim: false,
    };
    Some(VerificationPlans {
        near: plan(near),
        far: plan(far),
    })
}

/// The ranges of instants that can be built in two ways, oldest first. A replay check picks one of them at random.
pub fn provable_ranges(bases: &[Base], ranges: &[ContiguousRange], current: Incarnation) -> Vec<(Ts, Ts)> {
    let has_two_ways = |base: &&Base| verification_plans(bases, ranges, current, base.at.ts).is_some();
    let current_bases = bases.iter().filter(|base| base.incarnation == current);
    let mut reached: Vec<(Ts, Ts)> = current_bases
        .filter(has_two_ways)
        .map(|base| (base.at.ts, reach(base, ranges)))
        .collect();
    reached.sort_unstable();

    let mut spans: Vec<(Ts, Ts)> = Vec::new();
    for (from, to) in reached {
        match spans.last_mut().filter(|(_, end)| from <= *end) {
            Some((_, end)) => *end = to.max(*end),
            None => spans.push((from, to)),
        }
    }
    spans
}

/// Maps a random number to an instant within one of the spans, each second with the same probability. `None` if there is no span.
pub fn pick(spans: &[(Ts, Ts)], random: u64) -> Option<Ts> {
    let seconds = |(from, to): &(Ts, Ts)| u64::from(to.seconds().saturating_sub(from.seconds())) + 1;
    let mut offset = random.checked_rem(spans.iter().map(seconds).sum())?;
    for span in spans {
        let (from, to) = *span;
        if offset < seconds(span) {
            let second = from.seconds().saturating_add(u32::try_from(offset).unwrap_or(u32::MAX));
            return Some(Ts::new(second, u32::MAX).clamp(from, to));
        }
        offset -= seconds(span);
    }
    None
}

#[cfg(test)]
mod tests {
    use headwater_model::Optime;

    use super::*;

    fn base(seconds: u32) -> Base {
        Base {
            name: format!("i{seconds}"),
            snapshot: None,
            incarnation: Incarnation(1),
            at: at(seconds),
            documents: 0,
            bytes: 0,
            damaged_objects: 0,
        }
    }

    fn at(seconds: u32) -> Optime {
        Optime::new(Ts::new(seconds, 1), 1)
    }

    fn range(start: u32, tip: u32) -> ContiguousRange {
        ContiguousRange {
            incarnation: Incarnation(1),
            start: at(start),
            tip: at(tip),
        }
    }

    #[test]
    fn an_instant_is_reached_from_the_two_newest_images_before_it() {
        let bases = [base(10), base(20), base(30)];
        let found = |seconds: u32, ranges: &[ContiguousRange]| {
            let ways = verification_plans(&bases, ranges, Incarnation(1), Ts::new(seconds, 1))?;
            Some((ways.near.base.at.ts.seconds(), ways.far.base.at.ts.seconds()))
        };
        let whole = [range(5, 40)];
        for (seconds, want) in [
            (5, None),
            (15, None),
            (20, Some((20, 10))),
            (30, Some((30, 20))),
            (40, Some((30, 20))),
            (41, None),
        ] {
            assert_eq!(found(seconds, &whole), want, "{seconds}");
        }
        // If the oplog after an image is lost, the image gives only its own instant.
        assert_eq!(found(25, &[range(5, 12), range(22, 40)]), None);
        assert_eq!(found(35, &[range(5, 12), range(22, 40)]), None);
        assert_eq!(found(35, &[range(5, 12), range(15, 40)]), Some((30, 20)));
    }

    #[test]
    fn spans_begin_at_the_second_image_and_every_draw_lies_within() {
        let whole = [range(5, 40)];
        assert_eq!(provable_ranges(&[base(10)], &whole, Incarnation(1)), []);
        assert_eq!(provable_ranges(&[base(10), base(10)], &whole, Incarnation(1)), []);
        assert_eq!(pick(&[], 7), None);
        let ts = |seconds| Ts::new(seconds, 1);
        let torn = [range(5, 22), range(30, 60)];
        let bases = [base(10), base(20), base(30), base(40)];
        for (bases, ranges, want) in [
            (&bases[..2], &whole[..], vec![(ts(20), ts(40))]),
            (&bases[..3], &whole[..], vec![(ts(20), ts(40))]),
            (&bases[..], &torn[..], vec![(ts(20), ts(22)), (ts(40), ts(60))]),
        ] {
            let found = provable_ranges(bases, ranges, Incarnation(1));
            assert_eq!(found, want);
            for drawn in 0..100 {
                let instant = pick(&found, drawn).unwrap();
                assert!(found.iter().any(|(from, to)| *from <= instant && instant <= *to));
                assert!(
                    verification_plans(bases, ranges, Incarnation(1), instant).is_some(),
                    "{instant}"
                );
            }
        }
    }
}
