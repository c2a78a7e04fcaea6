//! What the cluster has written into each of its stores, so that it notices when one side was set back or cloned.
//!
//! A *marker* is a small object with a rising number and a random token; see `crates/store/src/markers.rs`. If a store has other
//! markers than the control state remembers, that is a *disagreement*.

use std::collections::BTreeMap;

use headwater_model::Epoch;
use serde::{Deserialize, Serialize};

/// How far new epochs begin above those of another history, which may have used some that left no trace.
pub const EPOCH_GAP: u64 = 1 << 20;

/// One of the stores of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StoreName {
    /// The first store.
    First,
    /// The second copy with this name.
    Copy(String),
}

/// The markers of all stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The highest number ever given to a marker.
    pub last_marker: u64,
    /// The stores that have had one.
    pub stores: BTreeMap<StoreName, StoreHistory>,
}

/// The markers of one store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHistory {
    /// The tokens of the newest markers that may have been written, by number.
    pub issued: BTreeMap<u64, u64>,
    /// The newest marker that the store has acknowledged; 0 for none.
    pub written: u64,
    /// Markers up to this number do not count, since the store was taken as it was then.
    pub accepted: u64,
    /// Why the store and the control state do not share one history.
    pub disagreement: Option<Disagreement>,
    /// Whether a user has asked to continue with the store as it is, and the leader has yet to do that.
    pub is_reclaimed: bool,
}

/// A proven difference between the histories of the control state and a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disagreement {
    /// What was found.
    pub kind: DisagreementKind,
    /// When it was found, milliseconds since 1970.
    pub since_ms: i64,
    /// No other history has written under a later epoch.
    pub last_foreign_epoch: Epoch,
}

/// Which side of a [`Disagreement`] is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DisagreementKind {
    /// The store lacks a marker that it had acknowledged.
    StoreBehind,
    /// The store has a marker or a catalog that the control state never issued.
    StoreAhead,
    /// Another cluster that runs, or ran, writes to the store.
    OtherWriter,
}

impl History {
    pub(crate) fn is_unused(&self) -> bool {
        *self == History::default()
    }

    /// The disagreement with a store, if there is one.
    pub fn disagreement(&self, store: &StoreName) -> Option<&Disagreement> {
        self.stores.get(store)?.disagreement.as_ref()
    }

    /// Whether a user has asked to continue with a store as it is.
    pub fn is_reclaimed(&self, store: &StoreName) -> bool {
        self.stores.get(store).is_some_and(|known| known.is_reclaimed)
    }

    /// The newest marker that a store has acknowledged; 0 for none.
    pub fn written(&self, store: &StoreName) -> u64 {
        self.stores.get(store).map_or(0, |known| known.written)
    }
}
