//! Finds the *new value* of some changes: one that most of them write, and that the earlier traffic never wrote. Pure.
//!
//! A rush of customers writes many values, while a mistake often writes one. If purchases insert `{reason: "ticket"}`, then 50
//! inserts with `{reason: "monthly fee"}` are told from those between them, whatever their sessions and times.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_protocol::past::Operation;

use super::precedent::Precedents;
use super::thresholds::SAMPLE_MIN;
use crate::activity::{Mark, Span, distinct_documents};
use crate::kind::{FINGERPRINT_SLOTS, WHOLE};
use crate::time::PAUSE;

/// A value *floods* a collection if it reaches at least one in this many documents.
const FLOOD_ONE_IN: u64 = 4;
/// It must also reach this many, since people at work fill a small collection too.
const FLOOD_DOCUMENTS_MIN: u64 = 20;

/// The written values that a mark has a hash of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    All,
    /// The single value in this slot of its fingerprints.
    Slot(usize),
}

impl Part {
    pub fn each() -> impl Iterator<Item = Part> {
        [Part::All].into_iter().chain((0..FINGERPRINT_SLOTS).map(Part::Slot))
    }

    /// The hash; 0 if the mark has none.
    pub fn of(self, mark: &Mark) -> u32 {
        match self {
            Part::All => mark.value,
            Part::Slot(slot) => mark.fingerprints[slot].into(),
        }
    }

    /// The hash that most changes have, with their number.
    pub fn majority(self, marks: &[&Mark]) -> Option<(u32, u64)> {
        let mut counts = BTreeMap::<u32, u64>::new();
        for mark in marks.iter().filter(|mark| self.of(mark) != 0) {
            *counts.entry(self.of(mark)).or_default() += u64::from(mark.count);
        }
        let all = Span::of(marks.iter().copied()).count;
        counts.into_iter().find(|(_, count)| 2 * count > all)
    }
}

/// A value that most of some changes write, and that the earlier ones of their kind never wrote.
pub(super) struct NewValue {
    /// The new parts with their hashes; never empty.
    parts: Vec<(Part, u32)>,
    /// Whether enough earlier changes show what the traffic writes instead.
    pub is_amid_traffic: bool,
    is_of_replacements: bool,
}

impl NewValue {
    pub fn is_written_by(&self, mark: &Mark) -> bool {
        !self.is_unknown_in(mark) && self.parts.iter().all(|(part, hash)| part.of(mark) == *hash)
    }

    /// Whether the search has not seen what a change wrote: it is a replacement whose document was not read.
    pub fn is_unknown_in(&self, mark: &Mark) -> bool {
        self.is_of_replacements && mark.replaced == 0
    }
}

impl Precedents<'_> {
    /// The new value of some consecutive marks of a series.
    pub fn new_value(&self, series_id: usize, marks: &[&Mark]) -> Option<NewValue> {
        let is_of_replacements = self.activity.series[series_id].kind.fields == WHOLE;
        let is_known = |mark: &&Mark| !is_of_replacements || mark.replaced != 0;
        let known = Vec::from_iter(marks.iter().copied().filter(is_known));
        let past = self.recent_marks(series_id, marks.first()?.begin);
        let past = Vec::from_iter(past.iter().copied().filter(is_known));

        // One change has no majority to agree with.
        let majorities = Part::each().filter_map(|part| Some((part, part.majority(&known)?)));
        let common = majorities.filter_map(|(part, (hash, count))| (count > 1).then_some((part, hash)));
        let mut parts = Vec::from_iter(common.filter(|(part, hash)| past.iter().all(|mark| part.of(mark) != *hash)));
        if parts.first()?.0 == Part::All {
            parts.truncate(1);
        }

        Some(NewValue {
            parts,
            is_amid_traffic: past.len() >= SAMPLE_MIN,
            is_of_replacements,
        })
    }

    /// Whether updates write one new value into much of their collection, unlike the traffic before them.
    pub fn is_flood(&self, series_id: usize, marks: &[&Mark]) -> bool {
        let kind = &self.activity.series[series_id].kind;
        if kind.operation != Operation::Update {
            return false;
        }
        let Some(value) = self.new_value(series_id, marks).filter(|value| value.is_amid_traffic) else {
            return false;
        };
        let reached = distinct_documents(marks.iter().copied().filter(|mark| value.is_written_by(mark)));

        reached >= FLOOD_DOCUMENTS_MIN && FLOOD_ONE_IN * reached >= self.activity.size(&kind.namespace, marks[0].first)
    }

    /// The ranges of `marks` in which a value floods its collection without a pause, however little that raises their rate.
    pub fn floods(&self, series_id: usize, marks: &[&Mark]) -> Vec<Range<usize>> {
        if self.activity.series[series_id].kind.operation != Operation::Update {
            return Vec::new();
        }

        let mut found = Vec::new();
        for part in Part::each() {
            let mut indexes = Vec::from_iter((0..marks.len()).filter(|index| part.of(marks[*index]) != 0));
            indexes.sort_by_key(|index| part.of(marks[*index]));

            for same_value in indexes.chunk_by(|a, b| part.of(marks[*a]) == part.of(marks[*b])) {
                // Only the first appearance of a value can be new.
                let mut runs = same_value.chunk_by(|a, b| marks[*b].begin - marks[*a].end <= PAUSE);
                let Some(run) = runs.next().filter(|run| run.len() as u64 >= FLOOD_DOCUMENTS_MIN) else {
                    continue;
                };
                if self.is_flood(series_id, &Vec::from_iter(run.iter().map(|index| marks[*index]))) {
                    found.push(run[0]..run[run.len() - 1] + 1);
                }
            }
        }
        found
    }
}
