//! Chooses the parts of the oplog that a search replays, each with the image that it starts from. Pure.
//!
//! The planner of restores decides how far an image reaches, so a search never replays what a restore would not.

use headwater_model::Ts;
use headwater_point_in_time::plan::{Base, ContiguousRange, Plan, restorable};

/// An instant, and the oplog after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The instant where the replay starts.
    pub start: Plan,
    /// The last position that is replayed; that of the start for a snapshot without oplog.
    pub until: Ts,
}

impl Stretch {
    /// The position after which the stretch begins.
    fn since(&self) -> Ts {
        self.start.until
    }

    /// The stretch up to `until`, if it has every change between the two positions.
    pub(crate) fn covering(&self, since: Ts, until: Ts) -> Option<Stretch> {
        if since < self.since() || self.until < until {
            return None;
        }
        Some(Stretch {
            start: self.start.clone(),
            until,
        })
    }

    /// The stretch with up to so many seconds before it, as far as its image allows.
    pub fn begun_earlier(&self, seconds: u32) -> Stretch {
        let base = self.start.base.clone();
        let since = Ts::new(self.since().seconds().saturating_sub(seconds), 0).max(base.at.ts);
        Stretch {
            start: Plan {
                verbatim: since == base.at.ts,
                base,
                until: since,
            },
            until: self.until,
        }
    }
}

/// The stretches that cover everything restorable from `since` to `until`, oldest first.
pub fn stretches(bases: &[Base], ranges: &[ContiguousRange], since: Ts, until: Ts) -> Vec<Stretch> {
    // The *reach* of an image is the last position that can be restored from it.
    let with_reach = |base| Some((base, restorable(std::slice::from_ref(base), ranges).first()?.to));
    let mut usable: Vec<(&Base, Ts)> = bases.iter().filter_map(with_reach).collect();
    usable.retain(|(base, reach)| *reach >= since && base.at.ts <= until);
    usable.sort_by_key(|(base, _)| (base.at.ts, base.incarnation));

    let mut found = Vec::new();
    let mut covered = since;
    // Each stretch starts from the newest image within what is covered so far or, after a gap, from the next image.
    while let Some(&(base, reach)) = usable
        .iter()
        .rfind(|(base, _)| base.at.ts <= covered)
        .or(usable.first())
    {
        let start = covered.max(base.at.ts);
        found.push(Stretch {
            start: Plan {
                base: base.clone(),
                until: start,
                verbatim: start == base.at.ts,
            },
            until: reach.min(until),
        });

        covered = reach;
        if covered >= until {
            break;
        }
        usable.retain(|(_, reach)| *reach > covered);
    }
    found
}

#[cfg(test)]
mod tests {
    use headwater_model::{Incarnation, Optime};

    use super::*;

    #[test]
    fn a_search_starts_at_the_nearest_image_and_again_after_each_gap() {
        let (at, incarnation) = (|n| Optime::new(Ts(n), 1), Incarnation(1));
        let bases = [5, 20, 30, 60].map(|n| Base {
            name: String::new(),
            snapshot: None,
            incarnation,
            at: at(n),
            documents: 0,
            bytes: 0,
            damaged_objects: 0,
        });
        let ranges = [(10, 40), (50, 90)].map(|(start, tip)| ContiguousRange {
            incarnation,
            start: at(start),
            tip: at(tip),
        });
        for (since, until, wanted) in [
            (0, 99, vec![(5, 5, 5), (20, 20, 40), (60, 60, 90)]),
            (35, 70, vec![(30, 35, 40), (60, 60, 70)]),
            (25, 25, vec![(20, 25, 25)]),
            (41, 59, vec![]),
            (91, 99, vec![]),
        ] {
            let found = stretches(&bases, &ranges, Ts(since), Ts(until));
            let found = found
                .iter()
                .map(|one| (one.start.base.at.ts.0, one.start.until.0, one.until.0));
            assert_eq!(found.collect::<Vec<_>>(), wanted, "{since} to {until}");
        }

        for (since, until, is_covered) in [(25, 30, true), (15, 30, false), (35, 60, false)] {
            let found = stretches(&bases, &ranges, Ts(since), Ts(99))[0].covering(Ts(since), Ts(until));
            assert_eq!(found.map(|one| one.until.0), is_covered.then_some(until));
        }
    }
}
