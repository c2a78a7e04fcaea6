//! What is known about the place of a value whose texts a collation cannot weigh. Often that decides a comparison.

use std::cmp::Ordering;

use headwater_oplog::DocumentKey;

use crate::error::{QueryError, Result};

/// The key of a value, or an inclusive range that contains it.
#[derive(Clone, Debug)]
pub struct Bounds {
    pub low: DocumentKey,
    /// `None` if `low` is the key.
    pub doubt: Option<Box<KeyBounds>>,
}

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
        self.doubt.as_ref().map_or(&self.low, |doubt| &doubt.high)
    }

    /// Fails unless the key is known.
    pub fn require_exact(&self) -> Result<()> {
        self.doubt.as_ref().map_or(Ok(()), |doubt| Err(doubt.error.clone()))
    }

    /// The order of two values, if their bounds decide it.
    pub fn compare(&self, other: &Bounds) -> Result<Ordering> {
        match (&self.doubt, &other.doubt) {
            (Some(one), Some(other)) if one.simple == other.simple => Ok(Ordering::Equal),
            (Some(doubt), _) | (_, Some(doubt)) if self.low <= *other.high() && other.low <= *self.high() => {
                Err(doubt.error.clone())
            }
            _ => Ok(self.low.cmp(&other.low)),
        }
    }
}
