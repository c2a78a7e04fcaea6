//! Detects that much of the data disappears at the source within a short time. Pure: it gets the counts of the head
//! after each entry.
//!
//! The span is measured by the timestamps of the oplog. Neither a wrong clock nor a head that catches up can look like a loss.
//!
//! Each count is compared with its maximum within that span. For the counts 900, 1000, 700, 800, 400, the *peaks* are 1000, 800
//! and 400: those that no later count has reached. The first is the maximum, so 60 % are gone. When it leaves the span, 800 is
//! next.

use std::collections::VecDeque;

use headwater_head::Live;
use headwater_head::live::Counts;
use headwater_model::{Optime, Ts};
use headwater_node::settings::LossLimits;

/// Sources with fewer documents are usually experiments.
const DOCUMENTS_LEAST: u64 = 100;
/// With fewer collections or databases, dropping a few of them would already count as a loss.
const NAMES_LEAST: u64 = 8;
/// A continuing loss is reported again when it has grown by this many percent.
const GROWTH_PERCENT: u64 = 10;

/// Data that disappeared at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The last point in time before the loss.
    pub before: Ts,
    /// What disappeared, for users.
    pub reason: String,
}

/// A count that no later count has reached.
#[derive(Clone, Copy, Debug)]
struct Peak {
    /// The last entry at which the count was this high.
    at: Optime,
    value: u64,
    /// The second in which the count fell below this value; `None` while it has not.
    fell_s: Option<u32>,
}

/// The peaks of one count within the span.
#[derive(Debug, Default)]
struct Peaks {
    /// From the oldest and highest to the newest and lowest.
    values: VecDeque<Peak>,
    /// The present count.
    now: u64,
}

/// When the decline of one count is a loss, and how that is worded.
struct Measure {
    /// A lower peak is too small for a percentage.
    least: u64,
    /// Whether a fall to zero is a loss even from such a peak.
    zero_is_loss: bool,
    singular: &'static str,
    plural: &'static str,
}

/// A source without documents may be a queue, which is empty at times.
const DOCUMENTS: Measure = Measure {
    least: DOCUMENTS_LEAST,
    zero_is_loss: false,
    singular: "document",
    plural: "documents",
};
const COLLECTIONS: Measure = Measure {
    least: NAMES_LEAST,
    zero_is_loss: true,
    singular: "collection",
    plural: "collections",
};
const DATABASES: Measure = Measure {
    least: NAMES_LEAST,
    zero_is_loss: true,
    singular: "database",
    plural: "databases",
};

/// The loss in one count.
struct Decline {
    percent: u64,
    before: Ts,
    text: String,
}

impl Peaks {
    /// Records that the count is `value` after the entry `at`. The span is `within_s` seconds long.
    fn observe(&mut self, at: Optime, value: u64, within_s: u32) {
        self.now = value;
        while self.values.back().is_some_and(|known| known.value <= value) {
            self.values.pop_back();
        }

        let second = at.ts.seconds();
        if let Some(higher) = self.values.back_mut() {
            higher.fell_s = higher.fell_s.or(Some(second));
        }
        // One value per second describes a decline well enough.
        if self.values.back().is_none_or(|known| known.at.ts.seconds() != second) {
            let fell_s = None;
            self.values.push_back(Peak { at, value, fell_s });
        }

        // Forget the peaks from which the count fell before the span.
        let begin = second.saturating_sub(within_s);
        while self
            .values
            .front()
            .is_some_and(|first| first.fell_s.is_some_and(|fell| fell < begin))
        {
            self.values.pop_front();
        }
    }

    /// The highest count of the span, and the last entry at which it held.
    fn peak(&self) -> (Optime, u64) {
        self.values
            .front()
            .map_or((Optime::ZERO, self.now), |first| (first.at, first.value))
    }

