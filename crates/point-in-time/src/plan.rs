//! Chooses the image and the part of the oplog that give the requested instant. Pure.
//!
//! An instant T means: everything up to and including the entry at T, nothing after it. It is restorable within one
//! incarnation, from an image at or before T, if every oplog entry between the image and T is known to be stored. An image
//! contains the entries of transactions that were open when it was written, so nothing before it is read again.

pub mod clock;
pub mod verification;

use std::cmp::Reverse;

use headwater_model::{Incarnation, Optime, SnapshotId, Ts};

use clock::Boundary;

/// An image that a restore can start from. Only images that showed a consistent state may be offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// Its name in the image store.
    pub name: String,
    /// The snapshot that it belongs to; `None` for a recovery image.
    pub snapshot: Option<SnapshotId>,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The last entry that it contains.
    pub at: Optime,
    /// Number of documents.
    pub documents: u64,
    /// Size in bytes of BSON.
    pub bytes: u64,
    /// How many damaged objects it is known to need. Of the images that give an instant, one with the fewest is used: images
    /// share most blocks, so the others usually lack the same documents and more.
    pub damaged_objects: usize,
}

impl Base {
    /// Whether it is known to lack documents.
    pub fn is_damaged(&self) -> bool {
        self.damaged_objects > 0
    }
}

/// A range of oplog that is stored without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContiguousRange {
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Entries after this one are stored…
    pub start: Optime,
    /// …up to and including this one.
    pub tip: Optime,
}

/// The requested instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The tip of the current incarnation.
    Latest,
    /// A snapshot.
    Snapshot(SnapshotId),
    /// Everything up to and including this position. There need not be an entry with it.
    Position(Ts),
    /// The last entry at or before the end of this second of the source's clock.
    WallClock {
        /// Milliseconds since 1970, rounded down to the second.
        ms: i64,
        /// Where that second ends in each stretch of oplog that began before its end, the oldest first.
        found: Vec<(Incarnation, Boundary)>,
    },
}

impl Wanted {
    /// The second of a [`Wanted::WallClock`]; `None` if it is before 1970 or too late for a timestamp of MongoDB.
    pub fn second(ms: i64) -> Option<u32> {
        u32::try_from(ms.div_euclid(1000)).ok()
    }
}

/// How to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The image to open.
    pub base: Base,
    /// Entries after `base.at` up to and including this position are applied to it.
    pub until: Ts,
    /// Whether the user asked for this image by the name of its snapshot. It is then restored as it is, even if it is unknown
    /// whether a transaction over several shards had committed by then.
    pub verbatim: bool,
}

impl Plan {
    /// The incarnation of the image and of the oplog.
    pub fn incarnation(&self) -> Incarnation {
        self.base.incarnation
    }

    /// Whether the image alone gives the instant, without any oplog.
    pub fn needs_no_oplog(&self) -> bool {
        self.until == self.base.at.ts
    }
}

/// A range of instants, each of which can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restorable {
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The first instant.
    pub from: Ts,
    /// The last instant.
    pub to: Ts,
}

/// The requested instant cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; {}", describe_nearest(.before, .after))]
pub struct NotRestorable {
    /// The reason.
    pub reason: Reason,
    /// The last restorable instant before the requested one.
    pub before: Option<Ts>,
    /// The first restorable instant after the requested one.
    pub after: Option<Ts>,
}

fn describe_nearest(before: &Option<Ts>, after: &Option<Ts>) -> String {
    match (before, after) {
        (None, None) => "nothing can be restored yet: wait for the first snapshot".to_owned(),
        (Some(ts), None) => format!("the nearest restorable point in time is {ts}"),
        (None, Some(ts)) => format!("the first restorable point in time is {ts}"),
        (Some(before), Some(after)) => format!("the nearest restorable points in time are {before} and {after}"),
    }
}

/// Why an instant cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// There is no such snapshot, or it is not complete.
    #[error("there is no complete snapshot {0}")]
    NoSnapshot(SnapshotId),
    /// The current incarnation has no image yet.
    #[error("the initial sync of the current incarnation {0} is not complete")]
    NotSynced(Incarnation),
    /// The position is outside every restorable range.
    #[error("{0} is outside the restorable range")]
    Outside(Ts),
    /// A wall-clock time, in milliseconds since 1970, that is outside every restorable range.
    #[error("{0} ms since 1970 is outside the restorable range")]
    OutsideClock(i64),
    /// The oplog may still get entries from the second of this time, which is in milliseconds since 1970.
    #[error("the stored oplog does not reach the end of second {}", .0.div_euclid(1000))]
    SecondNotOver(i64),
}

/// The ranges of instants that can be restored, those of the oldest incarnation first.
pub fn restorable(bases: &[Base], ranges: &[ContiguousRange]) -> Vec<Restorable> {
    let mut merged: Vec<Restorable> = Vec::new();
    for base in bases {
        let to = reach(base, ranges);
        match merged
            .iter_mut()
            .find(|range| range.incarnation == base.incarnation && touches(range, base.at.ts, to))
        {
            Some(range) => {
                range.from = range.from.min(base.at.ts);
                range.to = range.to.max(to);
            }
            None => merged.push(Restorable {
                incarnation: base.incarnation,
                from: base.at.ts,
                to,
            }),
        }
    }

    // A range that has grown may now touch another one.
    merged.sort_by_key(|range| (range.incarnation, range.from));
    merged.dedup_by(|next, kept| {
        let joined = next.incarnation == kept.incarnation && touches(kept, next.from, next.to);
        if joined {
            kept.to = kept.to.max(next.to);
        }
        joined
    });
    merged
}

