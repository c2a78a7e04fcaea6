//! What a backup costs in each month of [`crate::calendar`], in a versioned bucket. No cost may grow with its age.

use std::collections::BTreeMap;

use headwater_store::objects::Part;

use crate::time;

/// A lifecycle rule removes a delete marker after so long: the 28 days of the manual's locks, and its week for old versions.
const MARKER_KEPT_MS: i64 = 35 * 86_400_000;
/// The retention is three months, so the fourth is the first in which everything expires as it will from then on.
const FIRST_STEADY_MONTH: usize = 4;
/// By how much a later month may exceed it, since months have different events.
const MOST_GROWTH: f64 = 1.5;

/// The costs of one month.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// Requests to the store.
    pub requests: u64,
    /// The objects and the delete markers that listings have passed.
    pub names: u64,
    /// Bytes that were written.
    pub written: u64,
    /// The bytes of the control state at its end, without its lists of a fixed greatest length.
    pub state: u64,
}

impl Costs {
    fn named(&self) -> [(&'static str, u64); 4] {
        [
            ("requests", self.requests),
            ("listed names", self.names),
            ("bytes written", self.written),
            ("bytes of state", self.state),
        ]
    }

    /// For people.
    pub fn text(&self) -> String {
        Vec::from_iter(self.named().map(|(name, count)| format!("{count} {name}"))).join(", ")
    }
}

/// Fails if the last month costs too much.
pub fn judge(months: &[Costs]) -> Result<(), String> {
    let Some((steady, last)) = months.get(FIRST_STEADY_MONTH - 1).zip(months.last()) else {
        return Ok(());
    };
    let mut pairs = steady.named().into_iter().zip(last.named());
    match pairs.find(|((_, early), (_, late))| *late as f64 > MOST_GROWTH * *early as f64) {
        Some(((name, early), (_, late))) => Err(format!("the {name} of a month have grown from {early} to {late}")),
        None => Ok(()),
    }
}

/// Counts for a store.
#[derive(Default)]
pub struct Meter {
    /// The costs since they were last taken.
    pub costs: Costs,
    /// The deleted keys, each with its time.
    markers: BTreeMap<String, i64>,
}

impl Meter {
    /// Leaves a delete marker.
    pub fn delete(&mut self, key: &str) {
        self.markers.insert(key.to_owned(), time::true_ms());
    }

    /// Counts a listing that has found so many objects.
    pub fn list(&mut self, prefix: &str, part: Part<'_>, found: usize) {
        let (oldest, all) = (
            time::true_ms() - MARKER_KEPT_MS,
            self.markers.range(prefix.to_owned()..),
        );
        let below = all.take_while(|(key, _)| key.starts_with(prefix));
        let passed = below.filter(|(key, deleted)| part.admits(key) && **deleted > oldest);
        self.costs.names += (found + passed.count()) as u64;
    }
}

#[test]
fn a_cost_that_grows_after_the_fourth_month_fails() {
    let month = |names| Costs {
        names,
        ..Costs::default()
    };
    assert_eq!(judge(&[1, 5, 9, 10, 15].map(month)), Ok(()));
    assert!(judge(&[1, 5, 9, 10, 16].map(month)).is_err());
}