    /// What is gone since the peak, if that is a loss.
    fn decline(&self, measure: &Measure, limits: LossLimits) -> Option<Decline> {
        let (peak_at, peak) = self.peak();
        let gone = peak.saturating_sub(self.now);
        let percent = gone.saturating_mul(100).checked_div(peak)?;
        let is_significant = peak >= measure.least || (measure.zero_is_loss && self.now == 0);
        if !is_significant || percent < limits.percent.max(1) {
            return None;
        }

        let what = if peak == 1 { measure.singular } else { measure.plural };
        Some(Decline {
            percent,
            before: peak_at.ts,
            text: format!("{gone} of {peak} {what}"),
        })
    }

    /// Adds to every value. Documents that moved between shards were neither created nor lost.
    fn shift(&mut self, by: i64) {
        for peak in &mut self.values {
            peak.value = peak.value.saturating_add_signed(by);
        }
        self.now = self.now.saturating_add_signed(by);
    }
}

/// Watches the counts of a head for losses.
#[derive(Debug, Default)]
pub struct LossWatch {
    limits: LossLimits,
    documents: Peaks,
    collections: Peaks,
    databases: Peaks,
    /// Documents that arrived from other shards since the last [`LossWatch::take`], minus those that moved there or expired.
    moved: i64,
    /// The continuing loss: the last point in time before it, and the percentage that was reported.
    reported: Option<(Ts, u64)>,
}

impl LossWatch {
    /// Begins with no counts.
    pub fn new(limits: LossLimits) -> Self {
        LossWatch {
            limits,
            ..LossWatch::default()
        }
    }

    /// Records the counts after the entry `at`. `is_move` marks an entry that moves a document between shards.
    pub fn observe(&mut self, at: Optime, live: &Live, is_move: bool) {
        let within_s = self.limits.within_s;
        // Shifting all peaks for each move would be slow. So moves are left out of the count until `take` shifts the peaks once.
        let documents = live.documents.saturating_add_signed(-self.moved);
        if is_move {
            self.moved += documents as i64 - self.documents.now as i64;
        } else {
            self.documents.observe(at, documents, within_s);
        }
        self.collections.observe(at, live.collections, within_s);
        self.databases.observe(at, live.databases.len() as u64, within_s);
    }

    /// Allows for documents that have expired, before the counts that show it are observed.
    pub fn excuse(&mut self, documents: u64) {
        self.moved -= documents as i64;
    }

    /// Allows for collections that have left or entered the backup, before the counts that show it are observed.
    pub fn shift(&mut self, by: Counts) {
        let all_peaks = [&mut self.documents, &mut self.collections, &mut self.databases];
        for (peaks, change) in all_peaks.into_iter().zip(by) {
            if change != 0 {
                peaks.shift(change);
            }
        }
    }

