//! Bounds for the key of a value that has a text without a known collation key. They often suffice to decide a comparison.

use std::cmp::Ordering;

use headwater_oplog::DocumentKey;

use crate::error::{QueryError, Result};

/// The key of a value, or an inclusive range that contains it.
#[derive(Clone, Debug)]
pub struct Bounds {
    pub low: DocumentKey,
    /// `None` if `low` is the key.
    pub inexact: Option<Box<KeyBounds>>,
}

/// What is known about an inexact key besides its lower bound.
#[derive(Clone, Debug)]
pub struct KeyBounds {
    pub high: DocumentKey,
    /// The key under the simple collation. Values that are equal there are equal under all.
    pub simple: DocumentKey,
    /// The error for an answer that needs the exact key.
    pub error: QueryError,
}

impl Bounds {
    pub fn high(&self) -> &DocumentKey {
        self.inexact.as_ref().map_or(&self.low, |inexact| &inexact.high)
    }

    /// Fails unless the key is known.
    pub fn require_exact(&self) -> Result<()> {
        self.inexact
            .as_ref()
            .map_or(Ok(()), |inexact| Err(inexact.error.clone()))
    }

    /// The order of two values, if their bounds decide it.
    pub fn compare(&self, other: &Bounds) -> Result<Ordering> {
        match (&self.inexact, &other.inexact) {
            (Some(left), Some(right)) if left.simple == right.simple => Ok(Ordering::Equal),
            // The ranges overlap, so either order is possible.
            (Some(inexact), _) | (_, Some(inexact)) if self.low <= *other.high() && other.low <= *self.high() => {
                Err(inexact.error.clone())
            }
            _ => Ok(self.low.cmp(&other.low)),
        }
    }
}
