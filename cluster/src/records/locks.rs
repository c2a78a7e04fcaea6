//! Until when the objects of a bucket are locked.

use serde::{Deserialize, Serialize};

use crate::times::is_misdated;

const DAY_MS: i64 = 24 * 3600 * 1000;

/// The object locks of one store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLocks {
    /// Its URI without secrets.
    pub store: String,
    /// The mode of the bucket's default retention; empty while that is not known.
    pub mode: String,
    /// The period of that retention; 0 while it is not known.
    pub days: u32,
    /// When the last complete extension began; without one, when this retention was first seen.
    pub since_ms: i64,
    /// Whether an extension with this retention is complete.
    pub is_extended: bool,
    /// Why the bucket rejected the last attempt.
    pub problem: Option<String>,
}

impl StoreLocks {
    /// The period in milliseconds.
    pub fn period_ms(&self) -> i64 {
        i64::from(self.days) * DAY_MS
    }

    /// No lock of an object that the store has now ends before this time.
    pub fn until_ms(&self) -> Option<i64> {
        self.is_extended.then(|| self.since_ms + self.period_ms())
    }

    /// Whether to extend the locks. Four times in a period leaves three quarters of it to notice an attack.
    pub fn is_due(&self, now_ms: i64) -> bool {
        !self.is_extended
            || self.problem.is_some()
            || is_misdated(self.since_ms, now_ms)
            || now_ms - self.since_ms >= self.period_ms() / 4
    }

    /// What a user has to fix: the bucket rejects extensions, or none has finished for half of the period.
    pub fn problem(&self, now_ms: i64) -> Option<&str> {
        let is_late = now_ms - self.since_ms >= self.period_ms().max(DAY_MS) / 2;
        match &self.problem {
            Some(problem) => Some(problem),
            None if is_late => Some("no extension has finished in half of their period; see the leader's log"),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_are_extended_after_a_quarter_of_their_period_and_reported_after_half() {
        let mut locks = StoreLocks {
            days: 28,
            since_ms: DAY_MS,
            ..StoreLocks::default()
        };
        assert_eq!(
            (locks.until_ms(), locks.is_due(DAY_MS), locks.problem(DAY_MS)),
            (None, true, None)
        );
        locks.is_extended = true;
        assert_eq!(locks.until_ms(), Some(29 * DAY_MS));
        assert!(
            locks.is_due(0),
            "the last extension was dated by a clock that was ahead"
        );
        let on = |day: i64| (locks.is_due(day * DAY_MS), locks.problem(day * DAY_MS).is_some());
        assert_eq!(
            [7, 8, 14, 15].map(on),
            [(false, false), (true, false), (true, false), (true, true)]
        );
    }
}
