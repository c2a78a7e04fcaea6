//! Finds the losses that only the sum of all shards shows, as when each has too few collections for a percentage. Pure.
//!
//! The head of each shard keeps a short history of its counts. The leader and the followers of the cluster merge these histories,
//! and run the same watch over them as a head does.

use std::collections::VecDeque;

use headwater_daemon_context::settings::LossLimits;
use headwater_head::live::Counts;
use headwater_model::Ts;
use serde::{Deserialize, Serialize};

use super::{Loss, LossWatch};

/// Every manifest of a shard has its history. A count that changes by a percent every second fills this many samples in four minutes.
const SAMPLES_MAX: usize = 256;

/// The counts of a shard after a second in which one of them has changed by a percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    /// The last entry at which the sample before this one was true.
    after: Ts,
    at: Ts,
    counts: Counts,
    /// See [`LossWatch::shifts`].
    shifts: Counts,
}

/// The counts of one shard over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    samples: VecDeque<Sample>,
    /// The last entry that it has seen.
    until: Ts,
}

impl History {
    /// Takes the state of a watch after an entry.
    pub fn record(&mut self, watch: &LossWatch) {
        let mut sample = Sample {
            after: std::mem::replace(&mut self.until, watch.at),
            at: watch.at,
            counts: watch.counts(),
            shifts: watch.shifts(),
        };

        if let Some(last) = self.samples.back().copied() {
            let mut pairs = last.counts.into_iter().zip(sample.counts);
            if !pairs.any(|(former, count)| count != former && (count - former).abs() * 100 >= former) {
                return;
            }
            if self.samples.len() > 1 && last.at.seconds() == sample.at.seconds() && last.is_continued_by(&sample) {
                sample.after = last.after;
                self.samples.pop_back();
            }
        }

        self.samples.push_back(sample);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }
}

impl Sample {
    /// Only changes of documents are merged, so that each drop keeps its own position.
    fn is_continued_by(&self, next: &Sample) -> bool {
        self.counts[1..] == next.counts[1..]
    }
}

/// The losses in the sum of these histories, as far as all of them reach. It leaves out each loss that a shard has reported by
/// itself: `of_shards` has the beginning and the end of those.
pub fn losses(histories: &[History], of_shards: &[(Ts, Ts)], limits: LossLimits) -> Vec<Loss> {
    let mut current: Vec<&Sample> = Vec::new();
    let mut changes = Vec::new();
    for (shard, history) in histories.iter().enumerate() {
        current.extend(history.samples.front());
        changes.extend(history.samples.iter().map(|sample| (shard, sample)));
    }
    let begin = current.iter().map(|sample| sample.at).max().unwrap_or_default();
    let end = histories.iter().map(|history| history.until).min().unwrap_or_default();
    if current.len() < histories.len() {
        return Vec::new();
    }
    changes.retain(|(_, sample)| sample.at <= end);
    changes.sort_by_key(|(shard, sample)| (sample.at, *shard));

    let mut watch = LossWatch::default();
    let mut found: Vec<(Loss, bool)> = Vec::new();
    for (shard, sample) in changes {
        let former = std::mem::replace(&mut current[shard], sample);
        let total = std::array::from_fn(|index| current.iter().map(|sample| sample.counts[index]).sum());
        if sample.at <= begin {
            watch.excuse(sample.at, total);
            continue;
        }

        watch.at = watch.at.max(sample.after);
        watch.shift(super::difference(sample.shifts, former.shifts));
        let Some(loss) = watch.observe(sample.at, total, limits) else {
            continue;
        };
        match found.last_mut() {
            Some((last, _)) if last.before == loss.before => *last = loss,
            _ => {
                let is_known = (of_shards.iter()).any(|(before, until)| *before < loss.until && loss.before < *until);
                found.push((loss, is_known));
            }
        }
    }

    let unknown = found.into_iter().filter(|(_, is_known)| !is_known);
    unknown.map(|(loss, _)| loss).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shard with five collections. It drops or hands over one in each of these seconds, and goes on until second 100.
    fn shard(ordinal: u32, drops: &[u32], are_moves: bool) -> History {
        let mut watch = LossWatch::default();
        let mut history = History::default();
        let mut collections = 5;
        for second in 1..=100 {
            let at = Ts::new(second, ordinal);
            collections -= i64::from(drops.contains(&second));
            if are_moves || second == 1 {
                watch.excuse(at, [0, collections, 1]);
            } else {
                assert_eq!(watch.observe(at, [0, collections, 1], LossLimits::default()), None);
            }
            history.record(&watch);
        }
        history
    }

    #[test]
    fn drops_that_no_shard_reports_are_a_loss_of_the_cluster_once_all_shards_have_reached_them() {
        let mut shards = [shard(1, &[10, 11, 12], false), shard(2, &[11, 12, 13], false)];
        let found = losses(&shards, &[], LossLimits::default());
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].before, found[0].until), (Ts::new(9, 1), Ts::new(13, 2)));
        assert!(found[0].reason.starts_with("6 of 10 collections"), "{found:?}");

        let of_a_shard = [(Ts::new(11, 1), Ts::new(12, 1))];
        assert_eq!(losses(&shards, &of_a_shard, LossLimits::default()), []);
        shards[1].until = Ts::new(11, 2);
        assert_eq!(losses(&shards, &[], LossLimits::default()), []);
    }

    #[test]
    fn collections_that_move_are_no_loss_of_the_cluster() {
        let shards = [shard(1, &[10, 11, 12], true), shard(2, &[11, 12, 13], true)];
        assert_eq!(losses(&shards, &[], LossLimits::default()), []);
    }
}
