//! What a verdict cannot vouch for, although it has found no difference. Pure.

use std::fmt::Display;

use headwater_model::readable;
use serde::{Deserialize, Serialize};

/// Why a part of a collection is unchecked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Caveat {
    /// The restore has failed before it read the collection back.
    Unread,
    /// The backup has no exact count of its documents.
    Uncounted,
    /// It was read back before its expiry began, and cannot be counted since.
    Expires,
    /// It was read back before the restore was interrupted, and only counted since.
    ReadEarlier,
    /// It has replaced the old collection, and applications have added documents since.
    InUse,
}

impl Caveat {
    /// The line of a report for these collections; `None` without any.
    pub fn line(self, collections: &[impl Display]) -> Option<String> {
        if collections.is_empty() {
            return None;
        }

        let names = readable::some_of(collections, collections.len());
        Some(match self {
            Caveat::Unread => format!("{names}, which the restore has not read back"),
            Caveat::Uncounted => {
                format!("whether all documents of {names} were sent, since the backup has no exact count of them")
            }
            Caveat::Expires => format!("changes to {names} after the comparison, since documents can expire there"),
            Caveat::ReadEarlier => {
                format!("updates of {names} after the comparison, which was before the restore was interrupted")
            }
            Caveat::InUse => format!("what other clients have written to {names} since the replacement"),
        })
    }
}