    /// A loss that is new, or that has grown much since it was reported.
    pub fn take(&mut self) -> Option<Loss> {
        let moved = std::mem::take(&mut self.moved);
        if moved != 0 {
            self.documents.shift(moved);
        }
        if self.limits.percent == 0 {
            return None;
        }

        let declines = [
            self.documents.decline(&DOCUMENTS, self.limits),
            self.collections.decline(&COLLECTIONS, self.limits),
            self.databases.decline(&DATABASES, self.limits),
        ];
        let declines: Vec<Decline> = declines.into_iter().flatten().collect();
        let Some(before) = declines.iter().map(|decline| decline.before).min() else {
            self.reported = None;
            return None;
        };

        let worst_percent = declines.iter().map(|decline| decline.percent).max().unwrap_or_default();
        // During a continuing loss the span moves on, but the point in time before it began stays the right one.
        let before = match self.reported {
            Some((_, reported_percent)) if worst_percent < reported_percent + GROWTH_PERCENT => return None,
            Some((first, _)) => first,
            None => before,
        };
        self.reported = Some((before, worst_percent));

        let what: Vec<String> = declines.into_iter().map(|decline| decline.text).collect();
        Some(Loss {
            before,
            reason: format!(
                "{} disappeared at the source within {} min",
                what.join(", "),
                self.limits.within_s.div_ceil(60)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u32, ordinal: u32) -> Optime {
        Optime::new(Ts::new(second, ordinal), 1)
    }

    struct Source {
        watch: LossWatch,
        documents: u64,
    }

    impl Source {
        fn with(documents: u64) -> Source {
            let mut source = Source {
                watch: LossWatch::new(LossLimits::default()),
                documents,
            };
            source.change(1, 1, 0);
            source
        }

        fn change(&mut self, second: u32, ordinal: u32, by: i64) -> Option<Loss> {
            self.documents = self.documents.saturating_add_signed(by);
            let live = Live {
                documents: self.documents,
                collections: 1,
                ..Live::default()
            };
            self.watch.observe(at(second, ordinal), &live, false);
            self.watch.take()
        }
    }

    #[test]
    fn half_of_the_documents_within_ten_minutes_are_a_loss_and_the_instant_before_is_named() {
        let mut source = Source::with(1000);
        assert_eq!(source.change(100, 7, 1), None);
        assert_eq!(source.change(200, 1, -400), None);
        let loss = source.change(699, 1, -101).unwrap();
        assert_eq!(loss.before, Ts::new(100, 7), "the last instant at which all were there");
        assert_eq!(
            loss.reason,
            "501 of 1001 documents disappeared at the source within 10 min"
        );
        assert_eq!(source.change(700, 1, -1), None, "it is reported");
        let grown = source.change(701, 1, -300).unwrap();
        assert_eq!((grown.before, &grown.reason[..11]), (Ts::new(100, 7), "802 of 1001"));
    }

    #[test]
    fn what_goes_slowly_and_what_comes_back_is_no_loss() {
        let mut source = Source::with(1000);
        for step in 1..=10 {
            assert_eq!(source.change(step * 400, 1, -50), None, "{step}");
        }
        let mut source = Source::with(1000);
        assert_eq!(source.change(10, 1, -499), None);
        assert_eq!(source.change(11, 1, 499), None);
        assert_eq!(source.change(900, 1, -499), None);
        assert_eq!(Source::with(99).change(10, 1, -98), None, "few documents are a trial");
        assert_eq!(Source::with(99).change(10, 1, -99), None, "a queue may be empty");
    }

    #[test]
    fn that_no_collection_is_left_is_a_loss_however_few_there_were() {
        let mut watch = LossWatch::new(LossLimits::default());
        for (second, collections) in [(1, 2), (2, 1)] {
            let live = Live {
                collections,
                ..Live::default()
            };
            watch.observe(at(second, 1), &live, false);
            assert_eq!(watch.take(), None, "{collections}");
        }
        watch.observe(at(3, 1), &Live::default(), false);
        assert_eq!(watch.take().unwrap().before, Ts::new(1, 1));
    }

    #[test]
    fn documents_that_move_to_another_shard_are_no_loss() {
        let mut source = Source::with(1000);
        for step in 1..=900 {
            source.documents -= 1;
            let live = Live {
                documents: source.documents,
                collections: 1,
                ..Live::default()
            };
            source.watch.observe(at(10, step), &live, true);
        }
        assert_eq!(source.watch.take(), None);
        assert_eq!(source.change(20, 1, 100), None);
        assert!(source.change(21, 1, -150).is_some(), "of the 200 that are left");
    }

    #[test]
    fn a_second_loss_after_the_first_one_is_new() {
        let mut source = Source::with(1000);
        assert!(source.change(10, 1, -600).is_some());
        assert_eq!(source.change(1000, 1, 0), None);
        assert_eq!(source.change(1001, 3, 0), None);
        let second = source.change(1002, 1, -300).unwrap();
        assert_eq!(second.before, Ts::new(1001, 3));
    }
}
