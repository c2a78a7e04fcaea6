//! The parts of an oplog that a reader leaves out. No I/O happens here.

use headwater_model::Optime;

/// Runs of whole slices, oldest first: the entries after the first position, up to the second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Skips(Vec<(Optime, Optime)>);

impl Skips {
    /// Adds slices that come after all earlier ones.
    pub(super) fn push(&mut self, previous: Optime, last: Optime) {
        match self.0.last_mut() {
            Some((_, end)) if *end == previous => *end = last,
            _ => self.0.push((previous, last)),
        }
    }

    /// The position after which a reader continues that has read up to `at`.
    pub(super) fn continues_after(&self, at: Optime) -> Optime {
        let run = self.0.get(self.0.partition_point(|(_, last)| *last <= at));
        run.filter(|(previous, _)| *previous <= at)
            .map_or(at, |(_, last)| *last)
    }
}
