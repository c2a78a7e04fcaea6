//! The cache of *eras* on a node: spans of time in which a sharded cluster has the same shards. Finding them is up to its
//! callers.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_model::{Incarnation, ReplicaSetId, Ts};
use headwater_point_in_time::routing::Shards;
use parking_lot::Mutex;

/// How many ranges of adjacent eras are kept. A cluster needs one for its oplog, and one for each held snapshot outside of that.
const RANGES_MAX: usize = 256;

/// Points in time at which a cluster has the same shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Era {
    /// The first point in time.
    pub from: Ts,
    /// The last point in time.
    pub to: Ts,
    /// The shards.
    pub shards: Shards,
}

/// The config servers of a cluster.
type Key = (ReplicaSetId, Incarnation);

/// Eras without a gap between them.
type Known = (Key, Vec<Era>);

/// The eras that a node has found. They lie in the past, so they never change.
#[derive(Clone, Default)]
pub struct Eras {
    eras: Arc<Mutex<VecDeque<Known>>>,
    /// From when a cluster is restorable after a member's backup began.
    resumptions: Arc<Mutex<VecDeque<(MemberStart, Ts)>>>,
}

/// The config servers of a cluster, and a point in time at which the backup of a member begins.
type MemberStart = (ReplicaSetId, Ts);

fn contains(eras: &[Era], at: Ts) -> bool {
    eras.iter().any(|era| era.from <= at && at <= era.to)
}

impl Eras {
    /// The eras from a point in time on, as far as they are known.
    pub fn since(&self, key: &Key, from: Ts) -> Vec<Era> {
        let all = self.eras.lock();
        let Some((_, eras)) = all
            .iter()
            .find(|(known_key, eras)| known_key == key && contains(eras, from))
        else {
            return Vec::new();
        };

        let later = eras.iter().filter(|era| era.to >= from);
        later
            .map(|era| Era {
                from: era.from.max(from),
                ..era.clone()
            })
            .collect()
    }

    /// Keeps eras, joined with the known ones that lead to them.
    pub fn keep(&self, key: Key, mut eras: Vec<Era>) {
        let mut all = self.eras.lock();
        let Some(first) = eras.first_mut() else { return };

        // Take the known eras that lead up to the new ones. The last of them is the first new one, and may begin earlier.
        let leading = all
            .iter()
            .find(|(known_key, known)| *known_key == key && contains(known, first.from));
        let mut joined = leading.map(|(_, known)| known.clone()).unwrap_or_default();
        joined.retain(|era| era.from <= first.from);
        first.from = joined.pop().map_or(first.from, |same| same.from);
        joined.extend(eras);

        // The joined range replaces those that begin within it.
        all.retain(|(known_key, known)| {
            *known_key != key || !known.first().is_some_and(|first| contains(&joined, first.from))
        });
        all.push_front((key, joined));
        all.truncate(RANGES_MAX);
    }

    /// The first restorable point in time after the backup of a member began, if it is known.
    pub fn resumption(&self, key: &MemberStart) -> Option<Ts> {
        let all = self.resumptions.lock();
        all.iter().find(|(known_key, _)| known_key == key).map(|(_, at)| *at)
    }

    /// Keeps the answer for [`Eras::resumption`].
    pub fn keep_resumption(&self, key: MemberStart, at: Ts) {
        let mut all = self.resumptions.lock();
        all.push_front((key, at));
        all.truncate(RANGES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eras_that_begin_later_continue_the_known_ones() {
        let known = Eras::default();
        let key: Key = ("a/cfg".parse().unwrap(), Incarnation(1));
        let eras = |ends: &[(u64, u64)]| -> Vec<Era> {
            let era = |(from, to): &(u64, u64)| Era {
                from: Ts(*from),
                to: Ts(*to),
                shards: Shards::default(),
            };
            ends.iter().map(era).collect()
        };
        known.keep(key.clone(), eras(&[(10, 19), (20, 30)]));
        known.keep(key.clone(), eras(&[(25, 39), (40, 50)]));
        assert_eq!(known.since(&key, Ts(15)), eras(&[(15, 19), (20, 39), (40, 50)]));
        assert_eq!((known.since(&key, Ts(9)), known.eras.lock().len()), (vec![], 1));
    }
}
