//! The alerts about stores that have failed their probe.

use super::problem::Problem;
use crate::records::alerts::{Alert, AlertKind};

/// What the last probe has shown of a store or a second copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreSafety {
    /// This node has no usable result of a probe.
    Unknown,
    /// The store has passed the probe, or the user accepts that it has not.
    Safe,
    /// The store has failed the probe. The text has the cause and the fix.
    Unsafe(String),
}

pub(super) fn problem((subject, safety): &(String, StoreSafety)) -> Option<Problem> {
    let StoreSafety::Unsafe(reason) = safety else {
        return None;
    };
    let text = format!("{reason}. After the fix, `headwater doctor` tests it again and ends this alert");
    Some(Problem::of(AlertKind::StoreUnsafe, subject.clone(), &text))
}

/// Whether the store of an alert has a verdict, or is no longer in the settings.
pub(super) fn is_observable(stores: &[(String, StoreSafety)], alert: &Alert) -> bool {
    !stores.contains(&(alert.subject.clone(), StoreSafety::Unknown))
}