/// Whether no position lies between two ranges, as before and after a repair.
fn touches(range: &Restorable, from: Ts, to: Ts) -> bool {
    from.0 <= range.to.0.saturating_add(1) && range.from.0 <= to.0.saturating_add(1)
}

/// The last instant that can be restored from an image: the tip of the oplog, or the image itself if the oplog after it is not
/// stored.
fn reach(base: &Base, ranges: &[ContiguousRange]) -> Ts {
    ranges
        .iter()
        .filter(|range| range.incarnation == base.incarnation && range.start <= base.at && base.at <= range.tip)
        .map(|range| range.tip.ts)
        .max()
        .unwrap_or(base.at.ts)
}

/// Chooses the image and the end of the oplog, or returns the nearest restorable instants. If two incarnations contain the
/// instant, the newer one is used.
pub fn plan(
    bases: &[Base],
    ranges: &[ContiguousRange],
    current: Incarnation,
    wanted: &Wanted,
) -> Result<Plan, NotRestorable> {
    match wanted {
        Wanted::Snapshot(id) => {
            let base = bases.iter().find(|base| base.snapshot.as_ref() == Some(id));
            let base = base.ok_or_else(|| not_restorable(Reason::NoSnapshot(id.clone()), Ts::MAX, bases, ranges))?;
            Ok(Plan {
                base: base.clone(),
                until: base.at.ts,
                verbatim: true,
            })
        }
        Wanted::Latest => {
            let newest = bases
                .iter()
                .filter(|base| base.incarnation == current)
                .map(|base| (reach(base, ranges), base))
                .max_by_key(
                    // Of the images from which the tip can be reached, the newest needs the least oplog.
                    |(to, base)| (*to, Reverse(base.damaged_objects), base.at),
                );
            let (until, base) =
                newest.ok_or_else(|| not_restorable(Reason::NotSynced(current), Ts::MAX, bases, ranges))?;
            Ok(Plan {
                base: base.clone(),
                until,
                verbatim: false,
            })
        }
        Wanted::Position(ts) => plan_for_position(bases, ranges, *ts)
            .ok_or_else(|| not_restorable(Reason::Outside(*ts), *ts, bases, ranges)),
        Wanted::WallClock { ms, found } => plan_for_wall_clock(bases, ranges, *ms, found),
    }
}

/// The plan for a position, from the best image that reaches it.
fn plan_for_position(bases: &[Base], ranges: &[ContiguousRange], ts: Ts) -> Option<Plan> {
    let base = bases
        .iter()
        .filter(|base| base.at.ts <= ts && ts <= reach(base, ranges))
        .max_by_key(|base| {
            (
                base.incarnation,
                Reverse(base.damaged_objects),
                base.at,
                base.snapshot.is_some(),
            )
        })?;
    Some(Plan {
        base: base.clone(),
        until: ts,
        verbatim: false,
    })
}

fn plan_for_wall_clock(
    bases: &[Base],
    ranges: &[ContiguousRange],
    ms: i64,
    found: &[(Incarnation, Boundary)],
) -> Result<Plan, NotRestorable> {
    let Some(second) = Wanted::second(ms) else {
        let edge = if ms < 0 { Ts::ZERO } else { Ts::MAX };
        return Err(not_restorable(Reason::OutsideClock(ms), edge, bases, ranges));
    };

    // The same request must always give the same instant, so the second counts as over only once a later entry is stored.
    let over = found.iter().filter(|(_, boundary)| boundary.next.is_some());
    for (incarnation, boundary) in over.rev() {
        let of_incarnation: Vec<_> = bases
            .iter()
            .filter(|base| base.incarnation == *incarnation)
            .cloned()
            .collect();
        if let Some(plan) = plan_for_position(&of_incarnation, ranges, boundary.last) {
            return Ok(plan);
        }
    }

    // No image reaches that second. Tell the user whether waiting for more oplog can change that.
    let ends = found.iter().map(|(_, boundary)| boundary.last);
    let end = ends.fold(Ts::end_of_second(second), Ts::max);
    let begun = restorable(bases, ranges).iter().any(|range| range.from <= end);
    let later_stored = ranges.iter().any(|range| end < range.tip.ts);
    let reason = if begun && !later_stored {
        Reason::SecondNotOver(ms)
    } else {
        Reason::OutsideClock(ms)
    };
    Err(not_restorable(reason, end, bases, ranges))
}

fn not_restorable(reason: Reason, at: Ts, bases: &[Base], ranges: &[ContiguousRange]) -> NotRestorable {
    let restorable = restorable(bases, ranges);
    NotRestorable {
        reason,
        before: restorable.iter().map(|range| range.to).filter(|to| *to <= at).max(),
        after: restorable
            .iter()
            .map(|range| range.from)
            .filter(|from| *from > at)
            .min(),
    }
}

#[cfg(test)]
mod tests;
