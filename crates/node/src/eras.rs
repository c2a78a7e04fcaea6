//! The cache of eras on a node. They are found in `restores/eras.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_model::{Incarnation, ReplicaSetId, Ts};
use headwater_point::routing::Shards;
use parking_lot::Mutex;

/// How many ranges are kept. A cluster has one with oplog, and one for each snapshot that is held outside it.
const MOST: usize = 256;

/// Instants at which a cluster has the same shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Era {
    /// The first instant.
    pub from: Ts,
    /// The last instant.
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
    /// From when a cluster is restorable after a member's backup began; see `restores/hidden.rs`.
    resumptions: Arc<Mutex<VecDeque<(Begin, Ts)>>>,
}

/// The config servers of a cluster, and an instant at which the backup of a member begins.
type Begin = (ReplicaSetId, Ts);

fn contains(eras: &[Era], at: Ts) -> bool {
    eras.iter().any(|era| era.from <= at && at <= era.to)
}

impl Eras {
    /// The eras from an instant on, as far as they are known.
    pub fn since(&self, key: &Key, from: Ts) -> Vec<Era> {
        let all = self.eras.lock();
        let found = all.iter().find(|(of, eras)| of == key && contains(eras, from));
        let later = found
            .into_iter()
            .flat_map(|(_, eras)| eras)
            .filter(|era| era.to >= from);
        let cut = |era: &Era| Era {
            from: era.from.max(from),
            ..era.clone()
        };
        later.map(cut).collect()
    }

    /// Keeps eras, joined with the known ones that lead to them.
    pub fn keep(&self, key: Key, mut eras: Vec<Era>) {
        let mut all = self.eras.lock();
        let Some(first) = eras.first_mut() else { return };
        let leading = all.iter().find(|(of, known)| *of == key && contains(known, first.from));
        let mut joined = leading.map(|(_, known)| known.clone()).unwrap_or_default();
        joined.retain(|era| era.from <= first.from);
        first.from = joined.pop().map_or(first.from, |same| same.from);
        joined.extend(eras);
        all.retain(|(of, known)| *of != key || !known.first().is_some_and(|first| contains(&joined, first.from)));
        all.push_front((key, joined));
        all.truncate(MOST);
    }

    /// The first restorable instant after a begin, if it is known.
    pub fn resumption(&self, key: &Begin) -> Option<Ts> {
        let all = self.resumptions.lock();
        all.iter().find(|(of, _)| of == key).map(|(_, at)| *at)
    }

    /// Keeps that instant.
    pub fn keep_resumption(&self, key: Begin, at: Ts) {
        let mut all = self.resumptions.lock();
        all.push_front((key, at));
        all.truncate(MOST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eras_that_begin_later_continue_the_known_ones() {
        let (known, key): (_, Key) = (Eras::default(), ("a/cfg".parse().unwrap(), Incarnation(1)));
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
