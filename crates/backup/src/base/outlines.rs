//! The cache of outlines on a node. They are made in `restores/outlines.rs`.

use std::sync::Arc;

use headwater_head::LostRange;
use headwater_model::{Incarnation, ReplicaSetId, Ts, eviction};
use headwater_restore::source::Source;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// How many outlines are kept.
const MOST: usize = 8;

/// The outlines of a node.
#[derive(Clone, Default)]
pub struct Outlines(Arc<Mutex<Vec<CachedOutline>>>);

/// An outline that is ready or being made.
type CachedOutline = (Key, Arc<OnceCell<Outline>>);

/// Names, definitions and counts, with the documents that define something.
#[derive(Clone)]
pub struct Outline {
    pub source: Arc<dyn Source>,
    /// The version of the source's servers.
    pub version: String,
    /// The documents that known damage has cost the instant.
    pub lost: Vec<LostRange>,
}

/// Identifies an outline. An image and the oplog after it give the same outline every time.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    pub set: ReplicaSetId,
    pub incarnation: Incarnation,
    pub image: String,
    pub until: Ts,
    pub as_it_is: bool,
    /// How many blocks of the replica set are known to be lost, if the image needs one.
    pub lost_blocks: Option<u64>,
}

impl Outlines {
    /// The cell of an outline: the first caller fills it, and others wait for that.
    pub fn place(&self, key: &Key) -> Arc<OnceCell<Outline>> {
        let mut kept = self.0.lock();
        if let Some((_, place)) = kept.iter().find(|(of, _)| of == key) {
            return place.clone();
        }
        let place = Arc::new(OnceCell::new());
        kept.push((key.clone(), place.clone()));
        if kept.len() > MOST
            && let Some(oldest) = eviction::victim(kept.iter().map(|(key, _)| key.set.deployment()).zip(0..))
        {
            kept.remove(oldest);
        }
        place
    }

    pub fn forget(&self, key: &Key) {
        let mut kept = self.0.lock();
        kept.retain(|(of, _)| of != key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_displaces_only_its_own_outlines() {
        let key = |set: &str, until| Key {
            set: set.parse().unwrap(),
            incarnation: Incarnation(1),
            image: String::new(),
            until: Ts(until),
            as_it_is: false,
            lost_blocks: None,
        };
        let outlines = Outlines::default();
        let first = outlines.place(&key("quiet/rs0", 0));
        (0..20).for_each(|until| drop(outlines.place(&key("busy/rs0", until))));
        assert!(Arc::ptr_eq(&first, &outlines.place(&key("quiet/rs0", 0))));
        assert_eq!(outlines.0.lock().len(), MOST);
    }
}
