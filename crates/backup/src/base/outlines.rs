//! The cache of outlines on a node. They are made in `restores/outlines.rs`.

use std::sync::Arc;

use headwater_head::LostRange;
use headwater_model::{Incarnation, ReplicaSetId, Ts};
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
        let too_many = kept.len().saturating_sub(MOST);
        kept.drain(..too_many);
        place
    }

    pub fn forget(&self, key: &Key) {
        let mut kept = self.0.lock();
        kept.retain(|(of, _)| of != key);
    }
}
