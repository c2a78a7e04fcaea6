//! The parts of an oplog that a reader leaves out. No I/O happens here.

use headwater_model::Optime;

use super::segment::Part;

/// The slices that a reader leaves out, and where it finds the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Skips {
    /// Runs of whole slices, oldest first: the entries after the first position, up to the second.
    runs: Vec<(Optime, Optime)>,
    /// The other slices of segments, oldest first. A reader would otherwise wait for the index of one segment after the other.
    pub(super) needed: Vec<Part>,
}

impl Skips {
    /// Adds slices that come after all earlier ones.
    pub(super) fn push(&mut self, previous: Optime, last: Optime) {
        match self.runs.last_mut() {
            Some((_, end)) if *end == previous => *end = last,
            _ => self.runs.push((previous, last)),
        }
    }

    /// The needed slices from the one with the entry after `at`, up to `end`; none if that one is not known.
    pub(super) fn needed_between(&self, at: Optime, end: Optime) -> &[Part] {
        let from = self.needed.partition_point(|part| part.last <= at);
        let to = self.needed.partition_point(|part| part.last <= end);
        match self.needed.get(from..to) {
            Some(parts @ [first, ..]) if first.previous <= at => parts,
            _ => &[],
        }
    }

    /// The position after which a reader continues that has read up to `at`.
    pub(super) fn continues_after(&self, at: Optime) -> Optime {
        let run = self.runs.get(self.runs.partition_point(|(_, last)| *last <= at));
        run.filter(|(previous, _)| *previous <= at)
            .map_or(at, |(_, last)| *last)
    }
}
